//! The `show ssl` and `show tls-keys` commands, which display the loaded TLS files.

use super::{Call, Command, Outcome};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use haproxy_cfg_parser::model::Level;
use lb_tls::{providers, response_text};
use lb_wire::change::tls::Kind;

pub(in super::super) const CA_FILES: Command = Command::operator(
    &["show", "ssl", "ca-file"],
    "show ssl ca-file [<cafile>[:<index>]]",
    "display the SSL CA files used in memory, or the details of a <cafile>, or a single certificate of index <index> of a CA file <cafile>",
    |call| match call.arg(0) {
        "" => Outcome::Dump(call.plan.store.show_names(Kind::Authorities)),
        name => dump_or_error(call.plan.store.show_ca_file(name), "Can't display the CA file : Not found!"),
    },
);
pub(in super::super) const CERTIFICATES: Command = Command::operator(
    &["show", "ssl", "cert"],
    "show ssl cert [<certfile>]",
    "display the SSL certificates used in memory, or the details of a file",
    |call| match call.arg(0) {
        "" => Outcome::Dump(call.plan.store.show_names(Kind::Certificate)),
        name => dump_or_error(
            call.plan.store.show_certificate(name).or_else(|| {
                let response = call.plan.store.response(name.strip_suffix(".ocsp")?)?;
                Some(format_ocsp_response(&response))
            }),
            "Can't display the certificate: Not found or the certificate is a bundle!",
        ),
    },
);
pub(in super::super) const JWT: Command = Command::operator(
    &["show", "ssl", "jwt"],
    "show ssl jwt",
    "show list of certificates used for JWT validation",
    |call| Outcome::Dump(call.plan.store.show_jwt()),
);
pub(in super::super) const CRL_FILES: Command = Command::operator(
    &["show", "ssl", "crl-file"],
    "show ssl crl-file [<crlfile[:<index>>]]",
    "display the SSL CRL files used in memory, or the details of a <crlfile>, or a single CRL of index <index> of CRL file <crlfile>",
    |call| match call.arg(0) {
        "" => Outcome::Dump(call.plan.store.show_names(Kind::Revoked)),
        name => dump_or_error(call.plan.store.show_crl_file(name), "Can't display the CRL file : Not found!"),
    },
);
pub(in super::super) const CRT_LISTS: Command = Command {
    words: &["show", "ssl", "crt-list"],
    usage: "show ssl crt-list [-n] [<list>]",
    doc: "show the list of crt-lists or the content of a crt-list file <list>",
    level: Level::Admin,
    run: |call| {
        let numbered = call.arg(0) == "-n";
        let name = if numbered { call.args.get(1) } else { call.args.first() };
        let name = name.map(String::as_str);
        if numbered && name.is_none() {
            return Outcome::Error("'show ssl crt-list -n' expects a filename or a directory".into());
        }
        dump_or_error(call.plan.store.show_lists(name, numbered), "didn't find the specified filename")
    },
};
pub(in super::super) const OCSP_RESPONSES: Command = Command::user(
    &["show", "ssl", "ocsp-response"],
    "show ssl ocsp-response [[text|base64] id]",
    "display the IDs of the OCSP responses used in memory, or the details of a single OCSP response (in text or base64 format)",
    show_ocsp_response,
);
pub(in super::super) const OCSP_UPDATES: Command = Command::user(
    &["show", "ssl", "ocsp-updates"],
    "show ssl ocsp-updates",
    "display information about the next 'nb' ocsp responses that will be updated automatically",
    |call| Outcome::Dump(call.plan.store.updates.show()),
);
pub(in super::super) const PROVIDERS: Command =
    Command::user(&["show", "ssl", "providers"], "show ssl providers", "show loaded SSL providers", |_| {
        let mut text = String::from("Loaded providers : \n");
        for name in providers::loaded() {
            text.extend(["\t- ", name.as_str(), "\n"]);
        }
        Outcome::Dump(text)
    });
pub(in super::super) const SNI: Command = Command::user(
    &["show", "ssl", "sni"],
    "show ssl sni [-f <frontend>] [-A]",
    "display the list of SNI and their corresponding filename",
    |call| show_sni(call).unwrap_or_else(|error| Outcome::Error(error.into())),
);

pub(in super::super) const TICKETS: Command = Command::user(
    &["show", "tls-keys"],
    "show tls-keys [id|*]",
    "show tls keys references or dump tls ticket keys when id specified",
    |call| match call.arg(0) {
        "" => Outcome::Dump(call.plan.store.show_ticket_files()),
        // HAProxy shows ticket keys at any level. lb requires `admin` because they can decrypt
        // client traffic.
        _ if call.level < Level::Admin => Outcome::Error("Permission denied".into()),
        name => dump_or_error(
            call.plan.store.show_ticket_keys(name),
            "'show tls-keys' unable to locate referenced filename",
        ),
    },
);

fn dump_or_error(text: Option<String>, missing: &str) -> Outcome {
    text.map_or_else(|| Outcome::Error(missing.into()), Outcome::Dump)
}

fn show_ocsp_response(call: &Call<'_>) -> Outcome {
    let (form, name) = match call.args {
        [] => return Outcome::Dump(call.plan.store.show_ocsp_ids()),
        [form, name, ..] if matches!(form.as_str(), "text" | "base64") => (form.as_str(), name),
        [name, ..] => ("text", name),
    };
    let Some(response) = call.plan.store.response(name) else {
        return Outcome::Error("'show ssl ocsp-response' expects a valid certid or certificate path.".into());
    };
    Outcome::Dump(match form {
        "base64" if !response.is_empty() => STANDARD.encode(&response) + "\n",
        _ => format_ocsp_response(&response),
    })
}

/// Formats an OCSP response as text. Returns an empty string if there is no response.
fn format_ocsp_response(response: &[u8]) -> String {
    // An empty line would terminate the command's output.
    response_text(response).unwrap_or_default().replace("\n\n", "\n \n")
}

fn show_sni(call: &Call<'_>) -> Result<Outcome, &'static str> {
    let mut frontend = None;
    let mut only_expired = false;
    let mut offset = 0;

    let mut words = call.args.iter().map(String::as_str);
    while let Some(word) = words.next() {
        match word {
            "-f" => {
                let name = words.next().ok_or("'-f' requires a frontend name!")?;
                if call.plan.frontend_named(name).is_none() {
                    return Err("Couldn't find the specified frontend!");
                }
                frontend = Some(name);
            }
            "-A" => only_expired = true,
            "-t" => {
                let text = words.next().ok_or("'-t' requires an offset argument!")?;
                offset = seconds(text).ok_or("'-t' requires an offset argument!")?;
            }
            _ => return Err("Invalid parameters, 'show ssl sni' only supports '-f', '-A' or '-t' options!"),
        }
    }
    Ok(Outcome::Dump(call.plan.store.show_sni(frontend, only_expired.then_some(offset))))
}

/// Parses a duration such as `30d` into seconds. The default unit is seconds.
fn seconds(text: &str) -> Option<i64> {
    let time = haproxy_cfg_parser::parse_time_with_unit(text, "s")?;
    i64::try_from(time.as_secs()).ok().filter(|&seconds| seconds < i64::from(u32::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offsets_have_units() {
        for (text, expected) in
            [("30d", Some(2_592_000)), ("7", Some(7)), ("x", None), ("9x", None), ("99999999999999d", None)]
        {
            assert_eq!(seconds(text), expected, "{text}");
        }
    }
}

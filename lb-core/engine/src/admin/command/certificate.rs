//! Commands that modify certificates, CA files, CRL files and crt-lists (management guide 9.3,
//! `set ssl cert` and related commands).
//!
//! Each command builds an [`Edit`] of the certificate store. `Kind::Authorities` is a CA file and `Kind::Revoked` a
//! CRL file. `Enlist` and `Strike` add and delete a crt-list line, and `Vouch` sets an OCSP response.

use super::{Call, Command, Outcome};
use lb_tls::decode;
use lb_wire::change::Change;
use lb_wire::change::tls::{Edit, Kind, Secret};

pub(super) const ABORT_CA_FILE: Command = Command::admin(
    &["abort", "ssl", "ca-file"],
    "abort ssl ca-file <cafile>",
    "abort a transaction for a CA file",
    |call| {
        edit_named_file(call, "'abort ssl ca-file' expects a filename", |name| {
            Edit::Abort(Kind::Authorities, name)
        })
    },
);

pub(super) const ABORT: Command = Command::admin(
    &["abort", "ssl", "cert"],
    "abort ssl cert <certfile>",
    "abort a transaction for a certificate file",
    |call| {
        edit_named_file(call, "'abort ssl cert' expects a filename", |name| {
            Edit::Abort(Kind::Certificate, name)
        })
    },
);

pub(super) const ABORT_CRL_FILE: Command = Command::admin(
    &["abort", "ssl", "crl-file"],
    "abort ssl crl-file <crlfile>",
    "abort a transaction for a CRL file",
    |call| {
        edit_named_file(call, "'abort ssl crl-file' expects a filename", |name| {
            Edit::Abort(Kind::Revoked, name)
        })
    },
);

pub(super) const ADD_CA_FILE: Command = Command::admin(
    &["add", "ssl", "ca-file"],
    "add ssl ca-file <cafile> <payload>",
    "add a certificate into the CA file",
    |call| set_from_payload(call, Kind::Authorities, true),
);

pub(super) const ADD_CRT_LIST: Command = Command::admin(
    &["add", "ssl", "crt-list"],
    "add ssl crt-list <list> <cert> [opts]*",
    "add to crt-list file <list> a line <cert> or a payload",
    add_to_crt_list,
);

pub(super) const COMMIT_CA_FILE: Command = Command::admin(
    &["commit", "ssl", "ca-file"],
    "commit ssl ca-file <cafile>",
    "commit a CA file",
    |call| {
        edit_named_file(call, "'commit ssl ca-file' expects a filename", |name| {
            Edit::Commit(Kind::Authorities, name)
        })
    },
);

pub(super) const COMMIT: Command = Command::admin(
    &["commit", "ssl", "cert"],
    "commit ssl cert <certfile>",
    "commit a certificate file",
    |call| {
        edit_named_file(call, "'commit ssl cert' expects a filename", |name| {
            Edit::Commit(Kind::Certificate, name)
        })
    },
);

pub(super) const COMMIT_CRL_FILE: Command = Command::admin(
    &["commit", "ssl", "crl-file"],
    "commit ssl crl-file <crlfile>",
    "commit a CRL file",
    // The error message says `ca-file` instead of `crl-file` on purpose, to match HAProxy.
    |call| {
        edit_named_file(call, "'commit ssl ca-file' expects a filename", |name| {
            Edit::Commit(Kind::Revoked, name)
        })
    },
);

pub(super) const DELETE_CA_FILE: Command = Command::admin(
    &["del", "ssl", "ca-file"],
    "del ssl ca-file <cafile>",
    "delete an unused CA file",
    |call| {
        edit_named_file(call, "'del ssl ca-file' expects a CA file name", |name| {
            Edit::Delete(Kind::Authorities, name)
        })
    },
);

pub(super) const DELETE: Command = Command::admin(
    &["del", "ssl", "cert"],
    "del ssl cert <certfile>",
    "delete an unused certificate file",
    |call| {
        edit_named_file(call, "'del ssl cert' expects a certificate name", |name| {
            Edit::Delete(Kind::Certificate, name)
        })
    },
);

pub(super) const DELETE_CRL_FILE: Command = Command::admin(
    &["del", "ssl", "crl-file"],
    "del ssl crl-file <crlfile>",
    "delete an unused CRL file",
    |call| {
        edit_named_file(call, "'del ssl crl-file' expects a CRL file name", |name| {
            Edit::Delete(Kind::Revoked, name)
        })
    },
);

pub(super) const DELETE_CRT_LIST: Command = Command::admin(
    &["del", "ssl", "crt-list"],
    "del ssl crt-list <list> <cert[:line]>",
    "delete a line <cert> from crt-list file <list>",
    |call| match call.args {
        [list, certificate, ..] => edit(call, Edit::Strike(list.clone(), certificate.clone())),
        _ => Outcome::Error("'del ssl crtlist' expects a filename and a certificate name".into()),
    },
);

pub(super) const DUMP: Command = Command::admin(
    &["dump", "ssl", "cert"],
    "dump ssl cert <certfile>",
    "dump the SSL certificates in PEM format",
    |call| {
        let text = call.plan.store.dump(call.arg(0));
        text.map_or_else(|| Outcome::Error("Can't dump the certificate: Not found!".into()), Outcome::Dump)
    },
);

pub(super) const NEW_CA_FILE: Command = Command::admin(
    &["new", "ssl", "ca-file"],
    "new ssl ca-file <cafile>",
    "create a new CA file to be used in a crt-list",
    |call| {
        edit_named_file(call, "'new ssl ca-file' expects a filename", |name| {
            Edit::New(Kind::Authorities, name)
        })
    },
);

pub(super) const NEW: Command = Command::admin(
    &["new", "ssl", "cert"],
    "new ssl cert <certfile>",
    "create a new certificate file to be used in a crt-list or a directory",
    |call| {
        edit_named_file(call, "'new ssl cert' expects a filename", |name| Edit::New(Kind::Certificate, name))
    },
);

pub(super) const NEW_CRL_FILE: Command = Command::admin(
    &["new", "ssl", "crl-file"],
    "new ssl crl-file <crlfile>",
    "create a new CRL file to be used in a crt-list",
    |call| {
        edit_named_file(call, "'new ssl crl-file' expects a filename", |name| Edit::New(Kind::Revoked, name))
    },
);

pub(super) const SET_CA_FILE: Command = Command::admin(
    &["set", "ssl", "ca-file"],
    "set ssl ca-file <cafile> <payload>",
    "replace a CA file",
    |call| set_from_payload(call, Kind::Authorities, false),
);

pub(super) const SET: Command = Command::admin(
    &["set", "ssl", "cert"],
    "set ssl cert <certfile> <payload>",
    "replace a certificate file",
    |call| set_from_payload(call, Kind::Certificate, false),
);

pub(super) const SET_CRL_FILE: Command = Command::admin(
    &["set", "ssl", "crl-file"],
    "set ssl crl-file <crlfile> <payload>",
    "replace a CRL file",
    |call| set_from_payload(call, Kind::Revoked, false),
);

pub(super) const UPDATE_OCSP_RESPONSE: Command = Command::admin(
    &["update", "ssl", "ocsp-response"],
    "update ssl ocsp-response <certfile>",
    "send ocsp request and update stored ocsp response",
    |call| match call.arg(0) {
        "" => Outcome::Error("'update ssl ocsp-response' expects a filename".into()),
        name if call.plan.store.update_now(name) => Outcome::Dump(String::new()),
        name => Outcome::Error(format!(
            "The certificate has no OCSP response to update, or no OCSP responder.\n\
             Can't send ocsp request for {name}!"
        )),
    },
);

pub(super) const SET_OCSP_RESPONSE: Command = Command::admin(
    &["set", "ssl", "ocsp-response"],
    "set ssl ocsp-response <resp|payload>",
    "update a certificate's OCSP Response from a base64-encode DER",
    set_ocsp_response,
);

pub(super) const SET_TICKET: Command = Command::admin(
    &["set", "ssl", "tls-key"],
    "set ssl tls-key [id|file] <key>",
    "set the next TLS key for the <id> or <file> listener to <key>",
    |call| match (call.arg(0), call.arg(1)) {
        ("", _) | (_, "") => Outcome::Error(
            "'set ssl tls-key' expects a filename and the new TLS key in base64 encoding.".into(),
        ),
        (name, key) => edit(call, Edit::Ticket(name.to_owned(), Secret(key.to_owned()))),
    },
);

pub(super) const ADD_JWT: Command = Command::admin(
    &["add", "ssl", "jwt"],
    "add ssl jwt <certfile>",
    "add certificate to list of certificates used for JWT validation",
    |call| edit_named_file(call, "'add ssl jwt' expects a filename", |name| Edit::AllowJwt(name, true)),
);

pub(super) const DELETE_JWT: Command = Command::admin(
    &["del", "ssl", "jwt"],
    "del ssl jwt <certfile>",
    "remove certificate from list of certificates used for JWT validation",
    |call| edit_named_file(call, "'del ssl jwt' expects a filename", |name| Edit::AllowJwt(name, false)),
);

/// Builds an edit of the file named by the command's first argument. Without that argument, fails with the
/// error message `missing`.
fn edit_named_file(call: &Call<'_>, missing: &str, make_edit: fn(String) -> Edit) -> Outcome {
    match call.arg(0) {
        "" => Outcome::Error(missing.into()),
        name => edit(call, make_edit(name.to_owned())),
    }
}

/// Dry-runs an edit to obtain its message or error, then returns it as a change to apply.
fn edit(call: &Call<'_>, edit: Edit) -> Outcome {
    match call.plan.store.edit(&edit, false) {
        Ok(text) if text.is_empty() => Outcome::Change(Change::Tls(edit)),
        Ok(text) => {
            let output = match edit {
                Edit::Commit(..) | Edit::Enlist(..) => Outcome::Dump(text + "\n"),
                Edit::Ticket(..) | Edit::Vouch(..) => Outcome::Info(text),
                _ => Outcome::Notice(text),
            };
            Outcome::ChangeWithOutput(Change::Tls(edit), Box::new(output))
        }
        Err(error) => Outcome::Error(error),
    }
}

/// Puts the payload into the transaction for a file. `appends` is true for `add` and false for `set`.
fn set_from_payload(call: &Call<'_>, kind: Kind, appends: bool) -> Outcome {
    match (call.arg(0), call.payload) {
        (name, Some(text)) if !name.is_empty() => {
            edit(call, Edit::Set(kind, name.to_owned(), Secret(text.to_owned()), appends))
        }
        _ => Outcome::Error(
            match kind {
                Kind::Certificate => "'set ssl cert' expects a filename and a certificate as a payload",
                Kind::Authorities => "'set ssl ca-file' expects a filename and CAs as a payload",
                Kind::Revoked => "'set ssl crl-file' expects a filename and CRLs as a payload",
            }
            .into(),
        ),
    }
}

fn add_to_crt_list(call: &Call<'_>) -> Outcome {
    let line = call.payload.map(str::to_owned).or_else(|| call.args.get(1).cloned());
    match (call.arg(0), line) {
        (list, Some(line)) if !list.is_empty() => edit(call, Edit::Enlist(list.to_owned(), line)),
        _ => Outcome::Error("'add ssl crtlist' expects a filename and a certificate name".into()),
    }
}

fn set_ocsp_response(call: &Call<'_>) -> Outcome {
    let text = call.payload.unwrap_or(call.arg(0));
    if text.is_empty() {
        return Outcome::Error("'set ssl ocsp-response' expects response in base64 encoding.".into());
    }
    match decode(text) {
        Some(response) => edit(call, Edit::Vouch(response)),
        None => Outcome::Error("'set ssl ocsp-response' received invalid base64 encoded response.".into()),
    }
}

//! `acme` sections (manual 3.13).

use super::modifier::Modifier;
use super::other::require_argument;
use crate::context::{Args, Cx};
use crate::model::Acme;
use crate::{Diagnostic, Severity};

const CHALLENGES: [&str; 3] = ["dns-01", "dns-persist-01", "http-01"];
const KEYTYPES: [&str; 2] = ["ECDSA", "RSA"];
const MACS: [&str; 3] = ["HS256", "HS384", "HS512"];

pub(crate) fn open(cx: &mut Cx<'_>, name: &str) {
    let place = cx.place.clone();
    cx.config.acmes.push(Acme { name: name.to_owned(), place, ..Acme::default() });
}

fn update_section(cx: &mut Cx<'_>, update: impl FnOnce(&mut Acme)) {
    if let Some(acme) = cx.config.acmes.last_mut() {
        update(acme);
    }
}

/// Returns the line's single argument, or reports an error if there is not exactly one.
fn single_argument<'a>(cx: &mut Cx<'_>, args: &Args<'a>) -> Option<&'a str> {
    let name = args.get(0);
    if !require_argument(cx, args, &format!("'{name}' expects an argument.")) {
        return None;
    }
    if cx.reject_extra_args(args, 1) {
        return None;
    }
    Some(args.get(1))
}

/// Parses `directory`, `contact`, `account-key` and `curves`.
pub(crate) fn text(cx: &mut Cx<'_>, _: &mut Modifier, args: &Args<'_>) {
    let Some(text) = single_argument(cx, args).map(str::to_owned) else { return };
    update_section(cx, |acme| match args.get(0) {
        "directory" => acme.directory = Some(text),
        "contact" => acme.contact = Some(text),
        "account-key" => acme.account_key = Some(text),
        _ => acme.curves = Some(text),
    });
}

/// Stores a single-argument setting without interpreting it.
pub(crate) fn store_verbatim(cx: &mut Cx<'_>, _: &mut Modifier, args: &Args<'_>) {
    let section = crate::section::keywords::other::section("acme");
    let row = section.and_then(|section| section.keywords.iter().find(|row| row.name == args.get(0)));
    let Some(text) = single_argument(cx, args) else { return };
    if let Some(row) = row {
        update_section(cx, |acme| acme.texts.push((row.name, text.to_owned())));
    }
}

/// Parses `challenge`, `keytype` and `eab-mac-alg`, which each take one of a fixed set of values.
pub(crate) fn kind(cx: &mut Cx<'_>, _: &mut Modifier, args: &Args<'_>) {
    let (name, known) = match args.get(0) {
        "challenge" => ("challenge", &CHALLENGES[..]),
        "eab-mac-alg" => ("eab-mac-alg", &MACS[..]),
        _ => ("keytype", &KEYTYPES[..]),
    };
    let Some(text) = single_argument(cx, args) else { return };
    match known.iter().find(|kind| kind.eq_ignore_ascii_case(text)) {
        None => cx.error(args, 1, format!("'{name}' expects one of {}, not '{text}'.", known.join(", "))),
        found => update_section(cx, |acme| match name {
            "challenge" => acme.challenge = found.copied(),
            "eab-mac-alg" => acme.eab_mac_alg = found.copied(),
            _ => acme.keytype = found.copied(),
        }),
    }
}

/// Parses `bits COUNT`.
pub(crate) fn bits(cx: &mut Cx<'_>, _: &mut Modifier, args: &Args<'_>) {
    let Some(text) = single_argument(cx, args) else { return };
    match text.parse::<u32>() {
        Ok(bits) if bits >= 1024 => update_section(cx, |acme| acme.bits = Some(bits)),
        _ => cx.error(args, 1, format!("'bits' expects a key size of at least 1024, not '{text}'.")),
    }
}

/// Parses `reuse-key on|off`.
pub(crate) fn reuse_key(cx: &mut Cx<'_>, _: &mut Modifier, args: &Args<'_>) {
    match single_argument(cx, args) {
        Some(text @ ("on" | "off")) => update_section(cx, |acme| acme.reuse_key = Some(text == "on")),
        Some(text) => cx.error(args, 1, format!("'reuse-key' expects 'on' or 'off'; not '{text}'.")),
        None => {}
    }
}

/// Parses `dns-delay TIME` and `dns-timeout TIME`.
pub(crate) fn time(cx: &mut Cx<'_>, _: &mut Modifier, args: &Args<'_>) {
    let name = args.get(0);
    if single_argument(cx, args).is_none() {
        return;
    }
    let Some(time) = cx.time(args, 1, "s", &format!("<{name}>")) else { return };
    update_section(cx, |acme| match name {
        "dns-delay" => acme.dns_delay = Some(time),
        _ => acme.dns_timeout = Some(time),
    });
}

/// Reports `acme` sections that have no `directory` URL.
pub(crate) fn check(cx: &Cx<'_>) -> Vec<Diagnostic> {
    let incomplete = cx
        .config
        .acmes
        .iter()
        .filter(|acme| acme.directory.is_none() && !cx.invalid_sections.contains(&acme.place));
    let diagnostic = |acme: &Acme| Diagnostic {
        help: Some("add `directory URL`".to_owned()),
        ..Diagnostic::new(
            Severity::Alert,
            Some(acme.place.clone()),
            format!("acme: No 'directory' keyword in section '{}'.", acme.name),
        )
    };
    incomplete.map(diagnostic).collect()
}

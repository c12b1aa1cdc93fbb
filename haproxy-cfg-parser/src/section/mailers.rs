//! `mailers` sections (manual 3.6).

use crate::context::{Args, Cx};
use crate::model::{Address, Class, Host, Mailers};
use crate::{Diagnostic, Severity, value};
use std::collections::HashSet;

/// Opens a `mailers` section. Reports an error and returns false if its name is missing or invalid.
pub(super) fn open(cx: &mut Cx<'_>, args: &Args<'_>) -> bool {
    let name = args.get(1);
    if name.is_empty() {
        cx.error(args, 0, "missing name for mailers section.");
        return false;
    }
    if let Some(c) = value::invalid_name_char(name) {
        cx.error(args, 1, format!("character '{c}' is not permitted in 'mailers' name '{name}'."));
        return false;
    }
    if let Some(place) = cx.previous_declaration("mailers", name) {
        cx.alert_word(
            args,
            1,
            format!("Parsing [{}]: mailers section '{name}' has the same name as another mailers section declared at {place}.", cx.place),
        );
    }

    cx.named.insert(("mailers", name.to_owned()));
    let place = cx.place.clone();
    cx.config.mailers.push(Mailers { name: name.into(), place, ..Mailers::default() });
    true
}

/// Parses a line of the current `mailers` section.
pub(super) fn line(cx: &mut Cx<'_>, args: &Args<'_>) {
    match args.get(0) {
        "mailer" => {
            cx.record_use(Class::Keyword, "mailer");
            mailer(cx, args);
        }
        "timeout" => {
            cx.record_use(Class::Keyword, "timeout");
            timeout(cx, args);
        }
        word => {
            let best = crate::suggest::closest(word, ["mailer", "timeout"]);
            super::other::unknown(cx, args, "mailers", best);
        }
    }
}

fn mailer(cx: &mut Cx<'_>, args: &Args<'_>) {
    let name = args.get(1);
    let text = args.get(2);
    if text.is_empty() {
        cx.error(args, 0, "'mailer' expects <name> and <addr>[:<port>] as arguments.");
        return;
    }
    match value::address(text, &cx.env) {
        Ok(Address::Inet { ports: (0, 0), .. }) => {
            cx.error(args, 2, format!("'mailer {name}' : missing port specification in '{text}'"));
        }
        Ok(Address::Inet { host: Host::Name(host), .. }) if !cx.resolves(&host) => {
            cx.error(args, 2, format!("'mailer {name}' : invalid address: '{host}' in '{text}'"));
        }
        Ok(address) => {
            let address = cx.select_destination_family(address, text);
            let place = cx.place.clone();
            if let Some(section) = cx.config.mailers.last_mut() {
                section.servers.push((name.into(), address, place));
            }
        }
        Err(error) => cx.error(args, 2, format!("'mailer {name}' : {error}")),
    }
}

fn timeout(cx: &mut Cx<'_>, args: &Args<'_>) {
    if args.get(1) != "mail" {
        cx.error(args, 1, format!("'timeout' supports 'mail' (got '{}').", args.get(1)));
        return;
    }
    if args.get(2).is_empty() {
        cx.error(args, 1, "'timeout mail' expects <time> as argument.");
        return;
    }
    match cx.time(args, 2, "ms", "<timeout mail>") {
        Some(time) if time.is_zero() => cx.error(args, 2, "invalid value 0 for <timeout mail>"),
        Some(time) => {
            if let Some(section) = cx.config.mailers.last_mut() {
                section.timeout = Some(time);
            }
        }
        None => {}
    }
}

/// Warns about `mailers` sections that no proxy's `email-alert` uses.
pub(crate) fn check(cx: &Cx<'_>) -> Vec<Diagnostic> {
    let alerts = cx.config.proxies.iter().filter(|proxy| !proxy.disabled).map(|proxy| &proxy.email_alert);
    let complete = alerts.filter(|alert| alert.from.is_some() && alert.to.is_some());
    let used: HashSet<&str> = complete.filter_map(|alert| Some(alert.mailers.as_ref()?.0.as_str())).collect();

    let unused = cx.config.mailers.iter().filter(|mailers| {
        !used.contains(mailers.name.as_str()) && !cx.invalid_sections.contains(&mailers.place)
    });
    let diagnostic = |mailers: &Mailers| Diagnostic {
        help: Some("reference the section with `email-alert mailers` in a proxy".to_owned()),
        ..Diagnostic::new(
            Severity::Warning,
            Some(mailers.place.clone()),
            format!("Removing incomplete section 'mailers {}'.", mailers.name),
        )
    };
    unused.map(diagnostic).collect()
}

//! `log-forward` sections (manual 3.10).

use super::draft::duplicate_name_warning;
use super::modifier::Modifier;
use super::{bind, log};
use crate::context::{Args, Cx};
use crate::model::{Address, Bind, BindOptions, LogForward, LogTarget, ProxyKind};
use crate::section::keywords::bind as table;
use crate::value::{self, TimeError};
use crate::{Diagnostic, Severity, suggest};

/// Valid arguments of `option host` (manual 3.10).
const HOST_MODES: [&str; 4] = ["append", "fill", "keep", "replace"];

/// `bind` options that `dgram-bind` also accepts.
const DGRAM_BIND_OPTIONS: [&str; 4] = ["interface", "name", "namespace", "transparent"];

pub(crate) fn open(cx: &mut Cx<'_>, name: &str) {
    // Check for a proxy or `defaults` section with the same name. Two `log-forward` sections with the same
    // name are reported separately, by `other::open`.
    if !cx.named_at.contains_key(&("log-forward", name.to_owned())) {
        let start = format!("Parsing [{}]:", cx.place);
        if let Some((kind, place)) = cx.proxies.get(name).and_then(|known| known.first()) {
            let kind = kind.title();
            let message = format!(
                "{start} log forward section '{name}' has the same name as {kind} '{name}' declared at {place}."
            );
            cx.alert(message);
        } else if let Some(place) = cx.named_at.get(&("defaults", name.to_owned())) {
            let end = duplicate_name_warning("defaults", name, place);
            let message = format!("{start} log-forward section '{name}' has the same name as {end}");
            cx.report(Severity::Warning, None, message);
        }
    }

    // A `log-forward` section shares the frontend namespace.
    cx.declare_proxy(ProxyKind::Frontend, name);
    let place = cx.place.clone();
    cx.config.log_forwards.push(LogForward { name: name.to_owned(), place, ..LogForward::default() });
}

fn update_section(cx: &mut Cx<'_>, update: impl FnOnce(&mut LogForward)) {
    if let Some(section) = cx.config.log_forwards.last_mut() {
        update(section);
    }
}

/// Parses `maxconn COUNT` and `backlog COUNT`.
pub(crate) fn count(cx: &mut Cx<'_>, _: &mut Modifier, args: &Args<'_>) {
    let word = args.get(0);
    if args.get(1).is_empty() {
        cx.error(args, 0, format!("'{word}' expects an integer argument."));
    } else if !cx.reject_extra_args(args, 1) {
        let number = value::lenient_integer(args.get(1)).max(0) as u64;
        update_section(cx, |section| match word {
            "maxconn" => section.maxconn = Some(number),
            _ => section.backlog = Some(u32::try_from(number).unwrap_or(u32::MAX)),
        });
    }
}

/// Parses `bind ADDRESS OPTIONS` (TCP). Like HAProxy, ignores a line without an address.
pub(crate) fn bind(cx: &mut Cx<'_>, _: &mut Modifier, args: &Args<'_>) {
    let text = args.get(1);
    if text.is_empty() {
        return;
    }
    let Some(addresses) = bind::addresses(cx, args, &format!("'bind {text}'"), text) else { return };
    let mut options = BindOptions::default();
    bind::options(cx, args, 2, &format!("'bind {text}' in section 'log-forward'"), &mut options);
    let place = cx.place.clone();
    update_section(cx, |section| section.binds.push(Bind { addresses, options, place }));
}

/// Parses `dgram-bind ADDRESS OPTIONS` (UDP).
pub(crate) fn dgram_bind(cx: &mut Cx<'_>, _: &mut Modifier, args: &Args<'_>) {
    if !args.get(1).is_empty()
        && let Some(line) = datagram_listener(cx, args, &DGRAM_BIND_OPTIONS)
    {
        update_section(cx, |section| section.datagrams.push(line));
    }
}

/// Parses a `dgram-bind` line that may have the `allowed` options. Returns `None` after reporting an error.
pub(super) fn datagram_listener(cx: &mut Cx<'_>, args: &Args<'_>, allowed: &[&str]) -> Option<Bind> {
    let text = args.get(1);
    let mut addresses = Vec::new();
    for part in text.split(',') {
        match datagram_address(cx, part) {
            Ok(address) => addresses.push((address, part.to_owned())),
            Err(reason) => {
                cx.error(args, 1, format!("'dgram-bind {text}' : {reason}"));
                return None;
            }
        }
    }

    let mut options = BindOptions::default();
    let mut index = 2;
    while args.has(index) {
        let word = args.get(index);
        let row = table::OPTIONS.iter().find(|row| row.name == word && allowed.contains(&row.name));
        let Some(row) = row else {
            let best = suggest::closest(word, table::OPTIONS.iter().map(|row| row.name));
            let hint = best.map_or_else(|| ".".to_owned(), |best| format!("; did you mean '{best}' maybe ?"));
            cx.error(args, index, format!("unknown keyword '{word}' in '{}' section{hint}", cx.section));
            return None;
        };
        if let Err(reason) = (row.parse)(cx, &mut options, row.name, args.get(index + 1)) {
            cx.error(args, index, reason);
            return None;
        }
        if cx.section == "udp-lb" {
            cx.record_use(crate::model::Class::Bind, row.name);
        }
        index += 1 + row.args;
    }
    Some(Bind { addresses, options, place: cx.place.clone() })
}

fn datagram_address(cx: &Cx<'_>, text: &str) -> Result<Address, String> {
    if text.starts_with("tcp") && text.contains('@') {
        return Err(format!("stream-type address not acceptable in '{text}'"));
    }
    match value::address(text, &cx.env) {
        Ok(Address::Inet { ports: (0, 0), .. }) => Err(format!("missing port specification in '{text}'")),
        Ok(address) => Ok(cx.select_family(address, text)),
        Err(error) => Err(error.to_string()),
    }
}

/// Parses `timeout client TIME`.
pub(crate) fn timeout(cx: &mut Cx<'_>, _: &mut Modifier, args: &Args<'_>) {
    let name = args.get(1);
    let text = args.get(2);
    if name != "client" {
        cx.error(args, 1, format!("unknown keyword 'timeout {name}' in log-forward section."));
        return;
    }
    if text.is_empty() {
        cx.error(args, 1, "missing timeout client value.");
        return;
    }
    match value::time(text, "ms") {
        Ok(time) => update_section(cx, |section| section.client = Some(time)),
        Err(TimeError::Overflow) => {
            cx.error(args, 2, format!("timer overflow in argument '{text}' to 'timeout client'."));
        }
        Err(TimeError::Unexpected(c)) => {
            cx.error(args, 2, format!("unexpected character '{c}' in 'timeout client'."));
        }
    }
}

/// Parses `log ADDRESS FACILITY ...`.
pub(crate) fn log(cx: &mut Cx<'_>, modifier: &mut Modifier, args: &Args<'_>) {
    let section = cx.config.log_forwards.last_mut();
    let mut logs: Vec<LogTarget> =
        section.map(|section| std::mem::take(&mut section.logs)).unwrap_or_default();
    log::line(cx, &mut logs, args, *modifier, false);
    update_section(cx, |section| section.logs = logs);
}

/// Parses `option NAME`.
pub(crate) fn option(cx: &mut Cx<'_>, modifier: &mut Modifier, args: &Args<'_>) {
    let on = *modifier == Modifier::Set;
    match (args.get(1), args.get(2)) {
        ("dont-parse-log", "") => update_section(cx, |section| section.dont_parse_log = on),
        ("assume-rfc6587-ntf", "") => update_section(cx, |section| section.assume_rfc6587_ntf = on),
        ("host", mode) if HOST_MODES.contains(&mode) => {
            let mode = mode.to_owned();
            update_section(cx, |section| section.host = on.then_some(mode));
        }
        ("host", mode) => {
            cx.error(args, 2, format!("'option host' expects {}, not '{mode}'.", HOST_MODES.join(", ")))
        }
        ("dont-parse-log" | "assume-rfc6587-ntf", _) => {
            cx.reject_extra_args_for(args, 2, 1);
        }
        (name, _) => cx.error(args, 1, format!("unknown option '{name}' in log-forward section.")),
    }
}

/// Warns about `log-forward` sections that have neither `bind` nor `dgram-bind`.
pub(crate) fn check(cx: &Cx<'_>) -> Vec<Diagnostic> {
    let unbound = cx.config.log_forwards.iter().filter(|section| {
        section.binds.is_empty()
            && section.datagrams.is_empty()
            && !cx.invalid_sections.contains(&section.place)
    });
    let diagnostic = |section: &LogForward| Diagnostic {
        help: Some("add `bind` or `dgram-bind` with an address".to_owned()),
        ..Diagnostic::new(
            Severity::Warning,
            Some(section.place.clone()),
            format!(
                "frontend '{}' has no 'bind' directive. Please declare it as a backend if this was intended.",
                section.name
            ),
        )
    };
    unbound.map(diagnostic).collect()
}

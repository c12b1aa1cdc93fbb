//! `resolvers` sections (manual 5.3.2).

use super::proxy::timeout::missing_unit_advice;
use crate::context::{Args, Cx};
use crate::model::{Address, Nameserver, Refusal, Resolvers, ServerLine};
use crate::section::keywords::resolvers as table;
use crate::suggest;
use crate::value::{self, TimeError};
use crate::{Diagnostic, Severity};
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::time::Duration;

/// Name of the implicit section that uses the system's name servers, unless the configuration
/// defines it.
const DEFAULT_SECTION: &str = "default";
/// File that lists the system's name servers.
const RESOLV_CONF: &str = "/etc/resolv.conf";
/// Maximum duration that HAProxy's timers can represent.
const MAX_TIMEOUT: Duration = Duration::from_millis(i32::MAX as u64);

/// Opens a `resolvers` section. Reports an error and returns false if its name is missing, invalid
/// or a duplicate.
pub(super) fn open(cx: &mut Cx<'_>, args: &Args<'_>) -> bool {
    let name = args.get(1);
    if name.is_empty() {
        cx.error(args, 0, "missing name for resolvers section.");
        return false;
    }
    if let Some(c) = value::invalid_name_char(name) {
        cx.error(args, 1, format!("character '{c}' is not permitted in 'resolvers' name '{name}'."));
        return false;
    }
    if let Some(other) = cx.config.resolvers.iter().find(|known| known.name == name) {
        let place = &cx.place;
        let first_place = &other.place;
        let text = format!(
            "Parsing [{place}]: resolvers '{name}' has same name as another resolvers (declared at {first_place})."
        );
        cx.alert_word(args, 1, text);
        return false;
    }

    cx.named.insert(("resolvers", name.to_owned()));
    let place = cx.place.clone();
    cx.config.resolvers.push(Resolvers::new(name, place));
    true
}

/// Parses a line of the current `resolvers` section.
pub(super) fn line(cx: &mut Cx<'_>, args: &Args<'_>) {
    let word = args.get(0);
    match table::KEYWORDS.iter().find(|row| row.name == word) {
        Some(row) => {
            cx.record_use(crate::model::Class::Keyword, row.name);
            (row.parse)(cx, &mut (), args);
        }
        None => {
            let best = suggest::closest(word, table::KEYWORDS.iter().map(|row| row.name));
            super::other::unknown(cx, args, "resolvers", best);
        }
    }
}

/// Warns about `resolvers` sections that have no name servers.
pub(crate) fn check(cx: &Cx<'_>) -> Vec<Diagnostic> {
    // After any error, skip the warning: the invalid line may have been a `nameserver`.
    if cx.errors() > 0 {
        return Vec::new();
    }

    let empty_sections = cx.config.resolvers.iter().filter(|section| section.nameservers.is_empty());
    let diagnostic = |section: &Resolvers| {
        let message =
            format!("resolvers '{}' [{}] has no nameservers configured!", section.name, section.place);
        let place = Some(section.place.clone());
        Diagnostic::new(Severity::Warning, place, message)
    };
    empty_sections.map(diagnostic).collect()
}

/// Adds the implicit `default` section after the last file, unless the configuration defines one.
pub(super) fn finish(cx: &mut Cx<'_>) {
    if cx.config.resolvers.iter().all(|section| section.name != DEFAULT_SECTION) {
        let mut section = Resolvers::new(DEFAULT_SECTION, cx.place.clone());
        // The user did not declare this `default` section, so it is not an error if the system has no name
        // servers.
        add_system_nameservers(cx, &mut section);
        if !section.nameservers.is_empty() {
            cx.config.resolvers.push(section);
        }
    }
}

/// Parses `nameserver NAME ADDRESS:PORT`. A TCP address may be followed by `server` options.
pub(crate) fn nameserver(cx: &mut Cx<'_>, _: &mut (), args: &Args<'_>) {
    let name = args.get(1);
    let text = args.get(2);
    if text.is_empty() {
        cx.error(args, 0, "'nameserver' expects <name> and <addr>[:<port>] as arguments.");
        return;
    }
    if let Some(c) = value::invalid_name_char(name) {
        cx.error(args, 1, format!("character '{c}' is not permitted in server name '{name}'."));
        return;
    }

    let place = cx.place.clone();
    // Names must be unique only within a section, so the key includes the section's number.
    let key = ("nameserver", format!("{} {name}", cx.config.resolvers.len()));
    let known = cx.named_at.get(&key).cloned();
    if let Some(first_place) = known {
        let text = format!(
            "Parsing [{place}]: nameserver '{name}' has same name as another nameserver (declared at {first_place})."
        );
        cx.alert_word(args, 1, text);
        return;
    }

    if matches!(value::address(text, &cx.env), Ok(Address::Unix(_) | Address::Abstract(..))) {
        cx.refuse(Refusal::UnixNameserver);
        return;
    }
    match address(text, cx) {
        Ok(address) => {
            let section = cx.config.resolvers.last().map(|section| section.name.clone()).unwrap_or_default();
            let blank = ServerLine::blank(place.clone());
            let stream = if value::is_stream(text) {
                super::server::non_proxy_server(cx, args, &section, &blank)
            } else {
                None
            };
            cx.named_at.insert(key, place.clone());
            if let Some(section) = cx.config.resolvers.last_mut() {
                section.nameservers.push(Nameserver { name: name.into(), address, place });
                if let Some(stream) = stream {
                    section.streams.push(stream);
                }
            }
        }
        Err(reason) => cx.error(args, 2, format!("'nameserver {name}' : {reason}")),
    }
}

fn address(text: &str, cx: &Cx<'_>) -> Result<SocketAddr, String> {
    match value::address(text, &cx.env).map(|address| cx.select_destination_family(address, text)) {
        Ok(Address::Inet { ports: (0, 0), .. }) => Err(format!("missing port specification in '{text}'")),
        Ok(Address::Inet { host, ports, offset: None }) if ports.0 == ports.1 => match cx.ip(&host) {
            Some(ip) => Ok(SocketAddr::new(ip, ports.0)),
            None => {
                let shown = text.rsplit_once(':').map_or(text, |(host, _)| host);
                Err(format!("invalid address: '{shown}' in '{text}'\n"))
            }
        },
        Ok(_) => Err(format!("invalid address: '{text}' in '{text}'\n")),
        Err(error) => Err(error.to_string()),
    }
}

/// Parses `parse-resolv-conf`, which adds the system's name servers to the section.
pub(crate) fn resolv_conf(cx: &mut Cx<'_>, _: &mut (), args: &Args<'_>) {
    let Some(mut section) = cx.config.resolvers.pop() else { return };
    match add_system_nameservers(cx, &mut section) {
        None => cx.error(args, 0, format!("failed to open {RESOLV_CONF}.")),
        Some(0) => {
            let text = format!("parsing [{RESOLV_CONF}]: no nameserver found.");
            cx.report(Severity::Warning, args.span(0), text);
        }
        Some(_) => {}
    }

    // Register the names, so that a later `nameserver` line cannot reuse one.
    let section_number = cx.config.resolvers.len() + 1;
    for server in &section.nameservers {
        let key = ("nameserver", format!("{section_number} {}", server.name));
        cx.named_at.entry(key).or_insert_with(|| server.place.clone());
    }
    cx.config.resolvers.push(section);
}

/// Adds the name servers from `/etc/resolv.conf`, named after their addresses. Returns the number
/// added, or `None` if the file cannot be read.
fn add_system_nameservers(cx: &Cx<'_>, section: &mut Resolvers) -> Option<usize> {
    let content = cx.world.read(Path::new(RESOLV_CONF)).ok()?;
    let before = section.nameservers.len();
    for (number, line) in String::from_utf8_lossy(&content).lines().enumerate() {
        let mut words = line.split_whitespace();
        if words.next() != Some("nameserver") {
            continue;
        }
        let Some(name) = words.next() else { continue };
        let Ok(ip) = name.parse::<IpAddr>() else { continue };
        if section.nameservers.iter().any(|known| known.name == name) {
            continue;
        }

        let place = crate::model::Place {
            file: RESOLV_CONF.into(),
            line: u32::try_from(number + 1).unwrap_or(u32::MAX),
        };
        let address = SocketAddr::new(ip, 53);
        section.nameservers.push(Nameserver { name: name.into(), address, place });
    }
    Some(section.nameservers.len() - before)
}

/// Parses `resolve_retries N`.
pub(crate) fn retries(cx: &mut Cx<'_>, _: &mut (), args: &Args<'_>) {
    if !args.has(1) {
        cx.error(args, 0, "'resolve_retries' expects <nb> as argument.");
        return;
    }
    let count = value::lenient_integer(args.get(1)).clamp(0, i64::from(u32::MAX));
    if let Some(section) = cx.config.resolvers.last_mut() {
        section.retries = u32::try_from(count).unwrap_or(u32::MAX);
    }
}

/// Parses `accepted_payload_size N`.
pub(crate) fn payload(cx: &mut Cx<'_>, _: &mut (), args: &Args<'_>) {
    if !args.has(1) {
        cx.error(args, 0, "'accepted_payload_size' expects <nb> as argument.");
        return;
    }
    let text = args.get(1);
    match u16::try_from(value::lenient_integer(text)).ok().filter(|size| *size >= 12) {
        Some(size) => {
            if let Some(section) = cx.config.resolvers.last_mut() {
                section.payload = size;
            }
        }
        None => {
            let reason =
                format!("'accepted_payload_size' must be between 12 and 65535 inclusive (was {text}).");
            cx.error(args, 1, reason);
        }
    }
}

/// Parses `hold STATUS TIME`.
pub(crate) fn hold(cx: &mut Cx<'_>, _: &mut (), args: &Args<'_>) {
    if !args.has(2) {
        cx.error(args, 0, "'hold' expects an <event> and a <time> as arguments.");
        cx.alert("<event> can be either 'valid', 'nx', 'refused', 'timeout', or 'other'".into());
        return;
    }

    let Some(mut hold) = cx.config.resolvers.last().map(|section| section.hold) else { return };
    let kind = args.get(1);
    let slot = match kind {
        "nx" => &mut hold.nx,
        "other" => &mut hold.other,
        "refused" => &mut hold.refused,
        "timeout" => &mut hold.timeout,
        "valid" => &mut hold.valid,
        "obsolete" => &mut hold.obsolete,
        _ => {
            let text = format!(
                "'hold' unknown <event>: '{kind}', expects either 'nx', 'timeout', 'valid', 'obsolete' or 'other'."
            );
            cx.error(args, 1, text);
            return;
        }
    };

    let Some(time) = parse_time(cx, args, 2, kind, "hold") else { return };
    *slot = time;
    if let Some(section) = cx.config.resolvers.last_mut() {
        section.hold = hold;
    }
}

/// Parses `timeout resolve|retry TIME`.
pub(crate) fn timeout(cx: &mut Cx<'_>, _: &mut (), args: &Args<'_>) {
    let kind = args.get(1);
    match kind {
        "" => cx.error(args, 0, "'timeout' expects 'retry' or 'resolve' and <time> as arguments."),
        "resolve" | "retry" if !args.has(2) => {
            cx.error(args, 1, format!("'timeout {kind}' expects <time> as argument."));
        }
        "resolve" | "retry" => {
            let Some(time) = parse_time(cx, args, 2, kind, &format!("timeout {kind}")) else { return };
            let Some(section) = cx.config.resolvers.last_mut() else { return };
            if kind == "retry" {
                section.retry = time;
            } else {
                section.interval = time;
            }
        }
        _ => {
            let text =
                format!("'timeout' expects 'retry' or 'resolve' and <time> as arguments got '{kind}'.");
            cx.error(args, 1, text);
        }
    }
}

/// Parses word `index` as a time (default unit: milliseconds), reporting errors in HAProxy's
/// wording.
fn parse_time(cx: &mut Cx<'_>, args: &Args<'_>, index: usize, kind: &str, keyword: &str) -> Option<Duration> {
    if let Some(advice) = missing_unit_advice(args.get(index)) {
        cx.advise(args, index, format!("'{} {kind} {}' looks {advice}", args.get(0), args.get(index)));
    }

    let here = cx.location_prefix();
    match value::time(args.get(index), "ms") {
        Ok(time) if time <= MAX_TIMEOUT => Some(time),
        Ok(_) | Err(TimeError::Overflow) => {
            let text = format!(
                "{here}: timer overflow in argument <{kind}> to <{keyword}>, maximum value is 2147483647 ms (~24.8 days)."
            );
            cx.alert_word(args, index, text);
            None
        }
        Err(TimeError::Unexpected(c)) => {
            cx.alert_word(
                args,
                index,
                format!("{here}: unexpected character '{c}' in argument to <{keyword}>."),
            );
            None
        }
    }
}

//! `ring` sections (manual 3.9).

use super::modifier::Modifier;
use super::other::require_argument;
use super::{log, server};
use crate::context::{Args, Cx};
use crate::model::{Ring, ServerLine};
use crate::value::{self, TimeError};
use crate::{Diagnostic, Severity};
use std::time::Duration;

/// Default size of a ring in bytes, equal to the default buffer size.
const DEFAULT_SIZE: u64 = 16_384;

pub(crate) fn open(cx: &mut Cx<'_>, name: &str) {
    let place = cx.place.clone();
    cx.config.rings.push(Ring { name: name.to_owned(), place, ..Ring::default() });
}

fn update_section(cx: &mut Cx<'_>, update: impl FnOnce(&mut Ring)) {
    if let Some(ring) = cx.config.rings.last_mut() {
        update(ring);
    }
}

/// Parses `size BYTES`.
pub(crate) fn size(cx: &mut Cx<'_>, _: &mut Modifier, args: &Args<'_>) {
    if let Some(size) = bytes(cx, args) {
        update_section(cx, |ring| ring.size = Some(size));
    }
}

/// Parses `maxlen BYTES`.
pub(crate) fn maxlen(cx: &mut Cx<'_>, _: &mut Modifier, args: &Args<'_>) {
    if let Some(length) = bytes(cx, args) {
        update_section(cx, |ring| ring.maxlen = Some(length));
    }
}

fn bytes(cx: &mut Cx<'_>, args: &Args<'_>) -> Option<u64> {
    let size = value::size(args.get(1)).ok().filter(|size| *size > 0);
    if size.is_none() {
        cx.error(args, 1, format!("invalid size '{}' for new sink buffer.", args.get(1)));
    }
    size
}

/// Parses `format NAME`.
pub(crate) fn format(cx: &mut Cx<'_>, _: &mut Modifier, args: &Args<'_>) {
    match log::framing(args.get(1)) {
        Some(format) => update_section(cx, |ring| ring.format = Some(format)),
        None => cx.error(args, 1, format!("unknown format '{}'.", args.get(1))),
    }
}

/// Parses `description TEXT`.
pub(crate) fn description(cx: &mut Cx<'_>, _: &mut Modifier, args: &Args<'_>) {
    if require_argument(cx, args, "missing ring description text.") {
        let text = args.rest(1).join(" ");
        update_section(cx, |ring| ring.description = Some(text));
    }
}

/// Parses `backing-file FILE`.
pub(crate) fn backing_file(cx: &mut Cx<'_>, _: &mut Modifier, args: &Args<'_>) {
    if require_argument(cx, args, "'backing-file' expects a file name as argument.") {
        let file = args.get(1).to_owned();
        update_section(cx, |ring| ring.backing_file = Some(file));
    }
}

/// Parses `timeout connect|server TIME`.
pub(crate) fn timeout(cx: &mut Cx<'_>, _: &mut Modifier, args: &Args<'_>) {
    let name = args.get(1);
    let text = args.get(2);
    // In a `ring` section, HAProxy silently ignores timeouts other than `connect` and `server`.
    if !matches!(name, "connect" | "server") {
        return;
    }
    if text.is_empty() {
        cx.error(args, 1, format!("'timeout {name}' expects <time> as argument."));
        return;
    }

    let here = cx.location_prefix();
    let max_timeout = Duration::from_millis(i32::MAX as u64);
    match value::time(text, "ms") {
        Err(TimeError::Unexpected(c)) => {
            let text = format!("{here}: unexpected character '{c}' in argument to <timeout {name}>.");
            cx.alert_word(args, 2, text);
        }
        Ok(time) if time <= max_timeout => update_section(cx, |ring| match name {
            "connect" => ring.connect = Some(time),
            _ => ring.server = Some(time),
        }),
        Ok(_) | Err(TimeError::Overflow) => {
            let text = format!(
                "{here}: timer overflow in argument <{text}> to <timeout {name}>, maximum value is 2147483647 ms (~24.8 days)."
            );
            cx.alert_word(args, 2, text);
        }
    }
}

/// Parses `server NAME ADDRESS OPTIONS`.
pub(crate) fn server(cx: &mut Cx<'_>, _: &mut Modifier, args: &Args<'_>) {
    let name = args.get(1);
    if args.get(2).is_empty() {
        let place = cx.place.to_string();
        let text = format!("[{place}] : 'server' expects <name> and <addr>[:<port>] as arguments.");
        cx.alert_word(args, 0, text);
        return;
    }

    let Some(ring) = cx.config.rings.last() else { return };
    let owner = ring.name.clone();
    if let Some(first) = cx.previous_declaration("server of a ring", &format!("{owner}/{name}")) {
        let text = format!(
            "backend '{owner}', another server named '{name}' was already defined at line {}, please use distinct names.",
            first.line
        );
        cx.error(args, 1, text);
        return;
    }

    let template = ServerLine::blank(cx.place.clone());
    if let Some(server) = server::non_proxy_server(cx, args, &owner, &template) {
        update_section(cx, |ring| ring.servers.push(server));
    }
}

/// Returns the length of the longest message that fits in a HAProxy ring of `size` bytes. The ring has a
/// fixed overhead, and each message has a length prefix of one to three bytes. Returns `None` if the ring
/// is too small for these.
fn max_payload(size: u64) -> Option<u64> {
    const OVERHEAD: u64 = 194;

    let room = size.checked_sub(OVERHEAD)?;
    let prefix_len = match room {
        0..240 => 1,
        240..2288 => 2,
        _ => 3,
    };
    room.checked_sub(prefix_len)
}

fn valid_rings<'c>(cx: &'c Cx<'_>) -> impl Iterator<Item = &'c Ring> {
    cx.config.rings.iter().filter(|ring| !cx.invalid_sections.contains(&ring.place))
}

fn warning(ring: &Ring, message: String, help: &str) -> Diagnostic {
    let place = Some(ring.place.clone());
    let help = Some(help.to_owned());
    Diagnostic { help, ..Diagnostic::new(Severity::Warning, place, message) }
}

/// Warns about rings that have servers but lack `timeout connect` or `timeout server`.
pub(crate) fn timeouts(cx: &Cx<'_>) -> Vec<Diagnostic> {
    let lacks_timeouts =
        |ring: &&Ring| !ring.servers.is_empty() && (ring.connect.is_none() || ring.server.is_none());
    let diagnostic = |ring: &Ring| {
        let text = super::proxy::timeout::missing_timeouts_warning("backend", &ring.name);
        warning(ring, text, "add `timeout connect` and `timeout server`")
    };
    valid_rings(cx).filter(lacks_timeouts).map(diagnostic).collect()
}

/// Warns about rings whose `maxlen` exceeds the available payload size.
pub(crate) fn check(cx: &Cx<'_>) -> Vec<Diagnostic> {
    let mut diagnostics = Vec::new();
    for ring in valid_rings(cx) {
        if let Some(length) = ring.maxlen
            && let Some(max_len) = max_payload(ring.size.unwrap_or(DEFAULT_SIZE))
            && length > max_len
        {
            let name = &ring.name;
            let text = format!(
                "ring '{name}' event max length '{length}' exceeds max payload size, forced to '{max_len}'."
            );
            diagnostics.push(warning(ring, text, "raise `size`, or lower `maxlen`"));
        }
    }
    diagnostics
}

//! `log` lines (manual 4.2 "log").

use crate::context::{Args, Cx};
use crate::model::{Address, Host, LogFraming, LogTarget, Refusal, Ring, ServerLine};
use crate::section::modifier::Modifier;
use crate::value;
use std::time::Duration;

/// Default syslog port (RFC 5426).
const SYSLOG_PORT: u16 = 514;

/// The least severe syslog level, which lets every message pass.
const DEBUG_LEVEL: u8 = 7;

/// Size of the buffer that holds the messages for a TCP log target until they are sent.
const STREAM_BUFFER_SIZE: u64 = 1 << 20;

const FACILITIES: [&str; 24] = [
    "kern", "user", "mail", "daemon", "auth", "syslog", "lpr", "news", "uucp", "cron", "auth2", "ftp", "ntp",
    "audit", "alert", "cron2", "local0", "local1", "local2", "local3", "local4", "local5", "local6",
    "local7",
];

/// Parses a `log` line into `logs`. `global` is true in the `global` section.
pub(crate) fn line(
    cx: &mut Cx<'_>,
    logs: &mut Vec<LogTarget>,
    args: &Args<'_>,
    modifier: Modifier,
    global: bool,
) {
    if modifier == Modifier::No {
        if args.has(1) {
            cx.error(args, 1, "log : 'no log' does not expect arguments");
        }
        logs.clear();
        return;
    }
    if args.get(1) == "to" {
        cx.refuse(Refusal::LoggerGroup);
        return;
    }
    add_target(cx, "log", logs, args, global);
}

/// Parses a directive that has the same syntax as `log`, such as `log-stderr`.
pub(crate) fn line_with_keyword(cx: &mut Cx<'_>, name: &str, logs: &mut Vec<LogTarget>, args: &Args<'_>) {
    add_target(cx, name, logs, args, false);
}

fn add_target(cx: &mut Cx<'_>, name: &str, logs: &mut Vec<LogTarget>, args: &Args<'_>, global: bool) {
    match target(cx, args, global) {
        Ok(mut target) => {
            if value::is_stream(args.get(1))
                && let Some(address) = target.address.take()
            {
                target.address = Some(implicit_ring(cx, args.get(1), address));
            }
            logs.push(target);
        }
        Err((index, text)) => cx.error(args, index, format!("{name} : {text}")),
    }
}

/// Parses the arguments of a `log` line. An error consists of the invalid word's index and a message.
fn target(cx: &Cx<'_>, args: &Args<'_>, global: bool) -> Result<LogTarget, (usize, String)> {
    let mut target = LogTarget {
        address: None,
        max_len: None,
        format: None,
        sample: None,
        profile: None,
        facility: 0,
        level: DEBUG_LEVEL,
        min_level: 0,
        place: cx.place.clone(),
    };
    let missing = |index| {
        let rest = if global { "and <facility>  as" } else { "and <facility> or global as" };
        (index, format!("expects <address> {rest} arguments"))
    };

    if !global && args.get(1) == "global" && !args.has(2) {
        return Ok(target);
    }
    if !args.has(1) {
        return Err(missing(0));
    }
    let text = args.get(1);
    if global && text == "global" && !args.has(2) {
        return Err((1, "'global' is not supported for a global syslog server".into()));
    }

    let mut index = 2;
    loop {
        let value = args.get(index + 1);
        match args.get(index) {
            "len" => {
                let len = value.parse().ok().filter(|len| (80..=65535).contains(len));
                let len = len.ok_or_else(|| {
                    (index + 1, format!("invalid log length '{value}', must be between 80 and 65535"))
                })?;
                target.max_len = Some(len);
            }
            "format" => {
                let framing =
                    framing(value).ok_or_else(|| (index + 1, format!("unknown log format '{value}'")))?;
                target.format = Some(framing);
            }
            "sample" => target.sample = Some(sample(value).map_err(|text| (index + 1, text))?),
            "profile" => target.profile = Some(value.to_owned()),
            _ => break,
        }
        index += 2;
    }

    if !args.has(index) {
        return Err(missing(1));
    }
    let facility = args.get(index);
    let number = FACILITIES.iter().position(|name| *name == facility);
    target.facility = number.ok_or_else(|| (index, format!("unknown log facility '{facility}'")))? as u8;
    let level = |at: usize, qualifier: &str| {
        let word = args.get(at);
        value::log_level(word).ok_or_else(|| (at, format!("unknown optional {qualifier}log level '{word}'")))
    };
    if !args.get(index + 1).is_empty() {
        target.level = level(index + 1, "")?;
    }
    if !args.get(index + 2).is_empty() {
        target.min_level = level(index + 2, "minimum ")?;
    }
    if args.has(index + 3) {
        return Err((index + 3, format!("cannot handle unexpected argument '{}'", args.get(index + 3))));
    }

    target.address = Some(target_address(cx, text).map_err(|message| (1, message))?);
    Ok(target)
}

fn target_address(cx: &Cx<'_>, text: &str) -> Result<Address, String> {
    if text == "global" {
        return Err("invalid address: 'global' in 'global'".into());
    }
    if let Some(backend) = text.strip_prefix("backend@") {
        return Ok(Address::Other("backend".into(), backend.into()));
    }

    match value::address(text, &cx.env).map_err(|error| error.to_string())? {
        Address::Inet { host: Host::Name(host), .. } if !cx.resolves(&host) => {
            Err(format!("invalid address: '{host}' in '{text}'"))
        }
        Address::Inet { ports: (low, high), .. } if low != high => {
            Err(format!("port range not permitted here in '{text}'"))
        }
        address => Ok(cx.select_destination_family(address, text)),
    }
}

/// Declares the ring that forwards messages to the stream socket `address`, and returns the ring's address.
/// The ring is named `text`, which contains `@` or `+` and so cannot clash with a `ring` section.
fn implicit_ring(cx: &mut Cx<'_>, text: &str, mut address: Address) -> Address {
    if let Address::Inet { ports: ports @ (0, 0), .. } = &mut address {
        *ports = (SYSLOG_PORT, SYSLOG_PORT);
    }
    if cx.config.rings.iter().all(|ring| ring.name != text) {
        let blank = ServerLine::blank(cx.place.clone());
        cx.config.rings.push(Ring {
            name: text.to_owned(),
            place: cx.place.clone(),
            description: Some("created from a log directive".to_owned()),
            size: Some(STREAM_BUFFER_SIZE),
            connect: Some(Duration::from_secs(1)),
            server: Some(Duration::from_secs(5)),
            servers: vec![ServerLine { name: text.into(), address, address_text: text.into(), ..blank }],
            ..Ring::default()
        });
    }
    Address::Ring(text.to_owned())
}

/// Parses the argument of a `log` line's `format` option.
pub(crate) fn framing(name: &str) -> Option<LogFraming> {
    Some(match name {
        "local" => LogFraming::Local,
        "rfc3164" => LogFraming::Rfc3164,
        "rfc5424" => LogFraming::Rfc5424,
        "priority" => LogFraming::Priority,
        "short" => LogFraming::Short,
        "timed" => LogFraming::Timed,
        "iso" => LogFraming::Iso,
        "raw" => LogFraming::Raw,
        _ => return None,
    })
}

/// Parses the argument of `sample`: `RANGES:SIZE`, e.g. `1,3-4:10`.
fn sample(text: &str) -> Result<(Vec<(u32, u32)>, u32), String> {
    let (ranges, size) = text.split_once(':').ok_or("Missing sample size")?;
    let size: u32 = size.parse().ok().filter(|size| *size > 0).ok_or("Wrong sample size")?;
    let mut list = Vec::new();
    for range in ranges.split(',') {
        let (low, high) = range.split_once('-').unwrap_or((range, range));
        match (low.parse(), high.parse()) {
            (Ok(low), Ok(high)) if 0 < low && low <= high => list.push((low, high)),
            _ => return Err(format!("invalid sample range '{range}'")),
        }
    }

    list.sort_unstable();
    if list.windows(2).any(|pair| matches!(pair, [(_, end), (next_start, _)] if next_start <= end)) {
        return Err("sample ranges are overlapping".into());
    }
    if let Some((_, last)) = list.last().filter(|(_, last)| *last > size) {
        return Err(format!(
            "sample size {size} should be greater or equal to {last} the maximum of the high ranges limits"
        ));
    }
    Ok((list, size))
}

//! Writes the header of a relayed message in the format of its log target.

use super::message::{MONTHS, Message, Time};
use crate::log::{RelayedHeader, date};
use haproxy_cfg_parser::model::LogFraming::{
    self, Iso, Local, Priority, Raw, Rfc3164, Rfc5424, Short, Timed,
};
use jiff::{Timestamp, Zoned};
use std::io::Write as _;

/// Appends the header of `message` to `out`.
pub(super) fn write(message: &Message<'_>, settings: RelayedHeader, out: &mut Vec<u8>) {
    let framing = settings.framing.unwrap_or_else(|| original_framing(message));
    let facility = message.priority.map_or(settings.facility, |priority| priority >> 3);
    let priority = match framing {
        Local | Rfc3164 | Rfc5424 | Priority => Some(facility << 3 | settings.level),
        Short | Timed => Some(settings.level),
        Iso | Raw => None,
    };
    if let Some(priority) = priority {
        out.extend([b"<", itoa::Buffer::new().format(priority).as_bytes(), b">"].iter().copied().flatten());
    }
    let push_field = |field: &[u8], absent: &[u8], out: &mut Vec<u8>| {
        out.extend_from_slice(if field.is_empty() { absent } else { field });
        out.push(b' ');
    };
    match framing {
        Local | Rfc3164 => {
            legacy_time(message.time, out);
            if framing == Rfc3164 {
                push_field(&message.host, b"localhost", out);
            }
            match (message.tag, message.pid) {
                (b"", _) => {}
                (tag, b"") => out.extend([tag, b": "].iter().copied().flatten()),
                (tag, pid) => out.extend([tag, b"[", pid, b"]: "].iter().copied().flatten()),
            }
        }
        Rfc5424 => {
            out.extend_from_slice(b"1 ");
            match message.time {
                Time::Nil => out.extend_from_slice(b"- "),
                time => iso_time(time, out),
            }
            for field in [&message.host, message.tag, message.pid, message.id, message.structured_data] {
                push_field(field, b"-", out);
            }
        }
        Timed | Iso => iso_time(message.time, out),
        Priority | Short | Raw => {}
    }
}

/// Returns the format that is closest to the one in which `message` arrived.
fn original_framing(message: &Message<'_>) -> LogFraming {
    match message.time {
        Time::Nil | Time::Iso(_) if !message.host.is_empty() => Rfc5424,
        _ if !message.host.is_empty() => Rfc3164,
        _ if !message.tag.is_empty() => Local,
        _ if message.priority.is_some() => Priority,
        _ => Raw,
    }
}

fn now() -> Zoned {
    Timestamp::now().to_zoned(date::zone().clone())
}

/// Appends an RFC 3164 timestamp and a space. Uses the current time if `time` has no valid date.
fn legacy_time(time: Time<'_>, out: &mut Vec<u8>) {
    let converted = |iso: &[u8]| {
        let month: usize = std::str::from_utf8(iso.get(5..7)?).ok()?.parse().ok()?;
        let (day, clock) = (iso.get(8..10)?, iso.get(11..19)?);
        let (padding, day): (&[u8], _) = day.strip_prefix(b"0").map_or((b" ", day), |digit| (b"  ", digit));
        Some([MONTHS.get(month.checked_sub(1)?)?, padding, day, b" ", clock].concat())
    };
    let converted = if let Time::Iso(iso) = time { converted(iso) } else { None };
    match (time, converted.as_deref()) {
        (Time::Legacy(text), _) | (_, Some(text)) => out.extend_from_slice(text),
        // Writing to a vector cannot fail.
        _ => drop(write!(out, "{}", now().strftime("%b %e %H:%M:%S"))),
    }
    out.push(b' ');
}

/// Appends an RFC 3339 timestamp and a space. Uses the current time if `time` has no date.
fn iso_time(time: Time<'_>, out: &mut Vec<u8>) {
    let converted = |legacy: &[u8]| {
        let month = MONTHS.iter().zip(1..).find(|(name, _)| legacy.starts_with(name))?.1;
        // An RFC 3164 timestamp has no year. A month that is still ahead belongs to last year.
        let now = now();
        let date = format!("{}-{month:02}-", now.year() - i16::from(month > now.month()));
        let day: Vec<u8> =
            legacy.get(4..6)?.iter().map(|byte| if *byte == b' ' { b'0' } else { *byte }).collect();
        // `-00:00` means that the offset is unknown (RFC 3339 section 4.3).
        Some([date.as_bytes(), &day, b"T", legacy.get(7..)?, b"-00:00"].concat())
    };
    let converted = if let Time::Legacy(legacy) = time { converted(legacy) } else { None };
    match (time, converted.as_deref()) {
        (Time::Iso(text), _) | (_, Some(text)) => out.extend_from_slice(text),
        _ => drop(write!(out, "{}", now().strftime("%Y-%m-%dT%H:%M:%S%.6f%:z"))),
    }
    out.push(b' ');
}

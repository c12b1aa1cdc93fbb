//! Parses the header of a received syslog message (RFC 3164 and RFC 5424).

use std::borrow::Cow;
use std::net::IpAddr;

/// Month names of RFC 3164 timestamps.
pub(super) const MONTHS: [&[u8]; 12] =
    [b"Jan", b"Feb", b"Mar", b"Apr", b"May", b"Jun", b"Jul", b"Aug", b"Sep", b"Oct", b"Nov", b"Dec"];

/// Length of an RFC 3164 timestamp, such as `Jan  2 03:04:05`.
const LEGACY_TIME_LEN: usize = 15;

/// The timestamp of a message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Time<'a> {
    /// The message has no valid header.
    #[default]
    Missing,
    /// An RFC 5424 header with `-` for the timestamp.
    Nil,
    /// An RFC 3164 timestamp, which starts with a valid month.
    Legacy(&'a [u8]),
    /// An RFC 3339 timestamp, with digits in all numeric positions of the date and time.
    Iso(&'a [u8]),
}

/// A syslog message. Absent fields are empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Message<'a> {
    /// Facility times eight, plus severity.
    pub(super) priority: Option<u8>,
    pub(super) time: Time<'a>,
    pub(super) host: Cow<'a, [u8]>,
    pub(super) tag: &'a [u8],
    pub(super) pid: &'a [u8],
    pub(super) id: &'a [u8],
    pub(super) structured_data: &'a [u8],
    pub(super) text: &'a [u8],
}

impl<'a> Message<'a> {
    /// Treats all of `received` as the text, apart from trailing newlines and NUL bytes.
    pub(super) fn unparsed(received: &'a [u8]) -> Self {
        let end = received.iter().rposition(|byte| !matches!(byte, b'\n' | 0)).map_or(0, |last| last + 1);
        Self { text: received.get(..end).unwrap_or_default(), ..Self::default() }
    }

    /// Parses `received`. If the header after the priority is malformed, it becomes part of the text.
    pub(super) fn parse(received: &'a [u8]) -> Self {
        let unparsed = Self::unparsed(received);
        let Some((priority, rest)) = priority(unparsed.text) else { return unparsed };
        let parsed = match rest.strip_prefix(b"1 ") {
            Some(fields) => parse_rfc5424(fields),
            None => parse_rfc3164(rest),
        };
        Self { priority: Some(priority), ..parsed.unwrap_or(Self { text: rest, ..Self::default() }) }
    }

    /// Changes the host name as `option host` specifies.
    pub(super) fn apply_host_option(&mut self, strategy: &str, sender: IpAddr) {
        let prefix = match strategy {
            "keep" => return,
            _ if self.host.is_empty() => Vec::new(),
            "replace" => Vec::new(),
            "append" => [&self.host[..], b","].concat(),
            _ => return,
        };
        self.host = [prefix, sender.to_string().into_bytes()].concat().into();
    }
}

/// Returns `received` without its trailing newlines, and with spaces for its other line breaks. In a file or stream, a
/// line break would start another message, whose host and program the sender could choose.
pub(super) fn as_one_line(received: &[u8]) -> Cow<'_, [u8]> {
    let text = Message::unparsed(received).text;
    let is_break = |byte: &u8| matches!(byte, b'\n' | b'\r');
    if !text.iter().any(is_break) {
        return Cow::Borrowed(text);
    }
    Cow::Owned(text.iter().map(|byte| if is_break(byte) { b' ' } else { *byte }).collect())
}

/// Parses `<PRI>` and returns its value and the rest.
fn priority(text: &[u8]) -> Option<(u8, &[u8])> {
    let (digits, rest) = split_at_byte(text.strip_prefix(b"<")?, b'>')?;
    let digits = std::str::from_utf8(digits).ok().filter(|digits| !digits.starts_with('+'))?;
    Some((digits.parse().ok()?, rest))
}

/// Splits `text` around the first `delimiter`.
fn split_at_byte(text: &[u8], delimiter: u8) -> Option<(&[u8], &[u8])> {
    let (before, after) = text.split_at(memchr::memchr(delimiter, text)?);
    Some((before, after.get(1..)?))
}

/// Removes a field and the space after it from the start of `rest`. Returns an empty field for `-`.
fn take_field<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (field, after) = split_at_byte(rest, b' ').filter(|(field, _)| !field.is_empty())?;
    *rest = after;
    Some(if field == b"-" { b"" } else { field })
}

/// Parses the fields after the version number (RFC 5424 section 6).
fn parse_rfc5424(mut rest: &[u8]) -> Option<Message<'_>> {
    let time = match take_field(&mut rest)? {
        b"" => Time::Nil,
        time if is_iso_time(time) => Time::Iso(time),
        _ => return None,
    };
    let host = take_field(&mut rest)?;
    let tag = take_field(&mut rest)?;
    let pid = take_field(&mut rest)?;
    let id = take_field(&mut rest)?;

    let (data, rest) = rest.split_at(structured_data_len(rest)?);
    let text = if rest.is_empty() { rest } else { rest.strip_prefix(b" ")? };
    let structured_data = if data == b"-" { b"" } else { data };
    Some(Message { priority: None, time, host: host.into(), tag, pid, id, structured_data, text })
}

fn is_iso_time(time: &[u8]) -> bool {
    // In a shape, `0` stands for any digit.
    let has_shape = |text: &[u8], shape: &[u8]| {
        let same = |(byte, expected): (&u8, &u8)| {
            if *expected == b'0' { byte.is_ascii_digit() } else { byte == expected }
        };
        text.len() == shape.len() && text.iter().zip(shape).all(same)
    };

    let Some((seconds, rest)) = time.split_at_checked(19) else { return false };
    let fraction =
        rest.strip_prefix(b".").map(|digits| digits.iter().take_while(|byte| byte.is_ascii_digit()).count());
    let zone = rest.get(fraction.map_or(0, |digits| digits + 1)..).unwrap_or_default();
    has_shape(seconds, b"0000-00-00T00:00:00")
        && (zone == b"Z" || has_shape(zone, b"+00:00") || has_shape(zone, b"-00:00"))
}

/// Returns the length of the STRUCTURED-DATA at the start of `text` (RFC 5424 section 6.3).
fn structured_data_len(text: &[u8]) -> Option<usize> {
    if text.starts_with(b"-") {
        return Some(1);
    }
    let mut length = 0;
    while text.get(length) == Some(&b'[') {
        loop {
            let byte = *text.get(length)?;
            length += if byte == b'\\' { 2 } else { 1 };
            if byte == b']' {
                break;
            }
        }
    }
    (length > 0).then_some(length)
}

/// Parses `TIMESTAMP HOSTNAME [TAG[PID]: ]TEXT` (RFC 3164 section 4.1).
fn parse_rfc3164(text: &[u8]) -> Option<Message<'_>> {
    let (time, rest) = text.split_at_checked(LEGACY_TIME_LEN)?;
    if !MONTHS.iter().any(|month| time.starts_with(month)) {
        return None;
    }
    let (host, text) = split_at_byte(rest.strip_prefix(b" ")?, b' ').filter(|(host, _)| !host.is_empty())?;
    let message = Message { time: Time::Legacy(time), host: host.into(), text, ..Message::default() };

    let tagged = split_at_byte(text, b':').filter(|(tag, _)| !tag.is_empty() && !tag.contains(&b' '));
    let Some((tag, Some(text))) = tagged.map(|(tag, rest)| (tag, rest.strip_prefix(b" "))) else {
        return Some(message);
    };
    let with_pid = tag.strip_suffix(b"]").and_then(|tag| split_at_byte(tag, b'['));
    let (tag, pid) = with_pid.filter(|(tag, _)| !tag.is_empty()).unwrap_or((tag, b""));
    Some(Message { tag, pid, text, ..message })
}

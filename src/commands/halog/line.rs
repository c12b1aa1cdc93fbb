//! The fields of a line in the format of `option httplog` or `option tcplog`.

use super::words::{first_word, from_each_word, from_word};
use jiff::civil::DateTime;

const MONTHS: [&str; 12] =
    ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];

/// The number of fields before the date: after a traditional syslog header, after one with an ISO timestamp as in
/// Debian's default, and without a header.
const USUAL_DATE_FIELDS: [usize; 3] = [6, 4, 1];

/// The reason why a line is skipped.
pub(super) enum Unusable {
    /// The line is not a request log, or has too few timers.
    Malformed,
    /// The line ends before a field that is needed.
    Truncated,
}

/// The position of a field of an HTTP log, relative to the server.
#[derive(Clone, Copy)]
pub(super) enum Field {
    Server = 0,
    Timers = 1,
    Status = 2,
    Bytes = 3,
    TerminationState = 6,
    Queues = 8,
    /// The captured headers or, if there are none, the request line.
    Captures = 9,
}

/// Times in milliseconds. A step that was not completed has -1.
pub(super) struct Timers {
    pub(super) request: i64,
    pub(super) queue: i64,
    pub(super) connect: i64,
    pub(super) response: i64,
    pub(super) total: i64,
}

impl Timers {
    pub(super) fn are_complete(&self) -> bool {
        [self.request, self.queue, self.connect, self.response, self.total].iter().all(|time| *time >= 0)
    }
}

pub(super) struct Line<'a> {
    pub(super) text: &'a [u8],
    /// The rest of the line, beginning with the client's address and port. Empty if the date comes first.
    from_source: &'a [u8],
    /// The rest of the line, beginning with the date.
    from_date: &'a [u8],
    /// The rest of the line after the date and the frontend. Empty if the line ends there.
    from_server: &'a [u8],
}

impl<'a> Line<'a> {
    /// Parses a line that has one of the usual syslog headers, or none.
    pub(super) fn detect(text: &'a [u8]) -> Result<Self, Unusable> {
        USUAL_DATE_FIELDS
            .into_iter()
            .find_map(|field| Self::parse(text, field).ok())
            .ok_or(Unusable::Malformed)
    }

    /// `date_field` is the number of fields before the date.
    pub(super) fn parse(text: &'a [u8], date_field: usize) -> Result<Self, Unusable> {
        let mut from_source: &[u8] = &[];
        let from_date = if date_field == 0 {
            from_word(text, 0)
        } else {
            from_source = from_word(text, date_field - 1).unwrap_or_default();
            from_word(from_source, 1)
        };
        // A date starts with a bracket and the day of the month.
        match from_date {
            Some(from_date @ [b'[', b'0'..=b'3', ..]) => {
                let from_server = from_word(from_date, 2).unwrap_or_default();
                Ok(Self { text, from_source, from_date, from_server })
            }
            _ => Err(Unusable::Malformed),
        }
    }

    pub(super) fn field(&self, field: Field) -> Result<&'a [u8], Unusable> {
        from_word(self.from_server, field as usize).map(first_word).ok_or(Unusable::Truncated)
    }

    /// Returns the client's address without the port.
    pub(super) fn client(&self) -> &'a [u8] {
        let source = first_word(self.from_source);
        source.iter().rposition(|byte| *byte == b':').map_or(source, |colon| &source[..colon])
    }

    /// Returns the local time of the request.
    pub(super) fn date(&self) -> Result<DateTime, Unusable> {
        parse_date(first_word(self.from_date)).ok_or(Unusable::Malformed)
    }

    /// Returns the timers in the order of the log: five for HTTP, three for TCP.
    pub(super) fn timer_values(&self) -> Result<impl Iterator<Item = i64>, Unusable> {
        let mut remaining = Some(self.field(Field::Timers)?);
        Ok(std::iter::from_fn(move || {
            let (value, rest) = split_number(remaining?);
            remaining = rest.iter().position(|byte| *byte == b'/').map(|slash| &rest[slash + 1..]);
            Some(value.max(-1))
        }))
    }

    pub(super) fn timers(&self) -> Result<Timers, Unusable> {
        let mut values = self.timer_values()?;
        let mut next = || values.next().ok_or(Unusable::Malformed);
        Ok(Timers { request: next()?, queue: next()?, connect: next()?, response: next()?, total: next()? })
    }

    pub(super) fn termination_code(&self) -> Result<[u8; 2], Unusable> {
        self.code(0)
    }

    pub(super) fn cookie_code(&self) -> Result<[u8; 2], Unusable> {
        self.code(2)
    }

    /// Returns two of the four characters of the termination state.
    fn code(&self, start: usize) -> Result<[u8; 2], Unusable> {
        let state = self.field(Field::TerminationState)?;
        state.get(start..).and_then(<[u8]>::first_chunk).copied().ok_or(Unusable::Truncated)
    }

    /// Returns the request target, or the whole request line if it has one word, such as `"<BADREQ>"`.
    pub(super) fn url(&self, keeps_query: bool) -> Result<&'a [u8], Unusable> {
        let mut words = from_each_word(self.from_server, Field::Captures as usize);
        let method = words.find(|rest| is_request_line(rest)).ok_or(Unusable::Truncated)?;
        let url = first_word(words.next().unwrap_or(method));
        Ok(if keeps_query { url } else { take_until(url, |byte| matches!(byte, b'?' | b';')) })
    }

    /// Returns the captured header `index` of the braces `block`, both counted from 0, or nothing if it is absent.
    pub(super) fn capture(&self, block: usize, index: usize) -> Result<&'a [u8], Unusable> {
        let words = from_each_word(self.from_server, Field::Captures as usize);
        let blocks = words.filter(|rest| rest.starts_with(b"{") || is_request_line(rest));
        for (position, rest) in blocks.enumerate() {
            // The request line ends the captures.
            let Some(rest) = rest.strip_prefix(b"{") else { return Ok(b"") };
            if position == block {
                let headers = take_until(rest, |byte| byte == b'}');
                let mut values = headers.split(|byte| *byte == b'|');
                let value = values.nth(index).unwrap_or_default();
                let is_complete = headers.len() < rest.len() || values.next().is_some();
                return if is_complete { Ok(value) } else { Err(Unusable::Truncated) };
            }
        }
        Err(Unusable::Truncated)
    }
}

/// Returns whether `text` starts with a quote, which some syslog servers escape.
fn is_request_line(text: &[u8]) -> bool {
    text.starts_with(b"\"") || text.starts_with(b"\\\"")
}

/// Parses a date such as `[07/Mar/2026:10:00:00.123]`. jiff's `strptime` takes longer than the rest of a line.
fn parse_date(text: &[u8]) -> Option<DateTime> {
    let mut rest = text.strip_prefix(b"[")?.strip_suffix(b"]")?;
    let day = take_number(&mut rest, b"", 2)?;
    let (month, after_month) = rest.strip_prefix(b"/")?.split_at_checked(3)?;
    let month = MONTHS.iter().position(|name| name.as_bytes().eq_ignore_ascii_case(month))? + 1;
    rest = after_month;
    let year = take_number(&mut rest, b"/", 4)?;
    let hour = take_number(&mut rest, b":", 2)?;
    let minute = take_number(&mut rest, b":", 2)?;
    let second = take_number(&mut rest, b":", 2)?;
    // jiff has no leap seconds.
    let second = if second == 60 { 59 } else { second };

    let mut nanoseconds = 0;
    if let Some(fraction) = rest.strip_prefix(b".") {
        nanoseconds =
            take_number(&mut rest, b".", 9)? * 10_i32.pow(9_usize.checked_sub(fraction.len())? as u32);
    }
    if !rest.is_empty() {
        return None;
    }
    // The limits on their digits make the numbers fit.
    DateTime::new(year as i16, month as i8, day as i8, hour as i8, minute as i8, second as i8, nanoseconds)
        .ok()
}

/// Removes `separator` and then a number of up to `max_digits` digits from the start of `text`.
fn take_number(text: &mut &[u8], separator: &[u8], max_digits: usize) -> Option<i32> {
    let whole = *text;
    let rest = whole.strip_prefix(separator)?;
    let length = rest.iter().take(max_digits).take_while(|byte| byte.is_ascii_digit()).count();
    if length == 0 {
        return None;
    }
    let (digits, after) = rest.split_at(length);
    *text = after;
    Some(digits.iter().fold(0, |value, digit| value * 10 + i32::from(digit - b'0')))
}

fn take_until(text: &[u8], is_end: impl Fn(u8) -> bool) -> &[u8] {
    text.iter().position(|byte| is_end(*byte)).map_or(text, |end| &text[..end])
}

/// Parses the integer that `text` begins with, or returns 0. `option logasap` puts a `+` before some numbers.
pub(super) fn number(text: &[u8]) -> i64 {
    split_number(text).0
}

/// Returns the [`number`] that `text` begins with, and the bytes after it.
#[inline]
fn split_number(text: &[u8]) -> (i64, &[u8]) {
    let (sign, mut digits) = match text {
        [b'-', rest @ ..] => (-1, rest),
        [b'+', rest @ ..] => (1, rest),
        _ => (1, text),
    };
    let mut value = 0_i64;
    while let [digit @ b'0'..=b'9', rest @ ..] = digits {
        value = value.saturating_mul(10).saturating_add(i64::from(*digit - b'0'));
        digits = rest;
    }
    (sign * value, digits)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_timer_is_the_number_that_it_begins_with() {
        let text = b"[07/Mar/2026:10:20:30.004] web app/a 12/-7//3x4/+99999999999999999999/ 200";
        let values = Line::parse(text, 0).and_then(|line| line.timer_values().map(Vec::from_iter));
        assert_eq!(values.ok(), Some(vec![12, -1, 0, 3, i64::MAX, 0]));
    }

    #[test]
    fn dates_are_parsed_as_by_strptime() {
        for text in [
            "[07/Mar/2026:10:20:30.004]",
            "[31/DEC/1999:23:59:59]",
            "[29/Feb/2024:00:00:00.123456]",
            "[29/Feb/2026:00:00:00.000]",
            "[07/Mai/2026:10:20:30.004]",
            "[07/Mar/2026:24:20:30.004]",
            "[07/Mar/2026:10:20:30.004x]",
            "[07/Mar/2026:10:20:30",
            "[07/Mar/2026]",
        ] {
            let expected = DateTime::strptime("[%d/%b/%Y:%H:%M:%S%.f]", text).ok();
            assert_eq!(parse_date(text.as_bytes()), expected, "{text}");
        }
    }
}

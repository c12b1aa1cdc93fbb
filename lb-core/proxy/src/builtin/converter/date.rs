//! Converters that parse HTTP dates, and that format Unix timestamps given in seconds, milliseconds or
//! microseconds.

use crate::base::log::date::zone;
use crate::base::sample::{Sample, Type};
use crate::model::sample::converter::{Built, ConverterSpec, convert, with};
use crate::model::sample::fetch::Args;
use haproxy_cfg_parser::ByteString;
use haproxy_cfg_parser::raw;
use jiff::Timestamp;
use jiff::fmt::strtime;
use jiff::tz::TimeZone;

pub(super) const ROWS: &[ConverterSpec] = &[
    convert("date", Type::Str, Type::Int, |_, _| {
        crate::model::sample::converter::plain(|input| {
            let time = httpdate::parse_http_date(std::str::from_utf8(&input.into_bytes()).ok()?).ok()?;
            Some(Sample::int(time.duration_since(std::time::UNIX_EPOCH).ok()?.as_secs()))
        })
    }),
    convert("http_date", Type::Int, Type::Str, http_date),
    convert("ltime", Type::Int, Type::Str, |args, _| formatted(args, 1, true)),
    convert("utime", Type::Int, Type::Str, |args, _| formatted(args, 1, false)),
    convert("ms_ltime", Type::Int, Type::Str, |args, _| formatted(args, 1_000, true)),
    convert("ms_utime", Type::Int, Type::Str, |args, _| formatted(args, 1_000, false)),
    convert("us_ltime", Type::Int, Type::Str, |args, _| formatted(args, 1_000_000, true)),
    convert("us_utime", Type::Int, Type::Str, |args, _| formatted(args, 1_000_000, false)),
];

/// Compiles `http_date([offset[,unit]])` (RFC 9110 5.6.7). The unit (`s`, `ms` or `us`) applies to the
/// input and the offset. With `ms` or `us`, the seconds are printed with 3 or 6 decimal places.
fn http_date(args: &Args<'_>, _: &mut crate::model::plan::Context<'_>) -> Built {
    let offset = args.int(0)?.unwrap_or(0);
    let (unit, digits) = match args.text(1)? {
        None | Some("" | "s") => (1, 0),
        Some("ms") => (1_000, 3),
        Some("us") => (1_000_000, 6),
        Some(other) => return Err(format!("unknown unit '{other}'; use 's', 'ms' or 'us'")),
    };

    with((offset, unit, digits), |(offset, unit, digits), input, _| {
        let value = input.to_int()?.checked_add(*offset)?;
        let time = Timestamp::from_second(value.div_euclid(*unit)).ok()?;
        let mut text = strtime::format("%a, %d %b %Y %H:%M:%S", &time.to_zoned(TimeZone::UTC)).ok()?;
        if *digits > 0 {
            text.push_str(&format!(".{:01$}", value.rem_euclid(*unit), digits));
        }
        text.push_str(" GMT");
        Some(Sample::owned(text.into_bytes()))
    })
}

/// A segment of a date format.
enum Segment {
    /// A format for `strftime(3)`.
    Date(String),
    /// Number of fractional digits to print for `%N`, at most nine.
    Fraction(usize),
}

/// Compiles `ltime(format[,offset])` and variants such as `ms_utime`. The format is that of `strftime(3)` in
/// the C locale. The millisecond and microsecond variants also accept `%N` for fractional seconds. The offset
/// has the same unit as the input.
fn formatted(args: &Args<'_>, unit: i64, local: bool) -> Built {
    let segments = parse_format(&raw::text(args.required_bytes(0)?), unit > 1, local);
    let offset = args.int(1)?.unwrap_or(0);
    let zone = if local { zone().clone() } else { TimeZone::UTC };

    let sample = Timestamp::UNIX_EPOCH.to_zoned(zone.clone());
    for segment in &segments {
        if let Segment::Date(format) = segment {
            strtime::format(format, &sample).map_err(|error| format!("bad date format: {error}"))?;
        }
    }

    with((segments, offset, zone), move |(segments, offset, zone), input, _| {
        let value = input.to_int()?.checked_add(*offset)?;
        let time = Timestamp::from_second(value.div_euclid(unit)).ok()?.to_zoned(zone.clone());
        let mut out = String::new();
        for segment in segments {
            match segment {
                Segment::Date(format) => out.push_str(&strtime::format(format, &time).ok()?),
                Segment::Fraction(digits) => {
                    let nanoseconds = value.rem_euclid(unit) * (1_000_000_000 / unit);
                    out.push_str(format!("{nanoseconds:09}").get(..*digits)?);
                }
            }
        }
        Some(Sample::owned(ByteString::from(out).into_bytes()))
    })
}

/// Parses a date format. Unknown directives are kept literally, and locale-dependent ones are
/// expanded for the C locale.
fn parse_format(format: &str, fraction: bool, local: bool) -> Vec<Segment> {
    let mut segments = Vec::new();
    let mut date = String::new();
    let mut rest = format;
    while let Some(at) = rest.find('%') {
        let (text, directive) = rest.split_at(at);
        date.push_str(text);

        // A directive is `%`, flags, a width, a modifier and a letter.
        let directive = directive.get(1..).unwrap_or_default();
        let flags = directive.len() - directive.trim_start_matches(['_', '-', '0', '^', '#']).len();
        let (flags, after) = directive.split_at(flags);
        let digits = after.len() - after.trim_start_matches(|c: char| c.is_ascii_digit()).len();
        let (width, after) = after.split_at(digits);
        // Skip the `E` and `O` modifiers: the C locale has no alternative eras or digits.
        let name = after.strip_prefix(['E', 'O']).unwrap_or(after);
        let Some(letter) = name.chars().next() else {
            date.push_str("%%");
            rest = directive;
            continue;
        };
        rest = name.get(letter.len_utf8()..).unwrap_or_default();

        match letter {
            'N' if fraction && name.len() == after.len() && flags.trim_start_matches('0').is_empty() => {
                let digits = if directive.starts_with('N') { 9 } else { width.parse().unwrap_or(0) };
                segments.extend([Segment::Date(std::mem::take(&mut date)), Segment::Fraction(digits.min(9))]);
            }
            'c' => date.push_str("%a %b %e %H:%M:%S %Y"),
            'x' => date.push_str("%m/%d/%y"),
            'X' => date.push_str("%H:%M:%S"),
            'r' => date.push_str("%I:%M:%S %p"),
            '%' => date.push_str("%%"),
            'Z' if !local => date.push_str("GMT"),
            'a' | 'A' | 'b' | 'B' | 'h' => {
                date.push_str(&format!("%{}{width}{letter}", flags.replace('#', "^")));
            }
            _ if "CdDeFgGHIjklmMnpPRsStTuUVwWyYzZ".contains(letter) => {
                date.push_str(&format!("%{flags}{width}{letter}"));
            }
            _ => {
                date.push_str("%%");
                rest = directive;
            }
        }
    }

    date.push_str(rest);
    segments.push(Segment::Date(date));
    segments
}

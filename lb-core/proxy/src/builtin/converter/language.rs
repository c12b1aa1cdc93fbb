//! The `language` converter, which negotiates a language from `Accept-Language` (HAProxy manual
//! 7.3.1; RFC 9110 12.5.4).

use crate::base::sample::{Sample, Type};
use crate::model::sample::converter::{ConverterSpec, convert, with};

pub(super) const ROWS: &[ConverterSpec] = &[convert("language", Type::Str, Type::Str, |args, _| {
    let supported: Vec<Vec<u8>> =
        args.required_bytes(0)?.split(|byte| *byte == b';').map(<[u8]>::to_vec).collect();
    let default = args.bytes(1).filter(|text| !text.is_empty()).map(|text| text.to_vec());
    with((supported, default), |(supported, default), input, _| {
        best(supported, &input.into_bytes()).or(default.as_deref()).map(Sample::str)
    })
})];

/// Returns the supported language with the highest weight. On a tie, the first in the header wins.
fn best<'k>(supported: &'k [Vec<u8>], header: &[u8]) -> Option<&'k [u8]> {
    let mut best: Option<(u16, &[u8])> = None;
    for item in header.split(|byte| *byte == b',') {
        let mut parts = item.split(|byte| *byte == b';').map(<[u8]>::trim_ascii);
        let range = parts.next().unwrap_or_default();
        let matching = |tag: &&Vec<u8>| {
            range.strip_prefix(tag.as_slice()).is_some_and(|rest| matches!(rest.first(), None | Some(b'-')))
        };
        let Some(language) = supported.iter().find(matching) else { continue };
        let weight = parts.find_map(|part| part.strip_prefix(b"q=")).map_or(1000, thousandths);
        if weight > best.map_or(0, |(weight, _)| weight) {
            best = Some((weight, language));
        }
    }
    best.map(|(_, language)| language)
}

/// Parses a quality value into thousandths: `0.123` becomes 123.
fn thousandths(text: &[u8]) -> u16 {
    let (integer, fraction) = match memchr::memchr(b'.', text) {
        Some(dot) => text.split_at(dot),
        None => (text, &b""[..]),
    };
    let digits = fraction.iter().skip(1).chain(b"000").take(3);
    let fraction = digits.fold(0, |value, digit| value * 10 + u16::from(digit.wrapping_sub(b'0').min(9)));
    if integer == b"0" { fraction } else { 1000 }
}

//! Converters for FIX (Financial Information eXchange) messages: sequences of `TAG=VALUE` fields,
//! each terminated by SOH (0x01).

use crate::base::sample::{Sample, Type};
use crate::model::exchange::Exchange;
use crate::model::sample::converter::{ConverterSpec, convert, with};

pub(super) const ROWS: &[ConverterSpec] = &[
    convert("fix_is_valid", Type::Bin, Type::Bool, |_, _| {
        with((), |(), input, exchange| match is_valid(&input.into_bytes()) {
            Some(valid) => final_result(valid, exchange),
            None => need_more_data(exchange),
        })
    }),
    convert("fix_tag_value", Type::Bin, Type::Bin, |args, _| {
        let name = args.text(0)?.unwrap_or_default();
        let tag = tag(name).ok_or_else(|| format!("Unknown FIX tag name '{name}'"))?;
        with(tag, |tag, input, exchange| match value(&input.into_bytes(), *tag) {
            Ok(value) => value.map(|value| Sample::Bin(value.to_vec().into())),
            Err(Unfinished) => need_more_data(exchange),
        })
    }),
];

/// Returns `valid` as a boolean sample. Also marks the result as final, so that a `tcp-request content` rule
/// does not wait for more data.
pub(super) fn final_result(valid: bool, exchange: &Exchange) -> Option<Sample<'_>> {
    if let Some(peeked) = &exchange.peeked {
        peeked.take_unsettled();
    }
    Some(Sample::Bool(valid))
}

/// Returns no value and signals that more data may produce one.
pub(super) fn need_more_data(exchange: &Exchange) -> Option<Sample<'_>> {
    if let Some(peeked) = &exchange.peeked {
        peeked.unsettle();
    }
    None
}

/// Field delimiter (SOH).
const SOH: u8 = 1;
/// Tags of the FIX fields that must appear at a fixed position in a message.
const TAG_BEGIN_STRING: u64 = 8;
const TAG_BODY_LENGTH: u64 = 9;
const TAG_MSG_TYPE: u64 = 35;
const TAG_CHECKSUM: u64 = 10;

/// Parses a tag given as a number or as one of the names that HAProxy supports.
fn tag(name: &str) -> Option<u64> {
    const NAMES: [(&str, u64); 6] = [
        ("BeginString", TAG_BEGIN_STRING),
        ("BodyLength", TAG_BODY_LENGTH),
        ("MsgType", TAG_MSG_TYPE),
        ("SenderCompID", 49),
        ("TargetCompID", 56),
        ("CheckSum", TAG_CHECKSUM),
    ];
    let named = NAMES.iter().find(|known| known.0.eq_ignore_ascii_case(name)).map(|known| known.1);
    named.or_else(|| number(name.as_bytes())).filter(|tag| *tag > 0)
}

fn number(digits: &[u8]) -> Option<u64> {
    if digits.is_empty() {
        return None;
    }
    let mut value = 0_u64;
    for byte in digits {
        let digit = char::from(*byte).to_digit(10)?;
        value = value.checked_mul(10)?.checked_add(u64::from(digit))?;
    }
    Some(value)
}

/// Error for input that ends in the middle of a field.
#[derive(Debug, PartialEq, Eq)]
struct Unfinished;

struct Field<'a> {
    tag: u64,
    value: &'a [u8],
    /// Total length, including `=` and the delimiter.
    length: usize,
}

/// Parses the next field. Returns `Ok(None)` if it is malformed.
fn field(text: &[u8]) -> Result<Option<Field<'_>>, Unfinished> {
    // As in HAProxy, a delimiter before the first `=` does not end the field, so a rule keeps waiting.
    let split = memchr::memchr(b'=', text).ok_or(Unfinished)?;
    let (name, rest) = text.split_at(split);
    let end = split + memchr::memchr(SOH, rest).ok_or(Unfinished)?;
    let value = text.get(split + 1..end).unwrap_or_default();
    let Some(tag @ 1..) = number(name) else { return Ok(None) };
    Ok(Some(Field { tag, value, length: end + 1 }))
}

/// Returns the first value of a tag. The search stops at a malformed field.
fn value(mut text: &[u8], tag: u64) -> Result<Option<&[u8]>, Unfinished> {
    while let Some(Field { tag: found, value, length }) = field(text)? {
        if found == tag {
            return Ok(Some(value));
        }
        text = text.get(length..).unwrap_or_default();
    }
    Ok(None)
}

/// Minimum length of a FIX message, in bytes.
const MIN_MESSAGE_LEN: usize = 26;

/// Returns whether `text` starts with a valid FIX (Financial Information eXchange) message. Data after the
/// checksum field is ignored. Returns `None` if the message is incomplete.
fn is_valid(text: &[u8]) -> Option<bool> {
    if text.len() < MIN_MESSAGE_LEN {
        return None;
    }

    let mut offset = 0;
    let mut body_start = 0;
    let mut body_length = None;
    for index in 0_usize.. {
        let Some(Field { tag, value, length: size }) = field(text.get(offset..).unwrap_or_default()).ok()?
        else {
            return Some(false);
        };
        let is_expected = match index {
            0 => {
                let versions = [&b"FIX.4.0"[..], b"FIX.4.1", b"FIX.4.2", b"FIX.4.3", b"FIX.4.4", b"FIXT.1.1"];
                tag == TAG_BEGIN_STRING && versions.contains(&value)
            }
            1 => {
                body_start = offset + size;
                body_length = number(value);
                tag == TAG_BODY_LENGTH && body_length.is_some()
            }
            2 => tag == TAG_MSG_TYPE,
            _ if tag == TAG_CHECKSUM => {
                let sum = text
                    .get(..offset)
                    .unwrap_or_default()
                    .iter()
                    .fold(0_u8, |sum, byte| sum.wrapping_add(*byte));
                let checksum_matches = value.len() == 3 && number(value) == Some(u64::from(sum));
                return Some(checksum_matches && body_length == Some((offset - body_start) as u64));
            }
            _ => true,
        };
        if !is_expected {
            return Some(false);
        }
        offset += size;
    }
    None
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// The expected results were recorded from HAProxy 3.2.26. `|` represents the field delimiter.
    #[test]
    fn validation_matches_haproxy() {
        for (text, valid) in [
            ("8=FIX.4.2|9=11|35=A|58=hi|10=091|", Some(true)),
            ("8=FIX.4.2|9=11|35=A|58=hi|10=091|x", Some(true)),
            ("8=FIXT.1.1|9=11|35=A|58=hi|10=171|", Some(true)),
            ("8=FIX.5.0|9=11|35=A|58=hi|10=090|", Some(false)),
            ("8=fix.4.2|9=11|35=A|58=hi|10=187|", Some(false)),
            ("8=FIX.4.2|9=11|35=A|58=hi|10=1|", Some(false)),
            ("8=FIX.4.2|9=11|35=A|58=hi|10=0001|", Some(false)),
            ("8=FIX.4.2|9=12|35=A|58=hi|10=092|", Some(false)),
            ("8=FIX.4.2|9=10|35=A|58=hi|10=090|", Some(false)),
            ("8=FIX.4.2|9=011|35=A|58=hi|10=139|", Some(true)),
            ("8=FIX.4.2|9=+5|35=A|10=178|", Some(false)),
            ("8=FIX.4.2|9=11|58=hi|35=A|10=091|", Some(false)),
            ("8=FIX.4.2|9=9|35=A|58=|10=097|", Some(true)),
            ("8=FIX.4.2|9=8|35=A|=x|10=107|", Some(false)),
            ("8=FIX.4.2|9=9|35=A|x=1|10=157|", Some(false)),
            ("8=FIX.4.2|9=8|35=A|58|10=035|", Some(false)),
            ("8=FIX.4.2|9=12|35=A|58=a=b|10=139|", Some(true)),
            ("8=FIX.4.2|9=17|35=A|10=000|58=z|10=057|", Some(false)),
            ("8=FIX.4.2|9=9|35=A|0=1|10=085|", Some(false)),
            ("8=FIX.4.2|9=5|35=A|10=178|", Some(true)),
            ("8=FIX.4.2|9=5|35=A|10=178", None),
            ("8=FIX.4.2|9=4|35=|10=112|", None),
            ("8=FIX.4.2|9=500000|35=A|58=hi|59=hi", None),
            ("GET / HTTP/1.1 and so on, and on", None),
            ("another protocol|with a delimiter", None),
            ("", None),
        ] {
            assert_eq!(is_valid(text.replace('|', "\x01").as_bytes()), valid, "{text}");
        }
    }

    #[test]
    fn values_are_found_by_their_tags() {
        let text = "8=FIX.4.2|9=15|35=A|058=1|58=2|x=3|10=156|".replace('|', "\x01");
        let text = text.as_bytes();
        assert_eq!(value(text, tag("beginstring").unwrap()), Ok(Some(&b"FIX.4.2"[..])));
        assert_eq!(value(text, tag("58").unwrap()), Ok(Some(&b"1"[..])));
        assert_eq!(value(text, TAG_CHECKSUM), Ok(None));
        assert_eq!(value(b"8=FIX", TAG_BEGIN_STRING), Err(Unfinished));
        for name in ["Foo", "", "0", "-1", "8x"] {
            assert_eq!(tag(name), None, "{name}");
        }
    }

    proptest! {
        #[test]
        fn arbitrary_input_does_not_panic(bytes in proptest::collection::vec(prop_oneof![Just(1_u8), Just(b'='), b'0'..=b'9', any::<u8>()], 0..99)) {
            let _ = is_valid(&bytes);
            let _ = value(&bytes, 35);
            let _ = is_valid(&[&b"8=FIX.4.2\x019=5\x0135=A\x01"[..], &bytes].concat());
        }
    }
}

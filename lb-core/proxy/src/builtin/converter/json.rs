//! The `json` converter, which escapes text for a JSON string (HAProxy manual 7.3.1).

use crate::base::sample::{Sample, Type};
use crate::model::sample::converter::{ConverterSpec, convert, with};

pub(super) const ROWS: &[ConverterSpec] = &[convert("json", Type::Str, Type::Str, |args, _| {
    let encoding = match args.text(0)? {
        None | Some("" | "ascii") => InputEncoding::Latin1,
        Some(name @ ("utf8" | "utf8s" | "utf8p" | "utf8ps")) => {
            InputEncoding::Utf8 { skips_invalid: name.ends_with('s'), repairs_overlong: name.contains('p') }
        }
        Some(other) => {
            return Err(format!(
                "unexpected input code type '{other}'; use ascii, utf8, utf8s, utf8p or utf8ps"
            ));
        }
    };
    with(encoding, |encoding, input, _| escape(&input.into_bytes(), *encoding).map(Sample::owned))
})];

/// Character encoding of the input.
#[derive(Clone, Copy)]
enum InputEncoding {
    /// Latin-1: each input byte is one character.
    Latin1,
    /// UTF-8, with a policy for invalid bytes.
    Utf8 { skips_invalid: bool, repairs_overlong: bool },
}

fn escape(text: &[u8], encoding: InputEncoding) -> Option<Vec<u8>> {
    let mut out = Vec::with_capacity(text.len());
    match encoding {
        InputEncoding::Latin1 => {
            for byte in text {
                push(char::from(*byte), &mut out);
            }
        }
        InputEncoding::Utf8 { skips_invalid, repairs_overlong } => {
            let mut rest = text;
            while let Some((first, after)) = rest.split_first() {
                let (character, length) = decode(*first, after);
                match character.filter(|character| repairs_overlong || character.len_utf8() == length) {
                    Some(character) => push(character, &mut out),
                    None if skips_invalid => {}
                    None => return None,
                }
                rest = &rest[length..];
            }
        }
    }
    Some(out)
}

/// Decodes a possibly overlong sequence of up to six bytes (RFC 2279) that starts with `first`. Returns the
/// character, unless the sequence is invalid, and the number of bytes consumed.
fn decode(first: u8, after: &[u8]) -> (Option<char>, usize) {
    let expected = match first.leading_ones() {
        0 => return (Some(first.into()), 1),
        ones @ 2..=6 => ones as usize,
        _ => return (None, 1),
    };
    let continuation = after.iter().take(expected - 1).take_while(|byte| *byte & 0xc0 == 0x80);
    let mut code = u32::from(first) & (0x7f >> expected);
    let mut length = 1;
    for byte in continuation {
        code = code << 6 | u32::from(byte & 0x3f);
        length += 1;
    }

    // HAProxy also rejects these two noncharacters.
    if length != expected || matches!(code, 0xfffe | 0xffff) {
        return (None, length);
    }
    (char::from_u32(code), length)
}

/// Appends a character with JSON escaping. Non-ASCII characters become `\uXXXX`, using surrogate
/// pairs above 0xffff.
fn push(character: char, out: &mut Vec<u8>) {
    match character {
        '"' => out.extend_from_slice(b"\\\""),
        '\\' => out.extend_from_slice(b"\\\\"),
        '/' => out.extend_from_slice(b"\\/"),
        '\u{8}' => out.extend_from_slice(b"\\b"),
        '\u{c}' => out.extend_from_slice(b"\\f"),
        '\n' => out.extend_from_slice(b"\\n"),
        '\r' => out.extend_from_slice(b"\\r"),
        '\t' => out.extend_from_slice(b"\\t"),
        ' '..='~' => out.push(character as u8),
        other => {
            for unit in other.encode_utf16(&mut [0; 2]) {
                out.extend_from_slice(format!("\\u{unit:04x}").as_bytes());
            }
        }
    }
}

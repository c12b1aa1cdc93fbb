//! The `json` converter, which escapes text for a JSON string (HAProxy manual 7.3.1).

use super::{ConverterSpec, convert, with};
use crate::sample::{Sample, Type};

pub(super) const ROWS: &[ConverterSpec] = &[convert("json", Type::Str, Type::Str, |args, _| {
    let reading = match args.text(0) {
        None | Some("" | "ascii") => InputEncoding::Latin1,
        Some("utf8") => InputEncoding::Utf8(OnInvalid::Fail),
        Some("utf8s") => InputEncoding::Utf8(OnInvalid::Skip),
        Some("utf8p") => InputEncoding::Utf8(OnInvalid::Fail),
        Some("utf8ps") => InputEncoding::Utf8(OnInvalid::Skip),
        Some(other) => {
            return Err(format!(
                "unexpected input code type '{other}'; use ascii, utf8, utf8s, utf8p or utf8ps"
            ));
        }
    };
    with(reading, |reading, input, _| escape(&input.into_bytes(), *reading).map(Sample::owned))
})];

/// Character encoding of the input.
#[derive(Clone, Copy)]
enum InputEncoding {
    /// Latin-1: each input byte is one character.
    Latin1,
    /// UTF-8, with a policy for invalid bytes.
    Utf8(OnInvalid),
}

#[derive(Clone, Copy)]
enum OnInvalid {
    Fail,
    Skip,
}

fn escape(text: &[u8], encoding: InputEncoding) -> Option<Vec<u8>> {
    let mut out = Vec::with_capacity(text.len());
    match encoding {
        InputEncoding::Latin1 => text.iter().for_each(|byte| push(char::from(*byte), &mut out)),
        InputEncoding::Utf8(on_invalid) => {
            for chunk in text.utf8_chunks() {
                chunk.valid().chars().for_each(|character| push(character, &mut out));
                if !chunk.invalid().is_empty() && !matches!(on_invalid, OnInvalid::Skip) {
                    return None;
                }
            }
        }
    }
    Some(out)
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

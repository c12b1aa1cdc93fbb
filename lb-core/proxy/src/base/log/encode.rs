//! JSON and CBOR encoding of log items (HAProxy manual 8.2.6; RFC 8259, RFC 8949).

use haproxy_cfg_parser::model::FormatFlags;
use std::borrow::Cow;

/// Typed value of a log item.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Value<'a> {
    /// A missing value.
    Null,
    Bool(bool),
    Int(i64),
    Text(Cow<'a, [u8]>),
    /// A binary sample, which need not be UTF-8.
    Bytes(Cow<'a, [u8]>),
    List(Vec<Vec<u8>>),
}

/// Output encoding of log items.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Encoding {
    /// JSON. With `utf8`, valid UTF-8 is not escaped.
    Json { utf8: bool },
    /// CBOR: raw bytes with `binary`, otherwise hex-encoded.
    Cbor { binary: bool },
}

impl Encoding {
    /// Returns the encoding selected by an item's flags, if any.
    pub(crate) fn of(flags: FormatFlags) -> Option<Self> {
        match flags {
            FormatFlags { cbor: true, bin, .. } => Some(Self::Cbor { binary: bin }),
            FormatFlags { json: true, utf8, .. } => Some(Self::Json { utf8 }),
            _ => None,
        }
    }

    /// Writes the start of an object.
    pub(crate) fn open(self, out: &mut Vec<u8>) {
        self.write_delimiter(b"{", MAP_START, out);
    }

    /// Writes the end of an object.
    pub(crate) fn close(self, out: &mut Vec<u8>) {
        self.write_delimiter(b"}", BREAK, out);
    }

    /// Writes the key of the next object member.
    pub(crate) fn key(self, name: &[u8], first: bool, out: &mut Vec<u8>) {
        if let Self::Json { .. } = self {
            if !first {
                out.extend_from_slice(b", ");
            }
            self.value(&Value::Text(name.into()), out);
            out.extend_from_slice(b": ");
        } else {
            self.value(&Value::Text(name.into()), out);
        }
    }

    pub(crate) fn value(self, value: &Value<'_>, out: &mut Vec<u8>) {
        match self {
            Self::Json { utf8 } => write_json(value, utf8, out),
            Self::Cbor { .. } if *value == Value::Text(Cow::Borrowed(b"")) => self.value(&Value::Null, out),
            Self::Cbor { binary: true } => write_cbor(value, out),
            Self::Cbor { binary: false } => {
                let mut bytes = Vec::new();
                write_cbor(value, &mut bytes);
                write_hex(&bytes, out);
            }
        }
    }

    fn write_delimiter(self, json: &[u8], cbor: u8, out: &mut Vec<u8>) {
        match self {
            Self::Json { .. } => out.extend_from_slice(json),
            Self::Cbor { binary: true } => out.push(cbor),
            Self::Cbor { binary: false } => write_hex(&[cbor], out),
        }
    }
}

const HEX_DIGITS: &[u8; 16] = b"0123456789ABCDEF";

fn write_hex(bytes: &[u8], out: &mut Vec<u8>) {
    out.extend(
        bytes
            .iter()
            .flat_map(|byte| [HEX_DIGITS[usize::from(byte >> 4)], HEX_DIGITS[usize::from(byte & 15)]]),
    );
}

fn write_json(value: &Value<'_>, utf8: bool, out: &mut Vec<u8>) {
    match value {
        Value::Null => out.extend_from_slice(b"null"),
        Value::Bool(value) => out.extend_from_slice(if *value { b"true" } else { b"false" }),
        Value::Int(number) => out.extend_from_slice(itoa::Buffer::new().format(*number).as_bytes()),
        Value::Text(text) | Value::Bytes(text) => write_json_string(text, utf8, out),
        Value::List(texts) => {
            out.push(b'[');
            for (index, text) in texts.iter().enumerate() {
                if index > 0 {
                    out.extend_from_slice(b", ");
                }
                write_json_string(text, utf8, out);
            }
            out.push(b']');
        }
    }
}

/// Writes `text` as a JSON string. Non-printable and non-ASCII characters are escaped, and a byte that is not UTF-8
/// counts as Latin-1, so any input yields valid JSON. With `utf8`, characters from U+00A0 upwards stay unescaped.
fn write_json_string(text: &[u8], utf8: bool, out: &mut Vec<u8>) {
    out.push(b'"');
    for chunk in text.utf8_chunks() {
        for character in chunk.valid().chars() {
            match u32::from(character) {
                code @ ..=0x9f => escape(code as u8, out),
                _ if utf8 => out.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes()),
                _ => {
                    for unit in character.encode_utf16(&mut [0; 2]) {
                        out.extend_from_slice(b"\\u");
                        write_hex(&unit.to_be_bytes(), out);
                    }
                }
            }
        }
        for byte in chunk.invalid() {
            escape(*byte, out);
        }
    }
    out.push(b'"');
}

fn escape(byte: u8, out: &mut Vec<u8>) {
    match byte {
        b'"' | b'\\' => out.extend_from_slice(&[b'\\', byte]),
        0x08 => out.extend_from_slice(b"\\b"),
        0x0c => out.extend_from_slice(b"\\f"),
        b'\n' => out.extend_from_slice(b"\\n"),
        b'\r' => out.extend_from_slice(b"\\r"),
        b'\t' => out.extend_from_slice(b"\\t"),
        b' '..=b'~' => out.push(byte),
        _ => {
            out.extend_from_slice(b"\\u00");
            write_hex(&[byte], out);
        }
    }
}

// CBOR major types (RFC 8949 3.1).
const UNSIGNED: u8 = 0;
const NEGATIVE: u8 = 1;
const BYTES: u8 = 2;
const TEXT: u8 = 3;

// Initial bytes of CBOR items (RFC 8949 appendix B). Byte strings, arrays and maps have indefinite length.
const BYTES_START: u8 = 0x5f;
const ARRAY_START: u8 = 0x9f;
const MAP_START: u8 = 0xbf;
const FALSE: u8 = 0xf4;
const TRUE: u8 = 0xf5;
const NULL: u8 = 0xf6;
/// CBOR stop code that terminates an indefinite-length item.
const BREAK: u8 = 0xff;

fn write_cbor(value: &Value<'_>, out: &mut Vec<u8>) {
    match value {
        Value::Null => out.push(NULL),
        Value::Bool(false) => out.push(FALSE),
        Value::Bool(true) => out.push(TRUE),
        Value::Int(number @ 0..) => write_cbor_head(UNSIGNED, number.unsigned_abs(), out),
        Value::Int(number) => write_cbor_head(NEGATIVE, number.unsigned_abs() - 1, out),
        Value::Text(text) => {
            write_cbor_head(TEXT, text.len() as u64, out);
            out.extend_from_slice(text);
        }
        Value::Bytes(bytes) => {
            out.push(BYTES_START);
            if !bytes.is_empty() {
                write_cbor_head(BYTES, bytes.len() as u64, out);
                out.extend_from_slice(bytes);
            }
            out.push(BREAK);
        }
        Value::List(texts) => {
            out.push(ARRAY_START);
            for text in texts {
                write_cbor(&Value::Text(text.into()), out);
            }
            out.push(BREAK);
        }
    }
}

/// Writes a CBOR major type and its argument in the shortest encoding.
fn write_cbor_head(major_type: u8, number: u64, out: &mut Vec<u8>) {
    let (additional_info, length) = match number {
        0..24 => (number as u8, 0),
        24..0x100 => (24, 1),
        0x100..0x1_0000 => (25, 2),
        0x1_0000..0x1_0000_0000 => (26, 4),
        _ => (27, 8),
    };
    let bytes = number.to_be_bytes();
    out.push((major_type << 5) | additional_info);
    out.extend_from_slice(&bytes[bytes.len() - length..]);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(encoding: Encoding, values: &[Value<'_>]) -> String {
        let mut out = Vec::new();
        for value in values {
            encoding.value(value, &mut out);
        }
        String::from_utf8_lossy(&out).into_owned()
    }

    #[test]
    fn json_stays_printable() {
        let text = b"A \"b\" \\c]\xc3\xa9\xe9\t#{\0\x7f/";
        let plain = Encoding::Json { utf8: false };
        let utf8 = Encoding::Json { utf8: true };
        let value = || [Value::Text(text[..].into())];
        assert_eq!(written(plain, &value()), r#""A \"b\" \\c]\u00E9\u00E9\t#{\u0000\u007F/""#);
        assert_eq!(written(utf8, &value()), r#""A \"b\" \\c]é\u00E9\t#{\u0000\u007F/""#);
        let astral = [Value::Text("€😀".as_bytes().into())];
        assert_eq!(written(plain, &astral), r#""\u20AC\uD83D\uDE00""#);
        let control = [Value::Text("\u{85}".as_bytes().into())];
        assert_eq!(written(utf8, &control), r#""\u0085""#);
        let others =
            [Value::Null, Value::Bool(true), Value::Int(-1), Value::List(vec![b"a".into(), b"-".into()])];
        assert_eq!(written(plain, &others), r#"nulltrue-1["a", "-"]"#);
    }

    /// The examples of RFC 8949, appendix A.
    #[test]
    fn cbor_uses_the_shortest_encoding() {
        for (value, bytes) in [
            (Value::Int(0), "00"),
            (Value::Int(23), "17"),
            (Value::Int(24), "1818"),
            (Value::Int(1000), "1903E8"),
            (Value::Int(1_000_000), "1A000F4240"),
            (Value::Int(1_000_000_000_000), "1B000000E8D4A51000"),
            (Value::Int(-1), "20"),
            (Value::Int(-1000), "3903E7"),
            (Value::Bool(false), "F4"),
            (Value::Bool(true), "F5"),
            (Value::Null, "F6"),
            (Value::Text(b"IETF"[..].into()), "6449455446"),
            (Value::List(vec![b"a".into()]), "9F6161FF"),
        ] {
            assert_eq!(written(Encoding::Cbor { binary: false }, &[value]), bytes);
        }
    }
}

//! The `json_query` converter, which extracts a value by JSONPath (HAProxy manual 7.3.1; a subset
//! of RFC 9535).
//!
//! The document is scanned instead of fully parsed, so values are still found in a truncated body.

use crate::base::sample::{Sample, Type, parse_int, printf};
use crate::model::plan::Context;
use crate::model::sample::converter::{ConverterSpec, convert, with};
use crate::model::sample::fetch::Args;
use haproxy_cfg_parser::setting;

pub(super) const ROWS: &[ConverterSpec] = &[convert("json_query", Type::Str, Type::Any, |args, context| {
    let query = Query::new(args, 0, context)?.ok_or("the path is missing")?;
    with(query, |query, input, _| query.run(&input.into_bytes()))
})];

/// The smallest number that `%g` writes with a positive exponent.
const MIN_SCIENTIFIC: f64 = 999_999.5;

/// A compiled JSONPath and the output type for numbers.
pub(super) struct Query {
    path: Vec<Step>,
    integer: bool,
    /// Whether repeated keys and large numbers are read as in HAProxy (`option literal-rules`).
    is_literal: bool,
}

enum Step {
    Key(Vec<u8>),
    Index(usize),
}

impl Query {
    /// Parses the arguments `path[,int]` starting at index `first`. Returns `None` if the path is
    /// absent.
    pub(super) fn new(args: &Args<'_>, first: usize, context: &Context<'_>) -> Result<Option<Self>, String> {
        let Some(path) = args.text(first)?.filter(|path| !path.is_empty()) else { return Ok(None) };
        let integer = match args.text(first + 1)? {
            None | Some("") => false,
            Some("int") => true,
            Some(other) => return Err(format!("invalid output type '{other}'; only 'int' is supported")),
        };
        let path =
            path.strip_prefix('$').and_then(steps).ok_or("invalid JSON path; it must begin with '$'")?;
        let is_literal = context.proxy.is_some_and(|proxy| proxy.options.has(setting::OPTION_LITERAL_RULES));
        Ok(Some(Self { path, integer, is_literal }))
    }

    /// Returns the value at the path, or `None` if it is missing, an object or `null`.
    pub(super) fn run(&self, document: &[u8]) -> Option<Sample<'static>> {
        // Many libraries ignore a byte order mark (RFC 8259 8.1).
        let mut cursor = Cursor(document.strip_prefix(b"\xef\xbb\xbf").unwrap_or(document));
        for step in &self.path {
            match step {
                Step::Key(key) if self.is_literal => cursor.enter_object(key)?,
                Step::Key(key) => {
                    cursor.enter_object(key)?;
                    cursor.advance_to_last(key);
                }
                Step::Index(index) => cursor.enter_array(*index)?,
            }
        }

        cursor.skip_whitespace();
        match cursor.0.first()? {
            b'"' => unescape(cursor.string()?).map(Sample::owned),
            b'[' => {
                let start = cursor.0;
                cursor.skip()?;
                start.get(..start.len() - cursor.0.len()).map(|text| Sample::owned(text.to_vec()))
            }
            b't' => cursor.word(b"true").map(|()| Sample::Bool(true)),
            b'f' => cursor.word(b"false").map(|()| Sample::Bool(false)),
            b'-' | b'0'..=b'9' | b'I' => self.number(cursor.number_text()?),
            _ => None,
        }
    }

    fn number(&self, text: &[u8]) -> Option<Sample<'static>> {
        let number: f64 = std::str::from_utf8(text).ok()?.parse().ok()?;
        // An `f64` does not hold all the digits of a large integer.
        let is_integer = text.iter().all(|byte| matches!(byte, b'-' | b'0'..=b'9'));
        if self.integer {
            // The cast drops the fraction, and saturates.
            return Some(Sample::Int(if is_integer { parse_int(text) } else { number as i64 }));
        }
        if self.is_literal || number.abs() < MIN_SCIENTIFIC {
            return Some(Sample::owned(printf::format_g(number)));
        }

        // A comparison of integers would read `1e+06` as 1.
        let digits = if is_integer {
            text.to_vec()
        } else {
            number.clamp(f64::MIN, f64::MAX).to_string().into_bytes()
        };
        Some(Sample::owned(digits))
    }
}

/// Parses a sequence of `.key` and `[index]` steps. A backslash escapes a dot or bracket in a key.
fn steps(path: &str) -> Option<Vec<Step>> {
    let mut steps = Vec::new();
    let mut rest = path;
    while !rest.is_empty() {
        if let Some(after) = rest.strip_prefix('[') {
            let (index, after) = after.split_once(']')?;
            steps.push(Step::Index(index.parse().ok()?));
            rest = after;
            continue;
        }

        let mut key = Vec::new();
        let mut bytes = rest.strip_prefix('.')?.as_bytes();
        while let Some((byte, after)) = bytes.split_first() {
            match (byte, after.first()) {
                (b'\\', Some(escaped @ (b'.' | b'[' | b'\\'))) => {
                    key.push(*escaped);
                    bytes = after.get(1..)?;
                }
                (b'.' | b'[', _) => break,
                (byte, _) => {
                    key.push(*byte);
                    bytes = after;
                }
            }
        }

        if key.is_empty() {
            return None;
        }
        steps.push(Step::Key(key));
        rest = rest.get(rest.len() - bytes.len()..)?;
    }
    Some(steps)
}

/// The unread remainder of a JSON document.
struct Cursor<'a>(&'a [u8]);

impl<'a> Cursor<'a> {
    fn skip_whitespace(&mut self) {
        self.0 = self.0.trim_ascii_start();
    }

    fn eat(&mut self, byte: u8) -> Option<()> {
        self.skip_whitespace();
        self.0 = self.0.strip_prefix(&[byte])?;
        Some(())
    }

    fn word(&mut self, word: &[u8]) -> Option<()> {
        self.0 = self.0.strip_prefix(word)?;
        Some(())
    }

    /// Advances to the first value of `key` in an object.
    fn enter_object(&mut self, key: &[u8]) -> Option<()> {
        self.eat(b'{')?;
        self.find_member(key)
    }

    /// Advances from a value of `key` to its last value in the same object. Most libraries read that one, and RFC 7519
    /// section 4 requires it for a token's claims.
    fn advance_to_last(&mut self, key: &[u8]) {
        let mut ahead = Cursor(self.0);
        while ahead.skip_member().is_some() && ahead.find_member(key).is_some() {
            self.0 = ahead.0;
        }
    }

    /// Advances from the start of an object's member to the next value of `key`.
    fn find_member(&mut self, key: &[u8]) -> Option<()> {
        loop {
            self.skip_whitespace();
            let found = self.string()?;
            self.eat(b':')?;
            let has_escapes = found.contains(&b'\\');
            let is_match =
                if has_escapes { unescape(found).is_some_and(|found| found == key) } else { found == key };
            if is_match {
                return Some(());
            }
            self.skip_member()?;
        }
    }

    /// Skips a value and the comma after it.
    fn skip_member(&mut self) -> Option<()> {
        self.skip()?;
        self.eat(b',')
    }

    /// Advances to the element at `index` in an array.
    fn enter_array(&mut self, index: usize) -> Option<()> {
        self.eat(b'[')?;
        for _ in 0..index {
            self.skip_member()?;
        }
        Some(())
    }

    /// Skips one JSON value of any depth. Checks only what is needed to find its end, so that an unusual value cannot
    /// hide the ones after it.
    fn skip(&mut self) -> Option<()> {
        let mut depth = 0_usize;
        loop {
            self.skip_whitespace();
            match *self.0.first()? {
                b'"' => {
                    self.string()?;
                }
                bracket @ (b'{' | b'[') => {
                    depth += 1;
                    self.eat(bracket)?;
                }
                bracket @ (b'}' | b']') => {
                    depth = depth.checked_sub(1)?;
                    self.eat(bracket)?;
                }
                separator @ (b',' | b':') if depth > 0 => self.eat(separator)?,
                b't' => self.word(b"true")?,
                b'f' => self.word(b"false")?,
                b'n' => self.word(b"null")?,
                b'-' | b'0'..=b'9' | b'I' | b'N' => {
                    self.number_text()?;
                }
                _ => return None,
            }
            if depth == 0 {
                return Some(());
            }
        }
    }

    /// Reads a number. That includes `Infinity` and `NaN`, which Python's library accepts.
    fn number_text(&mut self) -> Option<&'a [u8]> {
        let is_past_number = |byte: &u8| !byte.is_ascii_alphanumeric() && !matches!(byte, b'-' | b'+' | b'.');
        let end = self.0.iter().position(is_past_number).unwrap_or(self.0.len());
        let (number, rest) = self.0.split_at_checked(end)?;
        self.0 = rest;
        Some(number)
    }

    /// Reads a string, and returns the text between its quotes, still escaped.
    fn string(&mut self) -> Option<&'a [u8]> {
        let text = self.0.strip_prefix(b"\"")?;
        let mut end = 0;
        loop {
            end += memchr::memchr2(b'"', b'\\', text.get(end..)?)?;
            if text.get(end) == Some(&b'"') {
                self.0 = text.get(end + 1..)?;
                return text.get(..end);
            }
            end += 2;
        }
    }
}

/// Decodes the escapes of a string. Returns `None` if one is invalid.
fn unescape(mut text: &[u8]) -> Option<Vec<u8>> {
    let mut out = Vec::with_capacity(text.len());
    while let Some(at) = memchr::memchr(b'\\', text) {
        out.extend_from_slice(text.get(..at)?);
        let (kind, rest) = text.get(at + 1..)?.split_first()?;
        text = rest;
        match kind {
            b'n' => out.push(b'\n'),
            b'r' => out.push(b'\r'),
            b't' => out.push(b'\t'),
            b'b' => out.push(8),
            b'f' => out.push(12),
            b'u' => {
                let (character, rest) = unicode_escape(text)?;
                out.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
                text = rest;
            }
            b'"' | b'\\' | b'/' => out.push(*kind),
            _ => return None,
        }
    }
    out.extend_from_slice(text);
    Some(out)
}

/// Decodes the digits after `\u`, including the second escape of a surrogate pair, and also returns the remaining text.
///
/// An unpaired surrogate becomes U+FFFD. So does NUL, which some consumers would treat as the end of the string.
fn unicode_escape(text: &[u8]) -> Option<(char, &[u8])> {
    let (first, rest) = code_unit(text)?;
    if let Some(character) = char::from_u32(first.into()).filter(|character| *character != '\0') {
        return Some((character, rest));
    }
    if first != 0
        && let Some((second, after)) = rest.strip_prefix(b"\\u").and_then(code_unit)
        && let Some(Ok(character)) = char::decode_utf16([first, second]).next()
    {
        return Some((character, after));
    }
    Some((char::REPLACEMENT_CHARACTER, rest))
}

/// Parses four hexadecimal digits, and also returns the remaining text.
fn code_unit(text: &[u8]) -> Option<(u16, &[u8])> {
    let (digits, rest) = text.split_at_checked(4)?;
    Some((u16::from_str_radix(std::str::from_utf8(digits).ok()?, 16).ok()?, rest))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn query(path: &str, document: &str) -> Option<Sample<'static>> {
        compile(path).run(document.as_bytes())
    }

    fn compile(path: &str) -> Query {
        Query { path: steps(path.strip_prefix('$').unwrap()).unwrap(), integer: false, is_literal: false }
    }

    #[test]
    fn an_integer_includes_its_exponent() {
        let integer = Query { integer: true, ..compile("$") };
        for (text, expected) in [
            ("9e4", 90000),
            ("9.0E+4", 90000),
            ("0.9e5", 90000),
            ("90000e-4", 9),
            ("-1.9", -1),
            ("9007199254740993", 9_007_199_254_740_993),
            ("1e999", i64::MAX),
            ("-Infinity", i64::MIN),
        ] {
            assert_eq!(integer.run(text.as_bytes()), Some(Sample::Int(expected)), "{text}");
        }
    }

    #[test]
    fn a_large_number_is_written_without_an_exponent() {
        for (text, expected) in [("999999", "999999"), ("1000000", "1000000"), ("-1.5e7", "-15000000")] {
            assert_eq!(query("$", text), Some(Sample::str(expected.as_bytes())), "{text}");
        }
        assert_eq!(parse_int(&query("$", "1e999").unwrap().into_bytes()), i64::MAX);
    }

    #[test]
    fn the_last_of_a_repeated_key_counts() {
        for document in [
            r#"{"a":{"b":1,"b":2}}"#,
            r#"{"a":{"b":1},"c":0,"a":{"b":2}}"#,
            r#"{"a":{"b":1,"\u0062":2},"b":3}"#,
            r#"{"a":{"b":1,"c":[NaN,-Infinity],"b":2}}"#,
            r#"{"a":{"b":2,"c":"truncated"#,
            "\u{feff}{\"a\":{\"b\":2}}",
        ] {
            assert_eq!(query("$.a.b", document), Some(Sample::str(b"2")), "{document}");
        }
        assert_eq!(query("$.a.b", r#"{"a":{"b":1},"a":{}}"#), None);
    }

    #[test]
    fn literal_rules_read_as_haproxy_does() {
        let literal = Query { is_literal: true, ..compile("$.a") };
        assert_eq!(literal.run(br#"{"a":1000000,"a":2}"#), Some(Sample::str(b"1e+06")));
    }

    #[test]
    fn escapes_in_keys_and_strings_are_decoded() {
        assert_eq!(query(r"$.k\.y", r#"{"k":{"y":1},"k.y":"dot"}"#), Some(Sample::str(b"dot")));
        assert_eq!(query("$.s", r#"{"s":"\u00e9\ud83d\ude00\n"}"#), Some(Sample::str("é😀\n".as_bytes())));
    }

    #[test]
    fn arrays_yield_text_and_malformed_documents_nothing() {
        assert_eq!(query("$.a", r#"{"a":[1, {"b":[]}] }"#), Some(Sample::str(br#"[1, {"b":[]}]"#)));
        for broken in ["", "{", r#"{"a""#, r#"{"a":[1"#, r#"{"b":tru,"a":1}"#, r#"{"a":{}}"#] {
            assert_eq!(query("$.a", broken), None, "{broken}");
        }
        assert_eq!(query("$.a", &format!("{{\"b\":{}1,\"a\":1}}", "[".repeat(100_000))), None);
    }
}

//! Parsing of comma-separated header values (RFC 9110 section 5.6.1).

use memchr::memchr;

/// Splits a header value at commas outside quotes, trimming elements and skipping empty ones (RFC
/// 9110 5.6.1).
pub fn list_elements(value: &[u8]) -> impl Iterator<Item = &[u8]> {
    let syntax = ListSyntax::of(value);
    let mut rest = Some(value);
    std::iter::from_fn(move || {
        loop {
            let text = rest?;
            let end = syntax.element_end(text);
            rest = text.get(end + 1..);
            let element = text[..end].trim_ascii();
            if !element.is_empty() {
                return Some(element);
            }
        }
    })
}

/// The commas that separate the elements of one header line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListSyntax {
    /// Every comma is a separator.
    Plain,
    /// A comma in a quoted string is not a separator.
    Quoted,
}

impl ListSyntax {
    /// Returns the syntax of a whole header line.
    ///
    /// If a quote is left open, all quotes of the line are ordinary characters. Otherwise a client's open quote would
    /// hide the element that a proxy appends, also if a quote in that element seems to close it.
    #[inline]
    pub fn of(line: &[u8]) -> Self {
        if memchr(b'"', line).is_some() && closes_all_quotes(line) { Self::Quoted } else { Self::Plain }
    }

    /// Returns the offset of the first separator in `text`, which starts with an element, or the length of `text`.
    #[inline]
    pub fn element_end(self, text: &[u8]) -> usize {
        let separator = match self {
            Self::Plain => memchr(b',', text),
            Self::Quoted => first_unquoted_comma(text),
        };
        separator.unwrap_or(text.len())
    }
}

/// A position relative to the quoted strings of a value (RFC 9110 5.6.4).
#[derive(Clone, Copy, PartialEq, Eq)]
enum Quoting {
    Outside,
    Inside,
    AfterBackslash,
}

impl Quoting {
    fn after(self, byte: u8) -> Self {
        match (self, byte) {
            (Self::Inside, b'\\') => Self::AfterBackslash,
            (Self::Outside, b'"') => Self::Inside,
            (Self::Inside, b'"') | (Self::Outside, _) => Self::Outside,
            (Self::Inside | Self::AfterBackslash, _) => Self::Inside,
        }
    }
}

fn closes_all_quotes(line: &[u8]) -> bool {
    line.iter().copied().fold(Quoting::Outside, Quoting::after) == Quoting::Outside
}

fn first_unquoted_comma(text: &[u8]) -> Option<usize> {
    let mut quoting = Quoting::Outside;
    text.iter().position(|&byte| {
        quoting = quoting.after(byte);
        byte == b',' && quoting == Quoting::Outside
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_respect_quotes() {
        let elements: Vec<_> = list_elements(b"a, \"b,c\" ,, d").collect();
        assert_eq!(elements, [&b"a"[..], b"\"b,c\"", b"d"]);
        assert_eq!(list_elements(br#""a\",b", c"#).count(), 2);
    }

    #[test]
    fn an_open_quote_hides_no_appended_element() {
        for written in ["\"", "un\"known", "for=\"", "for=\"\\", "\"a\", \"b", "\"a\\\""] {
            for appended in ["192.0.2.1", "for=\"[2001:db8::1]:80\""] {
                let line = format!("{written}, {appended}");
                assert_eq!(list_elements(line.as_bytes()).last(), Some(appended.as_bytes()), "{line}");
            }
        }
    }
}

//! Finds characters that look like a space or like nothing, as in text that was copied from a web page.

use std::fmt;

/// An invisible character that does not separate words. Displays as its description.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Invisible(char);

impl Invisible {
    /// Returns `Some` if `c`, encoded as described in [`super`], is invisible. A raw byte is read as Latin-1.
    pub(crate) fn new(c: char) -> Option<Self> {
        let is_invisible = match super::byte(c) {
            Some(byte) => matches!(byte, 0xa0 | 0xad),
            None => match c {
                ' ' | '\t' => false,
                // The end-of-file mark of DOS, the soft hyphen, and the characters without a width.
                '\x1a' | '\u{ad}' | '\u{180e}' | '\u{200b}'..='\u{200d}' | '\u{2060}' | '\u{feff}' => true,
                // The start of a terminal's colour code, as in the saved output of `grep --color`.
                '\x1b' => true,
                // The controls of the writing direction.
                '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => true,
                _ => c.is_whitespace(),
            },
        };
        is_invisible.then_some(Self(c))
    }

    /// Returns the first invisible character of `text`.
    pub(crate) fn find(text: &str) -> Option<Self> {
        if text.bytes().all(|byte| byte.is_ascii_graphic()) {
            return None;
        }

        let mut follows_non_ascii = false;
        for c in text.chars() {
            // Joiners are part of the spelling in scripts such as Persian, and in emoji.
            let is_spelling = follows_non_ascii && matches!(c, '\u{200c}' | '\u{200d}');
            if !is_spelling && let Some(found) = Self::new(c) {
                return Some(found);
            }
            follows_non_ascii = !c.is_ascii();
        }
        None
    }
}

impl fmt::Display for Invisible {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let byte = super::byte(self.0);
        let name = match byte.map_or(self.0, char::from) {
            '\u{a0}' | '\u{2007}' | '\u{202f}' => "a no-break space",
            '\u{feff}' => "a byte order mark",
            c if c.is_whitespace() => "a special space",
            _ => "an invisible character",
        };
        match byte {
            Some(byte) => write!(f, "{name} (byte 0x{byte:02X})"),
            None => write!(f, "{name} (U+{:04X})", u32::from(self.0)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raw;

    fn describe(bytes: &[u8]) -> String {
        Invisible::find(&raw::text(bytes)).map(|found| found.to_string()).unwrap_or_default()
    }

    #[test]
    fn invisible_characters_are_named() {
        assert_eq!(describe("a\u{a0}b".as_bytes()), "a no-break space (U+00A0)");
        assert_eq!(describe(b"caf\xe9\xa0b"), "a no-break space (byte 0xA0)");
        assert_eq!(describe("a\u{3000}b".as_bytes()), "a special space (U+3000)");
        assert_eq!(describe("a\u{200d}b".as_bytes()), "an invisible character (U+200D)");
    }

    #[test]
    fn ordinary_text_has_none() {
        // In UTF-8, U+00E0 ends with the byte 0xA0.
        for text in ["a b\tc", "voil\u{e0}", "\u{6cc}\u{200c}\u{62e}"] {
            assert_eq!(describe(text.as_bytes()), "", "{text}");
        }
        assert_eq!(describe(b"wait\x85"), "");
    }
}

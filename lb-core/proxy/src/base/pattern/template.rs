//! The text that replaces a match of a regular expression.

use super::regex::{Groups, MatchError, Pattern};

/// A replacement whose escapes have been decoded. Nothing that is inserted later is searched for escapes.
#[derive(Clone, Debug, Default)]
pub struct Template {
    text: Vec<u8>,
    /// Ordered by their offsets.
    references: Vec<GroupReference>,
}

/// The place in a template's text at which a capture group is inserted.
#[derive(Clone, Copy, Debug)]
struct GroupReference {
    offset: usize,
    group: usize,
}

impl Template {
    /// Parses a replacement, in which `\0` to `\9` insert capture groups and `\xNN` inserts a byte. A backslash before
    /// any other character inserts that character.
    pub fn parse(source: &[u8]) -> Self {
        let mut template = Self::default();
        let mut bytes = source.iter();
        while let Some(byte) = bytes.next() {
            if *byte != b'\\' {
                template.text.push(*byte);
                continue;
            }
            match bytes.next() {
                Some(digit @ b'0'..=b'9') => {
                    let group = usize::from(*digit - b'0');
                    template.references.push(GroupReference { offset: template.text.len(), group });
                }
                Some(b'x') => {
                    let digits = bytes.as_slice().get(..2).and_then(|digits| hex::decode(digits).ok());
                    if let Some([byte]) = digits.as_deref() {
                        template.text.push(*byte);
                        bytes.nth(1);
                    }
                }
                Some(other) => template.text.push(*other),
                None => {}
            }
        }
        template
    }

    /// Appends another template.
    pub(crate) fn append(&mut self, other: &Self) {
        for reference in &other.references {
            self.references.push(GroupReference { offset: self.text.len() + reference.offset, ..*reference });
        }
        self.text.extend_from_slice(&other.text);
    }

    /// Appends text in which a backslash is an ordinary character.
    pub(crate) fn append_verbatim(&mut self, text: &[u8]) {
        self.text.extend_from_slice(text);
    }

    /// Returns the template with the groups of the first match in `text`, or `None` if nothing matches.
    ///
    /// # Errors
    /// Fails if the search reaches a limit.
    pub fn compose(&self, pattern: &Pattern, text: &[u8]) -> Result<Option<Vec<u8>>, MatchError> {
        let Some(groups) = pattern.captures(text)? else { return Ok(None) };
        let mut out = Vec::with_capacity(text.len() + self.text.len());
        self.expand(&groups, text, &mut out);
        Ok(Some(out))
    }

    /// Returns `text` with its first match, or all matches, replaced. Returns `None` if nothing matches.
    pub(crate) fn replace(
        &self,
        pattern: &Pattern,
        text: &[u8],
        all: bool,
    ) -> Result<Option<Vec<u8>>, MatchError> {
        let mut replaced: Option<Vec<u8>> = None;
        let mut copied_until = 0;
        let mut replace_match = |groups: &Groups| {
            let out = replaced.get_or_insert_with(|| Vec::with_capacity(text.len() + self.text.len()));
            let span = groups.span();
            out.extend_from_slice(text.get(copied_until..span.start).unwrap_or_default());
            self.expand(groups, text, out);
            copied_until = span.end;
        };
        if all {
            pattern.for_each_match(text, replace_match)?;
        } else if let Some(groups) = pattern.captures(text)? {
            replace_match(&groups);
        }

        if let Some(out) = &mut replaced {
            out.extend_from_slice(text.get(copied_until..).unwrap_or_default());
        }
        Ok(replaced)
    }

    fn expand(&self, groups: &Groups, text: &[u8], out: &mut Vec<u8>) {
        let mut copied_until = 0;
        for reference in &self.references {
            out.extend_from_slice(self.text.get(copied_until..reference.offset).unwrap_or_default());
            out.extend_from_slice(groups.get(reference.group, text).unwrap_or_default());
            copied_until = reference.offset;
        }
        out.extend_from_slice(self.text.get(copied_until..).unwrap_or_default());
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn replacing() {
        let replaced = |pattern: &str, text: &str, with: &str, all| {
            let pattern = Pattern::new(pattern, false).unwrap();
            let replaced = Template::parse(with.as_bytes()).replace(&pattern, text.as_bytes(), all).unwrap();
            replaced.map(|out| String::from_utf8(out).unwrap())
        };
        assert_eq!(replaced("a", "aaa", "b", false).as_deref(), Some("baa"));
        assert_eq!(replaced("a", "aaa", "b", true).as_deref(), Some("bbb"));
        assert_eq!(replaced("(o+)(b)", "foobar", r"\2\1", false).as_deref(), Some("fbooar"));
        assert_eq!(replaced("x", "aaa", "b", true), None);
        assert_eq!(replaced("", "ab", "-", true).as_deref(), Some("-a-b-"));
        assert_eq!(replaced("(a)|(b)|c", "abca", r"<\1,\2>", true).as_deref(), Some("<a,><,b><,><a,>"));
        assert_eq!(replaced("a", "a", r"\x41\\1\q\xz\", false).as_deref(), Some(r"A\1qz"));

        // The middle match needs much backtracking memory.
        let long = format!("a1 {}2 b3", "a".repeat(16384));
        assert_eq!(replaced(r"(?:([a-z])|-)+(\d)", &long, r"\2\1", true).as_deref(), Some("1a 2a 3b"));
    }

    #[test]
    fn inserted_text_has_no_escapes() {
        let mut template = Template::parse(br"<\1");
        template.append_verbatim(br" \1\x0a\");
        template.append(&Template::parse(br"\2>"));

        let pattern = Pattern::new("(.*)-(.*)", false).unwrap();
        let composed = template.compose(&pattern, br"\2-b").unwrap().unwrap();
        assert_eq!(String::from_utf8(composed).unwrap(), r"<\2 \1\x0a\b>");
    }
}

//! Delimited substring matching: `-m dir` for paths and `-m dom` for host names.

use haproxy_cfg_parser::raw;

/// Set of `-m dir` or `-m dom` patterns, which match only a substring that is bounded by delimiters or by
/// the ends of the input.
#[derive(Debug)]
pub struct Words {
    words: Vec<Box<[u8]>>,
    delimiters: &'static [u8],
    ignore_case: bool,
}

impl Words {
    /// Builds the set, trimming leading and trailing delimiters from each pattern.
    pub(super) fn new(patterns: &[&str], delimiters: &'static [u8], ignore_case: bool) -> Self {
        let words = patterns.iter().map(|pattern| trim(&raw::bytes(pattern), delimiters).into()).collect();
        Self { words, delimiters, ignore_case }
    }

    /// Returns whether any pattern occurs in the text, bounded by delimiters or the ends of the
    /// text.
    pub(super) fn any_in(&self, text: &[u8]) -> bool {
        self.words.iter().any(|word| self.is_in(word, text))
    }

    fn is_in(&self, word: &[u8], text: &[u8]) -> bool {
        let is_word_start = |start: usize| {
            start == 0 || text.get(start - 1).is_some_and(|byte| self.delimiters.contains(byte))
        };
        let is_word_end = |end: usize| text.get(end).is_none_or(|byte| self.delimiters.contains(byte));
        if word.is_empty() {
            return false;
        }
        text.windows(word.len()).enumerate().any(|(start, window)| {
            is_word_start(start)
                && (if self.ignore_case { window.eq_ignore_ascii_case(word) } else { window == word })
                && is_word_end(start + word.len())
        })
    }
}

pub(super) fn trim<'a>(mut word: &'a [u8], delimiters: &[u8]) -> &'a [u8] {
    while let [first, rest @ ..] = word
        && delimiters.contains(first)
    {
        word = rest;
    }
    while let [rest @ .., last] = word
        && delimiters.contains(last)
    {
        word = rest;
    }
    word
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected results were recorded from HAProxy 2.6.12.
    #[test]
    fn words_match_only_between_delimiters() {
        for (word, text, dir, dom) in [
            ("b", "/a/b/c", true, true),
            ("b", "b", true, true),
            ("/b/", "/a/b", true, true),
            ("a/b", "/a/b?c", true, true),
            ("b", "/a?b", true, true),
            ("b", "/a.b", false, true),
            ("b", "/bb/b/x", true, true),
            (".b.", "a.b/x", false, true),
            ("b.c", "a.b.c:80", false, true),
            ("b", "a-b", false, false),
        ] {
            assert_eq!(Words::new(&[word], b"/?", false).any_in(text.as_bytes()), dir, "dir {word} {text}");
            assert_eq!(Words::new(&[word], b"/?.:", false).any_in(text.as_bytes()), dom, "dom {word} {text}");
        }
    }
}

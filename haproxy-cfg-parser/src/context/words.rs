//! Access to the words of one line. As in HAProxy, words past the end are empty strings.

use crate::ByteString;
use crate::lex::Word;

/// The words of a line; [`Args::get`] returns an empty string past the last word.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Args<'a> {
    words: &'a [Word<'a>],
}

impl<'a> Args<'a> {
    pub(crate) fn new(words: &'a [Word<'a>]) -> Self {
        Self { words }
    }

    /// Returns word `index` (0 is the keyword), or an empty string past the end of the line.
    pub(crate) fn get(&self, index: usize) -> &'a str {
        self.words.get(index).map(|word| word.text.as_ref()).unwrap_or_default()
    }

    /// Returns true if word `index` exists, even if it is empty.
    pub(crate) fn has(&self, index: usize) -> bool {
        index < self.words.len()
    }

    /// Returns the number of words, including the keyword.
    pub(crate) fn len(&self) -> usize {
        self.words.len()
    }

    /// Returns the byte range of word `index` within the line.
    pub(crate) fn span(&self, index: usize) -> Option<(u32, u32)> {
        self.words.get(index).map(|word| word.span)
    }

    /// Returns the words from `index` onwards, with their spans.
    pub(crate) fn words(&self, index: usize) -> &'a [Word<'a>] {
        self.words.get(index..).unwrap_or_default()
    }

    /// Returns the text of the words from `index` onwards.
    pub(crate) fn rest(&self, index: usize) -> Vec<&'a str> {
        self.words.iter().skip(index).map(|word| word.text.as_ref()).collect()
    }

    /// Returns owned copies of the words from `index` onwards.
    pub(crate) fn owned(&self, index: usize) -> Vec<String> {
        self.words.iter().skip(index).map(|word| word.text.to_string()).collect()
    }

    /// Returns the bytes of the words from `index` onwards.
    pub(crate) fn bytes(&self, index: usize) -> Vec<ByteString> {
        self.rest(index).into_iter().map(ByteString::from).collect()
    }

    /// Returns a view of the line without its first `count` words.
    pub(crate) fn skip(&self, count: usize) -> Self {
        Self { words: self.words.get(count..).unwrap_or_default() }
    }
}

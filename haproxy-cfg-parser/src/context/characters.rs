//! Diagnostics for encodings, line ends and characters that make a file read differently than it looks.

use super::Cx;
use crate::file::{self, TextError};
use crate::lex::Word;
use crate::model::Place;
use crate::raw::invisible::Invisible;
use std::sync::Arc;

/// Returns the text of `file`, or reports why it cannot be split into lines. `name` is the file's name.
pub(crate) fn checked_text<'a>(cx: &mut Cx<'_>, name: &Arc<str>, file: &'a [u8]) -> Option<&'a [u8]> {
    let (line, reason) = match file::verbatim_text(file) {
        Ok(text) => return Some(text),
        Err(TextError::Nul { line, position }) => {
            (line, format!("Stray NUL character at position {position}. Save the file as UTF-8"))
        }
        Err(error) => (1, error.to_string()),
    };
    cx.place = Place { file: Arc::clone(name), line: line as u32 };
    let here = cx.location_prefix();
    cx.alert(format!("{here}: {reason}."));
    None
}

/// Warns if the line `text` continues after a CR, which many editors show as a line end.
pub(crate) fn check_carriage_returns(cx: &mut Cx<'_>, text: &str) {
    if text.trim_ascii().contains('\r') {
        cx.advise_line("the text after a CR is read as part of this line; end lines with LF or CRLF.");
    }
}

/// Warns about the first invisible character in the unquoted `words` of the line `text`.
pub(crate) fn check_words(cx: &mut Cx<'_>, text: &str, words: &[Word<'_>]) {
    for word in words {
        let (start, end) = word.span;
        let written = text.get(start as usize..end as usize).unwrap_or_default();
        if let Some(found) = Invisible::find(written)
            && !written.contains(['"', '\''])
        {
            cx.advise_line(format!(
                "the line contains {found}, which does not separate words; replace it with a space, or quote the \
                 word if this is intended."
            ));
            return;
        }
    }
}

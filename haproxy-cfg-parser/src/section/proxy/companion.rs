//! Reads the separate configuration file of a filter, in which a `[NAME]` line starts the scope of one filter.

use crate::context::{Args, Cx, characters};
use crate::lex::{self, MAX_WORDS};

/// Returns the name in a `[NAME]` line.
pub(super) fn heading(text: &str) -> Option<&str> {
    let inner = text.trim().strip_prefix('[')?;
    // Only a comment may follow the heading.
    let (name, rest) = inner.split_once(']')?;
    let rest = rest.trim_start();
    (rest.is_empty() || rest.starts_with('#')).then_some(name.trim())
}

/// Splits the line `text` into words and passes them to `parse`, unless the line is empty or invalid.
pub(super) fn with_words(cx: &mut Cx<'_>, text: &str, parse: impl FnOnce(&mut Cx<'_>, &Args<'_>)) {
    let words = match lex::words(text, &cx.env) {
        Ok(words) => words.words,
        Err(error) => {
            cx.alert(format!("{} : {error} at position {}.", cx.location_prefix(), error.position() + 1));
            return;
        }
    };
    characters::check_words(cx, text, &words);

    let args = Args::new(&words);
    if words.len() > MAX_WORDS {
        cx.error(&args, MAX_WORDS, format!("the line has more than {MAX_WORDS} words."));
    } else if !words.is_empty() {
        parse(cx, &args);
    }
}

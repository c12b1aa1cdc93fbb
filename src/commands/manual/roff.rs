//! Minimal writer for man(7) markup.

use std::fmt::Write;

/// A man page under construction.
pub(super) struct Roff(String);

impl Roff {
    /// Starts a page with its name, manual section and one-line summary.
    pub(super) fn new(name: &str, section: u8, summary: &str) -> Self {
        let version = env!("CARGO_PKG_VERSION");
        let mut page = Self(format!(
            ".\\\" Printed by `lb --print {name}.{section}`; not written by hand.\n\
             .TH {} {section} \"\" \"lb {version}\" \"lb\"\n",
            name.to_uppercase()
        ));
        page.heading("Name");
        page.text(&format!("{name} - {summary}"));
        page
    }

    pub(super) fn heading(&mut self, title: &str) {
        // Writing to a string cannot fail.
        let _ = writeln!(self.0, ".SH {}", quoted(&title.to_uppercase()));
    }

    pub(super) fn subheading(&mut self, title: &str) {
        let _ = writeln!(self.0, ".SS {}", quoted(title));
    }

    /// Appends a paragraph.
    pub(super) fn text(&mut self, text: &str) {
        let _ = writeln!(self.0, ".PP\n{}", escaped(text));
    }

    /// Appends an indented, preformatted block.
    pub(super) fn code(&mut self, text: &str) {
        let _ = writeln!(self.0, ".PP\n.nf\n.RS 4");
        for line in text.lines() {
            let _ = writeln!(self.0, "{}", escaped(line));
        }
        let _ = writeln!(self.0, ".RE\n.fi");
    }

    /// Appends a tagged paragraph: `word` in bold followed by `rest`, with `text` below.
    pub(super) fn item(&mut self, word: &str, rest: &str, text: &str) {
        let gap = if rest.is_empty() || rest.starts_with('(') { "" } else { " " };
        let _ = writeln!(self.0, ".TP\n\\fB{}\\fR{gap}{}\n{}", inline(word), inline(rest), escaped(text));
    }

    pub(super) fn end(self) -> String {
        self.0
    }
}

fn quoted(text: &str) -> String {
    format!("\"{}\"", inline(text))
}

/// Escapes backslashes, dashes and quotes, so that roff prints them literally.
fn inline(text: &str) -> String {
    text.replace('\\', "\\e").replace('-', "\\-").replace('\'', "\\(aq").replace('"', "\\(dq")
}

/// Escapes text at the start of a line, where roff would also treat a leading dot as a request.
fn escaped(text: &str) -> String {
    let text = inline(text);
    if text.starts_with('.') { format!("\\&{text}") } else { text }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn special_characters_are_escaped() {
        assert_eq!(escaped(".if x"), "\\&.if x");
        assert_eq!(escaped("'a-b' \\n"), "\\(aqa\\-b\\(aq \\en");
    }
}

//! The last argument of the `replace-*` actions.

use crate::base::pattern::Template;
use crate::model::exchange::Exchange;
use crate::model::log::{Format, Segment};
use crate::model::rule::action::with_text;
use std::borrow::Cow;

/// A format whose literal text may contain escapes and references to capture groups. The values of its samples and
/// aliases are inserted verbatim, because a client could otherwise write `\x0d\x0a` into a header.
pub(super) struct Replacement {
    start: Template,
    insertions: Vec<Insertion>,
}

/// A sample or alias, and the literal text that follows it.
struct Insertion {
    value: Format,
    after: Template,
}

impl Replacement {
    pub(super) fn new(format: Format) -> Self {
        let mut start = Template::default();
        let mut insertions: Vec<Insertion> = Vec::new();
        for segment in format.into_segments() {
            match segment {
                Segment::Value(value) => insertions.push(Insertion { value, after: Template::default() }),
                Segment::Text(text) => match insertions.last_mut() {
                    Some(insertion) => insertion.after = Template::parse(&text),
                    None => start = Template::parse(&text),
                },
            }
        }
        Self { start, insertions }
    }

    /// Evaluates the samples and aliases, so that only the capture groups remain to be inserted.
    pub(super) fn template(&self, exchange: &mut Exchange) -> Cow<'_, Template> {
        let mut template = Cow::Borrowed(&self.start);
        for insertion in &self.insertions {
            let extended = template.to_mut();
            with_text(&insertion.value, exchange, |text, _| extended.append_verbatim(text));
            extended.append(&insertion.after);
        }
        template
    }
}

//! The configuration's lines as they are written, with their comments and environment variables.

use haproxy_cfg_parser::Source;
use haproxy_cfg_parser::lex::Document;
use haproxy_cfg_parser::model::Place;
use haproxy_cfg_parser::raw;
use std::collections::BTreeMap;
use std::ops::Range;

pub(crate) struct Line {
    /// The part before the comment.
    pub(crate) text: String,
    pub(crate) comment: String,
    pub(crate) variables: Vec<Variable>,
}

pub(crate) struct Variable {
    pub(crate) name: String,
    /// The position of the whole reference in [`Line::text`].
    pub(crate) span: Range<usize>,
    pub(crate) has_default: bool,
}

pub(crate) type Lines = BTreeMap<Place, Line>;

impl Variable {
    /// Reads the reference whose `$` is at `start`. Returns `None` for a pseudo-variable such as `.LINE`.
    fn at(text: &str, start: usize) -> Option<Self> {
        let rest = &text[start + 1..];
        let braced = rest.strip_prefix('{').and_then(|rest| Some(rest.split_once('}')?.0));
        let name = braced.unwrap_or(rest).split(|c: char| !c.is_ascii_alphanumeric() && c != '_').next()?;
        let length = braced.map_or(name.len() + 1, |inner| inner.len() + 3);
        let has_default = braced.is_some_and(|inner| inner.contains('-'));
        (!name.is_empty()).then(|| Self { name: name.into(), span: start..start + length, has_default })
    }
}

impl Line {
    fn read(text: &str) -> Self {
        let mut variables: Vec<Variable> = Vec::new();
        // An address expands variables even without quotes.
        let has_address = text
            .split_whitespace()
            .next()
            .is_some_and(|word| ["bind", "log", "nameserver", "peer", "server"].contains(&word));

        let mut quote = None;
        let mut characters = text.char_indices();
        let end = loop {
            let Some((at, character)) = characters.next() else { break text.len() };
            match (character, quote) {
                _ if variables.last().is_some_and(|last| last.span.contains(&at)) => {}
                ('#', None) => break at,
                ('\\', None | Some('"')) => {
                    characters.next();
                }
                ('\'' | '"', None) => quote = Some(character),
                ('$', Some('"')) => variables.extend(Variable::at(text, at)),
                ('$', None) if has_address => variables.extend(Variable::at(text, at)),
                _ if quote == Some(character) => quote = None,
                _ => {}
            }
        };
        Self { text: text[..end].into(), comment: text[end..].into(), variables }
    }
}

/// Returns the lines that contain `$`. Every reload calls this, so it does not split the other text into lines.
pub(crate) fn lines_with_variables(sources: &[Source]) -> Vec<Line> {
    let mut found = Vec::new();
    for source in sources.iter().filter(|source| source.bytes.contains(&b'$')) {
        let text = raw::text(&source.bytes);
        let mut rest: &str = &text;
        while let Some(dollar) = rest.find('$') {
            let start = rest[..dollar].rfind('\n').map_or(0, |newline| newline + 1);
            let (line, after) = rest[start..].split_once('\n').unwrap_or((&rest[start..], ""));
            found.push(Line::read(line));
            rest = after;
        }
    }
    found
}

/// Returns the lines that have a comment or a variable.
pub(crate) fn lines(sources: &[Source]) -> Lines {
    let mut all = Lines::new();
    for source in sources {
        for (line, raw) in (1..).zip(Document::new(&source.bytes).lines) {
            if raw.body.contains(&b'#') || raw.body.contains(&b'$') {
                all.insert(Place { file: source.name.clone(), line }, Line::read(&raw.text()));
            }
        }
    }
    all
}

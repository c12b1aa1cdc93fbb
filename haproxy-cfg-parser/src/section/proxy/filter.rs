//! Parses `filter NAME ...` lines (manual 9).

use super::verbatim::store_verbatim;
use crate::context::{Args, Cx};
use crate::extension::{self, Word};
use crate::section::draft::Draft;
use crate::section::keywords::{BOTH, Keyword, proxy};
use crate::setting;
use std::sync::LazyLock;

/// Returns a `filter NAME` keyword for each filter that an extension module has registered.
pub(crate) fn added() -> &'static [Keyword<Draft>] {
    static ADDED: LazyLock<Vec<Keyword<Draft>>> = LazyLock::new(|| {
        let names = extension::words().filter_map(|word| match word {
            Word::Filter(name) => Some(format!("filter {name}")),
            _ => None,
        });
        // The table is built once per process, so the leak is bounded.
        let names =
            names.filter(|name| proxy::KEYWORDS.iter().all(|row| row.name != name)).map(|name| &*name.leak());
        names
            .map(|name| Keyword::new(name, BOTH, store_verbatim, extension::DOC, name).not_in_defaults())
            .collect()
    });
    &ADDED
}

/// Options of a filter, as (name, whether it takes a value).
type FilterOptions = &'static [(&'static str, bool)];

/// Validates the filter's options from word `at` against `known`, then stores the line unparsed.
fn parse_options(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>, at: usize, known: FilterOptions) {
    let name = args.get(1);
    let mut index = at;
    while args.has(index) {
        let word = args.get(index);
        match known.iter().find(|(known, _)| *known == word) {
            None if name == "spoe" => {
                return cx.error(args, index, format!("'filter' : 'unknown keyword '{word}''"));
            }
            None => return cx.error(args, index, format!("'filter {name}' : unknown keyword '{word}'.")),
            Some((_, true)) if args.get(index + 1).is_empty() => {
                let text = format!("'filter' : ''{name}' : '{word}' option without value'");
                return cx.error(args, index, text);
            }
            Some((_, value)) => index += 1 + usize::from(*value),
        }
    }
    store_verbatim(cx, draft, args);
}

/// Parses a filter's `NAME VALUE` options and returns the word index and value of each option in
/// `known`. Returns `None` after reporting an error.
pub(super) fn pairs<'a, const N: usize>(
    cx: &mut Cx<'_>,
    args: &Args<'a>,
    known: [&str; N],
) -> Option<[Option<(usize, &'a str)>; N]> {
    let (name, mut found, mut index) = (args.get(1), [None; N], 2);
    while args.has(index) {
        let (word, value) = (args.get(index), args.get(index + 1));
        let Some(slot) = known.iter().position(|known| *known == word).and_then(|at| found.get_mut(at))
        else {
            cx.error(args, index, format!("'filter {name}' : unknown keyword '{word}'."));
            return None;
        };
        if value.is_empty() {
            cx.error(args, index, format!("'filter {name}' : '{word}' option without value"));
            return None;
        }
        *slot = Some((index + 1, value));
        index += 2;
    }
    Some(found)
}

/// Parses a filter that takes no arguments.
pub(crate) fn bare(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    parse_options(cx, draft, args, 2, &[]);
}

/// Parses a filter whose only argument is a section name, as in `filter cache NAME`.
fn named(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    if args.get(2).is_empty() {
        let text = format!("'filter' : '{} : expects a <name> argument'", args.get(1));
        return cx.error(args, 1, text);
    }
    parse_options(cx, draft, args, 3, &[]);
}

pub(crate) fn cache(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    named(cx, draft, args);
}

pub(crate) fn fcgi_app(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    named(cx, draft, args);
    // The filter alone also selects the application.
    if args.has(2) && draft.proxy.kind.is_backend() && !draft.proxy.has(setting::USE_FCGI_APP) {
        draft.proxy.others.push(("use-fcgi-app", vec![args.get(2).to_owned()], cx.place.clone()));
    }
}

pub(crate) fn spoe(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    let known: FilterOptions = &[("config", true), ("engine", true)];
    let all_known = args.rest(2).iter().step_by(2).all(|word| known.iter().any(|row| row.0 == *word));
    if all_known && !args.rest(2).iter().step_by(2).any(|word| *word == "config") {
        return cx.error(args, 1, "'filter' : ''spoe' : missing config file'");
    }
    let errors = cx.errors();
    parse_options(cx, draft, args, 2, known);
    if cx.errors() == errors
        && let Some([Some((_, file)), engine]) = pairs(cx, args, ["config", "engine"])
    {
        super::spoe::engine(cx, draft, args, file, engine.map(|(_, name)| name));
    }
}

/// Stores `filter lua.NAME WORDS`, with `lua.NAME` as the first argument.
pub(crate) fn lua(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    if !cx.lua || !args.get(1).starts_with("lua.") {
        return cx.error(args, 1, format!("'filter' : unknown keyword '{}'.", args.get(1)));
    }
    draft.proxy.others.push(("filter lua", args.owned(1), cx.place.clone()));
}

/// Parses `filter-sequence request|response NAME[,NAME...]`.
pub(crate) fn sequence(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    if !matches!(args.get(1), "request" | "response") {
        cx.error(args, 1, "'filter-sequence' expects 'request' or 'response'.");
    } else if args.get(2).split(',').any(str::is_empty) {
        cx.error(args, 2, "'filter-sequence' expects a comma-separated list of filter names.");
    } else if !cx.too_many(args, 2) {
        draft.proxy.others.push(("filter-sequence", args.owned(1), cx.place.clone()));
    }
}

pub(crate) fn trace(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    let known: FilterOptions = &[
        ("hexdump", false),
        ("max-fwd", true),
        ("name", true),
        ("quiet", false),
        ("random-forwarding", false),
        ("random-parsing", false),
    ];
    parse_options(cx, draft, args, 2, known);
}

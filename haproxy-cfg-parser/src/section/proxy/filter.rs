//! Parses `filter NAME ...` lines (manual 9).

use super::verbatim::store_verbatim;
use crate::context::{Args, Cx};
use crate::extension::{self, Word};
use crate::model::Refusal;
use crate::section::draft::Draft;
use crate::section::keywords::{BOTH, CoreSupport, Keyword, proxy};
use crate::setting;
use std::sync::LazyLock;

/// Returns a `filter NAME` keyword for each filter that an extension module has registered.
pub(crate) fn added() -> &'static [Keyword<Draft>] {
    static ADDED: LazyLock<Vec<Keyword<Draft>>> = LazyLock::new(|| {
        let mut keywords = Vec::new();
        for word in extension::words() {
            let Word::Filter(filter) = word else { continue };
            let name = format!("filter {filter}");
            if proxy::KEYWORDS.iter().any(|row| row.name == name) {
                continue;
            }

            // The table is built once per process, so the leak is bounded.
            let name: &str = name.leak();
            let row = Keyword::new(name, CoreSupport::Missing, BOTH, store_verbatim, extension::DOC, name);
            keywords.push(row.not_in_defaults());
        }
        keywords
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
        let Some(&(_, takes_value)) = known.iter().find(|(known, _)| *known == word) else {
            let text = if name == "spoe" {
                format!("'filter' : 'unknown keyword '{word}''")
            } else {
                format!("'filter {name}' : unknown keyword '{word}'.")
            };
            cx.error(args, index, text);
            return;
        };
        if takes_value && args.get(index + 1).is_empty() {
            cx.error(args, index, format!("'filter' : ''{name}' : '{word}' option without value'"));
            return;
        }
        index += if takes_value { 2 } else { 1 };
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
    let name = args.get(1);
    let mut found = [None; N];
    for index in (2..args.len()).step_by(2) {
        let word = args.get(index);
        let value = args.get(index + 1);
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
        cx.error(args, 1, text);
        return;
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
        draft.proxy.others.push((setting::USE_FCGI_APP.name, vec![args.get(2).into()], cx.place.clone()));
    }
}

pub(crate) fn spoe(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    let known: FilterOptions = &[("config", true), ("engine", true)];
    let options: Vec<&str> = args.rest(2).into_iter().step_by(2).collect();
    if options.iter().all(|option| *option == "engine") {
        cx.error(args, 1, "'filter' : ''spoe' : missing config file'");
        return;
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
    if !cx.is_lua_loaded || !args.get(1).starts_with("lua.") {
        cx.error(args, 1, format!("'filter' : unknown keyword '{}'.", args.get(1)));
        return;
    }
    draft.proxy.others.push((setting::FILTER_LUA.name, args.bytes(1), cx.place.clone()));
}

/// Parses `filter-sequence request|response NAME[,NAME...]`.
pub(crate) fn sequence(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    if args.get(2).contains(":before(") || args.get(2).contains(":after(") {
        cx.refuse(Refusal::RelativeFilterOrder);
    } else if !matches!(args.get(1), "request" | "response") {
        cx.error(args, 1, "'filter-sequence' expects 'request' or 'response'.");
    } else if args.get(2).split(',').any(str::is_empty) {
        cx.error(args, 2, "'filter-sequence' expects a comma-separated list of filter names.");
    } else if !cx.reject_extra_args(args, 2) {
        draft.proxy.others.push((setting::FILTER_SEQUENCE.name, args.bytes(1), cx.place.clone()));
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

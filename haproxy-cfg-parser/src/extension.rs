//! Configuration keywords added by modules, which are plug-ins compiled into the program.
//!
//! A module can add filters, services, actions, fetches and converters. A keyword that HAProxy already has is
//! not added. The parser treats the arguments as plain text and leaves their validation to the module.

use crate::language::Type;
use crate::model::rule::Kind;
use std::sync::LazyLock;

/// Description shown for every keyword that a plug-in module adds.
pub(crate) const DOC: &str = "Provided by a module.";

/// Signature of every fetch or converter that a plug-in module adds: up to five optional strings.
pub(crate) const ARGUMENTS: &str = "[string,string,string,string,string]";

/// A keyword that a module implements.
#[derive(Clone, Copy, Debug)]
#[allow(missing_docs)] // each variant has the name of a keyword of that kind, and its signature
pub enum Word {
    Filter(&'static str),
    Service(&'static str),
    Action(&'static str, Kind),
    Fetch(&'static str, Type),
    Converter { name: &'static str, input: Type, output: Type },
}

/// A function that lists the keywords of plug-in modules. Register it with `inventory::submit!`.
pub struct Provider(pub fn() -> Vec<Word>);

inventory::collect!(Provider);

/// Returns the keywords added by all plug-in modules that are compiled into the program.
pub(crate) fn words() -> impl Iterator<Item = Word> {
    static WORDS: LazyLock<Vec<Word>> =
        LazyLock::new(|| inventory::iter::<Provider>().flat_map(|provider| provider.0()).collect());
    WORDS.iter().copied()
}

/// Parses a size with an optional unit of `k`, `m` or `g`, for a module that validates its own arguments.
pub fn size(text: &str) -> Option<u64> {
    crate::value::size(text).ok()
}

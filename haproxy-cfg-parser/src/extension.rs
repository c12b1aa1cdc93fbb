//! Keywords that a program's modules add to the language.
//!
//! The tables of filters, services, actions, fetches and converters include these words unless HAProxy's
//! language already has them. Their arguments are plain text, which the module validates.

use crate::language::{Ruleset, Type};
use std::sync::LazyLock;

/// Description shown for every added keyword.
pub(crate) const DOC: &str = "Provided by a module.";

/// Signature of an added fetch or converter.
pub(crate) const ARGUMENTS: &str = "[string,string,string,string,string]";

/// A keyword that a module implements.
#[derive(Clone, Copy, Debug)]
pub enum Word {
    Filter(&'static str),
    Service(&'static str),
    Action(&'static str, Ruleset),
    Fetch(&'static str, Type),
    Converter { name: &'static str, input: Type, output: Type },
}

/// Link-time record of a function that lists keywords.
pub struct Provider(pub fn() -> Vec<Word>);

inventory::collect!(Provider);

/// Returns the keywords of all modules in the program.
pub(crate) fn words() -> impl Iterator<Item = Word> {
    static WORDS: LazyLock<Vec<Word>> =
        LazyLock::new(|| inventory::iter::<Provider>().flat_map(|provider| provider.0()).collect());
    WORDS.iter().copied()
}

/// Parses a size with an optional unit of `k`, `m` or `g`.
pub fn size(text: &str) -> Option<u64> {
    crate::value::size(text).ok()
}

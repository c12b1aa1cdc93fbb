//! Table of converters (manual 7.3.1), with their arguments and their input and output types.

mod arithmetic;
mod binary;
mod map;
mod protocol;
mod proxy;
mod table;
mod text;
mod time;

use super::Type;
use super::traits::{Entry, Traits};
use crate::extension::{self, Word};
use std::collections::HashMap;
use std::sync::LazyLock;

/// The signature of a converter.
#[derive(Clone, Copy, Debug)]
pub struct Converter {
    /// Name of the converter, e.g. `lower`.
    pub name: &'static str,
    /// Argument types as `haproxy -dKcnv` prints them, e.g. `regex,string[,string]`. Brackets mean optional.
    pub args: &'static str,
    /// Type of the input sample.
    pub input: Type,
    /// Type of the output sample; [`Type::Any`] for converters that pass their input through.
    pub output: Type,
    /// One-line description.
    pub doc: &'static str,
}

const fn converter(
    name: &'static str,
    args: &'static str,
    input: Type,
    output: Type,
    doc: &'static str,
) -> Entry<Converter> {
    Entry::new(Converter { name, args, input, output, doc })
}

const FAMILIES: [&[Entry<Converter>]; 8] = [
    arithmetic::CONVERTERS,
    binary::CONVERTERS,
    text::CONVERTERS,
    time::CONVERTERS,
    proxy::CONVERTERS,
    protocol::CONVERTERS,
    map::CONVERTERS,
    table::CONVERTERS,
];

/// Returns an iterator over all converters.
pub fn all() -> impl Iterator<Item = &'static Converter> {
    static ADDED: LazyLock<Vec<Converter>> = LazyLock::new(|| {
        let mut added = Vec::new();
        for word in extension::words() {
            if let Word::Converter { name, input, output } = word
                && FAMILIES.into_iter().flatten().all(|row| row.signature.name != name)
            {
                added.push(Converter {
                    name,
                    args: extension::ARGUMENTS,
                    input,
                    output,
                    doc: extension::DOC,
                });
            }
        }
        added
    });
    FAMILIES.into_iter().flatten().map(|row| &row.signature).chain(ADDED.iter())
}

/// Looks up a converter by name.
pub fn find(name: &str) -> Option<&'static Converter> {
    static INDEX: LazyLock<HashMap<&str, &Converter>> =
        LazyLock::new(|| all().map(|converter| (converter.name, converter)).collect());
    INDEX.get(name).copied()
}

/// Returns the properties of the converter `name`. A module's converter has the defaults.
pub fn traits(name: &str) -> Traits {
    static INDEX: LazyLock<HashMap<&str, Traits>> = LazyLock::new(|| {
        FAMILIES.into_iter().flatten().map(|row| (row.signature.name, row.traits)).collect()
    });
    INDEX.get(name).copied().unwrap_or_default()
}

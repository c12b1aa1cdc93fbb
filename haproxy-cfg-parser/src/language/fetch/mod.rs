//! Table of sample fetches (manual 7.3), with their arguments, output types and availability.

mod counters;
mod internal;
mod l4;
mod l5;
mod l6;
mod l7;

use super::Type;
use super::reach::{ALWAYS, FORWARDED, TRANSACTION};
use super::traits::{Entry, Traits};
use crate::extension::{self, Word};
use std::collections::HashMap;
use std::sync::LazyLock;

/// The signature of a sample fetch.
#[derive(Clone, Copy, Debug)]
pub struct Fetch {
    /// Name of the fetch, e.g. `req.hdr`.
    pub name: &'static str,
    /// Argument types as `haproxy -dKsmp` prints them, e.g. `[string,integer]`. Brackets mean optional.
    pub args: &'static str,
    /// Type of the sample that the fetch returns.
    pub output: Type,
    /// Where the fetch can be used, e.g. in `http-request` rules. One bit per [`super::reach::Stage`].
    pub reach: u32,
    /// One-line description.
    pub doc: &'static str,
}

const fn fetch(
    name: &'static str,
    args: &'static str,
    output: Type,
    reach: u32,
    doc: &'static str,
) -> Entry<Fetch> {
    Entry::new(Fetch { name, args, output, reach, doc })
}

const FAMILIES: [&[Entry<Fetch>]; 6] =
    [internal::FETCHES, l4::FETCHES, counters::FETCHES, l5::FETCHES, l6::FETCHES, l7::FETCHES];

/// Returns whether a fetch reads the raw bytes of a buffer, which only `mode tcp` provides. The other layer 6
/// fetches describe the whole transaction, such as its byte counts.
pub(crate) fn reads_raw_bytes(name: &str) -> bool {
    l6::FETCHES
        .iter()
        .any(|row| row.signature.name == name && !matches!(row.signature.reach, FORWARDED | TRANSACTION))
}

/// Returns an iterator over all sample fetches.
pub fn all() -> impl Iterator<Item = &'static Fetch> {
    static ADDED: LazyLock<Vec<Fetch>> = LazyLock::new(|| {
        let mut added = Vec::new();
        for word in extension::words() {
            if let Word::Fetch(name, output) = word
                && FAMILIES.into_iter().flatten().all(|row| row.signature.name != name)
            {
                added.push(Fetch {
                    name,
                    args: extension::ARGUMENTS,
                    output,
                    reach: ALWAYS,
                    doc: extension::DOC,
                });
            }
        }
        added
    });
    FAMILIES.into_iter().flatten().map(|row| &row.signature).chain(ADDED.iter())
}

/// Looks up a sample fetch by name.
pub fn find(name: &str) -> Option<&'static Fetch> {
    static INDEX: LazyLock<HashMap<&str, &Fetch>> =
        LazyLock::new(|| all().map(|fetch| (fetch.name, fetch)).collect());
    INDEX.get(name).copied()
}

/// Returns the properties of the fetch `name`. A module's fetch has the defaults.
pub fn traits(name: &str) -> Traits {
    static INDEX: LazyLock<HashMap<&str, Traits>> = LazyLock::new(|| {
        FAMILIES.into_iter().flatten().map(|row| (row.signature.name, row.traits)).collect()
    });
    INDEX.get(name).copied().unwrap_or_default()
}

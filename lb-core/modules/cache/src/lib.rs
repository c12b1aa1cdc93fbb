//! In-memory caches for responses, shared by all threads (HAProxy manual 6.2).
//!
//! pingora-cache supplies the `Cache-Control` parser, the rules for serving stale responses, the locks that
//! collapse concurrent misses, the predictor of uncacheable URLs and the eviction list. The storage is lb's,
//! because pingora-cache only has one for tests. So is `Vary` matching: HAProxy serves a variant to every
//! client that accepts its coding, while pingora-cache requires equal `Accept-Encoding` headers.
//!
//! This crate is internal to lb, and its items may change in any release.

mod action;
mod cache;
mod collapse;
mod command;
mod head;
mod hints;
mod key;
mod lookup;
mod metrics;
mod object;
mod policy;
mod purge;
mod range;
mod store;
#[cfg(test)]
mod tests;
mod vary;

use cache::Caches;
use lb_proxy::module::{FilterSpec, Module};

/// The cache module.
pub static MODULE: Module = Module {
    name: "cache",
    sections: &["cache"],
    keywords: &[(
        "cache",
        &[
            "collapse-requests",
            "early-hints",
            "max-age",
            "max-object-size",
            "max-secondary-entries",
            "process-vary",
            "range-requests",
            "revalidate",
            "stale-if-error",
            "stale-while-revalidate",
            "total-max-size",
        ],
    )],
    compile: Some(Caches::compile),
    // `cache-use` places the cache first in the chain, so that it stores bodies as the server sent them and
    // hits pass the other filters exactly once. The position of the `filter` line therefore does not matter.
    filters: &[FilterSpec { name: "cache", label: "CACHE", build: |_, _| None, is_implied: None }],
    actions: action::ACTIONS,
    fetches: action::FETCHES,
    commands: command::COMMANDS,
    metrics: Some(metrics::collect),
    ..Module::EMPTY
};

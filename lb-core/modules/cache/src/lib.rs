//! In-memory caches for responses, shared by all threads (HAProxy manual 6.2).
//!
//! The rules in `action` start a `lookup`, which follows one request through the cache. `policy` decides what may
//! be stored, `store` holds each `object`, and `fetch` keeps outdated responses out. A hit is served only where the
//! request would otherwise go to a server, and only with a response from the same backend.
//!
//! The pingora-cache crate supplies the `Cache-Control` parser, the locks that collapse concurrent misses
//! and the table of uncacheable URLs. pingora-lru keeps the eviction order.
//!
//! lb implements the storage itself, because pingora-cache's storage is only meant for tests. lb also
//! implements `Vary` matching. As in HAProxy, any client that accepts gzip gets the gzip variant, whereas
//! pingora-cache requires identical `Accept-Encoding` headers.
//!
//! This crate is internal to lb, and its items may change in any release.

mod action;
mod cache;
mod chain;
mod collapse;
mod command;
mod conditional;
mod discard;
mod fetch;
mod head;
mod hints;
mod key;
mod lookup;
mod memory;
mod metrics;
mod object;
mod policy;
mod purge;
mod range;
mod reload;
mod store;
#[cfg(test)]
mod tests;
mod vary;

use discard::{discard_responses, free_discarded};

use cache::Caches;
use lb_proxy::model::module::{DiscardHooks, FilterSpec, Module};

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
    // The position of a `filter cache` line does not matter: `cache-use` always makes the cache the first
    // filter. The cache thus stores bodies as the server sent them, and other filters, such as compression,
    // process a cached response exactly once.
    filters: &[FilterSpec { name: "cache", label: "CACHE", build: |_, _| None, is_implied: None }],
    actions: action::ACTIONS,
    fetches: action::FETCHES,
    commands: command::COMMANDS,
    metrics: Some(metrics::collect),
    succession: Some(&reload::Invalidation),
    discard: Some(DiscardHooks {
        invalidate: discard_responses,
        free: |plan| Box::pin(free_discarded(plan)),
    }),
    ..Module::EMPTY
};

//! Features in combination, as clients and outside services see them.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing, clippy::panic)]

mod acme;
mod admission;
mod cache;
mod discovery;
mod http2;
mod language;
mod operation;
mod outbound;
mod packaged;
mod registries;
#[path = "../support/mod.rs"]
mod support;

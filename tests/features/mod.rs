//! Black-box tests of features in combination, from the viewpoint of clients and external services.

mod acme;
mod admission;
mod cache;
mod discovery;
mod http2;
mod language;
mod operation;
mod outbound;
mod packaged;
mod process_counters;
mod registries;

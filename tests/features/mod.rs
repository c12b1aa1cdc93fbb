//! Features in combination, as clients and outside services see them.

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

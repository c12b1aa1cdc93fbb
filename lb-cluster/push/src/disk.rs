//! The files of a node. Except for the worker's end of `writer`, this code runs as root.
//!
//! - [`writer`] receives the worker's orders, and [`config_file`] carries them out.
//! - [`tree`] is the only module that writes a version's files.
//! - `archive` keeps the contents of recent versions, and `import` reads those of earlier releases.
//! - [`record`] notes in a checkout what its files are based on.
//! - `tls_paths` finds the purposes for which a configuration reads certificates and CRLs.

pub mod archive;
pub mod config_file;
mod import;
pub mod record;
pub(crate) mod tls_paths;
pub mod tree;
pub mod writer;

//! The rules of `docs/operation/files-and-commands.md`, as pure functions.
//!
//! Files are merged twice. `version` merges a push with what was stored, once for all nodes. `plan` then merges that
//! version with one node's own edits, and records what it puts into force there, which `undo` takes back.

pub(crate) mod commands;
mod file;
mod list;
pub(crate) mod notes;
pub(crate) mod plan;
mod renewal;
pub(crate) mod undo;
pub(crate) mod version;

pub(crate) use list::{Difference, Lists};
pub(crate) use renewal::{is_renewal, is_self_contained};

/// A file's bytes, or `None` if it does not exist.
pub(crate) type Content = Option<Vec<u8>>;

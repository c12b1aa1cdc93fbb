//! The `show` commands.

pub(super) mod backend;
pub(super) mod certificate;
pub(super) mod changes;
pub(super) mod cli;
pub(super) mod defaults;
pub(super) mod dev;
pub(super) mod env;
pub(super) mod errors;
pub(super) mod events;
pub(super) mod fd;
pub(super) mod info;
mod names;
pub(super) mod peers;
pub(super) mod resolvers;
pub(crate) mod servers;
pub(super) mod sess;
pub(super) mod stat;
pub(super) mod threads;

use super::{Call, Command, Outcome};

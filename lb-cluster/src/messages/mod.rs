//! Messages that the services built on Raft exchange between nodes, outside the Raft log.
//!
//! They are defined below both `raft`, which carries them, and the services, which handle them. The order of
//! fields and variants is part of the wire format.

pub(crate) mod config;
pub(crate) mod health;
pub(crate) mod secrets;
pub(crate) mod tables;

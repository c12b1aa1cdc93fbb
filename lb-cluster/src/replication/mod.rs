//! The state that nodes copy to each other.
//!
//! - [`commands`]: runtime API changes and edits of the files, through the table of overrides in the Raft log.
//! - `memory`: certificates, secrets and what rules write, which never reach a disk.
//! - [`tables`]: stick tables, also outside the Raft log.
//! - `sessions`: the session thread, which resets or resumes the TCP connections of a node that has stopped serving.
//!   Its counterpart in lb-proxy is `lease::failover`.

pub mod commands;
pub(crate) mod memory;
pub(crate) mod sessions;
pub mod tables;

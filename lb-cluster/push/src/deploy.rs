//! The steps of a deployment, which all extend [`Files`](crate::Files).
//!
//! - `push` coordinates the validation and the commit, on the node that received the command.
//! - `compose` and `rollback` build a version, and `abridge` leaves out what all nodes have.
//! - `renewals` adds the nodes' newer certificates and CRLs to a push, and `tls_checks` validates those of a `store`.
//! - `step` compares the register with a node's file on disk to choose the node's next action, and `follow` takes it.
//! - `install` loads a version, and `lists` keeps the runtime commands on top of it.
//! - `witness` passes the `cluster` section on to the witnesses.

pub(crate) mod abridge;
pub(crate) mod compose;
pub(crate) mod follow;
pub(crate) mod install;
pub(crate) mod interim;
pub(crate) mod lists;
pub(crate) mod push;
pub(crate) mod renewals;
pub(crate) mod rollback;
pub(crate) mod staging;
pub(crate) mod step;
pub(crate) mod store;
pub(crate) mod tls_checks;
pub(crate) mod tls_edits;
pub(crate) mod witness;

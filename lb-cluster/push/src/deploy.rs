//! The steps of a deployment, which all extend [`Files`](crate::Files).
//!
//! - `config_store` receives a change, and `compose` makes a version of it, whose certificates `tls_checks` validates.
//! - `alone` handles a store on a node that serves without a quorum.
//! - `turns` orders the changes that wait.
//! - `push` coordinates the validation and the commit, on the node that received the command.
//! - `log` keeps the register, in a cluster or on a single node, and `observe` assesses the traffic during a trial.
//! - `step` compares the register with a node's version to choose the node's next action, and `follow` takes it.
//! - `contents` fetches a version's files, `install` loads them, and `lists` keeps the runtime commands on top.
//! - `witness` passes the `cluster` section on to the witnesses.

pub(crate) mod alone;
pub(crate) mod compose;
pub(crate) mod config_store;
pub(crate) mod contents;
pub(crate) mod follow;
pub(crate) mod install;
pub(crate) mod log;
pub(crate) mod observe;
pub(crate) mod overrides;
pub(crate) mod push;
pub(crate) mod staging;
pub(crate) mod step;
pub(crate) mod tls_checks;
pub(crate) mod tls_edits;
pub(crate) mod turns;
pub(crate) mod witness;

//! The state that a worker passes to its successor. Both handle it without privileges.

use super::memory_file;
use crate::message::Messages;
use lb_cluster::Cluster;
use lb_core::compile::Plan;
use lb_core::engine::{self, Engine};
use std::io;
use std::os::fd::OwnedFd;

pub(super) struct Inheritance {
    /// The result of [`export`].
    files: Vec<OwnedFd>,
    /// Whether an earlier successor has failed to start with the new configuration.
    is_fallback: bool,
}

/// Returns two files: the state of the proxy, and that of a configuration push.
pub(super) fn export(engine: &Engine, push: &[u8]) -> io::Result<Vec<OwnedFd>> {
    Ok(vec![memory_file::create(&engine.export_state())?, memory_file::create(push)?])
}

impl Inheritance {
    pub(super) fn new(files: Vec<OwnedFd>, is_fallback: bool) -> Self {
        Self { files, is_fallback }
    }

    /// Continues from this state.
    pub(super) fn import(self, plan: &Plan, cluster: Option<&Cluster>, messages: &Messages) {
        let mut files = self.files.into_iter().map(memory_file::read);
        // A worker that was killed has left no state.
        let Some(state) = files.next() else { return };
        let state = state.map_err(|error| error.to_string());
        if let Err(why) = state.and_then(|state| engine::import_state(plan, &state)) {
            messages.warning(&format!("Cannot take over the state of the previous worker: {why}"));
        }
        if let (Some(cluster), Some(Ok(push))) = (cluster, files.next()) {
            cluster.observer().import_push(&push, self.is_fallback);
        }
    }
}

//! The state that a worker passes to the worker that replaces it. The monitors only forward the descriptors, so no
//! privileged process parses this data.

mod increments;
mod vip_connections;

pub(super) use increments::Increments;
pub(super) use vip_connections::VipConnections;

use crate::cli::message::Messages;
use crate::sys::memory_file;
use lb_cluster::Cluster;
use lb_engine::engine::{self, Engine};
use lb_proxy::compile::Plan;
use lb_wire::lease::ListenLease;
use std::io;
use std::os::fd::OwnedFd;

/// The channels that link this worker with the ones that it has replaced, and later with its successor.
pub(super) struct Links {
    /// Carries the counter increments of replaced workers, which are still draining, to the current one.
    pub(super) increments: Option<Increments>,
    pub(super) vip_connections: VipConnections,
}

/// The state that this worker has received from the one that it replaces.
pub(crate) struct Inheritance {
    /// The result of [`export`].
    files: Vec<OwnedFd>,
    /// Whether an earlier successor has failed to start with the new configuration.
    is_fallback: bool,
}

/// Number of descriptors before those of the [`Increments`].
const FILE_COUNT: usize = 2;
/// Number of descriptors before those of the [`VipConnections`].
const FIXED_COUNT: usize = FILE_COUNT + 2;

/// Returns a file with the proxy's state, a file with the state of the current configuration push, both ends of
/// `increments`, and the descriptors of `vip_connections`. The first worker creates `increments` here.
pub(super) fn export(
    engine: &Engine,
    push: &[u8],
    increments: &mut Option<Increments>,
    vip_connections: &VipConnections,
) -> io::Result<Vec<OwnedFd>> {
    let channel = match increments {
        Some(channel) => channel,
        None => increments.insert(Increments::create()?),
    };
    let [sender, receiver] = channel.share()?;

    let proxy_state = memory_file::create(&engine.export_state())?;
    let push_state = memory_file::create(push)?;
    let mut fds = vec![proxy_state, push_state, sender, receiver];
    fds.extend(vip_connections.share()?);
    Ok(fds)
}

impl Inheritance {
    pub(crate) fn new(files: Vec<OwnedFd>, is_fallback: bool) -> Self {
        Self { files, is_fallback }
    }

    /// Must precede [`Self::take_increments`]. `leases` has one entry for each VIP group.
    pub(super) fn take_vip_connections(&mut self, leases: &[ListenLease]) -> VipConnections {
        let start = FIXED_COUNT.min(self.files.len());
        VipConnections::inherit(self.files.drain(start..), leases)
    }

    /// Returns `None` if the predecessor was killed.
    pub(super) fn take_increments(&mut self) -> Option<Increments> {
        let start = FILE_COUNT.min(self.files.len());
        Increments::inherit(self.files.drain(start..))
    }

    /// Returns whether the predecessor has left any state. One that was killed has not.
    pub(super) fn has_state(&self) -> bool {
        !self.files.is_empty()
    }

    /// Applies the state to the new worker's plan and cluster node.
    pub(super) fn import(self, plan: &Plan, cluster: Option<&Cluster>, messages: &Messages) {
        let mut files = self.files.into_iter().map(memory_file::read);
        // A worker that was killed has left no state.
        let Some(state) = files.next() else { return };
        let state = state.map_err(|error| error.to_string());
        if let Err(error) = state.and_then(|state| engine::import_state(plan, &state)) {
            messages.warning(&format!("Cannot take over the state of the previous worker: {error}"));
        }
        if let Some(cluster) = cluster
            && let Some(Ok(push)) = files.next()
        {
            cluster.observer().import_push(&push, self.is_fallback);
        }
    }
}

//! The privileged side of one worker. It lives in the process that forked the worker, so both are of one version.

use super::channel::Channel;
use super::config_writer::ConfigWriter;
use super::helpers::HelperThreads;
use super::protocol::Attempt;
use super::reload::Reloader;
use super::signals::Signals;

pub(super) struct Supervisor {
    pub(super) reloader: Reloader,
    /// Addresses that the worker currently listens on.
    pub(super) addresses: Vec<String>,
    /// Threads that do privileged work for the worker, such as adding and removing VIPs.
    pub(super) helpers: HelperThreads,
    /// Replaces the configuration file when a cluster node pushes a new one. Only set with `shared-config`.
    pub(super) config_writer: Option<ConfigWriter>,
}

impl Supervisor {
    /// Reloads the worker in place, if that gives the result of a start.
    pub(super) fn reload(
        &mut self,
        worker: &Channel,
        hard: bool,
        signals: &mut Signals,
    ) -> Result<Attempt, String> {
        let attempt = self.reloader.reload_in_monitor(worker, &mut self.addresses, hard, signals)?;
        if let (Attempt::Applied(_), Some(writer)) = (&attempt, &mut self.config_writer) {
            writer.loaded();
        }
        Ok(attempt)
    }

    /// Waits until the helpers have removed the VIPs. The cluster node must have stopped.
    pub(super) fn join_helpers(&mut self) {
        std::mem::take(&mut self.helpers).wait();
    }
}

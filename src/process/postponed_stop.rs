//! Postpones a stop signal while client traffic still reaches this node. With a cloud address, that lasts
//! until the `notify` command of the next VIP holder has moved the address.

use super::worker::VIP_DRAIN_TIMEOUT;
use lb_cluster::Cluster;
use lb_core::engine::Engine;
use nix::sys::signal::Signal;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Default)]
pub(super) struct PostponedStop {
    /// The postponed signal, and the time at which it takes effect regardless.
    pending: Option<(Signal, Instant)>,
    /// Whether a stop signal has arrived. Only the first one is postponed.
    has_begun: bool,
}

impl PostponedStop {
    /// Returns the time at which [`Self::filter`] must be called again, if a signal is postponed.
    pub(super) fn next_check(&self) -> Option<Instant> {
        self.pending.map(|_| Instant::now() + POLL_INTERVAL)
    }

    /// Returns the signals to handle now. These are the `received` signals, except for a stop signal that
    /// has to be postponed. A signal postponed earlier is included once its wait is over.
    pub(super) fn filter(
        &mut self,
        received: impl IntoIterator<Item = Signal>,
        cluster: Option<&Cluster>,
        engine: &Engine,
    ) -> Vec<Signal> {
        let lingering = cluster.filter(|cluster| cluster.lingers());
        let due = self.pending.take_if(|(_, deadline)| lingering.is_none() || Instant::now() >= *deadline);
        let mut signals: Vec<Signal> = due.map(|(signal, _)| signal).into_iter().collect();
        for signal in received {
            let stops = matches!(signal, Signal::SIGTERM | Signal::SIGUSR1);
            let is_first = stops && !std::mem::replace(&mut self.has_begun, true);
            if let Some(cluster) = lingering.filter(|_| is_first) {
                cluster.retire();
                let limit = engine.plan().hard_stop_after.unwrap_or(VIP_DRAIN_TIMEOUT).min(VIP_DRAIN_TIMEOUT);
                self.pending = Some((signal, Instant::now() + limit));
                continue;
            }
            signals.extend(self.pending.take_if(|_| stops).map(|(signal, _)| signal));
            signals.push(signal);
        }
        signals
    }
}

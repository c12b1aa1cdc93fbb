//! The thread that samples the counters. A sample takes locks that a stuck thread may hold forever.

use super::shared_ports::SharedPorts;
use crate::admin::Context;
use lb_proxy::base::problems::RaisedSet;
use lb_wire::timeline;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};
use std::time::{Duration, Instant};

/// Interval between the checks of the ports and disks.
const SYSTEM_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Handle to the sampling thread, which ends when the handle is dropped.
pub(crate) struct Sampler {
    context: Arc<Context>,
    requests: SyncSender<()>,
}

impl Sampler {
    pub(crate) fn start(context: Arc<Context>) -> Self {
        let (requests, receiver) = sync_channel::<()>(1);
        let sampled = Arc::clone(&context);
        // A failure drops the receiver, so `wake` tries again.
        _ = std::thread::Builder::new().name("lb-status".into()).spawn(move || run(&sampled, &receiver));
        Self { context, requests }
    }

    /// Requests a sample without waiting for it.
    pub(crate) fn wake(&mut self) {
        if let Err(TrySendError::Disconnected(())) = self.requests.try_send(()) {
            *self = Self::start(Arc::clone(&self.context));
        }
    }
}

fn run(context: &Arc<Context>, requests: &Receiver<()>) {
    timeline::record_change("This process started, with lb or for a reload.");
    let mut shared_ports = SharedPorts::default();
    let mut port_problems = RaisedSet::default();
    let mut full_disks = RaisedSet::default();
    let mut next_system_check = Instant::now();
    while requests.recv().is_ok() {
        super::sample(context);
        // No query waits for these checks, because a disk can stall.
        if Instant::now() >= next_system_check {
            port_problems.replace(shared_ports.check(&context.active_plan.plan()));
            let config = Arc::clone(&context.active_plan.plan().config);
            full_disks.replace(super::capacity::full_disks(&config));
            next_system_check = Instant::now() + SYSTEM_CHECK_INTERVAL;
        }
    }
}

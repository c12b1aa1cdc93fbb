//! Shows the trial of a push what a change has done to the traffic. These functions block, so they must run on the
//! management thread. Each returns `None` if the status is stuck.

use super::losses::{self, Loss, Section};
use super::{EngineStatus, Tracker};
use crate::judge::RegularClients;
use lb_proxy::change::ActivePlan;
use lb_proxy::compile::Plan;
use lb_proxy::model::proxy::deliveries;
use lb_proxy::model::proxy::visits::PortId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

const LOCK_TIMEOUT: Duration = Duration::from_secs(2);

/// The traffic just before a change. Nodes and workers exchange this type as JSON.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Before {
    /// The established and the suspected losses.
    pub losses: Vec<Loss>,
    /// The regular clients of each port that has any.
    pub ports: BTreeMap<PortId, RegularClients>,
}

/// The traffic since a change.
#[derive(Debug, Default)]
pub struct After {
    pub losses: Vec<Loss>,
    /// The number of requests of each frontend and backend.
    pub requests: Vec<(Section, usize)>,
}

/// Takes a sample, and then calls `read`.
fn with_sample<T>(active_plan: &ActivePlan, read: impl FnOnce(&mut Tracker, &Plan) -> T) -> Option<T> {
    let status = active_plan.engine_state::<EngineStatus>();
    let mut tracker = status.tracker.try_lock_for(LOCK_TIMEOUT)?;
    let plan = active_plan.plan();
    tracker.sample(&plan, &status.latest);
    Some(read(&mut tracker, &plan))
}

/// Marks the time of a change that is about to be loaded.
pub fn begin(active_plan: &ActivePlan) -> Option<Before> {
    with_sample(active_plan, |Tracker { history, changed_at, .. }, plan| {
        *changed_at = Some(Instant::now());
        history.mark_change();
        let frontends = plan.frontends.iter().filter_map(|frontend| history.details_of(frontend));
        Before {
            losses: losses::all(plan, history, f64::MIN),
            ports: frontends.flat_map(|details| details.ports.export(history.now.seconds)).collect(),
        }
    })
}

/// Returns the traffic since [`begin`], or since the start of this worker. A port that had no clients then gets those of
/// `before`, because they may have come to another frontend, worker or node.
pub fn observe(active_plan: &ActivePlan, before: &Before) -> Option<After> {
    with_sample(active_plan, |Tracker { history, .. }, plan| {
        history.import_clients(plan, &before.ports);
        let mut requests = Vec::new();
        for frontend in &plan.frontends {
            let count = history.of_frontend(frontend).requests_since_change;
            requests.push((Section::Frontend(frontend.name.clone()), count as usize));
        }
        for backend in plan.backends.load().iter() {
            let count = history.of_backend(backend).requests_since_change;
            requests.push((Section::Backend(backend.name.clone()), count as usize));
        }
        After { losses: losses::all(plan, history, history.changed_at), requests }
    })
}

/// Forgets the losses since [`begin`], because the change has been undone. They would otherwise excuse the next one.
pub fn undo(active_plan: &ActivePlan) -> Option<()> {
    with_sample(active_plan, |Tracker { history, changed_at, .. }, _| {
        if let Some(start) = changed_at.take() {
            deliveries::disregard(start..Instant::now());
            history.forget_change();
        }
    })
}

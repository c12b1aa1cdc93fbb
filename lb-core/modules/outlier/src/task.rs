//! The task that runs the detectors and applies their decisions.

use crate::detector::{self, Decision, Detector};
use crate::evidence::SAMPLE_INTERVAL;
use crate::settings::{self, Settings};
use lb_proxy::model::module::{Host, Task};
use lb_proxy::model::plan::Plan;
use lb_proxy::model::proxy::Backend;
use lb_proxy::model::server::Server;
use lb_proxy::model::server::events::{self, Event, Observer};
use std::cell::RefCell;
use std::collections::{HashMap, HashSet};
use std::rc::Rc;
use std::sync::Arc;
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout_at};

/// Returns whether a backend ejects outliers, or has inherited an ejection that must now end.
pub(crate) fn is_needed(plan: &Plan) -> bool {
    settings::backends(plan)
        .iter()
        .any(|(backend, settings)| settings.is_some() || has_ejected_server(backend))
}

pub(crate) fn start(host: Rc<dyn Host>) -> Box<dyn Task> {
    Box::new(Ejector { host, watched: Rc::default(), running: None })
}

/// The backends that eject outliers, by name.
type Watched = RefCell<HashMap<String, WatchedBackend>>;

struct WatchedBackend {
    backend: Arc<Backend>,
    settings: Settings,
    detector: Detector,
    /// Whether any server was ejected after the last sample. Only a sample ejects servers, so a change of state needs
    /// no search for excess ejections otherwise.
    has_ejections: bool,
}

fn has_ejected_server(backend: &Backend) -> bool {
    backend.servers.load().iter().any(|server| server.is_ejected())
}

struct Ejector {
    host: Rc<dyn Host>,
    watched: Rc<Watched>,
    running: Option<JoinHandle<()>>,
}

impl Task for Ejector {
    fn update(&mut self, plan: &Plan) {
        let mut previous = self.watched.take();
        for (backend, settings) in settings::backends(plan) {
            if let Some(settings) = settings {
                for decision in detector::excess(&backend, &settings) {
                    decision.apply();
                }
                let detector =
                    previous.remove(&backend.name).map(|watched| watched.detector).unwrap_or_default();
                let has_ejections = has_ejected_server(&backend);
                self.watched.borrow_mut().insert(
                    backend.name.clone(),
                    WatchedBackend { backend, settings, detector, has_ejections },
                );
            } else {
                for server in backend.servers.load().iter().filter(|server| server.is_ejected()) {
                    Decision::readmit(server, 0, "no longer configured").apply();
                }
            }
        }

        if self.watched.borrow().is_empty() {
            if let Some(task) = self.running.take() {
                task.abort();
            }
        } else if self.running.is_none() {
            self.running =
                Some(lb_wire::task::spawn_local(run(Rc::clone(&self.host), Rc::clone(&self.watched))));
        }
    }

    fn update_servers(&mut self, _: &Plan, servers: &[Arc<Server>]) {
        let names: HashSet<&str> = servers.iter().map(|server| server.backend.as_str()).collect();
        let all = self.watched.borrow();
        for watched in names.into_iter().filter_map(|name| all.get(name)) {
            for decision in detector::excess(&watched.backend, &watched.settings) {
                decision.apply();
            }
        }
    }
}

impl Drop for Ejector {
    fn drop(&mut self) {
        if let Some(task) = &self.running {
            task.abort();
        }
    }
}

/// Wakes the task when a server changes state, because an ejected server may have to replace it at once.
struct StateChanges(Notify);

impl Observer for StateChanges {
    fn on_event(&self, _: &Server, event: Event<'_>) {
        if matches!(event, Event::State { .. } | Event::Admin { .. }) {
            self.0.notify_one();
        }
    }
}

async fn run(host: Rc<dyn Host>, watched: Rc<Watched>) {
    let changes = Arc::new(StateChanges(Notify::new()));
    events::observe(Arc::<StateChanges>::downgrade(&changes));
    let apply = |decisions: Vec<Decision>| {
        if !decisions.is_empty() {
            // Apply the decisions while reloads are locked out, so that a reload cannot miss them. Drop them if the
            // state has already been sent to a new worker, which makes its own decisions.
            host.with_plan(&mut |_| {
                if !lb_proxy::transfer::is_under_way() {
                    for decision in &decisions {
                        decision.apply();
                    }
                }
            });
        }
    };

    let mut next_sample = Instant::now();
    loop {
        let is_due = Instant::now() >= next_sample;
        for WatchedBackend { backend, settings, detector, has_ejections } in watched.borrow_mut().values_mut()
        {
            if is_due {
                apply(detector.sample(backend, settings));
                apply(detector::expired(backend, settings));
                *has_ejections = has_ejected_server(backend);
            }
            if *has_ejections {
                apply(detector::excess(backend, settings));
            }
        }
        if is_due {
            next_sample = Instant::now() + SAMPLE_INTERVAL;
        }
        // A state change and the timeout both start the next round.
        let _ = timeout_at(next_sample, changes.0.notified()).await;
    }
}

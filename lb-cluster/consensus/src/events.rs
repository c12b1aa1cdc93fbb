//! The history of the cluster events that this node has logged, and the list of its unresolved problems.

use crate::runtime::time_of_day;
use lb_wire::process::{self, Severity};
use lb_wire::{operation, timeline};
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::SystemTime;

/// Maximum number of events in the history.
const MAX_EVENTS: usize = 256;
/// Maximum number of problems that a node lists.
const MAX_PROBLEMS: usize = 64;

/// Entry in the cluster event history.
#[derive(Clone, Debug)]
pub struct Event {
    /// Wall-clock time of the event.
    pub at: SystemTime,
    /// Log severity.
    pub severity: Severity,
    /// Message for the operator.
    pub text: String,
}

/// A fault that lasts until it is resolved.
#[derive(Clone, Debug)]
pub struct OpenProblem {
    /// The name of one of lb-proxy's `problems::codes`.
    pub code: &'static str,
    pub text: String,
    pub raised_at: SystemTime,
}

/// The current problems, by code and subject.
type Problems = BTreeMap<(&'static str, String), OpenProblem>;

/// Shared handle to the history of recent cluster events.
#[derive(Clone, Debug, Default)]
pub struct Events {
    history: Arc<Mutex<VecDeque<Event>>>,
    problems: Arc<Mutex<Problems>>,
    audience: Audience,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Audience {
    #[default]
    Cluster,
    /// The operator of a node without a cluster, whose only events are those of pushes.
    Standalone,
    /// Events are only logged at debug level, and not recorded.
    Debug,
}

impl Events {
    /// Creates a handle that only logs at debug level and keeps no history. The Raft instances of
    /// additional VIP groups use it, because their events would duplicate those of the main instance.
    pub fn quiet() -> Self {
        Self { audience: Audience::Debug, ..Self::default() }
    }

    /// Creates a handle for the pushes of a node without a cluster.
    pub fn standalone() -> Self {
        Self { audience: Audience::Standalone, ..Self::default() }
    }

    /// Logs an event and appends it to the history, with the labels of the current spans.
    pub fn record(&self, severity: Severity, text: String) {
        if self.audience == Audience::Debug {
            tracing::debug!("cluster: {text}");
            return;
        }

        // Shorten the timeline's text first, so that it keeps the labels.
        let summary = operation::label(&timeline::summary(&text));
        let text = operation::label(&text);
        if let Some(simulator) = crate::simulation::current() {
            simulator.log(&text);
        } else if self.audience == Audience::Standalone {
            timeline::record(timeline::Kind::Reload, severity, &summary);
            process::report(severity, &text);
        } else {
            timeline::record(timeline::Kind::Cluster, severity, &summary);
            process::report(severity, &format!("cluster: {text}"));
        }

        let mut history = self.history.lock();
        if history.len() == MAX_EVENTS {
            history.pop_front();
        }
        history.push_back(Event { at: time_of_day(), severity, text });
    }

    /// Logs a warning once, and lists it in every node's `lb cluster status` until [`Self::resolve`]. `subject`
    /// distinguishes problems with the same `code`, and may be empty.
    pub fn raise(&self, code: &'static str, subject: &str, text: String) {
        self.raise_as(Severity::Warning, code, subject, text);
    }

    /// Like [`Self::raise`], with the severity of the log line.
    pub fn raise_as(&self, severity: Severity, code: &'static str, subject: &str, text: String) {
        let key = (code, subject.to_owned());
        let mut problems = self.problems.lock();
        if let Some(problem) = problems.get_mut(&key) {
            problem.text = text;
        } else if problems.len() < MAX_PROBLEMS {
            problems.insert(key, OpenProblem { code, text: text.clone(), raised_at: time_of_day() });
            drop(problems);
            self.record(severity, text);
        }
    }

    /// Removes a problem from the list. Returns whether it was listed.
    pub fn resolve(&self, code: &'static str, subject: &str) -> bool {
        let mut problems = self.problems.lock();
        // Avoid allocating a key in the usual case.
        if problems.is_empty() {
            return false;
        }
        problems.remove(&(code, subject.to_owned())).is_some()
    }

    /// Returns the current problems, ordered by code and subject.
    pub fn open_problems(&self) -> Vec<OpenProblem> {
        self.problems.lock().values().cloned().collect()
    }

    /// Returns the retained events, oldest first.
    pub fn list(&self) -> Vec<Event> {
        self.history.lock().iter().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn problem_is_logged_once_and_listed_until_it_is_resolved() {
        let events = Events::default();
        events.raise("disk", "a", "full".into());
        events.raise("disk", "a", "still full".into());
        assert_eq!(events.list().len(), 1);
        let problems = events.open_problems();
        assert!(problems.len() == 1 && problems[0].text == "still full", "{problems:?}");
        assert_eq!([events.resolve("disk", "b"), events.resolve("disk", "a")], [false, true]);
        assert!(events.open_problems().is_empty());
    }

    #[test]
    fn history_keeps_most_recent_events() {
        let events = Events::default();
        for number in 0..MAX_EVENTS + 2 {
            events.record(Severity::Notice, number.to_string());
        }
        let history = events.list();
        assert_eq!(history.len(), MAX_EVENTS);
        assert_eq!(history.first().map(|event| event.text.as_str()), Some("2"));
    }
}

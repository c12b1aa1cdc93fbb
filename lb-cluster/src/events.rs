//! Cluster events observed by this node: logged and retained in a bounded history.

use crate::runtime::time_of_day;
use lb_core::process::{self, Severity};
use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::SystemTime;

/// Maximum number of events in the history.
const KEPT: usize = 256;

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

/// Shared handle to the history of recent cluster events.
#[derive(Clone, Debug, Default)]
pub struct Events {
    kept: Arc<Mutex<VecDeque<Event>>>,
    /// Whether events are only logged at debug level and not recorded.
    quiet: bool,
}

impl Events {
    /// Creates a sink that only logs at debug level, for components whose events would duplicate
    /// the main node's.
    pub(crate) fn quiet() -> Self {
        Self { quiet: true, ..Self::default() }
    }

    /// Logs an event and appends it to the history.
    pub fn tell(&self, severity: Severity, text: String) {
        if self.quiet {
            return tracing::debug!("cluster: {text}");
        }
        #[cfg(test)]
        let told = crate::sim::tell(&text);
        #[cfg(not(test))]
        let told = false;
        if !told {
            process::tell(severity, &format!("cluster: {text}"));
        }
        let mut kept = self.kept.lock().unwrap_or_else(PoisonError::into_inner);
        if kept.len() == KEPT {
            kept.pop_front();
        }
        kept.push_back(Event { at: time_of_day(), severity, text });
    }

    /// Returns the retained events, oldest first.
    pub fn list(&self) -> Vec<Event> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner).iter().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_are_kept() {
        let events = Events::default();
        for number in 0..KEPT + 2 {
            events.tell(Severity::Notice, number.to_string());
        }
        let kept = events.list();
        assert_eq!(kept.len(), KEPT);
        assert_eq!(kept.first().map(|event| event.text.as_str()), Some("2"));
    }
}

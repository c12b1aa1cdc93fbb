//! Logging and metrics for cluster-wide health checks.

use super::Health;
use crate::health::core::HealthEvent;
use crate::state::Ruling;
use lb_core::process::Severity;

impl Health {
    pub(super) fn log_quorum(&self, quorum: bool) {
        let (severity, text) = match quorum {
            true => (Severity::Notice, "health checks are shared: each server is checked by one node."),
            false => (
                Severity::Warning,
                "no quorum: this node checks every server itself and uses its own results.",
            ),
        };
        self.0.events.record(severity, text.to_owned());
    }

    pub(super) fn log_event(&self, incident: HealthEvent) {
        let counts = &self.0.counts.health;
        match incident {
            HealthEvent::Agreed(ruling, failing) => {
                counts.confirmations.inc();
                if ruling == Ruling::Down {
                    counts.latency.observe(failing);
                }
            }
            HealthEvent::RulingChanged(name, was, ruling) => {
                let (severity, text) = match (was, ruling) {
                    (_, Ruling::Disputed) => {
                        counts.disputes.inc();
                        (
                            Severity::Warning,
                            format!(
                                "nodes disagree on the health of server {name}: each uses its own check \
                                 results."
                            ),
                        )
                    }
                    (_, Ruling::Held) => (
                        Severity::Warning,
                        format!(
                            "server {name} is flapping: it is held down until it has been healthy for 10 \
                             check intervals."
                        ),
                    ),
                    (Ruling::Held, _) => (
                        Severity::Notice,
                        format!(
                            "server {name} is no longer held down; the cluster's verdict is {}.",
                            ruling.name()
                        ),
                    ),
                    (Ruling::Disputed, _) => (
                        Severity::Notice,
                        format!("the nodes agree on server {name} again: {}.", ruling.name()),
                    ),
                    // The backend already logs ordinary up and down transitions.
                    _ => return,
                };
                self.0.events.record(severity, text);
            }
            HealthEvent::Trusts(false) => {
                let text = "more than half of the servers that this node checks failed at once: it \
                            distrusts its own checks and leaves them to other nodes.";
                self.0.events.record(Severity::Warning, text.to_owned());
            }
            HealthEvent::Trusts(true) => {
                self.0.events.record(Severity::Notice, "this node trusts its own checks again.".to_owned());
            }
        }
    }

    /// Logs a warning as a cluster event.
    pub(super) fn warn(&self, text: String) {
        self.0.events.record(Severity::Warning, text);
    }
}

//! Logging and metrics for shared health events.

use super::Health;
use crate::health::core::HealthEvent;
use crate::state::Ruling;
use lb_core::process::Severity;

impl Health {
    pub(super) fn log_quorum(&self, quorum: bool) {
        let (severity, text) = match quorum {
            true => (Severity::Notice, "health is shared: each server is checked by one node."),
            false => (
                Severity::Warning,
                "no majority of the nodes is reached: this node checks every server by itself, and goes by what it finds.",
            ),
        };
        self.0.events.tell(severity, text.to_owned());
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
                            format!("nodes see server {name} differently: each goes by its own view."),
                        )
                    }
                    (_, Ruling::Held) => (
                        Severity::Warning,
                        format!(
                            "server {name} turns too often: it is held down until it has been well for 10 intervals."
                        ),
                    ),
                    (Ruling::Held, _) => (
                        Severity::Notice,
                        format!("server {name} is held down no longer: the nodes say {}.", ruling.name()),
                    ),
                    (Ruling::Disputed, _) => (
                        Severity::Notice,
                        format!("the nodes agree on server {name} again: {}.", ruling.name()),
                    ),
                    // The backend already logs ordinary up and down transitions.
                    _ => return,
                };
                self.0.events.tell(severity, text);
            }
            HealthEvent::Trusts(false) => {
                let text = "this node has lost more than half of the servers that it checks at once, distrusts itself, and \
                            leaves them to others.";
                self.0.events.tell(Severity::Warning, text.to_owned());
            }
            HealthEvent::Trusts(true) => {
                self.0.events.tell(Severity::Notice, "this node trusts its own checks again.".to_owned());
            }
        }
    }

    /// Logs a warning as a cluster event.
    pub(super) fn warn(&self, text: String) {
        self.0.events.tell(Severity::Warning, text);
    }
}

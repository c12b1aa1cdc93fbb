//! Fails a request whose rules cannot be evaluated, such as when a regular expression reaches its limit.
//!
//! A fetch, converter or ACL cannot return an error, so it records the failure on the exchange and yields nothing. That
//! result must not decide anything. The failure is therefore taken after each rule, after the selection of a backend
//! and of a server, and before the response is sent. The client gets a 500, or its connection is closed.

use super::Exchange;
use crate::base::http::error_reason::ErrorReason;
use crate::model::log::LEVEL_ERR;
use haproxy_cfg_parser::model::Place;
use lb_wire::clock;
use lb_wire::process::{self, Severity};
use std::fmt::Display;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// The reason why an exchange's rules cannot be evaluated.
#[derive(Debug)]
pub(crate) struct Failure {
    /// The line of the expression or ACL.
    place: Option<Place>,
    reason: String,
}

impl Exchange {
    /// Makes the request fail, because a check on the line `place` could not be completed. An action passes no place,
    /// since its ruleset adds that. The reason is logged, so it must not quote the client's data.
    #[cold]
    pub fn record_failure(&self, place: Option<&Place>, reason: impl Display) {
        self.failure.get_or_init(|| Box::new(Failure { place: place.cloned(), reason: reason.to_string() }));
    }

    /// Returns whether a failure has been recorded, and not taken yet.
    #[inline]
    pub fn has_failure(&self) -> bool {
        self.failure.get().is_some()
    }

    /// Logs, counts and clears the recorded failure. Returns whether there was one, in which case the caller must refuse
    /// the request. `rule` is the line of the rule that has just run.
    #[inline]
    pub(crate) fn take_failure(&mut self, rule: Option<&Place>) -> bool {
        let has_failure = self.has_failure();
        if has_failure {
            self.report_failure(rule);
        }
        has_failure
    }

    #[cold]
    fn report_failure(&mut self, rule: Option<&Place>) {
        let Some(failure) = self.failure.take() else { return };
        self.error_reason = Some(ErrorReason::RuleFailed);
        self.count(|counters| counters.eint.inc());
        self.session.listener.count(|counters| counters.eint.inc());

        let subject = match (rule, failure.place.as_ref()) {
            (Some(rule), Some(acl)) if rule != acl => format!("the rule at {rule} with the ACL at {acl}"),
            (Some(place), _) | (None, Some(place)) => format!("the rule at {place}"),
            (None, None) => "a script".to_owned(),
        };
        let reason = failure.reason;
        self.report(
            LEVEL_ERR,
            format_args!("refused a request, because {subject} could not be evaluated: {reason}."),
        );
    }

    /// Logs what the frontend has done to this request. `event` must not quote the client's data.
    #[cold]
    pub(crate) fn report(&self, level: u8, event: impl Display) {
        if self.is_rehearsal() {
            return;
        }
        let line = format!("Proxy {} {event}", self.frontend.name);
        match &self.frontend.log.logger {
            Some(logger) => logger.send(level, line.as_bytes()),
            None => warn_once_per_second(&line),
        }
    }
}

/// Prints a warning, but not so often that clients could flood standard error.
fn warn_once_per_second(line: &str) {
    static LAST_SECOND: AtomicU64 = AtomicU64::new(u64::MAX);
    let second = clock::millis() / 1000;
    if LAST_SECOND.swap(second, Relaxed) != second {
        process::report(Severity::Warning, line);
    }
}

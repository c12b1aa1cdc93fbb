//! A [`Monitor`] with the evidence for its fault.

use crate::judge::{Cause, Fault, Loss, Monitor};
use std::sync::Arc;

/// A time on the clock of the [`History`](super::History), and its Unix time.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Moment {
    pub(crate) seconds: f64,
    pub(crate) unix_seconds: u64,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Trend {
    pub(super) monitor: Monitor,
    /// The time from which the monitor has suspected a loss.
    since: Option<Moment>,
    /// The latest descriptions of a refusal and of another error, during that time.
    refusal: Option<Arc<str>>,
    error: Option<Arc<str>>,
}

impl Trend {
    /// Updates the evidence after the monitor has received a sample.
    pub(super) fn record(&mut self, refusal: Option<&str>, error: Option<&str>, now: Moment) {
        self.since = self.monitor.suspected_loss().map(|_| self.since.unwrap_or(now));
        if self.monitor.is_clear() {
            self.refusal = None;
            self.error = None;
            return;
        }
        self.refusal = refusal.map(Arc::from).or(self.refusal.take());
        self.error = error.map(Arc::from).or(self.error.take());
    }

    /// Forgets a loss that began after `seconds`.
    pub(super) fn forget_loss_after(&mut self, seconds: f64) {
        if self.since.is_none_or(|since| since.seconds > seconds) {
            self.monitor.forget_loss();
            self.since = None;
        }
    }

    pub(crate) fn fault(&self) -> Option<Fault> {
        self.monitor.fault()
    }

    pub(crate) fn suspected_loss(&self) -> Option<Loss> {
        self.monitor.suspected_loss()
    }

    /// Returns the Unix time at which the loss began.
    pub(crate) fn since(&self) -> Option<u64> {
        self.since.map(|since| since.unix_seconds)
    }

    /// Describes a recent error with the loss's cause. A delay has none.
    pub(crate) fn last_error(&self) -> Option<String> {
        let example = match self.suspected_loss()?.cause {
            Cause::Slow | Cause::Waiting => None,
            Cause::Refused | Cause::FailedHandshake => self.refusal.as_deref(),
            Cause::Failed | Cause::Abandoned => self.error.as_deref().or(self.refusal.as_deref()),
        };
        example.map(str::to_owned)
    }
}

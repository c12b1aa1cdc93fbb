//! Rate-limited warnings about committed changes that this node cannot apply.

use lb_overrides::Key;
use std::time::{Duration, Instant};

/// Minimum interval between warnings.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// Summary of the replicated runtime API changes that this node failed to apply since it last logged a
/// warning about them.
#[derive(Debug, Default)]
pub(super) struct FailureLog {
    last_warning: Option<Instant>,
    count: u64,
    last: String,
}

impl FailureLog {
    /// Records a change that could not be applied.
    pub(super) fn record(&mut self, key: &Key, reason: &str) {
        self.count += 1;
        self.last = format!("{key}: {}", reason.trim_end_matches('.'));
    }

    /// Returns when the next warning is due, or `None` if no failure is pending.
    pub(super) fn due(&self) -> Option<Instant> {
        if self.count == 0 {
            return None;
        }
        match self.last_warning {
            Some(warned_at) => Some(warned_at + WARNING_INTERVAL),
            None => Some(Instant::now()),
        }
    }

    /// Returns the warning if one is due, and resets the summary.
    pub(super) fn take_warning(&mut self) -> Option<String> {
        if self.due()? > Instant::now() {
            return None;
        }
        self.last_warning = Some(Instant::now());
        let count = std::mem::take(&mut self.count);
        let last = std::mem::take(&mut self.last);
        Some(match count {
            1 => format!("a replicated change was not applied on this node: {last}."),
            _ => format!("{count} replicated changes were not applied on this node; the latest: {last}."),
        })
    }
}

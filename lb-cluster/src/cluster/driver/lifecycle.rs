//! Tracks a node's progress towards its exit.

use crate::runtime::now;
use std::time::Instant;

#[derive(Clone, Copy)]
pub(super) struct Lifecycle {
    is_ineligible: bool,
    retiring_since: Option<Instant>,
    stopping_since: Option<Instant>,
}

impl Lifecycle {
    pub(super) fn new(is_witness: bool) -> Self {
        Self { is_ineligible: is_witness, retiring_since: None, stopping_since: None }
    }

    /// Records the command to give up the VIPs permanently. Returns false if it is a repetition.
    pub(super) fn retire(&mut self) -> bool {
        let is_first = self.retiring_since.is_none();
        self.retiring_since.get_or_insert_with(now);
        is_first
    }

    /// Records that the VIPs may be released.
    pub(super) fn complete_retirement(&mut self) {
        self.is_ineligible = true;
    }

    pub(super) fn stop(&mut self) {
        self.stopping_since = Some(now());
    }

    /// Returns whether this node must never hold the VIPs, because it is a witness or has given them up permanently.
    pub(super) fn is_ineligible(&self) -> bool {
        self.is_ineligible
    }

    pub(super) fn retiring_since(&self) -> Option<Instant> {
        self.retiring_since
    }

    pub(super) fn stopping_since(&self) -> Option<Instant> {
        self.stopping_since
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.stopping_since.is_some()
    }

    /// Returns whether this node is retiring or stopping.
    pub(super) fn is_ending(&self) -> bool {
        self.retiring_since.is_some() || self.is_stopping()
    }
}

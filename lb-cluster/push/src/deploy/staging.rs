//! Staging area for pushed configurations. Only one push is validated at a time, so that two pushes
//! cannot change the nodes concurrently.
//!
//! The area also has this node's results for the version on *trial*, the period before a version is accepted or rolled
//! back. They include the state of the servers and traffic before its installation, with which the trial compares.

use super::overrides::VersionLoad;
use crate::messages::config::{CheckResult, ConfigResponse, Digest, PushId, TrialFailure};
use crate::trial::traffic::{Assessment, Baseline};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Time without a request from the initiating node after which its push is considered abandoned.
const RESERVATION_TIMEOUT: Duration = Duration::from_secs(20);
/// Number of contents that are cached in memory while peers download them in chunks.
const MAX_CACHED_CONFIGS: usize = 2;

/// A content that peers download.
pub type Text = Arc<Vec<u8>>;

/// Configuration submitted to this node for validation.
#[derive(Clone, Debug)]
pub(crate) struct Candidate {
    pub(crate) push: PushId,
    /// Name of the node from which to fetch the configuration file's content.
    pub(crate) from: String,
    pub(crate) digest: Digest,
}

/// The push that currently occupies the staging area.
#[derive(Debug)]
struct Reservation {
    candidate: Candidate,
    last_polled: Instant,
    is_validation_started: bool,
    result: Option<CheckResult>,
}

/// The last version whose trial a node has rolled back. Nodes exchange this type with postcard.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct RestoreNotes {
    pub(crate) version: u64,
    /// What the rollback has discarded, one note per line.
    pub(crate) notes: String,
}

/// Cached configurations, the push being validated, and the results of recent installs.
#[derive(Debug, Default)]
pub(crate) struct StagingArea {
    reservation: Option<Reservation>,
    cached_configs: Vec<(Digest, Text)>,
    /// Version of the configuration that this node is running.
    pub(crate) version: u64,
    /// Highest version that had been accepted or rolled back when `version` was last read from the disk. This node has
    /// no trial installation of such a version in progress, so it can confirm a rollback.
    pub(crate) last_finished_trial: u64,
    pub(crate) restored: RestoreNotes,
    /// The TLS files whose runtime edits have ended since the last version began to load.
    pub(super) ended_tls_edits: BTreeSet<String>,
    /// The number of the last version on trial, and what its traffic has shown.
    pub(crate) assessment: (u64, Assessment),
    pub(crate) results: InstallResults,
}

/// This node's results for recent versions. A new worker inherits them as JSON, so rename no field.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct InstallResults {
    /// Version that is being loaded.
    pub(crate) loading: Option<u64>,
    /// Whether the version that is being loaded is already accepted, because this node has missed its trial.
    pub(crate) is_catching_up: bool,
    /// How the pending load must treat runtime edits of ACLs and maps. The proxy takes this value when it loads.
    pub(crate) load: Option<VersionLoad>,
    /// Version for which this node has restarted, until it has rejoined the cluster.
    pub(crate) restarted_for: Option<u64>,
    /// The current back-off between attempts to install the accepted version. It is kept here because an attempt can
    /// replace the worker.
    pub(super) retry_delay: Duration,
    /// Version number of a pushed configuration that this node failed to load, with the error message.
    pub(crate) failed: Option<(u64, String)>,
    /// The first error within the message in `failed`, as a short summary.
    pub(super) cause: Option<String>,
    /// Version whose trial failed on this node while there was no quorum to roll it back, with the reason.
    pub(crate) abandoned: Option<(u64, String)>,
    /// The servers and the traffic just before the last installation of a version on trial.
    pub(crate) baseline: Option<Baseline>,
    /// The number of the last installed version, and its messages about local edits that were kept or discarded.
    pub(crate) notes: (u64, Vec<String>),
    /// Version whose trial has failed because of this node's traffic or by an operator's command, with the reason.
    pub(crate) rejected: Option<(u64, TrialFailure)>,
    /// The files that were stored without a quorum, and that the other nodes have yet to get.
    pub(super) stored_alone: BTreeSet<String>,
}

impl StagingArea {
    /// Registers the pushed configuration `candidate` for validation. If it is already registered, returns
    /// the progress of its validation.
    pub(crate) fn submit(&mut self, candidate: Candidate, now: Instant) -> ConfigResponse {
        match &mut self.reservation {
            Some(reservation) if reservation.candidate.push == candidate.push => {
                reservation.last_polled = now;
                reservation.result.clone().map_or(ConfigResponse::Wait, ConfigResponse::Checked)
            }
            Some(reservation)
                if now.saturating_duration_since(reservation.last_polled) < RESERVATION_TIMEOUT =>
            {
                ConfigResponse::Busy
            }
            _ => {
                self.reservation = Some(Reservation {
                    candidate,
                    last_polled: now,
                    is_validation_started: false,
                    result: None,
                });
                ConfigResponse::Wait
            }
        }
    }

    /// Returns the pushed configuration that awaits validation. Each one is returned only once.
    pub(super) fn next(&mut self) -> Option<Candidate> {
        let reservation =
            self.reservation.as_mut().filter(|reservation| !reservation.is_validation_started)?;
        reservation.is_validation_started = true;
        Some(reservation.candidate.clone())
    }

    /// Stores the validation result for the initiating node to poll.
    pub(super) fn set_result(&mut self, push: PushId, checked: CheckResult) {
        if let Some(reservation) =
            self.reservation.as_mut().filter(|reservation| reservation.candidate.push == push)
        {
            reservation.result = Some(checked);
        }
    }

    /// Discards the pushed configuration `push` if it occupies the staging area, so that another push can
    /// be validated.
    pub(crate) fn withdraw(&mut self, push: PushId) {
        self.reservation.take_if(|reservation| reservation.candidate.push == push);
    }

    pub(crate) fn text(&self, digest: &Digest) -> Option<Text> {
        self.cached_configs.iter().find(|(cached, _)| cached == digest).map(|(_, text)| Arc::clone(text))
    }

    /// Caches a configuration, evicting the oldest one if the cache is full.
    pub(crate) fn cache(&mut self, digest: Digest, text: Text) {
        self.cached_configs.retain(|(cached, _)| *cached != digest);
        if self.cached_configs.len() == MAX_CACHED_CONFIGS {
            self.cached_configs.remove(0);
        }
        self.cached_configs.push((digest, text));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::NodeId;

    fn candidate(number: u64) -> Candidate {
        let digest = Digest::of(&number.to_le_bytes());
        Candidate { push: (NodeId(1), number), from: "lb1".into(), digest }
    }

    #[test]
    fn one_push_at_a_time_is_checked() {
        let mut staging = StagingArea::default();
        let now = Instant::now();
        assert_eq!(staging.submit(candidate(1), now), ConfigResponse::Wait);
        assert_eq!(staging.submit(candidate(2), now), ConfigResponse::Busy);
        assert_eq!(staging.next().map(|next| next.push.1), Some(1));
        assert!(staging.next().is_none());
        staging.set_result((NodeId(1), 2), CheckResult::default());
        assert_eq!(staging.submit(candidate(1), now), ConfigResponse::Wait);
        staging.set_result((NodeId(1), 1), CheckResult::default());
        assert_eq!(staging.submit(candidate(1), now), ConfigResponse::Checked(CheckResult::default()));
        staging.withdraw((NodeId(1), 2));
        assert_eq!(staging.submit(candidate(2), now), ConfigResponse::Busy);
        staging.withdraw((NodeId(1), 1));
        assert_eq!(staging.submit(candidate(2), now), ConfigResponse::Wait);
        // Push 2 has been abandoned: its sender has not polled for `RESERVATION_TIMEOUT`. Push 3 may
        // therefore start.
        assert_eq!(staging.submit(candidate(3), now + RESERVATION_TIMEOUT), ConfigResponse::Wait);
    }

    #[test]
    fn cache_keeps_two_configurations() {
        let mut staging = StagingArea::default();
        let digests = [b"a", b"b", b"c"].map(|text| Digest::of(text));
        for digest in &digests {
            staging.cache(digest.clone(), Text::default());
            staging.cache(digest.clone(), Text::default());
        }
        assert_eq!(digests.map(|digest| staging.text(&digest).is_some()), [false, true, true]);
    }
}

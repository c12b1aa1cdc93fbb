//! The replicated state machine: VIP holder, runtime API changes and server health verdicts.
//!
//! It is deterministic and performs no I/O, so the same log entries produce the same state on every
//! node.

mod feature_level;
mod files;
mod health;
mod journal;
mod member;
mod overrides;
mod proposal;
mod records;
mod requests;

pub use feature_level::FeatureLevel;
pub use files::{Difference, Files, How, Sections};
pub use health::{Finding, Found, MAX_VERDICTS, Ruling, TargetId, Verdict, Verdicts};
pub use journal::{Entry, Journal};
use lb_overrides::Table;
pub use member::{KeyHash, Pinned};
pub use member::{Member, NodeId};
pub(crate) use overrides::{Overrides, Updated};
pub use overrides::{Part, Submission};
pub use proposal::Batch;
pub use proposal::{ChangeRecord, Proposal, RequestId, describe};
pub use records::{Fingerprints, Record};
use requests::Requests;

use serde::{Deserialize, Serialize};
use std::collections::VecDeque;

/// Payload of one Raft log entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Decision {
    /// A runtime API change for the journal of lb 0.8.
    Change(Box<Proposal>),
    /// The leader acquired the VIPs.
    Acquired(LeaseTerm),
    /// The holder released the VIPs.
    Released(LeaseTerm),
    /// The holder is about to hand the VIPs to a preferred node.
    Yielded(LeaseTerm),
    /// Fingerprints of one node's configuration sections, or a cluster-wide record in that form.
    Sections(Sections),
    /// New cluster-wide decisions on the health of backend servers.
    Health(Vec<Finding>),
    /// Several changes for that journal.
    Batch(Box<Batch>),
    /// A part of an update of the table of overrides.
    Overrides(Box<Part>),
}

/// A node's period as VIP holder, identified by its Raft term.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseTerm {
    /// Node that holds the VIPs.
    pub node: NodeId,
    /// Raft term in which the node is the leader and holds the VIPs.
    pub term: u64,
}

/// Result of applying a log entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// The entry was applied.
    Done,
    /// The entry was rejected on every node, for the given reason.
    Refused(String),
    /// The update was rejected, because another one has changed the same server, backend or version number.
    Conflict,
}

/// State replicated on all nodes through the Raft log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct State {
    holder: Option<LeaseTerm>,
    /// The most recent holder, even if it has released the VIPs.
    last: Option<LeaseTerm>,
    /// Number of handovers to a preferred node.
    #[serde(rename = "yields")]
    preemptions: u32,
    journal: Journal,
    requests: Requests,
    /// Audit history of recent runtime API changes.
    #[serde(rename = "told")]
    history: VecDeque<ChangeRecord>,
    /// Hashes of each node's configuration sections. The `records` module also stores cluster-wide records here.
    files: Files,
    health: Verdicts,
    /// `None` until the first update, so that lb 0.8 can read the snapshots.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        deserialize_with = "overrides::deserialize_trailing"
    )]
    overrides: Option<Overrides>,
}

/// Maximum number of changes in the audit history.
const MAX_HISTORY: usize = 256;

impl State {
    /// Applies the log entry at `index`.
    pub fn apply(&mut self, index: u64, decision: &Decision) -> Outcome {
        match decision {
            Decision::Change(proposal) => self.apply_changes(index, std::slice::from_ref(&**proposal)),
            Decision::Batch(batch) => self.apply_changes(index, &batch.proposals()),
            Decision::Overrides(part) => {
                // Without a membership, the first sender is the only member.
                let overrides = self.overrides.clone().unwrap_or_else(|| self.begin_update(&[part.id.node]));
                self.finish_update(overrides.apply(index, part))
            }
            Decision::Sections(sections) => {
                self.files.insert(sections);
                Outcome::Done
            }
            Decision::Acquired(lease_term) => self.acquire(*lease_term),
            Decision::Released(lease_term) => {
                if self.holder == Some(*lease_term) {
                    self.holder = None;
                }
                Outcome::Done
            }
            Decision::Yielded(_) => {
                self.preemptions = self.preemptions.saturating_add(1);
                Outcome::Done
            }
            Decision::Health(findings) => self.health.apply(findings),
        }
    }

    /// Applies the changes of one request. A duplicate request returns its original outcome.
    fn apply_changes(&mut self, index: u64, proposals: &[Proposal]) -> Outcome {
        let Some(proposal) = proposals.first() else { return Outcome::Done };
        if let Some((_, outcome)) = self.requests.known(proposal.id) {
            return outcome.clone();
        }
        if self.requests.is_over(proposal.id) {
            return Outcome::Refused("This request has already completed.".to_owned());
        }

        let outcome = match self.overrides {
            Some(_) => {
                Outcome::Refused("The cluster has just completed its upgrade, repeat the command.".to_owned())
            }
            None => self.journal.record_all(index, proposals),
        };
        self.requests.note(index, proposal.id, proposal.floor, &outcome);
        if outcome != Outcome::Done {
            return outcome;
        }

        for Proposal { id, by, at, change, .. } in proposals {
            self.audit(ChangeRecord { at: *at, node: id.node, by: by.clone(), what: describe(change) });
        }
        outcome
    }

    fn audit(&mut self, record: ChangeRecord) {
        if self.history.len() == MAX_HISTORY {
            self.history.pop_front();
        }
        self.history.push_back(record);
    }

    /// Returns a copy of the overrides for the nodes that have proxies, to which an update can be applied without a lock.
    pub(crate) fn begin_update(&self, members: &[NodeId]) -> Overrides {
        let mut overrides = self.overrides.clone().unwrap_or_default();
        overrides.set_members(members);
        overrides
    }

    pub(crate) fn finish_update(&mut self, Updated { overrides, outcome, done }: Updated) -> Outcome {
        self.overrides = Some(overrides);
        let Some((node, Submission { update, by, descriptions, ends_journal })) = done else {
            return outcome;
        };
        for what in descriptions {
            self.audit(ChangeRecord { at: update.now, node, by: by.clone(), what });
        }
        if ends_journal {
            self.journal = Journal::default();
        }
        outcome
    }

    /// Follows a change of the nodes that have proxies.
    pub(crate) fn set_members(&mut self, members: &[NodeId]) {
        if let Some(overrides) = &mut self.overrides {
            overrides.set_members(members);
        }
    }

    /// Returns the table of overrides, unless the cluster has yet to update it for the first time.
    pub fn overrides(&self) -> Option<&Table> {
        self.overrides.as_ref().map(|overrides| &overrides.table)
    }

    /// Returns the number of stored commands, and their size in bytes.
    pub fn stored_changes(&self) -> (usize, usize) {
        let (count, size) = self.journal.size();
        self.overrides().map_or((count, size), |table| (count + table.count(), size + table.size()))
    }

    /// Returns the log index of the last update of the table or the journal.
    pub fn last_change_index(&self) -> u64 {
        self.overrides.as_ref().map_or(0, |overrides| overrides.last_index).max(self.journal.last_index())
    }

    /// Records a new VIP holder. Terms must increase, so a late entry from an old leader is
    /// rejected.
    fn acquire(&mut self, lease_term: LeaseTerm) -> Outcome {
        match self.last {
            Some(last) if last == lease_term && self.holder == Some(lease_term) => Outcome::Done,
            Some(last) if lease_term.term <= last.term => Outcome::Refused(format!(
                "Node {} already held the VIPs in term {}; term {} is stale.",
                last.node, last.term, lease_term.term
            )),
            _ => {
                self.holder = Some(lease_term);
                self.last = Some(lease_term);
                Outcome::Done
            }
        }
    }

    /// Returns the recorded VIP holder. A crashed holder stays recorded until another node acquires
    /// the VIPs.
    pub(crate) fn holder(&self) -> Option<LeaseTerm> {
        self.holder
    }

    /// Returns whether any node has acquired the VIPs since the cluster was created.
    pub fn has_had_holder(&self) -> bool {
        self.last.is_some()
    }

    /// Returns the node that holds the VIPs or held them last.
    pub fn last_holder(&self) -> Option<NodeId> {
        self.last.map(|lease| lease.node)
    }

    /// Returns the number of VIP handovers to a preferred node.
    pub(crate) fn preemptions(&self) -> u32 {
        self.preemptions
    }

    /// Returns the configuration fingerprints of all nodes as stored, with the cluster-wide records among them.
    pub fn files(&self) -> &Files {
        &self.files
    }

    /// Returns the health state that the cluster has agreed on for each backend server.
    pub fn health(&self) -> &Verdicts {
        &self.health
    }

    /// Iterates over the audit history of recent changes, oldest first.
    pub fn audit_history(&self) -> impl Iterator<Item = &ChangeRecord> {
        self.history.iter()
    }

    /// Returns the journal of lb 0.8. It is empty once its changes are in the table.
    pub fn changes(&self) -> &Journal {
        &self.journal
    }
}

#[cfg(test)]
mod tests;

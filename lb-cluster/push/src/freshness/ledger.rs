//! Decides whether this node's files are older than a peer's, however they reached the nodes. No I/O.
//!
//! A difference alone proves nothing, because files may differ per node on purpose. Modification times are no proof
//! either. Each node therefore keeps a *ledger* that counts the changes of each section and pattern file. That count is
//! the section's *generation*. A section *lags* if a peer has other content in a later generation.
//!
//! For example, lb1 and lb2 have `backend web` in generation 3. The operator edits it on lb1, which moves to generation
//! 4, so the section lags on lb2. The lag ends, and lb2 adopts generation 4, when the contents become equal, when the
//! section is edited on lb2 too, or when the difference is accepted as intended. Such a difference is a *variant*.
//!
//! If lb2 has *missed* the change, because it was down or cut off, it is outdated and ranks below the other nodes. If
//! it was notified at once, the operator may still be copying the file to the nodes, or may mean it for lb1 alone. Then
//! the lag only keeps the VIPs from leaving a node that has the change, and only for [`ROLLOUT_TIME`].
//!
//! After that time, the lag becomes a variant if at most one peer has made the change, or if lb2 does not have the section
//! at all. Otherwise the change was meant for all nodes, and counts as missed. Time alone never makes a variant of a
//! certificate, CA or CRL that the nodes shared, because a renewal often reaches only one node.

use crate::state::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// Time in which a change that is meant for all nodes is expected to reach them.
const ROLLOUT_TIME: Duration = Duration::from_secs(600);
/// Time after which a missed change is accepted as intended, if the section already differed between the nodes.
const MAX_UNCERTAIN_LAG: Duration = Duration::from_secs(86_400);
/// Maximum number of sections that this node lacks, because it has removed them or only peers have them.
const MAX_ABSENT_SECTIONS: usize = 1024;
const MAX_FORMER_HASHES: usize = 8;
/// The hash of a section that a node does not have.
const ABSENT: u64 = 0;
/// The prefixes of the names of certificates, CAs and CRLs, from lb-tls's `FileCopy::key`.
const RENEWABLE_KINDS: [&str; 3] = ["certificate ", "authorities ", "revoked "];

/// The hash of each section and pattern file, by name.
pub(super) type Hashes = BTreeMap<String, u64>;
/// The state that a node reports for each of its configuration sections.
pub(super) type SectionStates = BTreeMap<String, SectionState>;

/// Why a node has loaded its files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    Start,
    Reload,
    /// The node has installed a version that the cluster accepted earlier, and that a peer may have edited since.
    CatchUp,
}

/// The content and generation of one section. Nodes exchange it with postcard, so it cannot gain fields.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct SectionState {
    hash: u64,
    generation: u64,
    /// The hashes of the most recent earlier contents.
    former: Vec<u64>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Section {
    #[serde(rename = "edition")]
    state: SectionState,
    /// Whether the content has changed since it was last compared with a peer's.
    is_edited: bool,
    /// The hashes of the peers whose content differs on purpose.
    variants: BTreeMap<NodeId, u64>,
    lag: Option<Lag>,
}

/// The evidence that peers have a later change to a section.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Lag {
    /// The highest generation among those peers.
    generation: u64,
    /// The hashes of the peers that have a later generation.
    ahead: BTreeMap<NodeId, u64>,
    /// Whether this node was down or cut off during the change.
    is_missed: bool,
    /// The time from which the age of the lag is measured. It starts again when the node restarts.
    #[serde(skip)]
    noticed: Option<Instant>,
}

/// This node's record of its sections. It is stored as JSON, so rename no field.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Ledger {
    sections: BTreeMap<String, Section>,
    /// Whether any peer has ever responded to this node's ledger.
    has_met_peer: bool,
    /// Increases whenever the result of [`Self::section_states`] changes in a way that matters to a peer.
    #[serde(skip)]
    pub(super) revision: u64,
}

/// Summary of the sections that lag.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct LagSummary {
    pub(super) sections: Vec<String>,
    pub(super) ahead: BTreeSet<NodeId>,
    pub(super) is_missed: bool,
    /// Whether a reload without a change would accept all the differences.
    pub(super) is_acceptable: bool,
}

impl LagSummary {
    /// Returns whether this node ranks below current ones. `last_holder` returns the node that holds the VIPs or held
    /// them last.
    pub(super) fn is_outdated(&self, last_holder: impl FnOnce() -> Option<NodeId>) -> bool {
        if self.is_missed {
            return true;
        }
        !self.ahead.is_empty() && last_holder().is_some_and(|holder| self.ahead.contains(&holder))
    }
}

impl Ledger {
    /// Records the sections that this node has loaded. Returns whether any has changed.
    pub(super) fn load(&mut self, hashes: &Hashes, cause: Cause) -> bool {
        let is_first = self.sections.is_empty();
        for name in hashes.keys() {
            self.sections.entry(name.clone()).or_default();
        }

        let mut has_changed = false;
        for (name, section) in &mut self.sections {
            let hash = hashes.get(name).copied().unwrap_or(ABSENT);
            if hash != section.state.hash {
                // The first load and a late installation are not new changes. Generation 0 puts them ahead of no peer.
                let is_new = !is_first && cause != Cause::CatchUp;
                let generation = if is_new { section.state.generation.saturating_add(1) } else { 0 };
                section.replace(hash, generation);
                has_changed = true;
            }
        }

        // By reloading unchanged files, the operator confirms that the differences are intended.
        if !has_changed && cause == Cause::Reload {
            for section in self.sections.values_mut().filter(|section| section.is_acceptable()) {
                section.accept_as_intended();
            }
        }

        self.limit_absent_sections();
        self.revision += 1;
        has_changed
    }

    fn limit_absent_sections(&mut self) {
        let absent = self.sections.iter().filter(|(_, section)| section.state.hash == ABSENT);
        let excess: Vec<String> = absent.skip(MAX_ABSENT_SECTIONS).map(|(name, _)| name.clone()).collect();
        for name in excess {
            self.sections.remove(&name);
        }
    }

    pub(super) fn section_states(&self) -> SectionStates {
        self.sections.iter().map(|(name, section)| (name.clone(), section.state.clone())).collect()
    }

    /// Compares with the sections of `peer`. `is_timely` means that the peer's files have just changed, and that this
    /// node was reachable then.
    pub(super) fn compare(&mut self, peer: NodeId, section_states: &SectionStates, is_timely: bool) {
        let mut absent = self.sections.values().filter(|section| section.state.hash == ABSENT).count();
        for (name, peer_state) in section_states {
            if !self.sections.contains_key(name) && absent < MAX_ABSENT_SECTIONS {
                absent += 1;
                // On a new node, the absence of a section is its initial content, which counts as an edit and not a
                // lag.
                self.sections
                    .insert(name.clone(), Section { is_edited: !self.has_met_peer, ..Section::default() });
            }
            if let Some(section) = self.sections.get_mut(name) {
                let before = section.state.generation;
                section.compare(peer, peer_state, is_timely);
                if section.state.generation != before {
                    self.revision += 1;
                }
            }
        }
    }

    /// Ends a round in which this node has tried to reach all its `peers`, and forgets the other nodes. Returns whether
    /// anything has changed.
    pub(super) fn end_round(&mut self, peers: &BTreeSet<NodeId>, has_response: bool) -> bool {
        let mut has_changed = false;
        if has_response && !self.has_met_peer {
            self.has_met_peer = true;
            has_changed = true;
        }

        for section in self.sections.values_mut() {
            if has_response && section.is_edited {
                section.is_edited = false;
                has_changed = true;
            }
            section.variants.retain(|node, _| peers.contains(node));

            let Some(lag) = &mut section.lag else { continue };
            lag.ahead.retain(|node, _| peers.contains(node));
            if lag.ahead.is_empty() {
                section.lag = None;
                has_changed = true;
            }
        }
        has_changed
    }

    /// Accepts the differences that have lasted long enough to be intended. Returns whether anything has changed.
    pub(super) fn expire(&mut self, now: Instant) -> bool {
        let mut has_changed = false;
        for (name, section) in &mut self.sections {
            let is_acceptable = section.is_acceptable();
            if is_acceptable && section.lacks_renewal(name) {
                continue;
            }
            let Some(lag) = &mut section.lag else { continue };
            let noticed = *lag.noticed.get_or_insert(now);
            let age = now.saturating_duration_since(noticed);
            let limit = if lag.is_missed { MAX_UNCERTAIN_LAG } else { ROLLOUT_TIME };
            if age < limit {
                continue;
            }

            if is_acceptable {
                section.accept_as_intended();
                self.revision += 1;
                has_changed = true;
            } else if !lag.is_missed {
                // The change was meant for all nodes and has not arrived in time, so this node is now outdated.
                lag.is_missed = true;
                has_changed = true;
            }
        }
        has_changed
    }

    pub(super) fn lag_summary(&self) -> LagSummary {
        let mut lag_summary = LagSummary { is_acceptable: true, ..LagSummary::default() };
        for (name, section) in &self.sections {
            let Some(lag) = &section.lag else { continue };
            lag_summary.sections.push(name.clone());
            lag_summary.ahead.extend(lag.ahead.keys().copied());
            lag_summary.is_missed |= lag.is_missed;
            lag_summary.is_acceptable &= section.is_acceptable();
        }
        lag_summary
    }
}

impl Section {
    fn replace(&mut self, hash: u64, generation: u64) {
        let SectionState { hash: replaced, mut former, .. } = std::mem::take(&mut self.state);
        former.insert(0, replaced);
        former.retain(|known| ![hash, ABSENT].contains(known));
        former.truncate(MAX_FORMER_HASHES);
        self.state = SectionState { hash, generation, former };
        self.is_edited = true;
        // Keep the lag for now. The next comparison with the peers shows whether this edit includes their change.
        if let Some(lag) = &mut self.lag {
            lag.ahead.clear();
            lag.noticed = None;
        }
    }

    /// Updates this section's generation, variants and lag from the state that `peer` reports.
    fn compare(&mut self, peer: NodeId, peer_state: &SectionState, is_timely: bool) {
        let own = &mut self.state;
        let is_equal = own.hash == peer_state.hash;
        let is_variant =
            self.variants.get(&peer).is_some_and(|known| *known == peer_state.hash || own.hash == ABSENT);
        // A recent local edit is assumed to include all of the peer's changes, even if the peer has counted more of
        // them. The exception is an edit whose result is a content that the peer has already replaced.
        let has_caught_up = self.is_edited && !peer_state.former.contains(&own.hash);
        if is_equal || is_variant || has_caught_up {
            own.generation = own.generation.max(peer_state.generation);
        }

        // Different contents in the same generation are an intended difference.
        if is_equal {
            self.variants.remove(&peer);
        } else if own.generation == peer_state.generation {
            self.variants.insert(peer, peer_state.hash);
        }

        // Record the lag behind a peer with a later generation. The lag ends once this node has reached that
        // generation.
        if peer_state.generation > own.generation {
            let lag = self.lag.get_or_insert_default();
            // A late report of a generation that was already known in time does not make the change missed.
            lag.is_missed |= !is_timely && peer_state.generation > lag.generation;
            lag.generation = lag.generation.max(peer_state.generation);
            lag.ahead.insert(peer, peer_state.hash);
        } else if let Some(lag) = &mut self.lag {
            lag.ahead.remove(&peer);
        }
        let generation = own.generation;
        self.lag.take_if(|lag| lag.generation <= generation);
    }

    /// Returns whether this section, called `name`, is a TLS file that a peer had too and has replaced.
    fn lacks_renewal(&self, name: &str) -> bool {
        let Some(lag) = &self.lag else { return false };
        self.state.hash != ABSENT
            && RENEWABLE_KINDS.iter().any(|kind| name.starts_with(kind))
            && lag.ahead.keys().any(|peer| !self.variants.contains_key(peer))
    }

    /// Returns whether the lag could be an intended difference.
    fn is_acceptable(&self) -> bool {
        let Some(lag) = &self.lag else { return true };
        if self.state.hash == ABSENT {
            return true;
        }

        // Count the peers that had this node's content and have replaced it. A change is presumably meant for all nodes
        // if it was made in this node's absence, or on several peers.
        let changed_peers = lag.ahead.keys().filter(|peer| !self.variants.contains_key(*peer)).count();
        if lag.is_missed { changed_peers == 0 } else { changed_peers <= 1 }
    }

    /// Treats the difference from the peers that are ahead as intended.
    fn accept_as_intended(&mut self) {
        if let Some(lag) = self.lag.take() {
            self.state.generation = self.state.generation.max(lag.generation);
            self.variants.extend(lag.ahead);
        }
    }
}

#[cfg(test)]
mod tests;

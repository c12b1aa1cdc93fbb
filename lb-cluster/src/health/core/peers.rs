//! Per-peer state for cluster-wide health checks: liveness, server lists and queued messages.
//!
//! Nodes exchange [`Frame`]s. Each has the sender's status, with a digest of its list of checked servers (*targets*). A
//! peer whose copy has another digest requests the list. A frame also carries [`Note`]s: check results (`View`), and
//! requests to confirm a failure (`Doubt`).

use super::{Core, MAX_TARGETS, digest};
use crate::health::target::Outputs;
use crate::messages::health::{Frame, Note};
use crate::state::{NodeId, Ruling, TargetId};
use lb_proxy::model::check::Wake;
use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

/// Time without contact after which a peer is no longer assigned servers to check.
const PEER_TIMEOUT: Duration = Duration::from_millis(1000);
/// Raft traffic shows that a peer is alive, but only for this long after the peer's last health check
/// message.
const MAX_RAFT_ONLY_CONTACT: Duration = Duration::from_millis(3000);
/// Maximum number of messages queued per peer. The oldest are dropped first.
const MAX_NOTES: usize = 65_536;
/// Maximum number of messages per frame.
const NOTES_PER_FRAME: usize = 4096;

/// State that this node keeps about one peer for cluster-wide health checks.
#[derive(Debug, Default)]
pub(super) struct Peer {
    last_received: Option<Duration>,
    /// Time of the last Raft contact with the peer.
    last_raft_contact: Duration,
    /// Status that this node last sent to the peer: whether this node trusts its own health checks, and the
    /// digest of its server list.
    last_sent: Option<(bool, u64)>,
    /// Whether the peer trusts its own health checks.
    pub(super) fit: bool,
    /// Digest of the peer's current server list, as it last reported.
    digest: u64,
    /// Digest of `targets`, the local copy of the peer's server list.
    targets_digest: u64,
    pub(super) targets: BTreeSet<TargetId>,
    /// Whether the peer has requested this node's server list.
    wants_targets: bool,
    outbox: VecDeque<Note>,
}

impl Peer {
    pub(super) fn is_present(&self, now: Duration) -> bool {
        let Some(received) = self.last_received else { return false };
        let raft_contact = self.last_raft_contact.min(received + MAX_RAFT_ONLY_CONTACT);
        now < received.max(raft_contact) + PEER_TIMEOUT
    }

    /// Returns whether this node has received a list of the peer's servers, or the peer has none.
    pub(super) fn has_list(&self) -> bool {
        !self.targets.is_empty() || self.targets_digest == self.digest
    }
}

impl Core {
    /// Updates this node's view of the cluster. `others` lists the peers that run health checks, and `leads`
    /// is true if this node is the Raft leader.
    pub(crate) fn update_membership(
        &mut self,
        me: NodeId,
        others: impl IntoIterator<Item = NodeId>,
        quorum: bool,
        leads: bool,
    ) {
        self.me = me;
        self.quorum = quorum;
        self.is_leader = leads;

        let others: BTreeSet<_> = others.into_iter().collect();
        let removed: Vec<_> = self.peers.keys().filter(|node| !others.contains(node)).copied().collect();
        for node in removed {
            self.peers.remove(&node);
            self.forget(node);
        }
        for node in others {
            self.peers.entry(node).or_default();
        }
    }

    /// Returns whether the last server list of any peer contains `id`.
    pub(crate) fn is_listed_by_a_peer(&self, id: TargetId) -> bool {
        self.peers.values().any(|peer| peer.targets.contains(&id))
    }

    /// Returns whether a peer may check `id`. That is unknown until the first server list arrives after a start.
    pub(crate) fn may_be_checked_by_a_peer(&self, id: TargetId) -> bool {
        !self.has_received_list || self.is_listed_by_a_peer(id)
    }

    /// Returns whether the current server list of a reachable peer lacks `id`.
    pub(crate) fn is_missing_on_a_peer(&self, id: TargetId, now: Duration) -> bool {
        let lacks = |peer: &Peer| peer.targets_digest == peer.digest && !peer.targets.contains(&id);
        self.peers.values().any(|peer| peer.is_present(now) && lacks(peer))
    }

    /// Discards the health check results reported by peers that have timed out.
    pub(super) fn expire_peers(&mut self, now: Duration) {
        let mut expired = Vec::new();
        for (node, peer) in &mut self.peers {
            if peer.last_received.is_some() && !peer.is_present(now) {
                peer.last_received = None;
                expired.push(*node);
            }
        }
        for node in expired {
            self.forget(node);
        }
    }

    /// Discards the health check results of `node`, a peer that is no longer reachable. Immediately
    /// rechecks the servers that it reported as failing and those that the cluster does not consider up.
    fn forget(&mut self, node: NodeId) {
        for (id, target) in &mut self.targets {
            let was_failing = target.forget(node);
            if was_failing || target.ruling() != Ruling::Up {
                self.wakes.push((*id, Wake::Now));
            }
        }
    }

    /// Queues the wake-ups in `out`, and queues each message for those of its recipients that check the same server.
    pub(super) fn deliver(&mut self, out: Outputs) {
        self.wakes.extend(out.wakes);
        for (to, note) in out.notes {
            for (node, peer) in &mut self.peers {
                if to.is_none_or(|to| to == *node) && peer.targets.contains(&note.target()) {
                    if peer.outbox.len() == MAX_NOTES {
                        peer.outbox.pop_front();
                    }
                    peer.outbox.push_back(note.clone());
                    self.has_work = true;
                }
            }
        }
    }

    /// Records Raft contact with `node`, which shows that it is alive.
    pub(crate) fn record_raft_contact(&mut self, node: NodeId, now: Duration) {
        self.update_contact(now);
        self.contact.last_raft_contact = now;
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.last_raft_contact = now;
        }
    }

    /// Returns the idle time after which to send `node` a health check keepalive. The time is longer if
    /// there was recent Raft traffic with `node`, because that already shows that it is alive.
    pub(crate) fn keepalive_interval(&self, node: NodeId, now: Duration) -> Duration {
        let has_raft_contact =
            self.peers.get(&node).is_some_and(|peer| now < peer.last_raft_contact + PEER_TIMEOUT / 2);
        if has_raft_contact { PEER_TIMEOUT } else { PEER_TIMEOUT * 9 / 20 }
    }

    /// Returns the time of the last frame from `node`.
    pub(crate) fn last_received(&self, node: NodeId) -> Option<Duration> {
        self.peers.get(&node)?.last_received
    }

    /// Returns whether the peer `to` has queued health check messages, or has not yet been sent this node's
    /// current status.
    pub(crate) fn has_updates(&self, to: NodeId) -> bool {
        let own = Some((self.trust.is_trusted(), self.digest));
        self.peers.get(&to).is_some_and(|peer| !peer.outbox.is_empty() || peer.last_sent != own)
    }

    /// Builds the next request to the peer `to`. It carries either this node's server list or queued health
    /// check messages. Both together could exceed the maximum frame size.
    pub fn frame(&mut self, to: NodeId) -> Frame {
        let mut frame = self.status_frame(to);
        if frame.targets.is_none()
            && let Some(peer) = self.peers.get_mut(&to)
        {
            let count = peer.outbox.len().min(NOTES_PER_FRAME);
            frame.notes = peer.outbox.drain(..count).collect();
        }
        frame
    }

    /// Queues the health check messages of an undelivered frame again, to be resent to the peer `to`.
    pub(crate) fn requeue(&mut self, to: NodeId, frame: Frame) {
        if let Some(peer) = self.peers.get_mut(&to) {
            let room = MAX_NOTES.saturating_sub(peer.outbox.len());
            for note in frame.notes.into_iter().rev().take(room) {
                peer.outbox.push_front(note);
            }
            peer.wants_targets |= frame.targets.is_some();
            peer.last_sent = None;
        }
    }

    /// Builds a frame for the peer `to` with this node's status, leaving out the queued health check
    /// messages. Use this for responses: a lost response is never resent, so messages in it would be lost for
    /// good.
    pub(crate) fn status_frame(&mut self, to: NodeId) -> Frame {
        let mut frame =
            Frame { from: self.me, fit: self.trust.is_trusted(), digest: self.digest, ..Frame::default() };
        if let Some(peer) = self.peers.get_mut(&to) {
            frame.asks = peer.targets_digest != peer.digest;
            peer.last_sent = Some((frame.fit, frame.digest));
            if std::mem::take(&mut peer.wants_targets) {
                frame.targets = Some(self.targets.keys().copied().collect());
            }
        }
        frame
    }

    /// Processes a request or response from a peer.
    pub(crate) fn receive(&mut self, frame: Frame, now: Duration) {
        self.update_contact(now);
        let from = frame.from;
        let Some(peer) = self.peers.get_mut(&from) else { return };
        peer.last_received = Some(now);
        peer.fit = frame.fit;
        peer.digest = frame.digest;

        if let Some(targets) = frame.targets.filter(|targets| targets.len() <= MAX_TARGETS) {
            peer.targets = targets.into_iter().collect();
            peer.targets_digest = peer.targets.iter().fold(0, |all, id| all ^ digest(*id));
            for target in self.targets.values_mut() {
                target.force_resend();
            }
        }
        peer.wants_targets |= frame.asks;
        self.has_received_list |= peer.has_list();

        self.has_work |= !frame.notes.is_empty();
        for note in frame.notes {
            self.handle_note(from, note, now);
        }
    }

    fn handle_note(&mut self, from: NodeId, note: Note, now: Duration) {
        let id = note.target();
        let Some(target) = self.targets.get_mut(&id) else { return };
        let mut out = Outputs::default();
        match note {
            Note::Doubt { round, .. } => target.on_confirm_request(round, now, &mut out),
            Note::View { round, view, .. } => target.on_peer_result(from, round, view, now),
        }
        if !target.is_settled() {
            self.mark_updated(id);
        }
        self.deliver(out);
    }
}

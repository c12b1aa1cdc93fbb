//! Shared health state of one node: all its servers and its peers' reports. Uses no clock, socket
//! or thread.

mod orphans;
mod peers;

use super::duty::{Circle, order};
use super::target::{Out, Target};
use super::trust::Trust;
use super::turns::Turns;
use super::view::{Standing, View};
use crate::state::{Finding, Found, NodeId, Ruling, TargetId, Verdict, Verdicts};
use lb_core::check::Wake;
use peers::Peer;
use std::collections::BTreeMap;
use std::time::Duration;
use xxhash_rust::xxh3::xxh3_64;

/// Interval between sweeps over the servers that are failing or not agreed to be up.
const SWEEP: Duration = Duration::from_millis(100);
/// Maximum number of servers per sweep, and (below) the shorter interval used when there are more.
const SWEPT: usize = 256;
const HURRY: Duration = Duration::from_millis(20);
/// Maximum number of servers with fresh updates evaluated per tick.
const NEWS: usize = 1024;
/// Lifetime of the cached count of servers that this node probes.
const LOOK: Duration = Duration::from_secs(1);
/// Maximum number of servers with shared checks. Each node checks any further servers itself.
pub const MAX_TARGETS: usize = 32_768;
/// Maximum length of a server name in a verdict, in bytes.
const MAX_NAME: usize = 128;

/// Shared health event to be logged or counted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Incident {
    /// A verdict was committed for a server that had been failing locally for the given time.
    Agreed(Ruling, Duration),
    /// The verdict on a server changed: name, old ruling, new ruling.
    Ruled(String, Ruling, Ruling),
    /// This node started (true) or stopped (false) trusting its own checks.
    Trusts(bool),
}

/// State machine that combines local check results, peer reports and committed verdicts for all
/// servers.
#[derive(Debug)]
pub struct Core {
    me: NodeId,
    quorum: bool,
    leads: bool,
    trust: Trust,
    targets: BTreeMap<TargetId, Target>,
    digest: u64,
    peers: BTreeMap<NodeId, Peer>,
    known: Verdicts,
    /// Servers that may need a new verdict.
    open: Turns,
    /// Subset of `open` with updates that have not been evaluated yet.
    touched: Turns,
    swept: Duration,
    /// Cached number of servers that this node probes, and the time of the count.
    duties: Option<(usize, Duration)>,
    orphans: BTreeMap<TargetId, Duration>,
    /// Cursor of the scan for orphaned verdicts.
    searched: TargetId,
    /// Pending wake-ups for the engine's check tasks.
    pub wakes: Vec<(TargetId, Wake)>,
    /// Events not yet logged.
    pub incidents: Vec<Incident>,
    /// Set when there may be messages to send or verdicts to propose.
    pub stirred: bool,
    /// Number of servers evaluated in the last tick.
    #[cfg(test)]
    pub work: usize,
}

impl Core {
    /// Creates the state of a node with no peers or servers.
    pub fn new(me: NodeId) -> Self {
        Self {
            me,
            quorum: false,
            leads: false,
            trust: Trust::default(),
            targets: BTreeMap::new(),
            digest: 0,
            peers: BTreeMap::new(),
            known: Verdicts::default(),
            open: Turns::default(),
            touched: Turns::default(),
            swept: Duration::ZERO,
            duties: None,
            orphans: BTreeMap::new(),
            searched: TargetId::default(),
            wakes: Vec::new(),
            incidents: Vec::new(),
            stirred: false,
            #[cfg(test)]
            work: 0,
        }
    }

    /// Returns this node's ID.
    pub fn me(&self) -> NodeId {
        self.me
    }

    /// Returns whether the cluster has a quorum, which sharing verdicts requires.
    pub fn has_quorum(&self) -> bool {
        self.quorum
    }

    /// Returns whether this node trusts its own check results.
    pub fn is_fit(&self) -> bool {
        self.trust.holds()
    }

    /// Returns whether no server may need a new verdict.
    pub fn is_calm(&self) -> bool {
        self.open.len() == 0
    }

    /// Iterates over the servers registered on this node.
    pub fn targets(&self) -> impl Iterator<Item = (TargetId, &Target)> {
        self.targets.iter().map(|(id, target)| (*id, target))
    }

    /// Returns the state of a registered server.
    pub fn target(&self, id: TargetId) -> Option<&Target> {
        self.targets.get(&id)
    }

    /// Returns whether a reachable peer's own checks report the server as up.
    pub fn is_up_elsewhere(&self, id: TargetId, now: Duration) -> bool {
        let is_heard = |node: &NodeId| self.peers.get(node).is_some_and(|peer| peer.is_present(now));
        let target = self.targets.get(&id);
        target.is_some_and(|target| {
            target.views(self.me).any(|(node, view)| view.is_sure() == Some(true) && is_heard(&node))
        })
    }

    /// Returns the local copy of the committed verdicts.
    pub fn known(&self) -> &Verdicts {
        &self.known
    }

    /// Returns the reachable nodes that have this server, and the prober among them.
    pub fn circle(&self, target: TargetId, now: Duration) -> Circle {
        let present = |peer: &Peer| peer.is_present(now) && peer.targets.contains(&target);
        let others = self.peers.iter().filter(|(_, peer)| present(peer)).map(|(node, _)| *node);
        let all = order(target, others.chain([self.me]));
        let is_fit = |node: &&NodeId| match self.peers.get(node) {
            Some(peer) => peer.fit,
            None => self.trust.holds(),
        };
        let prober = all.iter().find(is_fit).or(all.first()).copied().unwrap_or(self.me);
        // If the verdict table has no room for this server, each node checks it independently.
        let quorum = self.quorum && (!self.known.is_full() || self.known.get(target).is_some());
        Circle { me: self.me, all, prober, quorum }
    }

    /// Registers a server for shared checks. Returns false if `MAX_TARGETS` is reached.
    pub fn attend(&mut self, id: TargetId, name: &str, inter: Duration, state: Standing) -> bool {
        if self.targets.contains_key(&id) {
            return true;
        }
        if self.targets.len() >= MAX_TARGETS {
            return false;
        }
        let said = self.known.get(id).map(|verdict| (verdict.ruling, verdict.found.clone()));
        let target = Target::new(id, shortened(name), inter, state, said.unwrap_or_default());
        if !target.is_calm() {
            self.open.insert(id);
        }
        self.targets.insert(id, target);
        self.digest ^= digest(id);
        self.stirred = true;
        true
    }

    /// Unregisters a server whose checks are paused or removed.
    pub fn rests(&mut self, id: TargetId) {
        if self.targets.remove(&id).is_some() {
            self.digest ^= digest(id);
            self.stirred = true;
            self.open.remove(id);
        }
    }

    /// Returns a peer's passing check result for a server that this node has not checked itself.
    pub fn hearsay(&self, id: TargetId) -> Option<&Found> {
        self.targets.get(&id)?.hearsay()
    }

    /// Updates a server's local state and rise/fall status, which a runtime command may have
    /// changed.
    pub fn stands(&mut self, id: TargetId, state: Standing, counts_up: bool) {
        if let Some(target) = self.targets.get_mut(&id) {
            target.stands(state, counts_up);
        }
    }

    /// Returns whether this node should run the check that is due for a server.
    pub fn wants(&mut self, id: TargetId, state: Standing, now: Duration) -> bool {
        let (circle, doubts) = (self.circle(id, now), self.trust.doubts(id));
        let Some(target) = self.targets.get_mut(&id) else { return true };
        target.state = state;
        let due = target.is_due(&circle, doubts, now);
        if due {
            target.begin()
        } else {
            target.leave()
        }
        due
    }

    /// Processes the result of a local check.
    pub fn found(&mut self, id: TargetId, view: View, state: Standing, now: Duration) {
        let circle = self.circle(id, now);
        let Some(target) = self.targets.get_mut(&id) else { return };
        target.state = state;
        let mut out = Out::default();
        let lost = target.find(view, &circle, now, &mut out) && circle.quorum && circle.probes();
        let (calm, inter) = (target.is_calm(), target.inter());
        if !calm {
            self.touch(id);
            self.stirred = true;
        }
        self.deliver(out);
        if lost && circle.all.len() > 1 {
            let duties = self.duties(now);
            if self.trust.lose(id, inter, duties, now) {
                self.incidents.push(Incident::Trusts(false));
            }
        }
    }

    /// Returns the number of servers that this node probes. The count is cached to avoid a scan for
    /// every failure.
    fn duties(&mut self, now: Duration) -> usize {
        if let Some((duties, _)) = self.duties.filter(|(_, at)| now < *at + LOOK) {
            return duties;
        }
        let duties = self.targets.keys().filter(|id| self.circle(**id, now).probes()).count();
        self.duties = Some((duties, now));
        duties
    }

    /// Handles a failed connection to a server by checking it locally for a while.
    pub fn unreached(&mut self, id: TargetId, now: Duration) {
        let Some(target) = self.targets.get_mut(&id) else { return };
        // If the verdict is already down, traffic follows it immediately and no check is needed.
        let news = target.state.is_up() && target.ruling().is_up() != Some(false);
        if self.quorum && news && !target.is_watched(now) {
            let mut out = Out::default();
            target.look_closely(now, &mut out);
            self.deliver(out);
        }
    }

    /// Returns the state that the server should change to on this node, with the check result that
    /// justifies it, or `None` if unchanged.
    pub fn settle(
        &mut self,
        id: TargetId,
        state: Standing,
        answered: Option<Duration>,
        now: Duration,
    ) -> Option<(Standing, Found)> {
        let circle = self.circle(id, now);
        let target = self.targets.get_mut(&id)?;
        target.state = state;
        let to = target.resolve(&circle, answered, now);
        if to.is_none() && circle.quorum && target.is_excused(answered, now) {
            self.wakes.push((id, Wake::Now));
        }
        to.filter(|to| *to != state).map(|to| (to, target.reason_for(to)))
    }

    /// Applies the latest committed verdicts.
    pub fn adopt(&mut self, verdicts: &Verdicts, now: Duration) {
        let before = std::mem::replace(&mut self.known, verdicts.clone());
        let forgotten = before.iter().filter(|(id, _)| verdicts.get(*id).is_none()).map(|(id, _)| (id, None));
        let said = verdicts.iter().map(|(id, verdict)| (id, Some(verdict)));
        self.orphans.retain(|id, _| verdicts.get(*id).is_some());
        for (id, verdict) in forgotten.chain(said) {
            let ruling = verdict.map_or(Ruling::Up, |verdict| verdict.ruling);
            if self.targets.get(&id).is_none_or(|target| target.ruling() == ruling) {
                continue;
            }
            let circle = self.circle(id, now);
            let Some(target) = self.targets.get_mut(&id) else { continue };
            let was = target.ruling();
            let mut out = Out::default();
            let found = verdict.map(|verdict| verdict.found.clone()).unwrap_or_default();
            let failing = target.adopt(ruling, found, &circle, now, &mut out);
            self.incidents.extend(failing.map(|failing| Incident::Agreed(ruling, failing)));
            self.incidents.push(Incident::Ruled(target.name.clone(), was, ruling));
            self.touch(id);
            self.deliver(out);
        }
    }

    /// Schedules a server for evaluation on the next tick.
    fn touch(&mut self, id: TargetId) {
        self.open.insert(id);
        self.touched.insert(id);
    }

    /// Expires unreachable peers and returns at most `room` verdicts to propose. `wall` is the time
    /// in milliseconds since the Unix epoch.
    pub fn tick(&mut self, room: usize, wall: u64, now: Duration) -> Vec<Finding> {
        self.lose_peers(now);
        let mut findings = Vec::new();
        // Servers with updates are evaluated immediately; timeouts can wait for the next sweep.
        let mut candidates = self.touched.take(NEWS);
        if now >= self.swept + if self.open.len() > SWEPT { HURRY } else { SWEEP } {
            self.swept = now;
            candidates.extend(self.open.next(SWEPT));
            findings = self.forgotten(room, wall, now);
            let lost = |id| self.targets.get(&id).is_some_and(Target::is_lost);
            if self.trust.look(lost, now) {
                self.incidents.push(Incident::Trusts(true));
            }
        }
        candidates.sort_unstable();
        candidates.dedup();
        #[cfg(test)]
        {
            self.work = candidates.len();
        }
        let mut candidates = candidates.into_iter();
        while let Some(id) = candidates.next() {
            if findings.len() >= room {
                [id].into_iter().chain(candidates).for_each(|id| self.touched.insert(id));
                break;
            }
            let circle = self.circle(id, now);
            let Some(target) = self.targets.get_mut(&id) else {
                self.open.remove(id);
                continue;
            };
            let mut out = Out::default();
            let looked = self.known.get(id).map_or(&[][..], |verdict| &verdict.views);
            if let Some(ruling) = target.decide(&circle, looked, now, &mut out) {
                let views =
                    target.views(self.me).map(|(node, view)| (node, view.standing.is_up() && view.good));
                let verdict = Verdict {
                    ruling,
                    name: target.name.clone(),
                    by: self.me,
                    at: wall,
                    views: views.collect(),
                    found: target.reason_of(ruling),
                };
                findings.push(Finding { target: id, verdict });
            }
            if target.is_calm() {
                self.open.remove(id);
            } else if target.is_asking() {
                self.touched.insert(id);
            }
            self.deliver(out);
        }
        findings
    }
}

fn digest(id: TargetId) -> u64 {
    xxh3_64(&id.0.to_le_bytes())
}

fn shortened(name: &str) -> String {
    name.chars()
        .scan(0, |length, c| {
            *length += c.len_utf8();
            (*length <= MAX_NAME).then_some(c)
        })
        .collect()
}

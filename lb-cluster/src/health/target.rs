//! State machine for one server on one node. Inputs are local check results, peer reports and
//! committed verdicts; outputs are the local server state, confirmation requests and proposals. No
//! I/O.

mod jury;

use super::duty::Circle;
use super::flips::Flips;
use super::view::{Note, Standing, View};
use crate::state::{Found, NodeId, Ruling, TargetId};
use lb_core::check::Wake;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Number of peers initially requested to confirm a failure.
const CONFIRMERS: usize = 2;
/// Extra time added to timeouts measured in check intervals, to allow for the checks' duration.
const GRACE: Duration = Duration::from_secs(2);

/// Messages and wake-ups produced by one state machine step.
#[derive(Debug, Default)]
pub struct Out {
    /// Messages to send, each to one peer or (`None`) to all.
    pub notes: Vec<(Option<NodeId>, Note)>,
    /// Wake-ups for the engine's check tasks.
    pub wakes: Vec<(TargetId, Wake)>,
}

/// Latest local check result, kept while this node checks the server.
#[derive(Clone, Debug)]
struct Own {
    view: View,
    round: u32,
}

/// Latest check result reported by a peer.
#[derive(Clone, Debug)]
struct Heard {
    view: View,
    round: u32,
    at: Duration,
}

/// Confirmation state of a server that fails locally while its verdict is up.
#[derive(Clone, Debug)]
struct Case {
    /// Time of the first failed check.
    since: Duration,
    /// Confirmation round started by the first failed check.
    doubt: u32,
    /// Confirmation round started when the server reached `fall`, and its start time.
    raised: Option<(u32, Duration)>,
    /// Peers queried in the latest round.
    asked: BTreeSet<NodeId>,
    /// Whether confirmation has been widened to all peers that have the server.
    whole: bool,
}

/// Health state of one server, combining local results, peer reports and the committed verdict.
#[derive(Clone, Debug)]
pub struct Target {
    id: TargetId,
    /// Name in the form `BACKEND/SERVER`.
    pub name: String,
    /// Check interval.
    inter: Duration,
    /// State that this node uses for load balancing.
    pub state: Standing,
    /// Highest confirmation round seen so far.
    round: u32,
    /// Value of `round` when the current local check started.
    began: u32,
    own: Option<Own>,
    heard: BTreeMap<NodeId, Heard>,
    /// Deadline until which this node checks the server even though it is not the prober.
    doubted: Duration,
    case: Option<Case>,
    ruling: Ruling,
    /// Time at which the current ruling was applied.
    since: Duration,
    found: Found,
    /// Whether the committed ruling has yet to be applied to the local server state.
    owed: bool,
    flips: Flips,
    /// Start of the current run of passing local checks.
    well_since: Option<Duration>,
    told: Option<(View, u32)>,
    /// Last ruling that this node proposed, and when.
    proposed: Option<(Ruling, Duration)>,
    /// Whether local checks have passed continuously since before the cluster declared the server
    /// down.
    dissents: bool,
    /// Peers requested to check the server since the last verdict.
    consulted: BTreeSet<NodeId>,
}

impl Target {
    /// Creates the state of a server from its current ruling and the check result behind it.
    pub fn new(
        id: TargetId,
        name: String,
        inter: Duration,
        state: Standing,
        (ruling, found): (Ruling, Found),
    ) -> Self {
        Self {
            id,
            name,
            inter,
            state,
            round: 0,
            began: 0,
            own: None,
            heard: BTreeMap::new(),
            doubted: Duration::ZERO,
            case: None,
            ruling,
            since: Duration::ZERO,
            found,
            owed: false,
            flips: Flips::default(),
            well_since: None,
            told: None,
            proposed: None,
            dissents: false,
            consulted: BTreeSet::new(),
        }
    }

    /// Returns the committed ruling.
    pub fn ruling(&self) -> Ruling {
        self.ruling
    }

    /// Returns the check interval.
    pub fn inter(&self) -> Duration {
        self.inter
    }

    /// Returns whether the server is agreed to be up and is not failing locally.
    pub fn is_calm(&self) -> bool {
        self.ruling == Ruling::Up && self.case.is_none()
    }

    /// Returns whether this node is waiting for peers to confirm that the server is down.
    pub fn is_asking(&self) -> bool {
        self.case.as_ref().is_some_and(|case| case.raised.is_some())
    }

    /// Returns whether the last local check failed although the ruling is not down.
    pub fn is_lost(&self) -> bool {
        self.ruling.is_up() != Some(false) && self.own.as_ref().is_some_and(|own| !own.view.good)
    }

    /// Iterates over the latest known check result of each node, including this one.
    pub fn views(&self, me: NodeId) -> impl Iterator<Item = (NodeId, &View)> {
        let own = self.own.iter().map(move |own| (me, &own.view));
        own.chain(self.heard.iter().map(|(node, heard)| (*node, &heard.view)))
    }

    /// Returns a check result that explains the local state `standing`, for log messages.
    pub fn reason_for(&self, standing: Standing) -> Found {
        self.seen(standing.is_up()).unwrap_or_else(|| self.found.clone())
    }

    /// Returns a check result that explains `ruling`, for log messages.
    pub fn reason_of(&self, ruling: Ruling) -> Found {
        self.seen(ruling.is_up() != Some(false)).unwrap_or_else(|| self.found.clone())
    }

    /// Returns a passing or failing check result according to `good`, preferring the local one.
    fn seen(&self, good: bool) -> Option<Found> {
        let own = self.own.as_ref().map(|own| &own.view);
        let agrees = |view: &&View| view.good == good;
        let heard = self.heard.values().map(|heard| &heard.view).find(agrees);
        own.filter(agrees).or(heard).map(|view| view.found.clone())
    }

    /// Returns whether this node should check the server itself.
    pub fn is_due(&self, circle: &Circle, doubts: bool, now: Duration) -> bool {
        if !circle.quorum || circle.probes() || now < self.doubted || doubts {
            return true;
        }
        match self.ruling.is_up() {
            // In a dispute every node uses its own result, so every node must check.
            None => true,
            Some(_) if self.ruling == Ruling::Held => false,
            // A node that disagrees with the ruling keeps checking.
            Some(up) => {
                // A server ruled down may be passing locally without having reached `rise` yet.
                let differs = |view: &View| view.standing.is_up() != up || view.good && !up;
                self.state.is_up() != up || self.own.as_ref().is_some_and(|own| differs(&own.view))
            }
        }
    }

    /// Records the confirmation round in which a local check starts.
    pub fn begin(&mut self) {
        self.began = self.round;
    }

    /// Updates the local state and the rise/fall status (`counts_up`). A runtime command may have
    /// changed either.
    pub fn stands(&mut self, state: Standing, counts_up: bool) {
        self.state = state;
        self.owed &= self.ruling.is_up() != Some(state.is_up());
        if self.own.as_ref().is_some_and(|own| own.view.standing.is_up() != counts_up) {
            (self.own, self.case) = (None, None);
        }
    }

    /// Forces the next local result to be sent again, in case a peer missed it.
    pub fn repeat(&mut self) {
        self.told = None;
    }

    /// Returns a peer's passing result if the server is up and this node has no result of its own.
    pub fn hearsay(&self) -> Option<&Found> {
        let sure = |view: &&View| view.is_sure() == Some(true);
        let heard = self.heard.values().map(|heard| &heard.view).find(sure);
        heard.filter(|_| self.own.is_none() && self.ruling == Ruling::Up).map(|view| &view.found)
    }

    /// Discards local results, which go stale once this node stops checking the server.
    pub fn leave(&mut self) {
        (self.own, self.case, self.well_since, self.told) = (None, None, None, None);
    }

    /// Processes a local check result. Returns true if it is the first failure of a server that was
    /// up both locally and by verdict.
    pub fn find(&mut self, view: View, circle: &Circle, now: Duration, out: &mut Out) -> bool {
        let lost = !view.good
            && self.ruling.is_up() == Some(true)
            && self.own.as_ref().is_none_or(|own| own.view.good);
        self.well_since = if view.good { self.well_since.or(Some(now)) } else { None };
        self.dissents &= view.good;
        self.own = Some(Own { view, round: self.began });
        if circle.quorum && self.ruling.is_up() == Some(true) {
            self.suspect(circle, now, out);
        } else {
            self.case = None;
        }
        self.tell(out);
        lost
    }

    /// Broadcasts the local result if it changed, belongs to a new round, or contradicts the
    /// ruling.
    fn tell(&mut self, out: &mut Out) {
        let Some(Own { view, round }) = &self.own else { return };
        let known = self.told.as_ref().is_some_and(|(told, at)| view.repeats(told) && at >= round);
        // An unchanged result that matches the ruling need not be repeated.
        if known && self.ruling.is_up() == Some(view.standing.is_up()) {
            return;
        }
        self.told = Some((view.clone(), *round));
        out.notes.push((None, Note::View { target: self.id, round: *round, view: view.clone() }));
    }

    /// Requests confirmation from peers on the first failed check, and again when `fall` is
    /// reached.
    fn suspect(&mut self, circle: &Circle, now: Duration, out: &mut Out) {
        let Some(Own { view, .. }) = &self.own else { return };
        let down = view.standing == Standing::Down;
        if view.good {
            // A passing check ends the suspicion, unless the server is still rising after a runtime
            // command.
            self.case.take_if(|_| !down);
            return;
        }
        let new = self.case.is_none();
        let case = self.case.get_or_insert_with(|| Case {
            since: now,
            doubt: u32::MAX,
            raised: None,
            asked: BTreeSet::new(),
            whole: false,
        });
        if !(new || down && case.raised.is_none()) {
            return;
        }
        self.round = self.round.saturating_add(1);
        case.doubt = case.doubt.min(self.round);
        if down {
            case.raised = Some((self.round, now));
        }
        case.asked = circle.others().take(CONFIRMERS).collect();
        ask(self.id, self.round, case.asked.iter().copied(), out);
    }

    /// Handles a peer's confirmation request by checking the server immediately.
    pub fn doubt(&mut self, round: u32, now: Duration, out: &mut Out) {
        self.round = self.round.max(round);
        self.look_closely(now, out);
    }

    /// Checks the server immediately and for the next three intervals.
    pub fn look_closely(&mut self, now: Duration, out: &mut Out) {
        self.doubted = now + self.inter * 3 + GRACE;
        out.wakes.push((self.id, Wake::Now));
    }

    /// Returns whether this node is temporarily checking the server after a peer's request or a
    /// failed connection.
    pub fn is_watched(&self, now: Duration) -> bool {
        now < self.doubted
    }

    /// Records a peer's check result.
    pub fn hear(&mut self, from: NodeId, round: u32, view: View, now: Duration) {
        self.round = self.round.max(round);
        self.heard.insert(from, Heard { view, round, at: now });
    }

    /// Discards the result of an unreachable peer. Returns true if that result was a failure.
    pub fn forget(&mut self, node: NodeId) -> bool {
        self.heard.remove(&node).is_some_and(|heard| !heard.view.good)
    }

    /// Applies a changed ruling. Returns how long the server had been failing locally, if it was.
    pub fn adopt(
        &mut self,
        ruling: Ruling,
        found: Found,
        circle: &Circle,
        now: Duration,
        out: &mut Out,
    ) -> Option<Duration> {
        self.flips.note(ruling, now);
        // Up verdicts are not stored, so they carry no check result.
        let found = if found == Found::default() {
            self.seen(ruling.is_up() != Some(false)).unwrap_or_default()
        } else {
            found
        };
        let failing = self.case.take().map(|case| now.saturating_sub(case.since));
        (self.ruling, self.since, self.found, self.owed) = (ruling, now, found, true);
        (self.doubted, self.proposed, self.told) = (Duration::ZERO, None, None);
        self.consulted.clear();
        self.dissents = ruling == Ruling::Down && self.well_since.is_some();
        match ruling.is_up() {
            Some(up) => {
                // Keep only dissenting reports; dissenting peers continue to send theirs.
                self.heard.retain(|_, heard| heard.view.is_sure() == Some(!up));
                let agrees = |own: &Own| own.view.standing.is_up() == up || !up && !own.view.good;
                match &mut self.own {
                    Some(own) if !circle.probes() && agrees(own) => self.own = None,
                    // The prober's own failure count may not have reached `fall` yet.
                    Some(own) if !up && !own.view.good => own.view.standing = Standing::Down,
                    _ => {}
                }
            }
            None if self.own.is_none() => out.wakes.push((self.id, Wake::Now)),
            None => self.tell(out),
        }
        out.wakes.push((self.id, Wake::Look));
        failing
    }

    /// Returns the state to use for load balancing, or `None` to keep the current one. `answered`
    /// is the age of the last successful response to live traffic.
    pub fn resolve(&self, circle: &Circle, answered: Option<Duration>, now: Duration) -> Option<Standing> {
        let good = self.own.as_ref().is_some_and(|own| own.view.good);
        let own = self.own.as_ref().map(|own| own.view.standing);
        if !circle.quorum {
            return own;
        }
        match (self.ruling, own) {
            // Keep the current state until the peers have confirmed the failure.
            (Ruling::Up | Ruling::Stopping, Some(Standing::Down)) => None,
            (Ruling::Up, Some(Standing::Stopping)) => None,
            (Ruling::Up, Some(Standing::Up)) => Some(Standing::Up),
            // Apply the ruling only once: a runtime command may have overridden it since.
            (Ruling::Up, None) => self.owed.then_some(Standing::Up),
            (Ruling::Stopping, _) => Some(Standing::Stopping),
            (Ruling::Down, Some(up)) if up.is_up() && good => {
                (self.dissents || !circle.probes()).then_some(up)
            }
            // The server has just served traffic, so check it locally before marking it down.
            (Ruling::Down, None) if self.is_excused(answered, now) => None,
            (Ruling::Down | Ruling::Held, _) => Some(Standing::Down),
            (Ruling::Disputed, own) => own,
        }
    }

    /// Returns whether a fresh down verdict should be verified locally first, because the server
    /// served traffic within the last interval.
    pub fn is_excused(&self, answered: Option<Duration>, now: Duration) -> bool {
        self.ruling == Ruling::Down
            && self.own.is_none()
            && self.state.is_up()
            && answered.is_some_and(|age| age <= self.inter)
            && now < self.since + self.inter
    }
}

fn ask(target: TargetId, round: u32, nodes: impl Iterator<Item = NodeId>, out: &mut Out) {
    out.notes.extend(nodes.map(|node| (Some(node), Note::Doubt { target, round })));
}

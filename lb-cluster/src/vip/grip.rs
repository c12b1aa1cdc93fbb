//! The VIP backend of a node: the engine's listen lease, plus a VIP agent if the VIPs are added to
//! interfaces.
//!
//! The listen lease expires on its own, but only this process enforces it. `bind-only` VIPs
//! therefore satisfy every invariant except I1 while the process is paused: a stopped process keeps
//! its listening sockets, and the kernel accepts connections that go unanswered until they are
//! reset.

use super::farewell::{Farewell, Step};
use super::keeper::Remote;
use super::kernel::{Connection, Place};
use super::{Hands, Sense};
use crate::runtime::now;
use crate::track::Watch;
use lb_core::listen::Permit;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

/// VIP backend that combines the engine's listen lease with an optional VIP agent.
#[derive(Debug)]
pub struct Grip {
    permit: Permit,
    keeper: Option<Remote>,
    /// Status of the `track-script` commands, which must pass for this node to hold the VIPs.
    watch: Option<Arc<Mutex<Watch>>>,
    /// Whether the listen lease was revoked because it had already expired when granted.
    late: bool,
    /// Number of listen leases revoked for being granted too late.
    fenced: u64,
    farewell: Farewell,
}

impl Grip {
    /// Creates a backend that holds no VIPs. Without `keeper`, it never changes an interface.
    pub fn new(permit: Permit, keeper: Option<Remote>) -> Self {
        Self { permit, keeper, watch: None, late: false, fenced: 0, farewell: Farewell::default() }
    }

    /// Makes the node healthy only while the scripts behind `watch` pass.
    pub fn watching(self, watch: Option<Watch>) -> Self {
        self.watching_with(watch.map(|watch| Arc::new(Mutex::new(watch))))
    }

    /// Makes the node healthy only while the scripts behind `watch` pass, sharing them with other
    /// VIP groups.
    pub fn watching_with(mut self, watch: Option<Arc<Mutex<Watch>>>) -> Self {
        self.watch = watch;
        self
    }

    fn is_well(&self) -> bool {
        let watch = self.watch.as_ref().map(|watch| watch.lock().unwrap_or_else(PoisonError::into_inner));
        watch.is_none_or(|mut watch| watch.is_well())
    }
}

impl Hands for Grip {
    fn rebuild(&mut self) {
        self.late = false;
        self.keeper.iter_mut().for_each(Hands::rebuild);
    }

    fn guard(&mut self, until: Instant) {
        // Start listening before the guard admits packets to the VIPs.
        self.permit.grant(until);
        if let Some(keeper) = &mut self.keeper {
            keeper.guard(until);
        }
        // If the process was paused, the lease just granted may already have expired.
        if now() >= until {
            self.permit.withdraw();
            self.late = true;
            self.fenced += 1;
        }
    }

    fn close(&mut self) {
        self.keeper.iter_mut().for_each(Hands::close);
        self.permit.withdraw();
    }

    fn address(&mut self) {
        self.keeper.iter_mut().for_each(Hands::address);
    }

    fn remove(&mut self) {
        self.keeper.iter_mut().for_each(Hands::remove);
    }

    fn announce(&mut self) {
        self.keeper.iter_mut().for_each(Hands::announce);
    }

    fn sense(&mut self) -> Sense {
        let all_well = Sense { guarded: true, settled: true, fit: true, ..Sense::default() };
        let sense = self.keeper.as_mut().map_or(all_well, Hands::sense);
        Sense {
            guarded: sense.guarded && !self.late,
            fit: sense.fit && self.permit.is_served() && self.is_well(),
            fenced: sense.fenced + self.fenced,
            ..sense
        }
    }

    fn look(&mut self) {
        self.permit.ask();
    }

    fn may_leave(&mut self, since: Duration) -> bool {
        let (earlier, all) = self.permit.running();
        let step = self.farewell.step(since, earlier, all);
        if step == Step::Refuse {
            self.permit.refuse();
        }
        step == Step::Leave
    }

    fn spares(&self) -> bool {
        self.keeper.as_ref().is_some_and(Hands::spares)
    }

    fn places(&mut self) -> Vec<Place> {
        self.keeper.as_mut().map(Hands::places).unwrap_or_default()
    }

    fn drain(&mut self, until: Instant) {
        self.keeper.iter_mut().for_each(|keeper| keeper.drain(until));
        self.permit.part();
        self.permit.grant(until);
    }

    fn part(&mut self) {
        self.permit.part();
    }

    fn refuse(&mut self, refuses: bool) {
        if refuses {
            self.permit.refuse();
        } else {
            self.permit.admit();
        }
    }

    fn running(&self) -> usize {
        self.permit.running().1
    }

    fn lister(&self) -> Box<dyn FnOnce() -> Vec<Connection> + Send> {
        self.keeper.as_ref().map_or_else(|| Box::new(Vec::new) as Box<_>, Hands::lister)
    }

    fn relay(&mut self, places: &[Place]) {
        self.keeper.iter_mut().for_each(|keeper| keeper.relay(places));
    }

    fn name(&mut self, connections: &[Connection]) {
        self.keeper.iter_mut().for_each(|keeper| keeper.name(connections));
    }

    fn settle(&mut self) {
        self.keeper.iter_mut().for_each(Hands::settle);
    }

    fn relay_no_more(&mut self, places: &[Place]) {
        self.keeper.iter_mut().for_each(|keeper| keeper.relay_no_more(places));
    }
}

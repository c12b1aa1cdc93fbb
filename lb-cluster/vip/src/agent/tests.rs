#![allow(clippy::unwrap_used)]

use super::{Order, VipAgent};
use crate::Moment;
use crate::kernel::{Kernel, KernelEvents, VipLocation};
use std::io;
use std::time::Duration;

const fn ms(ms: u64) -> Moment {
    Duration::from_millis(ms)
}

const LEASE: Duration = ms(225);

/// Fake kernel that records operations and can simulate faults.
#[derive(Debug, Default)]
struct FakeKernel {
    now: Moment,
    done: Vec<String>,
    broken: bool,
    /// Simulated durations of the next `open` calls. Each call consumes the last element.
    slow: Vec<Duration>,
    remove_fails: bool,
    no_carrier: bool,
}

impl FakeKernel {
    fn outcome(&mut self, what: &str) -> io::Result<()> {
        self.done.push(what.to_owned());
        if self.broken { Err(io::ErrorKind::NotFound.into()) } else { Ok(()) }
    }
}

impl Kernel for FakeKernel {
    fn now(&self) -> Moment {
        self.now
    }

    fn build(&mut self) -> io::Result<()> {
        self.outcome("build")
    }

    fn open(&mut self, time: Duration) -> io::Result<()> {
        self.now += self.slow.pop().unwrap_or_default();
        self.outcome(&format!("open {}", time.as_millis()))
    }

    fn close(&mut self) {
        self.done.push("close".into());
    }

    fn add(&mut self) -> io::Result<()> {
        self.outcome("add")
    }

    fn remove(&mut self) -> bool {
        self.done.push("remove".into());
        !self.remove_fails
    }

    fn drain(&mut self, time: Duration) -> io::Result<()> {
        self.outcome(&format!("drain {}", time.as_millis()))
    }

    fn relay(&mut self, places: &[VipLocation]) -> io::Result<()> {
        self.outcome(&format!("relay {}", places.len()))
    }

    fn settle(&mut self) {
        self.done.push("settle".into());
    }

    fn relay_no_more(&mut self, _: &[VipLocation]) {
        self.done.push("stop relay".into());
    }

    fn demolish(&mut self) {
        self.done.push("demolish".into());
    }

    fn frames(&self) -> usize {
        2
    }

    fn announce(&mut self, frame: usize) {
        self.done.push(format!("frame {frame}"));
    }

    fn carrier(&self) -> bool {
        !self.no_carrier
    }
}

fn new_agent() -> VipAgent<FakeKernel> {
    VipAgent::new(FakeKernel { now: ms(1000), ..FakeKernel::default() }, LEASE)
}

/// Returns the kernel operations recorded since the last call.
fn done(agent: &mut VipAgent<FakeKernel>) -> Vec<String> {
    std::mem::take(&mut agent.kernel().done)
}

/// Returns an agent that holds the VIPs until t = 1200 ms.
fn holding() -> VipAgent<FakeKernel> {
    let mut agent = new_agent();
    for order in [Order::Rebuild, Order::Guard(ms(1200)), Order::Address, Order::Announce] {
        agent.obey(order);
    }
    assert_eq!(done(&mut agent), ["build", "open 200", "add", "frame 0", "frame 1"]);
    assert!(agent.report().guarded);
    agent
}

#[test]
fn commands_are_executed_in_order() {
    let mut agent = holding();
    assert_eq!(agent.due(), Some(ms(1200)));
    agent.obey(Order::Close);
    agent.obey(Order::Remove);
    assert_eq!(done(&mut agent), ["close", "remove"]);
    assert_eq!((agent.due(), agent.report().done, agent.report().guarded), (None, 6, true));
}

#[test]
fn drain_lasts_until_its_extended_deadline() {
    let mut agent = holding();
    agent.obey(Order::Drain(ms(2000)));
    assert_eq!(done(&mut agent), ["drain 1000", "add"]);
    assert_eq!((agent.due(), agent.report().guarded), (Some(ms(2000)), true));
    // While connections are draining, the agent ignores orders to announce the VIPs on the network.
    agent.obey(Order::Announce);
    agent.kernel().now = ms(1900);
    agent.obey(Order::Drain(ms(9999)));
    assert_eq!(done(&mut agent), ["drain 2000", "add"]);
    agent.kernel().now = ms(9999);
    agent.tick();
    assert_eq!(done(&mut agent), ["close", "remove"]);
    assert_eq!(agent.due(), None);
}

#[test]
fn vips_can_be_reacquired_while_draining() {
    let mut agent = holding();
    agent.obey(Order::Drain(ms(1500)));
    agent.obey(Order::Guard(ms(1200)));
    agent.obey(Order::Address);
    assert_eq!(done(&mut agent), ["drain 500", "add", "open 200", "add"]);
    assert_eq!(agent.due(), Some(ms(1200)));
}

#[test]
fn vips_are_not_added_or_announced_without_open_guard() {
    let mut agent = new_agent();
    for order in [Order::Guard(ms(1200)), Order::Address, Order::Announce] {
        agent.obey(order);
    }
    assert_eq!(done(&mut agent), [""; 0]);
    assert!(!agent.report().guarded);
}

#[test]
fn agent_releases_vips_when_the_lease_expires() {
    let mut agent = holding();
    agent.kernel().now = ms(1199);
    agent.tick();
    assert_eq!(done(&mut agent), [""; 0]);
    agent.kernel().now = ms(1200);
    agent.tick();
    assert_eq!(done(&mut agent), ["close", "remove"]);
    for order in [Order::Guard(ms(1200)), Order::Address, Order::Announce] {
        agent.obey(order);
    }
    assert_eq!(done(&mut agent), [""; 0]);
    // A renewal that is late, but still valid, restores the VIPs.
    agent.obey(Order::Guard(ms(1300)));
    assert_eq!(done(&mut agent), ["open 100", "add", "frame 0", "frame 1"]);
    assert!(agent.report().guarded);
}

#[test]
fn guard_that_opens_after_its_deadline_is_closed_at_once() {
    let mut agent = holding();
    for until in [1220, 1520] {
        agent.kernel().slow = vec![ms(300)];
        agent.obey(Order::Guard(ms(until)));
        assert_eq!(done(&mut agent), ["open 220", "close", "remove"]);
    }
}

#[test]
fn lost_guard_is_replaced_and_the_vips_stay() {
    let mut agent = holding();
    agent.handle_events(KernelEvents { guard_lost: true, ..KernelEvents::default() });
    assert_eq!(done(&mut agent), ["build", "open 200", "add", "frame 0", "frame 1"]);
    assert!(agent.report().guarded);
}

#[test]
fn failed_guard_build_is_reported_and_retried() {
    let mut agent = holding();
    agent.kernel().broken = true;
    agent.handle_events(KernelEvents { guard_lost: true, ..KernelEvents::default() });
    assert!(!agent.report().able);
    assert_eq!(agent.due(), Some(ms(2000)));
    done(&mut agent);
    agent.kernel().broken = false;
    agent.kernel().now = ms(2000);
    agent.tick();
    assert_eq!(done(&mut agent), ["build"]);
    assert!(agent.report().able && !agent.report().guarded);
    agent.obey(Order::Rebuild);
    assert!(agent.report().guarded);
}

#[test]
fn slow_guard_open_is_retried_then_fenced() {
    let mut agent = holding();
    agent.kernel().slow = vec![ms(10), ms(10)];
    agent.obey(Order::Guard(ms(1220)));
    assert_eq!(done(&mut agent), ["open 220", "open 190"]);
    assert!(agent.report().guarded);
    agent.kernel().slow = vec![ms(40), ms(12), ms(4)];
    agent.obey(Order::Guard(ms(1240)));
    assert_eq!(done(&mut agent), ["open 220", "open 208", "open 180", "close", "remove"]);
    assert_eq!((agent.report().guarded, agent.report().fenced), (false, 1));
}

#[test]
fn deadline_beyond_the_lease_or_in_the_past_is_rejected() {
    for until in [1226, 1000, 900] {
        let mut agent = holding();
        agent.obey(Order::Guard(ms(until)));
        assert_eq!(done(&mut agent), ["close", "remove"], "{until}");
    }
}

#[test]
fn externally_removed_vip_is_restored() {
    let mut agent = holding();
    agent.handle_events(KernelEvents { address_lost: true, ..KernelEvents::default() });
    assert_eq!(done(&mut agent), ["add"]);
    assert_eq!(agent.report().stirred, 1);
    let mut standby = self::new_agent();
    standby.handle_events(KernelEvents { address_lost: true, claims: 3, ..KernelEvents::default() });
    assert_eq!(done(&mut standby), [""; 0]);
    assert_eq!((standby.report().stirred, standby.report().claims), (0, 0));
}

#[test]
fn conflicts_and_link_changes_are_reported() {
    let mut agent = holding();
    agent.kernel().no_carrier = true;
    agent.handle_events(KernelEvents { link: true, claims: 2, ..KernelEvents::default() });
    let report = agent.report();
    assert_eq!((report.carrier, report.claims, report.stirred), (false, 2, 1));
}

#[test]
fn shutdown_keeps_the_guard_only_if_a_vip_remains() {
    let mut agent = holding();
    agent.end();
    assert_eq!(done(&mut agent), ["close", "stop relay", "remove", "demolish"]);
    let mut stuck = holding();
    stuck.kernel().remove_fails = true;
    stuck.end();
    assert_eq!(done(&mut stuck), ["close", "stop relay", "remove"]);
}

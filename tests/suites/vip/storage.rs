//! Faults of what a node has stored. Each takes several steps, and checks the cluster's reaction between them.

use crate::vip::acknowledged_changes::Ledger;
use crate::vip::client::ClaimWatch;
use crate::vip::fixture::{Failover, Lan, OBSERVATION_TIME};
use crate::vip::world::World;
use lb_harness::eventually;
use std::fs;
use std::net::TcpListener;
use std::thread::sleep;
use std::time::Duration;

/// Time within which a node that has started would take the VIP, if it wrongly could.
const TAKEOVER_TIME: Duration = OBSERVATION_TIME.saturating_mul(6);
const SPARE_DIRECTORY: &str = "spare";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StorageFault {
    /// The holder crashes while every flush takes this many milliseconds, on all nodes.
    SlowDisks(u64),
    /// A standby restarts from an earlier copy of its data directory, while the leader runs.
    Reverted,
    /// A standby restarts from an earlier copy of its data directory, and the leader crashes at the same time.
    RevertedWithoutLeader,
    /// A copy of a member, with its name and key, starts on the spare host. Then the holder crashes.
    Cloned,
    /// A standby is replaced, and its former self starts on the spare host. Then the holder crashes.
    Replaced,
    /// A standby restarts with a copy of the holder's data directory.
    ForeignDirectory,
    /// The preferred node misses a change of the configuration, and cannot load it when it returns.
    Outdated,
}

pub(crate) const STORAGE_FAULTS: [StorageFault; 8] = [
    StorageFault::SlowDisks(50),
    StorageFault::SlowDisks(200),
    StorageFault::Reverted,
    StorageFault::RevertedWithoutLeader,
    StorageFault::Cloned,
    StorageFault::Replaced,
    StorageFault::ForeignDirectory,
    StorageFault::Outdated,
];

impl StorageFault {
    pub(crate) fn name(self) -> String {
        match self {
            Self::SlowDisks(millis) => format!("{millis} ms per flush"),
            Self::Reverted => "reverted".into(),
            Self::RevertedWithoutLeader => "reverted without leader".into(),
            Self::Cloned => "cloned".into(),
            Self::Replaced => "replaced".into(),
            Self::ForeignDirectory => "foreign directory".into(),
            Self::Outdated => "outdated files".into(),
        }
    }

    /// Injects the fault into a settled cluster and removes it again. The cluster needs a shared file and a spare
    /// host. `round` varies the affected node.
    pub(crate) fn run(self, site: &mut Lan, ledger: &Ledger, round: usize) {
        let holder = site.holder();
        let mut standbys = site.proxies();
        standbys.retain(|host| *host != holder);
        let standby = standbys[round % standbys.len()];
        let mut scene = Scene { site, ledger, holder, standby };
        match self {
            Self::SlowDisks(millis) => scene.slow_disks(Duration::from_millis(millis)),
            Self::Reverted => scene.reverted(),
            Self::RevertedWithoutLeader => scene.reverted_without_leader(),
            Self::Cloned => scene.cloned(if round.is_multiple_of(2) { holder } else { standby }),
            Self::Replaced => scene.replaced(),
            Self::ForeignDirectory => scene.foreign_directory(),
            Self::Outdated => scene.outdated(),
        }
    }
}

struct Scene<'a> {
    site: &'a mut Lan,
    ledger: &'a Ledger,
    holder: usize,
    standby: usize,
}

impl Scene<'_> {
    fn is_pair(&self) -> bool {
        self.site.world.hosts == 2
    }

    /// Kills the holder, and waits for a successor that has all changes.
    #[track_caller]
    fn fail_over(&mut self) -> usize {
        let holder = self.holder;
        self.site.kill_all(holder);
        let successor = self.site.holder_among(|host| host != holder);
        self.ledger.assert_on(self.site, successor);
        successor
    }

    fn slow_disks(&mut self, flush_time: Duration) {
        self.site.set_flush_time(flush_time);
        let successor = self.fail_over();
        self.site.start_host(self.holder);
        self.ledger.add(self.site, successor);
        self.site.set_flush_time(Duration::ZERO);
    }

    /// Stops the standby, and reverts it to a state that lacks a change which all nodes have applied.
    fn revert_standby(&mut self) {
        let copy = self.site.path("earlier");
        self.site.copy_data_dir(self.standby, &copy);
        self.ledger.settle(self.site);
        self.site.replace_data_dir(self.standby, &copy);
    }

    fn reverted(&mut self) {
        self.revert_standby();
        self.site.start_host(self.standby);
        self.ledger.assert_on(self.site, self.standby);
        self.ledger.settle(self.site);
        self.holder = self.site.holder();
        self.fail_over();
        self.site.start_host(self.holder);
    }

    fn reverted_without_leader(&mut self) {
        self.revert_standby();
        self.site.kill_all(self.holder);
        self.site.start_host(self.standby);
        // The cluster may wait for the leader to return. A pair's lone node cannot detect that its state is old.
        let mut successor = None;
        let _ = eventually(TAKEOVER_TIME, || {
            successor = self.site.responder("10.77.0.100");
            successor.is_some()
        });
        if let Some(successor) = successor
            && !self.is_pair()
        {
            let missing = self.ledger.missing_on(self.site, successor);
            assert!(missing.is_empty(), "the holder lacks {missing:?}\n{}", self.site.all_logs());
        }
        self.site.start_host(self.holder);
    }

    fn cloned(&mut self, original: usize) {
        self.copy_to_spare(original);
        self.fail_over_beside_copy(original);
    }

    fn replaced(&mut self) {
        let standby = self.standby;
        self.site.kill_all(standby);
        self.copy_to_spare(standby);
        fs::remove_dir_all(self.site.data_dir(standby)).unwrap();
        self.site.start_host(standby);
        self.site.wait_for_status(standby, ", learner, ");
        let add = format!("cluster add-node {} {}", Lan::name(standby), self.site.link(standby));
        self.site.wait_until("the replacement", || self.site.command(self.holder, &add) == "\n");
        self.ledger.settle(self.site);
        self.fail_over_beside_copy(standby);
    }

    fn copy_to_spare(&self, original: usize) {
        let place = self.site.path(SPARE_DIRECTORY);
        fs::create_dir_all(&place).unwrap();
        self.site.copy_data_dir(original, &place.join(Lan::name(original)));
    }

    /// Starts the copy of `original` on the spare host. It must not take the VIP, even when the holder crashes.
    fn fail_over_beside_copy(&mut self, original: usize) {
        let spare = self.site.world.spare();
        let place = self.site.path(SPARE_DIRECTORY);
        let watch = ClaimWatch::start(&self.site.world);
        // A refusal to start is a valid reaction.
        let clone = self.site.shared_launch(original, spare, &place).start().ok();
        if let Some(clone) = &clone {
            // A copy can only detect an original that still runs.
            let has_reacted = || ["is a copy", "[ALERT]"].iter().any(|text| clone.stderr().contains(text));
            self.site.wait_until("the copy's reaction", has_reacted);
        }
        sleep(TAKEOVER_TIME);
        self.ledger.settle(self.site);

        self.holder = self.site.holder();
        self.site.kill_all(self.holder);
        self.site.holder();
        if self.is_pair() {
            // The survivor may merely have been faster than the copy.
            self.site.kill_all(1 - self.holder);
        }
        sleep(TAKEOVER_TIME);
        let log = clone.as_ref().map(|clone| clone.stderr()).unwrap_or_default();
        assert!(!watch.stop().include(spare), "the copy took the VIP\n{log}{}", self.site.all_logs());

        if self.is_pair() {
            self.site.start_host(1 - self.holder);
        }
        self.site.start_host(self.holder);
        self.ledger.settle(self.site);
    }

    fn foreign_directory(&mut self) {
        let [own, foreign] = ["own", "foreign"].map(|name| self.site.path(name));
        self.site.copy_data_dir(self.holder, &foreign);
        self.site.kill_all(self.standby);
        self.site.copy_data_dir(self.standby, &own);
        self.site.replace_data_dir(self.standby, &foreign);
        let launch = self.site.shared_launch(self.standby, self.standby, self.site.directory());
        let impostor = launch.start().ok();
        let is_admitted = eventually(TAKEOVER_TIME, || {
            self.site.command(self.standby, "show cluster").contains("\nquorum: yes\n")
        });
        let log = impostor.map(|impostor| impostor.stderr()).unwrap_or_default();
        assert!(!is_admitted, "a node runs with another's state\n{log}{}", self.site.all_logs());
        self.site.holder();
        self.site.replace_data_dir(self.standby, &own);
        self.site.start_host(self.standby);
    }

    fn outdated(&mut self) {
        let outdated = self.standby;
        let original = self.site.shared_config();
        let changed = format!("{original}frontend added\n bind :89\n http-request return status 200\n");

        self.restart_preferring(Some(outdated));
        self.site.holder_among(|host| host == outdated);
        self.site.kill_all(outdated);
        self.holder = self.site.holder();

        let occupy =
            World::within(&self.site.world.host(outdated), || TcpListener::bind("0.0.0.0:89").unwrap());
        let other_program = occupy.join().unwrap();
        if self.is_pair() {
            // The survivor has no quorum for a push.
            self.site.wait_for_status(self.holder, "\npair: serving alone");
            fs::write(self.site.installed_file(self.holder), &changed).unwrap();
            self.site.reload(self.holder);
        } else {
            self.push(&changed);
        }

        let watch = ClaimWatch::start(&self.site.world);
        self.site.start_host(outdated);
        self.site.wait_for_status(outdated, "\nquorum: yes\n");
        sleep(TAKEOVER_TIME);
        let has_third_proxy = self.site.proxies().len() > 2;
        if has_third_proxy {
            self.site.kill_all(self.holder);
            self.site.holder();
        }
        assert!(!watch.stop().include(outdated), "the outdated node took the VIP\n{}", self.site.all_logs());
        if has_third_proxy {
            self.site.start_host(self.holder);
        }

        drop(other_program);
        if self.is_pair() {
            self.push(&changed);
        }
        // After a push, the node retries by itself.
        self.site.holder_among(|host| host == outdated);
        assert_eq!(fs::read_to_string(self.site.installed_file(outdated)).unwrap(), changed);
        self.ledger.settle(self.site);
        self.push(&original);
        self.restart_preferring(None);
    }

    /// Restarts all nodes at once, because `prefer` takes its value from their environment.
    fn restart_preferring(&mut self, preferred: Option<usize>) {
        let hosts = 0..self.site.world.hosts;
        self.site.preferred = preferred;
        for host in hosts.clone() {
            self.site.kill_all(host);
        }
        for host in hosts {
            self.site.start_host(host);
        }
        self.ledger.settle(self.site);
    }

    /// Pushes `config`, again if an election interrupts that, and waits until the running nodes have installed it.
    #[track_caller]
    fn push(&self, config: &str) {
        let site = &*self.site;
        let mut result = Ok(());
        let is_accepted = eventually(site.timeout, || {
            result = site.push_config(self.holder, config);
            result.is_ok()
        });
        assert!(is_accepted, "{result:?}\n{}", site.all_logs());
        for host in site.proxies().into_iter().filter(|host| site.is_live(*host)) {
            let file = site.installed_file(host);
            site.wait_until("the pushed file", || fs::read_to_string(&file).is_ok_and(|text| text == config));
        }
    }
}

/// Runs each fault once, on `hosts` nodes.
fn check(name: &str, hosts: usize, long_timeouts: bool, faults: &[StorageFault]) {
    let Some(world) = World::with_spare(name, hosts) else { return };
    world.add_default_routes();
    let more = if world.hosts == 2 { " pair on\n" } else { "" };
    let mut site = Lan::start_in(world, Failover::SharedFile { long_timeouts, more });
    let ledger = Ledger::new(&site);
    ledger.settle(&site);
    for fault in faults {
        let watch = ClaimWatch::start(&site.world);
        fault.run(&mut site, &ledger, 0);
        ledger.settle(&site);
        assert_eq!(watch.stop().overlap(), Duration::ZERO, "{fault:?}\n{}", site.all_logs());
    }
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn vip_fails_over_with_slow_disks_and_default_timers() {
    check("ss", 3, false, &[StorageFault::SlowDisks(200)]);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn reverted_node_catches_up_and_never_serves_its_old_state() {
    check("sr", 3, true, &[StorageFault::Reverted, StorageFault::RevertedWithoutLeader]);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn clone_of_a_pairs_holder_never_takes_the_vip() {
    check("sc", 2, true, &[StorageFault::Cloned]);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn replaced_node_of_a_pair_never_takes_the_vip() {
    check("sp", 2, true, &[StorageFault::Replaced]);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn outdated_node_takes_the_vip_only_once_it_is_current() {
    check("so", 3, true, &[StorageFault::Outdated]);
}

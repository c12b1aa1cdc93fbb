//! A rolling upgrade from the oldest release that can share a cluster with this build.

use crate::support::releases::build_earlier_release;
use crate::vip::fixture::{Failover, Lan};
use crate::vip::load::Load;
use crate::vip::shared_file::DENIED;
use crate::vip::tables::status;
use crate::vip::world::VIP;
use lb_harness::http_request;
use nix::sys::signal::Signal;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

/// Client timeout. It leaves time for TCP to retransmit a lost packet, which takes one second.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(5);

const LIMITED: &str = "\
    frontend limited
        bind :81
        stick-table type string size 1k store server_id,gpt0,http_req_cnt
        http-request track-sc0 path
        http-request deny if { sc_get_gpt0(0) eq 1 }
        http-request return status 429 if { sc_http_req_cnt(0) gt 5 }
        http-request return status 200\n";

struct Upgrade {
    site: Lan,
    /// The names of the steps so far. Each has left bans, counts and a pushed backend.
    steps: Vec<String>,
}

#[test]
#[ignore = "builds version 0.8, which takes minutes; `just vip rolling-upgrades` runs it"]
fn a_rolling_upgrade_keeps_traffic_bans_counts_pushes_and_failover() {
    let old = build_earlier_release();
    let new = Path::new(crate::lb());
    let failover = Failover::SharedFile { long_timeouts: true, more: LIMITED };
    let Some(mut site) = Lan::start_with_binary("u", failover, &old) else { return };
    site.repeats_commands = true;
    let mut upgrade = Upgrade { site, steps: Vec::new() };
    let [first, second, last] = [0, 1, 2];

    upgrade.without_failed_request(|upgrade| {
        upgrade.change_through(last);
        upgrade.install(first, new);
        upgrade.move_vip_to(last);
        upgrade.change_through(first);
        upgrade.move_vip_to(first);
        upgrade.change_through(last);
        upgrade.push_and_roll_back(last, first);
        upgrade.push_and_roll_back(first, last);
    });
    // Only old nodes can replace this holder, and only new ones the next.
    upgrade.crash_holder(first, new);

    upgrade.without_failed_request(|upgrade| {
        upgrade.install(second, new);
        upgrade.move_vip_to(last);
    });
    upgrade.crash_holder(last, &old);

    upgrade.without_failed_request(|upgrade| {
        upgrade.change_through(last);
        upgrade.move_vip_to(last);
        upgrade.install(last, new);
        upgrade.change_through(last);
        upgrade.push_and_roll_back(last, first);
        upgrade.push_and_roll_back(first, last);
    });
}

impl Upgrade {
    fn without_failed_request(&mut self, work: impl FnOnce(&mut Self)) {
        let load = Load::with_timeout(&self.site.world, (VIP, 80).into(), CLIENT_TIMEOUT);
        work(self);
        let probes = load.stop();
        let failed = probes.iter().filter(|(.., by)| by.is_none()).count();
        assert!(failed == 0 && !probes.is_empty(), "{failed} of {} requests failed", probes.len());
    }

    /// Follows the manual's steps for one node.
    fn install(&mut self, host: usize, program: &Path) {
        self.set_maintenance(host, "on");
        self.site.holder_among(|holder| holder != host);
        self.site.signal(host, Signal::SIGTERM);
        self.site.reap(host);
        self.start(host, program);
        self.set_maintenance(host, "off");
    }

    fn crash_holder(&mut self, holder: usize, program: &Path) {
        assert_eq!(self.site.holder(), holder);
        self.site.signal_all(holder, Signal::SIGKILL);
        self.site.reap(holder);
        self.site.holder_among(|host| host != holder);
        self.start(holder, program);
    }

    fn start(&mut self, host: usize, program: &Path) {
        self.site.program = program.to_owned();
        self.site.start_host(host);
        self.site.wait_until_following(host);
        self.await_all_changes();
    }

    fn move_vip_to(&self, host: usize) {
        let others = || (0..3).filter(move |other| *other != host);
        for other in others() {
            self.set_maintenance(other, "on");
        }
        self.site.holder_among(|holder| holder == host);
        for other in others() {
            self.set_maintenance(other, "off");
        }
    }

    fn set_maintenance(&self, host: usize, state: &str) {
        self.run(host, &format!("cluster maintenance {state}"));
    }

    /// Runs a command that prints nothing.
    #[track_caller]
    fn run(&self, host: usize, line: &str) {
        assert_eq!(self.site.command(host, line), "\n", "{line}");
    }

    /// Makes one change of each kind through `host`.
    fn change_through(&mut self, host: usize) {
        let step = format!("step{}", self.steps.len());
        self.run(host, &format!("add acl {} /{step}", self.site.path(DENIED).display()));
        self.run(host, &format!("set table limited key /{step}-ban data.server_id 2 data.gpt0 1"));
        // Two requests to each node reach the limit only if they are added up.
        for node in [0, 1, 2, 0, 1, 2] {
            status(&self.site, node, &format!("/{step}-count"));
        }
        self.steps.push(step);
        self.site.push_config(host, &self.config()).unwrap();
        self.await_all_changes();
    }

    fn config(&self) -> String {
        let backends: Vec<_> = self.steps.iter().map(|step| format!("backend {step}\n")).collect();
        self.site.shared_config() + &backends.concat()
    }

    fn push_and_roll_back(&self, pusher: usize, other: usize) {
        let has_mistake = |host| self.site.command(host, "show backend").contains("\nmistake\n");
        self.site.push_config(pusher, &(self.config() + "backend mistake\n")).unwrap();
        self.site.wait_until("the push", || (0..3).all(has_mistake));

        let mut rollback = Command::new(&self.site.program);
        rollback.args(["cluster", "rollback", "--watch", "1", "--rollback-on", "none", "--socket"]);
        let output = rollback.arg(self.site.socket(other)).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        self.site.wait_until("the rollback", || !(0..3).any(has_mistake));
        self.await_all_changes();
    }

    fn await_all_changes(&self) {
        let site = &self.site;
        for step in &self.steps {
            for host in 0..3 {
                let entry = |key| format!("show table limited key /{step}-{key}");
                site.wait_for_output(host, &entry("count"), " http_req_cnt=6\n");
                site.wait_for_output(host, &entry("ban"), " server_id=2 gpt0=1 ");
                assert_eq!(status(site, host, &format!("/{step}-ban")), 403);
                let list = format!("show acl {}", site.path(DENIED).display());
                site.wait_for_output(host, &list, &format!(" /{step}\n"));
                let has_backend = || site.command(host, "show backend").contains(&format!("\n{step}\n"));
                site.wait_until("the pushed backend", has_backend);
            }

            let request = format!("GET /{step}");
            let client = site.world.on_client(move || http_request((VIP, 80).into(), &request, &[], ""));
            assert_eq!(client.join().unwrap().unwrap().status, 403);
        }
    }
}

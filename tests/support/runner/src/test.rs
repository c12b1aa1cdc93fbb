//! Description of one test: its name, the command that runs it, and when it starts relative to other tests.

use crate::Result;
use crate::cargo::Binary;
use lb_harness::debian::Tool;
use lb_harness::listing::{self, Tier};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// Name prefixes and tiers of the `.vtc` files, which have no functions that could carry `#[ignore]`.
const VTEST_SUITES: &[(&str, Tier)] =
    &[("regression::", Tier::Extended), ("vtc::lb::", Tier::Extended), ("vtc::haproxy::", Tier::Campaign)];

/// Name prefix of the tests that [`Test::with_pingora`] returns.
const PINGORA_SUITE: &str = "pingora::";

/// Name prefixes of the longest tests. They start first, in this order, so that no long test is left
/// running alone at the end.
const START_FIRST: &[&str] = &[
    "management::api::console::cluster::",
    "management::api::console::operators",
    "project::demo::postgresql::",
    "reloads::process::load::",
    "vip::outages",
    "cluster::",
    "conformance::wire::",
    "project::demo::",
    "vip::",
    "documentation::",
];

/// Name prefixes of the tests that compute for many seconds.
const CPU_BOUND: &[&str] = &[
    "management::api::clients::",
    "conformance::conversations::sites::random",
    "conformance::generated::",
    "haproxy_cfg_parser::suites::messages::haproxy",
    "lb_cluster::health::tests::simulation::",
    "lb_cluster::suites::sim::",
    "http::message_path::matrix::",
    "modules::discovery::edge_cases::ten_thousand",
    "modules::quic::limits::stalled_uploads",
];

/// Name prefixes of the tests that need a mostly idle machine:
///
/// - The count of shared health checks, because a node that is starved of CPU makes the others check more.
/// - The even spread of health checks, because a stall makes them arrive in a burst.
/// - An election among in-process nodes, because their threads do not have real-time priority.
/// - Reload tests, because their traffic must not time out.
/// - Tests of the demo, because Chromium and PostgreSQL start slowly, and because they count failed requests.
/// - VIP handover tests, because connections are dropped if the leadership transfer misses its deadline.
/// - `wire` tests, because they replay dozens of recorded exchanges at once with short timeouts.
const TIMING_SENSITIVE: &[&str] = &[
    "cluster::health::sharing_cuts",
    "servers::health_checks::many_servers::checking_300",
    "lb_cluster::suites::node::three_nodes",
    "lb_cluster::suites::node::wiped_node",
    "reloads::process::load::",
    "reloads::no_request_fails",
    "management::api::console::operators",
    "management::api::console::cluster::",
    "project::demo::browser::",
    "project::demo::postgresql::",
    "project::demo::restart_of_a_whole_tier",
    "project::demo::stopped_tier",
    "project::demo::vip_fails_over",
    "vip::pair::survivor_serves_alone",
    "vip::takeover::connections_outlive",
    "vip::takeover::no_new_connection",
    "conformance::wire::haproxy_matches_the_recording",
    "conformance::wire::lb_matches_the_recording",
];

/// Name prefixes of the tests in which lb must renew leases on time. These are timing-sensitive unless its Raft
/// threads get real-time priority.
const LEASE_BOUND: &[&str] = &[
    "cluster::",
    "management::api::cluster::",
    "management::api::console::",
    "management::problems::faults_of_other_nodes",
    "modules::acme_dns::new_leader",
    "modules::cache::purge_reaches",
    "project::demo::",
    "servers::outliers::shared_checks",
    "servers::tiers::each_node_finds",
    "vip::",
];

/// Name prefixes of the tests that run alone:
///
/// - A count of preemptions, which other tests also cause.
/// - The generated outages, because two dozen sites run at once, and a stall makes their verdicts inconclusive.
const EXCLUSIVE: &[&str] =
    &["lb::load::reload::tests::yielding_work_progresses", "management::generated_outages::"];

/// Third-party tests whose expectations depend on timing, one per line. They run alone.
const RACY: &str = include_str!("../../../suites/conformance/regression/racy.txt");

/// Returns a name prefix of this module that matches none of `tests`, as happens after a test is renamed.
pub fn unused_prefix(tests: &[Test]) -> Option<&'static str> {
    let prefixes = [START_FIRST, CPU_BOUND, TIMING_SENSITIVE, LEASE_BOUND, EXCLUSIVE].concat();
    prefixes.into_iter().find(|prefix| !tests.iter().any(|test| test.name.starts_with(prefix)))
}

/// A part of a run. Each begins when the previous one has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// Most tests, as many at a time as keep the CPUs busy.
    Busy,
    /// The tests that need a mostly idle machine.
    Quiet,
    /// The tests that run alone.
    Exclusive,
}

impl Phase {
    pub const ALL: [Self; 3] = [Self::Busy, Self::Quiet, Self::Exclusive];
}

/// A command line and its working directory.
#[derive(Clone, Debug)]
pub struct Invocation {
    program: PathBuf,
    arguments: Vec<String>,
    environment: Vec<(&'static str, &'static str)>,
    directory: PathBuf,
}

impl Invocation {
    pub fn new(program: &str, directory: &Path) -> Self {
        Self {
            program: program.into(),
            arguments: Vec::new(),
            environment: Vec::new(),
            directory: directory.into(),
        }
    }

    /// Returns a copy with more arguments.
    pub fn with<'a>(&self, arguments: impl IntoIterator<Item = &'a str>) -> Self {
        let mut copy = self.clone();
        copy.arguments.extend(arguments.into_iter().map(String::from));
        copy
    }

    /// Returns the command that runs this test, through setsid(1) if that is installed.
    ///
    /// setsid gives each test its own session, and Linux divides CPU time equally between sessions (see
    /// "autogroup" in sched(7)). Otherwise a test with many busy threads could starve other tests.
    pub fn command(&self) -> Command {
        let setsid = Tool { program: "setsid", package: "util-linux" }.find();
        let mut command = Command::new(setsid.as_ref().unwrap_or(&self.program));
        if setsid.is_some() {
            command.arg(&self.program);
        }
        command.args(&self.arguments).envs(self.environment.iter().copied());
        command.current_dir(&self.directory).stdin(Stdio::null());
        command
    }
}

#[derive(Debug)]
pub struct Test {
    /// Full name, such as `vip::outages::outages`. The part before the first `::` names the suite.
    pub name: String,
    pub tier: Tier,
    pub invocation: Invocation,
}

impl Test {
    /// Lists the tests of a binary that speaks the protocol of Rust's test harness.
    pub fn list(binary: &Binary) -> Result<Vec<Self>> {
        let mut tests = Vec::new();
        for (name, tier) in listing::tests_of(&binary.invocation.program)? {
            let invocation = binary.invocation.with(["--exact", &name, "--include-ignored", "--nocapture"]);
            let name = format!("{}{name}", binary.prefix);
            let vtest_suite = VTEST_SUITES.iter().find(|(prefix, _)| name.starts_with(prefix));
            let tier = vtest_suite.map_or(tier, |(_, tier)| *tier);
            tests.push(Self { name, tier, invocation });
        }
        Ok(tests)
    }

    /// Returns the copy of a test of the suite `http` in which lb forwards with `engine pingora`.
    pub fn with_pingora(&self) -> Option<Self> {
        if self.suite() != "http" || self.tier == Tier::Campaign {
            return None;
        }
        let mut invocation = self.invocation.clone();
        invocation.environment.push(("LB_ENGINE", "pingora"));
        Some(Self { name: format!("{PINGORA_SUITE}{}", self.name), tier: Tier::Extended, invocation })
    }

    /// Wraps all documentation tests as one test, because only Cargo can run them.
    pub fn documentation(invocation: Invocation) -> Self {
        Self { name: "documentation::examples".into(), tier: Tier::Extended, invocation }
    }

    /// Wraps a shell script as a test.
    #[cfg(test)]
    pub fn shell(name: &str, script: &str) -> Self {
        let invocation = Invocation::new("sh", Path::new(".")).with(["-c", script]);
        Self { name: name.into(), tier: Tier::Main, invocation }
    }

    pub fn suite(&self) -> &str {
        self.name.split("::").next().unwrap_or_default()
    }

    fn is_in(&self, prefixes: &[&str]) -> bool {
        let name = self.name.strip_prefix(PINGORA_SUITE).unwrap_or(&self.name);
        prefixes.iter().any(|prefix| name.starts_with(prefix))
    }

    /// Returns the phase in which the test runs. `has_realtime` is whether lb may use real-time scheduling.
    pub fn phase(&self, has_realtime: bool) -> Phase {
        let is_racy = |file: &str| RACY.lines().any(|line| line == file);
        if self.is_in(EXCLUSIVE) || self.name.strip_prefix("regression::").is_some_and(is_racy) {
            Phase::Exclusive
        } else if self.is_in(TIMING_SENSITIVE) || !has_realtime && self.is_in(LEASE_BOUND) {
            Phase::Quiet
        } else {
            Phase::Busy
        }
    }

    /// Returns whether the test keeps a core busy. Few such tests run at a time, so that they do not starve tests with
    /// timeouts.
    pub fn is_cpu_bound(&self) -> bool {
        self.is_in(CPU_BOUND)
    }

    /// Returns the key by which tests are sorted before a run: the longest tests (`START_FIRST`) start
    /// first.
    pub fn start_order(&self) -> usize {
        START_FIRST.iter().position(|prefix| self.name.starts_with(prefix)).unwrap_or(START_FIRST.len())
    }
}

//! Runs an engine inside the test process, to test code that is linked into it: Pingora modules and failing threads.
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a test ends at what goes wrong")]

mod application;
mod pingora;
mod watchdog;

use haproxy_cfg_parser::model::Config;
use haproxy_cfg_parser::{Diagnostic, Severity, Source, SystemWorld, parse};
use lb_engine::compile::compile;
use lb_engine::engine::{Engine, Hooks};
use lb_engine::extension::Extension;
use lb_engine::listen::{Offered, bind};
use lb_engine::stats::Process;
use lb_proxy::change::Local;
use lb_proxy::compile::{Options, Plan};
use lb_proxy::model::check::Unconditional;
use lb_wire::process::Facts;
use lb_wire::{clock, process};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

fn process_info() -> Process {
    Process {
        product: "HAProxy".into(),
        version: "0".into(),
        release_date: "2026/01/01".into(),
        pid: std::process::id(),
        node: process::hostname(),
        description: None,
        started: SystemTime::now(),
        files: 0.into(),
        hard_maxconn: 100.into(),
        warnings: 0.into(),
        startup_logs: String::new(),
        environment: Vec::new(),
        sockets: Vec::new(),
    }
}

fn plan(text: &str) -> Plan {
    let world = SystemWorld::default();
    let (config, findings): (Config, Vec<Diagnostic>) = parse(&[Source::new("program.cfg", text)], &world);
    assert!(findings.iter().all(|finding| finding.severity != Severity::Alert), "{findings:#?}");
    let options = Options { threads: 2, maxconn: 100, ..Options::new(&world) };
    compile(&Arc::new(config), &options).expect("the configuration is valid").0
}

/// Returns an unused loopback address.
fn free_address() -> SocketAddr {
    lb_harness::loopback::free_port().unwrap()
}

fn start(address: SocketAddr, prelude: &str, thread_start: fn(usize)) -> Engine {
    let plan = Arc::new(plan(&format!(
        "global
             {prelude}
         frontend f
             mode http
             timeout client 5s
             bind {address}
             http-request return status 200 content-type text/plain string hello\n"
    )));
    process::set_facts(Facts {
        pid: std::process::id(),
        hostname: process::hostname(),
        node: process::hostname(),
        started_at: SystemTime::now(),
        started: clock::start(),
        threads: plan.threads,
    });

    let sockets = bind(&plan, &Offered::default()).expect("the address is free");
    let hooks = Hooks {
        thread_start: Box::new(thread_start),
        authority: Arc::new(Local),
        process: Arc::new(process_info()),
        probes: Arc::new(Unconditional),
        admin_timeout: Duration::from_secs(10),
        extension: Extension::default(),
    };
    let engine = Engine::start(Arc::clone(&plan), sockets, hooks).expect("threads start");
    assert!(Arc::ptr_eq(&engine.plan(), &plan));
    engine
}

#[test]
fn failure_of_one_traffic_thread_stops_the_engine() {
    let engine = start(free_address(), "", |index| assert_ne!(index, 1, "simulated failure"));
    engine.wait();
    assert!(engine.is_finished());
}

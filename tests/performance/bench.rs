//! Compares lb's CPU time per request and memory per connection with HAProxy and nginx:
//! `cargo bench --workspace --bench performance`.
//!
//! `README.md` in this directory describes the method and the output.

mod drain;
mod figures;
mod h2;
mod idle;
mod options;
mod scenario;
mod sink;
mod stand;
mod wrk;

use std::io;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Instant;

use figures::{Round, Verdict};
use lb_harness::debian;
use options::{Action, Baseline, Options};
use scenario::{Goal, LARGE, Scenario};
use stand::{Cpus, Running, Testbed};
use wrk::LoadGenerators;

/// Paths of the external programs that the benchmark runs.
struct Programs {
    haproxy: PathBuf,
    nginx: PathBuf,
    loads: LoadGenerators,
}

fn main() -> ExitCode {
    let options = match options::parse(env!("CARGO_BIN_EXE_lb").into()) {
        Ok(Action::Run(options)) => options,
        Ok(Action::List) => {
            scenario::ALL
                .iter()
                .for_each(|scenario| println!("{:12} {}", scenario.name, scenario.description));
            return ExitCode::SUCCESS;
        }
        Ok(Action::Help) => {
            println!("{}", options::USAGE);
            return ExitCode::SUCCESS;
        }
        Err(error) => {
            eprintln!("performance: {error}\n{}", options::USAGE);
            return ExitCode::from(2);
        }
    };
    let known = debian::find_all([debian::HAPROXY, debian::NGINX, debian::WRK]);
    let needs_h2load = scenario::ALL.iter().any(|scenario| scenario.is_http2() && options.wants(scenario));
    let h2load = if needs_h2load { debian::find_all([debian::H2LOAD]) } else { Ok(Default::default()) };
    let programs = match known.and_then(|known| Ok((known, h2load?))) {
        Ok(([haproxy, nginx, wrk], [h2load])) => {
            Programs { haproxy, nginx, loads: LoadGenerators { wrk, h2load } }
        }
        Err(missing) => {
            println!("performance: skipped, {missing}");
            return if debian::tools_required() { ExitCode::FAILURE } else { ExitCode::SUCCESS };
        }
    };
    match measure_all(&options, &programs) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("performance: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Runs the selected benchmark scenarios and prints their results. Returns `false` if a scenario failed, or
/// if lb missed its performance target by more than the allowed margin.
fn measure_all(options: &Options, programs: &Programs) -> io::Result<bool> {
    let known = |name: &String| scenario::ALL.iter().any(|scenario| options::name_matches(name, scenario));
    if let Some(unknown) = options.scenarios.iter().find(|name| !known(name)) {
        return Err(io::Error::other(format!("unknown scenario '{unknown}' (see --list)")));
    }
    let processors = Cpus::choose()?;
    stand::raise_file_limit()?;
    println!(
        "{} rounds of {} s; proxies on CPU {}, load and web server on CPU {}; medians",
        options.rounds, options.seconds, processors.proxy, processors.load
    );
    let mut verdicts = Vec::new();
    for scenario in scenario::ALL.iter().filter(|scenario| options.wants(scenario)) {
        println!("\n{}: {}", scenario.name, scenario.description);
        let measure = || {
            measure(scenario, options, programs, processors).unwrap_or_else(|error| {
                println!("  failed: {error}");
                Verdict::Failed
            })
        };
        let mut verdict = measure();
        if matches!(verdict, Verdict::FarBeyond(_)) {
            println!("  goal missed by more than the tolerance; retrying with new processes");
            verdict = measure();
        }
        verdicts.push((scenario, verdict));
    }
    println!("\n{}", figures::summary(&verdicts));
    Ok(verdicts.iter().all(|(_, verdict)| verdict.acceptable()))
}

/// Measures one scenario on every proxy and prints its table.
fn measure(
    scenario: &Scenario,
    options: &Options,
    programs: &Programs,
    processors: Cpus,
) -> io::Result<Verdict> {
    let folder = tempfile::tempdir()?;
    let testbed = Testbed::start(folder.path(), &programs.nginx, processors, LARGE)?;
    let start_all = || -> io::Result<Vec<(&'static str, Running)>> {
        let mut proxies = vec![("lb", testbed.haproxy(&options.subject, "lb", scenario)?)];
        for rival in &options.baselines {
            match (rival, scenario.nginx_conf) {
                (Baseline::Haproxy, _) => {
                    proxies.push(("haproxy", testbed.haproxy(&programs.haproxy, "haproxy", scenario)?));
                }
                (Baseline::Nginx, Some(conf)) => {
                    proxies.push(("nginx", testbed.nginx("nginx", scenario, conf)?))
                }
                (Baseline::Nginx, None) => {}
            }
        }
        Ok(proxies)
    };
    match scenario.goal {
        Goal::CpuRatio(goal) => {
            let proxies = start_all()?;
            warm_up(&proxies, scenario, &testbed, &programs.loads)?;
            let mut rounds = Vec::new();
            for _ in 0..options.rounds {
                let one = |(_, proxy): &(_, Running)| {
                    load(proxy, scenario, &testbed, &programs.loads, options.seconds)
                };
                rounds.push(proxies.iter().map(one).collect::<io::Result<Vec<Round>>>()?);
            }
            let names: Vec<&str> = proxies.iter().map(|(name, _)| *name).collect();
            Ok(figures::print_cpu(&names, &rounds, goal))
        }
        Goal::IdleBytes(goal) => {
            let mut rounds = Vec::new();
            let mut names = Vec::new();
            for _ in 0..options.rounds {
                // Start new processes for each round, because a proxy may retain memory from the
                // previous one.
                let proxies = start_all()?;
                warm_up(&proxies, scenario, &testbed, &programs.loads)?;
                let growth = |(_, proxy): &(_, Running)| idle::growth_per_connection(proxy, scenario);
                rounds.push(proxies.iter().map(growth).collect::<io::Result<Vec<f64>>>()?);
                names = proxies.iter().map(|(name, _)| *name).collect();
            }
            Ok(figures::print_idle(&names, &rounds, goal))
        }
    }
}

/// Applies one second of unmeasured load to fill buffers, pools and caches.
fn warm_up(
    proxies: &[(&str, Running)],
    scenario: &Scenario,
    testbed: &Testbed,
    loads: &LoadGenerators,
) -> io::Result<()> {
    let one = |(_, proxy): &(_, Running)| wrk::run(loads, &testbed.dir, scenario, proxy.port, 1).map(|_| ());
    proxies.iter().try_for_each(one)
}

/// Applies load to one proxy and measures its CPU time.
fn load(
    proxy: &Running,
    scenario: &Scenario,
    testbed: &Testbed,
    loads: &LoadGenerators,
    seconds: u32,
) -> io::Result<Round> {
    let lines = testbed.sink.lines();
    let (before, begin) = (proxy.usage()?, Instant::now());
    let load = wrk::run(loads, &testbed.dir, scenario, proxy.port, seconds)?;
    let after = proxy.usage()?;
    let logged = testbed.sink.lines() - lines;
    // Require log lines for at least half of the requests, so that a proxy cannot look faster by skipping
    // them. Some loss is normal, because the kernel may drop syslog datagrams.
    if scenario.logged && logged < load.requests / 2 {
        return Err(io::Error::other(format!("only {logged} log lines for {} requests", load.requests)));
    }
    Ok(Round {
        cpu: (after.total() - before.total()).as_secs_f64() / load.requests as f64,
        user: after.user.saturating_sub(before.user).as_secs_f64() / load.requests as f64,
        busy: (after.total() - before.total()).as_secs_f64() / begin.elapsed().as_secs_f64(),
        load,
    })
}

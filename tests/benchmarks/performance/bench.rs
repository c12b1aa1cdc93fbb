//! Compares lb's CPU time per request and memory per connection with HAProxy and nginx:
//! `cargo bench --workspace --bench performance`.
//!
//! `README.md` in this directory describes the method and the output.

mod drain;
mod figures;
mod floor;
mod h2;
mod idle;
mod interleave;
mod latency;
mod options;
mod scenario;
mod sink;
mod stand;
mod wrk;

use std::io;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use figures::{Round, Verdict};
use interleave::Turns;
use lb_harness::{cpu::Usage, debian};
use options::{Action, Baseline, Options};
use scenario::{Client, Goal, LARGE, Scenario};
use stand::{Cpus, Running, Testbed};
use wrk::LoadGenerators;

/// Rounds after which the proxies are restarted, because a process's memory layout affects its speed.
const ROUNDS_PER_START: u32 = 6;

/// Memory hardly varies between rounds, so a few are enough.
const MAX_MEMORY_ROUNDS: u32 = 3;

/// A running proxy and its name.
type Proxy = (&'static str, Running);

/// Paths of the external programs that the benchmark runs.
struct Programs {
    haproxy: PathBuf,
    nginx: PathBuf,
    loads: LoadGenerators,
}

fn main() -> ExitCode {
    if std::env::var_os(floor::VARIABLE).is_some() {
        eprintln!("floor: {:?}", floor::run());
        return ExitCode::FAILURE;
    }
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
    let start_all = |scenario: &Scenario| -> io::Result<Vec<Proxy>> {
        let mut proxies = vec![("lb", testbed.haproxy(&options.subject, "lb", scenario)?)];
        for rival in &options.baselines {
            match (rival, scenario.nginx_conf) {
                (Baseline::Haproxy, _) => {
                    proxies.push(("haproxy", testbed.haproxy(&programs.haproxy, "haproxy", scenario)?));
                }
                (Baseline::Nginx, Some(conf)) => {
                    proxies.push(("nginx", testbed.nginx("nginx", scenario, conf)?))
                }
                (Baseline::Floor, _) if scenario.has_floor => {
                    proxies.push(("floor", testbed.floor(scenario)?))
                }
                (Baseline::Nginx | Baseline::Floor, _) => {}
            }
        }
        warm_up(&proxies, scenario, &testbed, &programs.loads)?;
        Ok(proxies)
    };
    let saturate = |proxy: &Running| load(proxy, scenario, &testbed, &programs.loads, options.seconds);
    match scenario.goal {
        Goal::CpuRatio(goal) => {
            let (mut rounds, mut labels) = (Vec::new(), Vec::new());
            for done in (0..options.rounds).step_by(ROUNDS_PER_START as usize) {
                let proxies = start_all(scenario)?;
                let count = ROUNDS_PER_START.min(options.rounds - done);
                if let Client::Huge { .. } = scenario.client {
                    rounds.extend(take_turns(&proxies, count, saturate)?);
                } else {
                    for _ in 0..count {
                        rounds.push(load_all(
                            &proxies,
                            scenario,
                            &testbed,
                            &programs.loads,
                            options.seconds,
                        )?);
                    }
                }
                labels = names(&proxies);
            }
            Ok(figures::print_cpu(scenario.name, &labels, &rounds, goal))
        }
        Goal::Latency(share) => {
            let proxies = start_all(scenario)?;
            let rate = share * figures::lowest_peak(&take_turns(&proxies, 3, saturate)?);
            let at_rate = |proxy: &Running| latency::measure(proxy.port, scenario, rate, options.seconds);
            figures::print_latency(&names(&proxies), &take_turns(&proxies, options.rounds, at_rate)?, rate);
            Ok(Verdict::Reported)
        }
        Goal::Scaling => {
            let mut proxies = start_all(scenario)?;
            let names = names(&proxies);
            if processors.second_proxy == processors.load {
                println!(
                    "  only two CPUs: the second thread competes with the load generator and the server"
                );
            }
            proxies.extend(start_all(&Scenario { threads: 2, ..*scenario })?);
            figures::print_scaling(&names, &take_turns(&proxies, options.rounds, saturate)?);
            Ok(Verdict::Reported)
        }
        Goal::IdleBytes(goal) => {
            let mut rounds = Vec::new();
            let mut labels = Vec::new();
            for _ in 0..options.rounds.min(MAX_MEMORY_ROUNDS) {
                // Start new processes for each round, because a proxy may retain memory from the
                // previous one.
                let proxies = start_all(scenario)?;
                let growth = |(_, proxy): &(_, Running)| idle::growth_per_connection(proxy, scenario);
                rounds.push(proxies.iter().map(growth).collect::<io::Result<Vec<f64>>>()?);
                labels = names(&proxies);
            }
            Ok(figures::print_idle(&labels, &rounds, goal))
        }
    }
}

fn names(proxies: &[Proxy]) -> Vec<&'static str> {
    proxies.iter().map(|(name, _)| *name).collect()
}

/// Measures each proxy once per round, in reverse order every other round. Returns each round's results in the
/// order of `proxies`.
fn take_turns<T>(
    proxies: &[Proxy],
    rounds: u32,
    measure: impl Fn(&Running) -> io::Result<T>,
) -> io::Result<Vec<Vec<T>>> {
    let round = |number: u32| {
        let results = proxies.iter().map(|(_, proxy)| measure(proxy));
        if number.is_multiple_of(2) {
            return results.collect();
        }
        Ok(results.rev().collect::<io::Result<Vec<T>>>()?.into_iter().rev().collect())
    };
    (0..rounds).map(round).collect()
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
    let output = wrk::command(loads, &testbed.dir, scenario, proxy.port, seconds).output()?;
    let turns = Turns { output, active: begin.elapsed(), counted: testbed.sink.lines() - lines };
    evaluate(scenario, &turns, (before, proxy.usage()?))
}

/// Applies load to all proxies in alternating time slices, for about `seconds` each, and measures their CPU time.
fn load_all(
    proxies: &[Proxy],
    scenario: &Scenario,
    testbed: &Testbed,
    loads: &LoadGenerators,
    seconds: u32,
) -> io::Result<Vec<Round>> {
    let usages = || proxies.iter().map(|(_, proxy)| proxy.usage()).collect::<io::Result<Vec<Usage>>>();
    let total = seconds * proxies.len() as u32;
    let commands =
        proxies.iter().map(|(_, proxy)| wrk::command(loads, &testbed.dir, scenario, proxy.port, total));
    let before = usages()?;
    let pause = Duration::from_micros(40) * scenario.connections;
    let turns = interleave::run(commands.collect(), pause, || testbed.sink.lines())?;
    let usages = before.into_iter().zip(usages()?);
    turns.iter().zip(usages).map(|(turns, usage)| evaluate(scenario, turns, usage)).collect()
}

/// Validates the result of a load, given the proxy's resource usage before and after it.
fn evaluate(scenario: &Scenario, turns: &Turns, (before, after): (Usage, Usage)) -> io::Result<Round> {
    let mut load = wrk::report(scenario, &turns.output)?;
    load.per_second = load.requests as f64 / turns.active.as_secs_f64();
    let logged = turns.counted;
    // Require log lines for at least half of the requests, so that a proxy cannot look faster by skipping
    // them. Some loss is normal, because the kernel may drop syslog datagrams.
    if scenario.logged && logged < load.requests / 2 {
        return Err(io::Error::other(format!("only {logged} log lines for {} requests", load.requests)));
    }
    if scenario.variables.contains(&"GZIP")
        && load.bytes.is_none_or(|bytes| bytes > scenario.body as f64 / 2.0)
    {
        return Err(io::Error::other("the responses are not compressed"));
    }
    Ok(Round {
        cpu: (after.total() - before.total()).as_secs_f64() / load.requests as f64,
        user: after.user.saturating_sub(before.user).as_secs_f64() / load.requests as f64,
        busy: (after.total() - before.total()).as_secs_f64() / turns.active.as_secs_f64(),
        load,
    })
}

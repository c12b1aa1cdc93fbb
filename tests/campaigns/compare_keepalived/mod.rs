//! Measures the outage and the broken connections that each disturbance causes, with lb and with keepalived.

use crate::vip::fault::{self, Fault, cut};
use crate::vip::fixture::{Failover, Lan, random};
use crate::vip::outages::env_number;
use crate::vip::sessions::streams::{Fate, Kind, SERVER_PORT, Streams};
use crate::vip::takeover::{responds, session, site_with_local_servers_in};
use crate::vip::world::{VIP, World};
use nix::sys::signal::{Signal, kill};
use std::net::{IpAddr, Ipv4Addr, TcpStream};
use std::thread::{self, sleep};
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;

const PROBE_INTERVAL: Duration = Duration::from_millis(10);
/// As long as possible without a second SYN, so that a slow machine does not count as an outage.
const PROBE_TIMEOUT: Duration = Duration::from_millis(900);
const CONNECTIONS: usize = 10;
const REQUEST_INTERVAL: Duration = Duration::from_millis(200);
/// Time after which a connection without a response counts as broken.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);
const FAULT_TIME: Duration = Duration::from_secs(6);
const LOSS_TIME: Duration = Duration::from_secs(20);
/// Time for which the measurement continues after the disturbance.
const RECOVERY_TIME: Duration = Duration::from_secs(4);
/// The contenders run side by side. Their faults are this far apart, so that they do not compete for a CPU.
const STAGGER: Duration = Duration::from_millis(700);

#[derive(Clone, Copy)]
enum Contender {
    Lb { hosts: usize, settings: &'static str },
    Keepalived { interval: &'static str, priority: u8, globals: &'static str },
}

const CONTENDERS: [(&str, Contender); 5] = [
    ("lb", Contender::Lb { hosts: 3, settings: "" }),
    ("lb, tuned", Contender::Lb { hosts: 3, settings: " election-timeout 30ms 60ms\n" }),
    ("lb, pair", Contender::Lb { hosts: 2, settings: " pair on\n" }),
    ("keepalived", Contender::Keepalived { interval: "1", priority: 100, globals: "" }),
    (
        "keepalived, tuned",
        Contender::Keepalived {
            interval: "0.03",
            priority: 250,
            globals: "vrrp_rt_priority 1\nvrrp_garp_master_refresh 1\n",
        },
    ),
];

#[derive(Clone, Copy)]
enum Disturbance {
    Nothing,
    /// This percentage of the packets between the nodes is lost.
    Loss(u8),
    /// All frames are lost for this many milliseconds.
    Gap(u64),
    PlannedMove,
    WorkerCrash,
    MachineDies,
    Holder(Fault),
}

/// Name, number of VIPs and disturbance of each row that is not a [`Fault`].
const ROWS: [(&str, u32, Disturbance); 12] = [
    ("idle", 1, Disturbance::Nothing),
    ("20 % loss for 20 s", 1, Disturbance::Loss(20)),
    ("30 % loss for 20 s", 1, Disturbance::Loss(30)),
    ("network gap of 0.3 s", 1, Disturbance::Gap(300)),
    ("network gap of 5 s", 1, Disturbance::Gap(5000)),
    ("planned move", 1, Disturbance::PlannedMove),
    ("planned move of 100 VIPs", 100, Disturbance::PlannedMove),
    ("idle with 200 VIPs", 200, Disturbance::Nothing),
    ("idle with 1000 VIPs", 1000, Disturbance::Nothing),
    ("machine dies with 1000 VIPs", 1000, Disturbance::MachineDies),
    ("machine dies", 1, Disturbance::MachineDies),
    ("worker crash", 1, Disturbance::WorkerCrash),
];

/// The outage and the number of broken connections.
type Outcome = (Duration, usize);

impl Contender {
    /// Starts the hosts with `extra` VIPs beside the usual one, and waits until they are steady.
    fn start(self, name: &str, extra: &[IpAddr]) -> Lan {
        let mut front = "\
            listen sessions
                mode tcp
                timeout client 2m
                timeout server 2m
                bind *:82
                server s 127.0.0.1:83\n"
            .to_owned();
        let option = if matches!(self, Self::Lb { .. }) { " option session-failover\n" } else { "" };
        for (port, option) in [(84, ""), (85, option)] {
            front += &format!(
                "listen remote{port}
                     mode tcp
                     timeout client 2m
                     timeout server 2m
                     bind *:{port}
                 {option} server s 10.77.0.99:{SERVER_PORT}\n"
            );
        }

        let (hosts, failover) = match self {
            Self::Lb { hosts, settings } => {
                if let Some(ip) = extra.last() {
                    front.insert_str(0, &format!(" bind {ip}:80\n"));
                }
                let vips: String =
                    extra.iter().map(|ip| format!(" virtual-ip {ip} interface eth0\n")).collect();
                let more = (vips + settings).leak();
                (hosts, Failover::Lb { long_timeouts: false, arguments: &["-W"], more, front: front.leak() })
            }
            Self::Keepalived { interval, priority, globals } => {
                let vips: String = extra.iter().map(|ip| format!("{ip}/32 dev eth0\n")).collect();
                // VRRP uses the link between the nodes, so that it suffers the same faults as Raft.
                let config = format!(
                    "global_defs {{\nscript_user root\n{globals}}}\n\
                     vrrp_script proxy {{\nscript \"/usr/bin/test -e /proc/%PID%/exe\"\n}}\n\
                     vrrp_instance v {{\nstate BACKUP\nnopreempt\nversion 3\ninterface eth1\nvirtual_router_id 7\n\
                     priority %PRIORITY%\nadvert_int {interval}\ntrack_script {{\nproxy\n}}\ntrack_interface {{\neth0\n}}\n\
                     virtual_ipaddress {{\n10.77.0.100/32 dev eth0\n}}\nvirtual_ipaddress_excluded {{\n{vips}}}\n}}\n"
                );
                (3, Failover::KeepalivedWith { config: config.leak(), priority, front: front.leak() })
            }
        };

        let world = World::new(name, hosts).expect("network namespaces are required");
        world.add_default_routes();
        world.sh(&format!("ip -n {} route add 10.76.0.0/16 dev eth0", world.client()));
        let site = site_with_local_servers_in(world, failover);
        if site.is_lb() {
            for host in 0..hosts {
                site.wait_until_following(host);
            }
        }
        sleep(Duration::from_secs(2));
        site
    }
}

impl Disturbance {
    /// Disturbs the site and returns when the disturbance is over. Processes that ended stay down.
    fn run(self, site: &mut Lan, holder: usize, round: usize) {
        let mut length = FAULT_TIME;
        match self {
            Self::Nothing => {}
            Self::Loss(percent) => {
                cut(site, &format!("iifname \"q*\" numgen random mod 100 < {percent} drop"));
                length = LOSS_TIME;
            }
            Self::Gap(millis) => {
                cut(site, "drop");
                length = Duration::from_millis(millis);
            }
            Self::PlannedMove if site.is_lb() => assert_eq!(site.command(holder, "cluster step-down"), "\n"),
            Self::PlannedMove => kill(site.keepalived(holder), Signal::SIGTERM).unwrap(),
            Self::WorkerCrash => kill(site.worker(holder), Signal::SIGKILL).unwrap(),
            Self::MachineDies => {
                Fault::Isolation.inject(site, holder, round);
                site.signal_all(holder, Signal::SIGKILL);
            }
            Self::Holder(fault) => fault.inject(site, holder, round),
        }

        sleep(length);
        match self {
            Self::Loss(_) | Self::Gap(_) => Fault::Loss.heal(site, holder),
            Self::Holder(Fault::Crash | Fault::Terminate) => {}
            Self::Holder(fault) => fault.heal(site, holder),
            Self::PlannedMove => assert_ne!(site.holder(), holder),
            Self::Nothing | Self::WorkerCrash | Self::MachineDies => {}
        }
    }

    /// Runs the disturbance under traffic. The outage is that of the usual VIP or of `last`, whichever is longer.
    fn measure(self, site: &mut Lan, last: Option<IpAddr>, round: usize) -> Outcome {
        let holder = site.holder();
        let end = CancellationToken::new();
        let guard = end.clone().drop_guard();
        let start_client = |_| {
            let stream = session(site, "10.77.0.100:82");
            let end = end.clone();
            thread::spawn(move || survives(stream, &end))
        };
        let connections: Vec<_> = (0..CONNECTIONS).map(start_client).collect();

        let probe = |ip| {
            let end = end.clone();
            site.world.on_client(move || outage(ip, &end))
        };
        let probes: Vec<_> = last.into_iter().chain([VIP.into()]).map(probe).collect();

        // Randomise the timing relative to heartbeats and advertisements.
        sleep(Duration::from_millis(u64::from(200 + random() % 1000)));
        self.run(site, holder, round);
        sleep(RECOVERY_TIME);
        drop(guard);

        let outage = probes.into_iter().map(|probe| probe.join().unwrap()).max().unwrap();
        let mut broken = 0;
        for connection in connections {
            let survived = connection.join().unwrap();
            if !survived {
                broken += 1;
            }
        }
        (outage, broken)
    }
}

/// Returns whether every request on `stream` succeeds until `end`.
fn survives(mut stream: TcpStream, end: &CancellationToken) -> bool {
    stream.set_read_timeout(Some(RESPONSE_TIMEOUT)).unwrap();
    while responds(&mut stream) {
        if end.is_cancelled() {
            return true;
        }
        sleep(REQUEST_INTERVAL);
    }
    false
}

/// Sends requests on new connections until `end`. Returns the sum of the intervals whose request failed.
fn outage(ip: IpAddr, end: &CancellationToken) -> Duration {
    let mut total = Duration::ZERO;
    let mut running = Vec::new();
    while !end.is_cancelled() || !running.is_empty() {
        let begun = Instant::now();
        if end.is_cancelled() {
            sleep(PROBE_INTERVAL);
        } else {
            let request = thread::spawn(move || lb_harness::try_get((ip, 80).into(), PROBE_TIMEOUT));
            sleep(PROBE_INTERVAL);
            running.push((request, begun.elapsed()));
        }

        for (request, interval) in running.extract_if(.., |(request, _)| request.is_finished()) {
            if request.join().unwrap().is_none() {
                total += interval;
            }
        }
    }
    total
}

/// Measures each contender once, on fresh hosts. The outcome is `None` if a contender does not serve at all.
fn round(vips: u32, disturbance: Disturbance, round: usize) -> Vec<Option<Outcome>> {
    let first = Ipv4Addr::new(10, 76, 0, 0).to_bits();
    let extra: Vec<IpAddr> = (1..vips).map(|number| Ipv4Addr::from_bits(first + number).into()).collect();
    let extra = &extra;

    // With many VIPs, contenders that run side by side cause each other outages even while idle.
    if vips > 1 {
        let alone = |contender: Contender| {
            disturbance.measure(&mut contender.start("b0", extra), extra.last().copied(), round)
        };
        return CONTENDERS.map(|(_, contender)| std::panic::catch_unwind(|| alone(contender)).ok()).into();
    }

    let mut sites: Vec<Option<Lan>> = thread::scope(|scope| {
        let start =
            |index: usize| scope.spawn(move || CONTENDERS[index].1.start(&format!("b{index}"), extra));
        let starting: Vec<_> = (0..CONTENDERS.len()).map(start).collect();
        starting.into_iter().map(|site| site.join().ok()).collect()
    });

    thread::scope(|scope| {
        let mut running = Vec::new();
        for site in &mut sites {
            running.push(scope.spawn(move || Some(disturbance.measure(site.as_mut()?, None, round))));
            sleep(STAGGER);
        }
        running.into_iter().map(|outcome| outcome.join().ok().flatten()).collect()
    })
}

/// Formats the median and maximum outage in seconds, and the share of broken connections.
fn cell(mut outcomes: Vec<Outcome>) -> String {
    outcomes.sort_unstable();
    let median = outcomes[outcomes.len() / 2].0.as_secs_f64();
    let max = outcomes[outcomes.len() - 1].0.as_secs_f64();
    let broken: usize = outcomes.iter().map(|(_, broken)| broken).sum();
    format!("{median:.2} ({max:.2}), {} %", (100 * broken).div_ceil(CONNECTIONS * outcomes.len()))
}

#[test]
#[ignore = "takes fifteen minutes per round; `just vip compare-keepalived` runs it"]
fn outages_and_broken_connections() {
    let Some(_) = lb_harness::debian::KEEPALIVED.require().and_then(|_| World::new("b", 1)) else { return };
    let rounds = env_number("LB_VIP_ROUNDS").unwrap_or(1).max(1);
    let selected = std::env::var("LB_VIP_FAULTS").unwrap_or_default();
    let faults = fault::ALL.into_iter().filter(|fault| *fault != Fault::Loss);
    let rows = ROWS.into_iter().chain(faults.map(|fault| (fault.name(), 1, Disturbance::Holder(fault))));

    println!("\nMedian (maximum) outage in seconds, and broken connections, over {rounds} rounds\n");
    println!("| Disturbance | {} |", CONTENDERS.map(|(name, _)| name).join(" | "));
    println!("|---|{}", "--:|".repeat(CONTENDERS.len()));
    for (name, vips, disturbance) in
        rows.filter(|row| selected.is_empty() || selected.split(',').any(|name| name == row.0))
    {
        if let Disturbance::Holder(fault) = disturbance
            && let Some(reason) = fault.skip_reason()
        {
            lb_harness::skip::because(format_args!("{name}: {reason}"));
            continue;
        }

        let results: Vec<_> = (0..rounds).map(|number| round(vips, disturbance, number)).collect();
        let column = |index: usize| results.iter().map(|round| round[index]).collect::<Option<Vec<_>>>();
        let cells: Vec<_> =
            (0..CONTENDERS.len()).map(|index| column(index).map_or("failed".into(), cell)).collect();
        println!("| {} | {} |", name.replace('|', "/"), cells.join(" | "));
    }
}

/// Returns when the clients that wait on an ordinary proxy are reset, and how many sessions of the other one survive.
fn waiting_and_surviving(contender: Contender, disturbance: Disturbance) -> String {
    let mut site = contender.start("w", &[]);
    let holder = site.holder();
    let client = site.world.client();
    let mut streams = Streams::new(&client);
    streams.open(&client, "10.77.0.100:84", "", &[Kind::Waiting; CONNECTIONS]);
    streams.open(
        &client,
        "10.77.0.100:85",
        "",
        &[Kind::Idle, Kind::Waiting, Kind::Chatty].repeat(CONNECTIONS),
    );
    sleep(Duration::from_secs(1));

    let began = Instant::now();
    disturbance.run(&mut site, holder, 0);
    let fates = streams.finish(RESPONSE_TIMEOUT);

    let (waiting, sessions) = fates.split_at(CONNECTIONS);
    let waiting = match waiting.iter().map(|(_, fate, at)| (*fate, *at)).max().unwrap() {
        (Fate::Survived, _) => "served".to_owned(),
        (Fate::Hanging, _) => "hang".to_owned(),
        (_, at) => format!("{:.2} s", (at - began).as_secs_f64()),
    };
    let survivors = sessions.iter().filter(|(_, fate, _)| *fate == Fate::Survived).count();
    format!("{waiting}, {} %", 100 * survivors / sessions.len())
}

#[test]
#[ignore = "takes minutes; `just vip compare-keepalived` runs it"]
fn waiting_clients_and_surviving_sessions() {
    let Some(_) = lb_harness::debian::KEEPALIVED.require().and_then(|_| World::new("b", 1)) else { return };
    let contenders = CONTENDERS.into_iter().filter(|(name, _)| !name.contains("tuned"));
    println!("\nTime until waiting clients are disconnected, and surviving sessions\n");
    println!("| Disturbance | {} |", Vec::from_iter(contenders.clone().map(|(name, _)| name)).join(" | "));
    println!("|---|{}", "--:|".repeat(contenders.clone().count()));
    for (name, _, disturbance) in
        ROWS.into_iter().filter(|row| ["planned move", "machine dies", "worker crash"].contains(&row.0))
    {
        let cells = contenders.clone().map(|(_, contender)| waiting_and_surviving(contender, disturbance));
        println!("| {name} | {} |", Vec::from_iter(cells).join(" | "));
    }
}

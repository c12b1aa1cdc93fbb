//! Migrates a VIP from keepalived and HAProxy to lb, following `docs/from-keepalived.md`,
//! without a failed request, and runs an imported configuration.

use crate::support::cluster::Cluster;
use crate::support::cluster::config::{DEFAULTS, LONG_TIMEOUTS, keygen};
use crate::vip::client::{LocalClient, probe_http};
use crate::vip::fixture::{OBSERVATION_TIME, TIMEOUT, start_keepalived};
use crate::vip::load::Load;
use crate::vip::world::{VIP, World};
use lb_harness::{Proxy, debian, try_get_on};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::thread::sleep;
use std::time::Duration;

/// Timeout of the test clients. It must outlast the migration from keepalived, during which the VIP is
/// unreachable for a second or two and TCP has to retransmit the lost packets.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(15);

/// Two nodes that serve traffic, and a witness.
type Hosts = Cluster<World>;

/// The pidfile of a daemon, which is killed on drop.
struct Daemon(PathBuf);

impl Drop for Daemon {
    fn drop(&mut self) {
        if let Ok(pid) = fs::read_to_string(&self.0).unwrap_or_default().trim().parse() {
            let _ = kill(Pid::from_raw(pid), Signal::SIGKILL);
        }
    }
}

fn stop(mut process: Proxy, signal: Signal) {
    process.signal(signal).unwrap();
    process.wait(TIMEOUT).expect("the process does not exit");
}

fn keepalived(site: &Hosts, host: usize) -> Proxy {
    let me = host + 1;
    let peer = 2 - host;
    let (state, priority) = if host == 0 { ("MASTER", 150) } else { ("BACKUP", 100) };
    let config = format!(
        "vrrp_instance site {{\nstate {state}\ninterface eth0\nvirtual_router_id 51\npriority {priority}\nadvert_int 1\n\
         unicast_src_ip 10.77.0.{me}\nunicast_peer {{\n10.77.0.{peer}\n}}\nvirtual_ipaddress {{\n10.77.0.100\n}}\n}}\n"
    );
    start_keepalived(site, host, &config)
}

fn haproxy(site: &Hosts, host: usize, program: &str) -> Proxy {
    let config = format!(
        "defaults
             mode http
             timeout client 30s
             timeout connect 5s
             timeout server 5s
         frontend site
             bind *:80
             http-request return status 200 content-type text/plain string haproxy{}\n",
        host + 1
    );
    let path = site.node_file(host, "haproxy");
    fs::write(&path, config).unwrap();
    site.on_host(host, &[program, "-db", "-f", &path]).start().unwrap()
}

/// Writes the configuration of an lb node and returns its path.
fn write_config(site: &Hosts, host: usize) -> String {
    let config = format!(
        "{}{DEFAULTS}frontend site\n bind 10.77.0.100:80\n \
         http-request return status 200 content-type text/plain string {}\n\
         {} virtual-ip 10.77.0.100 interface eth0\n{LONG_TIMEOUTS}",
        site.global_section(host),
        Hosts::name(host),
        site.cluster_section(host)
    );
    let file = site.node_file(host, "cfg");
    fs::write(&file, config).unwrap();
    file
}

fn start_lb(site: &mut Hosts, host: usize) {
    let launch = site.on_host(host, &[crate::lb(), "-f", &write_config(site, host)]);
    site.spawn(host, launch);
}

/// Waits until `name` responds on the VIP.
fn wait_for_responder(site: &Hosts, name: &str) {
    let responder = || site.on_client(|| probe_http(VIP.into())).join().unwrap();
    site.wait_until(&format!("a response from {name}"), || responder().as_deref() == Some(name));
    LocalClient::assert_served(site, &[0, 1, 2], &[VIP.into()], name);
}

/// Runs the manual's script, which starts lb on host 0 beside HAProxy and waits until it holds the VIP.
fn run_documented_script(site: &Hosts) -> Daemon {
    let page = include_str!("../../../docs/from-keepalived.md");
    let (_, rest) = page.split_once("#!/bin/sh\n").unwrap();
    let (script, _) = rest.split_once("```").unwrap();
    let script = script
        .replace("10.0.0.100", "10.77.0.100")
        .replace(" lb -W", &format!(" {} -W", crate::lb()))
        .replace("/run/lb.pid", &site.node_file(0, "pid"))
        .replace("/run/haproxy/admin.sock", &site.node_file(0, "sock"))
        .replace("haproxy.cfg", &write_config(site, 0));
    let daemon = Daemon(site.node_file(0, "pid").into());
    // The daemon must not inherit the shell's own working directory, which is deleted when the shell exits.
    let script = format!("cd {}\n{script}", site.directory().display());
    let (status, output) = site.on_host(0, &["sh", "-c", &script]).run_to_exit().unwrap();
    assert!(status.success(), "{output}{}", site.all_logs());
    daemon
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn migration_from_keepalived_fails_no_request() {
    let socat = debian::Tool { program: "socat", package: "socat" };
    let Some([haproxy_program, ..]) = debian::require_all([debian::HAPROXY, debian::KEEPALIVED, socat])
    else {
        return;
    };
    let Some(world) = World::new("swap", 3) else { return };
    let program = haproxy_program.display().to_string();
    let mut site = world.into_cluster(|world| world);
    site.witness = Some(2);
    site.create_keys();

    let mut before: Vec<_> =
        [0, 1].map(|host| (keepalived(&site, host), haproxy(&site, host, &program))).into();
    wait_for_responder(&site, "haproxy1");
    let load = Load::with_timeout(&site, (VIP, 80).into(), CLIENT_TIMEOUT);
    sleep(OBSERVATION_TIME * 2);

    // Start the witness (an lb node that only votes), then replace the keepalived standby with an lb node
    // that is prevented from taking the VIP.
    start_lb(&mut site, 2);
    let (vrrp, proxy) = before.pop().unwrap();
    stop(vrrp, Signal::SIGTERM);
    stop(proxy, Signal::SIGUSR1);
    start_lb(&mut site, 1);
    site.wait_until("the start of lb2", || site.command(1, "@local disable frontend site") == "\n");
    sleep(OBSERVATION_TIME * 2);

    // Start lb next to HAProxy on the VIP holder, then stop keepalived and HAProxy.
    let (vrrp, proxy) = before.pop().unwrap();
    let open = site.on_client(|| TcpStream::connect(SocketAddr::from((VIP, 80))).unwrap()).join().unwrap();
    let _first = run_documented_script(&site);
    wait_for_responder(&site, "lb1");
    assert_eq!(try_get_on(open, CLIENT_TIMEOUT).as_deref(), Some("haproxy1"));
    stop(vrrp, Signal::SIGTERM);
    stop(proxy, Signal::SIGUSR1);
    assert_eq!(site.command(1, "@local enable frontend site"), "\n");
    sleep(OBSERVATION_TIME * 2);
    wait_for_responder(&site, "lb1");

    let all = load.stop();
    let failed: Vec<_> = all.iter().filter(|(.., by)| by.is_none()).collect();
    let longest = all.iter().map(|(begun, ended, _)| *ended - *begun).max().unwrap_or_default();
    println!("{} requests, {} failed, the longest took {longest:?}", all.len(), failed.len());
    assert!(failed.is_empty() && !all.is_empty(), "{failed:?}\n{}", site.all_logs());
}

/// The file has no `unicast_src_ip`, so each machine's import must find its own address.
#[test]
#[ignore = "runs with ./tests/run --all"]
fn imported_section_is_the_same_on_both_machines_and_fails_over() {
    let Some(world) = World::new("import", 3) else { return };
    world.add_default_routes();
    world.allow("meta l4proto { tcp, udp } th dport 7415");
    let mut site = world.into_cluster(|world| world);
    let [section, other] = [(0, "MASTER"), (1, "BACKUP")].map(|(host, state)| {
        let config = format!(
            "vrrp_instance site {{\nstate {state}\ninterface eth0\nunicast_peer {{ 10.77.0.{} }}\n\
             virtual_ipaddress {{ 10.77.0.100 }}\n}}\n",
            2 - host
        );

        let file = site.node_file(host, "conf");
        fs::write(&file, config).unwrap();
        let words = [crate::lb(), "cluster", "import", "-f", "/dev/null", &file];
        let (status, output) = site.on_host(host, &words).run_to_exit().unwrap();
        assert!(status.success(), "{output}");
        output
    });
    assert_eq!(section, other);

    keygen(&site.path("keys"), &[0, 1].map(Hosts::name));
    for host in [0, 1] {
        // The hosts share a file system, so only the data directory and the response differ.
        let directory = site.data_dir(host);
        fs::create_dir_all(&directory).unwrap();
        for name in ["ca.pem".to_owned(), format!("{}.pem", Hosts::name(host))] {
            fs::copy(site.path("keys").join(&name), directory.join(&name)).unwrap();
        }

        let config = format!(
            "global
             {}{DEFAULTS}frontend site
                 bind 10.77.0.100:80
                 http-request return status 200 content-type text/plain string {}
             {}{LONG_TIMEOUTS}",
            site.confinement,
            Hosts::name(host),
            section.replace("/var/lib/lb", &directory.display().to_string())
        );
        let file = site.node_file(host, "cfg");
        fs::write(&file, config).unwrap();
        let launch = site.on_host(host, &[crate::lb(), "-f", &file]);
        site.spawn(host, launch);
    }

    wait_for_responder(&site, "lb1");
    site.signal(0, Signal::SIGTERM);
    wait_for_responder(&site, "lb2");
}

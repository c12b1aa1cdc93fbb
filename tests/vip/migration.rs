//! Migrates a VIP from keepalived and HAProxy to lb, following `docs/migration-from-keepalived.md`,
//! without a failed request.

use crate::vip::client::probe_http;
use crate::vip::fixture::{OBSERVATION_TIME, TIMEOUT};
use crate::vip::load::Load;
use crate::vip::world::{VIP, World};
use lb_harness::{command, debian, try_get_on};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::fs::{self, File};
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

/// Timeout of the test clients. It must outlast the migration from keepalived, during which the VIP is
/// unreachable for a second or two and TCP has to retransmit the lost packets.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(15);
/// Node names: two that serve traffic and a witness.
const NAMES: [&str; 3] = ["lb1", "lb2", "w1"];

/// A process on a test host, killed on drop.
struct Program(Child);

impl Program {
    fn start(world: &World, host: usize, words: &[&str]) -> Self {
        let log = File::options().create(true).append(true).open(world.path("log")).unwrap();
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &world.host(host)]).args(words).stdin(Stdio::null());
        Self(command.stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap())
    }

    fn end(mut self, signal: Signal) {
        kill(Pid::from_raw(i32::try_from(self.0.id()).unwrap()), signal).unwrap();
        self.0.wait().unwrap();
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// The pidfile of a daemon, which is killed on drop.
struct Daemon(PathBuf);

impl Drop for Daemon {
    fn drop(&mut self) {
        if let Ok(pid) = fs::read_to_string(&self.0).unwrap_or_default().trim().parse() {
            let _ = kill(Pid::from_raw(pid), Signal::SIGKILL);
        }
    }
}

fn keepalived(world: &World, host: usize) -> Program {
    let (me, peer) = (host + 1, 2 - host);
    let (state, priority) = if host == 0 { ("MASTER", 150) } else { ("BACKUP", 100) };
    let config = format!(
        "vrrp_instance site {{\nstate {state}\ninterface eth0\nvirtual_router_id 51\npriority {priority}\nadvert_int 1\n\
         unicast_src_ip 10.77.0.{me}\nunicast_peer {{\n10.77.0.{peer}\n}}\nvirtual_ipaddress {{\n10.77.0.100\n}}\n}}\n"
    );
    let path = |end: &str| world.path(&format!("keepalived{host}.{end}")).display().to_string();
    fs::write(path("conf"), config).unwrap();
    Program::start(
        world,
        host,
        &["keepalived", "-n", "-l", "-D", "-P", "-f", &path("conf"), "-p", &path("pid"), "-r", &path("vrrp")],
    )
}

fn haproxy(world: &World, host: usize, program: &str) -> Program {
    let config = format!(
        "defaults\n mode http\n timeout client 30s\n timeout connect 5s\n timeout server 5s\nfrontend site\n bind *:80\n \
         http-request return status 200 content-type text/plain string haproxy{}\n",
        host + 1
    );
    let path = world.path(&format!("haproxy{host}.cfg")).display().to_string();
    fs::write(&path, config).unwrap();
    Program::start(world, host, &[program, "-db", "-f", &path])
}

/// Writes the configuration of an lb node and returns its path.
fn write_config(world: &World, host: usize) -> String {
    let name = NAMES[host];
    let path = |end: &str| world.path(&format!("{name}.{end}")).display().to_string();
    let keys = world.path("keys").display().to_string();
    let config = format!(
        "global\n localpeer {name}\n stats socket {} level admin cluster-write\n\
         defaults\n mode http\n timeout client 5s\n timeout connect 5s\n timeout server 5s\nfrontend site\n bind 10.77.0.100:80\n \
         http-request return status 200 content-type text/plain string {name}\n\
         cluster edge\n node lb1 10.78.0.1:7000\n node lb2 10.78.0.2:7000\n node w1 10.78.0.3:7000 witness\n \
         virtual-ip 10.77.0.100 interface eth0\n data-dir {}\n crt {keys}/{name}.pem ca-file {keys}/ca.pem\n \
         election-timeout 500ms 1s\n heartbeat 100ms\n",
        path("sock"),
        path("data")
    );
    fs::write(path("cfg"), config).unwrap();
    path("cfg")
}

fn lb(world: &World, host: usize) -> Program {
    Program::start(world, host, &[crate::lb(), "-f", &write_config(world, host)])
}

fn wait_until(world: &World, what: &str, mut is: impl FnMut() -> bool) {
    let begun = Instant::now();
    while !is() {
        let log = || fs::read_to_string(world.path("log")).unwrap_or_default();
        assert!(begun.elapsed() < TIMEOUT, "{what}\n{}", log());
        sleep(Duration::from_millis(20));
    }
}

/// Waits until `name` responds on the VIP.
fn wait_for_responder(world: &World, name: &str) {
    let who = || world.on_client(|| probe_http(VIP.into())).join().unwrap();
    wait_until(world, &format!("{name} does not answer"), || who().as_deref() == Some(name));
}

fn cli(world: &World, host: usize, line: &str) -> String {
    command(&world.path(&format!("{}.sock", NAMES[host])), line, TIMEOUT).unwrap_or_default()
}

/// Runs the manual's script, which starts lb on host 0 beside HAProxy and waits until it holds the VIP.
fn run_documented_script(world: &World) -> Daemon {
    let page = include_str!("../../docs/migration-from-keepalived.md");
    let (_, rest) = page.split_once("#!/bin/sh\n").unwrap();
    let (script, _) = rest.split_once("```").unwrap();
    let path = |name: &str| world.path(name).display().to_string();
    let script = script
        .replace("10.0.0.100", "10.77.0.100")
        .replace(" lb -W", &format!(" {} -W", crate::lb()))
        .replace("/run/lb.pid", &path("lb1.pid"))
        .replace("/run/haproxy/admin.sock", &path("lb1.sock"))
        .replace("haproxy.cfg", &write_config(world, 0));
    let daemon = Daemon(world.path("lb1.pid"));
    let status = Program::start(world, 0, &["sh", "-c", &script]).0.wait().unwrap();
    assert!(status.success(), "{}", fs::read_to_string(world.path("log")).unwrap());
    daemon
}

#[test]
fn migration_from_keepalived_fails_no_request() {
    let socat = debian::Tool { program: "socat", package: "socat" };
    let Some([haproxy_program, ..]) = debian::require_all([debian::HAPROXY, debian::KEEPALIVED, socat])
    else {
        return;
    };
    let Some(world) = World::new("swap", 3) else { return };
    let program = haproxy_program.display().to_string();
    let mut keygen = Command::new(crate::lb());
    keygen.args(["cluster", "keygen"]).arg(world.path("keys")).args(NAMES).stdout(Stdio::null());
    assert!(keygen.status().unwrap().success());

    let mut before: Vec<_> =
        [0, 1].map(|host| (keepalived(&world, host), haproxy(&world, host, &program))).into();
    wait_for_responder(&world, "haproxy1");
    let load = Load::with_timeout(&world, (VIP, 80).into(), CLIENT_TIMEOUT);
    sleep(OBSERVATION_TIME * 2);

    // Start the witness (an lb node that only votes), then replace the keepalived standby with an lb node
    // that is prevented from taking the VIP.
    let _witness = lb(&world, 2);
    let (vrrp, proxy) = before.pop().unwrap();
    vrrp.end(Signal::SIGTERM);
    proxy.end(Signal::SIGUSR1);
    let _second = lb(&world, 1);
    wait_until(&world, "lb2 does not start", || cli(&world, 1, "@local disable frontend site") == "\n");
    sleep(OBSERVATION_TIME * 2);

    // Start lb next to HAProxy on the VIP holder, then stop keepalived and HAProxy.
    let (vrrp, proxy) = before.pop().unwrap();
    let open = world.on_client(|| TcpStream::connect(SocketAddr::from((VIP, 80))).unwrap()).join().unwrap();
    let _first = run_documented_script(&world);
    wait_for_responder(&world, "lb1");
    assert_eq!(try_get_on(open, CLIENT_TIMEOUT).as_deref(), Some("haproxy1"));
    vrrp.end(Signal::SIGTERM);
    proxy.end(Signal::SIGUSR1);
    assert_eq!(cli(&world, 1, "@local enable frontend site"), "\n");
    sleep(OBSERVATION_TIME * 2);
    wait_for_responder(&world, "lb1");

    let all = load.stop();
    let failed: Vec<_> = all.iter().filter(|(.., by)| by.is_none()).collect();
    let longest = all.iter().map(|(begun, ended, _)| *ended - *begun).max().unwrap_or_default();
    println!("{} requests, {} failed, the longest took {longest:?}", all.len(), failed.len());
    let log = fs::read_to_string(world.path("log")).unwrap_or_default();
    assert!(failed.is_empty() && !all.is_empty(), "{failed:?}\n{log}");
}

//! Migrates a VIP from keepalived and HAProxy to lb, following `docs/from-keepalived.md`,
//! without a failed request.

use crate::support::cluster::config::election_timeout;
use crate::vip::client::probe_http;
use crate::vip::fixture::{OBSERVATION_TIME, TIMEOUT, start_keepalived};
use crate::vip::invited::{enter, front};
use crate::vip::load::Load;
use crate::vip::world::{VIP, World};
use lb_harness::{Proxy, debian, try_get, try_get_on, wait};
use nix::sys::signal::Signal;
use std::fs;
use std::net::TcpStream;
use std::thread::sleep;
use std::time::Duration;

/// Timeout of the test clients. It must outlast the migration from keepalived, during which the VIP is
/// unreachable for a second or two and TCP has to retransmit the lost packets.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(15);

fn stop(mut process: Proxy, signal: Signal) {
    process.signal(signal).unwrap();
    process.wait(TIMEOUT).expect("the process does not exit");
}

const MASTER: &str = "vrrp_instance site {
            state MASTER
            interface eth0
            virtual_router_id 51
            unicast_src_ip 10.77.0.1
            unicast_peer {
                10.77.0.2
            }
            virtual_ipaddress {
                10.77.0.100
            }
        }\n";

#[test]
#[ignore = "runs with ./tests/run --all"]
fn migration_from_keepalived_fails_no_request() {
    let Some([haproxy, _]) = debian::require_all([debian::HAPROXY, debian::KEEPALIVED]) else { return };
    let Some(world) = World::new("swap", 2) else { return };
    world.add_default_routes();
    let site = world.into_cluster(|world| world);
    let [first, second] = enter(&site);
    first.configure(
        "global
             stats socket unix@old.sock level admin expose-fd listeners
         frontend site
             bind *:80
             http-request return status 200 content-type text/plain string ok\n",
    );
    first.run(&format!("{} -D -f haproxy.cfg -p old.pid", haproxy.display()));
    let master = start_keepalived(&site, 0, MASTER);
    site.wait_until("the VIP", || probe_http(VIP.into()).is_some());
    let load = Load::with_timeout(&site, (VIP, 80).into(), CLIENT_TIMEOUT);
    sleep(OBSERVATION_TIME);

    fs::write(first.path("keepalived.conf"), MASTER).unwrap();
    let section = first.run("lb cluster import keepalived.conf").replace("/var/lib/lb", "data");
    let timeout = election_timeout().as_millis();
    fs::write(first.path("cluster.cfg"), format!("{section}    election-timeout 500ms {timeout}ms\n"))
        .unwrap();

    stop(master, Signal::SIGTERM);
    first.run("ip address add 10.77.0.100 dev eth0");
    first.run("lb -W -D -f haproxy.cfg -x old.sock -sf $(cat old.pid)");
    first.wait_for("grep -s '^State:.[^Z]' /proc/$(cat old.pid)/status || echo ended", 0, "ended");
    let open = TcpStream::connect(front()).unwrap();
    first.run("install -m 600 cluster.cfg .haproxy.cfg.cluster");
    first.run(&format!("lb cluster init --name lb1 --address {}", first.address));
    second.join(&first);
    second.wait_for("lb cluster status", 0, "OK");
    assert_eq!(try_get_on(open, CLIENT_TIMEOUT).as_deref(), Some("ok"));
    first.wait_for("lb cluster maintenance on", 0, "");
    first.wait_for("ip address | grep -F 10.77.0.100", 1, "");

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
    let Some(world) = World::new("import", 2) else { return };
    world.add_default_routes();
    let [first, second] = enter(&world);
    let [section, other] = [(&first, "MASTER", 2), (&second, "BACKUP", 1)].map(|(machine, state, peer)| {
        let config = format!(
            "vrrp_instance site {{\nstate {state}\ninterface eth0\nunicast_peer {{ 10.77.0.{peer} }}\n\
             virtual_ipaddress {{ 10.77.0.100 }}\n}}\n"
        );
        fs::write(machine.path("keepalived.conf"), config).unwrap();
        machine.run("lb cluster import keepalived.conf")
    });
    assert_eq!(section, other);

    // The section may also be a part of the configuration.
    first.configure(&format!(
        "frontend site
             bind 10.77.0.100:80
             http-request return status 200 content-type text/plain string ok
         {}    election-timeout 500ms {}ms\n",
        section.replace("/var/lib/lb", "data"),
        election_timeout().as_millis()
    ));
    first.run(&format!("lb cluster init --name lb1 --address {}", first.address));
    second.join(&first);
    second.wait_for("lb cluster status", 0, "OK");

    first.crash();
    second.wait_for("lb ctl show cluster", 0, "pair: serving alone");
    wait::until("a failover", || try_get(front(), Duration::from_secs(1)).is_some());
}

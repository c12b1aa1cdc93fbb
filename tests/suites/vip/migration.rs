//! Migrates a VIP from keepalived and HAProxy to lb, following `docs/from-keepalived.md`,
//! without a failed request, and runs an imported configuration.

use crate::support::cluster::Cluster;
use crate::support::cluster::config::{DEFAULTS, LONG_TIMEOUTS, keygen};
use crate::vip::client::{LocalClient, probe_http};
use crate::vip::fixture::{OBSERVATION_TIME, TIMEOUT, start_keepalived};
use crate::vip::invited::{enter, front};
use crate::vip::load::Load;
use crate::vip::world::{VIP, World};
use lb_harness::{Proxy, debian, try_get_on};
use nix::sys::signal::Signal;
use std::fs;
use std::net::TcpStream;
use std::thread::sleep;
use std::time::Duration;

/// Timeout of the test clients. It must outlast the migration from keepalived, during which the VIP is
/// unreachable for a second or two and TCP has to retransmit the lost packets.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(15);

type Hosts = Cluster<World>;

fn stop(mut process: Proxy, signal: Signal) {
    process.signal(signal).unwrap();
    process.wait(TIMEOUT).expect("the process does not exit");
}

/// Starts the master on the first host.
fn keepalived(site: &Hosts) -> Proxy {
    let config = "vrrp_instance site {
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
    start_keepalived(site, 0, config)
}

/// Waits until `name` responds on the VIP.
fn wait_for_responder(site: &Hosts, name: &str) {
    let responder = || site.on_client(|| probe_http(VIP.into())).join().unwrap();
    site.wait_until(&format!("a response from {name}"), || responder().as_deref() == Some(name));
    LocalClient::assert_served(site, &[0, 1, 2], &[VIP.into()], name);
}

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
    let master = keepalived(&site);
    site.wait_until("the VIP", || probe_http(VIP.into()).is_some());
    let load = Load::with_timeout(&site, (VIP, 80).into(), CLIENT_TIMEOUT);
    sleep(OBSERVATION_TIME);

    stop(master, Signal::SIGTERM);
    first.run("ip address add 10.77.0.100 dev eth0");
    first.run("lb -W -D -f haproxy.cfg -x old.sock -sf $(cat old.pid)");
    first.wait_for("grep -s '^State:.[^Z]' /proc/$(cat old.pid)/status || echo ended", 0, "ended");
    let open = TcpStream::connect(front()).unwrap();
    first.init("--pair --vip 10.77.0.100");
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

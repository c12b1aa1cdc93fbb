//! A node whose `track-script` fails, while it passes on another node, serves no connection any longer.

use crate::vip::fixture::{Failover, Lan, OBSERVATION_TIME};
use crate::vip::takeover::{responds, sessions, site_with_local_servers_in};
use crate::vip::world::World;
use std::fs;
use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::thread::sleep;

fn start(name: &str) -> Option<Lan> {
    let world = World::new(name, 3)?;
    let dir = world.dir.path().display();
    let more = format!(" track-script \"/usr/bin/test ! -e {dir}/$NODE.sick\" interval 200ms timeout 20s\n");
    let front = "\
        listen database
            mode tcp
            timeout client 2m
            timeout server 2m
            bind 10.77.0.100:82
            bind fd77::100:82
            server local 127.0.0.1:83\n";
    let failover = Failover::Lb { long_timeouts: true, arguments: &[], more: more.leak(), front };
    Some(site_with_local_servers_in(world, failover))
}

fn fail_script(site: &Lan, host: usize) {
    fs::write(site.node_file(host, "sick"), "").unwrap();
    site.wait_for_log(host, "the VIPs move to another node if one is healthy");
}

#[track_caller]
fn assert_reset(site: &Lan, host: usize, streams: Vec<TcpStream>) {
    site.wait_for_log(host, "a track-script fails on this node");
    for mut stream in streams {
        let result = stream.write_all(b"GET / HTTP/1.1\r\n\r\n").and_then(|()| stream.read(&mut [0]));
        let result = result.map_err(|error| error.kind());
        let is_closed = matches!(result, Ok(0) | Err(ErrorKind::ConnectionReset | ErrorKind::BrokenPipe));
        assert!(is_closed, "{result:?}\n{}", site.all_logs());
    }
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn connections_are_reset_only_once_the_script_passes_on_another_node() {
    let Some(site) = start("fs") else { return };
    let first = site.holder();
    let second = (first + 1) % 3;
    let mut streams = sessions(&site, 2);
    for host in [second, (first + 2) % 3, first] {
        fail_script(&site, host);
    }
    sleep(2 * OBSERVATION_TIME);
    assert!(streams.iter_mut().all(responds), "{}", site.all_logs());

    fs::remove_file(site.node_file(second, "sick")).unwrap();
    site.holder_among(|host| host == second);
    assert_reset(&site, first, streams);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn draining_connections_are_reset_when_the_script_fails() {
    let Some(site) = start("fd") else { return };
    let first = site.holder();
    let mut streams = sessions(&site, 2);
    site.step_down(first);
    site.wait_for_log(first, "connections to the VIPs on this node");
    assert!(streams.iter_mut().all(responds), "{}", site.all_logs());

    fail_script(&site, first);
    assert_reset(&site, first, streams);
}

//! Clusters that grow by invitation while they serve a VIP, and the deployment script `examples/deploy`.

mod provisioning;

use super::client::LocalClient;
use super::world::{CLIENT, VIP, World, vips};
use crate::support::TIMEOUT;
use crate::support::machine::Machine;
use crate::support::origin::Origin;
use lb_harness::{Client, try_get, wait};
use nix::sched::{CloneFlags, setns};
use std::fs::{self, File};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;
use std::time::Duration;

const STATUS: &str = "lb cluster status";

pub(super) fn front() -> SocketAddr {
    (VIP, 80).into()
}

/// Returns the hosts as machines, and moves this thread to the client's namespace.
pub(super) fn enter<const N: usize>(world: &World) -> [Machine; N] {
    setns(File::open(format!("/run/netns/{}", world.client())).unwrap(), CloneFlags::CLONE_NEWNET).unwrap();
    std::array::from_fn(|index| {
        let number = u8::try_from(index + 1).unwrap();
        Machine::new(&format!("lb{number}"), [10, 78, 0, number].into(), Some(world.host(index)))
    })
}

/// Sends a request on a connection that must stay open.
#[track_caller]
fn assert_served(client: &Client, path: &str) {
    client.send(format!("GET /{path} HTTP/1.1\r\nhost: a\r\n\r\n").as_bytes()).unwrap();
    assert!(client.wait_bytes(0, path.as_bytes(), TIMEOUT).is_some(), "the connection broke: {path}");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_pair_forms_replaces_a_node_and_grows_without_breaking_a_connection() {
    let Some(world) = World::new("grow", 4) else { return };
    world.add_default_routes();
    let [first, second, third, spare] = enter(&world);
    first.configure(
        "frontend site\n bind :80\n bind :::80 v6only\n \
         http-request return status 200 content-type text/plain lf-string %[path]\n",
    );
    fs::remove_dir(third.path("jail")).unwrap();
    first.start();
    first.init("--pair --vip 10.77.0.100 --vip fd77::100");
    let client = Client::connect(front()).unwrap();
    assert_served(&client, "alone");
    second.join(&first);
    second.wait_for(STATUS, 0, "OK");
    assert_served(&client, "pair");
    LocalClient::assert_served(&world, &[0, 1, 2, 3], &vips(), "/");

    first.crash();
    second.wait_for("lb ctl show cluster", 0, "pair: serving alone");
    second.wait_for(STATUS, 1, "does not answer");
    let client = Client::connect(front()).unwrap();
    spare.run(&spare.join_command(&second.invite("lb1")));
    assert_served(&client, "replaced");
    third.expect(&third.join_command(&spare.invite("lb3")), 1, "Cannot chroot");
    fs::create_dir(third.path("jail")).unwrap();
    third.start();
    third.wait_for(STATUS, 0, "OK");
    assert_served(&client, "three");
    let status = second.run("lb ctl show cluster");
    assert!(!status.contains("\npair"), "{status}");

    second.crash();
    wait::until("a failover", || try_get(front(), Duration::from_secs(1)).is_some());
    LocalClient::assert_served(&world, &[2, 3], &vips(), "/");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_deployment_through_a_follower_fails_no_request_across_a_failover() {
    let Some(world) = World::new("deploy", 3) else { return };
    let [first, second, third] = enter(&world);
    // A server responds with the content of its file, and fails while that is missing.
    let _origins = [1_u16, 2, 3].map(|number| {
        let file = third.path(&format!("s{number}"));
        fs::write(&file, "old").unwrap();
        Origin::start_on((CLIENT, 8000 + number).into(), move |request| {
            thread::sleep(Duration::from_millis(if request.method == "GET" { 300 } else { 0 }));
            let version = fs::read_to_string(&file).unwrap_or_default();
            let status = if version.is_empty() { "500 Restarting" } else { "200 OK" };
            format!("HTTP/1.1 {status}\r\ncontent-length: {}\r\n\r\n{version}", version.len()).into_bytes()
        })
    });

    first.configure(
        "listen web
             bind :80
             balance roundrobin
             option httpchk
             timeout check 20s
         default-server check inter 300ms
         server s1 10.77.0.99:8001
             server s2 10.77.0.99:8002
             server s3 10.77.0.99:8003\n",
    );
    first.init("--vip 10.77.0.100");
    second.join(&first);
    third.join(&first);
    third.wait_for("lb ctl cluster maintenance on", 0, "");

    let is_done = Arc::new(AtomicBool::new(false));
    let clients = [(); 12].map(|()| {
        let is_done = Arc::clone(&is_done);
        thread::sleep(Duration::from_millis(25));
        thread::spawn(move || {
            while !is_done.load(Relaxed) {
                assert!(try_get(front(), TIMEOUT).is_some(), "a request failed");
            }
        })
    });

    // The replacement returns before its server is ready. The second one also stops the holder.
    let holder = fs::read_to_string(first.path("data/lb.pid")).unwrap();
    let replace = format!("rm $1\n(sleep 1; printf new > $1) &\n[ $1 != s2 ] || kill {holder}\n");
    fs::write(third.path("replace"), replace).unwrap();
    let deploy = concat!("DEPLOY_TIMEOUT=40 '", env!("LB_ROOT"), "/examples/deploy' web");
    third.expect(&format!("{deploy} sh replace"), 0, "s3: restored");
    third.wait_for("lb ctl show cluster", 0, "holder: lb2");

    is_done.store(true, Relaxed);
    for client in clients {
        client.join().unwrap();
    }
    LocalClient::assert_served(&world, &[1, 2], &[VIP.into()], "new");
    for _ in 0..3 {
        assert_eq!(try_get(front(), TIMEOUT).as_deref(), Some("new"));
    }
    third.expect(&format!("{deploy} false"), 1, "web/s1 stays in maintenance");
}

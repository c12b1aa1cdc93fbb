//! Tests of a cluster with high latency between nodes, where connecting takes longer than the RPC timeout.

use crate::cluster::site::{Site, TIMEOUT};
use lb_harness::eventually;
use socket2::{Domain, Socket, Type};
use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::thread::{sleep, spawn};
use std::time::Duration;

/// One-way delay between nodes.
const DELAY: Duration = Duration::from_millis(20);

#[test]
fn high_latency_cluster_agrees_on_one_holder() {
    let mut site = Site::new();
    site.append_config(" bind %WORK%\n");
    for index in 0..3 {
        let (listener, to) = (TcpListener::bind(site.link(index)).unwrap(), site.work(index));
        spawn(move || listener.incoming().flatten().for_each(|near| relay(&near, to)));
    }
    (0..3).for_each(|index| site.start_node(index));
    let all_know = || {
        let holder = format!("\nholder: {}\n", Site::name(site.holder()));
        (0..3).all(|index| site.command(index, "show cluster").contains(&holder))
    };
    assert!(eventually(TIMEOUT, all_know), "{}", site.command(0, "show cluster"));
}

/// Relays a connection with added delay, preserving its source address.
fn relay(near: &TcpStream, to: SocketAddr) {
    let far = Socket::new(Domain::for_address(to), Type::STREAM, None).unwrap();
    far.bind(&SocketAddr::new(near.peer_addr().unwrap().ip(), 0).into()).unwrap();
    // The connection is refused if the node has not started yet.
    if far.connect(&to.into()).is_ok() {
        let far = TcpStream::from(far);
        for (mut from, mut to) in [(near, &far), (&far, near)]
            .map(|(from, to)| (from.try_clone().unwrap(), to.try_clone().unwrap()))
        {
            spawn(move || {
                let mut bytes = [0; 16 << 10];
                while let Ok(length @ 1..) = from.read(&mut bytes) {
                    sleep(DELAY);
                    if to.write_all(&bytes[..length]).is_err() {
                        break;
                    }
                }
                let _ = to.shutdown(Shutdown::Both);
            });
        }
    }
}

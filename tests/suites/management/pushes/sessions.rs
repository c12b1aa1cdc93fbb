//! A trial notices cut tunnels.

use super::push;
use crate::support::site::Site;
use lb_harness::wait;
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Weak};
use std::thread::sleep;
use std::time::Duration;

const GLOBAL: &str = "\
    global
        shared-config restricted
        stats socket unix@push.sock level admin cluster-write\n";
const UPGRADE: &str = "connection: upgrade\r\nupgrade: chat\r\n\r\n";

/// Starts a server that accepts every upgrade, and then waits for its client to leave.
fn start_chat_server() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    lb_harness::spawn_detached(move || {
        for stream in listener.incoming().flatten() {
            lb_harness::spawn_detached(move || {
                for line in BufReader::new(&stream).lines().map_while(Result::ok) {
                    if line.is_empty() {
                        // lb may have closed the connection.
                        _ = (&stream).write_all(format!("HTTP/1.1 101 Switching\r\n{UPGRADE}").as_bytes());
                    }
                }
            });
        }
    });
    address
}

/// Opens twenty tunnels per second until `alive` is dropped, and leaves each idle for two seconds.
fn open_tunnels(alive: Weak<()>, to: SocketAddr) {
    lb_harness::spawn_detached(move || {
        let mut open = std::collections::VecDeque::new();
        while alive.strong_count() > 0 {
            let request = format!("GET /chat HTTP/1.1\r\nhost: site.test\r\n{UPGRADE}");
            if let Ok(mut stream) = TcpStream::connect(to)
                && stream.write_all(request.as_bytes()).is_ok()
            {
                open.push_front(stream);
                open.truncate(40);
            }
            sleep(Duration::from_millis(50));
        }
    });
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_timeout_that_cuts_the_tunnels_is_rolled_back() {
    let server = start_chat_server();
    let site = Site::running(&format!(
        "{GLOBAL}\
        listen chat
            bind <0>
            timeout tunnel 1h
            server one {server}\n"
    ));
    let guard = Arc::new(());
    open_tunnels(Arc::downgrade(&guard), site.at[0]);
    let is_evidence =
        |status: &str| status.rsplit(", ").next().is_some_and(|phrase| phrase.contains(" served"));
    wait::until("tunnels that have ended", || is_evidence(&site.cli("show problems")));

    let text = fs::read_to_string(site.path("haproxy.cfg")).unwrap();
    push(&site, &text.replace("tunnel 1h", "tunnel 200ms"), "", 1, "ended by a timeout");
    push(&site, &text.replace("tunnel 1h", "tunnel 2h"), "--watch 5", 0, "Version 2 runs.");
}

//! Tests process-wide statistics: the uptime, and the counters that `clear counters all` resets.

use lb_harness::{Launch, command, eventually, http_request, loopback};
use std::io::Write;
use std::net::TcpStream;
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(20);
const DEFAULTS: &str = "defaults\n mode http\n timeout client 5s\n timeout connect 5s\n timeout server 5s\n";

#[test]
fn uptime_is_in_seconds() {
    let (at, begun) = (loopback::free_port().unwrap(), Instant::now());
    let config = format!(
        "{DEFAULTS}frontend f\n bind {at}\n http-request return status 200 content-type text/plain lf-string %[uptime]\n"
    );
    let _proxy = Launch::new(crate::lb()).config(&config).listening_on(at).start().unwrap();
    let uptime = || http_request(at, "GET /", &[], "").unwrap().text().parse::<u64>().unwrap();
    assert!(eventually(TIMEOUT, || uptime() > 0));
    assert!(uptime() <= begun.elapsed().as_secs());
}

#[test]
fn clear_counters_all_resets_the_protocol_counters() {
    let (at, dir) = (loopback::free_port().unwrap(), tempfile::tempdir().unwrap());
    let socket = dir.path().join("lb.sock");
    let config =
        format!("global\n stats socket {} level admin\n{DEFAULTS}frontend f\n bind {at}\n", socket.display());
    let _proxy = Launch::new(crate::lb()).config(&config).listening_on(at).start().unwrap();
    let mut client = TcpStream::connect(at).unwrap();
    client.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").unwrap();
    let shows = |text: &str| command(&socket, "show stat typed", TIMEOUT).unwrap().contains(text);
    assert!(eventually(TIMEOUT, || shows(".h2sess.1:MCP:u64:1\n")));
    command(&socket, "clear counters all", TIMEOUT).unwrap();
    assert!(shows(".h2sess.1:MCP:u64:0\n") && shows(".h1sess.1:MCP:u64:0\n"));
}

//! `show info` reports real values for peers, compression and memory rather than constant zeros.

use crate::process::program::{LIMIT, Place};
use crate::process::reload::{DEFAULTS, cli};
use lb_harness::{ask, eventually, loopback};

/// Returns a numeric field of `show info`.
fn field(place: &Place, name: &str) -> Option<u64> {
    let info = cli(place, "show info");
    info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": ")?.parse().ok())
}

#[test]
fn peers_compression_and_memory_are_counted() {
    let (place, other) = (Place::new(), Place::new());
    let peers = [loopback::free_port().unwrap(), loopback::free_port().unwrap()];
    let server = loopback::free_port().unwrap();
    let text = |place: &Place, name: &str| {
        format!(
            "global\n localpeer {name}\n stats socket {} level admin\n{DEFAULTS}\
             peers p\n peer a {}\n peer b {}\n\
             backend t\n stick-table type string size 100 store gpc0 peers p\n\
             frontend f\n bind {}\n default_backend s\n\
             backend s\n compression algo gzip\n compression type text/plain\n server s {server}\n",
            place.path("cli").display(),
            peers[0],
            peers[1],
            place.front
        )
    };
    let body = "lb ".repeat(500);
    let page = format!(
        "frontend page\n bind {server}\n http-request return status 200 content-type text/plain string \"{body}\"\n"
    );
    let first = place.write("a.cfg", &(text(&place, "a") + &page));
    let second = other.write("b.cfg", &text(&other, "b"));
    let _first = place.start(["-db", "-m", "2000", "-f", first.to_str().unwrap()]);
    assert_eq!(field(&place, "Memmax_MB"), Some(2000));
    assert_eq!(field(&place, "ConnectedPeers"), Some(0));

    let second = other.start(["-db", "-f", second.to_str().unwrap()]);
    assert!(
        eventually(LIMIT, || field(&place, "ConnectedPeers") == Some(1)),
        "{}",
        cli(&place, "show peers")
    );
    drop(second);
    assert!(eventually(LIMIT, || field(&place, "ActivePeers") == Some(0)), "{}", cli(&place, "show peers"));

    let counted = || {
        let answer = ask(place.front, "GET /", &["Accept-Encoding: gzip"], "").unwrap();
        assert_eq!(answer.header("content-encoding"), Some("gzip"), "{}", answer.text());
        field(&place, "CompressBpsIn") > field(&place, "CompressBpsOut")
    };
    assert!(eventually(LIMIT, counted), "{}", cli(&place, "show info"));
}

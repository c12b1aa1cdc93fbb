//! A node that was unreachable catches up with broadcast commands, or empties its caches.

use crate::cluster::fixture::Nodes;
use crate::support::client::get;
use crate::support::cluster::layout::members;
use crate::support::{message::response, origin::Origin};
use lb_harness::loopback;
use nix::sys::signal::Signal;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

const PURGE: &str = "purge cache pages url /a";

/// Starts nodes that have each cached the text `old` for `/a` and `/b`, while the server has `new`. Also returns the
/// address of the caching frontend on the VIP. Each node has that frontend on its own address too.
fn start(witness: Option<usize>) -> (Nodes, SocketAddr, Origin) {
    let is_new = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&is_new);
    let origin = Origin::start(move |_| {
        response(200, "Cache-Control: max-age=600\n", if flag.load(SeqCst) { "new" } else { "old" })
    });

    let mut site = Nodes::new();
    site.witness = witness;
    let front = SocketAddr::new(site.front.ip(), loopback::free_port().unwrap().port());
    site.append_config(&format!(
        "cache pages
             total-max-size 1
             max-age 600
         listen cached
             bind {front}
             bind %WORK%
             http-request cache-use pages
             http-response cache-store pages
             server s {}\n",
        origin.address
    ));
    site.start_all();
    site.holder();

    for index in members().filter(|index| witness != Some(*index)) {
        site.wait_until("the cached pages", || {
            for path in ["/a", "/b"] {
                get(site.work(index), path, &[]);
            }
            site.command(index, "show cache").matches("refcount").count() == 2
        });
    }
    is_new.store(true, SeqCst);
    (site, front, origin)
}

fn page(site: &Nodes, index: usize, path: &str) -> String {
    get(site.work(index), path, &[]).text()
}

/// Pauses the node `paused`, and purges `/a` on the node `origin`.
fn purge_without(site: &Nodes, origin: usize, paused: usize) {
    site.signal_all(paused, Signal::SIGSTOP);
    // Requests on established connections would wait in the paused node's socket buffers. After this command
    // has timed out, so have those.
    site.command(origin, "purge cache pages url /other");
    site.command(origin, PURGE);
}

#[test]
fn purge_has_run_on_every_node_when_it_is_answered() {
    let (site, _, _server) = start(None);
    assert_eq!(site.command(0, PURGE).trim(), "Purged objects: 1");
    for index in members() {
        assert_eq!([page(&site, index, "/a"), page(&site, index, "/b")], ["new", "old"]);
    }
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn paused_node_receives_missed_commands_even_after_their_origin_has_crashed() {
    let (mut site, _, _server) = start(None);
    let holder = site.holder();
    let origin = (holder + 1) % 3;
    let paused = (holder + 2) % 3;
    purge_without(&site, origin, paused);
    site.command(origin, "set rate-limit ssl-sessions global 77");
    site.stop_node(origin, Signal::SIGKILL);
    site.signal_all(paused, Signal::SIGCONT);
    site.wait_for_output(paused, "show info", "SslRateLimit: 77");
    assert_eq!(page(&site, paused, "/a"), "new");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn node_that_cannot_obtain_a_missed_purge_empties_its_cache_before_it_takes_the_vip() {
    let (mut site, front, _server) = start(Some(2));
    let holder = site.holder();
    let standby = 1 - holder;
    purge_without(&site, holder, standby);
    site.stop_node(holder, Signal::SIGKILL);
    site.signal_all(standby, Signal::SIGCONT);
    site.holder_among(|index| index == standby);
    assert_eq!(get(front, "/a", &[]).text(), "new");
    site.wait_for_log(standby, "has emptied its caches");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn standby_empties_its_cache_if_the_only_node_with_the_purge_has_restarted() {
    let (mut site, _, _server) = start(Some(2));
    let holder = site.holder();
    let standby = 1 - holder;
    purge_without(&site, holder, standby);
    site.stop_node(holder, Signal::SIGKILL);
    site.start_node(holder);
    site.holder_among(|index| index == holder);
    site.signal_all(standby, Signal::SIGCONT);
    site.wait_until("the new page", || page(&site, standby, "/a") == "new");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn failover_keeps_the_cache_of_a_current_node() {
    let (mut site, front, _server) = start(None);
    let holder = site.holder();
    site.stop_node(holder, Signal::SIGKILL);
    site.holder_among(|index| index != holder);
    assert_eq!(get(front, "/b", &[]).text(), "old", "{}", site.all_logs());
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn restarted_node_receives_the_settings_that_its_file_has_not_changed() {
    let mut site = Nodes::new();
    site.start_all();
    site.command(0, "set rate-limit http-compression global 5");
    site.command(0, "set rate-limit ssl-sessions global 77");
    site.stop_node(1, Signal::SIGKILL);
    site.append_config("global\n maxcomprate 9\n");
    site.start_node(1);
    site.wait_for_output(1, "show info", "SslRateLimit: 77");
    let limit = |index| {
        site.command(index, "show info")
            .lines()
            .find(|line| line.starts_with("CompressBpsRateLim"))
            .map(str::to_owned)
    };
    assert!(limit(0).is_some() && limit(1) != limit(0), "{:?}", limit(1));
}

//! Lua scripts in a cluster.

use crate::cluster::fixture::Nodes;
use lb_harness::{http_request, loopback};
use nix::sys::signal::Signal;
use std::net::SocketAddr;

#[test]
#[ignore = "runs with ./tests/run --all"]
fn scripts_guard_the_vip_on_every_holder_and_change_all_nodes() {
    let mut site = Nodes::new();
    let script = r#"
        core.register_fetches("allowed", function(txn) return txn.f:path() ~= "/private" end)
        core.register_cli({ "halve" }, "halves the weight", function() core.backends.pool.servers.s:set_weight("50%") end)"#;
    std::fs::write(site.path("s.lua"), script).unwrap();
    let guarded = SocketAddr::new(site.front.ip(), loopback::free_port().unwrap().port());
    site.append_config(&format!(
        "global
             tune.lua.bool-sample-conversion normal
             lua-load {}
         backend pool
             server s 127.0.0.1:1 weight 10
         frontend guarded
             bind {guarded}
             http-request deny unless {{ lua.allowed -m bool }}\n",
        site.path("s.lua").display()
    ));
    site.start_all();

    site.command(0, "halve");
    for index in site.running() {
        site.wait_for_output(index, "get weight pool/s", "5 (initial 10)");
    }

    let status = || http_request(guarded, "GET /private", &[], "").unwrap().status;
    let first = site.holder();
    assert_eq!(status(), 403);
    site.stop_node(first, Signal::SIGKILL);
    site.holder_among(|index| index != first);
    assert_eq!(status(), 403);
}

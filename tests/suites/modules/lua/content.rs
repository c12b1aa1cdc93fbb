//! Actions that wait in `tcp-request content` and `tcp-response content` rules.

use super::start;
use crate::support::client::get;
use crate::support::compare::{connect, on_both, read_until};
use crate::support::site::Site;
use lb_harness::{loopback, wait};
use std::io::Write;
use std::net::{SocketAddr, TcpListener};

/// Starts a server that returns every byte.
fn tcp_echo() -> SocketAddr {
    let address = loopback::free_port().unwrap();
    let listener = TcpListener::bind(address).unwrap();
    lb_harness::spawn_detached(move || {
        for stream in listener.incoming().flatten() {
            let _ = std::io::copy(&mut &stream, &mut &stream);
        }
    });
    address
}

fn start_tcp(site: &mut Site, script: &str, rules: &str) {
    start(site, script, &format!("listen t\n mode tcp\n bind <0>\n {rules}\n server s {}", tcp_echo()));
}

#[test]
fn a_request_action_holds_a_dialogue_with_the_client() {
    let script = r#"
        core.register_action("login", { "tcp-req" }, function(txn)
          txn.res:send("name? ")
          local name, length = txn.req:getline(), 0
          txn.res:send("file? ")
          while length < 50000 do length = length + #txn.req:get() end
          txn.req:send(name)
        end)
        core.register_action("more", { "tcp-req" }, function(txn) txn.req:send("second.") end)"#;

    on_both(|mut site| {
        start_tcp(
            &mut site,
            script,
            "tcp-request inspect-delay 1h\n tcp-request content lua.login\n tcp-request content lua.more",
        );

        let mut client = connect(site.at[0]);
        assert_eq!(read_until(&mut client, "? "), "name? ");
        client.write_all(b"anna\n").unwrap();
        assert_eq!(read_until(&mut client, "? "), "file? ");
        client.write_all(&[b'x'; 50_000]).unwrap();
        assert_eq!(read_until(&mut client, "."), "anna\nsecond.");
    });
}

#[test]
fn a_response_action_waits_for_the_server_while_the_client_sends() {
    let script = r#"core.register_action("banner", { "tcp-res" }, function(txn)
          txn.res:send("ready.")
          local line = txn.res:line()
          if line == "deny\n" then return act.DENY elseif line == "done\n" then txn:done() end
          if line == "ask\n" then txn.req:send("again " .. txn.res:getline()) end
          txn.res:set(txn.res:line():upper())
        end)"#;

    on_both(|mut site| {
        start_tcp(&mut site, script, "tcp-response inspect-delay 1h\n tcp-response content lua.banner");
        let mut cases = vec![("deny\n", ""), ("done\n", ""), ("fine\n", "FINE\n")];
        // HAProxy does not complete a dialogue with the server.
        if site.is_lb() {
            cases.push(("ask\n", "AGAIN ASK\n"));
        }

        for (line, expected) in cases {
            let mut client = connect(site.at[0]);
            assert_eq!(read_until(&mut client, "."), "ready.");
            client.write_all(line.as_bytes()).unwrap();
            assert_eq!(read_until(&mut client, "\n"), expected);
        }
    });
}

const WAITS: &str = r#"
    local usages = { "tcp-req", "tcp-res" }
    core.register_action("yield", usages, function() return act.YIELD end)
    core.register_action("sleep", usages, function() core.sleep(3600) end)
    core.register_action("queue", usages, function() core.queue():pop_wait() end)
    core.register_action("input", usages, function(txn)
      if txn.req:input() == 0 then
        if not txn:get_priv() then txn.res:send("ready.") txn:set_priv(true) end
        act.wake_time(3600000)
        return act.YIELD
      end
      return act.CONTINUE
    end)"#;

#[test]
fn the_inspect_delay_ends_every_kind_of_wait() {
    on_both(|mut site| {
        for action in ["yield", "sleep", "queue"] {
            let rules = |side| format!("tcp-{side} inspect-delay 50ms\n tcp-{side} content lua.{action}");
            let request = rules("request");
            let response = rules("response");
            let proxies = format!(
                "listen t
                     mode tcp
                     bind <0>
                     {request}
                     {response}
                     server s {}
                 frontend h
                     bind <1>
                     {request}
                     http-request return status 204",
                tcp_echo()
            );
            start(&mut site, WAITS, &proxies);

            let mut client = connect(site.at[0]);
            client.write_all(b"passed.").unwrap();
            assert_eq!(read_until(&mut client, "."), "passed.", "{action}");
            assert_eq!(get(site.at[1], "/", &[]).status, 204, "{action}");
        }
    });
}

#[test]
fn new_data_wakes_an_action_before_its_wake_time() {
    on_both(|mut site| {
        start_tcp(&mut site, WAITS, "tcp-request inspect-delay 1h\n tcp-request content lua.input");
        let mut client = connect(site.at[0]);
        assert_eq!(read_until(&mut client, "."), "ready.");
        client.write_all(b"passed.").unwrap();
        assert_eq!(read_until(&mut client, "."), "passed.");
    });
}

#[test]
fn the_client_timeout_ends_a_wait_that_has_no_inspect_delay() {
    let mut site = Site::new();
    for (side, action) in [("request", "sleep"), ("request", "yield"), ("response", "sleep")] {
        start_tcp(&mut site, WAITS, &format!("timeout client 100ms\n tcp-{side} content lua.{action}"));
        assert_eq!(read_until(&mut connect(site.at[0]), "."), "");
        wait::until("the end of the session", || site.stat("t", "FRONTEND", "scur") == "0");
    }
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn an_action_can_wait_after_earlier_rules_have_used_up_the_delay() {
    let script = r#"core.register_action("late", { "tcp-req", "tcp-res" }, function(txn)
          core.msleep(5)
          core.msleep(5)
          txn.res:send("finished.")
        end)"#;
    let mut site = Site::new();
    for side in ["request", "response"] {
        let rules = format!("tcp-{side} inspect-delay 2s\n tcp-{side} content lua.late if WAIT_END");
        start_tcp(&mut site, script, &rules);
        let mut client = connect(site.at[0]);
        client.write_all(b"skipped.").unwrap();
        assert!(read_until(&mut client, ".").starts_with("finished."), "{side}");
    }
}

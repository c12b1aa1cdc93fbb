//! Tests of `add server` and `del server`.

use super::{compiled, run_as};
use haproxy_cfg_parser::model::Level;
use lb_proxy::model::server::Operational;

/// `on-marked-down shutdown-sessions` works on an added server as on a configured one.
#[tokio::test]
async fn added_server_honours_shutdown_sessions() {
    let context = compiled("backend b\n balance roundrobin\n server s 127.0.0.1:1\n");
    for (name, words, tied) in [("m", "on-marked-down shutdown-sessions", true), ("n", "weight 5", false)] {
        let line = format!("add server b/{name} 127.0.0.1:5 check {words}");
        let answer = run_as(&context, Level::Admin, &format!("{line}\n")).await;
        assert!(answer.contains("New server registered."), "{line}: {answer}");
        let plan = context.active_plan.plan();
        let server = plan.backends.load()[0].servers.find(name).unwrap();
        assert_eq!(server.kill_registry.get().is_some(), tied, "{line}");
    }
}

/// Checks of an added server send a PROXY header only with `check-send-proxy`.
#[tokio::test]
async fn added_server_checks_need_check_send_proxy() {
    let context = compiled("backend b\n balance roundrobin\n server s 127.0.0.1:1 send-proxy check\n");
    for (name, words) in [("m", "send-proxy check"), ("n", "send-proxy check check-send-proxy")] {
        run_as(&context, Level::Admin, &format!("add server b/{name} 127.0.0.1:5 {words}\n")).await;
    }
    let plan = context.active_plan.plan();
    let watches = plan.backends.load()[0].watches.load_full();
    let introduced: Vec<_> =
        watches.iter().map(|watch| (&*watch.server.name, watch.proxy_header.is_some())).collect();
    assert_eq!(introduced, [("s", true), ("m", false), ("n", true)]);
}

#[tokio::test]
async fn servers_are_added_and_deleted() {
    let context = compiled(
        "backend b
            balance roundrobin
            server s 127.0.0.1:1 check
            server t 127.0.0.1:2 track s
            server u 127.0.0.1:3
        backend st
            balance static-rr
            server s 127.0.0.1:1\n",
    );
    for (line, expected) in [
        ("add server foo/s 127.0.0.1:5", "No such backend."),
        ("add server b", "Require 'backend/server'."),
        ("add server b/n", "'server' expects <name> and <addr>[:<port>] as arguments."),
        (
            "add server st/n 127.0.0.1:5",
            "Backend must use a dynamic load balancing to support dynamic servers. The backend 'st' uses a non \
             dynamic load balancing method.",
        ),
        ("add server b/s 127.0.0.1:5", "Already exists a server with the same name in backend."),
        ("add server b/n 127.0.0.1:5 foo", "unknown keyword 'foo'; did you mean 'tfo' maybe ?"),
        ("add server b/n 127.0.0.1:5 redir /x", "'redir' option is not accepted for dynamic server"),
        (
            "add server b/n 127.0.0.1:5 init-addr none",
            "'init-addr' option is not accepted for dynamic server",
        ),
        (
            "add server b/n 127.0.0.1:5 track u",
            "unable to use b/u for tracking as it does not have any check nor agent enabled.",
        ),
        ("add server b/n 127.0.0.1:5 track s weight 7", "New server registered."),
        ("add server b/m 127.0.0.1:5 track n", "unable to use b/n for tracking as it is a dynamic server."),
        ("add server b/m 127.0.0.1:6 check", "New server registered."),
        ("get weight b/n", "7 (initial 7)"),
        (
            "del server b/s",
            "This server cannot be removed at runtime due to other configuration elements pointing to it.",
        ),
        ("del server b/u", "Only servers in maintenance mode can be deleted."),
        ("disable server b/u", ""),
        ("del server b/u", "Server deleted."),
        ("del server b/u", "No such server."),
        ("enable server b/n", ""),
        ("del server b/n", "Only servers in maintenance mode can be deleted."),
        ("disable server b/n", ""),
        ("del server b/n", "Server deleted."),
        ("enable health b/t", "Health check was not configured on this server, cannot enable."),
        ("enable agent b/m", "Agent was not configured on this server, cannot enable."),
        ("enable health b/m", ""),
        ("set server b/m check-port x", "provided port is not an integer"),
        ("set server b/m check-port 70000", "provided port is invalid"),
        ("set server b/m check-port 99", ""),
        ("set server b/t check-addr 127.0.0.3", "health checks are not enabled on this server"),
        ("set server b/m check-addr 127.0.0.3 port 88", ""),
        ("set server b/m agent up", "agent checks are not enabled on this server."),
    ] {
        let answer = run_as(&context, Level::Admin, &format!("{line}\n")).await;
        assert_eq!(answer.trim_end(), expected, "{line}");
    }

    let plan = context.active_plan.plan();
    let backend = &plan.backends.load()[0];
    let names: Vec<_> = backend.servers.load().iter().map(|server| server.name.clone()).collect();
    assert_eq!(names, ["s", "t", "m"]);
    let watch = backend.watches.load().iter().find(|watch| watch.server.name == "m").cloned().unwrap();
    assert_eq!((watch.port, watch.address.as_ref().unwrap().to_string()), (Some(88), "127.0.0.3:0".into()));

    // Tracking still works after one of the tracking servers was deleted.
    let leader = backend.servers.find("s").unwrap();
    leader.set_operational(Operational::Stopped);
    assert_eq!(backend.servers.find("t").unwrap().state(), Operational::Stopped);
}

//! Tests of the `purge` commands.

use super::{compiled, run_as};
use crate::admin::Context;
use haproxy_cfg_parser::model::Level;
use std::sync::atomic::Ordering::Relaxed;

async fn expect(context: &Context, steps: &[(&str, &str)]) {
    for (line, expected) in steps {
        let answer = run_as(context, Level::Admin, &format!("{line}\n")).await;
        assert_eq!(answer.trim_end(), *expected, "{line}");
    }
}

fn site() -> Context {
    compiled(
        "defaults d
            mode http
            timeout client 5s
            timeout server 5s
            timeout connect 5s
        frontend f from d
            bind 127.0.0.1:80
            use_backend %[path]
        backend declared from d
            server s 127.0.0.1:1\n",
    )
}

fn set_connections(context: &Context, backend: &str, server: &str, count: u32) {
    let server = lb_proxy::change::find(&context.active_plan.plan(), backend, server).unwrap();
    server.served.store(count, Relaxed);
    context.active_plan.with_owner(|owner, plan| owner.advance(plan));
}

#[tokio::test]
async fn a_backend_is_purged_after_its_servers_and_can_be_added_again() {
    let context = site();
    let additions = [
        ("add backend b from d", "New backend registered."),
        ("add server b/idle 127.0.0.1:1", "New server registered."),
        ("add server b/busy 127.0.0.1:2", "New server registered."),
        ("publish backend b", "Backend published."),
    ];
    expect(&context, &additions).await;
    set_connections(&context, "b", "busy", 1);
    let while_busy = [
        ("purge server b/x", "No such server."),
        ("wait 1 srv-unknown b/busy", "Failed. Server not scheduled for purge."),
        ("purge backend b", "Backend must be unpublished prior to its deletion."),
        ("unpublish backend b", "Backend unpublished."),
        ("purge backend b", "At least one server not flagged for purge."),
        ("purge all servers b", "Servers backend iteration performed: 1 removed, 1 scheduled, 0 skipped."),
        ("wait 1 srv-unknown b/idle", "Done."),
        ("wait 1 srv-unknown b/busy", "Wait delay expired. The server still has connections."),
        ("wait 1 be-unknown b", "Failed. Backend not scheduled for purge."),
        ("purge backend b", "Backend scheduled for purge."),
        ("wait 1 be-unknown b", "Wait delay expired. The backend still has connections."),
    ];
    expect(&context, &while_busy).await;

    set_connections(&context, "b", "busy", 0);
    let afterwards = [
        ("wait 1 be-unknown b", "Done."),
        ("add backend b from d", "New backend registered."),
        ("add server b/s 127.0.0.1:3", "New server registered."),
        ("purge server b/s", "Server deleted."),
        ("purge backend b", "Backend deleted."),
    ];
    expect(&context, &afterwards).await;
}

#[tokio::test]
async fn setting_the_state_cancels_a_purge_and_keeps_the_other_settings() {
    for (name, command) in [("s", "disable"), ("s", "enable"), ("added", "disable"), ("added", "enable")] {
        let context = site();
        expect(&context, &[("add server declared/added 127.0.0.1:2", "New server registered.")]).await;
        set_connections(&context, "declared", name, 1);
        let weight = format!("set weight declared/{name} 7");
        let purge = format!("purge server declared/{name}");
        let state = format!("{command} server declared/{name}");
        let wait = format!("wait 1 srv-unknown declared/{name}");
        let steps = [
            (weight.as_str(), ""),
            (purge.as_str(), "Server scheduled for purge."),
            (state.as_str(), ""),
            (wait.as_str(), "Failed. Server not scheduled for purge."),
        ];
        expect(&context, &steps).await;

        set_connections(&context, "declared", name, 0);
        let server = lb_proxy::change::find(&context.active_plan.plan(), "declared", name).unwrap();
        assert_eq!((server.weight(), server.in_maintenance()), (7, command == "disable"), "{state}");
        expect(&context, &[(purge.as_str(), "Server deleted.")]).await;
    }
}

#[tokio::test]
async fn a_cancelled_purge_of_a_backend_keeps_those_of_its_other_servers() {
    for (command, answer, weight) in [
        ("publish backend declared", "Backend published.", "No such server."),
        ("unpublish backend declared", "Backend unpublished.", "No such server."),
        ("enable server declared/s", "", "7 (initial 1)"),
    ] {
        let context = site();
        set_connections(&context, "declared", "s", 1);
        let steps = [
            ("set weight declared/s 7", ""),
            ("unpublish backend declared", "Backend unpublished."),
            ("purge server declared/s", "Server scheduled for purge."),
            ("purge backend declared", "Backend scheduled for purge."),
            (command, answer),
            ("wait 1 be-unknown declared", "Failed. Backend not scheduled for purge."),
        ];
        expect(&context, &steps).await;

        set_connections(&context, "declared", "s", 0);
        expect(&context, &[("get weight declared/s", weight), ("show backend", "# name\ndeclared")]).await;
    }
}

#[tokio::test]
async fn show_changes_lists_pending_purges() {
    let context = site();
    set_connections(&context, "declared", "s", 1);
    let steps = [
        ("unpublish backend declared", "Backend unpublished."),
        ("purge server declared/s", "Server scheduled for purge."),
        ("purge backend declared", "Backend scheduled for purge."),
    ];
    expect(&context, &steps).await;

    let changes = run_as(&context, Level::Admin, "show changes\n").await;
    let lines = Vec::from_iter(changes.lines().filter(|line| line.contains("declared")));
    assert_eq!(lines, ["unpublish backend declared", "purge server declared/s", "purge backend declared"]);
}

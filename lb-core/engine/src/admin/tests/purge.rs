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

#[tokio::test]
async fn a_backend_is_purged_after_its_servers_and_can_be_added_again() {
    let context = compiled(
        "defaults d
            mode http
            timeout client 5s
            timeout server 5s
            timeout connect 5s
        frontend f from d
            bind 127.0.0.1:80
            use_backend %[path]\n",
    );
    let additions = [
        ("add backend b from d", "New backend registered."),
        ("add server b/idle 127.0.0.1:1", "New server registered."),
        ("add server b/busy 127.0.0.1:2", "New server registered."),
        ("publish backend b", "Backend published."),
    ];
    expect(&context, &additions).await;
    let busy = lb_proxy::change::find(&context.active_plan.plan(), "b", "busy").unwrap();
    busy.served.store(1, Relaxed);
    let while_busy = [
        ("purge server b/x", "No such server."),
        ("wait 1 srv-unknown b/busy", "Failed. Server not scheduled for purge."),
        ("purge backend b", "Backend must be unpublished prior to its deletion."),
        ("unpublish backend b", "Backend unpublished."),
        ("purge backend b", "At least one server not flagged for purge."),
        ("purge all servers b", "Servers backend iteration performed: 1 removed, 1 scheduled, 0 skipped."),
        ("wait 1 srv-unknown b/idle", "Done."),
        ("wait 1 srv-unknown b/busy", "Wait delay expired. The server still has connections."),
        (
            "enable server b/busy",
            "The server is being deleted. Add it again after 'wait TIME srv-unknown b/busy'.",
        ),
        ("wait 1 be-unknown b", "Failed. Backend not scheduled for purge."),
        ("purge backend b", "Backend scheduled for purge."),
        ("wait 1 be-unknown b", "Wait delay expired. The backend still has connections."),
    ];
    expect(&context, &while_busy).await;

    busy.served.store(0, Relaxed);
    context.active_plan.with_owner(|owner, plan| owner.advance(plan));
    let afterwards = [
        ("wait 1 be-unknown b", "Done."),
        ("add backend b from d", "New backend registered."),
        ("add server b/s 127.0.0.1:3", "New server registered."),
        ("purge server b/s", "Server deleted."),
        ("purge backend b", "Backend deleted."),
    ];
    expect(&context, &afterwards).await;
}

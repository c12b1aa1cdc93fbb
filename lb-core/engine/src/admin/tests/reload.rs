//! Tests of runtime API commands that arrive while a reload is replacing the configuration.

use super::{context_for, run_as};
use haproxy_cfg_parser::model::Level;
use lb_proxy::compile::{Plan, succeed};
use std::sync::{Arc, mpsc};
use std::time::Duration;

fn plan(previous: Option<&Plan>) -> Arc<Plan> {
    let text = "defaults
            mode http
            timeout client 5s
            timeout server 5s
            timeout connect 5s
        frontend f
            bind 127.0.0.1:80
            http-request deny if { path /a }\n";
    Arc::new(lb_proxy::testing::plan(text, previous).unwrap())
}

fn keys(plan: &Plan) -> Vec<String> {
    plan.references[0].versions().entries().map(|entry| entry.key.to_string()).collect()
}

#[test]
fn command_during_reload_is_not_lost() {
    let old = plan(None);
    let context = Arc::new(context_for(Arc::clone(&old)));
    let new = plan(Some(&old));
    let (done_tx, done) = mpsc::channel();
    let mut client = None;
    context.active_plan.replace(&new, |before, after| {
        succeed(before, after);
        let context = Arc::clone(&context);
        client = Some(std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            let answer = runtime.block_on(run_as(&context, Level::Admin, "add acl #0 /b\n"));
            done_tx.send(()).unwrap();
            answer
        }));
        // Keep the reload running for 100 ms. The command must wait for it. A command that did not wait would
        // modify the old configuration during this time, and the test would fail.
        let _ = done.recv_timeout(Duration::from_millis(100));
    });
    assert_eq!(client.map(|client| client.join().unwrap()).as_deref(), Some("\n"));
    assert_eq!((keys(&old), keys(&new)), (vec!["/a".to_owned()], vec!["/a".to_owned(), "/b".to_owned()]));
}

#![allow(clippy::unwrap_used)]

use super::{CommandReplicator, RequestQueue, SessionRequest};
use crate::state::{Decision, Outcome};
use arc_swap::ArcSwap;
use haproxy_cfg_parser::{Source, SystemWorld, parse};
use lb_consensus::raft::fits_in_entry;
use lb_engine::admin::audit::Origin;
use lb_engine::admin::{Actor, Role, execute_on};
use lb_engine::compile::compile;
use lb_proxy::change::{ActivePlan, Applied, Authority, Request};
use lb_proxy::compile::{Options, Plan};
use lb_wire::change::{Change, Requester};
use std::sync::Arc;
use std::time::{Duration, Instant};

fn plan() -> Plan {
    let text = "\
defaults
 mode http
 timeout client 5s
 timeout server 5s
 timeout connect 5s
frontend f
 bind 127.0.0.1:80
 default_backend b
backend b
 balance roundrobin
 server s 127.0.0.1:1
";
    let world = SystemWorld::default();
    let (config, _) = parse(&[Source::new("test.cfg", text.to_owned())], &world);
    let options = Options { maxconn: 100, ..Options::new(&world) };
    compile(&Arc::new(config), &options).unwrap().0
}

async fn propose(replicator: &CommandReplicator) -> Applied {
    let change = Change::Weight { backend: "b".into(), server: "s".into(), weight: 2 };
    let deadline = Instant::now() + Duration::from_secs(60);
    let active_plan = ActivePlan::new(Arc::new(ArcSwap::from_pointee(plan())));
    let by = Requester::default();
    let changes = [change];
    let request = Request { changes: &changes, ends_at: None, is_purge: false, by: &by, deadline };
    replicator.commit(&active_plan, request).await.map_err(|error| error.to_string())
}

#[tokio::test]
async fn proposal_in_flight_at_shutdown_has_unknown_outcome() {
    let (replicator, queue) =
        CommandReplicator::new(Default::default(), Default::default(), Arc::default(), Default::default());
    let RequestQueue { mut requests, .. } = queue;
    // Simulate a node that stops after forwarding the request to the leader.
    let (result, ()) = tokio::join!(propose(&replicator), async { drop(requests.recv().await) });
    let text = result.unwrap_err();
    assert!(text.starts_with("Commit status unknown: "), "{text}");
    // Close the request channel. A proposal made after that is never sent, so it must be reported as not
    // committed.
    drop(requests);
    let text = propose(&replicator).await.unwrap_err();
    assert!(text.starts_with("Not committed: ") && text.ends_with("Nothing was changed."), "{text}");
}

#[test]
fn running_proxy_lags_until_the_follower_reaches_the_index() {
    let (_, RequestQueue { shared, .. }) =
        CommandReplicator::new(Default::default(), Default::default(), Arc::default(), Default::default());
    assert!(!shared.proxy_lags_behind(5), "a witness has no proxy");
    shared.sections.send_replace(Some(Vec::new()));
    assert!(shared.proxy_lags_behind(5));
    shared.applied_index.send_replace(5);
    assert!(!shared.proxy_lags_behind(5));
}

/// Returns the log entries for a request that adds `server` and sets its weight.
async fn entries_of_a_request(server: &str) -> Vec<Decision> {
    let (replicator, RequestQueue { mut requests, .. }) =
        CommandReplicator::new(Default::default(), Default::default(), Arc::default(), Default::default());
    let client = async move {
        let changes = vec![
            Change::AddServer {
                backend: "b".into(),
                server: server.into(),
                words: vec!["127.0.0.1:2".into()],
            },
            Change::Weight { backend: "b".into(), server: server.into(), weight: 2 },
        ];
        let active_plan = ActivePlan::new(Arc::new(ArcSwap::from_pointee(plan())));
        let by = Requester::default();
        let actor = Actor { by: &by, origin: Origin::Request, role: Role::Admin, is_local: false };
        execute_on(&active_plan, &replicator, &actor, changes).await.unwrap();
        drop(replicator);
    };

    let mut entries = Vec::new();
    let leader = async {
        while let Some(request) = requests.recv().await {
            match request {
                SessionRequest::ReadIndex { answer, .. } => answer.send(Ok(0)).unwrap(),
                SessionRequest::Commit { decision, answer, .. } => {
                    entries.push(decision);
                    answer.send(Ok((0, Outcome::Done))).unwrap();
                }
                SessionRequest::StoreQueue { .. } => {}
            }
        }
    };
    tokio::join!(client, leader);
    entries
}

#[tokio::test]
async fn request_is_one_log_entry_unless_it_is_too_large() {
    let entries = entries_of_a_request("new").await;
    assert!(matches!(&entries[..], [Decision::Overrides(_)]), "{entries:?}");

    let entries = entries_of_a_request(&"a".repeat(40 << 10)).await;
    assert!(entries.len() > 1);
    assert!(entries.iter().all(|entry| matches!(entry, Decision::Overrides(_)) && fits_in_entry(entry)));
}

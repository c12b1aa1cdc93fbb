//! A node next to a peer that announces no version, as lb 0.7 and older do.

use super::learners::{bind, start, start_leader};
use crate::raft::Node;
use crate::raft::network::{Request, send_request};
use crate::state::Member;
use crate::transport::{Caller, Error, Handler, Link, Roster, ServiceRegistry, serve};
use lb_harness::wait;
use std::net::TcpListener;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
use tokio::task::AbortHandle;

/// Refuses all requests.
struct OldNode;

impl Handler for OldNode {
    async fn handle(&self, _: &Member, _: &[u8]) -> Result<Vec<u8>, String> {
        Err("unknown".to_owned())
    }
}

/// Runs the old node `me`. Returns its server's task, and its link to `peer`.
fn start_old_node(me: Member, listener: TcpListener, peer: &Node) -> (AbortHandle, Link) {
    let Caller { identity, me: peer, terms, .. } = peer.caller.clone();
    let caller = Caller { version: None, ..Caller::new(identity, me, terms) };
    let listener = tokio::net::TcpListener::from_std(listener).unwrap();
    let server = tokio::spawn(serve(
        listener,
        ServiceRegistry::default(),
        caller.clone(),
        Roster::new(vec![peer.clone()]),
        Arc::default(),
        OldNode,
    ));
    (server.abort_handle(), Link::new(caller, peer))
}

/// Returns the text of the problem that reports a refused peer.
fn refusal(node: &Node) -> Option<String> {
    node.events
        .open_problems()
        .into_iter()
        .find(|problem| problem.code == "too-old")
        .map(|problem| problem.text)
}

/// Returns the reason for which a request is refused. A new member can connect only once the node's roster has
/// followed the membership, so this repeats the request after a failed connection.
async fn refusal_of_request(link: &mut Link) -> String {
    let deadline = Instant::now() + wait::TIMEOUT;
    loop {
        match send_request(link, None, Request::Members, wait::TIMEOUT).await {
            Ok(_) => panic!("the request was accepted"),
            Err(Error::Refused(reason)) => return reason,
            Err(error) => assert!(Instant::now() < deadline, "{error}"),
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_is_refused_by_name_until_it_is_upgraded() {
    let home = tempfile::tempdir().unwrap();
    let (member, listener) = bind("lb2");
    let node = start_leader(home.path(), member.clone()).await;
    let (old_server, mut incoming) = start_old_node(member.clone(), listener, &node);
    let mut outgoing = Link::new(node.caller.clone(), member.clone());

    let text = wait::for_some("the refusal is reported", || refusal(&node));
    assert!(text.starts_with("lb2 is refused") && text.contains("Upgrade all nodes to 0.8"), "{text}");
    let reason = refusal_of_request(&mut incoming).await;
    assert!(reason.contains("before 0.8"), "{reason}");
    assert!(matches!(outgoing.call(b"request", wait::TIMEOUT).await, Err(Error::TooOld)));

    old_server.abort();
    let Caller { identity, me: leader, terms, .. } = node.caller.clone();
    let mut upgraded = Link::new(Caller::new(identity, member, terms), leader);
    // A last handshake with the old server may refuse the member again, so each attempt has a new handshake.
    let deadline = Instant::now() + wait::TIMEOUT;
    while let Err(error) = send_request(&mut upgraded, None, Request::Members, wait::TIMEOUT).await {
        assert!(Instant::now() < deadline, "{error}");
        drop(upgraded.detach_connection());
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    wait::until("the problem is resolved", || refusal(&node).is_none());
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn empty_node_assumes_that_a_refused_peer_has_a_cluster() {
    let home = tempfile::tempdir().unwrap();
    let (me, listener) = bind("lb1");
    let (old, old_listener) = bind("lb2");
    let node = start(home.path(), me.clone(), listener, vec![me, old.clone()]).await;
    let _old_node = start_old_node(old, old_listener, &node);

    wait::until("the refusal is reported", || {
        refusal(&node).is_some() && node.has_found_cluster.load(Relaxed)
    });
    assert!(node.status().seats.is_empty());
    node.stop().await;
}

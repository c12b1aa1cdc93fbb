//! Membership changes after an interrupted admission has left a learner behind.

use crate::events::Events;
use crate::messages::broadcasts::Update;
use crate::messages::config::{ConfigRequest, ConfigResponse};
use crate::messages::health::Frame;
use crate::messages::secrets::SyncMessage;
use crate::messages::tables::TableUpdatesWithAck;
use crate::raft::{Error, Node, NodeSettings, NodeSetup, Replica, Role, Services, listen_on};
use crate::state::{Member, NodeId};
use crate::store::{Directory, Store, Writer};
use crate::transport::{Credentials, Identity, ServiceRegistry};
use async_trait::async_trait;
use lb_harness::wait;
use std::collections::BTreeSet;
use std::net::TcpListener;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

const HEARTBEAT: Duration = Duration::from_millis(100);
const LEARNER: NodeId = NodeId(9);

struct NoServices;

#[async_trait]
impl Services for NoServices {
    fn exchange_health(&self, frame: Frame) -> Frame {
        frame
    }

    async fn update_tables_with_ack(&self, _updates: &TableUpdatesWithAck) -> bool {
        false
    }

    async fn sync_secrets(&self, _message: &SyncMessage) -> Option<SyncMessage> {
        None
    }

    async fn sync_broadcasts(&self, _update: Update) -> Option<Update> {
        None
    }

    async fn handle_push(&self, _from: &str, _request: ConfigRequest) -> ConfigResponse {
        ConfigResponse::Closed
    }

    async fn run_broadcast(&self, _words: &[String]) -> Result<(), String> {
        Ok(())
    }
}

pub(super) fn bind(name: &str) -> (Member, TcpListener) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let member = Member { name: name.to_owned(), address: listener.local_addr().unwrap(), witness: false };
    (member, listener)
}

pub(super) async fn start(home: &Path, me: Member, listener: TcpListener, listed: Vec<Member>) -> Node {
    let directory = Directory::open(&home.join(&me.name)).unwrap();
    let (store, contents) = Store::open(&directory).unwrap();
    let writer = Writer::start(store, Events::quiet()).unwrap();
    let settings = NodeSettings {
        cluster: "edge".to_owned(),
        me,
        listed,
        identity: Identity::new(&Credentials::Secret(b"0123456789abcdef".to_vec())).unwrap(),
        heartbeat: HEARTBEAT,
        election: (HEARTBEAT * 5, HEARTBEAT * 10),
        succession: Duration::ZERO,
        preferred: Vec::new(),
        events: Events::quiet(),
        counts: Arc::default(),
        services: Arc::new(NoServices),
    };
    let setup = NodeSetup::new(settings, contents).unwrap();
    let listen = listen_on(listener, None, ServiceRegistry::default()).unwrap();
    Node::join(setup, Arc::new(Replica::default()), writer, Some(directory), listen).await.unwrap()
}

/// Starts the only voter of a cluster, in which `learner` has the ID `LEARNER`.
pub(super) async fn start_leader(home: &Path, learner: Member) -> Node {
    let (me, listener) = bind("lb1");
    let leader = start(home, me.clone(), listener, vec![me]).await;
    wait::until("the node leads", || {
        let status = leader.status();
        status.role == Role::Leader && status.settled
    });

    leader.raft.add_learner(LEARNER, learner, false).await.unwrap();
    wait::until("the learner is a member", || member_ids(&leader).contains(&LEARNER));
    leader
}

fn member_ids(node: &Node) -> BTreeSet<NodeId> {
    node.status().seats.iter().map(|seat| seat.node).collect()
}

/// Repeats a membership change, because a busy machine can make it time out.
async fn retry<T, F: Future<Output = Result<T, Error>>>(change: impl Fn() -> F) -> T {
    let deadline = Instant::now() + wait::TIMEOUT;
    loop {
        match change().await {
            Ok(result) => return result,
            Err(Error::NotCommitted(_)) if Instant::now() < deadline => tokio::time::sleep(HEARTBEAT).await,
            Err(error) => panic!("{error}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn learner_can_be_removed() {
    let home = tempfile::tempdir().unwrap();
    let (learner, _unresponsive) = bind("lb2");
    let leader = start_leader(home.path(), learner).await;

    retry(|| leader.remove(LEARNER)).await;
    wait::for_value(BTreeSet::from([leader.status().node]), || member_ids(&leader));
    leader.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wiped_node_replaces_its_learner() {
    let home = tempfile::tempdir().unwrap();
    let (member, listener) = bind("lb2");
    let leader = start_leader(home.path(), member.clone()).await;
    let listed = vec![leader.caller.me.clone(), member.clone()];
    let wiped = start(home.path(), member.clone(), listener, listed).await;

    let id = retry(|| leader.admit(member.clone())).await;
    wait::for_value(BTreeSet::from([leader.status().node, id]), || member_ids(&leader));
    wiped.stop().await;
    leader.stop().await;
}

//! Real Raft nodes in one process.
//!
//! The nodes run on the runtime's worker threads, so a test may block its own thread while it waits.

use crate::state::{Decision, Member, NodeId, Outcome, RequestId};
use crate::transport::keygen::Authority;
use crate::transport::{Credentials, Identity};
use crate::variables::{Variables, assignment};
use lb_cluster::raft::{Prepared, Settings};
use lb_consensus::raft::{Error, Node, Role, Status};
use lb_harness::wait;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use tempfile::TempDir;

const HEARTBEAT: Duration = Duration::from_millis(100);
const ELECTION: (Duration, Duration) = (Duration::from_millis(500), Duration::from_millis(1000));

/// In-process test cluster. Each node has its own address and data directory.
struct Cluster {
    authority: Authority,
    home: TempDir,
    listed: Vec<Member>,
    /// Number of initial members. Their configurations list only each other.
    founders: usize,
    nodes: Vec<Option<Node>>,
}

impl Cluster {
    fn new(size: u8) -> Self {
        let member = |host: u8| {
            let address =
                (Ipv4Addr::new(127, 0, 0, host), lb_harness::loopback::free_port().unwrap().port()).into();
            Member { name: format!("lb{host}"), address, witness: false }
        };
        let listed = (1..=size).map(member).collect::<Vec<_>>();
        let nodes = listed.iter().map(|_| None).collect();
        let authority = Authority::new().unwrap();
        let home = tempfile::tempdir().unwrap();
        Self { authority, home, founders: listed.len(), listed, nodes }
    }

    fn data_dir(&self, index: usize) -> PathBuf {
        self.home.path().join(format!("lb{}", index + 1))
    }

    async fn start(&mut self, index: usize) {
        let me = self.listed[index].clone();
        let all = if index < self.founders { self.founders } else { self.listed.len() };
        let crt = self.authority.node(&me.name).unwrap();
        let ca = self.authority.certificate().unwrap();
        let identity = Identity::new(&Credentials::Certificates { crt, ca }).unwrap();

        self.nodes[index] = loop {
            let settings = Settings {
                cluster: "edge".into(),
                identity: identity.clone(),
                data_dir: self.data_dir(index),
                listed: self.listed[..all].to_vec(),
                heartbeat: HEARTBEAT,
                election: ELECTION,
                succession: Duration::ZERO,
                preferred: Vec::new(),
                listen: me.address,
                me: me.clone(),
                events: Default::default(),
                counts: Default::default(),
                health: crate::health::Health::new(true, Default::default(), Default::default()),
                table_replicator: Default::default(),
                files: None,
            };
            let started = match Prepared::new(settings) {
                Ok(prepared) => prepared.start().await,
                Err(error) => Err(error),
            };
            match started {
                Ok(node) => break Some(node),
                // The writer thread of this node's previous run still holds the database lock, so retry.
                Err(Error::Store(crate::store::Error::Locked { .. })) => {}
                Err(error) => panic!("{error}"),
            }
        };
    }

    async fn start_all(&mut self) {
        for index in 0..self.founders {
            self.start(index).await;
        }
    }

    async fn stop(&mut self, index: usize) {
        self.nodes[index].take().unwrap().stop().await;
    }

    fn node(&self, index: usize) -> &Node {
        self.nodes[index].as_ref().unwrap()
    }

    fn running(&self) -> impl Iterator<Item = (usize, &Node)> {
        self.nodes.iter().enumerate().filter_map(|(index, node)| Some((index, node.as_ref()?)))
    }

    /// Commits `decision` through node `index`, retrying across leader changes on a loaded machine.
    async fn decide(&self, index: usize, decision: &Decision) {
        let outcome = committed(|| self.node(index).propose(decision.clone())).await;
        assert_eq!(outcome, Outcome::Done);
    }

    /// Adds node `index` as a voter, retrying across leader changes, and returns its ID.
    async fn admit(&self, index: usize) -> NodeId {
        // `Self::leader` would wait forever, because a node that is not a member has no leader.
        let find_leader = || self.running().find(|(_, node)| node.status().role == Role::Leader);
        committed(|| {
            let (_, leader) = wait::for_some("a node leads", find_leader);
            leader.admit(self.listed[index].clone())
        })
        .await
    }

    /// Like `decide`, but the first attempt must succeed unless the leader of `term` has lost its lease or
    /// its role.
    async fn decide_in_term(&self, index: usize, decision: &Decision, term: u64) {
        // A follower learns the leader's ID from a heartbeat, but its address only from the membership entry.
        wait::until("the node has the membership", || !self.node(index).status().seats.is_empty());
        let is_leader = self.node(index).status().role == Role::Leader;
        let expiry_message = if is_leader { "there is no leader" } else { "has to forward request to: None" };
        match self.node(index).propose(decision.clone()).await {
            Ok(outcome) => assert_eq!(outcome, Outcome::Done),
            // A stall can let the leader's lease expire without an election.
            Err(Error::NotCommitted(reason)) if reason.contains(expiry_message) => {
                self.decide(index, decision).await
            }
            Err(error) => {
                assert!(matches!(error, Error::NotCommitted(_)), "{error}");
                println!("expecting an election after: {error}");
                wait::until("a new term starts", || self.node(index).status().term > term);
                self.decide(index, decision).await;
            }
        }
    }

    /// Waits until all running nodes agree on a leader that has committed an entry in its term, and
    /// returns its index.
    fn leader(&self) -> usize {
        wait::for_some("the nodes agree on a leader", || {
            let all: Vec<(usize, Status)> =
                self.running().map(|(index, node)| (index, node.status())).collect();
            let (index, leader) =
                all.iter().find(|(_, status)| status.role == Role::Leader && status.settled)?;
            let agreed = all
                .iter()
                .all(|(_, status)| status.leader == Some(leader.node) && status.term == leader.term);
            agreed.then_some(*index)
        })
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for (_, node) in self.running() {
                eprintln!("{:#?}", node.status());
            }
        }
    }
}

/// Repeats a request that an election or an expired lease has interrupted. A stall can cause either at any time.
async fn committed<T, F: Future<Output = Result<T, Error>>>(request: impl Fn() -> F) -> T {
    let deadline = Instant::now() + wait::TIMEOUT;
    loop {
        match request().await {
            Ok(result) => return result,
            Err(Error::NotCommitted(_)) if Instant::now() < deadline => tokio::time::sleep(HEARTBEAT).await,
            Err(error) => panic!("{error}"),
        }
    }
}

fn change(value: u32) -> Decision {
    // Use a distinct request ID per value, so that proposals are not deduplicated.
    assignment(RequestId { node: NodeId(1), life: u64::from(value), number: 1 }, "proc.a", value)
}

fn has_applied(node: &Node, value: u32) -> bool {
    Variables::of(&node.state()).get("proc.a") == Some(value)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "runs with ./tests/run --all"]
async fn three_nodes_reelect_after_losing_the_leader() {
    let mut cluster = Cluster::new(3);
    cluster.start(0).await;
    cluster.start(1).await;
    // Only two of the three configured nodes are running. Although they are a majority, they must not
    // bootstrap a cluster without the third.
    tokio::time::sleep(Duration::from_millis(600)).await;
    assert!(cluster.running().all(|(_, node)| node.status().seats.is_empty()));
    let refused = cluster.node(0).remove(cluster.node(1).status().node).await.unwrap_err();
    assert_eq!(refused.to_string(), "not committed: there is no leader");
    cluster.start(2).await;
    let first = cluster.leader();
    let term = cluster.node(first).status().term;
    wait::for_some("a quorum acknowledges the leader", || {
        cluster.node(cluster.leader()).status().quorum_acked
    });

    // A change proposed on a follower reaches all nodes.
    let follower = (first + 1) % 3;
    cluster.decide_in_term(follower, &change(1), term).await;
    wait::until("all nodes have the change", || cluster.running().all(|(_, node)| has_applied(node, 1)));
    committed(|| cluster.node(cluster.leader()).read_barrier()).await;

    // After the leader stops, another is elected in a later term and no acknowledged entry is lost.
    let first = cluster.leader();
    cluster.stop(first).await;
    let second = cluster.leader();
    assert_ne!(second, first);
    assert!(cluster.node(second).status().term > term);
    cluster.decide_in_term(second, &change(2), cluster.node(second).status().term).await;

    // The old leader restarts from its disk and catches up.
    cluster.start(first).await;
    wait::until("the node catches up", || has_applied(cluster.node(first), 2));
    assert_eq!(cluster.node(first).state().stored_changes().0, 1);

    // Leadership is transferred on request.
    let target = (cluster.leader() + 1) % 3;
    let is_transferred = || cluster.node(target).status().role == Role::Leader;
    let deadline = Instant::now() + wait::TIMEOUT;
    while !is_transferred() {
        assert!(Instant::now() < deadline, "the leadership is not transferred");
        // An election may interrupt the transfer, which is then repeated.
        let _ = cluster.node(cluster.leader()).transfer(cluster.node(target).status().node).await;
        if wait::eventually(ELECTION.1, is_transferred) {
            break;
        }
    }

    // Without a quorum, proposals and reads fail.
    let leader = cluster.leader();
    for other in (0..3).filter(|index| *index != leader) {
        cluster.stop(other).await;
    }
    cluster.node(leader).propose(change(3)).await.unwrap_err();
    cluster.node(leader).read_barrier().await.unwrap_err();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "runs with ./tests/run --all"]
async fn wiped_node_replaces_its_former_identity() {
    let mut cluster = Cluster::new(3);
    cluster.start_all().await;
    let leader = cluster.leader();
    for value in 0..20 {
        cluster.decide(leader, &change(value)).await;
    }

    let lost = (leader + 1) % 3;
    let old = cluster.node(lost).status().node;
    cluster.stop(lost).await;
    std::fs::remove_dir_all(cluster.data_dir(lost)).unwrap();
    cluster.start(lost).await;
    // The node whose data directory was deleted neither votes nor leads until it is added to the cluster
    // again.
    assert!(cluster.node(lost).status().seats.is_empty());
    let new = cluster.admit(lost).await;
    assert_ne!(new, old);
    wait::until("the node catches up", || has_applied(cluster.node(lost), 19));

    let leader = cluster.leader();
    let seats = cluster.node(leader).status().seats;
    assert_eq!(seats.iter().filter(|seat| seat.voter).count(), 3);
    assert!(seats.iter().all(|seat| seat.node != old));
    // Adding the node again is a no-op.
    assert_eq!(cluster.admit(lost).await, new);
}

/// A voter that was down while a node joined must still accept the new node's vote request. The test makes
/// the new node the only one that can be elected.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "runs with ./tests/run --all"]
async fn voter_that_missed_a_join_admits_the_new_node() {
    let mut cluster = Cluster::new(4);
    cluster.founders = 3;
    cluster.start_all().await;
    let away = (cluster.leader() + 1) % 3;
    cluster.stop(away).await;
    cluster.start(3).await;
    cluster.admit(3).await;

    // Only the newly added node must be electable once the leader stops, so the other two followers need
    // outdated logs. One of them (`away`) is already stopped. Stop the other while an entry is appended.
    let behind = loop {
        let leader = cluster.leader();
        let behind = (0..3).find(|index| ![leader, away].contains(index)).unwrap();
        let last = cluster.node(behind).status().last;
        cluster.stop(behind).await;
        // Only two of the four nodes are running, so they append the entry but cannot commit it.
        let _ = cluster.node(leader).propose(change(7)).await;
        if cluster.node(3).status().last > last {
            break behind;
        }
        cluster.start(behind).await;
    };

    let third = (0..3).find(|index| ![behind, away].contains(index)).unwrap();
    cluster.stop(third).await;
    cluster.start(behind).await;
    cluster.start(away).await;
    cluster.leader();
}

#[tokio::test]
async fn invalid_settings_are_rejected() {
    let cluster = Cluster::new(1);
    let settings = |election, me: Member| Settings {
        cluster: "edge".into(),
        identity: Identity::new(&Credentials::Secret(b"0123456789abcdef".to_vec())).unwrap(),
        data_dir: cluster.data_dir(0),
        listed: cluster.listed.clone(),
        heartbeat: HEARTBEAT,
        election,
        succession: Duration::ZERO,
        preferred: Vec::new(),
        listen: me.address,
        events: Default::default(),
        counts: Default::default(),
        health: crate::health::Health::new(true, Default::default(), Default::default()),
        table_replicator: Default::default(),
        files: None,
        me,
    };
    let short = (Duration::from_millis(20), Duration::from_millis(50));
    let error = Prepared::new(settings(short, cluster.listed[0].clone())).err().unwrap().to_string();
    assert_eq!(
        error,
        "election-timeout 20ms 50ms: the minimum must not exceed the maximum, and the maximum must be at \
         least 60ms"
    );
    let error = Prepared::new(settings(ELECTION, Member::default())).err().unwrap().to_string();
    assert_eq!(error, "node '' is not listed");
}

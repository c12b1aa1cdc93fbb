//! Starts real clusters in one process, and checks which node holds the VIPs.
#![allow(clippy::unwrap_used, clippy::panic)]

use crate::state::Member;
use crate::transport::{Credentials, Identity};
use lb_cluster::Cluster;
use lb_cluster::raft::{Error, Prepared, Settings};
use lb_harness::{loopback, wait};
use lb_vip::DefaultVipBackend;
use lb_wire::lease::ListenLease;
use std::net::SocketAddr;
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

/// Time after which a request to step down is repeated.
const STEP_DOWN_RETRY_DELAY: Duration = Duration::from_secs(5);

struct Peer {
    cluster: Option<Cluster>,
    lease: ListenLease,
}

fn start(home: &Path, listed: &[Member], me: &Member) -> Peer {
    let lease = ListenLease::default();
    let cluster = loop {
        let settings = Settings {
            cluster: "edge".into(),
            me: me.clone(),
            listed: listed.to_vec(),
            identity: Identity::new(&Credentials::Secret(b"0123456789abcdef".to_vec())).unwrap(),
            data_dir: home.join(&me.name),
            listen: me.address,
            events: Default::default(),
            counts: Default::default(),
            health: crate::health::Health::new(true, Default::default(), Default::default()),
            table_replicator: Default::default(),
            files: None,
            heartbeat: Duration::from_millis(100),
            election: (Duration::from_millis(500), Duration::from_millis(1000)),
            succession: Duration::ZERO,
            preferred: Vec::new(),
        };
        match Prepared::new(settings) {
            Ok(prepared) => {
                break Cluster::start(
                    prepared,
                    Vec::new(),
                    Box::new(DefaultVipBackend::new(lease.clone(), None)),
                    None,
                )
                .unwrap();
            }
            // The writer thread of this node's previous run still holds the database lock, so retry.
            Err(Error::Store(crate::store::Error::Locked { .. })) => {}
            Err(error) => panic!("{error}"),
        }
    };
    Peer { cluster: Some(cluster), lease }
}

/// Returns three members. `witness` is the index of the one that is a witness, if any.
fn members(witness: Option<u8>) -> Vec<Member> {
    let member = |host: u8| {
        let address = SocketAddr::from(([127, 0, 0, 20 + host], loopback::free_port().unwrap().port()));
        let witness = witness == Some(host);
        Member { name: format!("lb{host}"), address, witness }
    };
    (0..3).map(member).collect()
}

/// Waits until a node selected by `among` is the only VIP holder, and returns its index. Panics if two
/// nodes ever hold the VIPs at once.
fn holder(peers: &[Peer], among: impl Fn(usize) -> bool) -> usize {
    holder_within(wait::TIMEOUT, peers, among).unwrap_or_else(|| panic!("no expected node holds the VIPs"))
}

/// Like [`holder`], but returns `None` after `limit`. Polls far more often than [`wait`] does, to detect even a
/// short overlap of two leases.
fn holder_within(limit: Duration, peers: &[Peer], among: impl Fn(usize) -> bool) -> Option<usize> {
    let begun = Instant::now();
    while begun.elapsed() < limit {
        let open: Vec<_> = (0..peers.len()).filter(|index| peers[*index].lease.is_granted()).collect();
        match open[..] {
            [one] if among(one) => return Some(one),
            [] | [_] => {}
            // The nodes' leases are read one after another, so during a handover two nodes can appear to
            // hold the VIPs. Fail only if all those leases are still granted on a second read.
            _ => assert!(
                !open.iter().all(|index| peers[*index].lease.is_granted()),
                "{open:?} hold the VIPs at the same time"
            ),
        }
        sleep(Duration::from_millis(1));
    }
    None
}

#[test]
fn vips_move_when_the_leader_steps_down_or_stops() {
    let home = tempfile::tempdir().unwrap();
    let listed = members(None);
    let mut peers: Vec<_> = listed.iter().map(|me| start(home.path(), &listed, me)).collect();
    let first = holder(&peers, |_| true);
    // After a stall, the leader may find no reachable successor, or win the next election itself.
    let second = wait::for_some("another node holds the VIPs", || {
        peers[first].cluster.as_ref().unwrap().step_down();
        holder_within(STEP_DOWN_RETRY_DELAY, &peers, |index| index != first)
    });

    let view = |peer: &Peer| peer.cluster.as_ref().unwrap().view();
    let node = wait::for_some("the holder has a view", || view(&peers[second])).status.node;
    let reports_holder =
        |peer: &Peer| view(peer).is_some_and(|view| view.holder.is_some_and(|holder| holder.node == node));
    wait::until("every node reports the holder", || {
        peers.iter().all(reports_holder) || holder_changed(&peers, second)
    });

    let second = holder(&peers, |_| true);
    peers[second].cluster.take().unwrap().stop();
    assert!(!peers[second].lease.is_granted());
    holder(&peers, |index| index != second);
}

/// Returns whether the node at index `holder` has lost the VIPs. On a busy test machine, that can happen at
/// any time.
fn holder_changed(peers: &[Peer], holder: usize) -> bool {
    !peers[holder].lease.is_granted()
}

#[test]
fn witness_never_holds_the_vips() {
    let home = tempfile::tempdir().unwrap();
    let listed = members(Some(0));
    let mut peers: Vec<_> = listed.iter().map(|me| start(home.path(), &listed, me)).collect();
    let first = holder(&peers, |index| index != 0);
    peers[first].cluster.take().unwrap().stop();
    let second = holder(&peers, |index| index != first);
    assert_ne!(second, 0);
    // Stop the second VIP holder too. Only the witness node remains, which is not a quorum, so no node may
    // hold the VIPs.
    peers[second].cluster.take().unwrap().stop();
    sleep(Duration::from_millis(1500));
    assert!(peers.iter().all(|peer| !peer.lease.is_granted()));
}

#![allow(clippy::unwrap_used)]

use super::Cluster;
use crate::health::Health;
use crate::raft::{Prepared, Settings};
use crate::state::Member;
use crate::transport::{Credentials, Identity};
use lb_harness::{loopback, wait};
use lb_vip::DefaultVipBackend;
use lb_wire::lease::ListenLease;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

fn start(home: &Path, listed: &[Member], me: &Member) -> Cluster {
    let settings = Settings {
        cluster: "edge".into(),
        me: me.clone(),
        listed: listed.to_vec(),
        identity: Identity::new(&Credentials::Secret(b"0123456789abcdef".to_vec())).unwrap(),
        data_dir: home.join(&me.name),
        listen: me.address,
        events: Default::default(),
        counts: Default::default(),
        health: Health::new(true, Default::default(), Default::default()),
        table_replicator: Default::default(),
        files: None,
        heartbeat: Duration::from_millis(100),
        election: (Duration::from_millis(500), Duration::from_millis(1000)),
        succession: Duration::ZERO,
        preferred: Vec::new(),
    };
    let backend = Box::new(DefaultVipBackend::new(ListenLease::default(), None));
    Cluster::start(Prepared::new(settings).unwrap(), Vec::new(), backend, None).unwrap()
}

fn holder(nodes: &[Cluster]) -> Option<usize> {
    nodes.iter().position(|node| node.view().is_some_and(|view| view.until.is_some()))
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn step_down_and_retire_work_while_the_command_queue_is_full() {
    let home = tempfile::tempdir().unwrap();
    let member = |host: u8| Member {
        name: format!("lb{host}"),
        address: SocketAddr::from(([127, 0, 0, 20 + host], loopback::free_port().unwrap().port())),
        witness: false,
    };
    let listed: Vec<_> = (0..3).map(member).collect();
    let nodes: Vec<_> = listed.iter().map(|me| start(home.path(), &listed, me)).collect();

    let commands: [fn(&Cluster); 2] = [Cluster::step_down, Cluster::retire];
    for command in commands {
        let first = wait::for_some("a node holds the VIPs", || holder(&nodes));
        let queue = &nodes[first].observer.command_tx;
        let _all_slots = queue.try_reserve_many(queue.max_capacity()).unwrap();
        wait::until("another node holds the VIPs", || {
            // Repeat the command, because a leader that reaches no successor does not step down.
            command(&nodes[first]);
            holder(&nodes).is_some_and(|next| next != first)
        });
    }
}

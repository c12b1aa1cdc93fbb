#![allow(clippy::unwrap_used, clippy::panic)]

use super::{About, Group, Observer};
use crate::control::{DriverCommand, View};
use crate::health::Health;
use crate::state::{LeaseTerm, Member, NodeId};
use crate::transport::{Counted, Credentials, Identity};
use lb_consensus::raft::{Role, Seat, Status};
use lb_engine::extension::RowStatus;
use lb_proxy::model::module::Reading;
use lb_vip::VipKind;
use lb_wire::process::Severity;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{mpsc, watch};

fn member(number: u64) -> Member {
    let address = format!("127.0.0.{number}:7000").parse().unwrap();
    Member { name: format!("lb{number}"), address, witness: number == 3 }
}

/// Returns the status of node 1, the leader and VIP holder of a three-node cluster. Node 2 has responded to
/// its heartbeats, but node 3 has not.
fn leading() -> View {
    let now = Instant::now();
    let seat = |number| Seat { node: NodeId(number), member: member(number), voter: true };
    let status = Status {
        node: NodeId(1),
        role: Role::Leader,
        term: 7,
        leader: Some(NodeId(1)),
        seats: (1..=3).map(seat).collect(),
        quorum_acked: Some(now),
        // In the future, so that it stays recent however slowly the test runs.
        acked: [(NodeId(2), now + Duration::from_secs(600))].into(),
        settled: true,
        removed: false,
        last: Some(12),
        applied: Some(11),
    };
    let holder = Some(LeaseTerm { node: NodeId(1), term: 7 });
    let until = Some(now + Duration::from_secs(600));
    View { status, holder, until, quorum: true, leader_heard: None, counted: Counted::default() }
}

fn observer(view: Option<View>) -> (Observer, mpsc::Receiver<DriverCommand>) {
    let (command_tx, command_rx) = mpsc::channel(8);
    let about = About {
        cluster: "edge".into(),
        me: member(1),
        listed: (1..=3).map(member).collect(),
        addresses: vec![("127.0.9.9".parse().unwrap(), VipKind::BindOnly)],
        election: (Duration::from_millis(150), Duration::from_millis(300)),
        heartbeat: Duration::from_millis(50),
        identity: Identity::new(&Credentials::Secret(b"0123456789abcdef".to_vec())).unwrap(),
    };
    let (_, view) = watch::channel(view);
    let observer = Observer {
        routes: Default::default(),
        about: Arc::new(about),
        contacts: Default::default(),
        view,
        command_tx,
        groups: Arc::default(),
        events: Default::default(),
        counts: Arc::default(),
        replica: Arc::default(),
        health: Health::new(true, Default::default(), Default::default()),
        files: Default::default(),
        flags: Arc::default(),
    };
    (observer, command_rx)
}

fn call(observer: &Observer, line: &str) -> Result<String, String> {
    let words: Vec<_> = line.split(' ').map(str::to_owned).collect();
    let extension = observer.extension();
    let command = extension.command(&words).unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    let _context = runtime.enter();
    let response = (command.run)(words[command.words.len()..].to_vec());
    futures_util::FutureExt::now_or_never(response).unwrap_or_else(|| Ok("later".to_owned()))
}

#[test]
fn show_cluster_reports_leader_and_vip_holder() {
    let (observer, _command_rx) = observer(Some(leading()));
    let text = call(&observer, "show cluster").unwrap();
    // Strip the time since the last contact, which varies by a few milliseconds.
    let mut lines: Vec<_> = text.lines().map(str::to_owned).collect();
    let last_contact_ms = lines.iter_mut().find(|line| line.starts_with("lb2 ")).unwrap();
    last_contact_ms.truncate(last_contact_ms.trim_end_matches(|digit: char| digit.is_ascii_digit()).len());
    let text = lines.join("\n") + "\n";
    for line in [
        "cluster: edge\n",
        "node: lb1, leader, term 7\n",
        "quorum: yes\nleader: lb1\nholder: lb1\naddress: 127.0.9.9 (bind-only)\nlease: 225 ms, ",
        "log: last 12, applied 11\n",
        "\nlb1 0000000000000001 127.0.0.1:7000 leader yes -\nlb2 0000000000000002 127.0.0.2:7000 follower yes \n\
         lb3 0000000000000003 127.0.0.3:7000 witness yes -\n",
    ] {
        assert!(text.contains(line), "{line:?} is not in\n{text}");
    }

    let json: serde_json::Value =
        serde_json::from_str(&call(&observer, "show cluster json").unwrap()).unwrap();
    assert_eq!(json["holder"], "lb1");
    assert_eq!(json["nodes"][2]["reachable"], false);
    assert!(call(&observer, "show cluster xml").unwrap_err().contains("'xml'"));
}

#[test]
fn spread_vips_are_shown_and_handed_over_individually() {
    let (mut observer, mut command_rx) = observer(Some(leading()));
    let (command_tx, mut second_group_rx) = mpsc::channel(8);
    let mut elsewhere = leading();
    elsewhere.status.role = Role::Follower;
    elsewhere.until = None;
    elsewhere.holder = Some(LeaseTerm { node: NodeId(2), term: 3 });
    let (_, view) = watch::channel(Some(elsewhere));
    let addresses = vec!["127.0.9.10".parse().unwrap()];
    let about = Arc::make_mut(&mut observer.about);
    about.addresses.push((addresses[0], VipKind::BindOnly));
    observer.groups = [Group { addresses, view, command_tx, flags: Default::default() }].into();

    let text = call(&observer, "show cluster").unwrap();
    let held = "address: 127.0.9.9 (bind-only), held by lb1\naddress: 127.0.9.10 (bind-only), held by lb2\n";
    assert!(text.contains(held), "{text}");
    let refused = call(&observer, "cluster step-down 127.0.9.10").unwrap_err();
    assert_eq!(refused, "This node does not hold 127.0.9.10: lb2 does.");
    assert!(call(&observer, "cluster step-down 127.0.9.11").unwrap_err().contains("is not a VIP"));
    assert_eq!(call(&observer, "cluster step-down 127.0.9.9"), Ok(String::new()));
    assert_eq!(call(&observer, "cluster step-down"), Ok(String::new()));
    assert!(matches!(
        (command_rx.try_recv(), command_rx.try_recv()),
        (Ok(DriverCommand::StepDown), Ok(DriverCommand::StepDown))
    ));
    assert!(second_group_rx.try_recv().is_err(), "this node does not hold that VIP");
}

#[test]
fn quarantined_node_lists_the_configured_members() {
    let (observer, _command_rx) = observer(None);
    let text = call(&observer, "show cluster").unwrap();
    assert!(text.contains("node: lb1, silent, term 0\nquorum: no\nleader: none\nholder: none\n"), "{text}");
    assert!(text.contains("lb2 - 127.0.0.2:7000 expected yes -\n"), "{text}");
}

#[test]
fn step_down_requires_a_leader_with_a_reachable_follower() {
    let (leader, mut command_rx) = observer(Some(leading()));
    assert_eq!(call(&leader, "cluster step-down"), Ok(String::new()));
    assert!(matches!(command_rx.try_recv(), Ok(DriverCommand::StepDown)));

    let mut view = leading();
    // Only the witness is reachable, and a witness cannot hold VIPs.
    view.status.acked = [(NodeId(3), Instant::now())].into();
    let (lonely, mut command_rx) = observer(Some(view));
    assert!(call(&lonely, "cluster step-down").unwrap_err().contains("No other node"));

    let mut view = leading();
    view.status.role = Role::Follower;
    view.status.leader = Some(NodeId(2));
    let (follower, _) = observer(Some(view));
    assert_eq!(call(&follower, "cluster step-down"), Err("This node is not the leader: lb2 is.".to_owned()));
    assert!(command_rx.try_recv().is_err());
}

#[test]
fn add_node_and_remove_node_validate_and_submit_changes() {
    let (leader, mut command_rx) = observer(Some(leading()));
    assert_eq!(call(&leader, "cluster add-node lb4 127.0.0.4:7000 witness"), Ok("later".to_owned()));
    assert!(
        matches!(command_rx.try_recv(), Ok(DriverCommand::Admit(member, _)) if member.witness && member.name == "lb4")
    );
    assert_eq!(call(&leader, "cluster remove-node lb2"), Ok("later".to_owned()));
    assert!(matches!(command_rx.try_recv(), Ok(DriverCommand::Remove(NodeId(2), _))));
    for (line, expected) in [
        ("cluster add-node lb4", "Expects"),
        ("cluster add-node lb4 host:7000", "'host:7000' is not an IP address"),
        ("cluster remove-node lb9", "has no node 'lb9'"),
        ("cluster remove-node lb1", "no quorum; unreachable: lb3. Nothing was changed."),
    ] {
        let response = call(&leader, line).unwrap_err();
        assert!(response.contains(expected), "{line}: {response}");
    }
    assert!(command_rx.try_recv().is_err());
}

#[test]
fn events_are_listed_with_timestamps() {
    let (observer, _command_rx) = observer(None);
    observer.events.record(Severity::Warning, "something happened.".into());
    let text = call(&observer, "show cluster events").unwrap();
    let (time, rest) = text.split_once(' ').unwrap();
    assert!(time.ends_with('Z') && time.len() == "2026-01-01T00:00:00.000Z".len(), "{text}");
    assert_eq!(rest, "warning something happened.\n");
    let json = call(&observer, "show cluster events json").unwrap();
    let json: serde_json::Value = serde_json::from_str(&json).unwrap();
    assert_eq!(json[0]["text"], "something happened.");
}

#[test]
fn metrics_have_unique_names_and_match_the_status() {
    let (observer, _command_rx) = observer(Some(leading()));
    observer.counts.margin.observe(Duration::from_millis(150));
    let metrics = (observer.extension().metrics.unwrap())();
    let mut names: Vec<_> = metrics.iter().map(|metric| metric.name).collect();
    assert!(names.iter().all(|name| name.starts_with("lb_cluster_")));
    names.sort_unstable();
    names.dedup();
    assert_eq!(names.len(), metrics.len());
    let samples_of = |name: &str| &metrics.iter().find(|metric| metric.name == name).unwrap().samples;
    let number = |name: &str| match samples_of(name)[0].1 {
        Reading::Number(number) => number,
        Reading::Histogram { .. } => panic!("{name} is a histogram"),
    };
    assert_eq!(number("lb_cluster_term"), 7.0);
    assert_eq!(number("lb_cluster_holds_addresses"), 1.0);
    assert_eq!(number("lb_cluster_apply_lag_entries"), 1.0);
    assert!(
        matches!(&samples_of("lb_cluster_lease_margin_seconds")[0].1, Reading::Histogram { sum, .. } if *sum == 0.15)
    );
}

#[test]
fn stats_page_shows_node_reachability() {
    let (observer, _command_rx) = observer(Some(leading()));
    let panels = (observer.extension().panels.unwrap())();
    let panel = &panels[0];
    assert_eq!(panel.title, "cluster edge");
    assert!(panel.summary.contains("term 7; lb1 holds the VIPs (127.0.9.9)"), "{}", panel.summary);
    let statuses: Vec<_> = panel.rows.iter().map(|(status, _)| *status).collect();
    assert_eq!(statuses, [RowStatus::Good, RowStatus::Good, RowStatus::Bad]);
}

#[test]
fn config_comparison_is_unknown_until_own_summary_is_committed() {
    let (observer, _) = observer(Some(leading()));
    let text = super::config::text(super::config::ConfigComparison::new(&observer));
    assert_eq!(text, "node: lb1\nknown: \nunknown: lb1 lb2\nalike: unknown\n");
}

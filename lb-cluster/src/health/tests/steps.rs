//! Unit tests that drive the shared health state machine step by step.

use crate::health::core::{Core, HealthEvent};
use crate::health::{Frame, Note, Standing, View};
use crate::state::{
    Decision, Finding, Found, MAX_VERDICTS, NodeId, Outcome, Ruling, State, TargetId, Verdict,
};
use lb_proxy::model::check::Wake;
use std::ops::Range;
use std::time::Duration;

const ID: TargetId = TargetId(1);
const INTER: Duration = Duration::from_secs(2);

fn view(good: bool) -> View {
    let standing = if good { Standing::Up } else { Standing::Down };
    View { good, standing, found: Found::default() }
}

const fn at(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// Returns `count` nodes that have exchanged their server lists.
fn nodes(count: u64) -> Vec<Core> {
    let ids = || (1..=count).map(NodeId);
    let mut nodes: Vec<_> = ids().map(Core::new).collect();
    for core in &mut nodes {
        let me = core.me();
        core.update_membership(me, ids().filter(|id| *id != me), true, me == NodeId(1));
        core.register(ID, "b/s", INTER, Standing::Up);
    }
    exchange(&mut nodes, at(0));
    exchange(&mut nodes, at(0));
    exchange(&mut nodes, at(0));
    nodes
}

fn exchange(nodes: &mut [Core], now: Duration) {
    for from in 0..nodes.len() {
        for to in 0..nodes.len() {
            if from != to {
                let peer = nodes[to].me();
                let frame = nodes[from].frame(peer);
                let me = frame.from;
                nodes[to].receive(frame, now);
                let answer = nodes[to].status_frame(me);
                nodes[from].receive(answer, now);
            }
        }
    }
}

/// Exchanges frames often enough that no node times out during `millis`.
fn keep_contact(nodes: &mut [Core], millis: Range<u64>) {
    for millis in millis.step_by(500) {
        exchange(nodes, at(millis));
    }
}

fn prober(nodes: &[Core], now: Duration) -> usize {
    let probers: Vec<_> = nodes.iter().map(|core| core.probe_group(ID, now).prober).collect();
    assert!(probers.iter().all(|prober| *prober == probers[0]), "{probers:?}");
    nodes.iter().position(|core| core.me() == probers[0]).unwrap()
}

#[test]
fn another_node_probes_when_the_prober_is_lost() {
    let mut nodes = nodes(3);
    let first = prober(&nodes, at(500));
    let is_due: Vec<_> = nodes.iter_mut().map(|core| core.should_check(ID, Standing::Up, at(500))).collect();
    assert_eq!(is_due.iter().filter(|is_due| **is_due).count(), 1);
    assert!(is_due[first]);
    nodes.remove(first);
    exchange(&mut nodes, at(900));
    let second = prober(&nodes, at(1500));
    assert!(nodes[second].should_check(ID, Standing::Up, at(1500)));
}

#[test]
fn failure_confirmed_by_two_peers_is_ruled_down() {
    let mut nodes = nodes(3);
    let first = prober(&nodes, at(0));
    nodes[first].on_check_result(ID, view(false), Standing::Up, at(10));
    assert!(nodes[first].tick(9, 0, at(10)).is_empty(), "the failure is not confirmed yet");

    exchange(&mut nodes, at(12));
    for other in (0..3).filter(|other| *other != first) {
        assert!(nodes[other].wakes.iter().any(|(id, _)| *id == ID), "the confirming node checks immediately");
        assert!(nodes[other].should_check(ID, Standing::Up, at(12)));
        nodes[other].on_check_result(ID, view(false), Standing::Up, at(14));
    }
    exchange(&mut nodes, at(16));
    let findings = nodes[first].tick(9, 0, at(16));
    assert_eq!(findings[0].verdict.ruling, Ruling::Down);
    assert_eq!(findings[0].verdict.views.len(), 3);

    let mut state = State::default();
    state.apply(0, &Decision::Health(findings));
    for core in &mut nodes {
        assert_eq!(core.resolve_state(ID, Standing::Up, None, at(17)), None);
        core.apply_verdicts(state.health(), at(17));
        // The cluster has just declared the server down. A connection failure at this moment must not keep
        // the node from marking the server down.
        core.on_connect_failure(ID, at(17));
        let (to, _) = core.resolve_state(ID, Standing::Up, None, at(17)).unwrap();
        assert_eq!(to, Standing::Down);
    }

    let is_due = nodes.iter_mut().map(|core| core.should_check(ID, Standing::Down, at(18)));
    assert_eq!(is_due.filter(|is_due| *is_due).count(), 1, "only one node checks the server");
}

#[test]
fn connect_failure_on_held_server_triggers_no_checks() {
    let mut nodes = nodes(3);
    let mut state = State::default();
    state.apply(0, &Decision::Health(vec![Finding { target: ID, verdict: verdict(Ruling::Held) }]));
    for core in &mut nodes {
        core.apply_verdicts(state.health(), at(17));
        core.on_connect_failure(ID, at(17));
    }
    let is_due = nodes.iter_mut().map(|core| core.should_check(ID, Standing::Down, at(18)));
    assert_eq!(is_due.filter(|is_due| *is_due).count(), 1);
}

#[test]
fn unconfirmed_failure_is_disputed() {
    let mut nodes = nodes(3);
    let first = prober(&nodes, at(0));
    nodes[first].on_check_result(ID, view(false), Standing::Up, at(10));
    exchange(&mut nodes, at(12));
    for other in (0..3).filter(|other| *other != first) {
        nodes[other].should_check(ID, Standing::Up, at(12));
        nodes[other].on_check_result(ID, view(true), Standing::Up, at(14));
    }
    exchange(&mut nodes, at(16));
    let findings = nodes[first].tick(9, 0, at(16));
    assert_eq!(findings[0].verdict.ruling, Ruling::Disputed);

    let mut state = State::default();
    state.apply(0, &Decision::Health(findings));
    for (index, core) in nodes.iter_mut().enumerate() {
        core.apply_verdicts(state.health(), at(17));
        let settled = core.resolve_state(ID, Standing::Up, None, at(17)).map(|(to, _)| to);
        assert_eq!(settled, (index == first).then_some(Standing::Down));
        assert!(core.should_check(ID, Standing::Up, at(17)), "each node runs its own checks");
    }
}

#[test]
fn recent_traffic_defers_down_verdict_until_local_check() {
    let mut nodes = nodes(4);
    let first = prober(&nodes, at(0));
    let idle = nodes[first].probe_group(ID, at(0)).all[3];
    let idle = nodes.iter().position(|core| core.me() == idle).unwrap();
    nodes[first].on_check_result(ID, view(false), Standing::Up, at(10));
    exchange(&mut nodes, at(12));
    for other in (0..4).filter(|other| *other != first && *other != idle) {
        nodes[other].should_check(ID, Standing::Up, at(12));
        nodes[other].on_check_result(ID, view(false), Standing::Up, at(14));
    }
    assert!(nodes[idle].wakes.is_empty(), "two confirmations suffice");
    exchange(&mut nodes, at(16));
    let findings = nodes[first].tick(9, 0, at(16));

    let mut state = State::default();
    state.apply(0, &Decision::Health(findings));
    let core = &mut nodes[idle];
    core.apply_verdicts(state.health(), at(17));
    core.wakes.clear();
    assert_eq!(core.resolve_state(ID, Standing::Up, Some(at(100)), at(17)), None);
    assert!(core.wakes.iter().any(|(id, _)| *id == ID) && core.should_check(ID, Standing::Up, at(18)));
    // The cluster declared the server down although it had just served this node's traffic, so this node
    // ran its own check first. That check fails too, so the node must now accept the verdict.
    core.on_check_result(ID, View { standing: Standing::Up, ..view(false) }, Standing::Up, at(20));
    let later = at(17) + INTER;
    assert_eq!(
        core.resolve_state(ID, Standing::Up, Some(at(0)), later).map(|(to, _)| to),
        Some(Standing::Down)
    );
}

#[test]
fn orphaned_verdict_is_deleted() {
    let mut nodes = nodes(3);
    let first = prober(&nodes, at(0));
    nodes[first].on_check_result(ID, view(false), Standing::Up, at(10));
    let mut state = State::default();
    exchange(&mut nodes, at(12));
    for other in (0..3).filter(|other| *other != first) {
        nodes[other].on_check_result(ID, view(false), Standing::Up, at(14));
    }
    // Only a check started after the recheck request can confirm a failure. The peers never started one
    // with `should_check`, so their results above are ignored and node `first` proposes nothing yet.
    exchange(&mut nodes, at(16));
    assert!(nodes[first].tick(9, 0, at(16)).is_empty());
    keep_contact(&mut nodes, 16..8016);
    let findings = nodes[first].tick(9, 0, at(8016));
    state.apply(0, &Decision::Health(findings));
    assert_eq!(state.health().iter().count(), 1);

    for core in &mut nodes {
        core.apply_verdicts(state.health(), at(10_000));
        core.unregister(ID);
    }
    exchange(&mut nodes, at(10_000));
    exchange(&mut nodes, at(10_000));
    assert!(nodes[0].tick(9, 0, at(10_100)).is_empty());
    let findings = nodes[0].tick(9, 0, at(70_200));
    assert_eq!(findings[0].verdict.ruling, Ruling::Up);
    state.apply(0, &Decision::Health(findings));
    assert_eq!(state.health().iter().count(), 0);
}

#[test]
fn frames_that_did_not_arrive_are_sent_again() {
    let mut nodes = nodes(3);
    let first = prober(&nodes, at(0));
    nodes[first].on_check_result(ID, view(false), Standing::Up, at(10));
    let to = nodes[(first + 1) % 3].me();
    let frame = nodes[first].frame(to);
    assert!(frame.notes.iter().any(|note| matches!(note, Note::View { .. })));
    assert!(!nodes[first].has_updates(to));
    nodes[first].requeue(to, frame.clone());
    assert_eq!(nodes[first].frame(to).notes, frame.notes);
    // Frames from non-members are ignored.
    let stranger = Frame { from: NodeId(99), ..frame };
    nodes[first].receive(stranger, at(20));
    assert!(nodes[first].probe_group(ID, at(20)).all.iter().all(|node| node.0 != 99));
}

#[test]
fn full_verdict_table_falls_back_to_local_checks() {
    let mut nodes = nodes(3);
    let finding = |id| Finding { target: TargetId(id), verdict: verdict(Ruling::Down) };
    let findings = (2..).map(finding).take(MAX_VERDICTS).collect();
    let mut state = State::default();
    assert_eq!(state.apply(0, &Decision::Health(findings)), Outcome::Done);
    for core in &mut nodes {
        core.apply_verdicts(state.health(), at(5));
        assert!(core.should_check(ID, Standing::Up, at(10)), "no shared verdict is available");
        core.on_check_result(ID, view(false), Standing::Up, at(10));
    }
    exchange(&mut nodes, at(12));
    for core in &mut nodes {
        assert!(core.tick(9, 0, at(14)).is_empty(), "the proposal would be rejected");
        assert_eq!(
            core.resolve_state(ID, Standing::Up, None, at(14)).map(|(to, _)| to),
            Some(Standing::Down)
        );
    }

    // The cluster's table of server health verdicts is full. Marking another server as up frees a slot in
    // it.
    let up = Finding { target: TargetId(2), verdict: verdict(Ruling::Up) };
    state.apply(0, &Decision::Health(vec![up]));
    let mut probers = 0;
    for core in &mut nodes {
        core.apply_verdicts(state.health(), at(20));
        core.on_check_result(ID, view(true), Standing::Up, at(30));
        if core.should_check(ID, Standing::Up, at(30)) {
            probers += 1;
        }
    }
    assert_eq!(probers, 1);
}

#[test]
fn failures_before_first_tick_use_actual_probe_count() {
    let mut core = alone_with_a_silent_peer(20);
    let mine: Vec<_> =
        (0..20).map(TargetId).filter(|id| core.probe_group(*id, at(0)).is_prober()).take(2).collect();
    assert_eq!(mine.len(), 2);
    for id in mine {
        core.on_check_result(id, view(false), Standing::Up, at(10));
    }
    assert!(!core.events.contains(&HealthEvent::Trusts(false)) && core.trusts_own_checks());
}

/// Returns the health check state of a node that has `servers` servers. Its only peer has reported that it
/// has the same servers.
fn alone_with_a_silent_peer(servers: u128) -> Core {
    let mut core = Core::new(NodeId(1));
    core.update_membership(NodeId(1), [NodeId(2)], true, true);
    for id in 0..servers {
        core.register(TargetId(id), "b/s", INTER, Standing::Up);
    }
    let targets = Some((0..servers).map(TargetId).collect());
    core.receive(Frame { from: NodeId(2), fit: true, targets, ..Frame::default() }, at(0));
    core
}

#[test]
fn verdict_details_survive_a_restart() {
    let mut state = State::default();
    let found = Found { status: 7, ..Found::default() };
    let verdict = Verdict { found: found.clone(), ..verdict(Ruling::Down) };
    state.apply(0, &Decision::Health(vec![Finding { target: ID, verdict }]));
    let mut core = Core::new(NodeId(1));
    core.update_membership(NodeId(1), [NodeId(2)], true, true);
    core.apply_verdicts(state.health(), at(0));
    core.register(ID, "b/s", INTER, Standing::Up);
    assert_eq!(core.resolve_state(ID, Standing::Up, None, at(1)), Some((Standing::Down, found)));
}

#[test]
fn results_of_a_removed_node_are_discarded() {
    let mut core = alone_with_a_silent_peer(2);
    let note = Note::View { target: ID, round: 0, view: view(false) };
    core.receive(Frame { from: NodeId(2), fit: true, notes: vec![note], ..Frame::default() }, at(1));
    let result_count =
        |core: &Core| core.targets().map(|(_, target)| target.views(NodeId(1)).count()).sum::<usize>();
    assert_eq!(result_count(&core), 1);
    core.wakes.clear();
    core.update_membership(NodeId(1), [NodeId(3)], true, true);
    assert_eq!(result_count(&core), 0);
    assert!(core.wakes.contains(&(ID, Wake::Now)), "the pending check is rescheduled immediately");
}

#[test]
fn server_list_and_updates_use_separate_frames() {
    let mut core = alone_with_a_silent_peer(2);
    core.receive(Frame { from: NodeId(2), fit: true, asks: true, ..Frame::default() }, at(1));
    core.on_check_result(ID, view(false), Standing::Up, at(2));
    let first = core.frame(NodeId(2));
    assert!(first.targets.is_some() && first.notes.is_empty() && core.has_updates(NodeId(2)));
    let second = core.frame(NodeId(2));
    assert!(second.targets.is_none() && !second.notes.is_empty());
}

fn verdict(ruling: Ruling) -> Verdict {
    Verdict { ruling, name: "b/s".into(), by: NodeId(1), at: 0, views: Vec::new(), found: Found::default() }
}

#[test]
fn server_list_change_is_a_pending_update() {
    let mut core = alone_with_a_silent_peer(2);
    assert!(core.has_updates(NodeId(2)));
    core.frame(NodeId(2));
    assert!(!core.has_updates(NodeId(2)));
    core.has_work = false;
    core.unregister(TargetId(1));
    assert!(core.has_work && core.has_updates(NodeId(2)));
    let frame = core.frame(NodeId(2));
    assert!(!core.has_updates(NodeId(2)));
    core.requeue(NodeId(2), frame);
    assert!(core.has_updates(NodeId(2)), "undelivered updates are queued again");
}

#[test]
fn raft_contact_extends_peer_liveness_up_to_a_limit() {
    let mut core = alone_with_a_silent_peer(2);
    let is_present = |core: &Core, millis| core.probe_group(ID, at(millis)).all.len() == 2;
    assert!(is_present(&core, 999) && !is_present(&core, 1000));
    assert!(
        core.keepalive_interval(NodeId(2), at(999)) < at(1000)
            && core.keepalive_interval(NodeId(2), at(1000)) < at(1000)
    );
    core.record_raft_contact(NodeId(2), at(900));
    assert!(is_present(&core, 1899) && !is_present(&core, 1900));
    assert_eq!(core.keepalive_interval(NodeId(2), at(1000)), at(1000));
    core.record_raft_contact(NodeId(2), at(9000));
    assert!(is_present(&core, 3999) && !is_present(&core, 4000));
}

/// Plays one check per interval under `ruling`, and returns whether the first node ends up cut off from the
/// server. `P` and `F` pass and fail on that node, and `p` and `f` on a peer.
fn is_cut_off_after(ruling: Ruling, checks: &str) -> bool {
    const LOCAL: usize = 0;
    const PEER: usize = 1;
    let mut nodes = nodes(3);
    let mut state = State::default();
    let mut now = at(0);

    // The local node is the prober only if it has failing checks to run.
    let first = prober(&nodes, now);
    nodes.swap(first, if checks.contains('F') { LOCAL } else { PEER });
    state.apply(0, &Decision::Health(vec![Finding { target: ID, verdict: verdict(ruling) }]));
    for core in &mut nodes {
        core.apply_verdicts(state.health(), now);
    }

    for check in checks.chars() {
        now += INTER;
        exchange(&mut nodes, now);
        let node = if check.is_lowercase() { PEER } else { LOCAL };
        let core = &mut nodes[node];
        core.should_check(ID, Standing::Down, now);
        core.on_check_result(ID, view("Pp".contains(check)), Standing::Down, now);
        exchange(&mut nodes, now);
    }
    nodes[LOCAL].is_up_elsewhere(ID, now)
}

#[test]
fn only_lasting_disagreement_means_that_a_node_is_cut_off() {
    for (ruling, checks, expected) in [
        (Ruling::Disputed, "FpF", true),
        (Ruling::Disputed, "FpFp", true),
        (Ruling::Down, "FpF", true),
        (Ruling::Down, "pppp", true),
        // The server stops or restarts, and one node notices first.
        (Ruling::Disputed, "pFF", false),
        (Ruling::Disputed, "pFFp", false),
        (Ruling::Disputed, "FpFP", false),
        (Ruling::Disputed, "FpFf", false),
        (Ruling::Down, "ffffpp", false),
        // The server is unusable for a reason other than this node's checks.
        (Ruling::Held, "pppp", false),
        (Ruling::Held, "FpF", false),
        (Ruling::Up, "p", false),
    ] {
        assert_eq!(is_cut_off_after(ruling, checks), expected, "{ruling:?} {checks}");
    }
}

#[test]
fn node_that_checks_independently_learns_that_it_is_cut_off() {
    let mut nodes = nodes(2);
    nodes[0].update_membership(NodeId(1), std::iter::once(NodeId(2)), false, false);
    for (millis, index) in [(10, 1), (20, 0), (30, 1), (40, 0)] {
        nodes[index].should_check(ID, Standing::Up, at(millis));
        nodes[index].on_check_result(ID, view(index == 1), Standing::Up, at(millis));
        exchange(&mut nodes, at(millis));
    }
    assert!(nodes[0].is_up_elsewhere(ID, at(40)));
}

#[test]
fn unshared_server_is_checked_by_every_node_and_never_ruled_on() {
    let mut nodes = nodes(3);
    for core in &mut nodes {
        assert!(core.register_unshared(ID, "b/s", INTER, Standing::Up));
    }
    for (millis, index) in [(10, 1), (20, 0), (30, 1), (40, 0)] {
        assert!(nodes[index].should_check(ID, Standing::Up, at(millis)));
        nodes[index].on_check_result(ID, view(index == 1), Standing::Up, at(millis));
        exchange(&mut nodes, at(millis));
    }
    assert!(nodes.iter_mut().all(|core| core.tick(9, 0, at(500)).is_empty()));
    let state = |core: &mut Core| core.resolve_state(ID, Standing::Up, None, at(500)).map(|(to, _)| to);
    assert_eq!(nodes.iter_mut().map(state).collect::<Vec<_>>(), [Some(Standing::Down), None, None]);
    assert!(nodes[0].is_up_elsewhere(ID, at(500)));

    // A server in maintenance is no reason to move the VIP there.
    nodes[1].unregister(ID);
    for _ in 0..3 {
        exchange(&mut nodes, at(600));
    }
    assert!(!nodes[0].is_up_elsewhere(ID, at(600)));
}

/// Runs one check on `core`.
fn check(core: &mut Core, good: bool, now: Duration) {
    core.should_check(ID, Standing::Up, now);
    core.on_check_result(ID, view(good), Standing::Up, now);
}

fn proposals(core: &mut Core, now: Duration) -> Vec<Ruling> {
    core.tick(9, 0, now).into_iter().map(|finding| finding.verdict.ruling).collect()
}

/// Returns three nodes that have applied `ruling`, with the prober first.
fn nodes_with_ruling(ruling: Ruling) -> Vec<Core> {
    let mut nodes = nodes(3);
    let first = prober(&nodes, at(0));
    nodes.swap(0, first);
    let mut state = State::default();
    state.apply(0, &Decision::Health(vec![Finding { target: ID, verdict: verdict(ruling) }]));
    for core in &mut nodes {
        core.apply_verdicts(state.health(), at(0));
    }
    nodes
}

#[test]
fn node_that_has_lost_its_peers_proposes_nothing_although_raft_reports_a_quorum() {
    for (ruling, good) in [(Ruling::Up, false), (Ruling::Disputed, false), (Ruling::Down, true)] {
        let mut nodes = nodes_with_ruling(ruling);
        for millis in [1100, 20_000] {
            check(&mut nodes[0], good, at(millis));
            assert!(proposals(&mut nodes[0], at(millis)).is_empty(), "{ruling:?} at {millis}");
        }
    }
}

#[test]
fn returning_node_proposes_nothing_from_its_earlier_results() {
    for (ruling, good) in [(Ruling::Up, false), (Ruling::Disputed, false), (Ruling::Down, true)] {
        let mut nodes = nodes_with_ruling(ruling);
        check(&mut nodes[0], good, at(10));
        nodes[0].wakes.clear();

        exchange(&mut nodes, at(20_000));
        assert!(proposals(&mut nodes[0], at(20_000)).is_empty(), "{ruling:?}");
        assert!(nodes[0].wakes.contains(&(ID, Wake::Now)), "{ruling:?}: the check is repeated");
    }
}

#[test]
fn returning_node_waits_for_its_peers_to_confirm_a_new_failure() {
    for ruling in [Ruling::Up, Ruling::Disputed] {
        let mut nodes = nodes_with_ruling(ruling);
        check(&mut nodes[0], false, at(10));
        exchange(&mut nodes, at(20_000));
        check(&mut nodes[0], false, at(20_010));
        assert!(proposals(&mut nodes[0], at(20_010)).is_empty(), "{ruling:?}");

        exchange(&mut nodes, at(20_020));
        for core in &mut nodes[1..] {
            check(core, false, at(20_030));
        }
        exchange(&mut nodes, at(20_040));
        assert_eq!(proposals(&mut nodes[0], at(20_200)), [Ruling::Down], "{ruling:?}");
    }
}

#[test]
fn restarted_node_proposes_nothing_without_its_peers_server_lists() {
    let mut core = Core::new(NodeId(1));
    core.update_membership(NodeId(1), [NodeId(2), NodeId(3)], true, false);
    core.register(ID, "b/s", INTER, Standing::Up);
    core.receive(Frame { from: NodeId(2), fit: true, digest: 7, ..Frame::default() }, at(0));
    assert!(proposals(&mut core, at(5)).is_empty());
    check(&mut core, false, at(10));
    assert!(proposals(&mut core, at(10)).is_empty());
}

#[test]
fn restarted_node_expects_results_from_peers_until_a_server_list_arrives() {
    let mut core = Core::new(NodeId(1));
    core.register(ID, "b/s", INTER, Standing::Up);
    assert!(core.may_be_checked_by_a_peer(ID));

    core.update_membership(NodeId(1), [NodeId(2), NodeId(3)], true, false);
    core.receive(Frame { from: NodeId(2), fit: true, digest: 7, ..Frame::default() }, at(0));
    assert!(core.may_be_checked_by_a_peer(ID));

    let joined = nodes(3);
    assert!(joined[0].may_be_checked_by_a_peer(ID));
    assert!(!joined[0].may_be_checked_by_a_peer(TargetId(2)));
}

#[test]
fn node_whose_quorum_is_a_witness_decides_alone() {
    let witness = NodeId(3);
    let mut core = alone_with_a_silent_peer(2);
    for millis in [2000, 3000, 4000] {
        core.record_raft_contact(witness, at(millis));
        assert!(proposals(&mut core, at(millis)).is_empty());
    }
    check(&mut core, false, at(4010));
    assert_eq!(proposals(&mut core, at(4010)), [Ruling::Down]);
}

#[test]
fn disable_on_404_stops_and_restores_a_server_on_every_node() {
    let mut nodes = nodes_with_ruling(Ruling::Up);
    let mut state = State::default();
    for (millis, from, to) in [(10, Standing::Up, Standing::Stopping), (20, Standing::Stopping, Standing::Up)]
    {
        let now = at(millis);
        nodes[0].on_check_result(ID, View { standing: to, ..view(true) }, from, now);
        state.apply(0, &Decision::Health(nodes[0].tick(9, 0, now)));
        for core in &mut nodes {
            core.apply_verdicts(state.health(), now);
            core.sync_state(ID, from, true);
            assert_eq!(core.resolve_state(ID, from, None, now).map(|(state, _)| state), Some(to));
        }
    }
}

/// Runs one check on `core`, which fails with `status`.
fn fail_with(core: &mut Core, status: u8, now: Duration) {
    core.start_check(ID);
    let found = Found { status, ..Found::default() };
    core.on_check_result(ID, View { found, ..view(false) }, Standing::Down, now);
}

#[test]
fn reason_for_a_down_server_follows_the_prober_after_a_partition() {
    const DECLINED: u8 = 13;
    const UNREACHABLE: u8 = 8;
    let reason = |core: &Core| core.peer_failure(ID).map(|found| found.status);
    let mut nodes = nodes_with_ruling(Ruling::Down);
    fail_with(&mut nodes[0], DECLINED, at(10));
    exchange(&mut nodes, at(20));
    assert_eq!(reason(&nodes[2]), Some(DECLINED));

    // The last node is cut off. It discards the prober's result, and queues its own failure for its peers.
    keep_contact(&mut nodes[..2], 500..3000);
    nodes[2].tick(9, 0, at(2500));
    fail_with(&mut nodes[2], UNREACHABLE, at(2500));
    exchange(&mut nodes, at(3000));
    assert!(!nodes[2].should_check(ID, Standing::Down, at(3010)));

    fail_with(&mut nodes[0], DECLINED, at(3020));
    exchange(&mut nodes, at(3030));
    assert_eq!(reason(&nodes[1]), Some(DECLINED), "the delayed result is replaced");
    assert_eq!(reason(&nodes[2]), Some(DECLINED), "the discarded result is restored");

    nodes[0].on_check_result(ID, View { good: true, ..view(false) }, Standing::Down, at(3040));
    exchange(&mut nodes, at(3050));
    assert_eq!(reason(&nodes[2]), None, "the ruling's reason does not return while the server rises");
}

#[test]
fn repeated_failures_are_not_queued_for_an_unreachable_peer() {
    let mut nodes = nodes_with_ruling(Ruling::Down);
    check(&mut nodes[0], false, at(10));
    exchange(&mut nodes, at(20));
    keep_contact(&mut nodes[..2], 500..3000);
    check(&mut nodes[0], false, at(2600));

    let reachable = nodes[1].me();
    let unreachable = nodes[2].me();
    assert_eq!(nodes[0].frame(reachable).notes.len(), 1);
    assert!(nodes[0].frame(unreachable).notes.is_empty());
}

#![allow(clippy::unwrap_used)]

use super::{
    Batch, Decision, Entry, Journal, LeaseTerm, NodeId, Outcome, Proposal, RequestId, State, describe,
};
use lb_wire::change::{Change, PatternEdit, Requester, ServerState};
use proptest::prelude::*;

fn weight(server: &str, weight: u32) -> Change {
    Change::Weight { backend: "b".into(), server: server.into(), weight }
}

fn state(server: &str, state: ServerState) -> Change {
    Change::State { backend: "b".into(), server: server.into(), state }
}

fn patterns(edit: PatternEdit) -> Change {
    Change::Patterns { list: "/etc/lb/hosts.map".into(), edit }
}

fn add(version: Option<u32>, key: &str) -> Change {
    patterns(PatternEdit::Add { version, entries: vec![(key.into(), Some("v".into()))] })
}

fn address(ip: Option<&str>, port: Option<u16>) -> Change {
    let ip = ip.map(|ip| ip.parse().unwrap());
    Change::Address { backend: "b".into(), server: "s".into(), ip, port }
}

fn proposal(number: u64, change: &Change) -> Proposal {
    let id = RequestId { node: NodeId(1), life: 7, number };
    Proposal { id, floor: 0, change: change.clone(), base: 0, by: Requester::default(), at: 0 }
}

fn journal(changes: &[Change]) -> Vec<Change> {
    let mut journal = Journal::default();
    for (index, change) in (1..).zip(changes) {
        assert_eq!(journal.record(index, &proposal(index, change)), Outcome::Done);
    }
    journal.after(0).into_iter().map(|(_, entry)| entry.change).collect()
}

#[test]
fn later_change_replaces_only_what_it_supersedes() {
    let kept = journal(&[weight("a", 1), weight("b", 2), weight("a", 3)]);
    assert_eq!(kept, [weight("b", 2), weight("a", 3)]);
}

#[test]
fn only_a_timer_that_no_change_has_cancelled_expires() {
    // The stored form of a timer that takes the weight of `b/s` from 6 back to 5, after the number of its variant.
    let decode = |variant: u8| -> Change {
        postcard::from_bytes(&[&[variant][..], b"\x00\x01b\x01s\x09\x00\x01\x00\x05\x00\x06"].concat())
            .unwrap()
    };
    let timer = decode(24);
    let expiry = decode(25);
    let start = [weight("s", 6), timer.clone(), weight("other", 1)];
    assert_eq!(journal(&start), start);
    assert_eq!(journal(&[weight("s", 6), timer.clone(), expiry.clone(), weight("s", 5)]), [weight("s", 5)]);

    let mut cancelled = Journal::default();
    for (index, change) in (1..).zip([&timer, &weight("s", 6)]) {
        assert_eq!(cancelled.record(index, &proposal(index, change)), Outcome::Done);
    }
    let outcome = cancelled.record_all(3, &[proposal(3, &expiry), proposal(3, &weight("s", 5))]);
    assert!(matches!(outcome, Outcome::Refused(_)));
    assert_eq!(cancelled.last_index(), 2);
}

#[test]
fn disable_and_enable_leave_draining_as_it_was() {
    use ServerState::{Disabled, Drain, Enabled, Ready};
    let kept = journal(&[state("a", Drain), state("a", Disabled), state("a", Enabled)]);
    assert_eq!(kept, [state("a", Drain), state("a", Enabled)]);
    assert_eq!(journal(&[state("a", Drain), state("a", Disabled), state("a", Ready)]), [state("a", Ready)]);
}

#[test]
fn maintenance_that_cleared_a_health_override_is_kept() {
    use ServerState::{Disabled, Maint, Ready};
    let down = || Change::Health { backend: "b".into(), server: "a".into(), health: 0 };
    let all = [down(), state("a", Maint), state("a", Ready)];
    assert_eq!(journal(&all), [state("a", Maint), state("a", Ready)]);
    let again = [&all[..], &[state("a", Disabled), state("a", Maint), state("a", Ready), state("a", Ready)]];
    assert_eq!(journal(&again.concat()), [state("a", Maint), state("a", Ready)]);
    assert_eq!(journal(&[state("a", Maint), state("a", Ready)]), [state("a", Ready)]);
}

#[test]
fn an_address_without_a_port_keeps_the_port() {
    let kept = journal(&[address(Some("10.0.0.1"), Some(80)), address(Some("10.0.0.2"), None)]);
    assert_eq!(kept.len(), 2);
    let kept = journal(&[address(Some("10.0.0.1"), None), address(None, Some(81))]);
    assert_eq!(kept.len(), 2);
    let kept = journal(&[address(Some("10.0.0.1"), None), address(Some("10.0.0.2"), Some(80))]);
    assert_eq!(kept.len(), 1);
}

#[test]
fn pattern_list_edits_are_compacted() {
    let clear = || patterns(PatternEdit::Clear { version: None });
    let prepare = |version| patterns(PatternEdit::Prepare { version });
    let commit = |version| patterns(PatternEdit::Commit { version });
    let delete = |key: &str| patterns(PatternEdit::Delete { key: key.into() });
    assert_eq!(journal(&[add(None, "a"), add(None, "b"), clear()]), [clear()]);
    assert_eq!(journal(&[prepare(1), add(Some(1), "a"), clear()]).len(), 3);
    assert_eq!(journal(&[add(None, "a"), add(None, "a"), add(None, "a")]), [add(None, "a")]);
    let pairs = |pairs: &[(&str, &str)]| {
        let entries = pairs.iter().map(|(key, value)| ((*key).to_owned(), Some((*value).to_owned())));
        patterns(PatternEdit::Add { version: None, entries: entries.collect() })
    };
    // The journal skips a repeated `add map` of the same key and value, unless that key was set or deleted in
    // between.
    let one = pairs(&[("a", "1"), ("a", "2")]);
    let other = pairs(&[("b", "1")]);
    let both = pairs(&[("b", "1"), ("a", "2"), ("b", "1")]);
    assert_eq!(journal(&[one.clone(), other.clone(), both]), [one.clone(), other.clone()]);
    let more = pairs(&[("b", "1"), ("b", "2")]);
    assert_eq!(journal(&[other.clone(), more.clone(), other.clone()]), [other, more]);
    let set = patterns(PatternEdit::Set { key: "a".into(), value: "3".into() });
    assert_eq!(journal(&[one.clone(), set.clone(), one.clone()]), [one.clone(), set, one]);
    assert_eq!(journal(&[add(None, "a"), delete("a"), add(None, "a")]), [delete("a"), add(None, "a")]);
    let versions = [add(None, "x"), prepare(1), add(Some(1), "a"), prepare(2), commit(1)];
    assert_eq!(journal(&versions), [add(Some(1), "a"), prepare(2), commit(1)]);
}

#[test]
fn counters_are_not_kept() {
    assert_eq!(journal(&[Change::ClearCounters { all: true }]), []);
}

#[test]
fn full_journal_rejects_changes_and_is_unchanged() {
    let big = |key: &str| proposal(1, &add(None, &key.repeat(3 << 20)));
    let mut journal = Journal::default();
    assert_eq!(journal.record(1, &big("x")), Outcome::Done);
    assert_eq!(journal.record(2, &big("y")), Outcome::Done);
    let before = journal.clone();
    assert!(matches!(journal.record(3, &big("z")), Outcome::Refused(reason) if reason.contains("no room")));
    assert_eq!(journal, before);
    journal.record(4, &proposal(1, &patterns(PatternEdit::Clear { version: None })));
    assert_eq!(journal.record(5, &big("z")), Outcome::Done);
}

#[test]
fn retried_request_is_applied_once() {
    let mut state = State::default();
    let request = |number, value| Decision::Change(Box::new(proposal(number, &weight("a", value))));
    assert_eq!(state.apply(1, &request(1, 5)), Outcome::Done);
    assert_eq!(state.apply(2, &request(2, 6)), Outcome::Done);
    // A retry of request 1 arrives after request 2, as can happen after a leader change. It must report
    // success without being applied again.
    assert_eq!(state.apply(3, &request(1, 5)), Outcome::Done);
    let kept: Vec<_> = state.changes().after(0).into_iter().map(|(_, entry)| entry.change).collect();
    assert_eq!((kept, state.audit_history().count()), (vec![weight("a", 6)], 2));
}

fn batch(number: u64, changes: &[Change]) -> Decision {
    let rest = changes[1..].iter().map(|change| (change.clone(), 0)).collect();
    Decision::Batch(Box::new(Batch { first: proposal(number, &changes[0]), rest }))
}

fn new_server() -> Change {
    Change::AddServer { backend: "b".into(), server: "new".into(), words: vec!["127.0.0.1:1".into()] }
}

fn deletion_of_new_server() -> Change {
    Change::DeleteServer { backend: "b".into(), server: "new".into() }
}

#[test]
fn batch_is_applied_once_and_in_order() {
    let mut state = State::default();
    state.apply(1, &batch(1, &[new_server()]));
    let changes = [deletion_of_new_server(), new_server(), weight("new", 2)];
    for index in [2, 3] {
        assert_eq!(state.apply(index, &batch(2, &changes)), Outcome::Done);
    }

    let kept: Vec<_> = state.changes().after(1).into_iter().map(|(_, entry)| entry.change).collect();
    assert_eq!(kept, changes);
    assert!(state.changes().after(2).is_empty());
    assert_eq!(state.audit_history().count(), 4);
}

#[test]
fn refused_batch_changes_nothing() {
    let mut state = State::default();
    state.apply(1, &batch(1, &[new_server(), weight("a", 1), add(None, "key")]));
    let before = state.changes().clone();

    let changes = [
        weight("a", 2),
        weight("a", 3),
        deletion_of_new_server(),
        patterns(PatternEdit::Prepare { version: 1 }),
        patterns(PatternEdit::Commit { version: 1 }),
        patterns(PatternEdit::Commit { version: 9 }),
    ];
    assert!(matches!(state.apply(2, &batch(2, &changes)), Outcome::Refused(_)));
    assert_eq!(*state.changes(), before);
    assert_eq!(state.audit_history().count(), 3);
}

#[test]
fn journal_has_its_released_form_until_it_holds_a_batch() {
    // The first field of the journal up to 0.5.
    type Released = std::collections::BTreeMap<u64, Entry>;
    let mut state = State::default();
    state.apply(1, &batch(1, &[weight("a", 1)]));
    let bytes = postcard::to_allocvec(state.changes()).unwrap();
    let released: Released = postcard::from_bytes(&bytes).unwrap();
    assert_eq!(Vec::from_iter(released), state.changes().after(0));

    state.apply(2, &batch(2, &[weight("b", 1), weight("c", 1)]));
    let bytes = postcard::to_allocvec(state.changes()).unwrap();
    assert!(postcard::from_bytes::<Released>(&bytes).is_err());
    assert_eq!(postcard::from_bytes::<Journal>(&bytes).unwrap(), *state.changes());
}

#[test]
fn stale_duplicate_request_is_rejected() {
    let mut state = State::default();
    let request = |number, value| {
        let proposal = Proposal { floor: number, ..proposal(number, &weight("a", value)) };
        Decision::Change(Box::new(proposal))
    };
    assert_eq!(state.apply(1, &request(1, 5)), Outcome::Done);
    assert_eq!(state.apply(2, &request(2, 6)), Outcome::Done);
    // Request 2 marked all earlier requests as completed, so a late duplicate of request 1 must be rejected.
    assert!(
        matches!(state.apply(3, &request(1, 5)), Outcome::Refused(reason) if reason.contains("completed"))
    );
    let kept: Vec<_> = state.changes().after(0).into_iter().map(|(_, entry)| entry.change).collect();
    assert_eq!((kept, state.audit_history().count()), (vec![weight("a", 6)], 2));
}

#[test]
fn deleted_dynamic_server_leaves_only_a_tombstone() {
    let words = vec!["127.0.0.1:1".to_owned()];
    let add = |words: &[String]| Change::AddServer {
        backend: "b".into(),
        server: "n".into(),
        words: words.to_vec(),
    };
    let delete = Change::DeleteServer { backend: "b".into(), server: "n".into() };
    let mut journal = Journal::default();
    assert!(!journal.holds(&add(&words)) && !journal.holds(&delete));
    journal.record(1, &proposal(1, &add(&words)));
    journal.record(2, &proposal(2, &weight("n", 4)));
    assert!(journal.holds(&add(&words)) && !journal.holds(&add(&[])) && !journal.holds(&delete));
    assert!(matches!(journal.record(3, &proposal(3, &add(&[]))), Outcome::Refused(_)));
    journal.record(4, &proposal(4, &delete));
    assert!(journal.holds(&delete) && journal.size() == (0, 0) && journal.reaches(0));
    // Log entry 1 added a server and entry 4 deleted it. A node that has applied only entries 1 and 2 must
    // still receive the deletion.
    assert_eq!(journal.after(2).into_iter().map(|(_, entry)| entry.change).collect::<Vec<_>>(), [delete]);
    assert!(journal.after(4).is_empty());
}

#[test]
fn descriptions_contain_no_secrets() {
    let secret = "hunter2";
    let texts = [
        describe(&patterns(PatternEdit::Set { key: secret.into(), value: secret.into() })),
        describe(&add(None, secret)),
        describe(&Change::AddServer { backend: "b".into(), server: "s".into(), words: vec![secret.into()] }),
        describe(&Change::Variable {
            name: "proc.a".into(),
            value: lb_wire::change::Value::Str(secret.into()),
        }),
    ];
    assert!(texts.iter().all(|text| !text.contains(secret)), "{texts:?}");
}

#[test]
fn only_the_holder_of_the_same_term_releases() {
    let first = LeaseTerm { node: NodeId(1), term: 3 };
    let second = LeaseTerm { node: NodeId(2), term: 4 };
    let mut state = State::default();
    assert_eq!(state.apply(0, &Decision::Acquired(first)), Outcome::Done);
    assert_eq!(state.apply(0, &Decision::Acquired(second)), Outcome::Done);
    assert_eq!(state.apply(0, &Decision::Released(first)), Outcome::Done);
    assert_eq!(state.holder(), Some(second));
    state.apply(0, &Decision::Released(second));
    assert_eq!(state.holder(), None);
    assert!(matches!(state.apply(0, &Decision::Acquired(second)), Outcome::Refused(_)));
}

proptest! {
    /// Invariant I3: for any sequence of proposals, the terms of accepted VIP holders strictly
    /// increase.
    #[test]
    fn terms_of_acquisitions_rise(proposals in prop::collection::vec((0..3u64, 0..20u64, any::<bool>()), 0..60)) {
        let mut state = State::default();
        let mut last = None;
        for (node, term, acquire) in proposals {
            let lease_term = LeaseTerm { node: NodeId(node), term };
            let before = state.holder();
            let decision = if acquire { Decision::Acquired(lease_term) } else { Decision::Released(lease_term) };
            let outcome = state.apply(0, &decision);
            if acquire && outcome == Outcome::Done && before != Some(lease_term) {
                prop_assert!(last.is_none_or(|last| term > last));
                last = Some(term);
            }
        }
    }
}

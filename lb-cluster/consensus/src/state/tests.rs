#![allow(clippy::unwrap_used)]

use super::{
    Batch, Decision, Journal, LeaseTerm, NodeId, Outcome, Proposal, RequestId, State, Submission, describe,
};
use lb_overrides::{Key, Update, Value};
use lb_wire::change::{Change, PatternEdit, Requester};
use proptest::prelude::*;

fn weight(server: &str, weight: u32) -> Change {
    Change::Weight { backend: "b".into(), server: server.into(), weight }
}

fn patterns(edit: PatternEdit) -> Change {
    Change::Patterns { list: "/etc/lb/hosts.map".into(), edit }
}

fn add(version: Option<u32>, key: &str) -> Change {
    patterns(PatternEdit::Add { version, entries: vec![(key.into(), Some("v".into()))] })
}

fn request_id(number: u64) -> RequestId {
    RequestId { node: NodeId(1), life: 7, number }
}

fn proposal(number: u64, change: &Change) -> Proposal {
    let id = request_id(number);
    Proposal { id, floor: 0, change: change.clone(), base: 0, by: Requester::default(), at: 0 }
}

fn record(journal: &mut Journal, index: u64, change: &Change) -> Outcome {
    journal.record_all(index, &[proposal(index, change)])
}

fn changes_after(journal: &Journal, index: u64) -> Vec<Change> {
    journal.after(index).into_iter().map(|(_, entry)| entry.change).collect()
}

fn journal(changes: &[Change]) -> Vec<Change> {
    let mut journal = Journal::default();
    for (index, change) in (1..).zip(changes) {
        assert_eq!(record(&mut journal, index, change), Outcome::Done);
    }
    changes_after(&journal, 0)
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
    assert_eq!(journal(&[timer.clone(), expiry.clone(), weight("s", 5)]), [timer.clone(), weight("s", 5)]);

    let mut cancelled = Journal::default();
    for (index, change) in (1..).zip([&timer, &weight("s", 6)]) {
        assert_eq!(record(&mut cancelled, index, change), Outcome::Done);
    }
    let outcome = cancelled.record_all(3, &[proposal(3, &expiry), proposal(3, &weight("s", 5))]);
    assert!(matches!(outcome, Outcome::Refused(_)));
    assert_eq!(cancelled.last_index(), 2);
}

#[test]
fn full_journal_rejects_changes_and_is_unchanged() {
    let big = |key: &str| add(None, &key.repeat(6 << 20));
    let mut journal = Journal::default();
    assert_eq!(record(&mut journal, 1, &big("x")), Outcome::Done);
    assert_eq!(record(&mut journal, 2, &big("y")), Outcome::Done);
    let before = journal.clone();
    assert!(
        matches!(record(&mut journal, 3, &big("z")), Outcome::Refused(reason) if reason.contains("no room"))
    );
    assert_eq!(journal, before);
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
    assert_eq!(changes_after(state.changes(), 0), [weight("a", 5), weight("a", 6)]);
    assert_eq!(state.audit_history().count(), 2);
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

    assert_eq!(changes_after(state.changes(), 1), changes);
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
    assert_eq!(changes_after(state.changes(), 0), [weight("a", 5), weight("a", 6)]);
    assert_eq!(state.audit_history().count(), 2);
}

#[test]
fn tombstone_of_0_8_is_read_as_a_deletion() {
    // No entries, no lists, the deletion of `b/new` in log entry 4, and the horizon.
    let journal: Journal = postcard::from_bytes(b"\x00\x00\x01\x04\x01b\x03new\x00").unwrap();
    assert_eq!(changes_after(&journal, 2), [deletion_of_new_server()]);
    assert!(journal.after(4).is_empty());
    assert_eq!(journal.last_index(), 4);
}

/// Returns the command that sets a variable to a string of `size` bytes.
fn submission(size: usize) -> Submission {
    let key = Key::Variable("proc.a".into());
    let value = Value::Variable(lb_wire::change::Value::Str(vec![b'a'; size]));
    // Only an owner can construct an override, and that needs a proxy.
    let entry = serde_json::json!({ "stamp": 1, "author": 1, "is_local": false, "value": value });
    let write = serde_json::json!({ "Write": { "key": key, "entry": entry, "configured": 1, "date": 0 } });
    let update = Update { events: vec![serde_json::from_value(write).unwrap()], ..Update::default() };
    Submission { update, descriptions: vec!["variable proc.a is set".into()], ..Submission::default() }
}

/// Applies a part of a submission as the state machine does.
fn apply_part(state: &mut State, index: u64, decision: &Decision) -> Outcome {
    let Decision::Overrides(part) = decision else { unreachable!("{decision:?}") };
    let updated = state.begin_update(&[NodeId(1)]).apply(index, part);
    state.finish_update(updated)
}

/// Applies a submission that has only one part.
fn submit(state: &mut State, index: u64, submission: &Submission) -> Outcome {
    apply_part(state, index, &submission.decisions(request_id(index), 0)[0])
}

#[test]
fn submission_takes_effect_once_with_its_last_part() {
    let parts = submission(150 << 10).decisions(request_id(1), 0);
    assert_eq!(parts.len(), 3);
    let effects = |state: &State| {
        let table = state.overrides().unwrap();
        (table.revision(), table.count(), state.audit_history().count())
    };

    // Without retries, and with those of the previous part and of an earlier one.
    for before_last in [&[0_usize, 1][..], &[0, 0, 1, 1, 0][..]] {
        let mut state = State::default();
        for (index, part) in (1..).zip(before_last) {
            assert_eq!(apply_part(&mut state, index, &parts[*part]), Outcome::Done);
            assert_eq!(effects(&state), (0, 0, 0));
        }
        for (index, part) in (10..).zip([2_usize, 2, 0, 1, 2]) {
            assert_eq!(apply_part(&mut state, index, &parts[part]), Outcome::Done);
            assert_eq!(effects(&state), (1, 1, 1));
            assert_eq!(state.last_change_index(), 10);
        }
    }
}

#[test]
fn submission_that_lacks_a_part_is_refused() {
    let parts = submission(150 << 10).decisions(request_id(1), 0);
    let mut state = State::default();
    assert_eq!(apply_part(&mut state, 1, &parts[0]), Outcome::Done);
    assert!(matches!(apply_part(&mut state, 2, &parts[2]), Outcome::Refused(_)));
    assert_eq!(state.overrides().unwrap().revision(), 0);
}

#[test]
fn table_closes_the_journal_and_the_import_empties_it() {
    let mut state = State::default();
    assert_eq!(state.apply(1, &batch(1, &[weight("a", 1)])), Outcome::Done);
    assert_eq!(submit(&mut state, 2, &submission(1)), Outcome::Done);

    let single = Decision::Change(Box::new(proposal(3, &weight("a", 2))));
    assert!(matches!(state.apply(3, &single), Outcome::Refused(_)));
    assert!(matches!(state.apply(4, &batch(4, &[weight("a", 3)])), Outcome::Refused(_)));
    // A retry of an accepted change still succeeds.
    assert_eq!(state.apply(5, &batch(1, &[weight("a", 1)])), Outcome::Done);
    assert_eq!(changes_after(state.changes(), 0), [weight("a", 1)]);

    assert_eq!(
        submit(&mut state, 6, &Submission { ends_journal: true, ..Submission::default() }),
        Outcome::Done
    );
    assert_eq!(*state.changes(), Journal::default());
    assert_eq!(state.stored_changes().0, 1);
}

#[test]
fn snapshot_without_a_table_has_the_bytes_of_0_8() {
    assert_eq!(postcard::to_allocvec(&State::default()).unwrap(), [0; 12]);

    let holder = LeaseTerm { node: NodeId(1), term: 3 };
    let mut state = State::default();
    state.apply(1, &Decision::Acquired(holder));
    state.apply(2, &batch(1, &[weight("a", 1), weight("b", 1)]));

    // The fields of 0.8 in order. An entry has its index, request, base, change, list version, and part with flag.
    let entry = |change: Change, part: u64| (2_u64, request_id(1), 0_u64, change, 0_u32, part << 1);
    // The journal has no lists and no tombstones, and its horizon is 0.
    let journal = (vec![entry(weight("a", 1), 0), entry(weight("b", 1), 1)], [0_u8; 3]);
    let State { requests, history, files, health, .. } = &state;
    let released = (Some(holder), Some(holder), 0_u32, journal, requests, history, files, health);

    let bytes = postcard::to_allocvec(&released).unwrap();
    assert_eq!(postcard::to_allocvec(&state).unwrap(), bytes);
    assert_eq!(postcard::from_bytes::<State>(&bytes).unwrap(), state);
}

#[test]
fn snapshot_with_a_table_is_read_whole_or_not_at_all() {
    let mut state = State::default();
    assert_eq!(submit(&mut state, 1, &submission(1)), Outcome::Done);
    let bytes = postcard::to_allocvec(&state).unwrap();
    let (decoded, rest) = postcard::take_from_bytes::<State>(&bytes).unwrap();
    assert_eq!(decoded, state);
    assert!(rest.is_empty());

    let table_start = postcard::to_allocvec(&State { overrides: None, ..state }).unwrap().len();
    for length in table_start + 1..bytes.len() {
        assert!(postcard::from_bytes::<State>(&bytes[..length]).is_err(), "{length}");
    }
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

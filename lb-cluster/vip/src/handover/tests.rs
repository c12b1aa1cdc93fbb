use super::*;

const SUCCESSOR: NodeId = NodeId(2);

fn at(millis: u64, cause: Cause) -> Inputs {
    let request = Some(Request { cause, successor: Some(SUCCESSOR), term: 1 });
    Inputs { now: Duration::from_millis(millis), request, holds: true, ..Inputs::default() }
}

fn prepared(cause: Cause, preparation: Preparation) -> (Handover, Vec<Action>) {
    let mut handover = Handover::default();
    assert_eq!(handover.step(&at(0, cause)), [Action::Prepare(SUCCESSOR)]);
    assert_eq!((handover.step(&at(1, cause)), handover.ready()), (vec![], None));
    let actions = handover.step(&Inputs { preparation: Some(preparation), ..at(2, cause) });
    (handover, actions)
}

fn draining(relays: bool) -> Handover {
    let (mut handover, _) = prepared(Cause::Operator, Preparation::Confirmed { relays });
    handover.released(Duration::ZERO, true);
    handover
}

/// Advances the handover state machine in steps of 10 ms and returns the time of the first action that
/// satisfies `predicate`.
fn first(
    handover: &mut Handover,
    inputs: impl Fn(u64) -> Inputs,
    predicate: fn(&Action) -> bool,
) -> Option<u64> {
    (0..200_000).step_by(10).find(|millis| {
        let inputs = Inputs { now: Duration::from_millis(*millis), ..inputs(*millis) };
        handover.step(&inputs).iter().any(predicate)
    })
}

fn serving(remaining: usize) -> Inputs {
    Inputs { takeover: Takeover::Serving, remaining: Some(remaining), ..Inputs::default() }
}

#[test]
fn vips_stay_if_the_successor_cannot_be_elected() {
    let (mut handover, actions) = prepared(Cause::Unhealthy, Preparation::Failed);
    assert_eq!((actions, handover.ready()), (vec![Action::Abandon(Cause::Unhealthy, SUCCESSOR)], None));
    assert_eq!(handover.step(&at(500, Cause::Unhealthy)), []);
    assert_eq!(handover.step(&at(1100, Cause::Unhealthy)), [Action::Prepare(SUCCESSOR)]);
}

#[test]
fn stopping_node_leaves_regardless() {
    assert!(prepared(Cause::Retirement, Preparation::Failed).0.ready().is_some_and(|ready| !ready.relays));
}

#[test]
fn unanswered_relay_request_postpones_a_move_unless_it_is_urgent() {
    for cause in [Cause::Operator, Cause::Preferred, Cause::Maintenance] {
        let (handover, actions) = prepared(cause, Preparation::Unanswered);
        assert_eq!((actions, handover.ready()), (vec![Action::Abandon(cause, SUCCESSOR)], None));
    }
    for cause in [Cause::Unhealthy, Cause::Retirement] {
        assert!(prepared(cause, Preparation::Unanswered).0.ready().is_some_and(|ready| ready.relays));
    }
}

#[test]
fn preparation_ends_with_its_cause_or_term() {
    let (mut handover, _) = prepared(Cause::Unhealthy, Preparation::Confirmed { relays: true });
    let request = Some(Request { cause: Cause::Unhealthy, successor: Some(SUCCESSOR), term: 2 });
    assert_eq!(handover.step(&Inputs { request, ..at(3, Cause::Unhealthy) }), [Action::Prepare(SUCCESSOR)]);
    handover.step(&Inputs::default());
    assert!(handover.is_idle());
}

#[test]
fn handover_waits_for_the_predecessors_list() {
    let mut handover = Handover::default();
    assert_eq!(handover.step(&Inputs { awaits_predecessor: true, ..at(0, Cause::Operator) }), []);
}

#[test]
fn bounced_handover_delays_only_automatic_attempts() {
    let mut handover = draining(true);
    handover.acquired(Duration::ZERO);
    assert_eq!(handover.step(&at(1900, Cause::Maintenance)), []);
    assert_eq!(handover.clone().step(&at(1900, Cause::Operator)), [Action::Prepare(SUCCESSOR)]);
    assert_eq!(handover.step(&at(2000, Cause::Maintenance)), [Action::Prepare(SUCCESSOR)]);
}

#[test]
fn connections_are_accepted_until_the_new_holder_serves() {
    let inputs = |millis| Inputs {
        takeover: if millis < 20_000 { Takeover::Acquired } else { Takeover::Serving },
        ..serving(0)
    };
    assert_eq!(first(&mut draining(true), inputs, |action| *action == Action::Refuse), Some(20_400));
    assert_eq!(first(&mut draining(true), inputs, |action| *action == Action::Divert), Some(20_000));
    assert_eq!(first(&mut draining(true), inputs, |action| *action == Action::List), Some(3000));
}

#[test]
fn drain_lasts_as_long_as_relayed_connections() {
    let end = |relays, inputs: Inputs| {
        first(&mut draining(relays), |_| inputs, |action| matches!(action, Action::EndDrain(_)))
    };
    assert_eq!(end(true, serving(0)), Some(440));
    assert_eq!(end(true, serving(1)), None);
    assert_eq!(end(false, serving(1)), Some(30_400));
    assert_eq!(end(true, Inputs { takeover: Takeover::None, ..serving(1) }), Some(10_000));
}

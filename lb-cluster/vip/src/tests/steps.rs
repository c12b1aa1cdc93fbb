//! Unit tests that drive the VIP state machine step by step.

use crate::right::{Obstacle, Right};
use crate::{Action, Announcer, Holder, Inputs, Lease, Moment, Reason};
use std::time::Duration;

const fn ms(ms: u64) -> Moment {
    Duration::from_millis(ms)
}

const LEAVING: Right = Right::Withheld(Obstacle::Handover);

fn holder() -> Holder {
    Holder::new(ms(0))
}

/// Returns the inputs of a leader with a 300 ms election timeout and hence a 225 ms lease.
fn leader(now: u64, acked: u64) -> Inputs {
    Inputs {
        now: ms(now),
        leads: Some(4),
        right: Right::Quorum { until: Lease::new(ms(300)).end(ms(acked)) },
        fit: true,
        other_fit: true,
        guarded: true,
        stirred: false,
    }
}

/// Returns a state machine that acquired the VIPs at 1000 ms, with a lease until 1215 ms.
fn holding() -> Holder {
    let mut holder = holder();
    let actions = holder.step(&leader(1000, 990));
    assert_eq!(actions, [Action::Guard(ms(1215)), Action::Address, Action::Announce, Action::Acquired(4)]);
    holder
}

#[test]
fn lease_allows_for_clock_drift_and_guard_delay() {
    assert_eq!(Lease::new(ms(300)).length(), ms(225));
    assert_eq!(Lease::new(ms(1000)).length(), ms(785));
}

#[test]
fn vips_need_leadership_quorum_and_health() {
    let all = leader(1000, 990);
    for inputs in [
        Inputs { leads: None, ..all },
        Inputs { right: Right::Withheld(Obstacle::NoQuorum), ..all },
        leader(1000, 770),
        Inputs { fit: false, ..all },
    ] {
        assert_eq!(holder().step(&inputs), [], "{inputs:?}");
    }
}

#[test]
fn missing_guard_is_built_before_opening() {
    let inputs = Inputs { guarded: false, ..leader(1000, 990) };
    assert_eq!(holder().step(&inputs)[..2], [Action::Rebuild, Action::Guard(ms(1215))]);
}

#[test]
fn guard_is_renewed_only_by_quorum_acks() {
    let mut holder = holding();
    assert_eq!(holder.step(&leader(1010, 990)), []);
    assert_eq!(holder.step(&leader(1040, 1030)), [Action::Guard(ms(1255))]);
    assert_eq!(holder.held_until(), Some(ms(1255)));
}

#[test]
fn release_closes_the_guard_before_removing_vips() {
    let over = |inputs: Inputs, reason| {
        let released = [Action::Close, Action::Remove, Action::Released(4, reason)];
        assert_eq!(holding().step(&inputs)[..3], released, "{inputs:?}");
    };
    over(leader(1215, 990), Reason::Lapsed);
    over(Inputs { leads: None, ..leader(1020, 1010) }, Reason::Lapsed);
    over(Inputs { leads: Some(5), ..leader(1020, 1010) }, Reason::Lapsed);
    over(Inputs { right: Right::Withheld(Obstacle::NoQuorum), ..leader(1020, 1010) }, Reason::Lapsed);
    over(Inputs { guarded: false, ..leader(1020, 1010) }, Reason::Unguarded);
    over(Inputs { right: LEAVING, ..leader(1020, 1010) }, Reason::Leaving);
}

#[test]
fn vips_are_not_reacquired_in_the_term_of_a_handover() {
    let mut holder = holding();
    let leaving = Inputs { right: LEAVING, ..leader(1020, 1010) };
    assert_eq!(holder.step(&leaving).last(), Some(&Action::Transfer));
    assert_eq!(holder.step(&leaving), []);
    assert_eq!(holder.step(&leader(1040, 1030)), []);
    let again = Inputs { leads: Some(6), ..leader(1060, 1050) };
    assert_eq!(holder.step(&again).last(), Some(&Action::Acquired(6)));
}

#[test]
fn leaving_leader_without_vips_transfers_once() {
    let mut holder = holder();
    let inputs = Inputs { right: LEAVING, ..leader(1000, 990) };
    assert_eq!(holder.step(&inputs), [Action::Transfer]);
    assert_eq!(holder.step(&inputs), []);
}

#[test]
fn repeated_guard_loss_backs_off_exponentially() {
    let mut holder = holder();
    let mut taken = Vec::new();
    for now in (1000..40_000).step_by(10) {
        // Simulate a VIP packet filter that disappears every time this node acquires the VIPs.
        let guarded = holder.held_until().is_none();
        let inputs = Inputs { guarded, other_fit: false, ..leader(now, now - 5) };
        if let Some(Action::Acquired(_)) = holder.step(&inputs).last() {
            taken.push(now);
        }
    }
    let pauses: Vec<_> = taken.windows(2).map(|pair| pair[1] - pair[0]).collect();
    assert_eq!(pauses[..5], [20, 110, 210, 410, 810]);
    assert_eq!(pauses.iter().max(), Some(&5010));
    // After the VIP packet filter has stayed in place for a while, the delay before reacquiring the VIPs
    // drops back to its minimum.
    let mut last = None;
    for now in (50_000..62_000).step_by(10) {
        let inputs = Inputs { guarded: now != 61_000, ..leader(now, now - 5) };
        if let Some(Action::Acquired(_)) = holder.step(&inputs).last() {
            last = Some(now);
        }
    }
    assert_eq!(last, Some(61_010));
}

#[test]
fn second_guard_loss_transfers_leadership() {
    let mut holder = holding();
    let lost = |now| Inputs { guarded: false, ..leader(now, now - 5) };
    assert_eq!(holder.step(&lost(1010)).last(), Some(&Action::Released(4, Reason::Unguarded)));
    assert_eq!(holder.step(&leader(1020, 1015)).last(), Some(&Action::Acquired(4)));
    assert_eq!(holder.step(&lost(1030)).last(), Some(&Action::Released(4, Reason::Unguarded)));
    assert_eq!(holder.step(&leader(1040, 1035)), [Action::Transfer]);
}

#[test]
fn successor_waits_for_a_late_guard() {
    let mut holder = Holder::new(ms(1750));
    let mut taken = (1000..5000).filter(|now| !holder.step(&leader(*now, now - 5)).is_empty());
    assert_eq!(taken.next(), Some(2750));
}

#[test]
fn unhealthy_holder_hands_over_only_to_a_healthy_node() {
    for (other_fit, reason) in [(true, Some(Reason::Unfit)), (false, None)] {
        let mut holder = holding();
        let mut released = None;
        for now in (1010..1400).step_by(10) {
            let inputs = Inputs { fit: false, other_fit, ..leader(now, now - 5) };
            for action in holder.step(&inputs) {
                if let Action::Released(_, reason) = action {
                    assert!(now >= 1310);
                    released = Some(reason);
                }
            }
        }
        assert_eq!(released, reason);
    }
}

#[test]
fn unhealthy_leader_without_vips_transfers_leadership() {
    let mut holder = holder();
    let unfit = |now| Inputs { fit: false, ..leader(now, now - 5) };
    assert_eq!(holder.step(&unfit(1000)), []);
    assert_eq!(holder.step(&Inputs { other_fit: false, ..unfit(1300) }), []);
    assert_eq!(holder.step(&unfit(1300)), [Action::Transfer]);
    assert_eq!(holder.step(&unfit(1301)), []);
}

#[test]
fn announcements_burst_then_back_off() {
    let mut announcer = Announcer::default();
    let sent: Vec<u64> = (0..100_000).step_by(10).filter(|now| announcer.due(ms(*now))).collect();
    assert_eq!(sent[..9], [0, 50, 100, 150, 200, 250, 750, 1750, 3750]);
    assert_eq!(sent.windows(2).map(|pair| pair[1] - pair[0]).max(), Some(30_000));
    // Even if a burst of VIP announcements is requested every millisecond, at most fifty are sent per
    // second.
    let mut stirred = Announcer::default();
    let count = (0..1000).filter(|now| {
        stirred.burst();
        stirred.due(ms(*now))
    });
    assert_eq!(count.count(), 50);
}

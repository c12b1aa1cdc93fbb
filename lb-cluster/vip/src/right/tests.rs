use super::{
    Candidacy, Clearance, Exception, Grounds, Leadership, Obstacle, Right, Rival, Tenure, passes_more_scripts,
};
use crate::{Lease, Moment};
use lb_consensus::raft::{Defects, Rank, SelfReport};

const fn ms(ms: u64) -> Moment {
    Moment::from_millis(ms)
}

const LEADER: Leadership =
    Leadership { term: 4, acked: Some(ms(990)), clearance: Clearance::Complete, is_transferring: false };
const PERMIT: Exception = Exception { term: 5, renewed_at: ms(980), limit: Moment::MAX };

/// Returns the grounds at 1000 ms of a node that holds no VIPs. A lease lasts for 225 ms.
fn grounds(leadership: Option<Leadership>, exception: Option<Exception>) -> Grounds {
    Grounds {
        now: ms(1000),
        lease: Lease::new(ms(300)),
        candidacy: Candidacy { leadership, exception, rival: Rival::Absent },
        tenure: None,
        is_catching_up: false,
        departure: None,
    }
}

fn holding(grounds: Grounds, is_alone: bool) -> Grounds {
    Grounds { tenure: Some(Tenure { until: ms(1100), is_alone }), ..grounds }
}

fn with_rival(grounds: Grounds, rival: Rival) -> Grounds {
    Grounds { candidacy: Candidacy { rival, ..grounds.candidacy }, ..grounds }
}

#[test]
fn a_leader_needs_a_recent_acknowledgement_and_a_clearance() {
    for (leadership, expected) in [
        (LEADER, Right::Quorum { until: ms(1215) }),
        (Leadership { acked: None, ..LEADER }, Right::Withheld(Obstacle::NoQuorum)),
        (Leadership { acked: Some(ms(775)), ..LEADER }, Right::Withheld(Obstacle::NoQuorum)),
        (Leadership { clearance: Clearance::AsOf(ms(900)), ..LEADER }, Right::Quorum { until: ms(1125) }),
        (Leadership { clearance: Clearance::AsOf(ms(999)), ..LEADER }, Right::Quorum { until: ms(1215) }),
        (Leadership { clearance: Clearance::AsOf(ms(700)), ..LEADER }, Right::Withheld(Obstacle::Uncleared)),
        (Leadership { clearance: Clearance::Missing, ..LEADER }, Right::Withheld(Obstacle::Uncleared)),
        (Leadership { is_transferring: true, ..LEADER }, Right::Withheld(Obstacle::Transferring)),
    ] {
        assert_eq!(Right::decide(&grounds(Some(leadership), None)), expected, "{leadership:?}");
    }
    assert_eq!(Right::decide(&grounds(None, None)), Right::Withheld(Obstacle::NotLeader));
}

#[test]
fn only_a_lease_from_a_quorum_outlasts_its_acknowledgement() {
    let unacknowledged = grounds(Some(Leadership { acked: None, ..LEADER }), None);
    assert_eq!(Right::decide(&holding(unacknowledged, false)), Right::Quorum { until: ms(1100) });
    assert_eq!(Right::decide(&holding(unacknowledged, true)), Right::Withheld(Obstacle::NoQuorum));
    assert_eq!(Right::decide(&holding(grounds(None, None), false)), Right::Withheld(Obstacle::NotLeader));
}

#[test]
fn an_exception_lasts_for_one_lease_and_until_its_limit() {
    let limited = |limit| grounds(None, Some(Exception { limit, ..PERMIT }));
    assert_eq!(Right::decide(&limited(Moment::MAX)), Right::Alone { until: ms(1205) });
    assert_eq!(Right::decide(&limited(ms(1050))), Right::Alone { until: ms(1050) });
    assert_eq!(Right::decide(&limited(ms(1000))), Right::Withheld(Obstacle::ExceptionExpired));
    assert_eq!(Right::decide(&holding(limited(ms(1050)), true)), Right::Alone { until: ms(1100) });
}

#[test]
fn waits_only_delay_an_acquisition_but_a_rival_ends_a_lease() {
    for free in [grounds(Some(LEADER), None), grounds(None, Some(PERMIT))] {
        let behind = Grounds { is_catching_up: true, ..free };
        let listening = with_rival(free, Rival::Possible);
        assert_eq!(Right::decide(&behind), Right::Withheld(Obstacle::CatchingUp));
        assert_eq!(Right::decide(&listening), Right::Withheld(Obstacle::Uncleared));
        for waiting in [behind, listening] {
            assert_eq!(Right::decide(&holding(waiting, false)), Right::decide(&free));
        }

        let contested = holding(with_rival(free, Rival::Serving), false);
        assert_eq!(Right::decide(&contested), Right::Withheld(Obstacle::Rival));
        assert_eq!(contested.candidacy.term(), None);
    }
}

#[test]
fn a_node_departs_unless_its_lease_has_lapsed() {
    let leaving = |acked| Grounds {
        departure: Some(Obstacle::Stopping),
        ..grounds(Some(Leadership { acked, ..LEADER }), None)
    };
    assert!(Right::decide(&holding(leaving(Some(ms(990))), false)).is_departure());
    assert!(Right::decide(&leaving(None)).is_departure());
    assert_eq!(Right::decide(&holding(leaving(None), true)), Right::Withheld(Obstacle::NoQuorum));
}

#[test]
fn an_exception_has_its_own_term() {
    let transferring = Some(Leadership { is_transferring: true, ..LEADER });
    assert_eq!(grounds(Some(LEADER), None).candidacy.term(), Some(4));
    assert_eq!(grounds(transferring, None).candidacy.term(), None);
    assert_eq!(grounds(transferring, Some(PERMIT)).candidacy.term(), Some(5));
}

#[test]
fn only_a_script_that_passes_elsewhere_resets_connections() {
    let peer = |rank, checks| SelfReport {
        rank,
        defects: Defects { checks, ..Defects::default() },
        ..SelfReport::default()
    };
    assert!(passes_more_scripts(peer(Rank::Healthy, 0), 1));
    assert!(passes_more_scripts(peer(Rank::Degraded, 1), 2));
    assert!(!passes_more_scripts(peer(Rank::Degraded, 1), 1));
    assert!(!passes_more_scripts(peer(Rank::Healthy, 0), 0));
    assert!(!passes_more_scripts(peer(Rank::Unable, 0), 1));

    for (obstacle, resets) in [(Obstacle::FailedScript, true), (Obstacle::Handover, false)] {
        let leaving = Grounds { departure: Some(obstacle), ..grounds(Some(LEADER), None) };
        let right = Right::decide(&holding(leaving, false));
        assert!(right.is_departure());
        assert_eq!(right.resets_connections(), resets);
    }
}

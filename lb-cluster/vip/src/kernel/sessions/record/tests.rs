#![allow(clippy::unwrap_used)]

use super::super::recovery::{CAUTIOUS_ROUNDS, Recovery};
use super::super::segment::{ACK, Segment};
use super::*;
use proptest::prelude::*;
use std::time::Duration;

/// The true state of one direction when its holder stops, as positions in the stream.
#[derive(Clone, Copy, Debug)]
struct Direction {
    bases: (u32, u32),
    recorded: u64,
    delivered: u64,
    /// Bytes that the holder has received.
    received: u64,
    /// The sender retransmits only from here.
    acknowledged: u64,
    sent: u64,
}

fn direction() -> impl Strategy<Value = Direction> {
    let base = || prop_oneof![any::<u32>(), u32::MAX - 2000..];
    let step = || prop_oneof![Just(0), 0..3_u64, 0..1_u64 << 22];
    let start = prop_oneof![0..3000_u64, (1_u64 << 32) - 3000..1 << 32, 0..1_u64 << 50];
    let lag = prop_oneof![step(), 0..1_u64 << 30];
    ((base(), base()), start, step(), step(), step(), lag).prop_map(
        |(bases, delivered, queued, unacknowledged, in_flight, lag)| {
            let received = delivered + queued;
            Direction {
                bases,
                recorded: received.saturating_sub(lag),
                delivered,
                received,
                acknowledged: received.saturating_sub(unacknowledged),
                sent: received + in_flight,
            }
        },
    )
}

fn session() -> impl Strategy<Value = [Direction; 2]> {
    [direction(), direction()]
}

fn observe(session: &[Direction; 2], timestamps: [bool; 2]) -> (Record, [PeerAck; 2]) {
    let address = "10.0.0.1:1".parse().unwrap();
    let legs = [0, 1].map(|side| Leg {
        connection: Connection { client: address, address },
        receive_base: session[side].bases.0,
        send_base: session[1 - side].bases.1,
        mss: 1460,
        scales: None,
        has_sack: true,
        has_timestamps: timestamps[side],
    });
    let answers = [0, 1].map(|side| PeerAck {
        seq: legs[side].receive_base.wrapping_add(session[side].sent as u32),
        ack: legs[side].send_base.wrapping_add(session[1 - side].delivered as u32),
        window: 1,
        echo: timestamps[side].then_some(7),
    });
    (
        Record { legs, positions: session.map(|one| Position { bytes: one.recorded, is_closed: false }) },
        answers,
    )
}

/// Returns whether a recovery would start to relay, which it does only after the retransmissions that it needs.
fn continues(record: &Record, answers: &[PeerAck; 2], peers: &[Direction; 2]) -> bool {
    record.decide(answers, [0; 2]).is_ok_and(|both| {
        (0..2).all(|side| {
            let missing =
                answers[side].seq.wrapping_sub(record.legs[side].next_received(both[side].position));
            !both[side].needs_retransmission
                || u64::from(missing) <= peers[side].sent - peers[side].acknowledged
        })
    })
}

fn idle(session: [Direction; 2]) -> [Direction; 2] {
    session.map(|one| Direction { delivered: one.sent, received: one.sent, acknowledged: one.sent, ..one })
}

proptest! {
    #[test]
    fn a_late_description_yields_the_same_record(session in session()) {
        let (early, _) = observe(&session, [true; 2]);
        let mut legs = early.legs;
        for (side, leg) in legs.iter_mut().enumerate() {
            leg.receive_base = leg.receive_base.wrapping_add(session[side].received as u32);
            leg.send_base = leg.send_base.wrapping_add(session[1 - side].delivered as u32);
        }
        let buffered = session.map(|one| (one.received - one.delivered) as usize);
        let late = Record::new(legs, buffered).rewound(session.map(|one| one.received));
        prop_assert_eq!(late.legs, early.legs);
    }

    #[test]
    fn a_crash_continues_at_the_first_missing_byte_unless_that_is_lost(session in session(), timestamps: [bool; 2]) {
        let (record, answers) = observe(&session, timestamps);
        let both = record.decide(&answers, [0; 2]).unwrap();
        prop_assert_eq!(both.map(|one| (one.position.bytes, one.undelivered)), session.map(|one| (one.delivered, 0)));
        let is_whole = session.iter().all(|one| one.acknowledged <= one.delivered);
        prop_assert_eq!(continues(&record, &answers, &session), is_whole);
    }

    #[test]
    fn a_planned_move_sends_exactly_the_undelivered_bytes(session in session(), unconfirmed in 0..9000_usize) {
        let session = session.map(|one| Direction { recorded: one.received, ..one });
        let (record, answers) = observe(&session, [true; 2]);
        let queued = session.map(|one| (one.received - one.delivered) as usize);
        let both = record.decide(&answers, queued.map(|length| length + unconfirmed)).unwrap();
        prop_assert_eq!(both.map(|one| one.undelivered), queued);
        prop_assert_eq!(both.map(|one| one.position), record.positions);
    }

    #[test]
    fn a_holder_that_wakes_up_cannot_shift_the_stream(session in session(), backlog in 0..1_usize << 23, late in 0..1_u32 << 23) {
        // Its record and backlog are outdated, or its bytes arrive after the receiver has answered.
        let (record, mut answers) = observe(&session, [true; 2]);
        answers[1].ack = answers[1].ack.wrapping_sub(late);
        if let Ok([up, _]) = record.decide(&answers, [backlog, 0]) {
            let first_written = answers[1].ack.wrapping_add(up.undelivered as u32);
            let shift = first_written.wrapping_sub(record.legs[0].next_received(up.position));
            prop_assert_eq!(shift, session[0].bases.1.wrapping_sub(session[0].bases.0));
            prop_assert!(up.undelivered == 0 || up.position == record.positions[0]);
        }
    }

    #[test]
    fn a_stale_record_never_joins_a_reused_port(session in session(), other in session(), side in 0..2_usize) {
        let (record, mut answers) = observe(&idle(session), [true; 2]);
        let stranger = observe(&idle(other), [true; 2]).1[side];
        prop_assume!(stranger != answers[side]);
        answers[side] = stranger;
        prop_assert!(!continues(&record, &answers, &idle(session)));
    }

    #[test]
    fn two_reused_ports_with_close_initial_numbers_are_not_joined(session in session(), ticks in 0..1_u32 << 24, skew in 1..9000_u32) {
        // Initial sequence numbers follow a clock, so each connection's numbers advance together.
        let (record, mut answers) = observe(&idle(session), [true; 2]);
        for (answer, ticks) in answers.iter_mut().zip([ticks, ticks + skew]) {
            answer.seq = answer.seq.wrapping_add(ticks);
            answer.ack = answer.ack.wrapping_add(ticks);
        }
        prop_assert_eq!(record.decide(&answers, [0; 2]), Err(Refusal::Mismatch));
    }

    #[test]
    fn a_fin_is_passed_on_only_after_every_byte(session in session(), lacking in 0..4_u32, backlog in 0..2_usize) {
        let (mut record, mut answers) = observe(&idle(session), [false; 2]);
        record.positions[0] = Position { bytes: session[0].sent, is_closed: true };
        answers[0].seq = answers[0].seq.wrapping_add(1);
        answers[1].ack = answers[1].ack.wrapping_add(1).wrapping_sub(lacking);
        let bytes = lacking.saturating_sub(1) as usize;
        let expected = if bytes > backlog { Err(Refusal::Gap) } else { Ok((true, lacking == 0, bytes)) };
        let decided = record.decide(&answers, [backlog, 0]);
        prop_assert_eq!(decided.map(|[up, _]| (up.position.is_closed, up.is_finished, up.undelivered)), expected);
    }

    #[test]
    fn a_planned_move_delivers_the_rest_of_a_finished_peer(session in session(), gone in 0..2_usize, rest in 0..9000_usize, timestamps: [bool; 2]) {
        let other = 1 - gone;
        let (mut record, mut answers) = observe(&idle(session), timestamps);
        record.positions = session.map(|one| Position { bytes: one.sent, is_closed: true });
        answers[other].seq = answers[other].seq.wrapping_add(1);
        answers[other].ack = answers[other].ack.wrapping_sub(rest as u32);
        let empty = Backlog { timestamp: Some(7), ..Backlog::default() };
        answers[gone] = record.final_answer(gone, &empty).unwrap();
        let mut backlogs = [0; 2];
        backlogs[gone] = rest;

        let both = record.decide(&answers, backlogs).unwrap();
        prop_assert_eq!(both[gone].undelivered, rest);
        prop_assert!(both[other].is_finished && !both[gone].is_finished);
        prop_assert_eq!(both.map(|one| one.needs_retransmission), [false; 2]);
    }

    #[test]
    fn only_a_planned_move_without_a_gap_is_lossless(session in session(), sender in 0..2_usize, missing in 1..9000_u32) {
        let (mut record, mut answers) = observe(&idle(session), [true; 2]);
        record.positions = session.map(|one| Position { bytes: one.sent, is_closed: false });
        answers[sender].seq = answers[sender].seq.wrapping_add(missing);
        let planned = [Some(7); 2].map(|timestamp| Backlog { timestamp, ..Backlog::default() });
        let after_crash = [Backlog::default(), Backlog::default()];

        let both = record.decide(&answers, [0; 2]).unwrap();
        prop_assert!(both[sender].needs_retransmission);
        prop_assert!(record.is_lossless(&both, &planned));
        prop_assert!(!record.is_lossless(&both, &after_crash));

        record.positions[sender].bytes += 1;
        let with_gap = record.decide(&answers, [0; 2]).unwrap();
        prop_assert!(!record.is_lossless(&with_gap, &planned));
    }

    #[test]
    fn a_peer_that_may_lack_bytes_has_not_finished(session in session(), gone in 0..2_usize, open in 0..2_usize) {
        let (mut record, _) = observe(&idle(session), [true; 2]);
        record.positions = session.map(|one| Position { bytes: one.sent, is_closed: true });
        let after_crash = Backlog::default();
        let empty = Backlog { timestamp: Some(7), ..Backlog::default() };
        let pending = Backlog { bytes: Blob(vec![0]), ..empty.clone() };
        prop_assert_eq!(record.final_answer(gone, &after_crash), None);
        prop_assert_eq!(record.final_answer(gone, &pending), None);

        record.positions[open].is_closed = false;
        prop_assert_eq!(record.final_answer(gone, &empty), None);
    }

    #[test]
    fn an_undelivered_proxy_header_is_a_gap(session in session(), lacking in 1..200_u32) {
        let (record, mut answers) = observe(&idle(session.map(|one| Direction { recorded: 0, sent: 0, ..one })), [true; 2]);
        answers[1].ack = answers[1].ack.wrapping_sub(lacking);
        prop_assert_eq!(record.decide(&answers, [0; 2]), Err(Refusal::Gap));
    }

    #[test]
    fn a_peer_with_other_options_is_another_connection(session in session(), has_timestamps: bool) {
        let answers = observe(&session, [!has_timestamps, true]).1;
        prop_assert_eq!(observe(&session, [has_timestamps, true]).0.decide(&answers, [0; 2]), Err(Refusal::Mismatch));
    }
}

#[test]
fn only_a_peer_that_stays_silent_is_probed_beyond_its_position() {
    let read = 1_100_000;
    let congested = Direction {
        bases: (1, 1),
        recorded: read,
        delivered: 1_000_000,
        received: read,
        acknowledged: read,
        sent: read,
    };
    let (record, answers) = observe(&[congested; 2], [true; 2]);
    let mut recovery = Recovery::new(record, Default::default(), Duration::ZERO, false);
    let connection = record.client_connection();
    recovery.observe(&Segment { connection, flags: ACK, has_data: true, answer: answers[CLIENT] });

    let is_ahead = |side: usize, round: usize| recovery.probe_numbers(side, round).0 >= answers[side].ack;
    for round in 0..2 * CAUTIOUS_ROUNDS {
        assert!(!is_ahead(CLIENT, round), "round {round}");
        assert_eq!(is_ahead(SERVER, round), round >= CAUTIOUS_ROUNDS, "round {round}");
    }
}

//! The recovery of one session of a previous VIP holder, from its [`Record`].
//!
//! 1. **Probe.** The record may be out of date, so both peers get TCP keepalive probes. Their *answers* show how much
//!    each has sent and received. Meanwhile their packets are *held*: only [`Recovery::observe`] receives them.
//! 2. **Rebuild.** Both sockets are created in repair mode at those sequence numbers. After a planned move, they also get
//!    the *backlogs*: the bytes that the previous holder had read but not yet delivered.
//! 3. **Verify.** Any other bytes in transit must be retransmitted by their sender, or *replayed* by the previous
//!    holder's monitor process. If they do not arrive in time, the session is lost.
//!
//! There is no field for the phase: `Recovery::rebuilt` is `None` while probing, and `Some` while verifying.
//!
//! A [`Continuation`] is computed from the answers for each direction. It holds the stream position at which relaying
//! resumes, and whether the sender must first retransmit. A `side` is `CLIENT` or `SERVER`. Backlogs and continuations
//! are indexed by the sender of the bytes.

use super::record::{Backlog, Continuation, PeerAck, Record, Refusal};
use super::repair::{self, INITIAL_WINDOW};
use super::segment::{ACK, FIN, RST, RawSender, SYN, Segment, ignore_replays};
use super::unread::{self, CounterOrigin, MAX_UNREAD};
use super::wire::{Probe, Received};
use lb_wire::lease::failover::{CLIENT, SERVER, SIDES, opposite};
use std::io::{self, ErrorKind};
use std::net::TcpStream;
use std::time::{Duration, Instant};

/// Time within which both peers must answer a probe. The client gets longer once the server has answered.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum wait for the answer of a client, which may be offline for a moment. The nftables rules that hold its packets
/// must last longer.
pub(super) const MAX_CLIENT_ABSENCE: Duration = Duration::from_secs(30);
/// Delays between successive probes. The last delay repeats. Linux answers at most one probe per 500 ms
/// (`tcp_invalid_ratelimit`), so at 260 ms every second probe can be answered.
const PROBE_DELAYS_MS: [u64; 4] = [30, 60, 170, 260];
/// Rounds of probes, about a second, before a silent peer gets sequence numbers that it may not have reached.
pub(super) const CAUTIOUS_ROUNDS: usize = 6;
/// Time between two steps beyond which the agent was stalled. It exceeds every delay that a step requests.
const MAX_STEP_INTERVAL: Duration = Duration::from_millis(300);
/// Time for a holder that has returned from a pause to send its backlogs.
const BACKLOG_TIMEOUT: Duration = Duration::from_secs(10);
const RETRANSMISSION_POLL_INTERVAL: Duration = Duration::from_millis(25);
/// Maximum wait for retransmissions if the peers are known to still have every missing byte. The session then resumes
/// without them.
///
/// Waiting is useful, because a running recovery delays the next planned move, which could drop the retransmissions
/// again. But after 7 s that move starts anyway and resets unfinished recoveries, so this limit must be shorter.
const MAX_LOSSLESS_WAIT: Duration = Duration::from_secs(4);

/// Result of one step.
pub(super) enum Step {
    /// The next step is due after this time, or when [`Recovery::observe`] returns true.
    Wait(Duration),
    /// The sockets exist. Their packets must be released before the next step.
    Rebuilt,
    Recovered(Sockets, [Continuation; 2]),
    Lost {
        /// Whether the client no longer had the connection, so that the failure has interrupted nothing.
        had_ended: bool,
    },
}

/// The sockets of a recovered session.
pub(super) struct Sockets {
    pub(super) streams: [TcpStream; 2],
    /// The sequence numbers at which each socket's byte counters start.
    pub(super) origins: [CounterOrigin; 2],
}

/// The state of the verification phase.
struct Rebuilt {
    sockets: [TcpStream; 2],
    answers: [PeerAck; 2],
    continuations: [Continuation; 2],
    /// Whether the sockets have left repair mode, and can transmit.
    is_active: bool,
}

impl Rebuilt {
    /// Copies the receive queue of the frozen socket at `side`.
    fn received(&self, side: usize) -> io::Result<Received> {
        let queues = repair::dump(&self.sockets[side])?;
        let mut end = self.continuations[side].position;
        end.bytes = end.bytes.saturating_add(queues.unread.0.len() as u64);
        end.is_closed |= queues.is_closed;
        Ok(Received { bytes: queues.unread, end })
    }
}

pub(super) struct Recovery {
    pub(super) record: Record,
    backlogs: [Backlog; 2],
    /// Limit of the wait for retransmissions and for an absent client.
    wait_limit: Duration,
    /// Whether the previous holder may only be paused.
    may_return: bool,
    first_step: Option<Instant>,
    last_step: Option<Instant>,
    /// Time at which the session is lost. It starts at [`ANSWER_TIMEOUT`] after the first step, and restarts at
    /// `wait_limit` after the rebuild. A stalled agent, an absent client and announced backlogs each extend it.
    deadline: Option<Instant>,
    /// Time since which only the client has yet to answer.
    awaits_client_since: Option<Instant>,
    probe_count: usize,
    /// The latest acknowledgement without data from each peer.
    answers: [Option<PeerAck>; 2],
    /// The latest segment of each peer, even with data. A probe with its numbers passes firewalls.
    last_segment: [Option<PeerAck>; 2],
    /// Whether each connection is unusable: the peer has shown that it no longer has the connection, or
    /// [`Self::abandon_silently`] has frozen the socket.
    is_disconnected: [bool; 2],
    /// A socket that occupies the local port of the server connection until the rebuild, so that no other takes it.
    reserved_socket: Option<TcpStream>,
    /// `None` while probing. Each verification step takes the value, and puts it back if it must wait longer.
    rebuilt: Option<Rebuilt>,
}

impl Recovery {
    pub(super) fn new(
        record: Record,
        backlogs: [Backlog; 2],
        wait_limit: Duration,
        may_return: bool,
    ) -> Self {
        Self {
            reserved_socket: repair::reserve(&record.legs[SERVER]).ok(),
            record,
            backlogs,
            wait_limit,
            may_return,
            first_step: None,
            last_step: None,
            deadline: None,
            awaits_client_since: None,
            probe_count: 0,
            answers: [None; 2],
            last_segment: [None; 2],
            is_disconnected: [false; 2],
            rebuilt: None,
        }
    }

    pub(super) fn backlog_lengths(&self) -> [usize; 2] {
        self.backlogs.each_ref().map(|backlog| backlog.bytes.0.len())
    }

    /// Records a held segment. Returns whether a step is due now.
    pub(super) fn observe(&mut self, segment: &Segment) -> bool {
        let side = if segment.connection == self.record.client_connection() { CLIENT } else { SERVER };
        // A reset or a new handshake shows that the peer no longer has the recorded connection.
        if segment.flags & (SYN | RST | ACK) != ACK {
            self.is_disconnected[side] = true;
            self.answers[side] = self.record.final_answer(side, &self.backlogs[opposite(side)]);
            return true;
        }
        if self.is_disconnected[side] {
            return false;
        }

        self.last_segment[side] = Some(segment.answer);
        // A retransmission does not show how much the peer has sent.
        if segment.has_data || segment.flags & FIN != 0 {
            return false;
        }
        let previous = self.answers[side].replace(segment.answer);
        previous.is_none() && self.answers[opposite(side)].is_some()
    }

    /// Extends the deadline, because the previous holder has returned from a pause and is sending its backlogs.
    pub(super) fn await_backlogs(&mut self, now: Instant) {
        if self.may_return {
            self.wait_limit = self.wait_limit.max(BACKLOG_TIMEOUT);
            self.deadline = self.deadline.max(Some(now + BACKLOG_TIMEOUT));
        }
    }

    /// Makes the sockets close without a reset, and returns what they have received. Fails if there are backlogs.
    pub(super) fn abandon_silently(&mut self) -> io::Result<[Received; 2]> {
        if self.backlogs.iter().any(Backlog::is_from_planned_move) {
            return Err(ErrorKind::AlreadyExists.into());
        }
        let Some(rebuilt) = &self.rebuilt else { return Ok(Default::default()) };

        // Freezing makes the sockets unusable. Record that first, so that the next step ends the session if one of the
        // following calls fails.
        self.is_disconnected = [true; 2];
        rebuilt.sockets.iter().try_for_each(repair::freeze)?;
        Ok([rebuilt.received(CLIENT)?, rebuilt.received(SERVER)?])
    }

    /// Returns whether both peers are disconnected, or one that still had bytes to send or receive.
    fn has_lost_peer(&self) -> bool {
        self.is_disconnected == [true; 2]
            || SIDES.into_iter().any(|side| self.is_disconnected[side] && self.answers[side].is_none())
    }

    /// Checks the deadline, and then advances the current phase.
    pub(super) fn step(&mut self, now: Instant, sender: &RawSender) -> Step {
        let lost = Step::Lost { had_ended: self.is_disconnected[CLIENT] };
        let first_step = *self.first_step.get_or_insert(now);
        let last_step = self.last_step.replace(now).unwrap_or(now);
        let deadline = postponed(self.deadline.unwrap_or(now + ANSWER_TIMEOUT), last_step, now);
        self.deadline = Some(deadline);

        if self.has_lost_peer() || now >= deadline {
            return lost;
        }
        if self.answers[CLIENT].is_none() && self.answers[SERVER].is_some() {
            let began = *self.awaits_client_since.get_or_insert(now);
            self.deadline = Some(deadline.max(client_deadline(began, now, self.wait_limit)));
        }

        if let Some(rebuilt) = self.rebuilt.take() {
            return self.activate_and_verify(rebuilt, now.duration_since(first_step), sender).unwrap_or(lost);
        }
        let [Some(client), Some(server)] = self.answers else { return self.probe(sender) };
        let answers =
            [self.answer_covering_backlog(CLIENT, client), self.answer_covering_backlog(SERVER, server)];
        let continuations = match self.record.decide(&answers, self.backlog_lengths()) {
            Ok(continuations) => continuations,
            Err(Refusal::Gap) => return lost,
            Err(Refusal::Mismatch) => return self.probe(sender),
        };

        match self.rebuild(answers, continuations) {
            Ok(rebuilt) => {
                self.rebuilt = Some(rebuilt);
                self.deadline = now.checked_add(self.wait_limit);
                Step::Rebuilt
            }
            // This node's earlier sockets for the session may not be closed yet.
            Err(error) => {
                tracing::debug!("cluster: cannot rebuild the sockets of a session: {error}");
                self.probe(sender)
            }
        }
    }

    /// Raises the sequence number of an answer to the end of the peer's backlog, which that peer is known to have sent.
    fn answer_covering_backlog(&self, side: usize, answer: PeerAck) -> PeerAck {
        let end = self.record.legs[side].next_received(self.record.positions[side]);
        PeerAck { seq: raise_to_end(answer.seq, end, self.backlog_lengths()[side]), ..answer }
    }

    fn probe(&mut self, sender: &RawSender) -> Step {
        for side in SIDES {
            let awaits_only_other = self.answers[side].is_some() && self.answers[opposite(side)].is_none();
            if awaits_only_other || self.is_disconnected[side] {
                continue;
            }

            let numbers = self.probe_numbers(side, self.probe_count);
            // After two rounds, the numbers are probably outdated. The second argument then adds a SYN-ACK, which
            // passes firewalls with any numbers.
            sender.probe(
                Probe { connection: self.record.legs[side].connection, numbers },
                self.probe_count > 1,
            );
        }
        self.probe_count += 1;
        Step::Wait(Duration::from_millis(PROBE_DELAYS_MS[self.probe_count.min(PROBE_DELAYS_MS.len()) - 1]))
    }

    /// Returns the numbers of a probe, which alternate between the record's and those of a recent segment.
    ///
    /// If a probe is one to two windows ahead of the peer, a Linux firewall treats the bytes before it as sent. It then
    /// stops tracking the peer's segments and drops our acknowledgements of them, so the connection hangs. Such a
    /// firewall passes the cautious rounds, so only a peer that stays silent gets numbers that may be ahead.
    pub(super) fn probe_numbers(&self, side: usize, round: usize) -> (u32, u32) {
        let may_be_ahead = round >= CAUTIOUS_ROUNDS && self.last_segment[side].is_none();
        let peer = if may_be_ahead { opposite(side) } else { side };
        if round % 2 == 1
            && let Some(last_segment) = self.last_segment[peer]
        {
            return self.record.probe_after(side, peer, last_segment);
        }

        let backlog = &self.backlogs[opposite(side)];
        if may_be_ahead || backlog.is_from_planned_move() {
            return self.record.probe(side, backlog.bytes.0.len());
        }
        self.record.probe(side, self.record.max_undelivered(side))
    }

    /// Returns the bytes of the backlog that the peer at `side` lacks: those in flight, and those never sent.
    fn undelivered(&self, side: usize, continuations: &[Continuation; 2]) -> (&[u8], &[u8]) {
        let Backlog { bytes, unsent, .. } = &self.backlogs[opposite(side)];
        let bytes = &bytes.0[bytes.0.len().saturating_sub(continuations[opposite(side)].undelivered)..];
        bytes.split_at(bytes.len().saturating_sub(*unsent))
    }

    fn rebuild(&mut self, answers: [PeerAck; 2], continuations: [Continuation; 2]) -> io::Result<Rebuilt> {
        let [client, server] = &self.record.legs;
        let sockets = [
            repair::reserve(client)?,
            self.reserved_socket.take().map_or_else(|| repair::reserve(server), Ok)?,
        ];

        for (side, (socket, leg)) in sockets.iter().zip(&self.record.legs).enumerate() {
            let expected = leg.next_received(continuations[side].position);
            let frozen_timestamp = self.backlogs[opposite(side)].timestamp;
            let latest = |echo| latest_timestamp(echo, frozen_timestamp, self.may_return);
            let answer = PeerAck { echo: answers[side].echo.map(latest), ..answers[side] };
            // Queue only the bytes that were in flight. The unsent ones follow when the socket is activated.
            repair::rebuild(socket, leg, answer, expected, self.undelivered(side, &continuations).0)?;
            if self.is_disconnected[side] {
                // The session needs this socket only for its addresses, which a late reset would clear.
                repair::freeze(socket)?;
            }
        }
        Ok(Rebuilt { sockets, answers, continuations, is_active: false })
    }

    /// Activates the sockets on the first call, which sends the unsent part of the backlogs. Completes the recovery if
    /// the retransmissions have arrived.
    fn activate_and_verify(
        &mut self,
        rebuilt: Rebuilt,
        elapsed: Duration,
        sender: &RawSender,
    ) -> io::Result<Step> {
        let is_lossless = self.record.is_lossless(&rebuilt.continuations, &self.backlogs);
        let mut is_complete = true;
        for (side, (socket, leg)) in rebuilt.sockets.iter().zip(&self.record.legs).enumerate() {
            let continuation = rebuilt.continuations[side];
            if !rebuilt.is_active && !self.is_disconnected[side] {
                // Send a window update, scaled by this end's factor. If the previous holder had advertised a zero
                // window, the peer would otherwise notice the open one only after a long back-off.
                let numbers = (rebuilt.answers[side].ack, leg.next_received(continuation.position));
                let window = INITIAL_WINDOW.wrapping_shr(leg.scales.unwrap_or_default().1.into());
                sender.send(Probe { connection: leg.connection, numbers }, ACK, window);
                repair::activate(socket, self.undelivered(side, &rebuilt.continuations).1)?;
            }

            if !continuation.needs_retransmission {
                continue;
            }
            match socket.peek(&mut [0]) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => is_complete = false,
                Err(error) => return Err(error),
                Ok(_) if !is_lossless => {
                    // The first byte may come from a replay, whose other segments the peer would never retransmit.
                    let missing =
                        rebuilt.answers[side].seq.wrapping_sub(leg.next_received(continuation.position));
                    is_complete &= unread::queued(socket)? >= MAX_UNREAD.min(missing as usize);
                }
                Ok(_) => {}
            }
        }

        if is_complete || is_lossless && elapsed >= MAX_LOSSLESS_WAIT {
            return self.complete(rebuilt);
        }
        self.rebuilt = Some(Rebuilt { is_active: true, ..rebuilt });
        Ok(Step::Wait(RETRANSMISSION_POLL_INTERVAL))
    }

    fn complete(&self, rebuilt: Rebuilt) -> io::Result<Step> {
        for (side, continuation) in rebuilt.continuations.iter().enumerate() {
            let may_be_replayed = continuation.needs_retransmission || continuation.undelivered > 0;
            if may_be_replayed && !self.is_disconnected[side] {
                ignore_replays(&rebuilt.sockets[side])?;
            }
        }

        let origins = SIDES.map(|side| CounterOrigin {
            received: self.record.legs[side].next_received(rebuilt.continuations[side].position),
            sent: rebuilt.answers[side].ack,
        });
        Ok(Step::Recovered(Sockets { streams: rebuilt.sockets, origins }, rebuilt.continuations))
    }
}

/// Adds the time for which the agent was stalled to `deadline`. It has then sent no probes and read no answers, so that
/// time shows nothing about the peers.
fn postponed(deadline: Instant, last_step: Instant, now: Instant) -> Instant {
    let stall = now.saturating_duration_since(last_step + MAX_STEP_INTERVAL);
    deadline.checked_add(stall).unwrap_or(deadline)
}

/// Returns `end` if `seq` lies in the `length` bytes before it. Linux limits the sequence number of an acknowledgement
/// to its send window, which an abandoned recovery may have shrunk.
fn raise_to_end(seq: u32, end: u32, length: usize) -> u32 {
    if end.wrapping_sub(seq) as usize <= length { end } else { seq }
}

/// Returns an upper bound of the TCP timestamps that the previous holder's socket can still send. The rebuilt socket
/// must start above it, because a peer drops segments with a lower timestamp than it has seen (RFC 7323, section 5).
///
/// `echo` is the last timestamp that the peer has received. `frozen_timestamp` is the clock of the old socket, which
/// is known only if the previous holder has frozen and transferred it.
fn latest_timestamp(echo: u32, frozen_timestamp: Option<u32>, may_return: bool) -> u32 {
    /// About six days, in milliseconds.
    const MAX_IDLE_TIME: u32 = 1 << 29;
    match frozen_timestamp {
        Some(frozen_timestamp) if frozen_timestamp.wrapping_sub(echo).cast_signed() > 0 => frozen_timestamp,
        // A suspended machine can send a few segments when it resumes. Their timestamps exceed the echo by as long as the
        // connection was idle, which is unknown.
        None if may_return => echo.wrapping_add(MAX_IDLE_TIME),
        _ => echo,
    }
}

/// Returns the deadline of a recovery that has lacked the client's answer from `began` until `now`. It advances
/// gradually, so that a session whose answers do not match still ends promptly.
fn client_deadline(began: Instant, now: Instant, wait_limit: Duration) -> Instant {
    (now + ANSWER_TIMEOUT).min(began + wait_limit.min(MAX_CLIENT_ABSENCE))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_sequence_number_within_the_backlog_is_raised() {
        assert_eq!(raise_to_end(u32::MAX, 5, 6), 5);
        assert_eq!(raise_to_end(u32::MAX, 5, 5), u32::MAX);
        assert_eq!(raise_to_end(6, 5, 100), 6);
    }

    #[test]
    fn timestamps_outrun_those_of_a_holder_that_may_return() {
        const DAY: u32 = 86_400_000;
        assert!((DAY..1 << 31).contains(&latest_timestamp(0, None, true)));
        assert_eq!(latest_timestamp(7, None, false), 7);
        assert_eq!(latest_timestamp(u32::MAX, Some(9), true), 9);
        assert_eq!(latest_timestamp(DAY, Some(9), true), DAY);
    }

    #[test]
    fn only_a_stall_of_the_agent_postpones_the_deadline() {
        let start = Instant::now();
        let deadline = start + ANSWER_TIMEOUT;
        for delay in PROBE_DELAYS_MS {
            assert_eq!(postponed(deadline, start, start + Duration::from_millis(delay)), deadline);
        }

        let late = start + 2 * ANSWER_TIMEOUT;
        assert_eq!(postponed(deadline, start, late) - late, ANSWER_TIMEOUT - MAX_STEP_INTERVAL);
    }

    #[test]
    fn absent_client_is_awaited_within_the_wait_limit_and_the_limit() {
        let began = Instant::now();
        let at = |seconds| began + Duration::from_secs(seconds);
        assert_eq!(client_deadline(began, at(12), Duration::from_secs(30)), at(17));
        assert_eq!(client_deadline(began, at(1), Duration::from_secs(3)), at(3));
        assert_eq!(client_deadline(began, at(29), Duration::MAX), at(30));
    }
}

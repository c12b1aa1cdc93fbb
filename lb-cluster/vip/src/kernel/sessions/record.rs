//! The record of a session, and the decision whether and where another node may continue it.
//!
//! A session copies bytes unchanged, so the sequence numbers of a byte on its two connections differ by a constant.
//! Sockets that preserve this constant cannot misplace a byte, wherever they start. That leaves two things to verify:
//! that both peers still have the recorded connections, and that no byte was lost with the previous holder.
//!
//! A *position* counts the bytes that one peer has sent through the session. For example, the record has the client at
//! position 1000. Probes show that the client has sent 1500 bytes and the server has received 1200. The session then
//! continues at 1200, provided that the client retransmits from there.
//!
//! Arrays of two are indexed by `CLIENT` and `SERVER`. Positions and backlogs are indexed by the sender of the bytes.
//! Nodes exchange [`Record`] and [`Backlog`], so their layout is fixed.

use crate::kernel::Connection;
use crate::messages::blob::Blob;
use lb_wire::lease::failover::{CLIENT, Position, SERVER, opposite};
use serde::{Deserialize, Serialize};

/// Maximum number of bytes that a peer can have sent beyond those that the other peer has received.
const MAX_IN_FLIGHT: u32 = 64 << 20;

/// One of the two connections of a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Leg {
    /// `client` is the peer, even if that is the server.
    pub connection: Connection,
    /// Sequence number of the byte at position 0 that the peer sends.
    pub(super) receive_base: u32,
    /// Sequence number with which the other peer's byte at position 0 is sent here.
    pub(super) send_base: u32,
    pub(super) mss: u16,
    /// The window scales of the peer and of this end, if they were negotiated.
    pub(super) scales: Option<(u8, u8)>,
    pub(super) has_sack: bool,
    pub(super) has_timestamps: bool,
}

/// The state from which another node rebuilds the sockets of a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    pub legs: [Leg; 2],
    /// May lag behind the session by up to 2 GiB.
    pub positions: [Position; 2],
}

/// The bytes that the previous holder has read from one peer, and that the other has not acknowledged. They end at the
/// recorded position. Only a planned move can transfer them; after a crash the backlog is empty.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Backlog {
    pub bytes: Blob,
    /// Number of bytes at the end that have never been transmitted.
    pub unsent: usize,
    /// The TCP timestamp of the socket that was sending them.
    pub(super) timestamp: Option<u32>,
}

/// The TCP header fields of a peer's acknowledgement, usually its answer to a probe.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct PeerAck {
    pub(super) seq: u32,
    pub(super) ack: u32,
    pub(super) window: u16,
    /// The last timestamp that the peer has received.
    pub(super) echo: Option<u32>,
}

/// The point from which the new holder relays the bytes that one peer sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Continuation {
    /// Position of the next byte to read.
    pub position: Position,
    /// Whether the other peer has received the FIN.
    pub is_finished: bool,
    /// Number of bytes at the end of the backlog that the other peer lacks.
    pub(super) undelivered: usize,
    /// Whether the peer has already sent the next byte. It never retransmits that byte if the previous holder
    /// acknowledged it, or if the record is of another connection. Nothing may be relayed while either is possible.
    pub(super) needs_retransmission: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Refusal {
    /// Bytes were lost with the previous holder.
    Gap,
    /// The answers do not fit the record. Later ones may, because a keepalive probe has an older sequence number.
    Mismatch,
}

impl Backlog {
    /// Returns whether this comes from the frozen sockets of a planned move, whose record has exact positions.
    pub fn is_from_planned_move(&self) -> bool {
        self.timestamp.is_some()
    }
}

impl Leg {
    /// Returns the sequence number that follows `position` in the peer's stream.
    pub(super) fn next_received(&self, position: Position) -> u32 {
        self.receive_base.wrapping_add(position.bytes as u32).wrapping_add(position.is_closed.into())
    }
}

impl Record {
    /// Creates the record of a session that has read, but not yet written, `buffered` bytes of each peer.
    pub fn new(mut legs: [Leg; 2], buffered: [usize; 2]) -> Self {
        // The buffered bytes precede position 0, and will be written to the opposite connection.
        for (receiver, length) in legs.iter_mut().rev().zip(buffered) {
            receiver.send_base = receiver.send_base.wrapping_add(length as u32);
        }
        Self { legs, positions: Default::default() }
    }

    /// Moves position 0 back by the bytes that the session had `read` of each peer before it was described.
    pub fn rewound(mut self, read: [u64; 2]) -> Self {
        for (side, leg) in self.legs.iter_mut().enumerate() {
            leg.receive_base = leg.receive_base.wrapping_sub(read[side] as u32);
            leg.send_base = leg.send_base.wrapping_sub(read[opposite(side)] as u32);
        }
        self
    }

    pub fn connections(&self) -> [Connection; 2] {
        self.legs.map(|leg| leg.connection)
    }

    pub fn client_connection(&self) -> Connection {
        self.legs[CLIENT].connection
    }

    /// Returns the sequence and acknowledgement numbers of a keepalive probe to the peer at `side`. `backlog` is the
    /// length of the backlog for that peer.
    pub fn probe(&self, side: usize, backlog: usize) -> (u32, u32) {
        let leg = &self.legs[side];
        let sent = leg.send_base.wrapping_add(self.positions[opposite(side)].bytes as u32);
        (sent.wrapping_sub(backlog as u32).wrapping_sub(1), leg.next_received(self.positions[side]))
    }

    /// Returns how many of the recorded bytes the peer at `side` can lack.
    pub(super) fn max_undelivered(&self, side: usize) -> usize {
        self.positions[opposite(side)].bytes.min(u64::from(MAX_IN_FLIGHT)) as usize
    }

    /// Like [`Self::probe`], but derives the numbers from `seen`, a recent segment from the peer at `sender`.
    pub(super) fn probe_after(&self, side: usize, sender: usize, seen: PeerAck) -> (u32, u32) {
        if side == sender {
            return (seen.ack.wrapping_sub(1), seen.seq);
        }
        let to = &self.legs[side];
        let from = &self.legs[sender];
        let seq = to.send_base.wrapping_add(seen.seq.wrapping_sub(from.receive_base));
        (seq.wrapping_sub(1), to.receive_base.wrapping_add(seen.ack.wrapping_sub(from.send_base)))
    }

    /// Returns whether both peers have sent their FIN.
    fn is_closed(&self) -> bool {
        self.positions.iter().all(|position| position.is_closed)
    }

    /// Returns the last acknowledgement of the peer at `side`, if that peer has sent and received all of its bytes. It
    /// may then have closed its connection, although the other peer still lacks some. `backlog` is the one for `side`.
    pub(super) fn final_answer(&self, side: usize, backlog: &Backlog) -> Option<PeerAck> {
        // After a crash there is no timestamp, and an empty backlog proves nothing.
        let timestamp = backlog.timestamp?;
        if !self.is_closed() || !backlog.bytes.0.is_empty() {
            return None;
        }

        let leg = &self.legs[side];
        let fin = leg.send_base.wrapping_add(self.positions[opposite(side)].bytes as u32);
        Some(PeerAck {
            seq: leg.next_received(self.positions[side]),
            ack: fin.wrapping_add(1),
            window: 0,
            echo: leg.has_timestamps.then_some(timestamp),
        })
    }

    /// Returns whether the previous holder is known to have acknowledged nothing beyond the positions of `continuations`. The
    /// peers then still have every byte that is missing.
    pub(super) fn is_lossless(&self, continuations: &[Continuation; 2], backlogs: &[Backlog; 2]) -> bool {
        backlogs.iter().all(Backlog::is_from_planned_move)
            && continuations.map(|direction| direction.position) == self.positions
    }

    /// Decides where both directions continue. `backlogs` has the lengths of the backlogs.
    pub(super) fn decide(
        &self,
        answers: &[PeerAck; 2],
        backlogs: [usize; 2],
    ) -> Result<[Continuation; 2], Refusal> {
        if self.legs.iter().zip(answers).any(|(leg, answer)| leg.has_timestamps != answer.echo.is_some()) {
            return Err(Refusal::Mismatch);
        }
        Ok([
            self.continuation(CLIENT, answers, backlogs[CLIENT])?,
            self.continuation(SERVER, answers, backlogs[SERVER])?,
        ])
    }

    fn continuation(
        &self,
        sender: usize,
        answers: &[PeerAck; 2],
        backlog: usize,
    ) -> Result<Continuation, Refusal> {
        let receiver = opposite(sender);
        let recorded = self.positions[sender];

        // Both distances count from the recorded position.
        let distance = |number: u32, base: u32| {
            i64::from(number.wrapping_sub(base).wrapping_sub(recorded.bytes as u32).cast_signed())
        };
        let sent = distance(answers[sender].seq, self.legs[sender].receive_base);
        let delivered = distance(answers[receiver].ack, self.legs[receiver].send_base);
        // A peer cannot have sent less than was recorded or delivered. After a recorded close, it has sent only the
        // FIN, which counts as one.
        if sent < 0
            || !(0..=MAX_IN_FLIGHT.into()).contains(&(sent - delivered))
            || recorded.is_closed && sent != 1
        {
            return Err(Refusal::Mismatch);
        }
        let unmoved = Continuation {
            position: recorded,
            is_finished: false,
            undelivered: 0,
            needs_retransmission: false,
        };

        // The backlog covers all that the receiver lacks.
        if let Ok(undelivered) = usize::try_from(-delivered)
            && undelivered <= backlog
        {
            let needs_retransmission = !recorded.is_closed && sent > 0;
            return Ok(Continuation { undelivered, needs_retransmission, ..unmoved });
        }
        if recorded.is_closed {
            let is_fin_delivered = delivered > 0;
            if !is_fin_delivered {
                return Err(Refusal::Gap);
            }
            return Ok(Continuation { is_finished: true, ..unmoved });
        }

        // Continue at the receiver's position. Before position 0 the two streams differ, for example by a PROXY header.
        let bytes = recorded.bytes.checked_add_signed(delivered).ok_or(Refusal::Gap)?;
        Ok(Continuation {
            position: Position { bytes, is_closed: false },
            needs_retransmission: sent > delivered,
            ..unmoved
        })
    }
}

#[cfg(test)]
mod tests;

//! Copies the receive queue of a failed worker's socket, so that the bytes can be replayed to the next VIP holder.
//!
//! A replay needs their sequence numbers. Reading those takes repair mode, which would disturb a worker that wakes up
//! meanwhile. They are therefore computed from the byte counters in `tcp_info`, plus a [`CounterOrigin`] that was
//! recorded earlier.

use super::record::Leg;
use super::repair::{STATES_AFTER_PEER_FIN, STATES_BEFORE_OWN_FIN};
use super::segment::RawSender;
use crate::kernel::Connection;
use crate::sys::{Queue, queue_length, tcp_option};
use nix::sys::socket::{MsgFlags, recv};
use socket2::SockRef;
use std::io::{self, ErrorKind};
use std::net::TcpStream;
use std::os::fd::AsRawFd;

/// Maximum length of a copy, including a FIN. A replay has no flow control, so it must fit into the initial window of a
/// rebuilt socket.
pub(super) const MAX_UNREAD: usize = 48 << 10;
/// Bytes per segment. With the headers, they fit into the minimum MTU of IPv6.
const SEGMENT_SIZE: usize = 1200;
/// Maximum number of readings of counters that keep changing.
const MAX_READ_ATTEMPTS: usize = 1000;

/// The sequence numbers at which the kernel's byte counters of a socket were zero.
#[derive(Clone, Copy, Debug)]
pub(super) struct CounterOrigin {
    pub(super) received: u32,
    pub(super) sent: u32,
}

impl CounterOrigin {
    /// Computes the origin of a socket that nobody has read or written since `leg` was described.
    pub(super) fn new(socket: &TcpStream, leg: &Leg) -> io::Result<Self> {
        let progress = Progress::query(socket)?;
        Ok(Self {
            received: leg.receive_base.wrapping_sub(progress.read),
            sent: leg.send_base.wrapping_add(progress.has_own_fin.into()).wrapping_sub(progress.written),
        })
    }
}

/// Data that a peer has sent and the kernel has acknowledged, but the worker has not read.
#[derive(Debug)]
pub(super) struct Unread {
    connection: Connection,
    seq: u32,
    /// The acknowledgement number of the replayed segments. It covers all that the worker has written, because the
    /// session is lost anyway if the peer lacks some of those bytes.
    ack: u32,
    pub(super) bytes: Vec<u8>,
    has_peer_fin: bool,
}

impl Unread {
    /// Returns `None` if there is nothing to copy, or too much, or if the socket is frozen or in use.
    pub(super) fn copy(socket: &TcpStream, origin: CounterOrigin) -> Option<Self> {
        // In repair mode, `recv` may return the send queue. Urgent data that is not inline falsifies the queue's length.
        let is_frozen = tcp_option::<4>(socket, libc::TCP_REPAIR).ok()? != [0; 4];
        if is_frozen || !SockRef::from(socket).out_of_band_inline().ok()? {
            return None;
        }

        let progress = Progress::query(socket).ok()?;
        if !(1..=MAX_UNREAD).contains(&progress.queued()) {
            return None;
        }
        let mut bytes = vec![0; progress.unread];
        let flags = MsgFlags::MSG_PEEK | MsgFlags::MSG_DONTWAIT;
        let length = if bytes.is_empty() { 0 } else { recv(socket.as_raw_fd(), &mut bytes, flags).ok()? };
        if length != bytes.len() || Progress::query(socket).ok()? != progress {
            return None;
        }

        Some(Self {
            // This fails for a closed socket, whose state does not show whether its counter includes a FIN.
            connection: Connection::canonical(socket.peer_addr().ok()?, socket.local_addr().ok()?),
            seq: origin.received.wrapping_add(progress.read),
            ack: origin.sent.wrapping_add(progress.written),
            bytes,
            has_peer_fin: progress.has_peer_fin,
        })
    }

    /// Sends the bytes to the VIP again, as duplicates of the peer's segments.
    pub(super) fn replay(&self, sender: &RawSender) {
        let mut seq = self.seq;
        for data in self.bytes.chunks(SEGMENT_SIZE) {
            sender.replay(self.connection, (seq, self.ack), data);
            seq = seq.wrapping_add(data.len() as u32);
        }
        if self.has_peer_fin {
            sender.replay(self.connection, (seq, self.ack), &[]);
        }
    }
}

/// Returns the number of bytes that wait to be read. A FIN counts as one.
pub(super) fn queued(socket: &TcpStream) -> io::Result<usize> {
    Progress::query(socket).map(Progress::queued)
}

/// Returns whether the sending side of a socket is open.
pub(super) fn can_send(socket: &TcpStream) -> bool {
    Counters::query(socket).is_ok_and(|counters| STATES_BEFORE_OWN_FIN.contains(&counters.state))
}

/// How far the owner of a socket has read and written, counted from the [`CounterOrigin`].
#[derive(Clone, Copy, PartialEq, Eq)]
struct Progress {
    read: u32,
    written: u32,
    unread: usize,
    has_peer_fin: bool,
    /// Whether `written` includes a FIN.
    has_own_fin: bool,
}

impl Progress {
    fn query(socket: &TcpStream) -> io::Result<Self> {
        for _ in 0..MAX_READ_ATTEMPTS {
            let counters = Counters::query(socket)?;
            let unread = queue_length(socket, Queue::Unread)?;
            let unacknowledged = queue_length(socket, Queue::Unacknowledged)?;
            if Counters::query(socket)? != counters {
                continue;
            }

            let has_peer_fin = STATES_AFTER_PEER_FIN.contains(&counters.state);
            return Ok(Self {
                read: counters.received.wrapping_sub(unread as u32).wrapping_sub(has_peer_fin.into()),
                written: counters.acknowledged.wrapping_add(unacknowledged as u32),
                unread,
                has_peer_fin,
                has_own_fin: !STATES_BEFORE_OWN_FIN.contains(&counters.state),
            });
        }
        Err(ErrorKind::TimedOut.into())
    }

    fn queued(self) -> usize {
        self.unread + usize::from(self.has_peer_fin)
    }
}

/// Fields of `tcp_info`. The counters include FINs, and wrap like sequence numbers.
#[derive(PartialEq, Eq)]
struct Counters {
    state: u8,
    acknowledged: u32,
    received: u32,
}

impl Counters {
    fn query(socket: &TcpStream) -> io::Result<Self> {
        // Offsets of `tcpi_bytes_acked` and `tcpi_bytes_received`.
        const ACKNOWLEDGED: usize = 120;
        const RECEIVED: usize = 128;
        let info: [u8; RECEIVED + 8] = tcp_option(socket, libc::TCP_INFO)?;
        let counter = |at: usize| u64::from_ne_bytes(std::array::from_fn(|index| info[at + index])) as u32;
        Ok(Self { state: info[0], acknowledged: counter(ACKNOWLEDGED), received: counter(RECEIVED) })
    }
}

#[cfg(test)]
mod tests;

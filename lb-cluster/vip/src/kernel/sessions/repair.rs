//! Reads and rebuilds TCP sockets in repair mode (`TCP_REPAIR`), which needs `CAP_NET_ADMIN`.
//!
//! In that mode, a program can read and set a socket's sequence numbers and queues, and `connect` and `close` send no
//! packets. The old holder calls `describe`, and for a planned move `freeze` and `dump`. The new holder calls `reserve`,
//! `rebuild` and `activate`.

use super::record::{Backlog, Leg, PeerAck};
use super::wire::Queues;
use crate::kernel::Connection;
use crate::messages::blob::Blob;
use crate::sys::{Queue, queue_length, set_tcp_words, tcp_option};
use libc::{TCP_QUEUE_SEQ, TCP_REPAIR, TCP_REPAIR_OPTIONS, TCP_REPAIR_QUEUE};
use nix::sys::socket::{setsockopt, sockopt::SndBufForce};
use socket2::{Domain, SockFilter, SockRef, Socket, Type};
use std::io::{self, ErrorKind, Write};
use std::net::TcpStream;
use std::time::Duration;

// Kinds of TCP options.
const OPTION_MSS: u32 = 2;
const OPTION_WINDOW_SCALE: u32 = 3;
const OPTION_SACK: u32 = 4;
const OPTION_TIMESTAMPS: u32 = 8;

// Flags in `tcpi_options`.
const HAS_TIMESTAMPS: u8 = 1;
const HAS_SACK: u8 = 2;
const HAS_WINDOW_SCALE: u8 = 4;

// Values of `TCP_REPAIR` and `TCP_REPAIR_QUEUE`.
const ON: u32 = 1;
const OFF_WITHOUT_PROBE: u32 = u32::MAX;
const NO_QUEUE: u32 = 0;
const RECEIVE_QUEUE: u32 = 1;
const SEND_QUEUE: u32 = 2;

// TCP states.
const ESTABLISHED: u8 = 1;
const FIN_WAIT: [u8; 2] = [4, 5];
const CLOSE: u8 = 7;
const CLOSE_WAIT: u8 = 8;
const LAST_ACK: u8 = 9;
const CLOSING: u8 = 11;
pub(super) const STATES_AFTER_PEER_FIN: [u8; 3] = [CLOSE_WAIT, LAST_ACK, CLOSING];
pub(super) const STATES_BEFORE_OWN_FIN: [u8; 2] = [ESTABLISHED, CLOSE_WAIT];

/// Receive window of a rebuilt socket, in bytes. It grows as usual.
pub(super) const INITIAL_WINDOW: u16 = u16::MAX;
/// Ticks by which a rebuilt socket's clock is ahead of the peer's echo, to exceed the timestamps that are still in flight.
const TIMESTAMP_LEAD: u32 = 1000;
/// Size of a backlog that fits into any send buffer, in bytes.
const SMALL_BACKLOG: usize = 4 << 10;
/// The kernel's default for the last value of `tcp_wmem`.
const DEFAULT_MAX_SEND_BUFFER: usize = 4 << 20;
/// Maximum number of readings of a receive queue that keeps growing. The receive window ends that growth.
const MAX_READ_ATTEMPTS: usize = 1000;

fn tcp_option_u32(socket: &TcpStream, name: libc::c_int) -> io::Result<u32> {
    tcp_option(socket, name).map(u32::from_ne_bytes)
}

fn state(socket: &TcpStream) -> io::Result<u8> {
    tcp_option(socket, libc::TCP_INFO).map(|[state]| state)
}

/// The lengths of a socket's receive and send queues.
#[derive(Clone, Copy, Debug, Default)]
pub struct QueuedBytes {
    pub unread: usize,
    pub unacknowledged: usize,
}

/// Returns the lengths of a socket's queues, or zeros if it is closed. Needs no privileges.
pub fn queued_bytes(socket: &TcpStream) -> QueuedBytes {
    if !state(socket).is_ok_and(|state| state != CLOSE) {
        return QueuedBytes::default();
    }
    QueuedBytes {
        unread: queue_length(socket, Queue::Unread).unwrap_or(0),
        unacknowledged: queue_length(socket, Queue::Unacknowledged).unwrap_or(0),
    }
}

fn leave_repair(socket: &TcpStream) -> io::Result<()> {
    set_tcp_words(socket, TCP_REPAIR_QUEUE, &[NO_QUEUE])?;
    set_tcp_words(socket, TCP_REPAIR, &[OFF_WITHOUT_PROBE])?;
    // Leaving repair mode clears `SO_REUSEADDR`, without which the socket would keep a listener from starting on its port.
    SockRef::from(socket).set_reuse_address(true)
}

/// Describes a socket that nobody reads or writes meanwhile. Position 0 is the next byte to read and to write.
pub(super) fn describe(socket: &TcpStream, connection: Connection) -> io::Result<Leg> {
    set_tcp_words(socket, TCP_REPAIR, &[ON])?;
    let leg = read_leg(socket, connection);
    leave_repair(socket).and(leg)
}

fn read_leg(socket: &TcpStream, connection: Connection) -> io::Result<Leg> {
    // While the send queue is selected, the kernel only pretends to transmit. TCP recovers as from packet loss.
    set_tcp_words(socket, TCP_REPAIR_QUEUE, &[SEND_QUEUE])?;
    let written = tcp_option_u32(socket, TCP_QUEUE_SEQ)?;
    set_tcp_words(socket, TCP_REPAIR_QUEUE, &[RECEIVE_QUEUE])?;
    for _ in 0..MAX_READ_ATTEMPTS {
        let received = tcp_option_u32(socket, TCP_QUEUE_SEQ)?;
        let [state, _, _, _, _, options, scales] = tcp_option(socket, libc::TCP_INFO)?;
        let unread = queue_length(socket, Queue::Unread)? as u32;
        let has_peer_fin = STATES_AFTER_PEER_FIN.contains(&state);
        let has_own_fin = !STATES_BEFORE_OWN_FIN.contains(&state);
        if state != ESTABLISHED && !FIN_WAIT.contains(&state) && !has_peer_fin {
            return Err(ErrorKind::NotConnected.into());
        }

        // The values are consistent only if no segment has arrived between the calls.
        if received == tcp_option_u32(socket, TCP_QUEUE_SEQ)? {
            // The two window scales are 4-bit C bit fields, whose order depends on the byte order.
            let scales = if cfg!(target_endian = "big") { scales.rotate_left(4) } else { scales };
            return Ok(Leg {
                connection,
                // A FIN occupies a sequence number.
                receive_base: received.wrapping_sub(unread).wrapping_sub(has_peer_fin.into()),
                send_base: written.wrapping_sub(has_own_fin.into()),
                mss: tcp_option_u32(socket, libc::TCP_MAXSEG)?.try_into().unwrap_or(u16::MAX),
                scales: (options & HAS_WINDOW_SCALE != 0).then_some((scales & 15, scales >> 4)),
                has_sack: options & HAS_SACK != 0,
                has_timestamps: options & HAS_TIMESTAMPS != 0,
            });
        }
    }
    Err(ErrorKind::TimedOut.into())
}

/// Makes a socket drop every packet, and close without sending one.
pub(super) fn freeze(socket: &TcpStream) -> io::Result<()> {
    drop_packets(socket)?;
    set_tcp_words(socket, TCP_REPAIR, &[ON])
}

pub(super) fn drop_packets(socket: &TcpStream) -> io::Result<()> {
    const RETURN: u16 = 0x06;
    SockRef::from(socket).attach_filter(&[SockFilter::new(RETURN, 0, 0, 0)])
}

/// Copies the queues of a frozen socket, which then transmits no new data.
pub(super) fn dump(socket: &TcpStream) -> io::Result<Queues> {
    /// Extra room for reading the send queue. The queue starts with a whole packet, even if the peer has acknowledged a
    /// part of it, so it can be longer than the kernel reports.
    const ACKNOWLEDGED_PART: usize = 512 << 10;
    let peek = |length: usize| {
        let mut bytes = vec![0; length];
        let length = if length == 0 { 0 } else { socket.peek(&mut bytes)? };
        bytes.truncate(length);
        io::Result::Ok(Blob(bytes))
    };

    // An open socket can have a soft error, as after a retransmission without its address.
    let state = state(socket)?;
    if let Some(error) = socket.take_error()?
        && state == CLOSE
    {
        return Err(error);
    }

    socket.set_nonblocking(true)?;
    set_tcp_words(socket, TCP_REPAIR_QUEUE, &[RECEIVE_QUEUE])?;
    let length = queue_length(socket, Queue::Unread)?;
    let unread = peek(length)?;
    if unread.0.len() != length {
        return Err(ErrorKind::UnexpectedEof.into());
    }

    set_tcp_words(socket, TCP_REPAIR_QUEUE, &[SEND_QUEUE])?;
    // The kernel counts this end's FIN as one byte of the queue.
    let has_fin = state != ESTABLISHED && state != CLOSE_WAIT;
    let unsent = queue_length(socket, Queue::Unsent)?.saturating_sub(has_fin.into());
    let length = queue_length(socket, Queue::Unacknowledged)?;
    let bytes = peek(if length == 0 { 0 } else { length + ACKNOWLEDGED_PART })?;

    let is_closed = state != ESTABLISHED && !FIN_WAIT.contains(&state);
    Ok(Queues {
        unread,
        is_closed,
        unacknowledged: Backlog {
            bytes,
            unsent,
            timestamp: tcp_option_u32(socket, libc::TCP_TIMESTAMP).ok(),
        },
    })
}

/// Creates a socket in repair mode on the local port of `leg`, which keeps new connections from taking that port.
pub(super) fn reserve(leg: &Leg) -> io::Result<TcpStream> {
    let local = leg.connection.address;
    let socket = Socket::new(Domain::for_address(local), Type::STREAM.nonblocking(), None)?;
    socket.set_tcp_nodelay(true)?;
    socket.set_linger(Some(Duration::ZERO))?;
    socket.set_out_of_band_inline(true)?;
    set_tcp_words(&socket, TCP_REPAIR, &[ON])?;
    socket.bind(&local.into())?;
    Ok(socket.into())
}

/// Connects a reserved socket without a handshake. It expects the sequence number `expected`, and treats `in_flight`
/// as sent, because the peer may be about to acknowledge it.
pub(super) fn rebuild(
    socket: &TcpStream,
    leg: &Leg,
    answer: PeerAck,
    expected: u32,
    in_flight: &[u8],
) -> io::Result<()> {
    const MAX_USER_MSS: u16 = 32767;
    for (queue, number) in [(RECEIVE_QUEUE, expected), (SEND_QUEUE, answer.ack)] {
        set_tcp_words(socket, TCP_REPAIR_QUEUE, &[queue])?;
        set_tcp_words(socket, TCP_QUEUE_SEQ, &[number])?;
    }
    // `connect` computes the segment size, which would otherwise stay at the protocol's minimum.
    set_tcp_words(socket, libc::TCP_MAXSEG, &[leg.mss.min(MAX_USER_MSS).into()])?;
    SockRef::from(socket).connect(&leg.connection.client.into())?;

    let (peer_scale, own_scale) = leg.scales.unwrap_or_default();
    // Pairs of an option's kind and its value. Without the window scale, the kernel would keep its own choice.
    let scales = u32::from(peer_scale) | u32::from(own_scale) << 16;
    let mut options = vec![OPTION_MSS, leg.mss.into(), OPTION_WINDOW_SCALE, scales];
    if leg.has_sack {
        options.extend([OPTION_SACK, 0]);
    }
    if leg.has_timestamps {
        options.extend([OPTION_TIMESTAMPS, 0]);
    }
    set_tcp_words(socket, TCP_REPAIR_OPTIONS, &options)?;
    if let Some(echo) = answer.echo {
        // The lowest bit would select microseconds.
        set_tcp_words(socket, libc::TCP_TIMESTAMP, &[echo.wrapping_add(TIMESTAMP_LEAD) & !1])?;
    }

    let window = u32::from(answer.window).wrapping_shl(peer_scale.into());
    let own = INITIAL_WINDOW.into();
    // `tcp_repair_window`: snd_wl1, snd_wnd, max_window, rcv_wnd and rcv_wup.
    set_tcp_words(socket, libc::TCP_REPAIR_WINDOW, &[expected, window, window.max(own), own, expected])?;
    enqueue(socket, in_flight)
}

/// Lets a rebuilt socket transmit, starting with `unsent`.
pub(super) fn activate(socket: &TcpStream, unsent: &[u8]) -> io::Result<()> {
    leave_repair(socket)?;
    enqueue(socket, unsent)
}

/// Appends `bytes` to the send queue, whatever its limits.
fn enqueue(mut socket: &TcpStream, bytes: &[u8]) -> io::Result<()> {
    const UNLIMITED: u32 = 1 << 29;
    if bytes.is_empty() || bytes.len() + queue_length(socket, Queue::Unacknowledged)? <= SMALL_BACKLOG {
        return socket.write_all(bytes);
    }

    setsockopt(socket, SndBufForce, &(UNLIMITED as usize))?;
    set_tcp_words(socket, libc::TCP_NOTSENT_LOWAT, &[UNLIMITED])?;
    socket.write_all(bytes)?;
    set_tcp_words(socket, libc::TCP_NOTSENT_LOWAT, &[0])?;
    // Setting a size has disabled the kernel's automatic sizing, so leave the size that it could have reached. The
    // kernel doubles the value.
    Ok(setsockopt(socket, SndBufForce, &(max_send_buffer() / 2))?)
}

/// Returns the size to which this machine lets a send buffer grow. The next move may have to carry that many bytes.
fn max_send_buffer() -> usize {
    let limits = std::fs::read_to_string("/proc/sys/net/ipv4/tcp_wmem").unwrap_or_default();
    limits.split_whitespace().nth(2).and_then(|size| size.parse().ok()).unwrap_or(DEFAULT_MAX_SEND_BUFFER)
}

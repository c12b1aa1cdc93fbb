//! Messages between the worker and the session agent. Both run the same build, so the format is not versioned.
//!
//! The [parent module](super) describes the steps. A *recovery* rebuilds the sockets of another node's session, and a
//! *backlog* is data that this other node had not yet delivered. An *attachment* is a descriptor sent with a message.

use super::record::{Backlog, Continuation, Leg, Record};
use crate::kernel::Connection;
use crate::messages::blob::Blob;
use lb_wire::channel::Message;
use lb_wire::lease::failover::Position;
use nix::sys::memfd::{MFdFlags, memfd_create};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::io::{self, Write};
use std::os::fd::OwnedFd;
use std::os::unix::fs::FileExt;
use std::time::Duration;

/// Maximum number of supervised sessions per VIP group.
pub const MAX_SESSIONS: usize = 100_000;
/// Maximum size of the backlogs that one node holds for others, in bytes.
pub const MAX_BACKLOG: usize = 256 << 20;
pub const PROBES_PER_REQUEST: usize = 64;

/// A segment that makes a peer send an acknowledgement.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Probe {
    pub connection: Connection,
    /// The sequence and acknowledgement numbers.
    pub numbers: (u32, u32),
}

/// A request or reply, with the number by which the worker identifies its session.
#[derive(Debug, Serialize, Deserialize)]
pub struct Tagged<T>(pub u64, pub T);

impl<T: Serialize + DeserializeOwned> Message for Tagged<T> {
    const MAX_SIZE: usize = 4096;
    const HAS_DESCRIPTORS: bool = true;
}

#[derive(Debug, Serialize, Deserialize)]
pub enum Request {
    /// Reads the state of the two attached sockets. An agent in the monitor keeps copies of them until
    /// `ForgetSession`, so that the peers notice nothing if the worker dies.
    RegisterSession,
    /// Closes the agent's copies of the sockets of the given session.
    CloseSocketCopies(u64),
    /// Keeps the two attached sockets of the given session open again after `CloseSocketCopies`.
    KeepSocketCopies(u64),
    /// Makes the two attached sockets ignore all packets and close without sending any.
    Freeze,
    /// Reads the [`Queues`] of the two attached, frozen sockets into an attachment.
    Dump,
    /// Prepares a recovery, with an optional attachment of two backlogs. The reply comes at its end. `wait_limit` limits
    /// the wait for retransmissions. `may_return` is whether the previous holder may only be paused.
    Recover { record: Record, wait_limit: Duration, may_return: bool },
    /// Ends the recovery of the given session unnoticed by its peers, so that a recovery with backlogs can replace it.
    /// The original `Recover` request gets no reply. This request's reply has a [`Received`] per peer attached.
    /// Fails if the recovery has already ended or has backlogs.
    AbandonRecovery(u64),
    /// Gives the recoveries more time, because their previous holder has returned and is sending its backlogs.
    AwaitBacklogs,
    /// Starts the prepared recoveries, and lets the kernel reset unknown connections again.
    StartRecoveries,
    /// Makes peers send a segment, which the kernel resets unless it has the connection.
    SendProbes(Vec<Probe>),
    /// Closes the agent's copies of the session's sockets, and cancels its recovery. Has no reply.
    ForgetSession,
}

#[derive(Debug, Serialize, Deserialize)]
pub enum Reply {
    Done,
    Described([Leg; 2]),
    /// No other node could continue the session: it is closing, or only this node can reach its client.
    NotMovable,
    /// The two restored sockets are attached.
    Recovered([Continuation; 2]),
    /// The recovery has failed. If `had_ended`, the client no longer had the connection.
    Lost {
        had_ended: bool,
    },
    Failed(String),
}

/// The contents of a frozen socket.
#[derive(Debug, Serialize, Deserialize)]
pub struct Queues {
    pub unread: Blob,
    /// Whether the peer's FIN has arrived.
    pub is_closed: bool,
    pub unacknowledged: Backlog,
}

/// The bytes that an abandoned recovery has acknowledged to one peer. The other peer has all earlier ones.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Received {
    pub bytes: Blob,
    /// The position after those bytes.
    pub end: Position,
}

/// Stores a value that is too large for a message in a memory file.
pub fn attach(value: &impl Serialize) -> io::Result<OwnedFd> {
    let mut file = File::from(memfd_create(c"lb-session", MFdFlags::MFD_CLOEXEC)?);
    file.write_all(&postcard::to_allocvec(value).map_err(io::Error::other)?)?;
    Ok(file.into())
}

/// Reverses [`attach`].
pub fn detach<T: DeserializeOwned>(attachment: OwnedFd) -> io::Result<T> {
    let file = File::from(attachment);
    let length = usize::try_from(file.metadata()?.len()).ok().filter(|length| *length <= MAX_BACKLOG);
    let mut bytes = vec![0; length.ok_or(io::ErrorKind::FileTooLarge)?];
    file.read_exact_at(&mut bytes, 0)?;
    postcard::from_bytes(&bytes).map_err(io::Error::other)
}

//! Carries [`Message`]s and file descriptors between two processes. Either side sees EOF when its peer exits.

use super::protocol::Message;
use super::signals::{Signals, wait};
use crate::load::reason;
use crate::sys;
use nix::sys::socket::{
    AddressFamily, ControlMessage, MsgFlags, SockFlag, SockType, sendmsg, setsockopt, socketpair, sockopt,
};
use nix::sys::time::TimeVal;
use serde::{Deserialize, Serialize};
use std::cell::Cell;
use std::io::{self, IoSlice};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

/// Maximum descriptors per packet; the kernel's limit is 253.
const MAX_FDS_PER_PACKET: usize = 200;
/// Maximum bytes of a message per packet. They follow one byte, which is 1 in the message's last packet.
const MAX_PACKET_BYTES: usize = 32 << 10;
const MAX_MESSAGE_BYTES: usize = 256 << 20;
/// Time for which a process waits for a peer that does not read, in seconds.
const SEND_TIMEOUT: i64 = 30;

/// One end of a `SOCK_SEQPACKET` socket pair.
pub(crate) struct Channel {
    socket: OwnedFd,
    /// A request that arrived while this side was waiting for a reply.
    deferred: Cell<Option<Box<Envelope>>>,
}

/// The sender's PID and a serial number. The master shares a later worker's channel with that worker's monitor.
pub(crate) type RequestId = (u32, u32);

/// A message with its descriptors.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Envelope {
    pub(crate) id: RequestId,
    is_reply: bool,
    pub(crate) message: Message,
    #[serde(skip)]
    pub(crate) fds: Vec<OwnedFd>,
}

impl Channel {
    pub(crate) fn pair() -> io::Result<(Self, Self)> {
        let (one, other) =
            socketpair(AddressFamily::Unix, SockType::SeqPacket, None, SockFlag::SOCK_CLOEXEC)?;
        for socket in [&one, &other] {
            setsockopt(socket, sockopt::SendTimeout, &TimeVal::new(SEND_TIMEOUT, 0))?;
        }
        Ok((one.into(), other.into()))
    }

    /// Sends a notification, or a request without waiting for the reply.
    pub(crate) fn send(&self, message: Message, fds: Vec<OwnedFd>) -> io::Result<RequestId> {
        static SERIAL: AtomicU32 = AtomicU32::new(0);
        let id = (std::process::id(), SERIAL.fetch_add(1, Ordering::Relaxed));
        self.write(&Envelope { id, is_reply: false, message, fds }).map(|()| id)
    }

    pub(crate) fn reply(&self, id: RequestId, message: Message, fds: Vec<OwnedFd>) -> io::Result<()> {
        self.write(&Envelope { id, is_reply: true, message, fds })
    }

    /// Sends a request and waits for its reply. Late replies to earlier requests are discarded.
    ///
    /// # Errors
    /// Fails if the peer reports a failure or exits, after `timeout`, and at a stop signal.
    pub(crate) fn call(
        &self,
        message: Message,
        fds: Vec<OwnedFd>,
        timeout: Duration,
        signals: &mut Signals,
    ) -> Result<Envelope, String> {
        const EXITED: &str = "The worker has exited.";
        let failed = |error: io::Error| match error.kind() {
            io::ErrorKind::BrokenPipe | io::ErrorKind::ConnectionReset => EXITED.to_owned(),
            _ => format!("Cannot communicate with the worker: {}.", reason(&error)),
        };
        let id = self.send(message, fds).map_err(failed)?;
        let deadline = Instant::now() + timeout;
        while Instant::now() < deadline {
            if signals.has_stop_signal() {
                return Err("The process is stopping.".to_owned());
            }
            let readable =
                wait(&[Some(self.as_fd()), Some(signals.as_fd())], Some(deadline)).map_err(failed)?;
            if readable.first() != Some(&true) {
                continue;
            }
            match self.read().map_err(failed)?.ok_or(EXITED)? {
                request if !request.is_reply => self.deferred.set(Some(Box::new(request))),
                late if late.id != id => {}
                Envelope { message: Message::Failed(why), .. } => return Err(why),
                reply => return Ok(reply),
            }
        }
        Err(format!("The worker has not responded in {} s.", timeout.as_secs()))
    }

    /// Returns the request that arrived during a [`Self::call`], if any.
    pub(crate) fn take_deferred(&self) -> Option<Envelope> {
        self.deferred.take().map(|request| *request)
    }

    fn write(&self, envelope: &Envelope) -> io::Result<()> {
        let bytes = serde_json::to_vec(envelope)?;
        let fds: Vec<_> = envelope.fds.iter().map(AsRawFd::as_raw_fd).collect();
        let (mut bytes, mut fds) = (bytes.chunks(MAX_PACKET_BYTES), fds.chunks(MAX_FDS_PER_PACKET));
        for remaining in (0..bytes.len().max(fds.len())).rev() {
            let is_last = [u8::from(remaining == 0)];
            let packet = [IoSlice::new(&is_last), IoSlice::new(bytes.next().unwrap_or_default())];
            let control = fds.next().map(ControlMessage::ScmRights);
            let socket = self.socket.as_raw_fd();
            while let Err(error) =
                sendmsg::<()>(socket, &packet, control.as_slice(), MsgFlags::MSG_NOSIGNAL, None)
            {
                if error != nix::Error::EINTR {
                    return Err(error.into());
                }
            }
        }
        Ok(())
    }

    /// Blocks until a message arrives. Returns `None` if the peer has closed the channel. A message whose
    /// descriptors exceed this process's limit arrives as [`Message::Failed`].
    pub(crate) fn read(&self) -> io::Result<Option<Envelope>> {
        let (mut bytes, mut fds, mut has_lost_fds) = (Vec::new(), Vec::new(), false);
        while bytes.len() <= MAX_MESSAGE_BYTES {
            let packet = match sys::receive(self.as_fd(), 1 + MAX_PACKET_BYTES, MAX_FDS_PER_PACKET) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                packet => packet?,
            };
            let Some((is_last, part)) = packet.bytes.split_first() else { return Ok(None) };
            bytes.extend_from_slice(part);
            fds.extend(packet.fds);
            has_lost_fds |= packet.fds_truncated;
            if *is_last == 1 {
                let envelope: Envelope = serde_json::from_slice(&bytes)?;
                if has_lost_fds {
                    let why = format!("Process {} ran out of file descriptors.", std::process::id());
                    return Ok(Some(Envelope { message: Message::Failed(why), ..envelope }));
                }
                return Ok(Some(Envelope { fds, ..envelope }));
            }
        }
        Err(io::ErrorKind::InvalidData.into())
    }

    /// Blocks until the peer has started. Returns false if it has exited instead.
    pub(crate) fn await_ready(&self) -> bool {
        matches!(self.read(), Ok(Some(Envelope { message: Message::Ready, .. })))
    }
}

impl From<OwnedFd> for Channel {
    fn from(socket: OwnedFd) -> Self {
        Self { socket, deferred: Cell::new(None) }
    }
}

impl AsFd for Channel {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn long_messages_arrive_and_close_is_detected() {
        let (one, other) = Channel::pair().unwrap();
        let long = "x".repeat(2 * MAX_PACKET_BYTES);
        one.send(Message::Ready, Vec::new()).unwrap();
        one.send(Message::Failed(long.clone()), Vec::new()).unwrap();
        drop(one);
        assert!(other.await_ready());
        assert!(matches!(other.read().unwrap().unwrap().message, Message::Failed(why) if why == long));
        assert!(other.read().unwrap().is_none());
        assert!(other.send(Message::Ready, Vec::new()).is_err());
    }

    #[test]
    fn a_call_skips_late_replies_and_defers_requests() {
        let (one, other) = Channel::pair().unwrap();
        let mut signals = Signals::install(&[]).unwrap();
        one.call(Message::Bind, Vec::new(), Duration::ZERO, &mut signals).unwrap_err();
        let peer = std::thread::spawn(move || {
            other.send(Message::ReloadWanted, Vec::new()).unwrap();
            for reply in [Message::Failed("late".into()), Message::Done] {
                other.reply(other.read().unwrap().unwrap().id, reply, Vec::new()).unwrap();
            }
        });
        one.call(Message::Start, Vec::new(), Duration::from_secs(60), &mut signals).unwrap();
        assert!(matches!(one.take_deferred().unwrap().message, Message::ReloadWanted));
        peer.join().unwrap();
    }

    #[test]
    fn many_descriptors_arrive_in_order() {
        let (one, other) = Channel::pair().unwrap();
        let fds: Vec<OwnedFd> = (0..450).map(|_| std::io::pipe().unwrap().0.into()).collect();
        let inodes = |fds: &[OwnedFd]| -> Vec<_> {
            fds.iter().map(|fd| nix::sys::stat::fstat(fd).unwrap().st_ino).collect()
        };
        let expected = inodes(&fds);
        one.send(Message::Bind, fds).unwrap();
        assert_eq!(inodes(&other.read().unwrap().unwrap().fds), expected);
    }
}

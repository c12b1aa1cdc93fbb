//! The channel that controls a process: numbered requests and replies in JSON, which an older master can read.
//!
//! The *master* is the privileged process that started first. A worker that has replaced another one also has a
//! *monitor*, the privileged process that forked it.

use super::protocol::Message;
use crate::sys::reason;
use crate::sys::signals::{Signals, wait};
use lb_wire::channel::{self, Channel};
use lb_wire::operation;
use serde::{Deserialize, Serialize};
use std::cell::Cell;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

/// Time for which a process waits for a peer that does not read.
const SEND_TIMEOUT: Duration = Duration::from_secs(30);

/// One end of a control channel.
pub(crate) struct Control {
    channel: Channel<Envelope, Envelope>,
    /// A request that arrived while this side was waiting for a reply. One slot suffices, because the only request
    /// that a peer sends on its own is `ReloadWanted`, and one reload satisfies repeated requests.
    deferred: Cell<Option<Box<Envelope>>>,
}

/// The sender's PID and a serial number. The PID is needed because two processes, the master and a worker's own
/// monitor, may send requests on the same channel.
pub(crate) type RequestId = (u32, u32);

/// A message with its descriptors.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Envelope {
    pub(crate) id: RequestId,
    is_reply: bool,
    pub(crate) message: Message,
    /// The version of the push that has caused a request, for the log.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) push: Option<u64>,
    #[serde(skip)]
    pub(crate) fds: Vec<OwnedFd>,
}

impl channel::Message for Envelope {
    const MAX_SIZE: usize = 256 << 20;
    const HAS_DESCRIPTORS: bool = true;

    fn encode(&self) -> io::Result<Vec<u8>> {
        Ok(serde_json::to_vec(self)?)
    }

    fn decode(bytes: &[u8]) -> io::Result<Self> {
        Ok(serde_json::from_slice(bytes)?)
    }
}

impl Control {
    pub(crate) fn pair() -> io::Result<(Self, Self)> {
        let (one, other) = Channel::<Envelope, Envelope>::pair()?;
        one.set_timeouts(Some(SEND_TIMEOUT), None)?;
        other.set_timeouts(Some(SEND_TIMEOUT), None)?;
        Ok((one.into_socket().into(), other.into_socket().into()))
    }

    /// Sends a notification, or a request without waiting for the reply.
    pub(crate) fn send(&self, message: Message, fds: Vec<OwnedFd>) -> io::Result<RequestId> {
        // One counter per process, so that the PID and the serial number are unique on any channel.
        static SERIAL: AtomicU32 = AtomicU32::new(0);
        let serial = SERIAL.fetch_add(1, Ordering::Relaxed);
        let id = (std::process::id(), serial);
        self.write(&Envelope { id, is_reply: false, message, push: operation::push_version(), fds })?;
        Ok(id)
    }

    pub(crate) fn reply(&self, id: RequestId, message: Message, fds: Vec<OwnedFd>) -> io::Result<()> {
        self.write(&Envelope { id, is_reply: true, message, push: None, fds })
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
            let [has_message, _] =
                wait(&[Some(self.as_fd()), Some(signals.as_fd())], Some(deadline)).map_err(failed)?;
            if !has_message {
                continue;
            }

            let envelope = self.read().map_err(failed)?.ok_or(EXITED)?;
            if !envelope.is_reply {
                self.deferred.set(Some(Box::new(envelope)));
            } else if envelope.id == id {
                return match envelope.message {
                    Message::Failed(error) => Err(error),
                    _ => Ok(envelope),
                };
            }
        }
        Err(format!("The worker has not responded in {} s.", timeout.as_secs()))
    }

    /// Returns the request that arrived during a [`Self::call`], if any.
    pub(crate) fn take_deferred(&self) -> Option<Envelope> {
        self.deferred.take().map(|request| *request)
    }

    fn write(&self, envelope: &Envelope) -> io::Result<()> {
        self.channel.send_with(envelope, &envelope.fds)
    }

    /// Blocks until a message arrives. Returns `None` if the peer has closed the channel. A message whose
    /// descriptors exceed this process's limit arrives as [`Message::Failed`].
    pub(crate) fn read(&self) -> io::Result<Option<Envelope>> {
        match self.channel.receive_with() {
            Ok((envelope, Some(fds))) => Ok(Some(Envelope { fds, ..envelope })),
            Ok((envelope, None)) => {
                let error = format!("Process {} ran out of file descriptors.", std::process::id());
                Ok(Some(Envelope { message: Message::Failed(error), ..envelope }))
            }
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Blocks until the peer has started. Returns false if it has exited instead.
    pub(crate) fn await_ready(&self) -> bool {
        matches!(self.read(), Ok(Some(Envelope { message: Message::Ready, .. })))
    }
}

impl From<OwnedFd> for Control {
    fn from(socket: OwnedFd) -> Self {
        Self { channel: Channel::new(socket), deferred: Cell::new(None) }
    }
}

impl AsFd for Control {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.channel.as_fd()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn long_messages_arrive_and_close_is_detected() {
        let (one, other) = Control::pair().unwrap();
        let long = "x".repeat(64 << 10);
        one.send(Message::Ready, Vec::new()).unwrap();
        one.send(Message::Failed(long.clone()), Vec::new()).unwrap();
        drop(one);
        assert!(other.await_ready());
        assert!(matches!(other.read().unwrap().unwrap().message, Message::Failed(error) if error == long));
        assert!(other.read().unwrap().is_none());
        assert!(other.send(Message::Ready, Vec::new()).is_err());
    }

    #[test]
    fn a_call_skips_late_replies_and_defers_requests() {
        let (one, other) = Control::pair().unwrap();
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
}

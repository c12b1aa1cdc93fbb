//! Channel between the monitor and the worker. Each packet is one message, and either side sees EOF
//! when its peer exits.

use crate::sys;
use lb_core::admin::Level;
use nix::sys::socket::{
    AddressFamily, ControlMessage, MsgFlags, SockFlag, SockType, send, sendmsg, socketpair,
};
use std::io::{self, IoSlice};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};

/// One end of the `SOCK_SEQPACKET` socket pair between two processes.
#[derive(Debug)]
pub(crate) struct Channel(OwnedFd);

/// A message between the monitor and the worker.
#[derive(Debug)]
pub(crate) enum ChannelMessage {
    /// The worker has started accepting connections.
    Ready,
    /// Asks the worker to reload. The first field is a memfd with the contents of the configuration files.
    /// The second holds the newly bound sockets. The third is `true` for a hard reload, which closes
    /// existing sessions immediately.
    Reload(OwnedFd, Vec<OwnedFd>, bool),
    /// The worker has applied the reload.
    Reloaded,
    /// The worker has rejected the reload, with the reason.
    Refused(String),
    /// A message arrived without some of its file descriptors, for example because this process has reached
    /// its descriptor limit. `expects_reply` is set if the sender is waiting for a response.
    DescriptorsLost { expects_reply: bool },
    /// Hands a runtime API session over to the worker.
    Session(Session),
}

/// A runtime API session that started on the master socket.
#[derive(Debug)]
pub(crate) struct Session {
    pub(crate) socket: OwnedFd,
    /// Access level of the session.
    pub(crate) level: Level,
    /// Input already read from the runtime API client, which the worker must process first.
    pub(crate) buffered: Vec<u8>,
}

const READY: &[u8] = b"ready";
const RELOADED: &[u8] = b"reloaded";
const REFUSED: &[u8] = b"refused ";
/// A reload request may need several packets for its file descriptors. This marks every packet except the
/// last, which is [`GO`] or [`HARD`].
const PART: &[u8] = b"part";
const GO: &[u8] = b"go";
/// Final packet of a hard reload, which closes existing sessions immediately.
const HARD: &[u8] = b"hard";
/// Prefix of a packet that hands a runtime API session to the worker. One byte with the access level
/// follows, then the input already read from the client.
const SESSION: &[u8] = b"session ";

/// Maximum descriptors per packet; the kernel's limit is 253.
const MAX_FDS_PER_PACKET: usize = 200;
/// Maximum length of a reload error message, in bytes.
const MAX_REASON_BYTES: usize = 16 * 1024;
/// Maximum packet size, in bytes. Bounds error messages and a session's buffered input.
const MAX_PACKET_BYTES: usize = MAX_REASON_BYTES + 64;

impl Channel {
    /// Creates a connected pair of channels.
    ///
    /// # Errors
    /// Returns the error from `socketpair`.
    pub(crate) fn pair() -> io::Result<(Self, Self)> {
        let (one, other) =
            socketpair(AddressFamily::Unix, SockType::SeqPacket, None, SockFlag::SOCK_CLOEXEC)?;
        Ok((Self(one), Self(other)))
    }

    /// Reports that the worker accepts connections.
    ///
    /// # Errors
    /// Fails if the send fails, for example because the peer has exited.
    pub(crate) fn send_ready(&self) -> io::Result<()> {
        self.send(READY)
    }

    /// Sends the result of a reload.
    ///
    /// # Errors
    /// As for [`Self::send_ready`].
    pub(crate) fn send_reload_result(&self, outcome: &Result<(), String>) -> io::Result<()> {
        match outcome {
            Ok(()) => self.send(RELOADED),
            Err(why) => {
                let text = why.as_bytes();
                self.send(&[REFUSED, text.get(..MAX_REASON_BYTES).unwrap_or(text)].concat())
            }
        }
    }

    /// Hands a runtime API session over to the worker.
    ///
    /// # Errors
    /// As for [`Self::send_ready`], or if the buffered input does not fit in one packet.
    pub(crate) fn send_session(&self, session: Session) -> io::Result<()> {
        let level = match session.level {
            Level::User => b'u',
            Level::Operator => b'o',
            Level::Admin => b'a',
        };
        let packet = [SESSION, &[level], &session.buffered].concat();
        if packet.len() > MAX_PACKET_BYTES {
            return Err(io::ErrorKind::InvalidInput.into());
        }
        let fds = [session.socket.as_raw_fd()];
        let control = [ControlMessage::ScmRights(&fds)];
        sendmsg::<()>(self.0.as_raw_fd(), &[IoSlice::new(&packet)], &control, MsgFlags::MSG_NOSIGNAL, None)?;
        Ok(())
    }

    fn send(&self, packet: &[u8]) -> io::Result<()> {
        send(self.0.as_raw_fd(), packet, MsgFlags::MSG_NOSIGNAL)?;
        Ok(())
    }

    /// Sends a reload request to the worker. `bundle` is a memfd with the contents of the configuration
    /// files, and `sockets` are the listening sockets.
    ///
    /// # Errors
    /// As for [`Self::send_ready`].
    pub(crate) fn send_reload(&self, bundle: OwnedFd, sockets: Vec<OwnedFd>, hard: bool) -> io::Result<()> {
        let all: Vec<OwnedFd> = std::iter::once(bundle).chain(sockets).collect();
        let raw: Vec<_> = all.iter().map(AsRawFd::as_raw_fd).collect();
        let last = raw.len().div_ceil(MAX_FDS_PER_PACKET);
        for (number, fds) in raw.chunks(MAX_FDS_PER_PACKET).enumerate() {
            let word = match (number + 1 == last, hard) {
                (false, _) => PART,
                (true, false) => GO,
                (true, true) => HARD,
            };
            let control = [ControlMessage::ScmRights(fds)];
            let bytes = [IoSlice::new(word)];
            sendmsg::<()>(self.0.as_raw_fd(), &bytes, &control, MsgFlags::MSG_NOSIGNAL, None)?;
        }
        Ok(())
    }

    /// Blocks until a message arrives. Returns `None` if the peer has closed the channel.
    ///
    /// # Errors
    /// Fails on an I/O error or a malformed packet.
    pub(crate) fn receive(&self) -> io::Result<Option<ChannelMessage>> {
        let (mut fds, mut cut) = (Vec::new(), false);
        loop {
            let packet = self.packet(&mut fds, &mut cut)?;
            return match &*packet {
                b"" => Ok(None),
                PART => continue,
                READY => Ok(Some(ChannelMessage::Ready)),
                RELOADED => Ok(Some(ChannelMessage::Reloaded)),
                GO | HARD if cut => Ok(Some(ChannelMessage::DescriptorsLost { expects_reply: true })),
                other if cut && other.starts_with(SESSION) => {
                    Ok(Some(ChannelMessage::DescriptorsLost { expects_reply: false }))
                }
                word @ (GO | HARD) if !fds.is_empty() => {
                    let bundle = fds.remove(0);
                    Ok(Some(ChannelMessage::Reload(bundle, fds, word == HARD)))
                }
                other => match (other.strip_prefix(REFUSED), session(other, &mut fds)) {
                    (Some(why), _) => {
                        Ok(Some(ChannelMessage::Refused(String::from_utf8_lossy(why).into_owned())))
                    }
                    (None, Some(session)) => Ok(Some(ChannelMessage::Session(session))),
                    (None, None) => Err(io::ErrorKind::InvalidData.into()),
                },
            };
        }
    }

    /// Receives one packet and appends its file descriptors to `fds`. Sets `cut` if the kernel could not
    /// deliver all of them.
    fn packet(&self, fds: &mut Vec<OwnedFd>, cut: &mut bool) -> io::Result<Vec<u8>> {
        loop {
            match sys::receive(self.0.as_fd(), MAX_PACKET_BYTES, MAX_FDS_PER_PACKET) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
                Ok(received) => {
                    fds.extend(received.fds);
                    *cut |= received.fds_truncated;
                    return Ok(received.bytes);
                }
            }
        }
    }
}

fn session(packet: &[u8], fds: &mut Vec<OwnedFd>) -> Option<Session> {
    let (level, buffered) = packet.strip_prefix(SESSION)?.split_first()?;
    let level = match level {
        b'u' => Level::User,
        b'o' => Level::Operator,
        b'a' => Level::Admin,
        _ => return None,
    };
    Some(Session { socket: fds.pop()?, level, buffered: buffered.to_vec() })
}

impl AsFd for Channel {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn messages_arrive_and_close_is_detected() {
        let (one, other) = Channel::pair().unwrap();
        one.send_ready().unwrap();
        one.send_reload_result(&Err("why".into())).unwrap();
        drop(one);
        assert!(matches!(other.receive().unwrap(), Some(ChannelMessage::Ready)));
        assert!(matches!(other.receive().unwrap(), Some(ChannelMessage::Refused(why)) if why == "why"));
        assert!(other.receive().unwrap().is_none());
        assert!(other.send_ready().is_err());
    }

    #[test]
    fn sessions_arrive_with_their_buffered_input() {
        let (one, other) = Channel::pair().unwrap();
        let (near, far) = std::os::unix::net::UnixStream::pair().unwrap();
        let buffered = b"show info\nshow".to_vec();
        one.send_session(Session { socket: far.into(), level: Level::Operator, buffered: buffered.clone() })
            .unwrap();
        let Some(ChannelMessage::Session(session)) = other.receive().unwrap() else { panic!("no session") };
        assert_eq!((session.level, session.buffered), (Level::Operator, buffered));
        drop(session.socket);
        assert_eq!(std::io::Read::read(&mut &near, &mut [0; 8]).unwrap(), 0);
        let (_near, far) = std::os::unix::net::UnixStream::pair().unwrap();
        let long =
            Session { socket: far.into(), level: Level::Operator, buffered: vec![b'x'; MAX_PACKET_BYTES] };
        assert!(one.send_session(long).is_err(), "a message that would be truncated is rejected");
    }

    #[test]
    fn many_descriptors_arrive_in_order() {
        let (one, other) = Channel::pair().unwrap();
        let pipes: Vec<_> = (0..450).map(|_| std::io::pipe().unwrap().0).collect();
        let inode = |fd: &OwnedFd| nix::sys::stat::fstat(fd).unwrap().st_ino;
        let fds: Vec<OwnedFd> = pipes.into_iter().map(OwnedFd::from).collect();
        let expected: Vec<_> = fds.iter().map(inode).collect();
        let mut fds = fds.into_iter();
        let bundle = fds.next().unwrap();
        one.send_reload(bundle, fds.collect(), true).unwrap();
        let Some(ChannelMessage::Reload(bundle, sockets, true)) = other.receive().unwrap() else {
            panic!("no reload")
        };
        let found: Vec<_> = std::iter::once(&bundle).chain(&sockets).map(inode).collect();
        assert_eq!(found, expected);
    }
}

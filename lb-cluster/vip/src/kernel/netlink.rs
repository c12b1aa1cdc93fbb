//! Netlink sockets, and the encoding of messages and attributes.

use netlink_packet_core::{NLA_F_NESTED, NLMSG_ALIGNTO};
use nix::errno::Errno;
use nix::sys::socket::sockopt::{RcvBufForce, SndBufForce};
use nix::sys::socket::{
    AddressFamily, MsgFlags, NetlinkAddr, SockFlag, SockProtocol, SockType, bind, getsockname, recv, sendto,
    setsockopt, socket,
};
use socket2::{SockFilter, SockRef};
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};

/// Size of the receive buffer for one datagram, in bytes.
const MAX_DATAGRAM_SIZE: usize = 64 << 10;
/// Kernel receive buffer size of event sockets, in bytes.
const EVENT_BUFFER_SIZE: usize = 4 << 20;
/// Size above which a request may exceed the default send buffer, in bytes.
const LARGE_REQUEST_SIZE: usize = 200 << 10;
/// Size of `nlmsghdr`: length, type, flags, sequence number and port ID.
const HEADER_SIZE: usize = 16;
/// `NLMSG_ERROR`, the type of errors and acknowledgements.
const ERROR: u16 = 2;
/// `NLMSG_DONE`, the type of the last message of a dump.
const DONE: u16 = 3;
/// `NLM_F_DUMP_INTR`, the flag of a dump that may have skipped or repeated objects, because they changed meanwhile.
const DUMP_INTERRUPTED: u16 = 0x10;
/// Maximum number of times that an interrupted dump is started.
const MAX_DUMP_ATTEMPTS: usize = 10;

/// Non-blocking netlink socket.
#[derive(Debug)]
pub(super) struct Socket {
    fd: OwnedFd,
    buffer: Vec<u8>,
}

impl Socket {
    /// Opens a socket subscribed to the multicast groups in the mask `groups`.
    pub(super) fn open(protocol: SockProtocol, groups: u32) -> io::Result<Self> {
        let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
        let fd = socket(AddressFamily::Netlink, SockType::Raw, flags, protocol)?;
        if groups != 0 {
            // Enlarge the buffer: other processes can cause bursts of events, and after an overflow lb must
            // assume that the lost events affected its VIPs or rules.
            let _ = setsockopt(&fd, RcvBufForce, &EVENT_BUFFER_SIZE);
        }
        bind(fd.as_raw_fd(), &NetlinkAddr::new(0, groups))?;
        Ok(Self { fd, buffer: vec![0; MAX_DATAGRAM_SIZE] })
    }

    /// Returns the socket's port ID, which the kernel includes in the events that its requests
    /// cause.
    pub(super) fn port(&self) -> io::Result<u32> {
        Ok(getsockname::<NetlinkAddr>(self.fd.as_raw_fd())?.pid())
    }

    /// Attaches a socket filter that makes the kernel drop the events caused by requests from the netlink
    /// port ID `port`, so that a large update cannot overflow this socket.
    pub(super) fn ignore_events_from(&self, port: u32) -> io::Result<()> {
        const LOAD_WORD: u16 = 0x20;
        const EQUAL: u16 = 0x15;
        const RETURN: u16 = 0x06;
        const PORT_OFFSET: u32 = 12;
        SockRef::from(&self.fd).attach_filter(&[
            SockFilter::new(LOAD_WORD, 0, 0, PORT_OFFSET),
            // BPF loads are big-endian, but netlink headers are in host order.
            SockFilter::new(EQUAL, 0, 1, port.to_be()),
            SockFilter::new(RETURN, 0, 0, 0),
            SockFilter::new(RETURN, 0, 0, u32::MAX),
        ])
    }

    /// Sends a request and checks the acknowledgement. The kernel executes it synchronously.
    ///
    /// # Errors
    /// Returns the error reported by the kernel.
    pub(super) fn execute(&mut self, request: &[u8]) -> io::Result<()> {
        self.query(request, |_| ())
    }

    /// Sends a request and calls `on_message` for each response message.
    ///
    /// # Errors
    /// As for [`Self::execute`].
    pub(super) fn query(
        &mut self,
        request: &[u8],
        mut on_message: impl FnMut(&Message<'_>),
    ) -> io::Result<()> {
        self.send(request)?;

        let mut outcome = None;
        while outcome.is_none() {
            let has_datagram = self.read(|message| match message.error() {
                Some(0) => outcome = Some(Ok(())),
                Some(code) => outcome = Some(Err(io::Error::from_raw_os_error(-code))),
                None => on_message(message),
            })?;
            if !has_datagram {
                break;
            }
        }
        outcome.unwrap_or_else(|| Err(io::ErrorKind::TimedOut.into()))
    }

    /// Sends `count` requests at once, and returns the error or the parsed response of each, in order. Each request
    /// must have exactly one response, so it must not request an acknowledgement.
    ///
    /// # Errors
    /// Fails if a response is missing, for example because the receive buffer cannot hold them all.
    pub(super) fn query_each<T>(
        &mut self,
        requests: &[u8],
        count: usize,
        parse: impl Fn(&[u8]) -> T,
    ) -> io::Result<Vec<io::Result<T>>> {
        self.send(requests)?;

        let mut results = Vec::with_capacity(count);
        while results.len() < count {
            let has_datagram = self.read(|message| match message.error() {
                Some(code) => results.push(Err(io::Error::from_raw_os_error(-code))),
                None => results.push(Ok(parse(message.body))),
            })?;
            if !has_datagram {
                return Err(io::ErrorKind::TimedOut.into());
            }
        }
        Ok(results)
    }

    fn send(&mut self, request: &[u8]) -> io::Result<()> {
        // Discard responses left over from an earlier request that failed part-way.
        while self.read(|_| ())? {}
        if request.len() > LARGE_REQUEST_SIZE {
            // If the buffer stays too small, sending reports that.
            let _ = setsockopt(&self.fd, SndBufForce, &request.len());
        }
        sendto(self.fd.as_raw_fd(), request, &NetlinkAddr::new(0, 0), MsgFlags::empty())?;
        Ok(())
    }

    /// Sends a dump request, and returns what `parse` finds in each message. Repeats an interrupted dump.
    ///
    /// # Errors
    /// As for [`Self::dump`].
    pub(super) fn list<I: IntoIterator>(
        &mut self,
        request: &[u8],
        mut parse: impl FnMut(&Message<'_>) -> I,
    ) -> io::Result<Vec<I::Item>> {
        for _ in 0..MAX_DUMP_ATTEMPTS {
            let mut found = Vec::new();
            match self.dump(request, |message| found.extend(parse(message))) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                result => return result.map(|()| found),
            }
        }
        Err(io::Error::other("the kernel's list keeps changing while it is read"))
    }

    /// Sends a dump request and calls `on_message` for each returned message.
    ///
    /// # Errors
    /// As for [`Self::execute`], and `Interrupted` if the kernel has marked the dump as inconsistent. It never does so for
    /// sockets or tracked connections.
    pub(super) fn dump(
        &mut self,
        request: &[u8],
        mut on_message: impl FnMut(&Message<'_>),
    ) -> io::Result<()> {
        sendto(self.fd.as_raw_fd(), request, &NetlinkAddr::new(0, 0), MsgFlags::empty())?;
        let mut outcome = None;
        let mut is_interrupted = false;
        while outcome.is_none() {
            let has_datagram = self.read(|message| {
                is_interrupted |= message.flags() & DUMP_INTERRUPTED != 0;
                match (message.kind, message.error()) {
                    (DONE, _) if is_interrupted => outcome = Some(Err(io::ErrorKind::Interrupted.into())),
                    (DONE, _) => outcome = Some(Ok(())),
                    (_, Some(code)) => outcome = Some(Err(io::Error::from_raw_os_error(-code))),
                    _ => on_message(message),
                }
            })?;
            if !has_datagram {
                return Err(io::ErrorKind::TimedOut.into());
            }
        }
        outcome.unwrap_or(Ok(()))
    }

    /// Calls `on_message` for each message of the next datagram. Returns false if none is queued.
    ///
    /// # Errors
    /// Fails if `recv` fails, with `ENOBUFS` if messages were lost.
    pub(super) fn read(&mut self, mut on_message: impl FnMut(&Message<'_>)) -> io::Result<bool> {
        let length = loop {
            match recv(self.fd.as_raw_fd(), &mut self.buffer, MsgFlags::empty()) {
                Err(Errno::EINTR) => {}
                Err(Errno::EAGAIN) => return Ok(false),
                other => break other?,
            }
        };

        let mut rest = self.buffer.get(..length).unwrap_or_default();
        while let Some((message, after)) = Message::split(rest) {
            on_message(&message);
            rest = after;
        }
        Ok(true)
    }

    /// Calls `on_message` for all queued messages. Returns true if any may have been lost.
    pub(super) fn drain(&mut self, mut on_message: impl FnMut(&Message<'_>)) -> bool {
        let mut lost = false;
        loop {
            match self.read(&mut on_message) {
                // Yield, so that a flood of events cannot starve the Raft thread, which has the same real-time
                // priority.
                Ok(true) => std::thread::yield_now(),
                Ok(false) => return lost,
                Err(error) => {
                    lost = true;
                    if error.raw_os_error() != Some(Errno::ENOBUFS as i32) {
                        return lost;
                    }
                }
            }
        }
    }
}

impl AsFd for Socket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.fd.as_fd()
    }
}

/// Received netlink message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Message<'a> {
    pub(super) kind: u16,
    /// Port ID of the socket that caused the event.
    pub(super) port: u32,
    pub(super) body: &'a [u8],
    /// Complete message, including the header.
    pub(super) raw: &'a [u8],
}

impl<'a> Message<'a> {
    fn split(bytes: &'a [u8]) -> Option<(Self, &'a [u8])> {
        let length = usize::try_from(u32::from_ne_bytes(bytes.first_chunk().copied()?)).ok()?;
        let raw = bytes.get(..length)?;
        let message = Self {
            kind: u16::from_ne_bytes(raw.get(4..6)?.try_into().ok()?),
            port: u32::from_ne_bytes(raw.get(12..16)?.try_into().ok()?),
            body: raw.get(HEADER_SIZE..)?,
            raw,
        };
        Some((message, bytes.get(aligned(length)..).unwrap_or_default()))
    }

    fn flags(&self) -> u16 {
        self.raw.get(6..).and_then(<[u8]>::first_chunk).map_or(0, |flags| u16::from_ne_bytes(*flags))
    }

    /// Returns the code of an `NLMSG_ERROR` message, which is 0 for an acknowledgement.
    fn error(&self) -> Option<i32> {
        (self.kind == ERROR).then(|| self.body.first_chunk().map_or(0, |code| i32::from_ne_bytes(*code)))
    }
}

/// Iterates over the type and value of each attribute in `bytes`.
pub(super) fn attributes(mut bytes: &[u8]) -> impl Iterator<Item = (u16, &[u8])> {
    std::iter::from_fn(move || {
        let length = usize::from(u16::from_ne_bytes(bytes.first_chunk().copied()?));
        let kind = u16::from_ne_bytes(bytes.get(2..4)?.try_into().ok()?);
        let value = bytes.get(4..length)?;
        bytes = bytes.get(aligned(length)..).unwrap_or_default();
        Some((kind & !NLA_F_NESTED, value))
    })
}

const fn aligned(length: usize) -> usize {
    length.next_multiple_of(NLMSG_ALIGNTO as usize)
}

/// Buffer for building netlink messages and attributes.
#[derive(Debug, Default)]
pub(super) struct MessageBuffer(pub(super) Vec<u8>);

impl MessageBuffer {
    /// Appends an attribute with a raw value.
    pub(super) fn put(&mut self, kind: u16, value: &[u8]) -> &mut Self {
        self.attribute(kind, |bytes| bytes.0.extend_from_slice(value))
    }

    /// Appends a big-endian `u32` attribute, as nfnetlink expects.
    pub(super) fn number(&mut self, kind: u16, number: u32) -> &mut Self {
        self.put(kind, &number.to_be_bytes())
    }

    /// Appends a NUL-terminated string attribute.
    pub(super) fn text(&mut self, kind: u16, text: &str) -> &mut Self {
        self.attribute(kind, |bytes| {
            bytes.0.extend_from_slice(text.as_bytes());
            bytes.0.push(0);
        })
    }

    /// Appends a nested attribute whose content `fill` writes.
    pub(super) fn nest(&mut self, kind: u16, fill: impl FnOnce(&mut Self)) -> &mut Self {
        self.attribute(kind | NLA_F_NESTED, fill)
    }

    fn attribute(&mut self, kind: u16, fill: impl FnOnce(&mut Self)) -> &mut Self {
        let start = self.0.len();
        self.0.extend_from_slice(&[0; 2]);
        self.0.extend_from_slice(&kind.to_ne_bytes());
        fill(self);
        // Cannot overflow: this crate's attributes are far smaller than 64 KiB.
        let length = u16::try_from(self.0.len() - start).unwrap_or(u16::MAX);
        if let Some(field) = self.0.get_mut(start..start + 2) {
            field.copy_from_slice(&length.to_ne_bytes());
        }
        self.0.resize(aligned(self.0.len()), 0);
        self
    }

    /// Sets the address family, the first byte of the body, of every message from the offset `start` on.
    pub(super) fn set_families(&mut self, mut start: usize, family: u8) {
        while let Some((message, _)) = self.0.get(start..).and_then(Message::split) {
            let length = aligned(message.raw.len());
            if let Some(field) = self.0.get_mut(start + HEADER_SIZE) {
                *field = family;
            }
            start += length;
        }
    }

    /// Appends a message whose body `fill` writes.
    pub(super) fn message(&mut self, kind: u16, flags: u16, fill: impl FnOnce(&mut Self)) -> &mut Self {
        let start = self.0.len();
        self.0.extend_from_slice(&[0; 4]);
        self.0.extend_from_slice(&kind.to_ne_bytes());
        self.0.extend_from_slice(&flags.to_ne_bytes());
        self.0.extend_from_slice(&[0; 8]);
        fill(self);
        let length = u32::try_from(self.0.len() - start).unwrap_or(u32::MAX);
        if let Some(field) = self.0.get_mut(start..start + 4) {
            field.copy_from_slice(&length.to_ne_bytes());
        }
        self
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn messages_round_trip() {
        let mut bytes = MessageBuffer::default();
        bytes.message(7, 1, |body| {
            body.text(1, "lb").nest(2, |inner| {
                inner.number(3, 5);
            });
        });
        bytes.message(8, 1, |_| ());
        let (first, rest) = Message::split(&bytes.0).unwrap();
        let found: Vec<_> = attributes(first.body).collect();
        assert_eq!(first.flags(), 1);
        assert_eq!(found[0], (1, &b"lb\0"[..]));
        assert_eq!(found[1].0, 2);
        assert_eq!(attributes(found[1].1).collect::<Vec<_>>(), [(3, &[0, 0, 0, 5][..])]);
        let (second, rest) = Message::split(rest).unwrap();
        assert_eq!((second.kind, second.body, rest), (8, &[][..], &[][..]));
    }

    #[test]
    fn truncated_messages_are_rejected() {
        let mut bytes = MessageBuffer::default();
        bytes.message(7, 1, |body| {
            body.number(1, 1);
        });
        for length in 0..bytes.0.len() {
            assert_eq!(Message::split(&bytes.0[..length]), None);
        }
        assert_eq!(attributes(&[9, 0, 1, 0, 1]).count(), 0);
    }
}

//! Finds a routing daemon's BGP sockets through `sock_diag(7)`. Needs no privileges.

use super::netlink::{MessageBuffer, Socket};
use nix::sys::socket::SockProtocol;
use std::io;

const BGP_PORT: u16 = 179;
/// `SOCK_DIAG_BY_FAMILY`.
const BY_FAMILY: u16 = 20;
/// `NLM_F_REQUEST | NLM_F_DUMP`.
const DUMP: u16 = 1 | 0x300;
/// `NLM_F_REQUEST | NLM_F_ACK`.
const LOOKUP: u16 = 1 | 4;
const TCP: u8 = 6;
/// `AF_INET` and `AF_INET6`.
const FAMILIES: [u8; 2] = [2, 10];
const ESTABLISHED: u8 = 1;
const LISTEN: u8 = 10;

/// A socket's address family and `inet_diag_sockid`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SocketId(u8, [u8; 48]);

pub(crate) struct BgpSockets(Socket);

impl BgpSockets {
    pub(crate) fn open() -> io::Result<Self> {
        Socket::open(SockProtocol::NetlinkSockDiag, 0).map(Self)
    }

    /// Returns whether a program listens on the BGP port.
    pub(crate) fn has_listener(&mut self) -> bool {
        self.find(LISTEN, BGP_PORT, 0).is_some()
    }

    /// Returns an established connection from or to the BGP port. The kernel scans all TCP connections.
    pub(crate) fn find_session(&mut self) -> Option<SocketId> {
        self.find(ESTABLISHED, 0, BGP_PORT).or_else(|| self.find(ESTABLISHED, BGP_PORT, 0))
    }

    /// Returns whether `session` is still established, in constant time.
    pub(crate) fn is_established(&mut self, session: SocketId) -> bool {
        let mut state = None;
        // The second byte of an `inet_diag_msg` is the TCP state.
        let result = self
            .0
            .query(&request(LOOKUP, ESTABLISHED, session), |message| state = message.body.get(1).copied());
        result.is_ok() && state == Some(ESTABLISHED)
    }

    /// Returns a socket in `state`. A port of zero matches any.
    fn find(&mut self, state: u8, local_port: u16, remote_port: u16) -> Option<SocketId> {
        let mut pattern = [0; 48];
        pattern[..2].copy_from_slice(&local_port.to_be_bytes());
        pattern[2..4].copy_from_slice(&remote_port.to_be_bytes());

        for family in FAMILIES {
            let mut found: Option<[u8; 48]> = None;
            let request = request(DUMP, state, SocketId(family, pattern));
            // The ID follows the first four bytes of an `inet_diag_msg`.
            let result = self
                .0
                .dump(&request, |message| found = message.body.get(4..52).and_then(|id| id.try_into().ok()));
            if result.is_ok()
                && let Some(id) = found
            {
                return Some(SocketId(family, id));
            }
        }
        None
    }
}

/// Builds an `inet_diag_req_v2`.
fn request(flags: u16, state: u8, SocketId(family, id): SocketId) -> Vec<u8> {
    let mut request = MessageBuffer::default();
    request.message(BY_FAMILY, flags, |body| {
        body.0.extend_from_slice(&[family, TCP, 0, 0]);
        body.0.extend_from_slice(&(1u32 << state).to_ne_bytes());
        body.0.extend_from_slice(&id);
    });
    request.0
}

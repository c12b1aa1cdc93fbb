//! Lists local TCP connections through `sock_diag(7)`. Needs no privileges.

use super::netlink::{MessageBuffer, Socket};
use super::nftables::octets;
use super::relay::Connection;
use super::stranded::interface_to;
use nix::sys::socket::SockProtocol;
use std::collections::HashSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

/// `SOCK_DIAG_BY_FAMILY`, the type of both the request and its responses.
const BY_FAMILY: u16 = 20;
/// `NLM_F_REQUEST`.
const REQUEST: u16 = 1;
/// `NLM_F_REQUEST | NLM_F_DUMP`.
const DUMP: u16 = REQUEST | 0x300;
/// Maximum number of connections that are queried at once. Their responses must fit in the default receive buffer.
const MAX_QUERIES_PER_BATCH: usize = 32;
const TCP: u8 = 6;
const AF_INET: u8 = 2;
const AF_INET6: u8 = 10;
/// Mask of the TCP states that exchange packets: all except `LISTEN`, `CLOSE`, `TIME_WAIT` and
/// `SYN_SENT`.
const STATES: u32 = 1 << 1 | 1 << 3 | 1 << 4 | 1 << 5 | 1 << 8 | 1 << 9 | 1 << 11 | 1 << 12;
/// `FIN_WAIT1`, `LAST_ACK` and `CLOSING`, in which the local FIN is unacknowledged.
const CLOSING_STATES: [u8; 3] = [4, 9, 11];
/// Positions of `idiag_wqueue` and `idiag_inode` in `inet_diag_msg`, whose second byte is the TCP state. The inode is 0
/// if no process has a descriptor for the socket.
const SEND_QUEUE: std::ops::Range<usize> = 60..64;
const INODE: std::ops::Range<usize> = 68..72;

/// Lists up to `limit` active TCP connections to the local addresses `to`.
///
/// # Errors
/// Fails if the netlink request fails.
pub fn connections(to: &[IpAddr], limit: usize) -> io::Result<Vec<Connection>> {
    list(to, limit, |_| true)
}

/// Like [`connections`], without closed sockets that have only their FIN left to send. After a crash, such sockets
/// linger because the VIP packet filter blocks the FIN, while their clients may reuse the ports with the next holder.
pub(super) fn unfinished_connections(to: &[IpAddr], limit: usize) -> io::Result<Vec<Connection>> {
    list(to, limit, |body| {
        let is_finished = body.get(1).is_some_and(|state| CLOSING_STATES.contains(state))
            && body.get(INODE).is_some_and(|inode| inode == [0; 4])
            && body.get(SEND_QUEUE).is_some_and(|length| length == 1_u32.to_ne_bytes());
        !is_finished
    })
}

/// Lists up to `limit` connections to `to` that no process has a descriptor for, and whose clients wait: those in an
/// accept queue, and closed ones with data left to send.
pub fn unowned_connections(to: &[IpAddr], limit: usize) -> io::Result<Vec<Connection>> {
    const FIN_WAIT2: u8 = 5;
    list(to, limit, |body| {
        body.get(INODE).is_some_and(|inode| inode == [0; 4]) && body.get(1) != Some(&FIN_WAIT2)
    })
}

/// Lists up to `limit` active connections to `to` whose raw `inet_diag_msg` satisfies `predicate`.
fn list(to: &[IpAddr], limit: usize, predicate: fn(&[u8]) -> bool) -> io::Result<Vec<Connection>> {
    let mut found = Vec::new();
    visit(to, |connection, body| {
        if found.len() < limit && predicate(body) {
            found.push(connection);
        }
    })?;
    Ok(found)
}

/// Returns whether a connection to the local addresses `to` has data that the client has not
/// acknowledged. The kernel keeps sending it after the application has closed the socket.
pub fn has_unacknowledged_data(to: &[IpAddr]) -> io::Result<bool> {
    let mut found = false;
    visit(to, |_, body| found |= body.get(SEND_QUEUE).is_some_and(|length| length != [0; 4]))?;
    Ok(found)
}

/// Queries single connections. Unlike a listing, that takes the same time for any number of sockets.
pub struct SendQueues {
    sockets: Socket,
    routes: Socket,
}

impl SendQueues {
    pub fn open() -> io::Result<Self> {
        Ok(Self {
            sockets: Socket::open(SockProtocol::NetlinkSockDiag, 0)?,
            routes: Socket::open(SockProtocol::NetlinkRoute, 0)?,
        })
    }

    /// Returns, for each of the `connections`, the number of bytes that the client has not acknowledged, counting a
    /// FIN as one, or `None` if the connection is not active.
    pub fn lengths(&mut self, connections: &[Connection]) -> Vec<Option<u32>> {
        let mut lengths = Vec::with_capacity(connections.len());
        for batch in connections.chunks(MAX_QUERIES_PER_BATCH) {
            let mut results = self.query(batch, 0).unwrap_or_default().into_iter();
            for connection in batch {
                match results.next() {
                    Some(Ok(length)) => lengths.push(length),
                    _ => lengths.push(self.length_on_interface(*connection)),
                }
            }
        }
        lengths
    }

    /// Repeats a query that has found neither the connection nor a listener, with the interface that leads to the
    /// client. The kernel skips sockets that are bound to an interface unless the query names that interface.
    fn length_on_interface(&mut self, connection: Connection) -> Option<u32> {
        let interface =
            interface_to(&mut self.routes, connection.client.ip(), Some(connection.address.ip()))?;
        self.query(&[connection], interface).ok()?.pop()?.ok()?
    }

    fn query(
        &mut self,
        connections: &[Connection],
        interface: u32,
    ) -> io::Result<Vec<io::Result<Option<u32>>>> {
        const ANY_COOKIE: [u8; 8] = [0xff; 8];
        let mut requests = MessageBuffer::default();
        for &Connection { client, address } in connections {
            let family = if address.is_ipv4() { AF_INET } else { AF_INET6 };
            requests.message(BY_FAMILY, REQUEST, |body| {
                body.0.extend_from_slice(&[family, TCP, 0, 0]);
                body.0.extend_from_slice(&STATES.to_ne_bytes());
                body.0.extend_from_slice(&address.port().to_be_bytes());
                body.0.extend_from_slice(&client.port().to_be_bytes());
                for end in [address, client] {
                    let mut padded = octets(end.ip());
                    padded.resize(16, 0);
                    body.0.extend_from_slice(&padded);
                }
                body.0.extend_from_slice(&interface.to_ne_bytes());
                body.0.extend_from_slice(&ANY_COOKIE);
            });
        }
        self.sockets.query_each(&requests.0, connections.len(), parse_send_queue)
    }
}

/// Returns the length of the send queue in an `inet_diag_msg`, if that describes an active connection.
fn parse_send_queue(body: &[u8]) -> Option<u32> {
    let state = 1_u32.checked_shl(u32::from(*body.get(1)?))?;
    if state & STATES == 0 {
        return None;
    }
    Some(u32::from_ne_bytes(*body.get(SEND_QUEUE)?.first_chunk()?))
}

/// Calls `visitor` for each active TCP connection to one of the local addresses `to`. The second argument is
/// the connection's raw `inet_diag_msg`.
fn visit(to: &[IpAddr], mut visitor: impl FnMut(Connection, &[u8])) -> io::Result<()> {
    let to: HashSet<IpAddr> = to.iter().copied().collect();
    let mut socket = Socket::open(SockProtocol::NetlinkSockDiag, 0)?;
    for family in [AF_INET, AF_INET6] {
        let mut request = MessageBuffer::default();
        request.message(BY_FAMILY, DUMP, |body| {
            body.0.extend_from_slice(&[family, TCP, 0, 0]);
            body.0.extend_from_slice(&STATES.to_ne_bytes());
            // An all-zero socket ID matches any address, port, interface and cookie.
            body.0.extend_from_slice(&[0; 48]);
        });
        socket.dump(&request.0, |message| {
            if message.kind == BY_FAMILY
                && let Some(connection) = parse_connection(message.body)
                && to.contains(&connection.address.ip())
            {
                visitor(connection, message.body);
            }
        })?;
    }
    Ok(())
}

/// Parses an `inet_diag_msg`: family, state, timer and retransmissions, followed by both endpoints.
fn parse_connection(body: &[u8]) -> Option<Connection> {
    let port = |at: usize| Some(u16::from_be_bytes(body.get(at..at + 2)?.try_into().ok()?));
    let ip = |at: usize| -> Option<IpAddr> {
        if body.first() == Some(&AF_INET) {
            let octets: [u8; 4] = body.get(at..at + 4)?.try_into().ok()?;
            return Some(Ipv4Addr::from(octets).into());
        }
        let octets: [u8; 16] = body.get(at..at + 16)?.try_into().ok()?;
        Some(IpAddr::from(Ipv6Addr::from(octets)).to_canonical())
    };
    let address = SocketAddr::new(ip(8)?, port(4)?);
    Some(Connection { client: SocketAddr::new(ip(24)?, port(6)?), address })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use lb_harness::host::Need;
    use lb_harness::skip;
    use std::io::Write;
    use std::net::{TcpListener, TcpStream};

    #[test]
    fn open_connections_are_listed_for_both_families() {
        assert_connections_are_listed("127.0.0.1:0", &["127.0.0.1"]);
        if skip::unless(&[Need::Ipv6]) {
            assert_connections_are_listed("[::]:0", &["127.0.0.1", "::1"]);
        }
    }

    #[test]
    fn a_closed_socket_reports_its_unsent_data() {
        assert_unsent_data_is_found("127.0.0.1:0", "127.0.0.1");
        if skip::unless(&[Need::Ipv6]) {
            assert_unsent_data_is_found("[::]:0", "127.0.0.1");
            assert_unsent_data_is_found("[::1]:0", "::1");
        }
    }

    fn assert_unsent_data_is_found(bind: &str, destination: &str) {
        let listener = TcpListener::bind(bind).unwrap();
        let client = TcpStream::connect((destination, listener.local_addr().unwrap().port())).unwrap();
        socket2::SockRef::from(&client).set_recv_buffer_size(32 << 10).unwrap();
        let connection =
            Connection { client: client.local_addr().unwrap(), address: client.peer_addr().unwrap() };
        let (mut server, _) = listener.accept().unwrap();
        let mut queues = SendQueues::open().unwrap();
        // The queries span several batches, and those that fail must not shift the results of the others.
        let unknown = Connection { address: SocketAddr::new(connection.address.ip(), 0), ..connection };
        let lengths = queues.lengths(&[unknown, connection].repeat(MAX_QUERIES_PER_BATCH));
        assert_eq!(lengths, [None, Some(0)].repeat(MAX_QUERIES_PER_BATCH));

        server.set_nonblocking(true).unwrap();
        while server.write(&[0; 16 << 10]).is_ok() {}
        drop(server);
        assert!(queues.lengths(&[connection])[0] > Some(1));

        drop(client);
        lb_harness::wait::until("the reset", || queues.lengths(&[connection]) == [None]);
    }

    fn assert_connections_are_listed(bind: &str, destinations: &[&str]) {
        let listener = TcpListener::bind(bind).unwrap();
        let port = listener.local_addr().unwrap().port();
        let clients: Vec<_> =
            destinations.iter().map(|&ip| TcpStream::connect((ip, port)).unwrap()).collect();
        for client in &clients {
            let address = client.peer_addr().unwrap();
            let client = client.local_addr().unwrap();
            let listed = connections(&[address.ip()], usize::MAX).unwrap();
            assert!(listed.contains(&Connection { client, address }), "{listed:?}");
        }
        assert_eq!(connections(&["127.9.9.9".parse().unwrap()], usize::MAX).unwrap(), []);
        assert_eq!(connections(&["127.0.0.1".parse().unwrap()], 1).unwrap().len(), 1);
    }
}

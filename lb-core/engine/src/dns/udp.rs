//! UDP sockets for DNS queries.

use super::query::Response;
use socket2::SockRef;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::UdpSocket;
use tokio::sync::mpsc;

/// Opens a UDP socket connected to one name server, so that it receives only that server's
/// datagrams.
pub(super) fn open(address: SocketAddr) -> io::Result<UdpSocket> {
    let any: IpAddr =
        if address.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = std::net::UdpSocket::bind((any, 0))?;
    socket.connect(address)?;
    socket.set_nonblocking(true)?;
    UdpSocket::from_std(socket)
}

/// Forwards datagrams of up to `size` bytes to `sender`, tagged with the name server's `index`.
pub(super) async fn listen(
    socket: Arc<UdpSocket>,
    index: usize,
    size: usize,
    sender: mpsc::Sender<Response>,
) {
    let mut buffer = vec![0; size];
    loop {
        match socket.recv(&mut buffer).await {
            Ok(length) => {
                let bytes = buffer.get(..length).unwrap_or_default().to_vec();
                if sender.send(Response { index, bytes, is_datagram: true }).await.is_err() {
                    return;
                }
            }
            // Ignore ICMP port unreachable and keep receiving, because the name server may start later.
            Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {}
            Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
        }
    }
}

/// Sends a datagram. Retries once, because the socket may report an error left over from an earlier send.
///
/// Writes to the socket directly. Tokio's `try_send` fails on a socket that has not been polled yet, which
/// would lose the first query.
pub(super) fn send(socket: &UdpSocket, bytes: &[u8]) -> bool {
    let socket = SockRef::from(socket);
    socket.send(bytes).or_else(|_| socket.send(bytes)).is_ok()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[tokio::test]
    async fn first_query_is_sent_immediately() {
        let server = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
        let socket = open(server.local_addr().unwrap()).unwrap();
        assert!(send(&socket, b"question"));
        let mut received = [0; 9];
        assert_eq!(server.recv(&mut received).unwrap(), 8);
    }
}

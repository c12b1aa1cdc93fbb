//! The socket of a health check over UDP (`option udp-check`).

use lb_wire::connect::{ConnectError, Route, classify, dial_datagram};
use lb_wire::net::{Buffer, Deadline, Fail};
use nix::sys::socket::{setsockopt, sockopt};
use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use tokio::net::UdpSocket;

pub(super) struct UdpCheck {
    socket: UdpSocket,
    has_sent: bool,
}

impl UdpCheck {
    pub(super) fn open(route: &Route<'_>) -> Result<Self, ConnectError> {
        let socket = dial_datagram(route).map_err(classify)?;
        // Report every ICMP error, including "host unreachable". Only the option of the socket's family succeeds.
        let _ = setsockopt(&socket, sockopt::Ipv4RecvErr, &true);
        let _ = setsockopt(&socket, sockopt::Ipv6RecvErr, &true);
        Ok(Self { socket: UdpSocket::from_std(socket.into()).map_err(classify)?, has_sent: false })
    }

    pub(super) async fn send(&mut self, bytes: &[u8]) -> Result<(), Fail> {
        self.has_sent = true;
        self.socket.send(bytes).await?;
        Ok(())
    }

    /// Appends one datagram to `input`.
    pub(super) async fn receive(&self, input: &mut Buffer, deadline: &mut Deadline) -> Result<(), Fail> {
        let length = {
            let mut received = pin!(self.socket.recv(input.space()));
            poll_fn(|cx| match received.as_mut().poll(cx) {
                Poll::Ready(result) => Poll::Ready(result.map_err(Fail::Io)),
                Poll::Pending if deadline.poll(cx) => Poll::Ready(Err(Fail::Timeout)),
                Poll::Pending => Poll::Pending,
            })
            .await?
        };
        input.advance(length);
        Ok(())
    }

    /// Ends a check that expects no response: only an ICMP error before `deadline` fails it. Sends an empty datagram
    /// if the rules have sent none.
    pub(super) async fn probe(&mut self, deadline: &mut Deadline) -> Result<(), ConnectError> {
        let result = async {
            if !self.has_sent {
                self.send(b"").await?;
            }
            self.receive(&mut Buffer::new(1), deadline).await
        };
        match result.await {
            Ok(()) | Err(Fail::Timeout) => Ok(()),
            Err(Fail::Io(error)) => Err(classify(error)),
        }
    }
}

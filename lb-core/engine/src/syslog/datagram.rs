//! Receives syslog messages on a UDP or Unix datagram socket (`dgram-bind`).

use lb_proxy::model::plan::current;
use lb_proxy::model::proxy::Listener;
use lb_wire::lease::ListenLease;
use lb_wire::thread::{Phase, is_superseded, phase, watch_phase};
use socket2::Socket;
use std::future::poll_fn;
use std::io;
use std::net::IpAddr;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::task::{Context, Poll};
use tokio::io::ReadBuf;
use tokio::net::{UdpSocket, UnixDatagram};

/// Maximum number of messages forwarded before the task yields to the other tasks of its thread.
const MAX_BATCH: usize = 64;

/// Maximum number of queued messages that are still forwarded when the socket is about to close.
const MAX_FINAL_MESSAGES: usize = 4096;

enum Receiver {
    Udp(UdpSocket),
    Unix(UnixDatagram),
}

impl Receiver {
    /// Receives one datagram and returns its sender.
    fn poll_receive(
        &self,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<Option<IpAddr>>> {
        match self {
            Self::Udp(socket) => socket.poll_recv_from(cx, buffer).map_ok(|sender| Some(sender.ip())),
            Self::Unix(socket) => socket.poll_recv(cx, buffer).map_ok(|()| None),
        }
    }
}

/// Starts the task that reads `socket`.
///
/// # Errors
/// Fails if the socket cannot be registered with the event loop.
pub(super) fn spawn(listener: Arc<Listener>, socket: Socket) -> io::Result<()> {
    let receiver = if socket.local_addr()?.is_unix() {
        Receiver::Unix(UnixDatagram::from_std(OwnedFd::from(socket).into())?)
    } else {
        Receiver::Udp(UdpSocket::from_std(socket.into())?)
    };
    tokio::spawn(run(listener, receiver));
    Ok(())
}

async fn run(mut listener: Arc<Listener>, receiver: Receiver) {
    // Register this task to be woken when the thread pauses, resumes or stops.
    let _phase_watch = poll_fn(|cx| Poll::Ready(watch_phase(cx.waker()))).await;
    // A longer datagram is truncated.
    let mut storage = vec![0; current::plan().map_or(16_384, |plan| plan.bufsize)];
    let mut final_messages = 0;

    poll_fn(|cx| {
        let Some(frontend) = Listener::current(&mut listener) else { return Poll::Ready(()) };
        let is_closing = listener.is_retired()
            || is_superseded()
            || (phase() >= Phase::Draining && !listener.outlasts_draining());
        for _ in 0..MAX_BATCH {
            let mut buffer = ReadBuf::new(&mut storage);
            match receiver.poll_receive(cx, &mut buffer) {
                Poll::Ready(Ok(sender)) if listener.permit.as_ref().is_none_or(ListenLease::is_granted) => {
                    super::forward(&frontend, buffer.filled(), sender);
                }
                // Drop a datagram for a VIP that this node does not hold. An error affects only one datagram.
                Poll::Ready(_) => {}
                Poll::Pending if is_closing => return Poll::Ready(()),
                Poll::Pending => return Poll::Pending,
            }
        }

        if is_closing {
            final_messages += MAX_BATCH;
        }
        if final_messages >= MAX_FINAL_MESSAGES {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

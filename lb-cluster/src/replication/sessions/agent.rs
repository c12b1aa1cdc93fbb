//! The client of the privileged session agent.
//!
//! Reading and rebuilding TCP sockets with `TCP_REPAIR` needs privileges that the worker lacks, so it sends those
//! requests to the agent, with the sockets' descriptors. Many can be outstanding, and each reply has its request's ID.
//! A *recovery* is the request to rebuild the sockets of another node's session, which can take seconds.

use lb_vip::kernel::sessions::wire::{Received, Reply, Request, Tagged, detach};
use lb_wire::channel::Channel;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::io;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use tokio::io::Interest;
use tokio::net::UnixDatagram;
use tokio::sync::oneshot;

pub(super) type Response = (Reply, Vec<OwnedFd>);

pub(super) struct Agent {
    /// A `SOCK_SEQPACKET` socket, of which tokio only tracks the readiness.
    socket: UnixDatagram,
    /// Keeps the requests in order. Descriptors are duplicated under this lock, so queued requests use up none.
    send_lock: tokio::sync::Mutex<()>,
    /// The callers that wait for a reply, by request ID.
    waiting: Mutex<HashMap<u64, oneshot::Sender<Response>>>,
    next_id: AtomicU64,
}

fn channel(socket: &UnixDatagram) -> Channel<Tagged<Request>, Tagged<Reply>, &UnixDatagram> {
    Channel::new(socket)
}

impl Agent {
    pub(super) fn new(socket: OwnedFd) -> io::Result<Self> {
        socket2::SockRef::from(&socket).set_nonblocking(true)?;
        Ok(Self {
            socket: UnixDatagram::from_std(socket.into())?,
            send_lock: tokio::sync::Mutex::default(),
            waiting: Mutex::default(),
            next_id: 0.into(),
        })
    }

    pub(super) fn new_id(&self) -> u64 {
        self.next_id.fetch_add(1, Relaxed)
    }

    async fn send(&self, message: Tagged<Request>, fds: &[BorrowedFd<'_>]) -> io::Result<()> {
        let _guard = self.send_lock.lock().await;
        let fds: Vec<_> = fds.iter().map(BorrowedFd::try_clone_to_owned).collect::<Result<_, _>>()?;
        self.socket.async_io(Interest::WRITABLE, || channel(&self.socket).send_with(&message, &fds)).await
    }

    /// Sends a request without waiting for its reply. Each `id` can have one request at a time.
    pub(super) async fn submit(
        &self,
        id: u64,
        request: Request,
        fds: &[BorrowedFd<'_>],
    ) -> oneshot::Receiver<Response> {
        let (sender, response) = oneshot::channel();
        self.waiting.lock().insert(id, sender);
        if let Err(error) = self.send(Tagged(id, request), fds).await {
            self.complete(id, (Reply::Failed(error.to_string()), Vec::new()));
        }
        response
    }

    pub(super) async fn call(&self, id: u64, request: Request, fds: &[BorrowedFd<'_>]) -> Response {
        let response = self.submit(id, request, fds).await;
        response.await.unwrap_or_else(|error| (Reply::Failed(error.to_string()), Vec::new()))
    }

    /// Cancels the recovery `id` if possible, and returns the bytes that it has received from the client and the
    /// server. The task that waits for the recovery then gets [`Reply::Done`].
    pub(super) async fn abandon(&self, id: u64) -> Option<[Received; 2]> {
        if !self.waiting.lock().contains_key(&id) {
            return None;
        }
        let (Reply::Done, mut fds) = self.call(self.new_id(), Request::AbandonRecovery(id), &[]).await else {
            return None;
        };

        let received: Option<[Received; 2]> = fds.pop().and_then(|attachment| detach(attachment).ok());
        let reply = if received.is_some() { Reply::Done } else { Reply::Lost { had_ended: false } };
        self.complete(id, (reply, Vec::new()));
        received
    }

    /// Makes the agent drop all that it has of the session `id`. This request has no reply.
    pub(super) async fn release(&self, id: u64) {
        self.waiting.lock().remove(&id);
        // An agent that has stopped has released everything.
        let _ = self.send(Tagged(id, Request::ForgetSession), &[]).await;
    }

    /// Passes each reply to its caller, until the channel fails.
    pub(super) async fn dispatch_replies(&self) -> io::Error {
        loop {
            match self.socket.async_io(Interest::READABLE, || channel(&self.socket).receive_with()).await {
                Ok((Tagged(id, reply), fds)) => self.complete(id, (reply, fds.unwrap_or_default())),
                Err(error) => return error,
            }
        }
    }

    fn complete(&self, id: u64, response: Response) {
        if let Some(caller) = self.waiting.lock().remove(&id) {
            // The caller may have been cancelled.
            let _ = caller.send(response);
        }
    }
}

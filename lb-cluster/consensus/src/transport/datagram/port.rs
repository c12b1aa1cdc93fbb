//! The UDP socket, and the endpoints through which a node's Raft instances share it.
//!
//! A node runs one Raft instance per VIP group, but has only one cluster port. [`Port`] passes each datagram to every
//! [`Endpoint`], and an endpoint ignores those that belong to none of its sessions.

use super::client::Call;
use super::packet::{Kind, MAX_SIZE, Sealed};
use super::server::{Admission, Server};
use super::{Client, Grant, Reply, Request, RunId, RunSecret};
use crate::runtime::{sleep, timeout};
use crate::state::Member;
use crate::transport::Roster;
use parking_lot::{Mutex, MutexGuard};
use socket2::SockRef;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::net::UdpSocket;
use tokio::sync::mpsc;

/// Number of messages that can wait for an endpoint's handler. Further ones are dropped.
const QUEUE_CAPACITY: usize = 64;
const RECEIVE_RETRY_DELAY: Duration = Duration::from_millis(10);

/// Message for the handler of an [`Endpoint`].
pub(crate) enum Received {
    Request(Request),
    /// The peer process with this ID has died, and its machine serves no VIP.
    Farewell(RunId),
}

/// Shared handle to a node's UDP port. Unless `serve` is running, datagrams are discarded.
#[derive(Clone, Default)]
pub struct Port {
    socket: Arc<Mutex<Weak<UdpSocket>>>,
    endpoints: Arc<Mutex<Vec<Weak<Endpoint>>>>,
}

impl Port {
    /// Receives datagrams until the future is dropped, which closes the socket.
    pub(crate) async fn serve(self, socket: UdpSocket) {
        let socket = Arc::new(socket);
        *self.socket.lock() = Arc::downgrade(&socket);
        let mut buffer = [0; MAX_SIZE];
        loop {
            match socket.recv_from(&mut buffer).await {
                Ok((size, _)) => self.dispatch(&buffer[..size]),
                Err(_) => sleep(RECEIVE_RETRY_DELAY).await,
            }
        }
    }

    /// Offers a datagram to all endpoints. Its source address proves nothing and is never used.
    pub fn dispatch(&self, datagram: &[u8]) {
        let endpoints = self.endpoints.lock();
        for endpoint in endpoints.iter().filter_map(Weak::upgrade) {
            endpoint.receive(datagram);
        }
    }

    /// Creates the endpoint of a Raft instance, and the queue of its incoming messages.
    pub(crate) fn attach(
        &self,
        address: SocketAddr,
        roster: Roster,
    ) -> io::Result<(Arc<Endpoint>, mpsc::Receiver<Received>)> {
        let (queue, received) = mpsc::channel(QUEUE_CAPACITY);
        let client = Mutex::default();
        let server = Mutex::new(Server::new(roster));
        let secret = RunSecret::generate()?;
        let endpoint = Arc::new(Endpoint { address, secret, port: self.clone(), client, server, queue });
        self.endpoints.lock().push(Arc::downgrade(&endpoint));
        Ok((endpoint, received))
    }
}

/// Datagram client and server of one Raft instance.
pub(crate) struct Endpoint {
    pub(crate) address: SocketAddr,
    pub(crate) secret: RunSecret,
    port: Port,
    client: Mutex<Client>,
    server: Mutex<Server>,
    queue: mpsc::Sender<Received>,
}

impl Endpoint {
    pub(crate) fn client(&self) -> MutexGuard<'_, Client> {
        self.client.lock()
    }

    /// Grants a session to the process of `peer` that `run` identifies. `election_timeout` is this node's maximum.
    pub(crate) fn grant(&self, peer: &Member, run: RunId, election_timeout: Duration) -> io::Result<Grant> {
        // A restarted peer has lost the key that it granted to this node.
        self.client().retain(|server, known| server != peer.address || known == run);
        let key = self.server.lock().open(peer, run)?;
        Ok(Grant { key, run: self.secret.id(), election_timeout })
    }

    /// Sends a request every `interval` until its response arrives. Returns `None` if the session ends first.
    /// Cancel safe.
    pub(crate) async fn send_until_answered(&self, mut call: Call, interval: Duration) -> Option<Reply> {
        loop {
            self.send(call.to, &call.datagram);
            if let Ok(reply) = timeout(interval, &mut call.reply).await {
                return reply.ok();
            }
        }
    }

    pub(crate) fn respond(&self, request: Request, reply: &Reply) {
        let to = request.peer.address;
        let response = self.server.lock().respond(request, reply);
        if let Some(response) = response {
            self.send(to, &response);
        }
    }

    fn receive(&self, datagram: &[u8]) {
        if let Some(secret) = RunSecret::parse(datagram) {
            let run = secret.id();
            let had_session = self.server.lock().close(run);
            if had_session {
                // If the queue is full, this node waits for the dead peer's lease to expire instead.
                let _ = self.queue.try_send(Received::Farewell(run));
            }
            return;
        }

        let Some(sealed) = Sealed::parse(datagram) else { return };
        if sealed.kind != Kind::Request {
            self.client().complete(&sealed);
            return;
        }

        // Reserve the slot first: once a request is admitted, its retransmissions count as replays.
        let Ok(slot) = self.queue.try_reserve() else { return };
        let admission = self.server.lock().admit(&sealed);
        match admission {
            Some(Admission::New(request)) => slot.send(Received::Request(request)),
            Some(Admission::Repeated(to, response)) => self.send(to, &response),
            None => {}
        }
    }

    fn send(&self, to: SocketAddr, datagram: &[u8]) {
        if let Some(simulator) = crate::simulation::current() {
            simulator.send_datagram(self.address, to, datagram);
            return;
        }
        if let Some(socket) = self.port.socket.lock().upgrade() {
            // A failure is equivalent to a lost packet.
            let _ = SockRef::from(&*socket).send_to(datagram, &to.into());
        }
    }
}

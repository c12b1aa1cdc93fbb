//! Starts and stops listening on a socket. A socket bound to a VIP listens only while this node holds the
//! VIP's lease.

use lb_wire::lease::{ListenLease, stop_listening};
use socket2::Socket;
use std::io;
use std::sync::Arc;

/// Makes a socket that is bound to a VIP listen only while this node holds the lease on that VIP.
pub(super) struct LeaseBinding {
    lease: Option<ListenLease>,
    /// The listening socket, registered with the VIP lease so that it is shut down when the lease is
    /// revoked.
    listening: Option<Arc<Socket>>,
    /// The socket, while it waits only for this node to obtain the VIP's lease. It starts listening as soon
    /// as the lease is granted.
    awaiting_lease: Option<Arc<Socket>>,
    /// The number of the VIP lease under which the socket started listening. Each new grant has a new number.
    /// A mismatch therefore means that the lease was lost, and `listen` must be called again.
    term: Option<u64>,
}

impl LeaseBinding {
    /// Creates the binding. `lease` is the lease of the socket's VIP, or `None` for any other address.
    pub(super) fn new(lease: Option<ListenLease>) -> Self {
        Self { lease, listening: None, awaiting_lease: None, term: None }
    }

    /// Stops listening on the socket.
    pub(super) fn stop_listening(&mut self, socket: &Socket) {
        match &self.lease {
            Some(lease) => lease.pause_socket(socket),
            None => stop_listening(socket),
        }
        self.listening = None;
        self.awaiting_lease = None;
    }

    /// Stops listening until this node obtains the VIP's lease, and arranges for the grant itself to resume it.
    pub(super) fn await_lease(&mut self, socket: &Socket, backlog: i32) {
        let Some(lease) = &self.lease else { return };
        // Register first, so that no grant can miss the socket. Ignore a failure to duplicate its descriptor. That
        // causes only a short delay: the accept loop also calls `listen` once the lease is granted.
        if self.awaiting_lease.is_none() {
            self.awaiting_lease = lease.listen_on_grant(socket, backlog).ok();
        }
        if lease.pause_unless_granted(socket) {
            self.listening = None;
        }
    }

    /// Starts listening. Returns false if this node has lost the lease on the socket's VIP in the meantime.
    pub(super) fn listen(&mut self, socket: &Socket, backlog: i32) -> io::Result<bool> {
        let Some(lease) = &self.lease else {
            socket.listen(backlog)?;
            return Ok(true);
        };
        self.term = lease.current_term();
        self.listening = lease.listen(socket, backlog)?;
        self.awaiting_lease = None;
        Ok(self.listening.is_some())
    }

    /// Returns true if the socket is not bound to a VIP, or if this node has held the VIP's lease without
    /// interruption since the socket started listening.
    #[inline]
    pub(super) fn is_valid(&self) -> bool {
        self.lease.as_ref().is_none_or(|lease| self.term.is_some_and(|term| !lease.is_over(term)))
    }
}

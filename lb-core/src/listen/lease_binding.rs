//! Starts and stops listening on a socket, subject to the lease on its VIP if it has one.

use super::ListenLease;
use crate::lease::stop_listening;
use socket2::Socket;
use std::io;
use std::sync::Arc;

/// Backlog used when listening again after a pause. The kernel caps it at `somaxconn`.
const RESUMED_BACKLOG: i32 = 4096;

/// Makes a socket that is bound to a VIP listen only while this node holds the lease on that VIP.
pub(super) struct LeaseBinding {
    permit: Option<ListenLease>,
    /// The listening socket, registered with the VIP lease so that it is shut down when the lease is
    /// revoked.
    listening: Option<Arc<Socket>>,
    /// The bound socket, while the only reason for not listening is that this node lacks the VIP's lease.
    /// It starts listening as soon as the lease is granted.
    awaiting_lease: Option<Arc<Socket>>,
    /// Number of the VIP lease term (one uninterrupted period of holding the lease) in which the socket
    /// started listening. If it differs from the current term, the lease was lost in between and `listen`
    /// must be called again.
    tenure: Option<u64>,
}

impl LeaseBinding {
    /// Creates the binding for a socket. `permit` is `None` if the socket is not bound to a VIP.
    pub(super) fn new(permit: Option<ListenLease>) -> Self {
        Self { permit, listening: None, awaiting_lease: None, tenure: None }
    }

    /// Stops listening on the socket.
    pub(super) fn stop_listening(&mut self, socket: &Socket) {
        match &self.permit {
            Some(permit) => permit.rest(socket),
            None => stop_listening(socket),
        }
        self.listening = None;
    }

    /// Registers the socket to start listening as soon as this node obtains the lease on its VIP or, if
    /// `expects` is false, cancels that registration.
    pub(super) fn listen_on_grant(&mut self, socket: &Socket, expects: bool) {
        match &self.permit {
            Some(permit) if expects => {
                // Registering the socket with the VIP lease fails if its descriptor cannot be duplicated.
                // The socket then starts listening slightly later, when its accept loop is notified that
                // the lease was granted.
                self.awaiting_lease = self
                    .awaiting_lease
                    .take()
                    .or_else(|| permit.listen_on_grant(socket, RESUMED_BACKLOG).ok());
            }
            _ => self.awaiting_lease = None,
        }
    }

    /// Starts listening. Returns false if this node has lost the lease on the socket's VIP in the meantime.
    pub(super) fn listen(&mut self, socket: &Socket) -> io::Result<bool> {
        let Some(permit) = &self.permit else { return socket.listen(RESUMED_BACKLOG).map(|()| true) };
        self.tenure = permit.tenure();
        self.listening = permit.listen(socket, RESUMED_BACKLOG)?;
        self.awaiting_lease = None;
        Ok(self.listening.is_some())
    }

    /// Returns true if the socket is not bound to a VIP, or if this node has held the VIP's lease without
    /// interruption since the socket started listening.
    #[inline]
    pub(super) fn is_valid(&self) -> bool {
        self.permit.as_ref().is_none_or(|permit| self.tenure.is_some_and(|tenure| !permit.is_over(tenure)))
    }
}

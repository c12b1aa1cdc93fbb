//! Newly accepted connections: admission, connection counters and initial session state.

mod admission;
mod counted;
mod handshake;
mod open;

pub use admission::admit_boxed;
pub use counted::Counted;
pub use open::OpenConnections;

pub(crate) use admission::{admit_resumed, readmit};
pub(crate) use handshake::count_handshake;

use crate::model::exchange::Session;
use crate::model::plan::Plan;
use crate::model::proxy::{Frontend, Listener};
use lb_wire::lease::LeaseTerm;
use lb_wire::net::{Deadline, Io};
use std::cell::Cell;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};

/// A newly accepted client connection.
pub struct Arrival {
    /// Client socket.
    pub io: Io,
    /// Timer for the I/O timeouts of the connection's task.
    pub deadline: Deadline,
    /// Per-connection state. Each request takes it and returns it afterwards, so this is `None` while a
    /// request is in progress.
    pub session: Option<Box<Session>>,
    /// Compiled configuration that was current when the connection was accepted.
    pub plan: Arc<Plan>,
    /// Frontend that accepted the connection.
    pub frontend: Arc<Frontend>,
    /// Guard that keeps the connection in the connection counters.
    pub counted: Counted,
    /// Ties the connection to this node's current lease on the destination VIP. The connection may only be
    /// served until this node loses that lease. `None` if the destination is not a VIP.
    pub lease_term: Option<LeaseTerm>,
}

thread_local! {
    /// Number of connections accepted by this thread.
    static ACCEPTED_COUNT: Cell<u64> = const { Cell::new(0) };
}

/// Returns the number of a new connection. It is unique on this thread, and identifies the owner of private server
/// connections.
#[inline]
pub(super) fn next_number() -> u64 {
    ACCEPTED_COUNT.replace(ACCEPTED_COUNT.get() + 1)
}

impl Arrival {
    /// Creates the session and counts the connection. `ends` holds the source and destination, both
    /// `None` for a Unix socket.
    pub fn new(
        plan: Arc<Plan>,
        listener: Arc<Listener>,
        frontend: Arc<Frontend>,
        io: Io,
        ends: (Option<SocketAddr>, Option<SocketAddr>),
        lease_term: Option<LeaseTerm>,
    ) -> Self {
        let counted = Counted::new(&plan, &listener, &frontend);
        let socket = match &io {
            Io::Lazy(stream) if frontend.asks_kernel => stream.socket(),
            _ => Weak::new(),
        };
        let session = Box::new(Session {
            number: next_number(),
            socket,
            ..Session::new(
                listener,
                ends,
                lb_wire::clock::now(),
                lb_wire::clock::wall_time(lb_wire::clock::now()),
            )
        });
        Self {
            io,
            deadline: Deadline::default(),
            session: Some(session),
            plan,
            frontend,
            counted,
            lease_term,
        }
    }

    /// Removes a connection that has not been polled from the calling thread. It still counts against the connection
    /// limits. Some thread must then call [`Self::join_thread`].
    pub fn leave_thread(&self) {
        OpenConnections::decrement();
    }

    /// Makes the connection one of the calling thread, after [`Self::leave_thread`].
    pub fn join_thread(&mut self) {
        OpenConnections::increment();
        if let Some(session) = &mut self.session {
            session.number = next_number();
        }
    }

    /// Frees the box. Moving fields out of it inside a task would keep it allocated until the task ends.
    #[inline]
    #[expect(clippy::boxed_local, reason = "the box is to be freed here")]
    pub(super) fn unbox(arrival: Box<Self>) -> Self {
        *arrival
    }

    /// Counts a new session, once the connection has passed admission.
    fn count_session(&self) {
        self.counted.count_session(&self.plan, self.session.as_deref());
    }
}

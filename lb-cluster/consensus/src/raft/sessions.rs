//! Carries messages between the session threads of two nodes, without decoding them on the thread that renews the lease.

use super::Node;
use super::network::{Request, Response, send_request};
use crate::messages::blob::Blob;
use crate::state::Member;
use crate::transport::{Caller, Error, Link};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

/// A message from another node.
pub struct SessionCall {
    pub from: String,
    pub message: Blob,
    /// Receives whether the message was accepted.
    pub reply: oneshot::Sender<bool>,
}

/// The queue of the session thread, which replicates the VIP holder's TCP connections. Unset on a node without one.
pub(super) type SessionInbox = Arc<OnceLock<mpsc::Sender<SessionCall>>>;

/// Passes `message` to the session thread, and responds with whether the thread has accepted it.
pub(super) async fn deliver(inbox: &SessionInbox, peer: &Member, message: Blob) -> Response {
    let Some(inbox) = inbox.get() else { return Response::Sessions(false) };
    let (reply, is_accepted) = oneshot::channel();
    let call = SessionCall { from: peer.name.clone(), message, reply };
    if inbox.try_send(call).is_err() {
        return Response::Sessions(false);
    }
    Response::Sessions(is_accepted.await.unwrap_or(false))
}

/// Creates links that work on any runtime.
#[derive(Clone)]
pub struct SessionDialer(Caller);

impl SessionDialer {
    pub fn link(&self, member: Member) -> SessionLink {
        SessionLink(Link::new(self.0.clone(), member))
    }
}

/// A connection to another node's session thread.
pub struct SessionLink(Link);

impl SessionLink {
    /// Returns whether the peer has accepted `message`. It may receive the message twice.
    pub async fn call(&mut self, message: Blob, limit: Duration) -> Result<bool, Error> {
        let response = send_request(&mut self.0, None, Request::Sessions(message), limit).await?;
        Ok(matches!(response, Response::Sessions(true)))
    }
}

impl Node {
    pub fn connect_sessions(&self, inbox: mpsc::Sender<SessionCall>) -> SessionDialer {
        self.sessions.get_or_init(|| inbox);
        SessionDialer(self.caller.clone())
    }
}

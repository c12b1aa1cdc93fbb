//! The server side of requests over UDP: it authenticates requests and lets each be handled only once. Does no I/O.
//!
//! Clients resend a request until it is answered, so duplicates are normal. A session remembers its recent responses,
//! and answers a duplicate from that cache. It belongs to one *run* of a peer, from that process's start to its exit.

use super::packet::{Kind, Sealed, SessionId, SessionKey};
use super::{Reply, RunId};
use crate::state::Member;
use crate::transport::Roster;
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;

/// Number of requests that a session remembers. Requests older than all of them are dropped.
pub(super) const REPLAY_WINDOW: usize = 64;

/// Authenticated request that has not been received before.
pub(crate) struct Request {
    pub(crate) peer: Member,
    /// The run of `peer` that sent the request.
    pub(crate) run: RunId,
    pub(crate) body: Vec<u8>,
    session: SessionId,
    number: u64,
}

/// Result of receiving an authentic request.
pub(super) enum Admission {
    New(Request),
    /// The request was already handled. Contains the response to send again.
    Repeated(SocketAddr, Vec<u8>),
}

struct Session {
    peer: Member,
    run: RunId,
    key: SessionKey,
    /// Recent requests by number, each with its response once there is one.
    recent: BTreeMap<u64, Option<Vec<u8>>>,
}

/// The sessions that peers have opened with this node, at most one per node in the roster.
pub(super) struct Server {
    roster: Roster,
    sessions: Vec<Session>,
}

impl Server {
    pub(super) fn new(roster: Roster) -> Self {
        Self { roster, sessions: Vec::new() }
    }

    /// Returns the session key for this run of `peer`, and ends the session of any other run.
    pub(super) fn open(&mut self, peer: &Member, run: RunId) -> io::Result<SessionKey> {
        if let Some(session) =
            self.sessions.iter().find(|session| session.peer == *peer && session.run == run)
        {
            return Ok(session.key);
        }
        self.sessions
            .retain(|session| session.peer.name != peer.name && is_allowed(&self.roster, &session.peer));
        let key = SessionKey::generate()?;
        self.sessions.push(Session { peer: peer.clone(), run, key, recent: BTreeMap::new() });
        Ok(key)
    }

    /// Ends the session of `run`, and returns whether there was one.
    pub(super) fn close(&mut self, run: RunId) -> bool {
        let count = self.sessions.len();
        self.sessions.retain(|session| session.run != run);
        self.sessions.len() < count
    }

    /// Authenticates a request. Returns `None` if the datagram is to be dropped.
    pub(super) fn admit(&mut self, sealed: &Sealed<'_>) -> Option<Admission> {
        let session = self.sessions.iter_mut().find(|session| session.key.id == sealed.session)?;
        let body = session.key.open(sealed)?;
        if !is_allowed(&self.roster, &session.peer) {
            return None;
        }

        let number = sealed.number;
        if let Some(response) = session.recent.get(&number) {
            // Drop a retransmission of a request that is still being handled.
            let response = response.clone()?;
            return Some(Admission::Repeated(session.peer.address, response));
        }

        session.recent.insert(number, None);
        if session.recent.len() > REPLAY_WINDOW {
            let (evicted, _) = session.recent.pop_first()?;
            // A request that is older than the whole window may be a replay.
            if evicted == number {
                return None;
            }
        }

        let peer = session.peer.clone();
        Some(Admission::New(Request { peer, run: session.run, body, session: sealed.session, number }))
    }

    /// Builds and remembers the response to `request`. Returns `None` if it is too large or too late.
    pub(super) fn respond(&mut self, request: Request, reply: &Reply) -> Option<Vec<u8>> {
        let session = self.sessions.iter_mut().find(|session| session.key.id == request.session)?;
        let response = session.recent.get_mut(&request.number)?;
        *response = match reply {
            Ok(body) => session.key.seal(Kind::Response, request.number, body),
            Err(reason) => session.key.seal(Kind::Refusal, request.number, reason.as_bytes()),
        };
        response.clone()
    }
}

fn is_allowed(roster: &Roster, peer: &Member) -> bool {
    roster.member(&peer.name, peer.address.ip()).is_some()
}

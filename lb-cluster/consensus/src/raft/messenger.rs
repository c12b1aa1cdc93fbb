//! Sends the requests on which leases and elections depend: as repeated datagrams, and over TCP if those get
//! no prompt response. A request may thus be handled twice, which Raft tolerates.

use super::contacts::Contacts;
use super::encoding::encode;
use super::network::{Envelope, Request, Response, decode_response};
use crate::runtime::{now, since, sleep};
use crate::state::{Member, NodeId};
use crate::transport::datagram::{Endpoint, Grant, RunId};
use crate::transport::{Error, Link};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

/// Number of times per heartbeat interval that an unanswered datagram is sent.
const SENDS_PER_HEARTBEAT: u32 = 12;
/// Minimum number of heartbeats per election timeout, if a peer's timeout is shorter than this node's.
const HEARTBEATS_PER_ELECTION_TIMEOUT: u32 = 6;
const MIN_RESEND_INTERVAL: Duration = Duration::from_millis(1);
/// Time without a datagram from a peer after which TCP is used without delay.
pub(super) const UDP_SUSPECT_AFTER: Duration = Duration::from_millis(500);
/// Time without a datagram from a peer after which datagrams are repeated only once per heartbeat interval.
const UDP_BACKOFF_AFTER: Duration = Duration::from_secs(6);

/// The timeouts with which a node runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    /// Maximum election timeout.
    pub election_timeout: Duration,
    pub heartbeat: Duration,
}

/// Shared sender of one Raft instance's urgent requests.
#[derive(Clone)]
pub(super) struct Messenger {
    pub(super) me: NodeId,
    pub(super) configured: Timing,
    pub(super) endpoint: Arc<Endpoint>,
    pub(super) contacts: Contacts,
    /// Notified when a peer appears with which this node has no datagram session.
    pub(super) peer_started: Arc<Notify>,
}

impl Messenger {
    /// Returns the timeouts that this node must use as the leader. A follower's promise not to elect another
    /// leader lasts for the follower's own election timeout, so the shortest one limits the lease.
    pub(super) fn leader_timing(&self) -> Timing {
        let election_timeout = self.contacts.shortest_election_timeout(self.configured.election_timeout);
        if election_timeout == self.configured.election_timeout {
            return self.configured;
        }
        Timing {
            election_timeout,
            heartbeat: self.configured.heartbeat.min(election_timeout / HEARTBEATS_PER_ELECTION_TIMEOUT),
        }
    }

    /// Grants a datagram session to this run (process lifetime) of `peer`. If this node has no session in the opposite
    /// direction, wakes the task that opens one.
    pub(super) fn grant_session(&self, peer: &Member, run: RunId) -> std::io::Result<Grant> {
        let grant = self.endpoint.grant(peer, run, self.configured.election_timeout)?;
        // `silence` returns `None` if there is no session with the address.
        if self.endpoint.client().silence(peer.address).is_none() {
            self.peer_started.notify_waiters();
        }
        Ok(grant)
    }

    /// Records in `contacts` whether datagrams still reach a peer.
    pub(super) async fn probe_peer(&self, mut link: Link, to: NodeId) {
        let silence = self.endpoint.client().silence(link.peer().address);
        if silence.is_some_and(|silence| silence < UDP_SUSPECT_AFTER) {
            // Only the record that `send` leaves in `contacts` matters.
            let _ = self.send(&mut link, to, Request::NodeInfo, self.configured.heartbeat / 2).await;
        }
    }

    /// Sends `request` and records the result in `contacts`. `limit` applies from when TCP is tried.
    pub(super) async fn send(
        &self,
        link: &mut Link,
        to: NodeId,
        request: Request,
        limit: Duration,
    ) -> Result<Response, Error> {
        // Only these responses never wait for a disk, so that their delay indicates a network fault.
        let expects_fast_response = matches!(request, Request::PreVote(_) | Request::NodeInfo);
        let sent = now();
        let request = encode(&Envelope { to: Some(to), request })?;
        let (response, election_timeout) = match self.exchange(link, &request, limit).await {
            Ok(reply) => reply,
            Err(error) => {
                self.contacts.record_failure(to, sent);
                return Err(error);
            }
        };

        let is_late = expects_fast_response && since(sent) > self.configured.heartbeat / 2;
        self.contacts.record_response(to, sent, is_late, election_timeout);
        decode_response(&response)
    }

    /// Returns the first response, and the maximum election timeout of its sender.
    async fn exchange(
        &self,
        link: &mut Link,
        request: &[u8],
        limit: Duration,
    ) -> Result<(Vec<u8>, Duration), Error> {
        let heartbeat = self.leader_timing().heartbeat;
        let call = self.endpoint.client().prepare(link.peer().address, request);
        let expects_datagram =
            call.as_ref().is_some_and(|call| call.is_confirmed && call.silence < UDP_SUSPECT_AFTER);

        // Yields `None` if the request cannot travel over UDP, which leaves it to TCP.
        let udp = async {
            let call = call?;
            let election_timeout = call.election_timeout;
            let interval =
                if call.silence < UDP_BACKOFF_AFTER { heartbeat / SENDS_PER_HEARTBEAT } else { heartbeat };
            let reply = self.endpoint.send_until_answered(call, interval.max(MIN_RESEND_INTERVAL)).await?;
            Some(reply.map(|response| (response, election_timeout)).map_err(Error::Refused))
        };
        let tcp = async {
            // Give UDP a head start, so that TCP usually carries nothing.
            if expects_datagram {
                sleep(heartbeat / 3).await;
            }
            let response = link.call_pipelined(request, limit).await?;
            // The peer's timeout comes from the settings in its handshake, and is missing if they cannot be decoded.
            let election_timeout = link.peer_election_timeout().ok_or(Error::OtherTerms)?;
            Ok((response, election_timeout))
        };

        tokio::select! {
            biased;
            Some(result) = udp => result,
            result = tcp => result,
        }
    }
}

//! Watches every peer, whatever this node's role: keeps a datagram session ready for the next election, and
//! logs when a peer stops responding or only one of the two protocols reaches it.
//!
//! Heartbeats and votes travel over UDP where possible, and everything else over TCP. A *datagram session* holds the key
//! for UDP. It is requested over TCP, so that request also serves as the check of TCP.

use super::contacts::Reach;
use super::messenger::{Messenger, UDP_SUSPECT_AFTER};
use super::network::{Request, Response, send_request};
use super::role_changes::RoleChanges;
use crate::events::Events;
use crate::peer_tasks::PeerTasks;
use crate::runtime::{now, since, sleep_coarse};
use crate::state::{Member, NodeId};
use crate::transport::{Caller, Error, Link};
use lb_wire::process::Severity;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// Interval between checks of a peer. A check sends no query if other traffic has tested the path.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Interval at which TCP is checked while datagrams carry all traffic.
const TCP_CHECK_INTERVAL: Duration = Duration::from_secs(10);
const MIN_REQUEST_TIMEOUT: Duration = Duration::from_millis(500);
/// Number of consecutive checks that must find a peer unreachable before that is reported.
const UNREACHABLE_CHECKS: u32 = 2;
/// Number of consecutive checks in which one protocol must fail before that is reported.
const PROTOCOL_BLOCKED_CHECKS: u32 = 4;

/// Code of the problem that [`report_version`] raises.
pub(super) const TOO_OLD_PROBLEM: &str = "too-old";

/// Runs one watcher per peer, following the membership.
pub(super) async fn watch_peers(
    mut changes: RoleChanges,
    messenger: Messenger,
    caller: Caller,
    events: Events,
) {
    let mut watchers = PeerTasks::<()>::default();
    loop {
        let membership = changes.membership();
        let peers = membership.nodes().filter(|(node, _)| **node != messenger.me);
        let peers: BTreeMap<NodeId, Member> = peers.map(|(node, member)| (*node, member.clone())).collect();
        let names = peers.iter().map(|(node, member)| (*node, member.name.clone())).collect();
        messenger.contacts.set_members(
            names,
            membership.get_joint_config().clone(),
            messenger.configured.election_timeout,
        );
        messenger.endpoint.client().retain(|server, _| peers.values().any(|peer| peer.address == server));

        watchers.update(&peers, |node, member| {
            let link = Link::new(caller.clone(), member.clone());
            let watcher = Watcher {
                node,
                link,
                messenger: messenger.clone(),
                events: events.clone(),
                tcp_checked_at: None,
            };
            ((), watcher.run())
        });

        tokio::select! {
            biased;
            is_running = changes.next() => if !is_running { return },
            Some(()) = watchers.join_next() => {}
        }
    }
}

/// Raises a problem while the peer of `link` is refused for its version, and otherwise resolves it.
pub(super) fn report_version(link: &Link, events: &Events) {
    let name = &link.peer().name;
    if link.is_peer_too_old() {
        let text = format!(
            "{name} is refused, because it runs a version of lb before 0.8. Upgrade all nodes to 0.8 \
             first, or stop them all and then start this version."
        );
        events.raise(TOO_OLD_PROBLEM, name, text);
    } else {
        events.resolve(TOO_OLD_PROBLEM, name);
    }
}

/// A series of checks with the same result.
struct Streak {
    reach: Reach,
    /// Number of checks, of which at most one per `CHECK_INTERVAL` counts.
    checks: u32,
    last_counted: Instant,
}

impl Streak {
    fn new(reach: Reach) -> Self {
        Self { reach, checks: 1, last_counted: now() }
    }

    /// Returns whether the result has lasted long enough to be reported.
    fn is_confirmed(&self) -> bool {
        match self.reach {
            Reach::Full => true,
            Reach::TcpOnly | Reach::UdpOnly => self.checks >= PROTOCOL_BLOCKED_CHECKS,
            Reach::Unreachable => self.checks >= UNREACHABLE_CHECKS,
        }
    }
}

/// The task that checks the path to one peer.
struct Watcher {
    node: NodeId,
    link: Link,
    messenger: Messenger,
    events: Events,
    /// Time of the last request for a session, if it succeeded.
    tcp_checked_at: Option<Instant>,
}

impl Drop for Watcher {
    fn drop(&mut self) {
        self.update_handshake_problem(None);
        self.events.resolve(TOO_OLD_PROBLEM, &self.link.peer().name);
    }
}

impl Watcher {
    async fn run(mut self) {
        let peer_started = std::sync::Arc::clone(&self.messenger.peer_started);
        let mut streak = Streak::new(Reach::Full);
        let mut election_timeout = self.messenger.configured.election_timeout;
        loop {
            let started = peer_started.notified();
            let (reach, cause) = self.check().await;
            report_version(&self.link, &self.events);
            if reach != streak.reach {
                streak = Streak::new(reach);
            }

            let contact = self.messenger.contacts.get(self.node);
            if streak.is_confirmed() {
                self.record_reach(reach, &cause);
            } else if contact.reach == Reach::Unreachable && reach != Reach::Unreachable {
                // Report the peer's return at once, even if only one protocol works so far.
                self.record_reach(Reach::Full, "");
            }
            if let Some(peer_timeout) = contact.election_timeout
                && peer_timeout != election_timeout
            {
                election_timeout = peer_timeout;
                self.report_election_timeout_mismatch(peer_timeout);
            }

            // Check at once when a peer requests a session. A peer with blocked UDP does so repeatedly, so
            // such an early check extends the streak only if a full interval has passed.
            let has_interval_elapsed = tokio::select! {
                biased;
                () = sleep_coarse(CHECK_INTERVAL) => true,
                () = started => since(streak.last_counted) >= CHECK_INTERVAL,
            };
            if has_interval_elapsed {
                streak.checks = streak.checks.saturating_add(1);
                streak.last_counted = now();
            }
        }
    }

    /// Returns the state of the path, and the cause if it is impaired.
    async fn check(&mut self) -> (Reach, String) {
        let limit = self.messenger.configured.election_timeout.max(MIN_REQUEST_TIMEOUT);
        let needs_session = !self.is_udp_working();
        let is_tcp_due = needs_session || self.tcp_checked_at.is_none_or(|at| since(at) > TCP_CHECK_INTERVAL);
        let session = if is_tcp_due { self.open_session(limit).await } else { Ok(()) };

        let is_quiet = self.messenger.contacts.get(self.node).is_untested_for(CHECK_INTERVAL);
        if is_tcp_due || is_quiet {
            let response = self.messenger.send(&mut self.link, self.node, Request::NodeInfo, limit).await;
            if let Err(error) = response {
                self.update_handshake_problem(Some(&error));
                return (Reach::Unreachable, describe(&error));
            }
        }

        self.update_handshake_problem(session.as_ref().err());
        match session {
            Err(error) if self.is_udp_working() => (Reach::UdpOnly, describe(&error)),
            _ if self.is_udp_working() => (Reach::Full, String::new()),
            _ => (Reach::TcpOnly, format!("allow UDP to and from {}", self.link.peer().address)),
        }
    }

    /// Raises a problem if `error` shows that handshakes with a running peer keep failing, and otherwise resolves it.
    /// The failure might otherwise appear only in the peer's log.
    fn update_handshake_problem(&self, error: Option<&Error>) {
        let name = &self.link.peer().name;
        let is_lasting = self.messenger.contacts.get(self.node).reach != Reach::Full;
        match error {
            Some(error @ (Error::Tls(_) | Error::WrongPeer { .. } | Error::OtherTerms)) if is_lasting => {
                self.events.raise(
                    "handshake",
                    name,
                    format!("cannot connect to {name}: {}.", describe(error)),
                );
            }
            _ => {
                self.events.resolve("handshake", name);
            }
        }
    }

    fn is_udp_working(&self) -> bool {
        let silence = self.messenger.endpoint.client().silence(self.link.peer().address);
        silence.is_some_and(|silence| silence < UDP_SUSPECT_AFTER)
    }

    async fn open_session(&mut self, limit: Duration) -> Result<(), Error> {
        self.tcp_checked_at = None;
        let request = Request::OpenSession(self.messenger.endpoint.secret.id());
        let Response::Session(grant) = send_request(&mut self.link, Some(self.node), request, limit).await?
        else {
            return Err(Error::Malformed("unexpected response type"));
        };
        self.messenger.endpoint.client().install(self.link.peer().address, grant);
        self.tcp_checked_at = Some(now());
        Ok(())
    }

    fn record_reach(&self, reach: Reach, cause: &str) {
        let contacts = &self.messenger.contacts;
        let name = &self.link.peer().name;
        let was_unreachable = contacts.get(self.node).reach == Reach::Unreachable;
        if !contacts.set_reach(self.node, reach) {
            return;
        }

        let text = match reach {
            Reach::Full if was_unreachable => format!("{name} is reachable again."),
            Reach::Full => format!("{name} is reachable over both TCP and UDP."),
            Reach::TcpOnly => {
                format!("{name} is reachable only over TCP, so packet loss can interrupt the VIPs: {cause}.")
            }
            Reach::UdpOnly => format!("{name} is reachable only over UDP, so replication can fail: {cause}."),
            Reach::Unreachable => {
                let margin = match contacts.tolerated_failures(self.messenger.me) {
                    None => "The remaining nodes are not a majority".to_owned(),
                    Some(0) => "The cluster cannot survive another failure".to_owned(),
                    Some(1) => "The cluster can survive 1 more failure".to_owned(),
                    Some(count) => format!("The cluster can survive {count} more failures"),
                };
                format!("{name} is unreachable: {cause}. {margin}.")
            }
        };
        self.events.record(if reach == Reach::Full { Severity::Notice } else { Severity::Warning }, text);
    }

    fn report_election_timeout_mismatch(&self, peer_timeout: Duration) {
        let name = &self.link.peer().name;
        let own = self.messenger.configured.election_timeout;
        if peer_timeout != own {
            let text = format!(
                "the maximum 'election-timeout' is {} ms on {name} and {} ms on this node; the shortest limits \
                 the lease.",
                peer_timeout.as_millis(),
                own.as_millis()
            );
            self.events.record(Severity::Notice, text);
        }
    }
}

fn describe(error: &Error) -> String {
    match error {
        Error::OtherTerms => format!("{error} (the name, 'guard' and the groups of 'spread' must match)"),
        error => error.to_string().trim_end_matches('.').to_owned(),
    }
}

//! Maintains the list of nodes allowed to connect. These are the cluster's members or, before bootstrap, the
//! configured nodes.
//!
//! A node's own member list can be out of date. Suppose that A was down while B joined. A would refuse B's
//! connections, including its vote requests. If the quorum needs A, no leader could ever be elected.
//!
//! A node without a leader therefore fetches its peers' member lists and admits those nodes too. It does so
//! until it has contact with a leader that is in its own member list.

use super::network::{Request, Response, send_request};
use super::node::LeaderContact;
use super::role_changes::RoleChanges;
use super::status::seats_of;
use super::{Listing, Role, Status, Types, listing};
use crate::events::Events;
use crate::runtime::{self, since};
use crate::state::Member;
use crate::transport::{Caller, Link, Roster};
use futures_util::future::join_all;
use lb_wire::process::Severity;
use openraft::RaftMetrics;
use openraft::alias::WatchReceiverOf;
use openraft::async_runtime::WatchReceiver;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

/// Interval at which a node without a leader queries its peers for their member lists.
const QUERY_INTERVAL: Duration = Duration::from_millis(200);
/// Interval at which a node that has contact with a leader checks whether it has lost that contact.
const IDLE_INTERVAL: Duration = Duration::from_millis(500);
const QUERY_TIMEOUT: Duration = Duration::from_millis(300);
/// Maximum number of nodes admitted because peers list them as members.
const MAX_REPORTED_NODES: usize = 64;

type Metrics = WatchReceiverOf<Types, RaftMetrics<Types>>;
/// A node's name and address.
type PeerKey = (String, SocketAddr);

/// Keeps the list of nodes allowed to connect in sync with the Raft membership, and warns if the membership
/// differs from the configured nodes.
pub(super) async fn follow_membership(
    mut changes: RoleChanges,
    roster: Roster,
    configured_nodes: Option<Listing>,
    events: Events,
) {
    let mut previous_seats = Vec::new();
    let mut logged_differences = Vec::new();
    loop {
        // openraft publishes its other metrics after these, so they could still have the old membership.
        let seats = seats_of(&changes.membership());
        if !seats.is_empty() && seats != previous_seats {
            roster.replace(seats.iter().map(|seat| seat.member.clone()).collect());

            let differences = configured_nodes
                .as_ref()
                .map(|configured_nodes| listing::differences(&seats, &configured_nodes.members()))
                .unwrap_or_default();
            for text in differences.iter().filter(|text| !logged_differences.contains(*text)) {
                events.record(Severity::Warning, format!("{text}."));
            }
            logged_differences = differences;
            previous_seats = seats;
        }

        if !changes.next().await {
            return;
        }
    }
}

/// Queries peers for their members whenever this node has no leader, and admits the nodes they
/// report.
pub(super) async fn discover_members(
    metrics: Metrics,
    leader_contact: LeaderContact,
    roster: Roster,
    caller: Caller,
    configured_nodes: Listing,
    election_timeout: Duration,
) {
    let mut links = BTreeMap::new();
    let mut tick = runtime::interval(QUERY_INTERVAL);
    loop {
        tick.tick().await;
        let status = Status::from_metrics(&metrics.borrow_watched());
        let last_contact = *leader_contact.lock();
        let has_leader = status.role == Role::Leader
            || last_contact.is_some_and(|last_contact| since(last_contact) < election_timeout);

        // Without a leader, fetch the peers' member lists frequently. This also helps a node that is waiting
        // to join: it must accept the leader's connection even if its configuration does not list the leader.
        tick.set_period(if has_leader { IDLE_INTERVAL } else { QUERY_INTERVAL });
        if has_leader {
            links.clear();
            if status.seats.iter().any(|seat| Some(seat.node) == status.leader) {
                roster.set_reported(Vec::new());
            }
            continue;
        }

        // After `cluster recover`, query only the current members. The configuration still lists the removed
        // nodes. They would report each other as members, and this node would then accept their connections.
        let is_recovered = super::recovery::is_recovered(&metrics.borrow_watched());
        let mut peers: Vec<Member> = status.seats.into_iter().map(|seat| seat.member).collect();
        if !is_recovered {
            peers.extend(configured_nodes.members());
        }
        peers.retain(|member| member.name != caller.me.name);

        let reported = query_member_lists(peers, &caller, &mut links).await;
        if !reported.is_empty() {
            roster.set_reported(reported);
        }
    }
}

/// Returns the union of the member lists of `peers`. `links` keeps their connections for the next call.
async fn query_member_lists(
    peers: Vec<Member>,
    caller: &Caller,
    links: &mut BTreeMap<PeerKey, Link>,
) -> Vec<Member> {
    let mut queries = Vec::new();
    for (key, member) in index_by_key(peers) {
        let mut link = links.remove(&key).unwrap_or_else(|| Link::new(caller.clone(), member));
        queries.push(async move {
            let response = send_request(&mut link, None, Request::Members, QUERY_TIMEOUT).await;
            (key, link, response)
        });
    }
    // The remaining connections lead to nodes that are no longer peers.
    links.clear();

    let mut reported = BTreeMap::new();
    for (key, link, response) in join_all(queries).await {
        links.insert(key, link);
        if let Ok(Response::Members(members)) = response {
            reported.extend(index_by_key(members));
        }
    }
    reported.into_values().take(MAX_REPORTED_NODES).collect()
}

fn index_by_key(members: Vec<Member>) -> BTreeMap<PeerKey, Member> {
    members.into_iter().map(|member| ((member.name.clone(), member.address), member)).collect()
}

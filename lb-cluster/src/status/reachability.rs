//! Reports which members respond, and how many more failures the cluster survives.

use super::metrics::{bool_value, gauge, unlabelled};
use super::report::{Node, millis};
use super::{Observer, Report};
use lb_consensus::raft::Reach;
use lb_proxy::model::module::{Metric, Reading};
use lb_vip::Lease;

/// Number of election timeouts from a holder's last message to the start of its successor's `pause-grace`, even if the
/// first election fails.
const TAKEOVER_TIMEOUTS: u32 = 3;

impl Observer {
    /// Returns whether the member `name` has been silent so briefly that its successor would still spare its connections.
    pub(crate) fn may_be_paused(&self, name: &str) -> bool {
        let Some(view) = self.view() else { return false };
        let Some(seat) = view.status.seats.iter().find(|seat| seat.member.name == name) else { return false };
        let pause_grace = self.flags.pause_grace.get().copied().unwrap_or_default();
        let longest_pause = self.about.election.1 * TAKEOVER_TIMEOUTS + pause_grace;
        self.contacts.get(seat.node).last_message.is_some_and(|at| at.elapsed() < longest_pause)
    }

    /// Returns whether the member `name` has reported that it still serves connections to a VIP that it has released.
    pub(crate) fn is_draining(&self, name: &str) -> bool {
        let all_flags = self.groups.iter().map(|group| &group.flags).chain([&self.flags]);
        all_flags.filter_map(|flags| flags.relay_inbox.get()).any(|inbox| inbox.is_draining(name))
    }
}

/// Adds this node's own observations to `report`. Raft tracks contact only between the leader and its followers.
pub(super) fn add_observations(report: &mut Report, observer: &Observer) {
    let Some(view) = observer.view() else { return };
    for seat in view.status.seats.iter().filter(|seat| seat.node != view.status.node) {
        let contact = observer.contacts.get(seat.node);
        let id = Some(seat.node.to_string());
        let Some(node) = report.nodes.iter_mut().find(|node| node.id == id) else { continue };
        let is_down = contact.reach == Reach::Unreachable;
        node.tcp_only = contact.reach == Reach::TcpOnly;
        if node.reachable.is_none() {
            node.last_contact_ms = contact.last_message.map(|at| millis(at.elapsed()));
            if is_down {
                node.reachable = Some(false);
            } else if contact.last_message.is_some() {
                node.reachable = Some(true);
            }
        }
    }

    // The lease is derived from the shortest election timeout in the cluster, which may be another node's.
    report.lease =
        millis(Lease::new(observer.contacts.shortest_election_timeout(observer.about.election.1)).length());
    report.tolerated_failures = tolerated_failures(report);
}

/// Returns whether the member `name` reaches this node, although the reverse fails.
pub(super) fn is_one_way(observer: &Observer, name: &str) -> bool {
    observer.view().is_some_and(|view| {
        let mut seats = view.status.seats.iter();
        seats.any(|seat| seat.member.name == name && observer.contacts.get(seat.node).is_one_way())
    })
}

fn tolerated_failures(report: &Report) -> u64 {
    let voters = report.nodes.iter().filter(|node| node.votes);
    let up = voters.clone().filter(|node| node.reachable != Some(false) && node.id.is_some()).count();
    let needed = match voters.count() {
        // Either node of a pair can serve alone while the tie-breaker responds.
        2 if report.pair.is_some_and(|pair| pair.tie_breaker) => 1,
        voters => voters / 2 + 1,
    };
    up.saturating_sub(needed) as u64
}

/// Returns the lines for `show cluster`.
pub(super) fn status_lines(report: &Report) -> String {
    let line = |label: &str, applies: fn(&Node) -> bool| {
        let names: Vec<_> =
            report.nodes.iter().filter(|node| applies(node)).map(|node| &*node.name).collect();
        if names.is_empty() { String::new() } else { format!("{label}: {}\n", names.join(" ")) }
    };
    let unreachable = line("unreachable", |node| node.reachable == Some(false));
    let tcp_only = line("tcp-only", |node| node.tcp_only);
    format!("{unreachable}{tcp_only}tolerated failures: {}\n", report.tolerated_failures)
}

pub(super) fn metrics(report: &Report) -> [Metric; 3] {
    let by_node = |read: fn(&Node) -> Option<bool>| {
        let sample =
            |node: &Node| Some((vec![("node", node.name.clone())], Reading::Number(bool_value(read(node)?))));
        report.nodes.iter().filter_map(sample).collect()
    };
    [
        gauge(
            "lb_cluster_node_reachable",
            "Whether the node responds to this node",
            by_node(|node| node.reachable),
        ),
        gauge(
            "lb_cluster_node_tcp_only",
            "Whether the node responds over TCP, but not over UDP",
            by_node(|node| Some(node.tcp_only)),
        ),
        gauge(
            "lb_cluster_tolerated_failures",
            "Number of further node failures that the cluster survives",
            unlabelled(super::metrics::number(report.tolerated_failures)),
        ),
    ]
}

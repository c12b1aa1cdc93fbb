//! A node's `lb_cluster_*` Prometheus metrics.

use super::config::ConfigComparison;
use super::{NodeRole, Observer, Report};
use crate::control::SessionCounts;
use crate::counts::{BOUNDS, Counts, Histogram};
use lb_proxy::model::module::{Metric, Reading};
use std::sync::atomic::Ordering::Relaxed;

pub(super) type Labels = Vec<(&'static str, String)>;

const ROLES: [NodeRole; 6] = [
    NodeRole::Silent,
    NodeRole::Learner,
    NodeRole::Follower,
    NodeRole::Candidate,
    NodeRole::Leader,
    NodeRole::Stopped,
];

/// Collects the node's cluster metrics, except those for shared health checks.
pub(super) fn read(report: &Report, observer: &Observer) -> Vec<Metric> {
    let mut metrics = node_metrics(report);
    // Unlike `report.leader`, this is also set while the leader is silent.
    let leader = observer.view().and_then(|view| Some(view.status.name(view.status.leader?)));
    metrics.extend(member_metrics(report, leader.as_deref()));
    metrics.extend(super::alone::metrics(report, observer));
    metrics.extend(super::reachability::metrics(report));
    if let Some(routes) = route_metric(observer) {
        metrics.push(routes);
    }
    metrics.extend(failover_metrics(report, &observer.counts));
    metrics.extend(session_metrics(observer));
    metrics.extend(peer_request_metrics(&observer.counts));
    metrics.extend(change_metrics(observer));
    metrics.push(config_differences(observer));
    metrics.extend(log_metrics(report));
    metrics.extend(transport_metrics(report));
    metrics
}

/// Returns the metrics for this node's name, its Raft role and the VIPs that it holds.
fn node_metrics(report: &Report) -> Vec<Metric> {
    let info = vec![("cluster", report.cluster.clone()), ("node", report.node.clone())];
    let roles = ROLES.map(|role| (role.name(), bool_value(report.role == role)));
    vec![
        gauge("lb_cluster_info", "Cluster and node names; always 1", vec![(info, Reading::Number(1.0))]),
        gauge("lb_cluster_term", "Current Raft term", unlabelled(number(report.term))),
        gauge(
            "lb_cluster_role",
            "Role of this node: 1 for the current role, 0 for the others",
            labelled("role", roles.into()),
        ),
        gauge(
            "lb_cluster_quorum",
            "Whether this node is in contact with a leader or, as leader, with a quorum",
            unlabelled(bool_value(report.quorum)),
        ),
        gauge(
            "lb_cluster_holds_addresses",
            "Whether this node holds the VIPs (with 'spread on', the leader's VIPs)",
            unlabelled(bool_value(report.holds)),
        ),
        gauge(
            "lb_cluster_holds_address",
            "Whether this node holds the given VIP",
            report
                .addresses
                .iter()
                .map(|vip| (vec![("address", vip.ip.to_string())], Reading::Number(bool_value(vip.holds))))
                .collect(),
        ),
    ]
}

/// Returns the metric of the `routed` and `anycast` addresses, if there are any.
fn route_metric(observer: &Observer) -> Option<Metric> {
    let sample = |(ip, state): (std::net::IpAddr, Result<(), _>)| {
        (vec![("address", ip.to_string())], Reading::Number(bool_value(state.is_ok())))
    };
    let samples: Vec<_> = observer.routes().into_iter().map(sample).collect();
    let doc = "Whether this node announces a route to the given address";
    (!samples.is_empty()).then(|| gauge("lb_cluster_announces_address", doc, samples))
}

/// Returns the metrics about cluster members and two-node failover (`pair on`).
fn member_metrics(report: &Report, leader: Option<&str>) -> Vec<Metric> {
    let witnesses = report.nodes.iter().filter(|node| node.role == NodeRole::Witness).count();
    let proxies = report.nodes.len() - witnesses;
    let last_contact_ms = report
        .nodes
        .iter()
        .filter(|node| report.role == NodeRole::Leader || Some(node.name.as_str()) == leader)
        .filter_map(|node| {
            Some((vec![("node", node.name.clone())], Reading::Number(seconds(node.last_contact_ms?))))
        });
    let maintenance = report
        .nodes
        .iter()
        .map(|node| (vec![("node", node.name.clone())], Reading::Number(bool_value(node.maintenance))));
    let pair = |read: fn(super::report::PairStatus) -> bool| {
        report.pair.map(|pair| unlabelled(bool_value(read(pair)))).unwrap_or_default()
    };

    vec![
        gauge(
            "lb_cluster_nodes",
            "Number of cluster members, by kind",
            labelled("kind", vec![("node", size(proxies)), ("witness", size(witnesses))]),
        ),
        gauge(
            "lb_cluster_node_heard_seconds",
            "Time since the last contact between the leader and the given node",
            last_contact_ms.collect(),
        ),
        gauge("lb_cluster_node_maintenance", "Whether the node is in maintenance", maintenance.collect()),
        gauge(
            "lb_cluster_pair_alone",
            "Whether this node of a pair holds the VIPs without its peer",
            pair(|pair| pair.alone),
        ),
        gauge(
            "lb_cluster_pair_tie_breaker_up",
            "Whether the tie-breaker of a pair responds to this node",
            pair(|pair| pair.tie_breaker),
        ),
    ]
}

/// Returns the metrics of the connections that outlive their node, summed over the VIP groups.
fn session_metrics(observer: &Observer) -> Vec<Metric> {
    let sum = |read: fn(&SessionCounts) -> u64| {
        let groups = observer.groups.iter().map(|group| &group.flags).chain([&observer.flags]);
        number(groups.map(|flags| read(&flags.sessions)).sum())
    };
    let events = vec![
        ("resumed", sum(|counts| counts.resumed.get())),
        ("reset", sum(|counts| counts.reset.get())),
        ("handed_over", sum(|counts| counts.handed_over.load(Relaxed))),
        ("unprotected", sum(|counts| counts.unprotected.get())),
    ];
    vec![
        gauge(
            "lb_cluster_protected_sessions",
            "Number of sessions on this node that another node could resume",
            unlabelled(sum(|counts| counts.protected.load(Relaxed))),
        ),
        counter(
            "lb_cluster_sessions_total",
            "Total number of sessions with 'option session-failover', by event",
            labelled("event", events),
        ),
        counter(
            "lb_cluster_reset_connections_total",
            "Total number of connections of failed holders whose clients this node has prompted to reconnect",
            unlabelled(sum(|counts| counts.reset_connections.load(Relaxed))),
        ),
    ]
}

/// Returns the metrics of leader changes, VIP moves and lease renewals.
fn failover_metrics(report: &Report, counts: &Counts) -> Vec<Metric> {
    vec![
        counter(
            "lb_cluster_leader_changes_total",
            "Total number of leader changes seen by this node",
            unlabelled(number(counts.leader_changes.get())),
        ),
        counter(
            "lb_cluster_address_transitions_total",
            "Total number of times this node acquired or released VIPs",
            labelled(
                "event",
                vec![
                    ("acquired", number(counts.acquired.get())),
                    ("released", number(counts.released.get())),
                ],
            ),
        ),
        counter(
            "lb_cluster_fenced_renewals_total",
            "Total number of lease renewals that came after the guard had closed",
            unlabelled(number(counts.fenced.get())),
        ),
        gauge(
            "lb_cluster_lease_seconds",
            "Duration of the VIP lease after a quorum acknowledgement",
            unlabelled(seconds(report.lease)),
        ),
        histogram(
            "lb_cluster_lease_margin_seconds",
            "Time left on the lease at each renewal",
            &counts.margin,
        ),
        counter(
            "lb_cluster_narrow_renewals_total",
            "Total number of lease renewals with less than half of the lease left",
            unlabelled(number(counts.narrow.get())),
        ),
    ]
}

/// Returns the metrics of requests sent to other nodes.
fn peer_request_metrics(counts: &Counts) -> Vec<Metric> {
    vec![
        histogram("lb_cluster_answer_seconds", "Response time of other nodes", &counts.answers),
        counter(
            "lb_cluster_unanswered_total",
            "Total number of unanswered requests to other nodes",
            unlabelled(number(counts.unanswered.get())),
        ),
    ]
}

/// Returns the metrics of replicated runtime API changes.
fn change_metrics(observer: &Observer) -> Vec<Metric> {
    let counts = &observer.counts;
    let (stored_changes, stored_bytes) = observer.replica.look(|state, _| state.stored_changes());
    vec![
        counter(
            "lb_cluster_proposals_total",
            "Total number of runtime API changes proposed by this node, by outcome",
            labelled(
                "outcome",
                vec![
                    ("made", number(counts.proposals.made.get())),
                    ("refused", number(counts.proposals.refused.get())),
                    ("uncommitted", number(counts.proposals.uncommitted.get())),
                    ("unknown", number(counts.proposals.unknown.get())),
                ],
            ),
        ),
        histogram(
            "lb_cluster_proposal_seconds",
            "Time taken to complete a proposed change",
            &counts.proposals.took,
        ),
        counter(
            "lb_cluster_unmade_changes_total",
            "Total number of replicated changes that failed on this node",
            unlabelled(number(counts.unmade.get())),
        ),
        gauge(
            "lb_cluster_kept_changes",
            "Number of stored runtime API changes that are replayed at startup",
            unlabelled(size(stored_changes)),
        ),
        gauge(
            "lb_cluster_kept_changes_bytes",
            "Size of the stored runtime API changes",
            unlabelled(size(stored_bytes)),
        ),
    ]
}

fn config_differences(observer: &Observer) -> Metric {
    let comparison = ConfigComparison::new(observer);
    let differing = comparison
        .counts()
        .into_iter()
        .map(|(node, count)| (vec![("node", node)], Reading::Number(size(count))));
    gauge(
        "lb_cluster_config_differences",
        "Number of proxy sections that differ between the given node and this node",
        differing.collect(),
    )
}

fn log_metrics(report: &Report) -> Vec<Metric> {
    let behind = report.last.unwrap_or(0).saturating_sub(report.applied.unwrap_or(0));
    vec![
        gauge(
            "lb_cluster_log_last_index",
            "Index of the last Raft log entry",
            unlabelled(number(report.last.unwrap_or(0))),
        ),
        gauge(
            "lb_cluster_apply_lag_entries",
            "Number of Raft log entries not yet applied",
            unlabelled(number(behind)),
        ),
    ]
}

/// Returns the certificate's remaining lifetime and the counters of the cluster port.
fn transport_metrics(report: &Report) -> Vec<Metric> {
    let counters = report.transport;
    vec![
        gauge(
            "lb_cluster_certificate_days",
            "Days until this node's certificate expires",
            report.certificate_days.map(|days| unlabelled(f64::from(days))).unwrap_or_default(),
        ),
        counter(
            "lb_cluster_requests_total",
            "Total number of requests served for other nodes",
            unlabelled(number(counters.requests)),
        ),
        counter(
            "lb_cluster_refused_total",
            "Total number of connections and frames rejected on the cluster port, by reason",
            labelled(
                "reason",
                vec![
                    ("stranger", number(counters.strangers)),
                    ("crowded", number(counters.crowded)),
                    ("handshake", number(counters.handshakes)),
                    ("terms", number(counters.terms)),
                    ("malformed", number(counters.malformed)),
                ],
            ),
        ),
    ]
}

/// Returns one sample per entry of `values`, distinguished by the label `name`.
fn labelled(name: &'static str, values: Vec<(&str, f64)>) -> Vec<(Labels, Reading)> {
    let sample = |(value, number): (&str, f64)| (vec![(name, value.to_owned())], Reading::Number(number));
    values.into_iter().map(sample).collect()
}

pub(super) fn gauge(name: &'static str, doc: &'static str, samples: Vec<(Labels, Reading)>) -> Metric {
    Metric { name, doc, counter: false, samples }
}

pub(super) fn counter(name: &'static str, doc: &'static str, samples: Vec<(Labels, Reading)>) -> Metric {
    Metric { name, doc, counter: true, samples }
}

pub(super) fn histogram(name: &'static str, doc: &'static str, histogram: &Histogram) -> Metric {
    let (counts, sum) = histogram.read();
    let reading = Reading::Histogram { bounds: &BOUNDS, counts, sum: sum.as_secs_f64() };
    gauge(name, doc, vec![(Vec::new(), reading)])
}

pub(super) fn unlabelled(number: f64) -> Vec<(Labels, Reading)> {
    vec![(Vec::new(), Reading::Number(number))]
}

pub(super) fn bool_value(value: bool) -> f64 {
    if value { 1.0 } else { 0.0 }
}

#[expect(clippy::cast_precision_loss, reason = "Prometheus values are 64-bit floats")]
pub(super) fn number(number: u64) -> f64 {
    number as f64
}

fn size(size: usize) -> f64 {
    number(u64::try_from(size).unwrap_or(u64::MAX))
}

fn seconds(millis: u64) -> f64 {
    number(millis) / 1000.0
}

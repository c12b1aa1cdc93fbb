//! The cluster section of the statistics page.

use super::config::ConfigComparison;
use super::{Observer, Report};
use lb_engine::extension::{Panel, RowStatus};

/// Builds the cluster section of the statistics page: a summary line and one row per node.
pub(super) fn panel(report: &Report, observer: &Observer) -> Panel {
    let holder = match (&report.holder, report.quorum) {
        (Some(holder), false) => format!("no quorum, {holder} serves the VIPs alone"),
        (None, false) => "no quorum".to_owned(),
        _ if report.is_spread => "the VIPs are spread across nodes".to_owned(),
        (Some(holder), true) => format!("{holder} holds the VIPs"),
        (None, true) => "no node holds the VIPs".to_owned(),
    };
    let addresses: Vec<_> = report.addresses.iter().map(|address| address.ip.to_string()).collect();
    let left = report.lease_left.map_or_else(String::new, |left| format!(", lease expires in {left} ms"));
    let summary = format!(
        "node {}, {}; term {}; {holder} ({}){left}; {}",
        report.node,
        report.role,
        report.term,
        addresses.join(", "),
        changes(observer)
    );

    let differing = ConfigComparison::new(observer).counts();
    let rows = report.nodes.iter().map(|node| {
        let row_status = match node.reachable {
            Some(true) => RowStatus::Good,
            Some(false) => RowStatus::Bad,
            None => RowStatus::Unknown,
        };
        let last_contact_ms = node
            .last_contact_ms
            .map_or_else(|| "-".to_owned(), |last_contact_ms| format!("{last_contact_ms} ms ago"));
        let held = report.addresses.iter().filter(|address| address.holder.as_ref() == Some(&node.name));
        let held: Vec<_> = held.map(|address| address.ip.to_string()).collect();
        let holds = if report.is_spread {
            held.join(", ")
        } else if report.holder.as_ref() == Some(&node.name) {
            "yes".to_owned()
        } else {
            String::new()
        };

        let votes = if node.votes { "yes" } else { "no" };
        let differing = differing.iter().find(|(name, _)| *name == node.name);
        let config = match differing {
            Some((_, 0)) => "identical".to_owned(),
            Some((_, count)) => format!("{count} sections differ"),
            None => "-".to_owned(),
        };
        let role = format!("{}{}", node.role, if node.maintenance { ", in maintenance" } else { "" });
        let cells: [&str; 7] = [&node.name, &node.address, &role, votes, &holds, &last_contact_ms, &config];
        (row_status, cells.map(str::to_owned).to_vec())
    });

    Panel {
        title: format!("cluster {}", report.cluster),
        summary,
        head: vec!["Node", "Address", "Role", "Votes", "Holds", "Last contact", "Configuration"],
        rows: rows.collect(),
    }
}

/// Summarises the outcomes and mean latency of replicated runtime API changes.
fn changes(observer: &Observer) -> String {
    let proposals = &observer.counts.proposals;
    let (stored, size) = observer.replica.look(|state, _| state.stored_changes());
    let failed = proposals.refused.get() + proposals.uncommitted.get() + proposals.unknown.get();
    let (counts, sum) = proposals.took.read();
    let number: u64 = counts.iter().sum();
    let mean = u32::try_from(number).ok().filter(|number| *number > 0).map(|number| sum / number);
    let took =
        mean.map_or_else(String::new, |mean| format!(", {:.1} ms on average", mean.as_secs_f64() * 1000.0));
    format!(
        "changes proposed by this node: {} applied, {failed} failed{took}; {stored} stored ({size} bytes)",
        proposals.made.get()
    )
}

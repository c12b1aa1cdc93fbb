//! Lists what `lb status` has checked, such as "2 frontends", so that a report without problems shows its scope.

use super::evidence::Evidence;
use lb_proxy::compile::Plan;
use lb_wire::change::tls::Kind;
use std::sync::atomic::Ordering::Relaxed;

pub(super) fn checked(plan: &Plan, evidence: Evidence) -> Vec<String> {
    let backends = plan.backends.snapshot();
    let mut servers = 0;
    let mut probed = 0;
    let mut unverified = 0;
    for backend in backends.iter() {
        let servers_before = servers;
        let probed_before = probed;
        for server in backend.servers.load().iter().filter(|server| !server.in_maintenance()) {
            let has_check = server.check.as_ref().is_some_and(|probe| probe.enabled.load(Relaxed));
            servers += 1;
            if has_check || server.tracked().is_some() {
                probed += 1;
            }
        }
        if servers > servers_before && probed == probed_before {
            unverified += 1;
        }
    }
    let peers = plan.peers.iter().map(|section| section.peers.len().saturating_sub(1)).sum();

    let mut phrases = Vec::new();
    phrases.extend(count(plan.frontends.len(), "frontend"));
    phrases.extend(count(backends.len(), "backend"));
    phrases.extend(count(servers, "server").map(|all| format!("{probed} of {all} by health checks")));
    phrases.extend(count(plan.store.names(Kind::Certificate).len(), "certificate"));
    phrases.extend(count(plan.tables.all().len(), "stick table"));
    phrases.extend(count(peers, "peer"));
    if plan.config.cluster.is_some() && servers > 0 {
        // Only health checks show that a standby reaches a backend. Nothing shows that clients would reach the standby.
        let gap = count(unverified, "backend")
            .map(|backends| format!(" (not for {backends} without health checks)"));
        phrases.push(format!("the standbys' access to the backends{}", gap.unwrap_or_default()));
    }
    let place = if plan.config.cluster.is_some() { " on this node" } else { "" };
    let Evidence { requests, sessions } = evidence;
    if let Some(total) = count(sessions.total as usize, "TCP or UDP exchange") {
        phrases.push(format!("{:.0} of {total} answered{place} in the last minute", sessions.served));
    }
    match count(requests.total as usize, "request") {
        Some(total) => {
            phrases.push(format!("{:.0} of {total} served{place} in the last minute", requests.served))
        }
        None if sessions.total > 0.0 => {}
        None => phrases.push(format!("no request{place} in the last minute")),
    }
    phrases
}

fn count(number: usize, noun: &str) -> Option<String> {
    match number {
        0 => None,
        1 => Some(format!("1 {noun}")),
        _ => Some(format!("{number} {noun}s")),
    }
}

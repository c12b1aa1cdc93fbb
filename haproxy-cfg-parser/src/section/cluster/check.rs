//! Checks that need the whole `cluster` section.

use crate::model::{Cluster, Guard, Holding, Place, Scoped, VirtualAddress};
use crate::{Diagnostic, Severity};
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

/// Lowest allowed `MAX` in `election-timeout MIN MAX`. The leader's lease on a VIP lasts slightly less than
/// 0.8 times `MAX`. With a lower `MAX`, it would be about as short as a tick of the kernel's clock.
const MIN_ELECTION_TIMEOUT_UPPER: Duration = Duration::from_millis(60);
/// Lowest allowed `MAX` in a pair, whose holder must probe the tie-breaker before its lease ends.
const MIN_PAIR_ELECTION_TIMEOUT: Duration = Duration::from_millis(300);
/// Maximum number of VIPs on interfaces in one group.
const MAX_GROUP_SIZE: usize = 2048;
/// Highest allowed `MAX` in `election-timeout MIN MAX`. With a longer timeout, a leaderless cluster would
/// appear to hang.
const MAX_ELECTION_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum number of VIP groups (sets of VIPs that move together). Each group continuously runs its own
/// leader election.
const MAX_GROUPS: usize = 16;
/// Minimum number of voters needed to keep a quorum after losing one node.
const MIN_VOTERS: usize = 3;

/// Validates a complete `cluster` section and returns the diagnostics.
pub(super) fn check(cluster: &Cluster) -> Vec<Diagnostic> {
    let mut checker = ClusterChecker { cluster, diagnostics: Vec::new() };
    checker.check_members();
    checker.check_shared_machines();
    checker.check_pair();
    if cluster.verify.is_some() && cluster.notify.is_none() {
        checker.error("has 'notify-verify' but no 'notify' command to verify.".to_owned(), None);
    }
    checker.check_addresses();
    checker.check_groups();
    checker.check_timeouts();
    checker.check_preferred();
    checker.check_tracked_interfaces();
    checker.check_scopes();
    checker.check_group_settings();
    checker.diagnostics
}

struct ClusterChecker<'a> {
    cluster: &'a Cluster,
    diagnostics: Vec<Diagnostic>,
}

impl ClusterChecker<'_> {
    fn report(&mut self, severity: Severity, place: &Place, text: String, help: Option<&str>) {
        let message = format!("parsing [{place}] : cluster '{}' {text}", self.cluster.name);
        let place = Some(place.clone());
        let help = help.map(str::to_owned);
        self.diagnostics.push(Diagnostic { help, ..Diagnostic::new(severity, place, message) });
    }

    fn error(&mut self, text: String, help: Option<&str>) {
        let place = self.cluster.place.clone();
        self.report(Severity::Alert, &place, text, help);
    }

    /// Rejects `track-interface` if no `virtual-ip` line names an interface. Interfaces are monitored by the
    /// code that adds VIPs to them, which only runs if there is such a line.
    fn check_tracked_interfaces(&mut self) {
        let is_on_interface = |address: &VirtualAddress| address.holding != Holding::BindOnly;
        let has_routes = !self.cluster.routed.is_empty() || !self.cluster.anycast.is_empty();
        if !self.cluster.interfaces.is_empty()
            && !has_routes
            && !self.cluster.addresses.iter().any(is_on_interface)
        {
            let text = "uses 'track-interface', which requires a 'virtual-ip' on an interface.".to_owned();
            self.error(text, Some("check the interface with a `track-script` instead"));
        }
    }

    /// Checks the `for VIP` clauses, which limit a setting to one group. Each must name a declared VIP. With several
    /// groups, `virtual-mac` and `virtual-route` must have such a clause.
    fn check_scopes(&mut self) {
        fn vips<T>(settings: &[Scoped<T>]) -> Vec<Option<IpAddr>> {
            settings.iter().map(|setting| setting.vip).collect()
        }

        let cluster = self.cluster;
        let single_group_scopes = [vips(&cluster.macs), vips(&cluster.routes)].concat();
        if single_group_scopes.contains(&None) && self.cluster.groups().len() != 1 {
            let text =
                "has a 'virtual-mac' or 'virtual-route' that does not belong to exactly one VIP group.";
            self.error(text.to_owned(), Some("end the line with `for VIP`"));
        }

        let all = [
            single_group_scopes,
            vips(&cluster.scripts),
            vips(&cluster.state_scripts),
            vips(&cluster.group_interfaces),
            vips(&cluster.preempt_delays),
        ];
        for vip in all.into_iter().flatten().flatten() {
            if !self.cluster.addresses.iter().any(|address| address.ip == vip) {
                self.error(format!("has a setting 'for {vip}', which is not a VIP with a holder."), None);
            }
        }
    }

    /// Rejects settings that would have no effect on their group, or that contradict each other.
    fn check_group_settings(&mut self) {
        fn count<T>(settings: &[Scoped<T>], vips: &[IpAddr]) -> usize {
            settings.iter().filter_map(|setting| setting.of(vips)).count()
        }

        let cluster = self.cluster;
        if cluster.track_bgp == Some(true) && cluster.routed.is_empty() && cluster.anycast.is_empty() {
            self.error("has 'track-bgp on', but no 'routed' or 'anycast' address.".to_owned(), None);
        }

        let mut macs = BTreeSet::new();
        for group in cluster.groups() {
            let vips: Vec<IpAddr> = group.addresses.iter().map(|address| address.ip).collect();
            let interfaces = group.addresses.iter().filter_map(|address| match &address.holding {
                Holding::Interface(name) => Some(name),
                Holding::BindOnly => None,
            });
            let interface_vip_count = interfaces.clone().count();
            let interfaces: BTreeSet<_> = interfaces.collect();
            let is_routed = vips.iter().any(|vip| cluster.routed.contains(vip));
            let mac = cluster.macs.iter().find_map(|mac| mac.of(&vips));

            let problem = if interfaces.is_empty() && (mac.is_some() || count(&cluster.routes, &vips) > 0) {
                "a 'virtual-mac' or 'virtual-route', but no VIP on an interface"
            } else if interfaces.is_empty() && !is_routed && count(&cluster.group_interfaces, &vips) > 0 {
                "a 'track-interface', but only 'bind-only' VIPs"
            } else if count(&cluster.macs, &vips) > 1 {
                "more than one 'virtual-mac'"
            } else if mac.is_some() && cluster.guard == Guard::Weak {
                "a 'virtual-mac', which requires 'guard kernel'"
            } else if !claim_mac(&mut macs, mac, &interfaces) {
                "the 'virtual-mac' of another group on the same interface"
            } else if interface_vip_count > MAX_GROUP_SIZE {
                &format!("more than {MAX_GROUP_SIZE} VIPs on interfaces")
            } else {
                continue;
            };
            if let Some(head) = group.addresses.first() {
                self.report(
                    Severity::Alert,
                    &head.place,
                    format!("gives the group of {} {problem}.", head.ip),
                    None,
                );
            }
        }
    }

    /// Warns about nodes that share an IP address, because one machine failure would cost several votes.
    /// Loopback addresses are exempt, as they indicate a test setup, and so are unresolved host names.
    fn check_shared_machines(&mut self) {
        let nodes = &self.cluster.nodes;
        let is_exempt = |ip: IpAddr| ip.is_loopback() || ip.is_unspecified();
        for (index, node) in nodes.iter().enumerate().filter(|(_, node)| !is_exempt(node.address.ip())) {
            if let Some(other) =
                nodes.iter().take(index).find(|other| other.address.ip() == node.address.ip())
            {
                let text = format!(
                    "has '{}' and '{}' on one machine, whose failure costs two votes.",
                    other.name, node.name
                );
                self.report(Severity::Warning, &node.place, text, Some("use a third machine, or `pair on`"));
            }
        }
    }

    fn check_pair(&mut self) {
        if !self.cluster.pair {
            if self.cluster.tie_breaker.is_some() {
                self.error("has a 'tie-breaker', which requires 'pair on'.".to_owned(), None);
            }
            return;
        }

        let Cluster { nodes, addresses, guard, .. } = self.cluster;
        let is_cluster_address =
            |ip| nodes.iter().any(|node| node.address.ip() == ip) || addresses.iter().any(|vip| vip.ip == ip);
        let has_two_full_nodes = nodes.len() == 2 && !nodes.iter().any(|node| node.witness);
        let problem = if !self.cluster.is_invited && !has_two_full_nodes {
            "has 'pair on', which requires exactly two nodes and no witness."
        } else if !self.cluster.routed.is_empty() {
            "has 'pair on', which excludes 'routed' VIPs; add a witness instead."
        } else if addresses.is_empty() && !self.cluster.has_move_script() {
            "has 'pair on', but neither a 'virtual-ip' nor a 'notify' or 'notify-master' command."
        } else if *guard == Guard::Weak {
            "has 'pair on', which requires 'guard kernel'."
        } else if self.cluster.tie_breaker.is_some_and(is_cluster_address) {
            "has a 'tie-breaker' that is one of its own addresses; name a third host."
        } else {
            return;
        };
        self.error(problem.to_owned(), None);
    }

    fn check_members(&mut self) {
        let place = self.cluster.place.clone();
        let voters = self.cluster.nodes.len();
        let candidates = self.cluster.nodes.iter().filter(|node| !node.witness).count();
        if self.cluster.data_dir.is_empty() {
            self.error(
                "has no 'data-dir', which is required to store the Raft log and votes.".to_owned(),
                Some("add `data-dir /var/lib/lb`"),
            );
        }

        if self.cluster.is_invited {
            if voters > 0 || self.cluster.trust.is_some() {
                self.error(
                    "has 'membership invited', which excludes 'node', 'crt' and 'secret-file'.".to_owned(),
                    None,
                );
            }
            if self.cluster.bootstraps_automatically {
                self.error("has 'bootstrap auto', which requires 'node' lines.".to_owned(), None);
            }
            if self.cluster.spread && self.cluster.groups().iter().any(|group| group.preferred.is_empty()) {
                let text = "has 'spread on' and no 'node' lines, so one node may hold all VIPs.".to_owned();
                self.report(
                    Severity::Warning,
                    &place,
                    text,
                    Some("end each `virtual-ip` line with `prefer NODE`"),
                );
            }
        }

        if self.cluster.pair || self.cluster.is_invited {
            return;
        }
        if voters < MIN_VOTERS {
            let text =
                format!("has {voters} of the {MIN_VOTERS} nodes needed to keep a quorum when one fails.");
            self.error(
                text,
                Some("add a node, which can be a `witness` that only votes; for two machines, add `pair on`"),
            );
        } else if voters.is_multiple_of(2) {
            let text =
                format!("has {voters} nodes: an even number tolerates no more failures than one node fewer.");
            self.report(Severity::Warning, &place, text, Some("add a `witness`"));
        }

        if candidates == 0 && voters > 0 {
            self.error("has only witness nodes, so no node can hold a VIP.".to_owned(), None);
        } else if candidates == 1 && voters >= MIN_VOTERS {
            let text = "has only one non-witness node, so failover is not possible.".to_owned();
            self.report(Severity::Warning, &place, text, None);
        }
    }

    fn check_addresses(&mut self) {
        let place = self.cluster.place.clone();
        let anycast = &self.cluster.anycast;
        for node in self.cluster.nodes.iter().filter(|node| anycast.contains(&node.address.ip())) {
            let text = format!("uses the address of node '{}' as an anycast address.", node.name);
            self.error(text, Some("choose a VIP that is not a node's address"));
        }

        if self.cluster.addresses.is_empty() && anycast.is_empty() && !self.cluster.has_move_script() {
            let text = "has no 'virtual-ip', so there is no VIP to fail over.".to_owned();
            self.report(Severity::Warning, &place, text, None);
        }

        for address in &self.cluster.addresses {
            let ip = address.ip;
            if let Some(node) = self.cluster.nodes.iter().find(|node| node.address.ip() == ip) {
                let text = format!("uses {ip} both as a VIP and as the address of node '{}'.", node.name);
                self.report(
                    Severity::Alert,
                    &address.place,
                    text,
                    Some("choose a VIP that is not a node's address"),
                );
            }
            if ip.is_loopback() && matches!(address.holding, Holding::Interface(_)) {
                let text = format!("cannot announce {ip} on an interface: it is a loopback address.");
                self.report(
                    Severity::Alert,
                    &address.place,
                    text,
                    Some("use `bind-only` instead of `interface`"),
                );
            }
        }
    }

    fn check_timeouts(&mut self) {
        let (shortest, longest) = self.cluster.election;
        let heartbeat = self.cluster.heartbeat;
        let ms = |time: Duration| time.as_millis();
        let lowest = if self.cluster.pair { MIN_PAIR_ELECTION_TIMEOUT } else { MIN_ELECTION_TIMEOUT_UPPER };
        if longest < lowest || longest > MAX_ELECTION_TIMEOUT {
            let text = format!(
                "has a maximum 'election-timeout' of {} ms; it must be between {} ms and {} s.",
                ms(longest),
                ms(lowest),
                MAX_ELECTION_TIMEOUT.as_secs()
            );
            self.error(text, None);
        }

        if shortest >= longest {
            let text = format!(
                "has an 'election-timeout' from {} to {} ms; without a range to randomise over, \
                 elections end in split votes.",
                ms(shortest),
                ms(longest)
            );
            self.error(text, Some("make the maximum greater than the minimum"));
        }

        // Heartbeats must be frequent enough that the leader keeps its VIP lease when a few are lost. They
        // must also arrive before a follower's election timeout expires.
        if heartbeat < Duration::from_millis(1) || heartbeat * 3 > longest || heartbeat * 3 > shortest * 2 {
            let text = format!(
                "has a 'heartbeat' of {} ms; it must be at least 1 ms, at most a third of the \
                 maximum 'election-timeout' ({} ms) and at most two thirds of the minimum ({} ms).",
                ms(heartbeat),
                ms(longest),
                ms(shortest)
            );
            self.error(text, None);
        }
    }

    /// Checks the `with` and `prefer` clauses of `virtual-ip` lines, and the number of VIP groups.
    fn check_groups(&mut self) {
        let addresses = &self.cluster.addresses;
        for address in addresses {
            let has_placement = address.with.is_some() || !address.preferred.is_empty();
            let text = if has_placement && !self.cluster.spread {
                format!("uses 'with' or 'prefer' on VIP {}, which requires 'spread on'.", address.ip)
            } else if let Some(with) = address.with
                && !addresses.iter().any(|other| other.ip == with && other.with.is_none())
            {
                format!(
                    "places VIP {} with {with}, which is not a declared VIP or has a 'with' of its own.",
                    address.ip
                )
            } else {
                continue;
            };
            let help = (!self.cluster.spread).then_some("add `spread on`");
            self.report(Severity::Alert, &address.place, text, help);
        }

        let count = self.cluster.groups().len();
        if count > MAX_GROUPS {
            let text = format!("has {count} independent VIP groups; the maximum is {MAX_GROUPS}.");
            self.error(text, Some("group VIPs with `virtual-ip ... with IP`"));
        }
    }

    fn check_preferred(&mut self) {
        let cluster = self.cluster;
        let lists = cluster.addresses.iter().map(|address| &address.preferred).chain([&cluster.preferred]);
        for list in lists {
            for (index, name) in list.iter().enumerate() {
                let reason = match cluster.nodes.iter().find(|node| node.name == *name) {
                    None if self.cluster.is_invited => continue,
                    None => "which is not a declared node",
                    Some(node) if node.witness => "which is a witness and cannot hold a VIP",
                    _ if list.iter().take(index).any(|other| other == name) => {
                        "which is listed more than once"
                    }
                    Some(_) => continue,
                };
                self.error(format!("prefers '{name}', {reason}."), None);
            }
        }
    }
}

/// Reserves a group's virtual MAC, if any, on its interfaces. Returns false if it is already reserved there.
fn claim_mac<'a>(
    claimed: &mut BTreeSet<([u8; 6], &'a String)>,
    mac: Option<&[u8; 6]>,
    interfaces: &BTreeSet<&'a String>,
) -> bool {
    let Some(mac) = mac else { return true };
    for interface in interfaces {
        if !claimed.insert((*mac, interface)) {
            return false;
        }
    }
    true
}

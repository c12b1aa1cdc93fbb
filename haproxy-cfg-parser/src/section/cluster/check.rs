//! Checks that need the whole `cluster` section.

use crate::model::{Cluster, Holding, Place, VirtualAddress};
use crate::{Diagnostic, Severity};
use std::time::Duration;

/// Lower bound on the maximum election timeout. The VIP lease lasts 0.8 of that timeout, minus the
/// guard's latency, and must survive lost heartbeats.
const MIN_ELECTION_TIMEOUT_UPPER: Duration = Duration::from_millis(300);
/// Upper bound on the maximum election timeout. With a longer one, a leaderless cluster would
/// appear to hang.
const MAX_ELECTION_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum number of independently held VIP groups, each of which runs its own continuous election.
const MAX_GROUPS: usize = 16;
/// Minimum number of voters needed to keep a quorum after losing one node.
const MIN_VOTERS: usize = 3;

/// Validates a complete `cluster` section and returns the diagnostics.
pub(super) fn check(cluster: &Cluster) -> Vec<Diagnostic> {
    let mut checker = ClusterChecker { cluster, list: Vec::new() };
    checker.members();
    checker.addresses();
    checker.groups();
    checker.timeouts();
    checker.preferred();
    checker.tracked_interfaces();
    checker.list
}

struct ClusterChecker<'a> {
    cluster: &'a Cluster,
    list: Vec<Diagnostic>,
}

impl ClusterChecker<'_> {
    fn report(&mut self, severity: Severity, place: &Place, text: String, help: Option<&str>) {
        let message = format!("parsing [{place}] : cluster '{}' {text}", self.cluster.name);
        let (place, help) = (Some(place.clone()), help.map(str::to_owned));
        self.list.push(Diagnostic { severity, place, span: None, message, help });
    }

    fn error(&mut self, text: String, help: Option<&str>) {
        let place = self.cluster.place.clone();
        self.report(Severity::Alert, &place, text, help);
    }

    /// Rejects `track-interface` unless a VIP is placed on an interface, because the component that
    /// configures those VIPs also monitors the interfaces.
    fn tracked_interfaces(&mut self) {
        let is_placed = |address: &VirtualAddress| address.holding != Holding::BindOnly;
        if !self.cluster.interfaces.is_empty() && !self.cluster.addresses.iter().any(is_placed) {
            let text = "has a 'track-interface', and no 'virtual-ip' on an interface.".to_owned();
            self.error(text, Some("have a `track-script` look at it"));
        }
    }

    fn members(&mut self) {
        let place = self.cluster.place.clone();
        let voters = self.cluster.nodes.len();
        let candidates = self.cluster.nodes.iter().filter(|node| !node.witness).count();
        if self.cluster.data_dir.is_empty() {
            self.error(
                "has no 'data-dir': votes must survive a restart.".to_owned(),
                Some("add `data-dir /var/lib/lb`"),
            );
        }
        if voters < MIN_VOTERS {
            let text = format!("has {voters} of the {MIN_VOTERS} nodes that it takes to outvote a lost one.");
            self.error(text, Some("a third node may be a `witness`, which only votes"));
        } else if voters.is_multiple_of(2) {
            let text = format!("has {voters} nodes: an even number bears no more losses than one less.");
            self.report(Severity::Warning, &place, text, Some("add a `witness`"));
        }
        if candidates == 0 && voters > 0 {
            self.error("has witnesses only: no node may hold an address.".to_owned(), None);
        } else if candidates == 1 && voters >= MIN_VOTERS {
            let text = "has one node that is no witness: nothing takes over from it.".to_owned();
            self.report(Severity::Warning, &place, text, None);
        }
    }

    fn addresses(&mut self) {
        let place = self.cluster.place.clone();
        if self.cluster.addresses.is_empty() {
            let text = "has no 'virtual-ip': its leader holds nothing.".to_owned();
            self.report(Severity::Warning, &place, text, None);
        }
        for address in &self.cluster.addresses {
            let ip = address.ip;
            if let Some(node) = self.cluster.nodes.iter().find(|node| node.address.ip() == ip) {
                let text = format!("would move {ip}, by which node '{}' is reached.", node.name);
                self.report(Severity::Alert, &address.place, text, Some("a virtual address is nobody's own"));
            }
            if ip.is_loopback() && matches!(address.holding, Holding::Interface(_)) {
                let text = format!("cannot announce {ip}, a loopback address, on an interface.");
                self.report(Severity::Alert, &address.place, text, Some("write `bind-only`"));
            }
        }
    }

    fn timeouts(&mut self) {
        let (shortest, longest) = self.cluster.election;
        let heartbeat = self.cluster.heartbeat;
        let ms = |time: Duration| time.as_millis();
        if longest < MIN_ELECTION_TIMEOUT_UPPER || longest > MAX_ELECTION_TIMEOUT {
            let text = format!(
                "has an 'election-timeout' of up to {} ms; it must be between {} ms and {} s.",
                ms(longest),
                ms(MIN_ELECTION_TIMEOUT_UPPER),
                MAX_ELECTION_TIMEOUT.as_secs()
            );
            self.error(text, None);
        }
        if shortest >= longest {
            let text = format!(
                "has an 'election-timeout' from {} to {} ms: nodes that wait equally long split their votes.",
                ms(shortest),
                ms(longest)
            );
            self.error(text, Some("the second time must be longer than the first"));
        }
        // A lease must survive a few lost heartbeats, and a follower must not time out before the
        // next heartbeat is due.
        if heartbeat < Duration::from_millis(1) || heartbeat * 3 > longest || heartbeat * 3 > shortest * 2 {
            let text = format!(
                "has a 'heartbeat' of {} ms; it must be from 1 ms to a third of the longest wait of 'election-timeout', {} ms, and two thirds of the shortest, {} ms.",
                ms(heartbeat),
                ms(longest),
                ms(shortest)
            );
            self.error(text, None);
        }
    }

    /// Checks the `with` and `prefer` clauses of `virtual-ip` lines, and the number of VIP groups.
    fn groups(&mut self) {
        let addresses = &self.cluster.addresses;
        for address in addresses {
            let has_placement = address.with.is_some() || !address.preferred.is_empty();
            let text = match address.with {
                _ if has_placement && !self.cluster.spread => {
                    format!(
                        "has 'with' or 'prefer' at {}, and one node that holds all addresses.",
                        address.ip
                    )
                }
                Some(with) if !addresses.iter().any(|other| other.ip == with && other.with.is_none()) => {
                    format!("has {} with {with}, which no line has that is without 'with'.", address.ip)
                }
                _ => continue,
            };
            let help = (!self.cluster.spread).then_some("add `spread on`");
            self.report(Severity::Alert, &address.place, text, help);
        }
        let count = self.cluster.groups().len();
        if count > MAX_GROUPS {
            let text = format!("spreads {count} addresses; {MAX_GROUPS} may have holders of their own.");
            self.error(text, Some("keep some together: `virtual-ip ... with IP`"));
        }
    }

    fn preferred(&mut self) {
        let cluster = self.cluster;
        let lists = cluster.addresses.iter().map(|address| &address.preferred).chain([&cluster.preferred]);
        for list in lists {
            for (index, name) in list.iter().enumerate() {
                let reason = match cluster.nodes.iter().find(|node| node.name == *name) {
                    None => "which is no node of it",
                    Some(node) if node.witness => "a witness, which holds nothing",
                    _ if list.iter().take(index).any(|other| other == name) => "twice",
                    Some(_) => continue,
                };
                self.error(format!("prefers '{name}', {reason}."), None);
            }
        }
    }
}

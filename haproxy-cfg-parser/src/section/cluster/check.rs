//! Checks that need the whole `cluster` section.

use crate::model::{Cluster, Holding, Place, VirtualAddress};
use crate::{Diagnostic, Severity};
use std::time::Duration;

/// Lower bound on the maximum election timeout. The VIP lease lasts 0.8 of that timeout, minus the
/// guard's latency, and must survive lost heartbeats.
const SHORTEST_LEASE: Duration = Duration::from_millis(300);
/// Upper bound on the maximum election timeout. With a longer one, a leaderless cluster would
/// appear to hang.
const LONGEST: Duration = Duration::from_secs(60);
/// Maximum number of independently held VIP groups, each of which runs its own continuous election.
const MOST_GROUPS: usize = 16;
/// Minimum number of voters needed to keep a quorum after losing one node.
const VOTERS: usize = 3;

/// Validates a complete `cluster` section and returns the diagnostics.
pub(super) fn check(cluster: &Cluster) -> Vec<Diagnostic> {
    let mut findings = Findings { cluster, list: Vec::new() };
    findings.members();
    findings.addresses();
    findings.groups();
    findings.times();
    findings.preferred();
    findings.tracked();
    findings.list
}

struct Findings<'a> {
    cluster: &'a Cluster,
    list: Vec<Diagnostic>,
}

impl Findings<'_> {
    fn say(&mut self, severity: Severity, place: &Place, text: String, help: Option<&str>) {
        let message = format!("parsing [{place}] : cluster '{}' {text}", self.cluster.name);
        let (place, help) = (Some(place.clone()), help.map(str::to_owned));
        self.list.push(Diagnostic { severity, place, span: None, message, help });
    }

    fn wrong(&mut self, text: String, help: Option<&str>) {
        let place = self.cluster.place.clone();
        self.say(Severity::Alert, &place, text, help);
    }

    /// Rejects `track-interface` unless a VIP is placed on an interface, because the component that
    /// configures those VIPs also monitors the interfaces.
    fn tracked(&mut self) {
        let is_placed = |address: &VirtualAddress| address.holding != Holding::BindOnly;
        if !self.cluster.interfaces.is_empty() && !self.cluster.addresses.iter().any(is_placed) {
            let text = "has a 'track-interface', and no 'virtual-ip' on an interface.".to_owned();
            self.wrong(text, Some("have a `track-script` look at it"));
        }
    }

    fn members(&mut self) {
        let place = self.cluster.place.clone();
        let voters = self.cluster.nodes.len();
        let carriers = self.cluster.nodes.iter().filter(|node| !node.witness).count();
        if self.cluster.data_dir.is_empty() {
            self.wrong(
                "has no 'data-dir': votes must survive a restart.".to_owned(),
                Some("add `data-dir /var/lib/lb`"),
            );
        }
        if voters < VOTERS {
            let text = format!("has {voters} of the {VOTERS} nodes that it takes to outvote a lost one.");
            self.wrong(text, Some("a third node may be a `witness`, which only votes"));
        } else if voters.is_multiple_of(2) {
            let text = format!("has {voters} nodes: an even number bears no more losses than one less.");
            self.say(Severity::Warning, &place, text, Some("add a `witness`"));
        }
        if carriers == 0 && voters > 0 {
            self.wrong("has witnesses only: no node may hold an address.".to_owned(), None);
        } else if carriers == 1 && voters >= VOTERS {
            let text = "has one node that is no witness: nothing takes over from it.".to_owned();
            self.say(Severity::Warning, &place, text, None);
        }
    }

    fn addresses(&mut self) {
        let place = self.cluster.place.clone();
        if self.cluster.addresses.is_empty() {
            let text = "has no 'virtual-ip': its leader holds nothing.".to_owned();
            self.say(Severity::Warning, &place, text, None);
        }
        for address in &self.cluster.addresses {
            let ip = address.ip;
            if let Some(node) = self.cluster.nodes.iter().find(|node| node.address.ip() == ip) {
                let text = format!("would move {ip}, by which node '{}' is reached.", node.name);
                self.say(Severity::Alert, &address.place, text, Some("a virtual address is nobody's own"));
            }
            if ip.is_loopback() && matches!(address.holding, Holding::Interface(_)) {
                let text = format!("cannot announce {ip}, a loopback address, on an interface.");
                self.say(Severity::Alert, &address.place, text, Some("write `bind-only`"));
            }
        }
    }

    fn times(&mut self) {
        let (shortest, longest) = self.cluster.election;
        let heartbeat = self.cluster.heartbeat;
        let ms = |time: Duration| time.as_millis();
        if longest < SHORTEST_LEASE || longest > LONGEST {
            let text = format!(
                "has an 'election-timeout' of up to {} ms; it must be between {} ms and {} s.",
                ms(longest),
                ms(SHORTEST_LEASE),
                LONGEST.as_secs()
            );
            self.wrong(text, None);
        }
        if shortest >= longest {
            let text = format!(
                "has an 'election-timeout' from {} to {} ms: nodes that wait equally long split their votes.",
                ms(shortest),
                ms(longest)
            );
            self.wrong(text, Some("the second time must be longer than the first"));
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
            self.wrong(text, None);
        }
    }

    /// Checks the `with` and `prefer` clauses of `virtual-ip` lines, and the number of VIP groups.
    fn groups(&mut self) {
        let addresses = &self.cluster.addresses;
        for address in addresses {
            let asks = address.with.is_some() || !address.preferred.is_empty();
            let text = match address.with {
                _ if asks && !self.cluster.spread => {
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
            self.say(Severity::Alert, &address.place, text, help);
        }
        let count = self.cluster.groups().len();
        if count > MOST_GROUPS {
            let text = format!("spreads {count} addresses; {MOST_GROUPS} may have holders of their own.");
            self.wrong(text, Some("keep some together: `virtual-ip ... with IP`"));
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
                self.wrong(format!("prefers '{name}', {reason}."), None);
            }
        }
    }
}

//! The settings and the arithmetic of priority tiers, zones and the panic threshold.
//!
//! A backend's servers form *groups* by tier and zone, in order of preference. A group takes all traffic while its
//! healthy fraction is at least `spill-threshold`. Below that, part of the traffic *spills* to the next group. For
//! example, with a threshold of 70 %, a group that is 35 % healthy keeps half of the traffic.

use haproxy_cfg_parser::model::{Config, Proxy, ServerLine};
use haproxy_cfg_parser::setting::{self, Key, Kind, Line, Zone};
use lb_wire::process;
use serde::{Deserialize, Serialize};

const DEFAULT_SPILL_THRESHOLD: u32 = 70;

/// The fixed-point value of 100 %. Integers give every node of a cluster the same result.
pub const WHOLE: u64 = 1 << 20;

/// A backend's rules for dividing traffic between groups of servers. Thresholds are percentages.
#[derive(Clone, Debug, Default)]
pub(crate) struct Policy {
    /// This node's zone.
    pub(crate) zone: Option<String>,
    pub(crate) spill_threshold: u32,
    /// Whether traffic also spills when a group's servers are all at their connection limit.
    pub(crate) spills_when_full: bool,
    /// Health below which the backend also uses servers that are down (panic mode); 0 disables this.
    pub(crate) panic_threshold: u32,
    pub(crate) all_backups: bool,
    /// Whether requests are only simulated, as by `lb explain`. A selection must then not depend on earlier requests.
    pub(crate) is_rehearsal: bool,
}

impl Policy {
    pub(crate) fn of(proxy: &Proxy, config: Option<&Config>) -> Self {
        // `balance sticky` uses one server at a time. With a threshold of 0, traffic is never split between groups.
        let is_sticky = proxy.balance.as_ref().is_some_and(|line| line.algorithm == "sticky");
        let threshold = proxy.get(setting::SPILL_THRESHOLD).unwrap_or(DEFAULT_SPILL_THRESHOLD);
        Self {
            zone: config.and_then(node_zone),
            spill_threshold: if is_sticky { 0 } else { threshold },
            spills_when_full: proxy.get(setting::SPILL_WHEN_FULL) == Some(true),
            panic_threshold: proxy.get(setting::PANIC_THRESHOLD).unwrap_or(0),
            all_backups: proxy.options.allbackups,
            is_rehearsal: config.is_some_and(|config| config.modules.is_rehearsal),
        }
    }
}

/// Returns the name by which `zone ... nodes` refers to this node.
pub(crate) fn node_name(config: &Config) -> String {
    let cluster_node_name = config.local_node().map(|node| node.name.clone());
    cluster_node_name.or_else(|| config.global.localpeer.clone()).unwrap_or_else(process::hostname)
}

/// Returns this node's zone: that of the `zone NAME nodes ...` line that lists it, or else of a plain `zone NAME` line.
pub fn node_zone(config: &Config) -> Option<String> {
    let lines = || config.global.all(setting::NODE_ZONE);
    let listed =
        lines().find(|words| words.get(2..).is_some_and(|nodes| nodes.contains(&node_name(config).into())));
    Some(listed.or_else(|| lines().find(|words| words.len() == 1))?.first()?.display().to_owned())
}

/// Returns whether `line` has a `tier` or a `zone`.
pub(crate) fn is_tiered(line: &ServerLine) -> bool {
    line.has(setting::TIER) || line.has(setting::ZONE)
}

/// Returns whether `line` takes the value of the option `key` from DNS or service discovery.
pub fn is_auto<K>(line: &ServerLine, key: Key<Line, K>) -> bool {
    line.words(key).is_some_and(|words| words == ["auto"])
}

/// The data that DNS or a discovery source has on a server, besides its address and weight.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Listing {
    pub tier: Option<u16>,
    pub zone: Option<String>,
    /// Whether the tier and zone apply even without `auto`.
    pub overrides: bool,
    /// Whether the source considers the server unhealthy.
    pub is_failing: bool,
    /// Whether the source has removed the server, which only finishes its connections.
    pub has_left: bool,
}

impl Listing {
    /// Parses a source's labels. An invalid tier counts as the last, and an invalid zone as absent, so that a mistake
    /// never makes a server preferred.
    pub fn from_labels(tier: Option<&String>, zone: Option<&String>) -> Self {
        Self {
            tier: tier.map(|text| text.parse().unwrap_or(u16::MAX)),
            zone: zone.filter(|text| Zone::parse(text).is_some()).cloned(),
            ..Self::default()
        }
    }

    /// Returns the tier and zone of a server that is configured by `line`.
    pub fn locate<'a>(&'a self, line: &'a ServerLine) -> (u16, Option<&'a str>) {
        let tier = if self.tier.is_some() && (self.overrides || is_auto(line, setting::TIER)) {
            self.tier
        } else {
            line.get(setting::TIER)
        };
        let zone = if self.zone.is_some() && (self.overrides || is_auto(line, setting::ZONE)) {
            self.zone.as_deref()
        } else {
            line.get(setting::ZONE)
        };
        (tier.unwrap_or(0), zone)
    }
}

/// Divides the traffic between groups, given their healthy fractions in order of preference. Each takes up to
/// `health / threshold`. If that leaves traffic over, all shares grow by the same factor.
pub(crate) fn shares(healths: impl Iterator<Item = u64>, threshold: u32) -> Vec<u64> {
    let mut remaining = WHOLE;
    let mut shares = Vec::new();
    for health in healths {
        let limit = match (health, threshold) {
            (0, _) => 0,
            (_, 0) => WHOLE,
            _ => (health * 100).div_ceil(u64::from(threshold)),
        };
        let share = limit.min(remaining);
        remaining -= share;
        shares.push(share);
    }

    let assigned = (WHOLE - remaining).max(1);
    shares.into_iter().map(|share| share * WHOLE / assigned).collect()
}

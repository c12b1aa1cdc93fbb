//! Sorts a backend's servers into groups by tier and zone. Each server also gets a *role*, which determines whether it
//! takes requests from the backend's queue.
//!
//! A *tier* is a level of preference, and a *zone* a location such as a data centre. The most preferred group gets all
//! traffic while it is healthy enough; otherwise a share *spills* to the next group. If too few servers are healthy in
//! every group (`panic-threshold`), the backend *panics*: it ignores health and uses all enabled servers. A *listing*
//! is the tier, zone and health that DNS or service discovery reports for a server.
//!
//! The active balancer assigns the roles as it follows the servers' changes. A `Layout` describes the same division,
//! for statistics and other reports.

use super::census::Census;
use super::{Operational, Server, ServerPool, admin};
use crate::base::tiers::{Listing, Policy, is_tiered};
use arc_swap::ArcSwapOption;
use lb_wire::change::ServerState;
use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicU8};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Role {
    /// The role of every server of a backend without a `Layout`.
    Ungrouped = 0,
    /// The server's group receives load-balanced traffic.
    Serving,
    /// The server takes only persistent and redispatched requests.
    Standby,
    /// The server takes requests whatever its health.
    Panic,
}

#[derive(Debug, Default)]
pub(super) struct ServerTier {
    listing: ArcSwapOption<Listing>,
    role: AtomicU8,
}

#[derive(Debug, Default)]
pub(super) struct PoolTiers {
    /// Whether the backend has ever had a tier or a zone.
    pub(super) is_used: AtomicBool,
    pub(super) is_panicking: AtomicBool,
}

/// The division of a backend's traffic at one moment.
#[derive(Debug)]
pub struct Layout {
    /// The groups, most preferred first.
    pub groups: Vec<Group>,
    pub is_panicking: bool,
}

/// The servers of one tier that are either inside or outside this node's zone.
#[derive(Debug)]
pub struct Group {
    pub key: GroupKey,
    /// The usable fraction of the group's capacity, where `WHOLE` stands for 100%.
    pub health: u64,
    /// The group's fraction of the traffic, out of `WHOLE`.
    pub share: u64,
    /// The indices of the servers that the balancer may select.
    members: Vec<usize>,
}

/// The identity of a group. The field order is the order of preference.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct GroupKey {
    pub is_backup: bool,
    pub tier: u16,
    pub is_remote: bool,
}

/// A server's contribution to its group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Capacity {
    pub(crate) group: GroupKey,
    /// The index among the backend's servers.
    pub(crate) index: u32,
    /// A hash of the name of the server's zone.
    pub(crate) zone: Option<u32>,
    /// The weight at full health; at least 1.
    pub(crate) nominal: u32,
    pub(crate) weight: u32,
    /// The progress of slow start, which ends at `STEPS`.
    pub(crate) step: u32,
    /// The weight multiplied by `step`. It is 0 for an unusable server.
    pub(crate) usable: u32,
    /// Whether the server would take requests if it were healthy: it has a weight, and is not in maintenance or drain.
    pub(super) is_enabled: bool,
    /// Whether the server is enabled and not down. An ejected server counts as healthy, because a panic would put it back
    /// in use.
    pub(super) is_healthy: bool,
    /// Whether the balancer may select the server. This depends on the other servers, so [`Self::new`] leaves it unset.
    pub(crate) is_eligible: bool,
}

impl Capacity {
    /// Returns `None` for a server that does not count towards its group's capacity, such as an unused `server-template`
    /// slot or a server that discovery has removed.
    pub(crate) fn new(server: &Server, index: u32, policy: &Policy) -> Option<Self> {
        let listing = server.listing();
        let unlisted = Listing::default();
        let listing = listing.as_deref().unwrap_or(&unlisted);

        // `add server` creates a server in maintenance. If it has never gone down, it has not been in service yet.
        let is_newly_added = server.dynamic && !server.discovered && server.downs.load(Relaxed) == 0;
        let is_unresolved = server.admin.load(Relaxed) & admin::RESOLUTION_MAINT != 0;
        let is_spare = server.in_maintenance()
            && (server.config.disabled || is_newly_added || is_unresolved || listing.has_left);

        // A weight that was lowered at runtime counts as lost capacity, unless DNS or discovery supplies the weight.
        let weight = server.weight.load(Relaxed);
        let has_listed_weight = server.discovered || server.service().is_some();
        let nominal = if has_listed_weight { weight } else { weight.max(server.config.weight) };
        let step = server.slowstart_step();
        let usable = if server.usable() { weight * step } else { 0 };

        let is_enabled = weight > 0
            && !server.in_maintenance()
            && !server.draining()
            && server.state() != Operational::Stopping;
        if nominal == 0 || is_spare {
            return None;
        }

        let (tier, zone) = listing.locate(&server.config);
        let is_remote = policy.zone.is_some() && policy.zone.as_deref() != zone;
        Some(Self {
            group: GroupKey { is_backup: server.config.backup, tier, is_remote },
            index,
            zone: zone.map(|name| xxhash_rust::xxh32::xxh32(name.as_bytes(), 0)),
            nominal,
            weight,
            step,
            usable,
            is_enabled,
            is_healthy: is_enabled && server.state() != Operational::Stopped,
            is_eligible: false,
        })
    }
}

impl Group {
    /// Lists the indices of the servers that the balancer may select.
    pub fn members(&self) -> impl Iterator<Item = usize> {
        self.members.iter().copied()
    }
}

impl Layout {
    /// Returns `None` if the backend has no tiers, zones or panic threshold.
    pub(crate) fn new(servers: &[Arc<Server>], policy: &Policy) -> Option<Self> {
        let has_tiers = || {
            servers.first().is_some_and(|server| server.pool.tiers.is_used.load(Relaxed))
                && servers.iter().any(|server| server.is_tiered())
        };
        if policy.panic_threshold == 0 && !has_tiers() {
            return None;
        }

        let capacities: Vec<Capacity> = servers
            .iter()
            .zip(0..)
            .filter_map(|(server, index)| Capacity::new(server, index, policy))
            .collect();
        let mut census = Census::default();
        for capacity in &capacities {
            census.add(capacity);
        }
        let division = census.divide(policy);

        let mut groups: Vec<Group> = Vec::new();
        for group in &division.groups {
            groups.push(Group {
                key: group.key,
                health: group.health,
                share: group.share,
                members: Vec::new(),
            });
        }
        for capacity in capacities.iter().filter(|capacity| division.eligibility.admits(capacity)) {
            if let Ok(position) = groups.binary_search_by_key(&capacity.group, |group| group.key) {
                groups[position].members.push(capacity.index as usize);
            }
        }
        Some(Self { groups, is_panicking: division.eligibility.is_panicking })
    }

    /// Returns the group of the server at `index`, if the balancer may select that server.
    pub fn group_of(&self, index: usize) -> Option<&Group> {
        self.groups.iter().find(|group| group.members().any(|member| member == index))
    }
}

impl ServerPool {
    pub(crate) fn is_panicking(&self) -> bool {
        self.tiers.is_panicking.load(Relaxed)
    }
}

impl Server {
    /// Returns the data from DNS or service discovery, if there is any.
    pub fn listing(&self) -> Option<Arc<Listing>> {
        self.tier.listing.load_full()
    }

    /// Returns whether the server has been given a tier or a zone.
    pub fn is_tiered(&self) -> bool {
        is_tiered(&self.config) || self.listing().is_some_and(|listing| listing.overrides)
    }

    /// Applies new data from DNS or service discovery. The server is in maintenance while it is listed as failing
    /// or has left.
    pub fn set_listing(self: &Arc<Self>, listing: &Listing) {
        let before = self.listing().unwrap_or_default();
        if *before == *listing {
            return;
        }
        self.store_listing(listing);
        if listing.is_failing || listing.has_left {
            self.administer(ServerState::Maint);
        } else if before.is_failing || before.has_left {
            self.administer(ServerState::Ready);
        }
        self.pool.server_changed(self);
    }

    /// Like `set_listing`, for a server that is not yet in its backend.
    pub(crate) fn init_listing(&self, listing: &Listing) {
        self.store_listing(listing);
        if listing.is_failing {
            self.admin.fetch_or(admin::FORCED_MAINT, Relaxed);
            self.stop_for_maintenance();
        }
    }

    pub(super) fn store_listing(&self, listing: &Listing) {
        self.pool.tiers.is_used.fetch_or(listing.overrides, Relaxed);
        self.tier.listing.store((*listing != Listing::default()).then(|| Arc::new(listing.clone())));
    }

    /// Sets the role, and returns whether it has changed.
    pub(crate) fn set_role(&self, role: Role) -> bool {
        let has_changed = self.tier.role.load(SeqCst) != role as u8;
        if has_changed {
            self.tier.role.store(role as u8, SeqCst);
        }
        has_changed
    }

    /// Returns whether `panic-threshold` keeps the server in use, whatever its health.
    pub(crate) fn is_in_panic(&self) -> bool {
        self.tier.role.load(Relaxed) == Role::Panic as u8 && !self.in_maintenance()
    }

    /// Returns whether requests that are bound to this server may go to it.
    pub fn is_up_or_in_panic(&self) -> bool {
        self.up() || self.is_in_panic()
    }

    pub(crate) fn is_on_standby(&self) -> bool {
        self.tier.role.load(Relaxed) == Role::Standby as u8
    }

    /// Returns whether the server takes requests from the backend's queue. A backup server or a worse tier does so
    /// only while it receives load-balanced traffic.
    pub(crate) fn serves_backend_queue(&self) -> bool {
        let role = self.tier.role.load(SeqCst);
        if role == Role::Ungrouped as u8 {
            self.usable() && (!self.config.backup || self.rotating.load(Relaxed))
        } else if role == Role::Serving as u8 {
            self.usable()
        } else {
            self.is_in_panic()
        }
    }
}

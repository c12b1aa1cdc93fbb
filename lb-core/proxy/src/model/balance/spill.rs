//! Selects a group of servers by tier and zone. The backend's algorithm then selects within that group.
//!
//! A group's share is never below its healthy fraction. A hash algorithm can therefore spill only keys that have lost
//! their server, and leave all others in place.

use super::failures::{Failures, Risk};
use super::table::{Member, Table};
use super::{Algorithm, Balance, random};
use crate::base::tiers::WHOLE;
use crate::model::server::Server;
use crate::model::server::slowstart::STEPS;
use crate::model::server::tiers::{Capacity, Group, Layout};
use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;
use xxhash_rust::xxh32::xxh32;

/// 2^32 divided by the golden ratio. Its multiples spread evenly over any number of requests.
const GOLDEN_STEP: u32 = 0x9e37_79b9;

/// Seeds that make the decisions about a key independent of each other. The lower bits identify the group.
const KEEP_SEED: u32 = 0;
const HOME_SEED: u32 = 1 << 20;
const DISPLACED_SEED: u32 = 2 << 20;
const RETRY_SEED: u32 = 3 << 20;

/// A group with at least one eligible server.
#[derive(Debug)]
pub(super) struct GroupTable {
    group: Group,
    table: Table,
    /// The table that a hash algorithm would have at full health, if the group has lost capacity.
    intact: Option<Table>,
    /// The position in the group's rotation. The first group uses the balancer's.
    cursor: Option<AtomicU32>,
    /// Whether the group maps a second hash of each key. The keys that spill from one server of a map have the same
    /// remainder, so their first hash would select few servers here.
    rehashes: bool,
}

impl Balance {
    /// Builds the table of a backend with tiers, zones or a panic threshold.
    pub(super) fn grouped_table(&self, layout: Layout, servers: &[Arc<Server>]) -> Table {
        let member = |one: &Capacity| Member { index: one.index, weight: one.weight };
        let mut members: Vec<Member> =
            layout.groups.iter().flat_map(|group| group.eligible()).map(member).collect();
        members.sort_by_key(|member| member.index);
        let is_single = layout.is_panicking || !servers.iter().any(|server| server.is_tiered());
        // Slow start changes the groups' shares even if the algorithm is static.
        let mut all = Table::with_members(members, servers, self.is_dynamic() || !is_single);
        all.mark_rotating(servers);
        if is_single {
            self.arrange(&mut all, servers, &self.cursor);
            return all;
        }
        let ranked = layout.groups.into_iter().enumerate();
        for (rank, group) in ranked.filter(|(_, group)| group.eligible().next().is_some()) {
            // A random start keeps frequent rebuilds from favouring the first server.
            let cursor = (!all.groups.is_empty()).then(|| AtomicU32::new(random::next_random() as u32));
            let mut table =
                Table::with_members(group.eligible().map(member).collect(), servers, self.is_dynamic());
            self.arrange(&mut table, servers, cursor.as_ref().unwrap_or(&self.cursor));
            let intact =
                (matches!(self.algorithm, Algorithm::Hash { .. }) && group.health < WHOLE).then(|| {
                    let members =
                        group.servers.iter().map(|one| Member { index: one.index, weight: one.nominal });
                    let mut intact = Table::with_members(members.collect(), servers, false);
                    self.arrange(&mut intact, servers, &self.cursor);
                    intact
                });
            let rehashes = rank > 0 && !self.is_dynamic();
            all.groups.push(GroupTable { group, table, intact, cursor, rehashes });
        }
        all
    }

    /// Selects a server in the request's group. Tries the others in order if that group is full or has failed the
    /// request.
    #[inline(never)]
    pub(super) fn pick_grouped<'a>(
        &self,
        groups: &[GroupTable],
        servers: &'a [Arc<Server>],
        hash: Option<u32>,
        failures: Option<&Failures<'_>>,
    ) -> Option<&'a Arc<Server>> {
        let first = self.select_group(groups, hash)?;
        let others = groups.iter().filter(|other| other.group.key != first.group.key);
        let avoid = failures.map(|failures| failures.latest);
        let mut full = None;
        let mut avoided: Option<(Risk, &Arc<Server>)> = None;
        for one in std::iter::once(first).chain(others) {
            if one.group.share == 0 && !self.policy.spills_when_full && avoided.is_none() {
                break;
            }
            let Some(server) = self.pick_in_group(one, servers, hash, avoid) else { continue };
            let (risk, server) = failures.map_or((Risk::Low, server), |failures| {
                let draw =
                    hash.map_or_else(random::next_random, |hash| u64::from(one.rehash(hash, RETRY_SEED)));
                failures.safest(&one.group, servers, server, draw)
            });
            if risk > Risk::Low {
                avoided = avoided.filter(|(known, _)| *known <= risk).or(Some((risk, server)));
            } else if self.policy.spills_when_full && !server.has_room() {
                full = full.or(Some(server));
            } else {
                return Some(server);
            }
        }
        full.or(avoided.map(|(_, server)| server))
    }

    fn select_group<'a>(&self, groups: &'a [GroupTable], hash: Option<u32>) -> Option<&'a GroupTable> {
        let best = groups.first()?;
        if best.group.share == WHOLE || (hash.is_none() && self.policy.is_rehearsal) {
            return Some(best);
        }
        let mut left: u64 = groups.iter().map(|one| one.group.share).sum();
        let turn = if hash.is_none() { self.spill_turn.fetch_add(GOLDEN_STEP, Relaxed) } else { 0 };
        let point = (u64::from(turn) * left) >> 32;
        groups.iter().find(|one| {
            let offered = left;
            left -= one.group.share;
            match hash {
                Some(hash) => left == 0 || one.keeps(hash, offered),
                None => point >= left,
            }
        })
    }

    fn pick_in_group<'a>(
        &self,
        one: &GroupTable,
        servers: &'a [Arc<Server>],
        hash: Option<u32>,
        avoid: Option<&Server>,
    ) -> Option<&'a Arc<Server>> {
        // Unlike a ring, a smaller map would move the keys of the remaining servers.
        if !self.is_dynamic()
            && let Some(home) = hash.and_then(|hash| one.home(hash)).filter(|home| home.is_eligible)
        {
            return servers.get(home.index as usize);
        }
        let is_displaced = !self.is_dynamic() && one.intact.is_some();
        let hash = hash
            .map(|hash| if is_displaced { one.rehash(hash, DISPLACED_SEED) } else { one.home_hash(hash) });
        let picked =
            self.pick_from(&one.table, servers, one.cursor.as_ref().unwrap_or(&self.cursor), || hash, avoid);
        match self.algorithm {
            // Drawing a full server does not show that the group is full.
            Algorithm::Random { .. } => {
                picked.or_else(|| random::draw(&one.table, servers, Server::has_room))
            }
            _ => picked,
        }
    }
}

impl GroupTable {
    fn rehash(&self, hash: u32, seed: u32) -> u32 {
        let key = self.group.key;
        xxh32(&hash.to_le_bytes(), seed + u32::from(key.tier) * 2 + u32::from(key.is_remote))
    }

    /// Returns the hash that places a key while the group is at full health.
    fn home_hash(&self, hash: u32) -> u32 {
        if self.rehashes { self.rehash(hash, HOME_SEED) } else { hash }
    }

    /// Returns the server that would own `hash` at full health, if the group has lost capacity.
    fn home(&self, hash: u32) -> Option<&Capacity> {
        let index = super::hash::owner(self.intact.as_ref()?, self.home_hash(hash))?;
        let servers = &self.group.servers;
        servers.get(servers.binary_search_by_key(&index, |one| one.index).ok()?)
    }

    /// Returns whether the key `hash` stays in this group. `offered` is the traffic that better groups have left.
    fn keeps(&self, hash: u32, offered: u64) -> bool {
        let Some(home) = self.home(hash) else { return true };
        let Group { health, share, .. } = self.group;
        // The key's server retains `own` of its keys, and the group absorbs `absorbed` of all displaced keys.
        let own = u64::from(home.usable) * WHOLE / u64::from(home.nominal * STEPS);
        let absorbed = (share * WHOLE / offered.max(1)).saturating_sub(health) * WHOLE / (WHOLE - health);
        u64::from(self.rehash(hash, KEEP_SEED)) % WHOLE < own + (WHOLE - own) * absorbed / WHOLE
    }
}

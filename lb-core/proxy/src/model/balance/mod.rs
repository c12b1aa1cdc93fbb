//! Load-balancing algorithms (manual 4.2 "balance", "hash-type").
//!
//! An algorithm works on a `Table`: the eligible servers plus data precomputed from their weights. Requests read the
//! tables from an immutable `Snapshot`, without a lock. When a server changes, the `Builder` reads that server into its
//! `Roster`, decides its `Assignment`, edits the tables that this affects, and publishes a new snapshot.

mod assignment;
mod builder;
mod ewma;
mod failures;
mod first;
mod hash;
mod key;
mod leastconn;
mod loads;
mod queueing;
mod random;
mod roster;
mod roundrobin;
mod snapshot;
mod spill;
mod sticky;
mod table;

pub(crate) use ewma::PeakEwma;
pub(crate) use failures::Failures;
pub use key::KeyFn;
pub(crate) use key::key_of;
pub(crate) use key::log_key_of;
pub(crate) use snapshot::Effects;

use crate::base::balance::ring::Scheme;
use crate::base::sys::thread_safe;
use crate::base::tiers::Policy;
use crate::model::exchange::Exchange;
use crate::model::server::slowstart::STEPS;
use crate::model::server::tiers::Layout;
use crate::model::server::{Server, ServerList};
use arc_swap::ArcSwap;
use builder::Builder;
use haproxy_cfg_parser::{model, setting};
use hash::Placement;
use key::Key;
use loads::Purpose;
use parking_lot::Mutex;
use roster::Servers;
use snapshot::{Snapshot, count_changes};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Weak};
use std::time::Instant;
use table::Table;

/// A backend's load-balancing algorithm and its state.
#[derive(Debug)]
pub struct Balance(Arc<Balancer>);

thread_safe!(
    /// The contents of a [`Balance`], to which the backend's server pool passes the changes of its servers.
    #[derive(Debug)]
    pub(crate) struct Balancer {
        algorithm: Algorithm,
        /// The settings that decide which servers are eligible: backups, tiers, zones and the panic threshold.
        policy: Policy,
        /// `hash-balance-factor`, in percent; 0 disables it.
        balance_factor: u32,
        snapshot: ArcSwap<Snapshot>,
        /// The state from which the next snapshot is derived. Without it, the next one is built from scratch.
        builder: Mutex<Option<Box<Builder>>>,
        rotation: Rotation,
    }
);

/// The fields that requests write, on a cache line of their own.
#[derive(Debug, Default)]
#[repr(align(64))]
struct Rotation {
    /// Current position in the round-robin schedule, or the ID of the server that `balance sticky` uses.
    cursor: AtomicU32,
    /// Position in the sequence that divides requests between tiers and zones.
    spill_turn: AtomicU32,
}

/// The servers that a balancer must read again.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Scope<'a> {
    Server(&'a Server),
    /// Those in slow start.
    SlowStarts,
    /// Those that were added or deleted.
    List,
    All,
    /// All, for a newly loaded configuration.
    Load,
}

/// Result of selecting a server.
#[derive(Debug)]
pub(crate) enum Choice {
    /// The selected server.
    Server(Arc<Server>),
    /// All eligible servers are at their connection limit, so the request must wait in the
    /// backend's queue.
    Full,
    /// No server is available.
    Nobody,
}

#[derive(Debug)]
enum Algorithm {
    RoundRobin,
    StaticRoundRobin,
    LeastConnections,
    First,
    Sticky,
    Ewma,
    Random { draws: u32 },
    Hash { key: Key, placement: Placement },
}

impl Balance {
    /// Creates the balancer configured by a proxy's `balance` and `hash-type` directives. `expr`
    /// computes the key for `balance hash EXPR` and is otherwise ignored. The default is `random`,
    /// as in HAProxy 3.3 and later.
    ///
    /// # Errors
    /// Fails on an unsupported algorithm or an invalid argument.
    pub fn new(proxy: &model::Proxy, servers: &[Arc<Server>], expr: Option<KeyFn>) -> Result<Self, String> {
        let balance = Self::with_policy(proxy, servers, expr, Policy::of(proxy, None))?;
        balance.0.catch_up(count_changes(servers), servers);
        Ok(balance)
    }

    pub(crate) fn with_policy(
        proxy: &model::Proxy,
        servers: &[Arc<Server>],
        expr: Option<KeyFn>,
        policy: Policy,
    ) -> Result<Self, String> {
        let algorithm = Algorithm::parse(&proxy.effective_balance(), proxy, expr)?;
        let balancer = Balancer {
            algorithm,
            policy,
            balance_factor: parse_balance_factor(proxy)?,
            snapshot: ArcSwap::default(),
            builder: Mutex::new(None),
            rotation: Rotation::default(),
        };
        // Do the expensive work now, so that the activation only applies differences. `balance sticky` elects its server
        // now too, before any state is restored.
        if !balancer.is_cheap_to_build(servers) || matches!(balancer.algorithm, Algorithm::Sticky) {
            balancer.catch_up(count_changes(servers), servers);
        }
        Ok(Self(Arc::new(balancer)))
    }

    pub(super) fn downgrade(&self) -> Weak<Balancer> {
        Arc::downgrade(&self.0)
    }

    /// Hashes the request's key. Returns `None` if the algorithm is not hash-based or the request
    /// lacks the key.
    pub(crate) fn hash(&self, exchange: &Exchange) -> Option<u32> {
        match &self.0.algorithm {
            Algorithm::Hash { key, placement } if placement.is_ketama => {
                key.hash_like_nginx(exchange, &placement.function)
            }
            Algorithm::Hash { key, placement } => key.hash(exchange, &placement.function),
            _ => None,
        }
    }

    /// Selects one of the backend's `servers` for a request, using `avoid` only as a last resort.
    pub(super) fn choose(
        &self,
        servers: &[Arc<Server>],
        hash: impl Fn() -> Option<u32>,
        avoid: Option<&Server>,
    ) -> Choice {
        if servers.is_empty() {
            return Choice::Nobody;
        }
        let mut snapshot = self.0.snapshot.load();
        // The caller's list may be older or newer than the last change.
        if !snapshot.is_current() || snapshot.server_count != servers.len() {
            self.0.catch_up(count_changes(servers), servers);
            snapshot = self.0.snapshot.load();
        }
        self.0.choose(&snapshot, hash, avoid.map(Failures::only).as_ref())
    }

    /// Like [`Balance::choose`], but reads `list` only if the tables are stale. For a retry, `failures` lists the servers
    /// on which the request has already failed.
    #[inline]
    pub(crate) fn choose_avoiding(
        &self,
        list: &ServerList,
        hash: impl Fn() -> Option<u32>,
        failures: Option<&Failures<'_>>,
    ) -> Choice {
        self.0.choose(&self.0.current(list), hash, failures)
    }

    /// Returns the number of usable active servers in `list`.
    pub(crate) fn active_servers(&self, list: &ServerList) -> u32 {
        self.0.current(list).usable.active
    }

    /// Returns whether a redispatch has several active servers, tiers or zones in `list` to select from.
    #[cold]
    pub(crate) fn has_alternatives(&self, list: &ServerList) -> bool {
        let snapshot = self.0.current(list);
        snapshot.usable.active > 1 || (snapshot.server_count > 1 && snapshot.has_layout)
    }

    /// Returns the current division of the traffic, if the backend has tiers, zones or a panic threshold.
    pub fn layout(&self, servers: &[Arc<Server>]) -> Option<Layout> {
        Layout::new(servers, &self.0.policy)
    }

    /// Continues the rotation of `previous`, the balancer of the same servers before a reload.
    pub(crate) fn resume(&self, previous: &Self) {
        if self.name() == previous.name() {
            let cursor = previous.0.rotation.cursor.load(Ordering::Relaxed);
            self.0.rotation.cursor.store(cursor, Ordering::Relaxed);
        }
    }

    /// Returns whether the algorithm needs calls to [`Self::record_latency`].
    #[inline]
    pub(crate) fn uses_latency(&self) -> bool {
        matches!(self.0.algorithm, Algorithm::Ewma)
    }

    /// Records that `server` has just responded to, or failed, a request sent at `since`.
    #[inline(never)]
    pub(crate) fn record_latency(&self, server: &Server, since: Instant, has_failed: bool) {
        if self.uses_latency() {
            server.latency.record_outcome(has_failed);
            server.latency.record_since(since, has_failed);
        }
    }

    /// Like [`Self::record_latency`], for an HTTP response with `status`.
    pub(crate) fn record_response(&self, server: &Server, since: Instant, status: u16) {
        if self.uses_latency() {
            // Every error status counts towards the error rate. Only those that indicate an overloaded or broken server
            // also raise its latency.
            server.latency.record_outcome(status >= 400);
            server.latency.record_since(since, matches!(status, 429 | 500 | 502..=504 | 506..));
        }
    }

    /// Returns whether weights may change at run time. Static algorithms allow only 0% and 100% of
    /// the configured weight.
    pub fn is_dynamic(&self) -> bool {
        self.0.algorithm.is_dynamic()
    }

    /// Returns whether selecting again for the same request may yield a different server.
    pub(crate) fn varies_on_retry(&self) -> bool {
        !matches!(self.0.algorithm, Algorithm::Hash { .. })
    }

    /// Returns the algorithm's name for the `algo` statistics column.
    pub fn name(&self) -> &'static str {
        match &self.0.algorithm {
            Algorithm::RoundRobin => "roundrobin",
            Algorithm::StaticRoundRobin => "static-rr",
            Algorithm::LeastConnections => "leastconn",
            Algorithm::First => "first",
            Algorithm::Sticky => "sticky",
            Algorithm::Ewma => "ewma",
            Algorithm::Random { .. } => "random",
            Algorithm::Hash { key, .. } => key.name(),
        }
    }

    /// Returns the number of usable active servers, the number of usable backup servers, and the total
    /// weight of the servers that receive traffic. Backup servers receive traffic only if no active server
    /// is usable.
    pub fn in_use(&self, servers: &[Arc<Server>]) -> (u32, u32, u32) {
        self.weigh_servers_in_use(servers, |server| server.weight())
    }

    /// Like [`Self::in_use`], with each server's weight taken from `weight_of`.
    fn weigh_servers_in_use(
        &self,
        servers: &[Arc<Server>],
        weight_of: impl Fn(&Server) -> u32,
    ) -> (u32, u32, u32) {
        let mut active = 0;
        let mut active_weight = 0;
        let mut backup = 0;
        let mut backup_weight = 0;
        for server in servers.iter().filter(|server| server.usable()) {
            let weight = weight_of(server);
            if server.config.backup {
                // Without `option allbackups`, only the first backup receives traffic.
                if backup == 0 || self.0.policy.all_backups {
                    backup_weight += weight;
                }
                backup += 1;
            } else {
                active_weight += weight;
                active += 1;
            }
        }

        let weight = if active > 0 { active_weight } else { backup_weight };
        (active, backup, weight)
    }

    /// Returns the weight of `server`, reduced by any slow start.
    pub fn effective_weight(&self, server: &Server) -> u32 {
        self.weight_in_steps(server).div_ceil(STEPS)
    }

    /// Returns the total weight of the servers that receive traffic, reduced by any slow starts.
    pub fn total_effective_weight(&self, servers: &[Arc<Server>]) -> u32 {
        let (_, _, total) = self.weigh_servers_in_use(servers, |server| self.weight_in_steps(server));
        total.div_ceil(STEPS)
    }

    /// Returns the effective weight of `server` times [`STEPS`]. A static algorithm ignores slow start.
    fn weight_in_steps(&self, server: &Server) -> u32 {
        let step = if self.is_dynamic() { server.slowstart_step() } else { STEPS };
        server.weight() * step
    }

    /// Returns whether a request for a full server waits in that server's queue instead of the
    /// backend's.
    pub(crate) fn queues_on_server(&self) -> bool {
        matches!(self.0.algorithm, Algorithm::Hash { .. } | Algorithm::LeastConnections)
            || self.0.sole_backup(&self.0.snapshot.load()).is_some()
    }
}

impl Balancer {
    #[inline]
    fn choose(
        &self,
        snapshot: &Snapshot,
        hash: impl Fn() -> Option<u32>,
        failures: Option<&Failures<'_>>,
    ) -> Choice {
        let Some(pool) = &snapshot.pool else { return Choice::Nobody };
        if !snapshot.has_eligible_servers() {
            return Choice::Nobody;
        }

        // With `roundrobin`, `static-rr` and `first`, a non-empty backend queue means that all servers are
        // full, so a new request must wait behind the queued ones.
        let queues_in_order =
            matches!(self.algorithm, Algorithm::RoundRobin | Algorithm::StaticRoundRobin | Algorithm::First);
        if queues_in_order && pool.waiting() > 0 && !pool.is_fully_queued() {
            return Choice::Full;
        }

        let servers = &snapshot.servers;
        let chosen = match &snapshot.table {
            Some(table) => {
                let avoid = failures.map(|failures| failures.latest);
                self.pick_from(table, servers, &self.rotation.cursor, hash, avoid)
            }
            None => self.pick_grouped(&snapshot.groups, servers, hash(), failures),
        };
        match chosen.or_else(|| self.sole_backup(snapshot)) {
            Some(server) => Choice::Server(Arc::clone(server)),
            None => Choice::Full,
        }
    }

    /// Returns the only backup server in use, which takes every request even when it is full. Without
    /// `option allbackups`, a single backup is in use, and excess requests wait in that server's own queue.
    #[cold]
    fn sole_backup<'a>(&self, snapshot: &'a Snapshot) -> Option<&'a Arc<Server>> {
        let applies =
            matches!(self.algorithm, Algorithm::RoundRobin | Algorithm::First | Algorithm::LeastConnections);
        if !applies || self.policy.all_backups {
            return None;
        }
        let [member] = snapshot.table.as_ref()?.members.as_slice() else { return None };
        snapshot.servers.get(member.index).filter(|server| server.config.backup)
    }

    #[inline]
    fn pick_from<'a>(
        &self,
        table: &Table,
        servers: &'a Servers,
        cursor: &AtomicU32,
        hash: impl Fn() -> Option<u32>,
        avoid: Option<&Server>,
    ) -> Option<&'a Arc<Server>> {
        match &self.algorithm {
            Algorithm::RoundRobin | Algorithm::StaticRoundRobin => {
                roundrobin::pick(table, servers, cursor, avoid)
            }
            Algorithm::LeastConnections => leastconn::pick(table, servers, avoid),
            Algorithm::First => first::pick(table, servers, avoid),
            Algorithm::Sticky => sticky::pick(table, servers),
            Algorithm::Ewma => ewma::pick(table, servers, avoid),
            Algorithm::Random { draws } => random::pick(table, servers, *draws, avoid),
            Algorithm::Hash { placement, .. } => match hash() {
                Some(hash) => placement.pick(table, servers, hash, avoid, self.balance_factor),
                None => roundrobin::pick(table, servers, cursor, avoid),
            },
        }
    }

    /// Returns what the algorithm needs from the index of a large table's loads.
    fn load_purpose(&self) -> Purpose {
        match &self.algorithm {
            Algorithm::LeastConnections => Purpose::Ranks,
            Algorithm::Hash { placement, .. } if placement.consistent && self.balance_factor > 0 => {
                Purpose::Sums
            }
            _ => Purpose::Vacancies,
        }
    }
}

/// Returns the value of the proxy's last `hash-balance-factor` line, or 0 if it has none.
fn parse_balance_factor(proxy: &model::Proxy) -> Result<u32, String> {
    let Some(word) = proxy.get(setting::HASH_BALANCE_FACTOR) else { return Ok(0) };
    match word.parse() {
        Ok(factor) if factor == 0 || factor > 100 => Ok(factor),
        _ => Err(format!(
            "'hash-balance-factor' expects a percentage above 100, or 0 to disable it, not '{word}'."
        )),
    }
}

impl Algorithm {
    fn parse(line: &model::Balance, proxy: &model::Proxy, expr: Option<KeyFn>) -> Result<Self, String> {
        let key = match line.algorithm {
            "roundrobin" => return Ok(Self::RoundRobin),
            "static-rr" => return Ok(Self::StaticRoundRobin),
            "leastconn" => return Ok(Self::LeastConnections),
            "first" => return Ok(Self::First),
            "ewma" => return Ok(Self::Ewma),
            "sticky" => return Ok(Self::Sticky),
            "log-hash" if proxy.mode != model::Mode::LOG => return Ok(Self::RoundRobin),
            "random" => return Ok(Self::Random { draws: random::draws(&line.args)? }),
            _ => Key::parse(line, expr)?,
        };

        if key.needs_http() && proxy.mode != model::Mode::Http {
            return Ok(Self::RoundRobin);
        }
        let placement =
            Placement::new(proxy.hash_type.clone().unwrap_or_default(), hash::Affinity::from_proxy(proxy))?;
        Ok(Self::Hash { key, placement })
    }

    fn is_dynamic(&self) -> bool {
        match self {
            Self::StaticRoundRobin => false,
            Self::Hash { placement, .. } => placement.consistent,
            _ => true,
        }
    }

    fn draws_at_random(&self) -> bool {
        matches!(self, Self::Random { .. } | Self::Ewma)
    }

    /// Returns whether the algorithm gives the servers turns by their weights, for which its members are sorted by weight.
    fn sorts_by_weight(&self) -> bool {
        !matches!(self, Self::LeastConnections | Self::First | Self::Sticky)
            && self.ring_scheme() != Some(Scheme::Consistent)
    }

    fn ring_scheme(&self) -> Option<Scheme> {
        match self {
            Self::Hash { placement, .. } if placement.is_ketama => Some(Scheme::Ketama),
            Self::Hash { placement, .. } if placement.consistent => Some(Scheme::Consistent),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests;

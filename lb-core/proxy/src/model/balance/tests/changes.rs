//! Applies random changes to the servers of an active balancer, and compares it with what is computed from scratch.

use super::balance;
use crate::base::balance::map::interleave;
use crate::base::balance::schedule::schedule;
use crate::base::balance::{Member, gcd, reduced};
use crate::base::hash::avalanche;
use crate::base::tiers::{Listing, Policy};
use crate::model::balance::hash::ring;
use crate::model::balance::table::MAX_SCANNED;
use crate::model::balance::{Algorithm, Balance, Choice};
use crate::model::proxy::ProxyStats;
use crate::model::server::slowstart::STEPS;
use crate::model::server::{Operational, Server, ServerList, ServerPool, Slot, testing};
use fastrand::Rng;
use haproxy_cfg_parser::model;
use lb_wire::change::ServerState;
use lb_wire::clock;
use lb_wire::net::ServerAddress;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// The length of one step of a slow start, which is far longer than a test.
const STEP_MILLIS: u64 = 1_000_000;
const LARGE: usize = MAX_SCANNED + 20;

const CONSISTENT: model::HashType = model::HashType { consistent: true, function: None, avalanche: false };
const KETAMA: model::HashType =
    model::HashType { consistent: true, function: Some("ketama"), avalanche: false };

struct Backend {
    proxy: model::Proxy,
    policy: Policy,
    pool: Arc<ServerPool>,
    list: Arc<ServerList>,
    balance: Balance,
    random: Rng,
    last_id: u32,
}

fn proxy(algorithm: &'static str, hash_type: model::HashType) -> model::Proxy {
    let mut proxy = testing::proxy();
    proxy.balance = Some(balance(algorithm, &[]));
    proxy.hash_type = Some(hash_type);
    proxy
}

/// Returns one of few addresses, so that some servers have the same points on a ring.
fn address(random: &mut Rng) -> ServerAddress {
    ServerAddress::Inet(([10, 0, 0, random.u8(..100)], 80).into())
}

fn new_server(pool: &Arc<ServerPool>, id: u32, random: &mut Rng) -> Arc<Server> {
    let mut line = testing::line(&format!("s{id}"), if id % 11 == 3 { 0 } else { random.u32(1..=2) });
    line.backup = id.is_multiple_of(6);
    line.slowstart = random.bool().then_some(Duration::from_millis(u64::from(STEPS) * STEP_MILLIS));
    if random.bool() {
        line.hash_key = model::HashKey::Addr;
    }
    Arc::new(Server::new(line, "b", id, address(random), Arc::clone(pool), 1))
}

impl Backend {
    fn new(proxy: model::Proxy, policy: Policy, size: usize) -> Self {
        let mut random = Rng::with_seed(size as u64);
        let pool = ServerPool::new(Arc::new(ProxyStats::new(1)), 0, true);
        let last_id = size as u32;
        let servers: Vec<_> = (1..=last_id).map(|id| new_server(&pool, id, &mut random)).collect();
        let balance = Balance::with_policy(&proxy, &servers, None, policy.clone()).unwrap();
        let list = Arc::new(ServerList::new(servers));
        pool.activate(&balance, &list);
        Self { proxy, policy, pool, list, balance, random, last_id }
    }

    fn any_server(&mut self) -> Arc<Server> {
        let servers = self.list.load();
        Arc::clone(&servers[self.random.usize(..servers.len())])
    }

    /// Changes one server. During an outage, most changes take a server down.
    fn change_server(&mut self, is_outage: bool, has_tiers: bool) {
        let server = self.any_server();
        match self.random.u8(..12) {
            3.. if is_outage => {
                let first_up = self.list.load().iter().find(|server| server.usable()).cloned();
                first_up.unwrap_or(server).set_operational(Operational::Stopped);
            }
            0 => server.set_weight(self.random.u32(..4)),
            1 => {
                server.administer(if self.random.bool() { ServerState::Maint } else { ServerState::Drain });
            }
            2 => {
                server.set_address(address(&mut self.random));
                server.set_hostname(Some(format!("host{}", self.random.u8(..6))));
            }
            3 => {
                server.changed.store(clock::ago(self.random.u64(..20) * STEP_MILLIS), Relaxed);
                self.pool.server_changed(&server);
            }
            4 | 5 => self.replace_server(&server),
            6 | 7 if has_tiers => {
                let tier = Some(self.random.u16(..3));
                server.set_listing(&Listing { tier, overrides: true, ..Listing::default() });
            }
            _ => {
                let first_down = self.list.load().iter().find(|server| !server.usable()).cloned();
                let server = first_down.unwrap_or(server);
                server.administer(ServerState::Ready);
                server.set_operational(Operational::Running);
                server.set_weight(self.random.u32(1..4));
            }
        }
    }

    /// Adds a server, and deletes `deleted`.
    fn replace_server(&mut self, deleted: &Server) {
        self.last_id += 1;
        let added = new_server(&self.pool, self.last_id, &mut self.random);
        self.edit_list(|servers| servers.push(added));
        self.edit_list(|servers| servers.retain(|server| server.uid != deleted.uid));
    }

    fn edit_list(&self, change: impl FnOnce(&mut Vec<Arc<Server>>)) {
        let edited = self.list.edit(|servers| {
            change(servers);
            Ok(())
        });
        edited.unwrap();
        self.pool.list_changed();
    }

    fn choose(&self, balance: &Balance, hash: u32, avoid: Option<&Server>) -> Option<u32> {
        match balance.choose(&self.list.load(), || Some(hash), avoid) {
            Choice::Server(server) => Some(server.id),
            Choice::Full | Choice::Nobody => None,
        }
    }

    /// Lists the eligible servers of a backend without a layout, with their positions in the list.
    fn members(&self) -> Vec<Member> {
        let servers = self.list.load();
        let divisor = servers.iter().fold(0, |divisor, server| gcd(divisor, server.config.weight)).max(1);
        let uses_backups = !servers.iter().any(|server| server.usable() && !server.config.backup);

        let mut members = Vec::new();
        for (server, index) in servers.iter().zip(0..) {
            let weight = if self.balance.is_dynamic() {
                server.weight() * server.slowstart_step()
            } else {
                (server.config.weight / divisor).max(1)
            };
            if server.usable() && server.config.backup == uses_backups {
                members.push(Member { order: 0, index, weight });
            }
        }
        if uses_backups && !self.policy.all_backups {
            members.truncate(1);
        }
        members
    }

    /// Returns the hash and the list position of each point of `hash-type consistent`, sorted.
    fn points(&self) -> Vec<(u32, u32)> {
        let servers = self.list.load();
        let mut points = Vec::new();
        for member in self.members() {
            let seed = ring::seed(&servers[member.index as usize]);
            points.extend(
                (0..member.weight).map(|offset| (avalanche(seed.wrapping_add(offset)), member.index)),
            );
        }
        points.sort_unstable();
        points
    }

    /// Compares the balancer with one that is built from the servers as they are now.
    fn assert_same_as_new(&mut self) {
        let servers = self.list.load().to_vec();
        let new = Balance::with_policy(&self.proxy, &servers, None, self.policy.clone()).unwrap();
        self.choose(&new, 0, None);
        assert_eq!(describe(&self.balance), describe(&new));

        if matches!(new.0.algorithm, Algorithm::Hash { .. }) {
            for _ in 0..40 {
                let hash = self.random.u32(..);
                assert_eq!(self.choose(&self.balance, hash, None), self.choose(&new, hash, None));
                let owner = self.choose(&new, hash, None);
                let avoid = servers.iter().find(|server| Some(server.id) == owner).map(|server| &**server);
                assert_eq!(self.choose(&self.balance, hash, avoid), self.choose(&new, hash, avoid));
            }
        }
    }

    /// Compares the counts and the flags that the balancer maintains with the servers' states.
    fn assert_records_are_current(&self) {
        let servers = self.list.load();
        let usable = self.pool.usable_servers(&Arc::downgrade(&self.list)).unwrap();
        let (active, backup, _) = self.balance.in_use(&servers);
        assert_eq!([usable.active, usable.backup], [active, backup]);

        let layout = self.balance.layout(&servers);
        let members = self.members();
        assert_eq!(self.pool.is_panicking(), layout.as_ref().is_some_and(|layout| layout.is_panicking));
        for (position, server) in servers.iter().enumerate() {
            let share = match &layout {
                Some(layout) => layout.group_of(position).map(|group| group.share),
                None => members.iter().any(|member| member.index as usize == position).then_some(1),
            };
            assert_eq!(server.rotating.load(Relaxed), share.is_some());
            assert_eq!(server.serves_backend_queue(), share.is_some_and(|share| share > 0));
        }
    }

    /// Compares the choices in a backend without a layout with the definitions of the algorithms.
    fn assert_same_as_definition(&mut self) {
        let servers = self.list.load().to_vec();
        let members = self.members();
        let id_at = |position: u32| servers[position as usize].id;
        let hashes: Vec<u32> = (0..40).map(|_| self.random.u32(..)).collect();
        match &self.balance.0.algorithm {
            _ if members.is_empty() => assert_eq!(self.choose(&self.balance, 0, None), None),
            Algorithm::RoundRobin if members.len() <= MAX_SCANNED => {
                let turns = schedule(&reduced(&members));
                for _ in 0..40 {
                    let turn = self.balance.0.rotation.cursor.load(Relaxed) as usize % turns.len();
                    assert_eq!(self.choose(&self.balance, 0, None), Some(id_at(turns[turn])));
                }
            }
            Algorithm::Hash { placement, .. } if !placement.consistent => {
                let map = interleave(&members);
                for hash in hashes {
                    assert_eq!(
                        self.choose(&self.balance, hash, None),
                        Some(id_at(map[hash as usize % map.len()]))
                    );
                }
            }
            Algorithm::Hash { placement, .. } if !placement.is_ketama => {
                let points = self.points();
                for hash in hashes {
                    let (_, owner) = points[nearest(&points, hash)];
                    assert_eq!(self.choose(&self.balance, hash, None), Some(id_at(owner)));
                }
            }
            _ => {}
        }
    }
}

fn nearest(points: &[(u32, u32)], hash: u32) -> usize {
    let after = points.partition_point(|point| point.0 < hash) % points.len();
    let before = (after + points.len() - 1) % points.len();
    if hash.wrapping_sub(points[before].0) <= points[after].0.wrapping_sub(hash) { before } else { after }
}

/// Describes each table by its share, its members and their turns. The order of a large dynamic table's turns is free.
fn describe(balance: &Balance) -> Vec<String> {
    let snapshot = balance.0.snapshot.load();
    let id_of = |index: u32| snapshot.servers.get(index).unwrap().id;
    let mut lines: Vec<String> = snapshot.groups.iter().map(|group| format!("{:?}", group.group)).collect();
    for table in snapshot.table.iter().chain(snapshot.groups.iter().map(|group| &group.table)) {
        let members: Vec<_> =
            table.members.iter().map(|member| (id_of(member.index), member.weight)).collect();
        let mut turns: Vec<u32> =
            (0..table.turn_count).filter_map(|turn| table.turn(turn)).map(id_of).collect();
        if (members.len() > MAX_SCANNED && balance.is_dynamic()) || balance.0.algorithm.draws_at_random() {
            turns.sort_unstable();
        }
        lines.push(format!("{members:?} {turns:?}"));
    }
    lines
}

/// Runs a backend of `size` servers through normal changes, an outage of all servers, and a recovery.
fn run(proxy: model::Proxy, policy: Policy, size: usize) {
    let has_tiers = policy.panic_threshold > 0;
    // Building a ketama ring is slow without optimisation.
    let interval = if proxy.hash_type == Some(KETAMA) { size / 2 } else { size.div_ceil(10) };
    let mut backend = Backend::new(proxy, policy, size);
    let phase = size.max(20);
    for step in 0..6 * phase {
        backend.change_server((2 * phase..4 * phase).contains(&step), has_tiers);
        backend.assert_records_are_current();
        if step % interval == 0 {
            backend.assert_same_as_new();
            if !has_tiers {
                backend.assert_same_as_definition();
            }
        }
    }
}

fn run_with_each_policy(algorithm: &'static str, hash_type: &model::HashType) {
    let tiered = Policy { panic_threshold: 30, spill_threshold: 70, ..Policy::default() };
    for size in [7, LARGE] {
        run(
            proxy(algorithm, hash_type.clone()),
            Policy { all_backups: size == LARGE, ..Policy::default() },
            size,
        );
        run(proxy(algorithm, hash_type.clone()), tiered.clone(), size);
    }
}

#[test]
fn round_robin_follows_changes() {
    run_with_each_policy("roundrobin", &model::HashType::default());
}

#[test]
fn other_algorithms_without_keys_follow_changes() {
    for algorithm in ["static-rr", "leastconn", "first", "random"] {
        run_with_each_policy(algorithm, &model::HashType::default());
    }
}

#[test]
fn maps_follow_changes() {
    run_with_each_policy("uri", &model::HashType::default());
}

#[test]
fn rings_follow_changes() {
    run_with_each_policy("uri", &CONSISTENT);
}

#[test]
fn ketama_follows_changes() {
    run_with_each_policy("uri", &KETAMA);
}

#[test]
fn balance_factor_selects_what_a_scan_selects() {
    let mut proxy = proxy("uri", CONSISTENT);
    proxy.push(haproxy_cfg_parser::setting::HASH_BALANCE_FACTOR, vec!["125".into()]);
    let mut backend = Backend::new(proxy, Policy::default(), 2 * LARGE);
    let mut slots = Vec::new();
    for _ in 0..40 {
        backend.change_server(false, false);
        let servers = backend.list.load().to_vec();
        let members = backend.members();
        let points = backend.points();
        let served = |member: &Member| u64::from(servers[member.index as usize].served.load(Relaxed));
        let weight_before = |index: u32| -> u64 {
            members.iter().filter(|member| member.index < index).map(|member| u64::from(member.weight)).sum()
        };

        for _ in 0..20 {
            let limit = ((members.iter().map(served).sum::<u64>() + 1) * 125).div_ceil(100);
            let limit_before = |index: u32| weight_before(index) * limit / weight_before(u32::MAX);
            let is_allowed = |index: u32| {
                u64::from(servers[index as usize].served.load(Relaxed))
                    < (limit_before(index + 1) - limit_before(index)).max(1)
            };
            // Few keys make the limit matter.
            let hash = backend.random.u32(..8) << 29;
            let (before, after) = points.split_at(nearest(&points, hash));
            let (_, owner) = after.iter().chain(before).find(|point| is_allowed(point.1)).unwrap();
            let expected = &servers[*owner as usize];
            assert_eq!(backend.choose(&backend.balance, hash, None), Some(expected.id));

            // Persistence takes slots too, without the algorithm.
            slots.push(Slot::force(expected));
            slots.push(Slot::force(&backend.any_server()));
            slots.swap_remove(backend.random.usize(..slots.len()));
        }
    }
}

#[test]
fn a_change_reads_no_other_server() {
    let mut backend = Backend::new(proxy("roundrobin", model::HashType::default()), Policy::default(), LARGE);
    let servers = backend.list.load().to_vec();
    let before = backend.balance.active_servers(&backend.list);

    // This write bypasses the balancer, which therefore only notices it by reading that server.
    servers[0].init_weight(0);
    servers[1].administer(ServerState::Maint);
    backend.replace_server(&servers[1]);
    assert_eq!(backend.balance.active_servers(&backend.list), before);
    backend.pool.changed();
    assert_eq!(backend.balance.active_servers(&backend.list), before - 1);
}

#[test]
fn indices_of_deleted_servers_do_not_accumulate() {
    let mut backend = Backend::new(proxy("uri", CONSISTENT), Policy::default(), 7);
    for _ in 0..100 {
        let deleted = backend.any_server();
        backend.replace_server(&deleted);
        backend.assert_same_as_definition();
    }
    assert!(backend.balance.0.builder.lock().as_ref().unwrap().index_count() < 50);
}

#[test]
fn a_replaced_balancer_catches_up_when_it_is_used() {
    let mut backend = Backend::new(proxy("uri", CONSISTENT), Policy::default(), LARGE);
    let successor = Balance::new(&backend.proxy, &backend.list.load(), None).unwrap();
    backend.pool.activate(&successor, &backend.list);
    for _ in 0..20 {
        backend.change_server(false, false);
        backend.assert_same_as_definition();
    }
}

#[test]
fn weights_in_slow_start_expire_without_the_control_thread() {
    let servers = testing::servers(&[1], |line| line.slowstart = Some(Duration::from_secs(160)));
    let balance = Balance::new(&proxy("roundrobin", model::HashType::default()), &servers, None).unwrap();
    let list = Arc::new(ServerList::new(servers.clone()));
    servers[0].pool.activate(&balance, &list);

    let start = clock::now();
    let weight_at = |seconds: u64| {
        clock::step_at(start + Duration::from_secs(seconds), || {
            balance.0.current(&list).table.as_ref().unwrap().members[0].weight
        })
    };
    clock::step_at(start, || {
        servers[0].administer(ServerState::Maint);
        servers[0].administer(ServerState::Ready);
    });
    assert_eq!([weight_at(0), weight_at(85), weight_at(200)], [1, 9, STEPS]);
}

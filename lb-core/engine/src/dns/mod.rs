//! The resolver task of one `resolvers` section, with its sockets, timers and tracked names.
//!
//! [`resolution`] schedules queries and retries, [`cache`] merges each response with earlier ones, and
//! [`assign`] assigns records to servers. These three use no sockets or clocks. [`follow`] applies the
//! results to servers. The task itself continues in [`query`], which exchanges messages with the name servers, and in
//! [`servers`], which records the servers that use each name.
//!
//! hickory-proto encodes and decodes the messages. hickory-resolver is not used, because lb must control
//! caching and retries itself to provide HAProxy's timers and counters.

mod assign;
mod cache;
mod follow;
mod message;
mod query;
mod resolution;
mod servers;
mod tcp;
mod udp;

use cache::RecordCache;
use follow::ResolvedServer;
use haproxy_cfg_parser::model;
use lb_proxy::base::problems::RaisedSet;
use lb_proxy::model::proxy::Backend;
use lb_proxy::model::resolve::{
    Families, Nameserver, Record, Request, Resolvers, StreamOptions, canonical, set_hostname,
};
use lb_proxy::model::written;
use lb_wire::process;
use query::{Response, Socket};
use resolution::{Failure, QueryKind, Resolution, Step, Timing};
use servers::address_query_kind;
use slab::Slab;
use std::collections::hash_map::{Entry, HashMap};
use std::collections::{BTreeSet, hash_map::RandomState};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;

/// Number of host names above which a `resolvers` section no longer caches those that no server uses.
const MAX_CACHED_NAMES: usize = 65_536;
/// Maximum number of received datagrams waiting to be processed.
const MAX_QUEUED_RESPONSES: usize = 4096;

/// Returns the task that runs a `resolvers` section. Later calls for the same section return `None`. The task
/// ends when the section is dropped.
pub(crate) fn task(section: &Resolvers) -> Option<impl Future<Output = ()> + 'static> {
    let incoming = section.incoming.lock().take()?;
    let (sender, received) = mpsc::channel(MAX_QUEUED_RESPONSES);
    Some(run(Task::new(section, sender), received, incoming, section.backends.subscribe()))
}

/// Runs one `resolvers` section until it is dropped. Resolves the host names of the servers in `backends`
/// that use the section, and the names that rules request.
async fn run(
    mut task: Task,
    mut received: mpsc::Receiver<Response>,
    mut requests: mpsc::Receiver<Request>,
    mut backends: watch::Receiver<Vec<Arc<Backend>>>,
) {
    let mut leader_slots = written::watch_dns_slots();
    task.update_servers(&backends.borrow_and_update().clone(), Instant::now());
    loop {
        let due = task.next_deadline().unwrap_or_else(|| Instant::now() + Duration::from_secs(60));
        tokio::select! {
            Some(response) = received.recv() => task.on_response_received(response, Instant::now()),
            request = requests.recv() => match request {
                Some(request) => task.on_request(request, Instant::now()),
                None => return,
            },
            Ok(()) = backends.changed() => task.update_servers(&backends.borrow_and_update().clone(), Instant::now()),
            Ok(()) = leader_slots.changed() => task.reapply_records(),
            () = tokio::time::sleep_until(due.into()) => {}
        }
        task.tick(Instant::now());
    }
}

/// A host name that is being resolved for servers, rules or lb's own outbound HTTP requests.
struct TrackedName {
    name: String,
    kind: QueryKind,
    /// The state machine that decides when to query, retry and give up.
    resolution: Resolution,
    /// Id of the outstanding query, and which name servers have responded to it.
    pending_query: Option<(u16, Vec<bool>)>,
    /// The truncated datagrams that the outstanding query has received. They count only if TCP brings nothing in time.
    truncated: Vec<Response>,
    cache: RecordCache,
    /// Time of the last valid response, or of this entry's creation.
    last_valid: Instant,
    /// Time of the last valid response that was not truncated.
    last_complete: Option<Instant>,
    /// Whether the cache holds the records of a successful resolution.
    is_resolved: bool,
    /// Whether the servers use the leader's addresses, because the name has had no result since this node started.
    may_borrow: bool,
    /// The servers whose address follows this name.
    followers: Vec<ResolvedServer>,
    /// The problems of the backends that have too few servers for the records.
    shortages: RaisedSet,
    /// Lookups by rules that are waiting for one address of this name.
    rule_lookups: Vec<oneshot::Sender<IpAddr>>,
    /// Lookups by lb's own HTTP client that are waiting for all addresses of this name.
    client_lookups: Vec<oneshot::Sender<Vec<IpAddr>>>,
    /// The time under which this name is listed in `Task::deadlines`.
    due: Instant,
}

impl TrackedName {
    /// Returns whether no server, lookup or running resolution needs the name.
    fn is_unused(&self) -> bool {
        self.followers.is_empty()
            && self.rule_lookups.is_empty()
            && self.client_lookups.is_empty()
            && self.resolution.is_idle()
    }
}

/// The state of the resolver task. Other threads reach it only through channels, so it needs no locks.
struct Task {
    /// The IP versions that are accepted in responses.
    families: Families,
    config: Arc<model::Resolvers>,
    nameservers: Arc<[Nameserver]>,
    /// The backends whose servers may use this section. A reload replaces them.
    backends: Vec<Arc<Backend>>,
    /// Tasks that receive datagrams from the sockets.
    socket_tasks: JoinSet<()>,
    /// One socket per name server, opened on first use so that an unused section needs none.
    sockets: Vec<Option<Socket>>,
    /// The connection options of the name servers that use TCP or TLS, by name.
    streams: HashMap<String, Arc<StreamOptions>>,
    /// Carries each response to this task.
    responses: mpsc::Sender<Response>,
    /// The tracked names. A `key` in this module, and the `usize` of the next three fields, is an index into this slab.
    names: Slab<TrackedName>,
    keys_by_name: HashMap<(String, QueryKind), usize>,
    /// The name that each outstanding query ID belongs to.
    keys_by_query_id: HashMap<u16, usize>,
    /// One timer per name, the earliest first.
    deadlines: BTreeSet<(Instant, usize)>,
    /// Hash key that makes query ids unpredictable.
    secret: RandomState,
    /// The input that is hashed with `secret` to produce the next query id.
    id_counter: u64,
    /// Whether any name has been resolved. A name that is added later borrows no address, because the leader's address
    /// may belong to the server's previous name.
    has_resolved: bool,
}

fn increment(counter: &AtomicU64) {
    counter.fetch_add(1, Ordering::Relaxed);
}

impl Task {
    fn new(section: &Resolvers, sender: mpsc::Sender<Response>) -> Self {
        Self {
            families: section.families,
            sockets: vec![None; section.nameservers.len()],
            streams: section.streams.clone(),
            config: Arc::clone(&section.config),
            nameservers: Arc::clone(&section.nameservers),
            backends: Vec::new(),
            socket_tasks: JoinSet::new(),
            responses: sender,
            names: Slab::new(),
            keys_by_name: HashMap::new(),
            keys_by_query_id: HashMap::new(),
            deadlines: BTreeSet::new(),
            secret: RandomState::new(),
            id_counter: 0,
            has_resolved: false,
        }
    }

    fn next_deadline(&self) -> Option<Instant> {
        self.deadlines.first().map(|(due, _)| *due)
    }

    /// Handles the expired deadlines: starts, retries or fails resolutions, and removes unused names.
    fn tick(&mut self, now: Instant) {
        while let Some((due, key)) = self.deadlines.first().copied() {
            if due > now {
                return;
            }
            let hold = self.config.hold.valid;
            let Some(name) = self.names.get_mut(key) else {
                self.deadlines.remove(&(due, key));
                continue;
            };

            // Stop resolving an unused name, and drop it once `hold valid` has expired.
            if name.is_unused() {
                let end = name.last_valid + hold;
                if end <= now {
                    self.remove_name(key);
                } else {
                    self.deadlines.remove(&(due, key));
                    name.due = end;
                    self.deadlines.insert((end, key));
                }
                continue;
            }

            if let Some(response) = name.truncated.pop() {
                self.apply_response(&response, now);
                continue;
            }

            // A query that is still outstanding at the deadline has timed out.
            if let Some((_, has_answered)) = &name.pending_query {
                for (server, has_answered) in self.nameservers.iter().zip(has_answered) {
                    if !has_answered {
                        increment(&server.counters.timeout);
                    }
                }
            }
            let step = name.resolution.tick(now);
            self.perform_step(key, step, now, None);
        }
    }

    /// Handles a request from another task. A lookup is answered from the cache within `hold valid`, and otherwise
    /// waits for a new resolution. Dropping its `reply` channel makes it fail.
    fn on_request(&mut self, request: Request, now: Instant) {
        match request {
            Request::Addresses { name, lookup, reply } => {
                let key = self.track_name(canonical(&name), lookup.into(), now);
                let hold = self.config.hold.valid;
                let Some(name) = self.names.get_mut(key) else { return };
                if name.is_resolved && now.saturating_duration_since(name.last_valid) < hold {
                    // Ignore a send error: the requester may have cancelled the lookup.
                    let _ = reply.send(name.cache.addresses().collect());
                } else {
                    name.client_lookups.push(reply);
                    name.resolution.resolve_now(now);
                    self.schedule(key);
                }
            }
            Request::LookUp { name, lookup, reply: sender } => {
                let key = self.track_name(canonical(&name), lookup.into(), now);
                let hold = self.config.hold.valid;
                let Some(name) = self.names.get_mut(key) else { return };
                if name.is_resolved && now.saturating_duration_since(name.last_valid) < hold {
                    answer_rule_lookups(&mut name.cache, [sender]);
                } else {
                    name.rule_lookups.push(sender);
                    name.resolution.resolve_now(now);
                    self.schedule(key);
                }
            }
            Request::Follow { backend, server, name, is_renamed } => {
                let backend = self.backends.iter().find(|known| known.name == backend).cloned();
                let Some(backend) = backend else { return };
                let Some(server) = backend.servers.find(&server) else { return };

                // Detach the server from its previous host name, but not from its SRV name.
                for (_, name) in self.names.iter_mut() {
                    name.followers
                        .retain(|follower| name.kind == QueryKind::Service || !follower.is(&server));
                }
                let name = canonical(&name);
                if !is_renamed {
                    set_hostname(&server, Some(&name));
                }
                let follower = ResolvedServer::new(&backend, &server);
                self.add_follower(name, address_query_kind(&follower), follower, now);
            }
        }
    }

    /// Finds or creates the entry for a host name, and returns its key.
    fn track_name(&mut self, name: String, kind: QueryKind, now: Instant) -> usize {
        let config = &self.config;
        match self.keys_by_name.entry((name.clone(), kind)) {
            Entry::Occupied(known) => *known.get(),
            Entry::Vacant(vacant) => {
                let timing = Timing::new(config);
                let key = self.names.insert(TrackedName {
                    name,
                    kind,
                    resolution: Resolution::new(kind, timing, now).accepting(self.families),
                    pending_query: None,
                    truncated: Vec::new(),
                    cache: RecordCache::default(),
                    last_valid: now,
                    last_complete: None,
                    is_resolved: false,
                    may_borrow: !self.has_resolved,
                    followers: Vec::new(),
                    shortages: RaisedSet::default(),
                    rule_lookups: Vec::new(),
                    client_lookups: Vec::new(),
                    due: now,
                });
                vacant.insert(key);
                self.deadlines.insert((now, key));
                key
            }
        }
    }

    fn remove_name(&mut self, key: usize) {
        let Some(name) = self.names.try_remove(key) else { return };
        self.deadlines.remove(&(name.due, key));
        self.keys_by_name.remove(&(name.name, name.kind));
        if let Some((id, _)) = name.pending_query {
            self.keys_by_query_id.remove(&id);
        }
    }

    /// Updates the timer of the host name at `key` to the next deadline of its resolution state machine.
    fn schedule(&mut self, key: usize) {
        if let Some(name) = self.names.get_mut(key) {
            self.deadlines.remove(&(name.due, key));
            name.due = name.resolution.due();
            self.deadlines.insert((name.due, key));
        }
    }

    /// Performs a step of the resolution at `key`. `from` is the name server whose response has caused it, if any.
    fn perform_step(&mut self, key: usize, step: Step, now: Instant, from: Option<usize>) {
        match step {
            Step::Wait => {}
            Step::Query(question) => {
                self.discard_pending_query(key);
                let servers = self.send_query(key, question);
                if let Some(name) = self.names.get_mut(key) {
                    name.resolution.query_sent(servers);
                }
            }
            Step::Found(records) => self.on_resolved(key, records, now, from),
            Step::Failed(failure) => self.on_failure(key, failure, now),
        }
        if self.names.len() > MAX_CACHED_NAMES && self.names.get(key).is_some_and(TrackedName::is_unused) {
            self.remove_name(key);
        } else {
            self.schedule(key);
        }
    }

    /// Caches `records`, answers the waiting lookups and updates the servers.
    fn on_resolved(&mut self, key: usize, mut records: Vec<Record>, now: Instant, from: Option<usize>) {
        let config = Arc::clone(&self.config);
        for record in &mut records {
            if let Record::Service(service) = record {
                service.addresses.retain(|ip| self.families.accepts(*ip));
            }
        }
        self.discard_pending_query(key);
        self.has_resolved = true;

        let source = from.and_then(|index| self.nameservers.get(index));
        let source = source.map_or_else(String::new, |server| format!("{}/{}", config.name, server.name));
        if let Some(name) = self.names.get_mut(key) {
            name.shortages.replace(follow::find_shortages(&name.followers, name.kind, records.len()));
            name.cache.update(records, now, config.hold.obsolete);
            name.last_valid = now;
            name.is_resolved = true;
            name.may_borrow = false;
            answer_rule_lookups(&mut name.cache, name.rule_lookups.drain(..));
            for client in name.client_lookups.drain(..) {
                // The requester may have cancelled the lookup.
                let _ = client.send(name.cache.addresses().collect());
            }
        }

        let changed = self.apply_records(key, &source);
        if let Some(server) = from.and_then(|index| self.nameservers.get(index)) {
            server.counters.update.fetch_add(changed, Ordering::Relaxed);
        }
    }

    /// Fails the waiting lookups. Once the failure's `hold` period has expired, also takes the servers' addresses away.
    fn on_failure(&mut self, key: usize, failure: Failure, now: Instant) {
        let config = Arc::clone(&self.config);
        self.discard_pending_query(key);
        increment(&process::live().unresolved);
        let (hold, cause) = match failure {
            Failure::Nx => (config.hold.nx, "DNS NX status"),
            Failure::Refused => (config.hold.refused, "DNS refused status"),
            Failure::Timeout => (config.hold.timeout, "DNS timeout status"),
            Failure::Other => (config.hold.other, "unspecified DNS error"),
        };

        let Some(name) = self.names.get_mut(key) else { return };
        name.shortages.replace(None);
        name.rule_lookups.clear();
        name.client_lookups.clear();
        // The leader keeps publishing its last addresses of a name that no longer exists.
        if failure == Failure::Nx && name.may_borrow {
            name.may_borrow = false;
            for follower in &mut name.followers {
                follower.drop_borrowed_address(cause);
            }
        }
        if now.saturating_duration_since(name.last_valid) < hold {
            return;
        }

        name.is_resolved = false;
        name.may_borrow = false;
        name.cache = RecordCache::default();
        let mut targets = Vec::new();
        for follower in &mut name.followers {
            if name.kind != QueryKind::Service {
                follower.mark_unresolved(cause);
            } else if let Some(change) = follow::release_srv_record(follower, cause) {
                targets.push(change);
            }
        }
        self.apply_target_changes(targets, now);
    }
}

/// Sends each waiting request the next address in round-robin order.
fn answer_rule_lookups(
    cache: &mut RecordCache,
    rule_lookups: impl IntoIterator<Item = oneshot::Sender<IpAddr>>,
) {
    for sender in rule_lookups {
        if let Some(ip) = cache.next() {
            // Ignore a send error: the HTTP exchange that requested the lookup may have ended.
            let _ = sender.send(ip);
        }
    }
}

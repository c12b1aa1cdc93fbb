//! Marks what rules, scripts and DNS write, so that a cluster can copy it to its other nodes.
//!
//! A writer changes the running proxy as usual, and then marks the key. The cluster takes the marks every few
//! milliseconds, and records the current values (`ActivePlan`). Outside a cluster, nothing is marked. Lists and `proc`
//! variables outlast reloads, so the marks belong to the process.
//!
//! A rule may write for each request. Each list and the store of variables therefore keep their own marks, and writers
//! wait for each other no more than the write itself requires.

use super::sample::VarKey;
use crate::base::pattern::Reference;
pub use lb_overrides::{DnsSlot, Key, ServerField};
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::{Arc, LazyLock};
use tokio::sync::{Notify, watch};

/// Maximum number of marks that wait to be taken: of one list, of the variables, and of all other keys.
pub(crate) const MAX_MARKS: usize = 1_000_000;

static IS_ENABLED: AtomicBool = AtomicBool::new(false);
static IS_LEADER: AtomicBool = AtomicBool::new(false);
static HAS_CAUGHT_UP: AtomicBool = AtomicBool::new(false);
/// Whether no node of lb 0.8 is left, which cannot decode [`DnsSlot::ResolvedService`].
static IS_UPGRADED: AtomicBool = AtomicBool::new(false);
static PENDING: LazyLock<Mutex<Pending>> = LazyLock::new(Mutex::default);
/// Whether a mark has been stored since [`take`] began.
static HAS_MARKS: AtomicBool = AtomicBool::new(false);
static WAKEUP: Notify = Notify::const_new();
/// The DNS record that the leader has given to each server, by backend and server name.
static DNS_SLOTS: Mutex<BTreeMap<String, BTreeMap<String, DnsSlot>>> = Mutex::new(BTreeMap::new());
static DNS_SLOTS_RECEIVED: LazyLock<watch::Sender<()>> = LazyLock::new(watch::Sender::default);

/// What has caused a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// A client or an operator, whom only this node serves, or an agent's reply.
    Client,
    /// A task that every node runs. A standby's results come from a proxy without traffic, so only the leader's count.
    Task,
    /// A command that is limited to this node (`@local`).
    LocalCommand,
}

impl Cause {
    /// Returns whether a write with this cause is copied to other nodes.
    #[inline]
    pub fn is_shared(self) -> bool {
        IS_ENABLED.load(Relaxed) && (self == Self::Client || (self == Self::Task && IS_LEADER.load(Relaxed)))
    }
}

/// The marks that no list or variable stores.
#[derive(Default)]
struct Pending {
    /// For each key, whether its first write created it.
    keys: HashMap<Key, bool>,
    /// The lists that have marks.
    lists: Vec<Arc<Reference>>,
}

/// The keys that were written since the last [`take`].
pub struct Marks {
    keys: Vec<(Key, bool)>,
    has_overflowed: bool,
}

impl Marks {
    /// Returns whether some keys may be missing, because there were too many.
    pub fn has_overflowed(&self) -> bool {
        self.has_overflowed
    }

    /// Returns each key, and whether its first write created it.
    pub fn into_keys(self) -> impl Iterator<Item = (Key, bool)> {
        self.keys.into_iter()
    }
}

/// Starts marking writes.
pub fn enable() {
    IS_ENABLED.store(true, Relaxed);
}

/// Records that no node of lb 0.8 is left.
pub fn set_upgraded() {
    IS_UPGRADED.store(true, Relaxed);
}

/// Records that this node has the commands and records that the cluster had when the node started.
pub fn set_caught_up() {
    HAS_CAUGHT_UP.store(true, Relaxed);
}

pub(crate) fn has_caught_up() -> bool {
    HAS_CAUGHT_UP.load(Relaxed)
}

/// Returns whether this node is the one whose tasks write for the whole cluster.
pub fn is_leader() -> bool {
    IS_LEADER.load(Relaxed)
}

/// Sets whether this node is the one whose tasks write for the whole cluster.
pub fn set_leader(is_leader: bool) {
    // Traffic threads read this flag, so write only a change.
    if IS_LEADER.load(Relaxed) != is_leader {
        IS_LEADER.store(is_leader, Relaxed);
    }
}

/// Marks a key that has just been written. `is_created` means that it did not exist before.
#[inline]
pub fn mark(cause: Cause, is_created: bool, key: impl FnOnce() -> Key) {
    if !cause.is_shared() {
        return;
    }
    let key = key();
    let mut pending = PENDING.lock();
    if pending.keys.len() < MAX_MARKS {
        pending.keys.entry(key).or_insert(is_created);
    }
    drop(pending);
    announce();
}

/// Like [`mark`], for an entry of a list. Only a list's first mark since [`take`] needs a process-wide lock.
pub fn mark_entry(cause: Cause, is_created: bool, list: &Arc<Reference>, key: &str) {
    if !cause.is_shared() {
        return;
    }
    let mut keys = list.marked_keys();
    if keys.is_empty() {
        PENDING.lock().lists.push(Arc::clone(list));
    }
    if keys.len() < MAX_MARKS && !keys.contains_key(key) {
        keys.insert(key.to_owned(), is_created);
    }
    drop(keys);
    announce();
}

/// Reports a mark that has just been stored. The woken thread may preempt the caller, which must hold no lock.
pub(crate) fn announce() {
    // All writers read this flag, so write only a change.
    if !HAS_MARKS.load(SeqCst) && !HAS_MARKS.swap(true, SeqCst) {
        wake();
    }
}

/// Returns whether [`take`] may return any mark. Takes no lock.
pub fn has_marks() -> bool {
    HAS_MARKS.load(SeqCst)
}

pub fn take() -> Marks {
    // Clear the flag first, so that a mark which this call misses sets it again.
    HAS_MARKS.store(false, SeqCst);
    let pending = std::mem::take(&mut *PENDING.lock());
    let variables = VarKey::take_marked();
    let mut has_overflowed = pending.keys.len().max(variables.len()) >= MAX_MARKS;

    let mut keys: Vec<_> = pending.keys.into_iter().collect();
    let names = variables.into_iter().filter_map(VarKey::process_name);
    keys.extend(names.map(|name| (Key::Variable(name), false)));
    for list in pending.lists {
        let mut marked = Vec::from_iter(std::mem::take(&mut *list.marked_keys()));
        has_overflowed |= marked.len() >= MAX_MARKS;
        if list.is_ordered() {
            marked.sort_by_cached_key(|(key, _)| list.versions().first_with_key(key).map(|entry| entry.id));
        }
        let name = list.stored_name();
        for (key, is_created) in marked {
            keys.push((Key::Entry { list: name.clone(), key }, is_created));
        }
    }
    Marks { keys, has_overflowed }
}

/// Waits for a new mark, or for [`wake`]. Only one task may call this.
pub async fn wait_for_news() {
    WAKEUP.notified().await;
}

/// Ends the current or the next [`wait_for_news`].
pub fn wake() {
    WAKEUP.notify_one();
}

/// Returns the DNS record that the leader has given to a server.
pub fn dns_slot(backend: &str, server: &str) -> Option<DnsSlot> {
    DNS_SLOTS.lock().get(backend)?.get(server).cloned()
}

/// On the leader, makes the other nodes give a server the same DNS record, or none.
pub fn share_dns_slot(backend: &str, server: &str, slot: Option<DnsSlot>) {
    let slot = match slot {
        Some(DnsSlot::ResolvedService { target, port, .. }) if !IS_UPGRADED.load(Relaxed) => {
            Some(DnsSlot::Service(target, port))
        }
        slot => slot,
    };
    if Cause::Task.is_shared() && dns_slot(backend, server) != slot {
        store_dns_slot(backend, server, slot);
        mark(Cause::Task, false, || Key::DnsSlot { backend: backend.to_owned(), server: server.to_owned() });
    }
}

/// Stores the DNS record that another node has given to a server.
pub(crate) fn receive_dns_slot(backend: &str, server: &str, slot: Option<DnsSlot>) {
    store_dns_slot(backend, server, slot);
    DNS_SLOTS_RECEIVED.send_replace(());
}

/// Returns a receiver that is signalled when another node has changed a [`dns_slot`].
pub fn watch_dns_slots() -> watch::Receiver<()> {
    DNS_SLOTS_RECEIVED.subscribe()
}

fn store_dns_slot(backend: &str, server: &str, slot: Option<DnsSlot>) {
    let mut backends = DNS_SLOTS.lock();
    let servers = backends.entry(backend.to_owned()).or_default();
    match slot {
        Some(slot) => servers.insert(server.to_owned(), slot),
        None => servers.remove(server),
    };
}

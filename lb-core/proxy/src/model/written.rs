//! Marks what rules, scripts and DNS write, so that a cluster can copy it to its other nodes.
//!
//! A writer changes the running proxy as usual, and then marks the key. The cluster takes the marks every few
//! milliseconds, and reads the current values (`change::written`). Outside a cluster, nothing is marked. Lists and `proc`
//! variables outlast reloads, so the marks belong to the process.

use super::sample::VarKey;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashMap, HashSet};
use std::net::IpAddr;
use std::sync::LazyLock;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use tokio::sync::{Notify, watch};

/// Maximum number of marks that wait to be taken.
const MAX_MARKS: usize = 1_000_000;

static IS_ENABLED: AtomicBool = AtomicBool::new(false);
static IS_LEADER: AtomicBool = AtomicBool::new(false);
static MARKS: LazyLock<Mutex<Marks>> = LazyLock::new(Mutex::default);
/// Whether `MARKS` has any. Written under its lock, and read without it.
static HAS_MARKS: AtomicBool = AtomicBool::new(false);
static WAKEUP: Notify = Notify::const_new();
/// The DNS record that the leader has given to each server, by backend and server name.
static DNS_SLOTS: Mutex<BTreeMap<String, BTreeMap<String, DnsSlot>>> = Mutex::new(BTreeMap::new());
static DNS_SLOTS_RECEIVED: LazyLock<watch::Sender<()>> = LazyLock::new(watch::Sender::default);

/// Something that is written as a whole. Nodes exchange it with postcard, so only append variants.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Key {
    /// The entry of an ACL or map.
    Entry {
        list: String,
        key: String,
    },
    /// A `proc` variable, by its name with the scope.
    Variable(String),
    Server {
        backend: String,
        server: String,
        field: ServerField,
    },
    /// The state of a frontend.
    Frontend(String),
    DnsSlot {
        backend: String,
        server: String,
    },
}

/// A setting of a server that a script can change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum ServerField {
    State,
    Weight,
    Maxconn,
    Address,
    Health,
    Check,
    Agent,
}

/// The DNS record that a server uses.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DnsSlot {
    Address(IpAddr),
    /// The target and the port of an SRV record.
    Service(String, u16),
}

/// What has caused a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// A client, which only this node serves.
    Client,
    /// A task that every node runs. A standby's results come from a proxy without traffic, so only the leader's count.
    Task,
}

impl Cause {
    /// Returns whether a write with this cause is copied to other nodes.
    #[inline]
    pub fn is_shared(self) -> bool {
        IS_ENABLED.load(Relaxed) && (self == Self::Client || IS_LEADER.load(Relaxed))
    }
}

/// The keys that were written since the last [`take`].
#[derive(Default)]
pub struct Marks {
    /// For each key, whether its first write created it.
    keys: HashMap<Key, bool>,
    /// Variables are kept apart, so that a rule which sets one for each request allocates nothing.
    variables: HashSet<VarKey>,
    has_overflowed: bool,
}

impl Marks {
    /// Returns whether some keys are missing, because there were too many.
    pub fn has_overflowed(&self) -> bool {
        self.has_overflowed
    }

    /// Returns each key, and whether its first write created it.
    pub fn into_keys(self) -> impl Iterator<Item = (Key, bool)> {
        let names = self.variables.into_iter().filter_map(VarKey::process_name);
        self.keys.into_iter().chain(names.map(|name| (Key::Variable(name), false)))
    }
}

/// Starts marking writes.
pub fn enable() {
    IS_ENABLED.store(true, Relaxed);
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
    if cause.is_shared() {
        let key = key();
        edit_marks(|marks| _ = marks.keys.entry(key).or_insert(is_created));
    }
}

/// Marks a `proc` variable that a client's rule has just written.
#[inline]
pub(crate) fn mark_variable(key: VarKey) {
    if Cause::Client.is_shared() {
        edit_marks(|marks| _ = marks.variables.insert(key));
    }
}

#[cold]
fn edit_marks(edit: impl FnOnce(&mut Marks)) {
    let mut marks = MARKS.lock();
    if marks.keys.len() + marks.variables.len() < MAX_MARKS {
        edit(&mut marks);
    } else {
        marks.has_overflowed = true;
    }
    let is_first = !HAS_MARKS.swap(true, SeqCst);
    // The woken thread may preempt this one, which must not hold the lock then.
    drop(marks);
    if is_first {
        wake();
    }
}

/// Returns whether [`take`] would return any mark. Takes no lock.
pub fn has_marks() -> bool {
    HAS_MARKS.load(SeqCst)
}

pub fn take() -> Marks {
    let mut marks = MARKS.lock();
    HAS_MARKS.store(false, SeqCst);
    std::mem::take(&mut *marks)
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

//! Shortages of source ports, file descriptors and memory.
//!
//! Traffic stops short of each limit, so that running requests, health checks, the runtime API and reloads still have
//! what they need. The kernel always assigns the lowest free descriptor, so a descriptor's number shows how many are
//! in use.
//!
//! The limits apply to the whole process, so the state is kept in statics.

use super::live;
use crate::{clock, sys};
use nix::sys::resource::{Resource as Limit, getrlimit};
use parking_lot::Mutex;
use std::cell::Cell;
use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsRawFd, BorrowedFd, RawFd};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// Descriptors that traffic leaves free, besides one per listening socket. A second reserve of this size is for
/// the server connections of clients that have already been accepted.
pub const SPARE_DESCRIPTORS: u64 = 32;
/// Number of connections that are accepted even if memory is low. Long-lived state may hold the memory, and refusing
/// all clients would never free that.
const MIN_CONNECTIONS: u32 = 32;
/// Time for which a thread ends its active sessions after one of its allocations has made memory critical.
const SHEDDING_TIME: Duration = Duration::from_millis(50);
/// Time without a failure after which a shortage is over.
const RECOVERY_TIME: Duration = Duration::from_secs(10);

// The bits of `STATE`, in ascending order of severity. `-m` and the cgroup's limit each have their own.
const DESCRIPTORS_LOW: u8 = 1;
const MEMORY_LOW: u8 = 2;
const CGROUP_LOW: u8 = 4;
const MEMORY_CRITICAL: u8 = 8;
const CGROUP_CRITICAL: u8 = 16;
/// All threads end their active sessions.
const CGROUP_SHEDDING: u8 = 32;
const CGROUP_BITS: u8 = CGROUP_LOW | CGROUP_CRITICAL | CGROUP_SHEDDING;

static STATE: AtomicU8 = AtomicU8::new(0);
/// The cgroup's limit in bytes if it caused the latest shortage of memory, or else 0.
static CGROUP_LIMIT: AtomicU64 = AtomicU64::new(0);
/// At most one entry per kind of resource.
static SHORTAGES: Mutex<Vec<Shortage>> = Mutex::new(Vec::new());
static MEMORY_RECOVERY: OnceLock<fn()> = OnceLock::new();
static GROWTH_OBSERVER: OnceLock<Box<dyn Fn(usize) + Send + Sync>> = OnceLock::new();

thread_local! {
    static DESCRIPTOR_LIMITS: Cell<DescriptorLimits> =
        const { Cell::new(DescriptorLimits { accept: RawFd::MAX, connect: RawFd::MAX }) };
    /// When an allocation of this thread last made memory critical.
    static CRITICAL_AT: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// The descriptor numbers at which a thread stops accepting clients, and stops connecting to servers.
#[derive(Clone, Copy)]
struct DescriptorLimits {
    accept: RawFd,
    connect: RawFd,
}

/// Something that has run out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resource {
    /// Source ports for connections to this address.
    Ports(SocketAddr),
    /// File descriptors within the limit of this process.
    Descriptors,
    /// File descriptors within the system-wide limit.
    SystemDescriptors,
    /// Memory within the limit of the `-m` command-line option, or of the process's cgroup.
    Memory,
    SystemMemory,
}

impl Resource {
    /// Returns the exhausted resource that caused `error`, if any.
    pub fn of(error: &io::Error) -> Option<Self> {
        match error.raw_os_error()? {
            libc::EMFILE => Some(Self::Descriptors),
            libc::ENFILE => Some(Self::SystemDescriptors),
            libc::ENOBUFS | libc::ENOMEM => Some(Self::SystemMemory),
            _ => None,
        }
    }

    /// Starts or prolongs a shortage.
    #[cold]
    pub fn record(self) {
        let mut shortages = SHORTAGES.lock();
        let kind = std::mem::discriminant(&self);
        match shortages.iter_mut().find(|shortage| std::mem::discriminant(&shortage.resource) == kind) {
            Some(shortage) => shortage.last_failure = clock::now(),
            None => {
                shortages.push(Shortage { resource: self, last_failure: clock::now(), is_reported: false })
            }
        }
    }

    /// Returns whether a shortage of this resource is under way.
    pub fn is_short(self) -> bool {
        SHORTAGES.lock().iter().any(|shortage| shortage.resource == self)
    }
}

/// A shortage that is in progress.
struct Shortage {
    resource: Resource,
    last_failure: Instant,
    is_reported: bool,
}

/// The start or the end of a shortage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    Began(Resource),
    Ended(Resource),
}

/// Returns the next event to log. Each is returned once.
pub fn take_event() -> Option<Event> {
    let mut shortages = SHORTAGES.lock();
    if let Some(new) = shortages.iter_mut().find(|shortage| !shortage.is_reported) {
        new.is_reported = true;
        return Some(Event::Began(new.resource));
    }
    let ended_index =
        shortages.iter().position(|shortage| shortage.last_failure.elapsed() >= RECOVERY_TIME)?;
    Some(Event::Ended(shortages.remove(ended_index).resource))
}

/// Returns the resources that have been short within `time`.
pub fn recent(time: Duration) -> Vec<Resource> {
    SHORTAGES
        .lock()
        .iter()
        .filter(|shortage| shortage.last_failure.elapsed() < time)
        .map(|shortage| shortage.resource)
        .collect()
}

/// Returns the process's limit on descriptors.
pub fn descriptor_limit() -> u64 {
    getrlimit(Limit::RLIMIT_NOFILE).map_or(u64::MAX, |(soft, _)| soft)
}

/// Makes the calling thread leave descriptors free. The reserve includes one for each of the process's
/// `listening_sockets`, so that they can be passed to another process.
pub fn reserve_descriptors(listening_sockets: usize) {
    let limit = descriptor_limit();
    // Each reserve is capped at a fraction of the limit, so that a low limit still leaves room for traffic.
    let connecting = limit - (SPARE_DESCRIPTORS + listening_sockets as u64).min(limit / 8);
    let accepting = connecting - SPARE_DESCRIPTORS.min(limit / 16);
    DESCRIPTOR_LIMITS.set(DescriptorLimits {
        accept: RawFd::try_from(accepting).unwrap_or(RawFd::MAX),
        connect: RawFd::try_from(connecting).unwrap_or(RawFd::MAX),
    });
}

/// Fails if a new socket to a server occupies a reserved descriptor.
#[inline]
pub(crate) fn check_descriptor_reserve(socket: &impl AsRawFd) -> io::Result<()> {
    if socket.as_raw_fd() < DESCRIPTOR_LIMITS.get().connect {
        Ok(())
    } else {
        Err(io::Error::from_raw_os_error(libc::EMFILE))
    }
}

/// Suspends accepting if a client's socket shows that few descriptors are left.
#[inline]
pub fn record_accepted(socket: BorrowedFd<'_>) {
    if socket.as_raw_fd() >= DESCRIPTOR_LIMITS.get().accept {
        STATE.fetch_or(DESCRIPTORS_LOW, Relaxed);
    }
}

/// Returns whether descriptors or memory are low, in which case the caller must check [`may_accept`].
#[inline]
pub fn is_any_resource_low() -> bool {
    STATE.load(Relaxed) != 0
}

/// Returns whether there are descriptors and memory for another client of `listener`.
#[cold]
pub fn may_accept(listener: BorrowedFd<'_>) -> bool {
    // A short-lived duplicate reveals the lowest free descriptor.
    let lowest_free = sys::descriptors::duplicate(listener.as_raw_fd()).map(|copy| copy.as_raw_fd());
    if !lowest_free.is_ok_and(|number| number < DESCRIPTOR_LIMITS.get().accept) {
        Resource::Descriptors.record();
        return false;
    }
    STATE.fetch_and(!DESCRIPTORS_LOW, Relaxed);
    has_memory_for_client()
}

/// Returns whether there is memory for another client connection.
pub fn has_memory_for_client() -> bool {
    memory() == Memory::Sufficient || live().connections.load(Relaxed) < MIN_CONNECTIONS
}

/// How much memory is left under `-m` and the cgroup's limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Memory {
    Sufficient,
    /// New work is refused.
    Low,
    /// Running sessions have used up the reserve too, so active ones are ended.
    Critical,
}

#[inline]
pub fn memory() -> Memory {
    // The memory flags are the highest bits, so these ranges ignore `DESCRIPTORS_LOW`.
    match STATE.load(Relaxed) {
        ..MEMORY_LOW => Memory::Sufficient,
        MEMORY_LOW..MEMORY_CRITICAL => Memory::Low,
        MEMORY_CRITICAL.. => Memory::Critical,
    }
}

/// Sets the level of memory under `-m`. `Critical` also makes the calling thread end its active sessions for a moment.
/// The allocator calls this function, so it must not allocate.
pub fn set_memory(level: Memory) {
    let bits = match level {
        Memory::Sufficient => 0,
        Memory::Low => MEMORY_LOW,
        Memory::Critical => {
            CRITICAL_AT.set(Some(Instant::now()));
            MEMORY_CRITICAL
        }
    };
    if level != Memory::Sufficient {
        CGROUP_LIMIT.store(0, Relaxed);
    }
    replace_bits(MEMORY_LOW | MEMORY_CRITICAL, bits);
}

/// Sets the level of memory in a cgroup with a limit of `limit` bytes. If the level is `Critical`, `is_shedding` makes
/// all threads end their active sessions until the next call.
pub fn set_cgroup_shortage(limit: u64, level: Memory, is_shedding: bool) {
    let bits = match level {
        Memory::Sufficient => 0,
        Memory::Low => CGROUP_LOW,
        Memory::Critical if is_shedding => CGROUP_CRITICAL | CGROUP_SHEDDING,
        Memory::Critical => CGROUP_CRITICAL,
    };
    CGROUP_LIMIT.store(limit, Relaxed);
    replace_bits(CGROUP_BITS, bits);
}

/// Ends the effects of [`set_cgroup_shortage`] on traffic.
pub fn clear_cgroup_shortage() {
    replace_bits(CGROUP_BITS, 0);
}

/// Returns the cgroup's limit in bytes if that, and not `-m`, caused the latest shortage of memory.
pub fn exhausted_cgroup_limit() -> Option<u64> {
    let limit = CGROUP_LIMIT.load(Relaxed);
    (limit > 0).then_some(limit)
}

fn replace_bits(mask: u8, bits: u8) {
    // Every request reads `STATE`, so write only a change. An error means that there was none.
    let _ = STATE
        .fetch_update(Relaxed, Relaxed, |state| (state & mask != bits).then_some((state & !mask) | bits));
}

/// Returns whether the session that is running must end to free memory.
#[inline]
pub fn must_shed_session() -> bool {
    #[cold]
    fn is_recent() -> bool {
        STATE.load(Relaxed) & CGROUP_SHEDDING != 0
            || CRITICAL_AT.get().is_some_and(|at| at.elapsed() < SHEDDING_TIME)
    }
    memory() == Memory::Critical && is_recent()
}

/// Installs the function that [`record_growth`] calls. Only the first call has an effect.
pub fn set_growth_observer(observer: Box<dyn Fn(usize) + Send + Sync>) {
    GROWTH_OBSERVER.get_or_init(|| observer);
}

/// Records that the calling thread allocates or first writes about `size` bytes for traffic. This may update the
/// level of [`memory`].
#[cold]
pub fn record_growth(size: usize) {
    if let Some(observer) = GROWTH_OBSERVER.get() {
        observer(size);
    }
}

/// Installs the allocator's function for [`recover_memory`]. Only the first call has an effect.
pub fn set_memory_recovery(recover: fn()) {
    MEMORY_RECOVERY.get_or_init(|| recover);
}

/// Returns the calling thread's free memory to the kernel, and updates the level of [`memory`].
pub fn recover_memory() {
    if let Some(recover) = MEMORY_RECOVERY.get() {
        recover();
    }
}

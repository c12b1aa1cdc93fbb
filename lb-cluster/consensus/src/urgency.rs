//! Scheduling priority for the threads that renew the VIP lease.
//!
//! These threads need a few microseconds of CPU many times per second. If they are starved, the lease
//! expires and the VIP moves to another node. They use the lowest real-time priority if permitted, and nice
//! -20 otherwise.
//!
//! The kernel reserves only 5 % of a CPU for other programs. So the threads whose work depends on traffic share a
//! budget, and pause briefly once it is spent. Lowering their priority instead would expose the lease to CPU load,
//! and an unprivileged worker could not always raise it again.

mod budget;

use crate::sys;
use budget::Budget;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::time::{ClockId, clock_gettime};
use parking_lot::{Condvar, Mutex};
use std::cell::Cell;
use std::io;
use std::sync::{Arc, OnceLock};
use std::thread::{Builder, JoinHandle};
use std::time::{Duration, Instant};

/// Lowest real-time priority.
const PRIORITY: i32 = 1;
/// The [`Resource::RLIMIT_NICE`] value that permits a nice value of -20. The limit is expressed as 20 minus
/// the nice value.
const MAX_NICE_RLIMIT: u64 = 40;

type Job = Box<dyn FnOnce() + Send>;

/// Job queue of the thread that [`preserve_across`] starts. That thread keeps real-time priority after the process has
/// dropped its privileges, and the threads that it spawns inherit the priority. It is static because the drop of
/// privileges affects the whole process.
static SPAWNER: OnceLock<Arc<Slot<Job>>> = OnceLock::new();

/// The CPU time of the threads that call [`pace`], which is limited for the process as a whole. Only threads with a
/// raised priority take the lock.
static BUDGET: Mutex<Option<Budget>> = Mutex::new(None);

thread_local! {
    /// This thread's CPU time at its last call of [`pace`], or `None` if its priority is normal.
    static CHARGED_CPU_TIME: Cell<Option<Duration>> = const { Cell::new(None) };
}

/// A blocking channel for one value at a time.
///
/// `std::sync::mpsc` spins while the other side is in the middle of an operation. A real-time thread that has
/// preempted that side would then occupy the CPU for up to a second.
struct Slot<T> {
    value: Mutex<Option<T>>,
    changed: Condvar,
}

impl<T> Slot<T> {
    /// Returns two handles to an empty slot.
    fn pair() -> (Arc<Self>, Arc<Self>) {
        let slot = Arc::new(Self { value: Mutex::new(None), changed: Condvar::new() });
        (Arc::clone(&slot), slot)
    }

    fn put(&self, value: T) {
        let mut slot = self.value.lock();
        self.changed.wait_while(&mut slot, |slot| slot.is_some());
        *slot = Some(value);
        drop(slot);
        self.changed.notify_all();
    }

    fn take(&self) -> T {
        let mut slot = self.value.lock();
        loop {
            if let Some(value) = slot.take() {
                self.changed.notify_all();
                return value;
            }
            self.changed.wait(&mut slot);
        }
    }
}

/// Raises the resource limits so that threads can call `raise_priority` after the process has dropped its
/// privileges. Has no effect without `CAP_SYS_RESOURCE`.
pub fn allow() {
    let limits =
        [(Resource::RLIMIT_RTPRIO, PRIORITY.unsigned_abs().into()), (Resource::RLIMIT_NICE, MAX_NICE_RLIMIT)];
    for (resource, limit) in limits {
        if let Err(error) = setrlimit(resource, limit, limit) {
            tracing::debug!("cluster: cannot raise {resource:?}: {error}");
        }
    }
}

/// Calls `drop_privileges` in such a way that the cluster's threads can still get real-time priority afterwards.
///
/// [`allow`] needs `CAP_SYS_RESOURCE`, which containers usually lack. With only `CAP_SYS_NICE`, the calling thread
/// becomes real-time before the drop, and afterwards passes that priority to a thread that spawns the others.
/// `drop_privileges` must not spawn threads, because they would inherit it too.
///
/// # Errors
/// Fails if that thread cannot be spawned, or if the calling thread cannot return to normal priority.
pub fn preserve_across<T>(drop_privileges: impl FnOnce() -> T) -> io::Result<T> {
    let is_allowed = getrlimit(Resource::RLIMIT_RTPRIO).is_ok_and(|(soft, _)| soft > 0);
    // The spawner thread is unnecessary if the resource limit permits real-time priority. It is also skipped if this
    // thread has a custom scheduling policy, because the code below can restore only the default one.
    if is_allowed || !sys::has_default_policy() {
        return Ok(drop_privileges());
    }

    let nice = sys::nice();
    if raise_inheritable_priority().is_err() {
        return Ok(drop_privileges());
    }
    let result = drop_privileges();

    // Spawn only now, because capabilities and `no_new_privs` are per thread.
    let (sender, jobs) = Slot::<Job>::pair();
    let spawned = Builder::new().name("lb-spawn".into()).spawn(move || {
        loop {
            let job = jobs.take();
            job();
        }
    });

    // Restore this thread's priority even if the spawn has failed.
    sys::set_default_policy()?;
    sys::set_nice(nice)?;
    spawned?;
    SPAWNER.get_or_init(|| sender);
    Ok(result)
}

fn raise_inheritable_priority() -> io::Result<()> {
    match sys::set_inheritable_realtime(PRIORITY) {
        Ok(()) => Ok(()),
        // With real-time group scheduling, a container can only get the nice value.
        Err(_) => sys::set_nice(sys::MIN_NICE),
    }
}

/// Spawns a thread with the highest priority that `raise_priority` or [`preserve_across`] can provide.
pub fn spawn(name: &str, work: impl FnOnce() + Send + 'static) -> io::Result<JoinHandle<()>> {
    let builder = Builder::new().name(name.into());
    let start = move || {
        builder.spawn(|| {
            // This also sets `SCHED_RESET_ON_FORK` on an inherited policy.
            raise_priority();
            work();
        })
    };

    let Some(spawner) = SPAWNER.get() else { return start() };
    let (sender, started) = Slot::pair();
    spawner.put(Box::new(move || sender.put(start())));
    started.take()
}

/// Raises the calling thread's priority as far as permitted. Child threads and processes do not
/// inherit it.
pub fn raise_priority() {
    let raised = sys::set_realtime(PRIORITY).or_else(|_| sys::set_min_nice());
    if let Err(error) = raised {
        tracing::debug!("cluster: cannot raise the thread's priority: {error}");
        return;
    }
    CHARGED_CPU_TIME.set(cpu_time());
}

/// Charges the calling thread's CPU time to the budget, and blocks for up to 20 ms if that is spent. Returns whether
/// the budget is low, in which case a busy thread must call again within milliseconds.
pub fn pace() -> bool {
    let Some(charged) = CHARGED_CPU_TIME.get() else { return false };
    let total = cpu_time().unwrap_or(charged);
    CHARGED_CPU_TIME.set(Some(total));

    let mut slot = BUDGET.lock();
    let now = Instant::now();
    let cpus = || std::thread::available_parallelism().map_or(1, usize::from);
    let budget = slot.get_or_insert_with(|| Budget::new(cpus(), now));
    let pause = budget.charge(total.saturating_sub(charged), now);
    let is_low = budget.is_low();
    drop(slot);

    std::thread::sleep(pause);
    is_low
}

fn cpu_time() -> Option<Duration> {
    clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID).ok().map(Duration::from)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::fs;

    /// Returns field `number` (1-based) of `/proc/thread-self/stat`.
    fn field(number: usize) -> String {
        let stat = fs::read_to_string("/proc/thread-self/stat").unwrap();
        let (_, fields) = stat.rsplit_once(") ").unwrap();
        fields.split(' ').nth(number - 3).unwrap().to_owned()
    }

    fn policy() -> String {
        field(41)
    }

    fn nice() -> String {
        field(19)
    }

    #[test]
    fn realtime_policy_is_not_inherited() {
        let thread = std::thread::spawn(|| {
            super::raise_priority();
            (policy(), std::thread::spawn(policy).join().unwrap())
        });
        let (own, child) = thread.join().unwrap();
        // `SCHED_RR` (2), or still `SCHED_OTHER` (0) if real-time scheduling is not permitted.
        assert!(["2", "0"].contains(&own.as_str()), "{own}");
        assert_eq!(child, "0");
    }

    #[test]
    fn nice_value_is_not_inherited() {
        let thread = std::thread::spawn(|| {
            let is_permitted = crate::sys::set_min_nice().is_ok();
            (is_permitted, nice(), std::thread::spawn(nice).join().unwrap())
        });
        let (is_permitted, own, child) = thread.join().unwrap();
        assert_eq!((own.as_str(), child.as_str()), (if is_permitted { "-20" } else { "0" }, "0"));
    }
}

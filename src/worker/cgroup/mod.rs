//! Sheds load before the memory limit of the worker's cgroup, at which the kernel would kill the process.
//!
//! Under `-m`, a failed allocation reveals the shortage. A cgroup makes no allocation fail, so a thread samples its
//! usage instead, more often as the limit comes closer. The result feeds the same levels of [`shortage`]. Nothing here
//! limits the process, so a start or a reload never fails because of it.
//!
//! A burst of requests can outrun that thread, which competes with the traffic threads for the CPUs. Each sample
//! therefore sets an *allowance* of bytes for further requests and buffers, and the traffic thread that exceeds it takes
//! the next sample itself.

mod files;
mod pressure;

use files::{Cgroup, Process};
use lb_wire::process::shortage::{self, Memory, Resource};
use parking_lot::Mutex;
use pressure::{Growth, MAX_INTERVAL, Pressure, Usage};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering::SeqCst};
use std::time::{Duration, Instant};

/// Time for which active sessions are ended after a critical shortage has grown worse.
const SHEDDING_TIME: Duration = Duration::from_millis(50);
/// The stack counts towards `-m`, so it is smaller than the default.
const STACK_SIZE: usize = 256 << 10;
/// The allowance while no cgroup has a limit.
const UNLIMITED_ALLOWANCE: i64 = i64::MAX;

/// The open files from which the worker reads its memory usage.
pub(crate) struct MemoryFiles {
    process: Process,
    /// The worker's own cgroup, followed by its ancestors.
    cgroups: Vec<Cgroup>,
}

impl MemoryFiles {
    /// Opens the files of the calling process, which must not have changed its root directory yet. Returns `None` if
    /// it is in no cgroup that can have a memory limit.
    pub(crate) fn open() -> Option<Self> {
        let directory = Path::new("/proc/self");
        let cgroups = files::open_cgroups(directory);
        if cgroups.is_empty() {
            return None;
        }
        Some(Self { process: Process::open(directory)?, cgroups })
    }

    /// Starts the thread that samples the files until the process exits.
    pub(super) fn watch(self) -> std::io::Result<MemoryWatch> {
        let now = Instant::now();
        let watched = self.cgroups.iter().map(|_| Watched::new(now)).collect();
        let shared = Arc::new(Shared {
            files: self,
            reload_steps: AtomicU64::new(0),
            allowance: AtomicI64::new(0),
            samples: Mutex::new(Samples { watched, shedding_ends: now }),
        });

        let sampled = Arc::clone(&shared);
        let thread = std::thread::Builder::new().name("lb-memory".into()).stack_size(STACK_SIZE);
        thread.spawn(move || sampled.run())?;
        let observer = Arc::clone(&shared);
        shortage::set_growth_observer(Box::new(move |size| observer.on_growth(size)));
        Ok(MemoryWatch(shared))
    }
}

/// The handle to the sampling thread.
#[derive(Clone)]
pub(super) struct MemoryWatch(Arc<Shared>);

/// Keeps the memory of a new configuration from counting as growth, until it is dropped.
pub(super) struct Reloading(MemoryWatch);

impl MemoryWatch {
    pub(super) fn begin_reload(&self) -> Reloading {
        self.0.reload_steps.fetch_add(1, SeqCst);
        Reloading(self.clone())
    }
}

impl Drop for Reloading {
    fn drop(&mut self) {
        let Self(MemoryWatch(shared)) = self;
        shared.reload_steps.fetch_add(1, SeqCst);
    }
}

struct Shared {
    files: MemoryFiles,
    /// Incremented at the start and at the end of each reload, so it is odd during one.
    reload_steps: AtomicU64,
    /// Number of bytes that traffic may allocate before the next sample.
    allowance: AtomicI64,
    samples: Mutex<Samples>,
}

struct Samples {
    /// One entry for each of [`MemoryFiles::cgroups`].
    watched: Vec<Watched>,
    shedding_ends: Instant,
}

/// The result of a cgroup's last sample.
struct Watched {
    pressure: Pressure,
    growth: Growth,
    /// `None` if the cgroup has no limit.
    usage: Option<Usage>,
    /// The value of [`Shared::reload_steps`] before the last sample.
    reload_steps: u64,
    last_sample: Instant,
}

impl Watched {
    fn new(now: Instant) -> Self {
        Self {
            pressure: Pressure::default(),
            growth: Growth::default(),
            usage: None,
            reload_steps: 0,
            last_sample: now,
        }
    }
}

impl Shared {
    fn run(&self) {
        loop {
            let interval = self.update(&mut self.samples.lock());
            std::thread::sleep(interval);
        }
    }

    /// Counts `size` bytes against the allowance, and takes a sample if that is used up.
    fn on_growth(&self, size: usize) {
        // Without a limit, the threads need not contend for the counter.
        if self.allowance.load(SeqCst) == UNLIMITED_ALLOWANCE {
            return;
        }
        let size = i64::from(u32::try_from(size).unwrap_or(u32::MAX));
        if self.allowance.fetch_sub(size, SeqCst) > size {
            return;
        }
        // Waiting for another thread's sample keeps this one from growing meanwhile.
        let mut samples = self.samples.lock();
        if self.allowance.load(SeqCst) <= 0 {
            self.update(&mut samples);
        }
    }

    /// Samples all cgroups and publishes the result. Returns the time until the next sample is due.
    fn update(&self, samples: &mut Samples) -> Duration {
        let now = Instant::now();
        let mut interval = MAX_INTERVAL;
        let mut allowance = UNLIMITED_ALLOWANCE;
        for (cgroup, watched) in self.files.cgroups.iter().zip(&mut samples.watched) {
            watched.usage = self.sample(cgroup, watched, now);
            let Some(usage) = watched.usage else {
                watched.growth = Growth::default();
                watched.pressure = Pressure::default();
                continue;
            };
            let must_shed = watched.pressure.update(usage);
            if must_shed {
                samples.shedding_ends = now + SHEDDING_TIME;
            }
            interval = interval.min(usage.sampling_interval());
            allowance = allowance.min(usage.allowance());
        }

        publish(&samples.watched, now < samples.shedding_ends);
        self.allowance.store(allowance, SeqCst);
        interval
    }

    /// Reads the usage of a cgroup, and updates the worker's growth in it. Returns `None` if the cgroup has no limit at
    /// the moment, or no longer exists.
    fn sample(&self, cgroup: &Cgroup, watched: &mut Watched, now: Instant) -> Option<Usage> {
        let MemoryFiles { process, cgroups } = &self.files;
        let limit = cgroup.limit()?;
        let charges = cgroup.charges(process.socket_count().unwrap_or(0))?;
        // The socket buffers of an ancestor include those of other programs.
        let own = cgroups.first()?;
        let sockets = if std::ptr::eq(own, cgroup) { charges.sockets } else { own.charges(0)?.sockets };

        let steps_before = std::mem::replace(&mut watched.reload_steps, self.reload_steps.load(SeqCst));
        let memory = process.resident()?.saturating_add(sockets);
        let steps = self.reload_steps.load(SeqCst);
        if steps != steps_before || steps % 2 == 1 {
            watched.growth.skip_change();
        }

        watched.growth.fade(now.saturating_duration_since(watched.last_sample), limit);
        watched.last_sample = now;
        Some(Usage { limit, used: charges.unreclaimable, growth: watched.growth.update(memory) })
    }
}

/// Passes the worst level among the cgroups on to the traffic threads.
fn publish(all: &[Watched], is_shedding: bool) {
    let at_level = |level| all.iter().find(|watched| watched.pressure.level() == level);
    let Some(Watched { usage: Some(usage), pressure, .. }) =
        at_level(Memory::Critical).or_else(|| at_level(Memory::Low))
    else {
        shortage::clear_cgroup_shortage();
        return;
    };

    shortage::set_cgroup_shortage(usage.limit, pressure.level(), is_shedding);
    Resource::Memory.record();
    if is_shedding {
        // The allocator would keep the memory of the ended sessions for up to a second.
        crate::sys::memory::release_freed();
    }
}

//! Activity statistics of the traffic threads.

use lb_proxy::model::plan::Plan;
use lb_proxy::model::proxy::ProxyCounters;
use lb_proxy::serve::http::work;
use lb_proxy::upstream::pool;
use lb_wire::process::live;
use lb_wire::{sessions, thread};
use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::{TimeVal, TimeValLike};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// A snapshot of one traffic thread's activity.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ThreadActivity {
    /// Number of live tasks.
    pub(crate) tasks: u64,
    /// Number of client connections, including idle ones, plus the number of accept loops.
    pub(crate) woken: u64,
    /// Number of active HTTP exchanges, TCP sessions and runtime API sessions.
    pub(crate) sessions: u64,
    /// Number of idle server connections.
    pub(crate) idle_servers: u64,
    /// Number of idle buffer sets in this thread's pool. One set holds the buffers for one HTTP request.
    pub(crate) sets: u64,
    /// Number of pooled large buffers available for long bodies.
    pub large: u64,
    /// CPU time consumed since the thread started.
    pub cpu: Duration,
    /// Number of voluntary context switches.
    pub(crate) waits: u64,
    /// Number of involuntary context switches.
    pub(crate) preempted: u64,
}

/// Returns the activity statistics of the calling thread.
pub(crate) fn thread_activity() -> ThreadActivity {
    let (sets, large) = work::pooled();
    let usage = getrusage(UsageWho::RUSAGE_THREAD).ok();
    let micros = |time: TimeVal| Duration::from_micros(time.num_microseconds().unsigned_abs());
    let count = |count: Option<i64>| count.unwrap_or_default().unsigned_abs();
    ThreadActivity {
        tasks: tokio::runtime::Handle::current().metrics().num_alive_tasks() as u64,
        woken: thread::phase_watchers() as u64,
        sessions: sessions::count().0 as u64,
        idle_servers: pool::idle() as u64,
        sets: sets as u64,
        large: large as u64,
        cpu: usage.map(|usage| micros(usage.user_time()) + micros(usage.system_time())).unwrap_or_default(),
        waits: count(usage.map(|usage| usage.voluntary_context_switches())),
        preempted: count(usage.map(|usage| usage.involuntary_context_switches())),
    }
}

/// One thread's current contribution to the process-wide totals.
#[derive(Debug, Default)]
pub(crate) struct ActivityReporter {
    tasks: u64,
    queue: u64,
    streams: u64,
    streams_started: u64,
    /// Percentage of the last interval for which the thread was idle.
    idle: u64,
    sent: ByteRate,
    /// The input and the output of HTTP compression.
    compressing: ByteRate,
    compressed: ByteRate,
    /// Size of all allocated buffers, and of those that requests are using, in bytes.
    buffers: u64,
    buffers_in_use: u64,
    /// Time of the last update, and the thread's total busy time at that point.
    last: Option<(Instant, Duration)>,
}

impl ActivityReporter {
    /// Returns the percentage of the last interval for which the thread was busy.
    pub(crate) fn busy_percent(&self) -> u64 {
        100 - self.idle
    }

    /// Updates the process-wide totals. Call this about once per second.
    pub(crate) fn update(&mut self, plan: &Plan) {
        let metrics = tokio::runtime::Handle::current().metrics();
        let now = Instant::now();
        let busy = metrics.worker_total_busy_duration(0);
        let (last_update, last_busy) = self.last.unwrap_or((now, busy));
        self.last = Some((now, busy));

        let elapsed = now.duration_since(last_update);
        let busy_micros = busy.saturating_sub(last_busy).as_micros();
        let busy_percent = (busy_micros * 100).div_ceil(elapsed.as_micros().max(1)) as u64;
        let idle = 100_u64.saturating_sub(busy_percent);

        let counters: Vec<&ProxyCounters> = plan
            .frontends
            .iter()
            .filter_map(|frontend| frontend.stats.counters.get(thread::index()))
            .collect();
        let total = |read: fn(&ProxyCounters) -> u64| counters.iter().copied().map(read).sum::<u64>();
        let (pooled_sets, large_buffers) = work::pooled();
        // A buffer set has one buffer for the request and one for the response.
        let set_size = 2 * plan.bufsize as u64;
        let bytes_in_use = work::in_use() as u64 * set_size;
        let (running, begun) = sessions::count();

        let sums = &live().threads;
        set_contribution(&sums.tasks, &mut self.tasks, metrics.num_alive_tasks() as u64);
        set_contribution(&sums.queue, &mut self.queue, metrics.global_queue_depth() as u64);
        set_contribution(&sums.streams, &mut self.streams, running as u64);
        set_contribution(&sums.begun, &mut self.streams_started, begun);
        set_contribution(&sums.idle, &mut self.idle, idle);
        self.sent.update(&sums.sent, total(|counters| counters.bout.get()), elapsed);
        self.compressing.update(&sums.compressing, total(|counters| counters.comp_in.get()), elapsed);
        self.compressed.update(&sums.compressed, total(|counters| counters.comp_out.get()), elapsed);
        set_contribution(
            &sums.buffers,
            &mut self.buffers,
            bytes_in_use + pooled_sets as u64 * set_size + (large_buffers * work::LARGE_BUFFER) as u64,
        );
        set_contribution(&sums.lent, &mut self.buffers_in_use, bytes_in_use);
    }
}

/// Converts a per-thread byte counter into a rate.
#[derive(Debug, Default)]
struct ByteRate {
    /// Value of the byte counter at the last update.
    total: u64,
    /// This thread's contribution to the process-wide rate, in bytes per second.
    rate: u64,
}

impl ByteRate {
    /// Updates this thread's share of the process-wide byte rate `sum`. `total` is the thread's byte count so
    /// far. `elapsed` is the time since the last update, or zero on the first call.
    fn update(&mut self, sum: &AtomicU64, total: u64, elapsed: Duration) {
        // The total can decrease when a reload removes a frontend.
        let delta = total.saturating_sub(self.total);
        self.total = total;
        let rate =
            if elapsed.is_zero() { 0 } else { delta * 1000 / lb_wire::clock::whole_millis(elapsed).max(1) };
        set_contribution(sum, &mut self.rate, rate);
    }
}

/// Replaces this thread's contribution to the process-wide `sum`, which was `previous`, with `current`. The arithmetic
/// wraps, so a smaller contribution lowers the sum.
fn set_contribution(sum: &AtomicU64, previous: &mut u64, current: u64) {
    sum.fetch_add(current.wrapping_sub(*previous), Ordering::Relaxed);
    *previous = current;
}

//! Statistics counters of proxies and servers, which persist across reloads.

use super::Latency;
use super::average_times::TimeWindows;
use super::deliveries::{Deliveries, SharedClientSet};
use crate::base::http::captured::Captured;
use lb_wire::protocol_counters::ProtocolCounters;
use lb_wire::thread::{Counter, PerThread, Rate};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, AtomicU64};

/// Per-thread counters of a proxy, named after the statistics columns (management guide 9.1).
#[derive(Debug, Default)]
pub struct ProxyCounters {
    pub conn_tot: Counter,
    pub sess_tot: Counter,
    pub req_tot: Counter,
    pub bin: Counter,
    pub bout: Counter,
    pub dreq: Counter,
    pub dresp: Counter,
    pub ereq: Counter,
    pub econ: Counter,
    pub eresp: Counter,
    pub wretr: Counter,
    pub wredis: Counter,
    pub wrew: Counter,
    pub eint: Counter,
    pub cli_abrt: Counter,
    pub srv_abrt: Counter,
    pub dcon: Counter,
    pub dses: Counter,
    pub lbtot: Counter,
    pub intercepted: Counter,
    pub cache_lookups: Counter,
    pub cache_hits: Counter,
    pub cache_hint_hits: Counter,
    pub comp_in: Counter,
    pub comp_out: Counter,
    pub comp_byp: Counter,
    pub comp_rsp: Counter,
    pub h2sess: Counter,
    pub h2req: Counter,
    pub connect: Counter,
    pub reuse: Counter,
    /// Responses by class: 1xx to 5xx, then others.
    pub hrsp: [Counter; 6],
    /// The sums from which the statistics derive the average times.
    pub(crate) times: TimeWindows,
    /// Maximum queue, connect, response and total times, in milliseconds.
    pub times_max: [Counter; 4],
    /// Latency histograms, allocated on first use.
    pub latency: OnceLock<Box<Latency>>,
    /// Allocated on first use, because most servers use neither TLS nor HTTP/2.
    pub protocols: OnceLock<Box<ProtocolCounters>>,
    pub conn_rate: Rate,
    pub sess_rate: Rate,
    pub req_rate: Rate,
    /// Counts of what the clients have received. They are neither cleared nor passed to a new worker.
    pub deliveries: Deliveries,
}

impl ProxyCounters {
    pub(crate) fn protocols(&self) -> &ProtocolCounters {
        self.protocols.get_or_init(Box::default)
    }

    #[inline]
    pub(crate) fn deliveries(&self) -> &Deliveries {
        &self.deliveries
    }
}

const CACHE_LINE: usize = 64;

/// Statistics of a frontend or backend, which persist across reloads.
#[derive(Debug)]
// `current` shares a cache line with the reference count, because a session changes both together. The gaps keep the
// fields that requests only read off the lines that requests write.
#[repr(C)]
pub struct ProxyStats {
    /// Current number of sessions (`scur`).
    pub current: AtomicU32,
    /// Peak number of concurrent sessions (`smax`).
    pub current_max: AtomicU32,
    /// Time of the last state change, in milliseconds since process start (`lastchg`).
    pub changed: AtomicU64,
    /// Number of times the backend lost its last available server (`chkdown`).
    pub downs: AtomicU64,
    /// Total time during which no server was available, in milliseconds. It excludes an outage that is still
    /// in progress.
    pub downtime: AtomicU64,
    /// Most recent malformed message: a request for a frontend, a response for a backend.
    pub unread: Captured,
    _gap_after_current: [u8; CACHE_LINE],
    /// Per-thread counters.
    pub counters: PerThread<ProxyCounters>,
    /// Number of requests waiting in the backend's own queue (`qcur`).
    pub queued: AtomicU32,
    /// Peak length of the backend's queue (`qmax`).
    pub queued_max: AtomicU32,
    /// The clients that a frontend has served recently, which the status thread updates.
    pub regular_clients: SharedClientSet,
    _gap_before_last_session: [u8; CACHE_LINE],
    /// Time of the last session, in milliseconds since process start (`lastsess`); 0 if there has
    /// been none.
    pub last_session: AtomicU64,
}

impl ProxyStats {
    /// Creates zeroed statistics for `threads` traffic threads.
    pub fn new(threads: usize) -> Self {
        Self {
            counters: PerThread::sparse(threads),
            current: AtomicU32::new(0),
            current_max: AtomicU32::new(0),
            queued: AtomicU32::new(0),
            queued_max: AtomicU32::new(0),
            last_session: AtomicU64::new(0),
            changed: AtomicU64::new(lb_wire::clock::millis()),
            downs: AtomicU64::new(0),
            downtime: AtomicU64::new(0),
            unread: Captured::default(),
            regular_clients: SharedClientSet::default(),
            _gap_after_current: [0; CACHE_LINE],
            _gap_before_last_session: [0; CACHE_LINE],
        }
    }
}

impl ProxyCounters {
    /// Counts a response by the class of its status.
    #[inline]
    pub(crate) fn count_status(&self, status: u16) {
        let class = match status {
            100..600 => usize::from(status / 100 - 1),
            _ => 5,
        };
        if let Some(counter) = self.hrsp.get(class) {
            counter.inc();
        }
    }
}

//! Keeps slow clients from filling the send buffer that the connections of a socket share.
//!
//! A datagram occupies the buffer until it leaves the host. If the bottleneck is a local queue, such as a shaper or a
//! tunnel, congestion control would fill that queue and block the socket. While the buffer is filling, connections
//! whose packets are delayed therefore reduce their data in flight.

use lb_wire::sys::datagram::queued_size;
use quinn_proto::RttEstimator;
use quinn_proto::congestion::{Controller, ControllerFactory};
use socket2::Socket;
use std::any::Any;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// Occupancy from which even a large buffer is under pressure.
const MAX_THRESHOLD: usize = 256 << 10;

/// Time, beyond twice the minimum round trip, after which an acknowledgement indicates a queue. Clients may delay
/// acknowledgements by 25 ms (RFC 9000, section 18.2).
const DELAY_TOLERANCE: Duration = Duration::from_millis(30);

/// Amount of data that a connection may always have in flight: three datagrams.
const MIN_WINDOW: u64 = 4500;

/// Whether a socket's send buffer is filling.
#[derive(Clone, Default)]
pub(crate) struct Pressure(Arc<AtomicBool>);

/// Updates the [`Pressure`] of one socket.
pub(crate) struct Gauge {
    pub(crate) pressure: Pressure,
    threshold: usize,
    /// Number of bytes sent since the last measurement.
    unmeasured: usize,
}

impl Gauge {
    pub(crate) fn new(buffer_size: usize) -> Self {
        Self { pressure: Pressure::default(), threshold: MAX_THRESHOLD.min(buffer_size / 4), unmeasured: 0 }
    }

    /// Records that `size` bytes were sent.
    pub(crate) fn on_sent(&mut self, socket: &Socket, size: usize) {
        self.unmeasured += size;
        if self.unmeasured >= self.threshold / 4 || self.pressure.0.load(Relaxed) {
            self.unmeasured = 0;
            self.pressure.0.store(queued_size(socket) > self.threshold, Relaxed);
        }
    }
}

/// Builds controllers that follow `algorithm`, except under `pressure`.
pub(crate) struct YieldingFactory {
    pub(crate) algorithm: Arc<dyn ControllerFactory + Send + Sync>,
    pub(crate) pressure: Pressure,
}

impl ControllerFactory for YieldingFactory {
    fn build(self: Arc<Self>, now: Instant, mtu: u16) -> Box<dyn Controller> {
        let algorithm = Arc::clone(&self.algorithm).build(now, mtu);
        Box::new(Yielding { algorithm, pressure: self.pressure.clone(), max_window: None, must_yield: false })
    }
}

struct Yielding {
    algorithm: Box<dyn Controller>,
    pressure: Pressure,
    /// The reduced window, until it has grown back to the algorithm's.
    max_window: Option<u64>,
    /// Whether the latest acknowledgement was late and arrived under pressure.
    must_yield: bool,
}

impl Controller for Yielding {
    fn on_ack(&mut self, now: Instant, sent: Instant, bytes: u64, is_app_limited: bool, rtt: &RttEstimator) {
        self.must_yield = self.pressure.0.load(Relaxed) && now > sent + 2 * rtt.min() + DELAY_TOLERANCE;
        // RFC 9002, section 7.8: a window that is not used must not grow.
        self.algorithm.on_ack(now, sent, bytes, is_app_limited || self.max_window.is_some(), rtt);
        self.max_window =
            self.max_window.map(|size| size + bytes).filter(|size| *size < self.algorithm.window());
    }

    fn on_end_acks(&mut self, now: Instant, in_flight: u64, is_app_limited: bool, largest: Option<u64>) {
        self.algorithm.on_end_acks(now, in_flight, is_app_limited, largest);
        if self.must_yield {
            self.max_window = Some(in_flight.max(MIN_WINDOW));
        }
    }

    fn window(&self) -> u64 {
        self.algorithm.window().min(self.max_window.unwrap_or(u64::MAX))
    }

    fn on_sent(&mut self, now: Instant, bytes: u64, last_packet: u64) {
        self.algorithm.on_sent(now, bytes, last_packet);
    }

    fn on_congestion_event(&mut self, now: Instant, sent: Instant, is_persistent: bool, lost_bytes: u64) {
        self.algorithm.on_congestion_event(now, sent, is_persistent, lost_bytes);
    }

    fn on_mtu_update(&mut self, mtu: u16) {
        self.algorithm.on_mtu_update(mtu);
    }

    fn initial_window(&self) -> u64 {
        self.algorithm.initial_window()
    }

    fn clone_box(&self) -> Box<dyn Controller> {
        Box::new(Self { algorithm: self.algorithm.clone_box(), pressure: self.pressure.clone(), ..*self })
    }

    fn into_any(self: Box<Self>) -> Box<dyn Any> {
        self
    }
}

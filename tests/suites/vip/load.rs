//! Sends 2,000 requests per second through the VIP.

use crate::vip::world::World;
use lb_harness::try_get;
use std::net::SocketAddr;
use std::thread::{JoinHandle, sleep};
use std::time::{Duration, Instant};
use tokio_util::sync::{CancellationToken, DropGuard};

/// Number of clients, each sending one request per `REQUEST_INTERVAL`.
const CLIENTS: u32 = 40;
const REQUEST_INTERVAL: Duration = Duration::from_millis(20);

/// Start time, end time and responding node of one request.
type Probe = (Instant, Instant, Option<String>);

/// Handle to the running clients, which stop when it is dropped.
pub(crate) struct Load {
    end: DropGuard,
    clients: Vec<JoinHandle<Vec<Probe>>>,
}

impl Load {
    /// Starts clients that open a new connection for each request.
    pub(crate) fn with_timeout(world: &World, at: SocketAddr, timeout: Duration) -> Self {
        let end = CancellationToken::new();
        let client = |number| {
            let end = end.clone();
            world.on_client(move || requests(&end, REQUEST_INTERVAL * number / CLIENTS, at, timeout))
        };
        let clients = (0..CLIENTS).map(client).collect();
        Self { end: end.drop_guard(), clients }
    }

    pub(crate) fn stop(self) -> Vec<Probe> {
        drop(self.end);
        self.clients.into_iter().flat_map(|client| client.join().unwrap()).collect()
    }
}

fn requests(end: &CancellationToken, offset: Duration, at: SocketAddr, timeout: Duration) -> Vec<Probe> {
    let mut next = Instant::now() + offset;
    let mut all = Vec::new();
    while !end.is_cancelled() {
        sleep(next.saturating_duration_since(Instant::now()));
        let begun = Instant::now();
        let by = try_get(at, timeout);
        all.push((begun, Instant::now(), by));
        // Do not send a burst to catch up after an outage.
        next = (next + REQUEST_INTERVAL).max(Instant::now());
    }
    all
}

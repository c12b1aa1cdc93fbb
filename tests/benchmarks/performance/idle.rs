//! Measures memory per idle keep-alive connection.

use std::io;
use std::thread;
use std::time::Duration;

use crate::scenario::Scenario;
use crate::stand::{self, Running};

/// Time for a proxy to release its buffers. Much shorter than any configured timeout.
const SETTLE_TIME: Duration = Duration::from_millis(500);

/// Opens many connections, sends one request on each and leaves them idle. Returns the growth of the
/// proxy's resident memory, in bytes per connection.
///
/// # Errors
/// Fails if a connection or request fails, or if a connection is closed during the measurement.
pub(crate) fn growth_per_connection(proxy: &Running, scenario: &Scenario) -> io::Result<f64> {
    thread::sleep(SETTLE_TIME);
    let before = proxy.usage()?.resident;
    let mut connections = Vec::new();
    for _ in 0..scenario.idle_connections() {
        let mut connection = stand::connect(proxy.port, scenario)?;
        stand::send_request(&mut connection, scenario, 0)?;
        connections.push(connection);
    }
    thread::sleep(SETTLE_TIME);
    let after = proxy.usage()?.resident;
    // Verify that all connections are still open, or the result would be too low.
    for connection in &mut connections {
        stand::send_request(connection, scenario, 1)?;
    }
    Ok((after as f64 - before as f64) / f64::from(scenario.idle_connections()))
}

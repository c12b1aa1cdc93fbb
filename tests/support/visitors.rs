//! Background traffic of 100 requests per second from many clients, whose addresses are in `x-client`.

use super::client::Connection;
use lb_harness::Rng;
use std::net::SocketAddr;
use std::thread;
use std::time::{Duration, Instant};
use tokio_util::sync::{CancellationToken, DropGuard};

const INTERVAL: Duration = Duration::from_millis(10);
/// Number of requests after which most visitors are regular clients.
const WARM_UP_REQUESTS: u32 = 60;

/// Returns a section that acts as the visitors' server.
pub(crate) fn origin(at: SocketAddr) -> String {
    format!(
        "frontend origin\n bind {at}\n http-request return status 500 if {{ path_end /fail }}\n \
         http-request return status 200\n"
    )
}

/// Stops the traffic when dropped.
pub(crate) struct Visitors {
    _stop: DropGuard,
}

impl Visitors {
    pub(crate) fn start(to: SocketAddr) -> Self {
        Self::spawn(to, |rng, _| (rng.below(30), "/".to_owned()))
    }

    /// Sends all requests as the client with this last byte of its address.
    pub(crate) fn single(to: SocketAddr, client: usize) -> Self {
        Self::spawn(to, move |_, _| (client, "/".to_owned()))
    }

    /// Fails 5 % of the requests at random, all for one path, and all for 0.3 s in every 7 s. In addition, one client
    /// sends half of the traffic for 2.5 s in every 5 s, and all of that fails.
    pub(crate) fn noisy(to: SocketAddr) -> Self {
        Self::spawn(to, |rng, number| {
            let is_hostile = number % 500 < 250 && rng.one_in(2);
            let route = rng.below(8);
            let fails = is_hostile || route == 0 || rng.one_in(20) || number % 700 < 30;
            let client = if is_hostile { 99 } else { rng.below(30) };
            let outcome = if fails { "fail" } else { "ok" };
            (client, format!("/{route}/{outcome}"))
        })
    }

    /// Returns after the first requests. `draw` returns the client and the path of the request with the given number.
    fn spawn(to: SocketAddr, draw: impl Fn(&mut Rng, u32) -> (usize, String) + Send + 'static) -> Self {
        let stop = CancellationToken::new();
        let visitors = Self { _stop: stop.clone().drop_guard() };
        let (warmed_up, has_warmed_up) = std::sync::mpsc::channel();
        lb_harness::spawn_detached(move || {
            let mut rng = Rng::new(1);
            let began = Instant::now();
            for number in (0_u32..).take_while(|_| !stop.is_cancelled()) {
                thread::sleep((INTERVAL * number).saturating_sub(began.elapsed()));
                let (client, path) = draw(&mut rng, number);
                if let Some(mut connection) = Connection::open(to, false, None) {
                    connection.get(&path, &[("x-client", format!("198.51.100.{client}").as_str())]);
                }
                if number == WARM_UP_REQUESTS {
                    warmed_up.send(()).unwrap();
                }
            }
        });
        has_warmed_up.recv().unwrap();
        visitors
    }
}

//! Active reverse HTTP (manual 5.1 "rhttp@", "nbconn"): lb opens connections and then serves the
//! requests that arrive on them. The remote proxy treats lb as one of its servers.

use lb_proxy::model::log::{LEVEL_ERR, LEVEL_NOTICE};
use lb_proxy::model::plan::{Plan, current};
use lb_proxy::model::proxy::{Calls, Frontend, Listener};
use lb_proxy::serve::arrival::Arrival;
use lb_proxy::serve::http::client;
use lb_proxy::upstream::opening::{ConnectParams, Header};
use lb_wire::net::{Deadline, Io, ServerAddress};
use lb_wire::thread::{self, Phase, phase, watch_phase};
use std::future::poll_fn;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::Poll;
use std::time::{Duration, Instant};

/// Minimum interval between connection attempts.
const RECONNECT_INTERVAL: Duration = Duration::from_secs(1);

/// Spawns one task for each reverse HTTP connection that this thread must keep open. The `nbconn`
/// connections are divided among the threads.
pub(super) fn start(listener: &Arc<Listener>, reverse: &Calls) {
    let Some(threads) = current::plan().map(|plan| plan.threads.max(1)) else { return };
    for number in 0..reverse.connections as usize {
        if number % threads == thread::index() % threads {
            lb_wire::task::spawn(maintain_connection(Arc::clone(listener)));
        }
    }
}

/// Keeps one reverse connection open until its `bind` line is removed or the process stops.
async fn maintain_connection(mut listener: Arc<Listener>) {
    let _phase_watch = poll_fn(|cx| Poll::Ready(watch_phase(cx.waker()))).await;
    let mut reconnect_timer = Deadline::default();
    log_status(&mut listener, ReverseStatus::Initiating);
    loop {
        let Some(frontend) = Listener::current(&mut listener) else { return };
        if listener.is_retired() || phase() >= Phase::Draining {
            return;
        }

        let attempt_start = Instant::now();
        if let Some(arrival) = connect_reverse(&listener, frontend).await {
            serve(&mut listener, arrival).await;
        }
        if phase() < Phase::Draining {
            log_status(&mut listener, ReverseStatus::Error);
        }

        reconnect_timer.after(attempt_start, Some(RECONNECT_INTERVAL));
        poll_fn(|cx| {
            let is_over = listener.is_retired() || phase() >= Phase::Draining || reconnect_timer.poll(cx);
            if is_over { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }
}

/// Serves requests on a reverse connection until it closes.
async fn serve(listener: &mut Arc<Listener>, arrival: Arrival) {
    let connected = Arc::clone(listener);
    let Some(reverse) = &connected.reverse_http else { return };
    let open_connections = reverse.standing.fetch_add(1, Relaxed) + 1;
    if open_connections >= reverse.connections {
        log_status(listener, ReverseStatus::Running);
    }
    client::run(Box::new(arrival)).await;
    reverse.standing.fetch_sub(1, Relaxed);
}

/// Connects to the remote proxy of an `rhttp@` listener. The frontend then treats the connection like one
/// accepted from a client.
async fn connect_reverse(listener: &Arc<Listener>, frontend: Arc<Frontend>) -> Option<Arrival> {
    let plan = current::plan()?;
    let (io, destination) = open(&plan, listener.reverse_http.as_ref()?).await?;
    // The remote proxy acts as the client, so its address is the session's source.
    let addresses = (destination, io.local_address());
    Some(Arrival::new(plan, Arc::clone(listener), frontend, io, addresses, None))
}

async fn open(plan: &Plan, reverse: &Calls) -> Option<(Io, Option<SocketAddr>)> {
    let backend = plan.backends.load().named(&reverse.backend).cloned()?;
    let server = backend.servers.find(&reverse.server)?;
    let destination = server.address();
    let peer = match &destination {
        ServerAddress::Inet(address) => Some(*address),
        _ => None,
    };

    // The PROXY protocol header, if the server expects one.
    let header = server.proxy_header.map_or(Header::None, Header::WithoutClient);
    let params = ConnectParams {
        header,
        ..server.transport.internal_connection(destination, server.config.constant_sni().as_ref())
    };
    let mut deadline = Deadline::default();
    deadline.after(Instant::now(), backend.timeouts.connect);
    let (io, _) = params.connect(b"", &mut deadline).await.ok()?;
    Some((io, peer))
}

/// The connection status of a reverse HTTP (`rhttp@`) listener, as reported in the log.
#[derive(Clone, Copy)]
#[repr(u8)]
enum ReverseStatus {
    // The stored status starts at 0, which means that nothing has been logged yet.
    Initiating = 1,
    Running,
    Error,
}

/// Writes the listener's status to the frontend's log, in HAProxy's wording. Does nothing if the status is
/// unchanged.
fn log_status(listener: &mut Arc<Listener>, status: ReverseStatus) {
    let Some(frontend) = Listener::current(listener) else { return };
    let Some(reverse) = &listener.reverse_http else { return };
    let last_logged = reverse.logged_status.swap(status as u8, Relaxed);
    if last_logged == status as u8 {
        return;
    }
    let Some(logger) = &frontend.log.logger else { return };

    let (level, text) = match status {
        ReverseStatus::Initiating => (LEVEL_NOTICE, "Initiating.".to_owned()),
        ReverseStatus::Running => {
            (LEVEL_NOTICE, format!("Running with nbconn {} reached.", reverse.connections))
        }
        ReverseStatus::Error => (LEVEL_ERR, "Error encountered.".to_owned()),
    };
    let text = format!("preconnect {}::{}/{}: {text}", frontend.name, reverse.backend, reverse.server);
    logger.send(level, text.as_bytes());
}

//! Forwards buffered log messages to the servers of rings and of `mode log` backends, reconnecting as needed.

use haproxy_cfg_parser::model::Timeouts;
use haproxy_cfg_parser::setting;
use lb_proxy::base::log::ring::Ring;
use lb_proxy::base::problems::{Problem, RaisedSet, codes};
use lb_proxy::model::connect::TransportOptions;
use lb_proxy::model::log::Outlet;
use lb_proxy::model::plan::Plan;
use lb_proxy::model::server::Server;
use lb_wire::connect::ConnectError;
use lb_wire::net::{Buffer, Deadline, Fail, Io, ServerAddress};
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};
use tokio::task::JoinHandle;

/// Minimum interval between connection attempts.
const RECONNECT_INTERVAL: Duration = Duration::from_secs(1);

/// Number of consecutive failed connection attempts after which `lb status` reports the server.
const MIN_FAILURES: u32 = 5;

/// Maximum number of bytes of messages sent in one write, unless a single message is longer. If a disconnect
/// interrupts the write, the whole chunk is sent again.
const MAX_CHUNK_SIZE: usize = 16_384;

/// Size of the buffer used to discard data received from the server.
const DISCARD_BUFFER_SIZE: usize = 1024;

/// The byte that ends each message in a ring.
const TERMINATOR: u8 = 0;

/// A ring together with the server that receives its messages.
struct Forwarder {
    name: String,
    destination: Destination,
    ring: Arc<Ring>,
    /// Ring offset of the first byte not yet sent.
    offset: Arc<AtomicU64>,
    sni: Option<String>,
    is_octet_counted: bool,
    connect_timeout: Option<Duration>,
    server_timeout: Option<Duration>,
}

enum Destination {
    Ring(Arc<Outlet>),
    Backend(Arc<Server>),
}

impl Forwarder {
    fn from_ring(outlet: &Arc<Outlet>) -> Self {
        Self {
            name: outlet.name.clone(),
            destination: Destination::Ring(Arc::clone(outlet)),
            ring: Arc::clone(&outlet.ring),
            offset: Arc::clone(&outlet.offset),
            sni: outlet.sni.clone(),
            is_octet_counted: outlet.octet_count,
            connect_timeout: outlet.connect_timeout,
            server_timeout: outlet.server_timeout,
        }
    }

    /// Returns `None` for a server that does not receive log messages over a stream.
    fn from_backend(server: &Arc<Server>, timeouts: &Timeouts) -> Option<Self> {
        let queue = server.log_queue.as_ref()?;
        Some(Self {
            name: format!("{}/{}", server.backend, server.name),
            destination: Destination::Backend(Arc::clone(server)),
            ring: Arc::clone(&queue.ring),
            offset: Arc::clone(&queue.offset),
            sni: server.config.constant_sni(),
            is_octet_counted: server.config.get(setting::LOG_PROTO) == Some(setting::LogProtocol::OctetCount),
            connect_timeout: timeouts.connect,
            server_timeout: timeouts.server,
        })
    }

    /// Identifies the forwarder across reloads. Its task keeps the destination alive, so the memory address is unique.
    fn key(&self) -> Key {
        let destination = match &self.destination {
            Destination::Ring(outlet) => Arc::as_ptr(outlet).addr(),
            Destination::Backend(server) => Arc::as_ptr(server).addr(),
        };
        (destination, self.connect_timeout, self.server_timeout)
    }

    /// Returns the transport options and the current address of the server.
    fn target(&self) -> (&TransportOptions, ServerAddress) {
        match &self.destination {
            Destination::Ring(outlet) => (&outlet.transport, outlet.address.clone()),
            Destination::Backend(server) => (&server.transport, server.address()),
        }
    }

    /// Returns `None` for a server that receives no messages, because it is down or in maintenance.
    fn describe_failure(&self) -> Option<Problem> {
        if let Destination::Backend(server) = &self.destination
            && !server.usable()
        {
            return None;
        }
        let text = format!("Log server {} is unreachable.", self.name);
        Some(Problem::warning(codes::SERVICE_FAILING, &self.name, text))
    }

    /// Forwards messages forever, reconnecting whenever the connection ends.
    async fn run(self) {
        let mut failures = 0_u32;
        let mut raised = RaisedSet::default();
        loop {
            let started = Instant::now();
            let mut deadline = Deadline::default();
            deadline.after(started, self.connect_timeout);
            let (transport, address) = self.target();
            let params = transport.internal_connection(address.clone(), self.sni.as_ref());
            match params.connect(b"", &mut deadline).await {
                Ok((io, _)) => {
                    raised.replace(None);
                    if failures > 0 {
                        failures = 0;
                        tracing::info!(server = self.name, "ring server is reachable again");
                    }
                    let fail = self.serve(io, &address).await;
                    tracing::debug!(server = self.name, ?fail, "connection to ring server closed");
                }
                Err(reason) => {
                    if failures == 0 {
                        let reason = ConnectError::from(reason);
                        tracing::warn!(server = self.name, %reason, "cannot connect to ring server");
                    }
                    failures = failures.saturating_add(1);
                    if failures >= MIN_FAILURES {
                        raised.replace(self.describe_failure());
                    }
                }
            }
            tokio::time::sleep_until((started + RECONNECT_INTERVAL).into()).await;
        }
    }

    /// Forwards messages until the connection to `address` ends. Returns `None` if the server closed it or has a
    /// new address.
    async fn serve(&self, mut io: Io, address: &ServerAddress) -> Option<Fail> {
        let mut discard = Buffer::new(DISCARD_BUFFER_SIZE);
        let mut no_deadline = Deadline::default();
        let mut deadline = Deadline::default();
        loop {
            tokio::select! {
                // Notice a closed connection before writing messages to it.
                biased;
                read = io.read(&mut discard, &mut no_deadline) => match read {
                    Ok(0) => return None,
                    Ok(_) => discard.clear(),
                    Err(fail) => return Some(fail),
                },
                () = self.ring.arrival(self.offset.load(Relaxed)) => {}
            }
            if self.target().1 != *address {
                return None;
            }

            let (messages, end) = self.ring.messages(self.offset.load(Relaxed));
            let mut offset = end - messages.len() as u64;
            for chunk in chunks(&messages) {
                deadline.after(Instant::now(), self.server_timeout);
                if let Err(fail) = io.write_all(&framed(chunk, self.is_octet_counted), &mut deadline).await {
                    return Some(fail);
                }
                offset += chunk.len() as u64;
                self.offset.store(offset, Relaxed);
            }
            // A busy ring must not starve the health checks on this thread.
            tokio::task::yield_now().await;
        }
    }
}

/// Splits `messages` into chunks of whole messages, each at most [`MAX_CHUNK_SIZE`] bytes or a single message.
fn chunks(mut messages: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let end = memchr::memrchr(TERMINATOR, messages.get(..MAX_CHUNK_SIZE).unwrap_or(messages))
            .or_else(|| memchr::memchr(TERMINATOR, messages))
            .map_or(messages.len(), |end| end + 1);
        let (chunk, rest) = messages.split_at(end);
        messages = rest;
        Some(chunk).filter(|chunk| !chunk.is_empty())
    })
}

/// Converts messages from a ring to one of the framings of RFC 6587.
fn framed(messages: &[u8], is_octet_counted: bool) -> Vec<u8> {
    let mut out = Vec::with_capacity(messages.len() + messages.len() / 16);
    for message in messages.split_inclusive(|byte| *byte == TERMINATOR) {
        let message = message.strip_suffix(&[TERMINATOR]).unwrap_or(message);
        if is_octet_counted {
            // RFC 6587 3.4.1 has no frame of length 0.
            if message.is_empty() {
                continue;
            }
            out.extend_from_slice(itoa::Buffer::new().format(message.len()).as_bytes());
            out.push(b' ');
        }
        out.extend_from_slice(message);
        if !is_octet_counted {
            out.push(b'\n');
        }
    }
    out
}

/// The memory address of a forwarder's destination, followed by its connect and server timeouts.
type Key = (usize, Option<Duration>, Option<Duration>);

/// The tasks that forward log messages, one per server.
#[derive(Debug, Default)]
pub(crate) struct Outlets(HashMap<Key, JoinHandle<()>>);

impl Outlets {
    /// Returns whether `plan` has a server that needs a task.
    pub(crate) fn are_needed(plan: &Plan) -> bool {
        !forwarders(plan).is_empty()
    }

    /// Spawns a task on the calling thread's `LocalSet` for each new server, and aborts the tasks of removed
    /// servers.
    pub(crate) fn serve(&mut self, plan: &Plan) {
        let mut previous = std::mem::take(&mut self.0);
        for forwarder in forwarders(plan) {
            let key = forwarder.key();
            self.0.insert(
                key,
                previous.remove(&key).unwrap_or_else(|| lb_wire::task::spawn_local(forwarder.run())),
            );
        }
        for task in previous.values() {
            task.abort();
        }
    }
}

fn forwarders(plan: &Plan) -> Vec<Forwarder> {
    let mut forwarders: Vec<Forwarder> = plan.outlets.iter().map(Forwarder::from_ring).collect();
    for backend in
        plan.backends.load().iter().filter(|backend| backend.mode == haproxy_cfg_parser::model::Mode::LOG)
    {
        forwarders.extend(
            backend
                .servers
                .load()
                .iter()
                .filter_map(|server| Forwarder::from_backend(server, &backend.timeouts)),
        );
    }
    forwarders
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_sent_whole() {
        let collect = |messages: &[u8]| chunks(messages).map(<[u8]>::to_vec).collect::<Vec<_>>();
        assert_eq!(collect(b"a\0bc\0"), [b"a\0bc\0".to_vec()]);
        assert_eq!(collect(b""), <[Vec<u8>; 0]>::default());
        let long = [vec![b'x'; MAX_CHUNK_SIZE], b"\0".to_vec()].concat();
        let half = [vec![b'y'; MAX_CHUNK_SIZE / 2], b"\0".to_vec()].concat();
        let all = [&long[..], &half, &half, b"z\0"].concat();
        assert_eq!(collect(&all), [long, half.clone(), [&half[..], b"z\0"].concat()]);
    }

    #[test]
    fn octet_counting_keeps_a_message_with_a_newline_in_one_frame() {
        assert_eq!(framed(b"abc\0\0<1>d\ne\0", true), b"3 abc6 <1>d\ne");
        assert_eq!(framed(b"abc\0<1>de\0", false), b"abc\n<1>de\n");
    }
}

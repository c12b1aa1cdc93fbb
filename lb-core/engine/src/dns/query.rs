//! Sends DNS queries to all name servers of a section, and matches their responses to the queries.
//!
//! A `key` identifies the queried name in `Task::names`, and an `index` a name server in `Task::nameservers`.
//!
//! Three measures resist spoofing: each name server has a connected socket, query IDs are unpredictable, and
//! a response must repeat the question.

use super::message::{self, Reply};
use super::resolution::Step;
use super::{Task, increment, tcp, udp};
use lb_proxy::model::resolve::{Nameserver, Question, StreamOptions};
use std::hash::BuildHasher;
use std::sync::Arc;
use std::time::Instant;
use tokio::net::UdpSocket;
use tokio::sync::mpsc;

/// Size of a DNS message that is always accepted over UDP (RFC 1035 section 4.2.1).
const MIN_PAYLOAD_SIZE: usize = 512;
/// Number of random query ids that are tried before a query is skipped.
const MAX_ID_ATTEMPTS: usize = 64;

/// A message from a name server.
pub(super) struct Response {
    /// The name server's position in its section.
    pub(super) index: usize,
    pub(super) bytes: Vec<u8>,
    pub(super) is_datagram: bool,
}

/// The sending side of the connection to a name server.
#[derive(Clone)]
pub(super) enum Socket {
    Udp {
        socket: Arc<UdpSocket>,
        /// The queue of the TCP client that repeats a query after a truncated response (RFC 7766 section 4).
        fallback: mpsc::Sender<Vec<u8>>,
    },
    Tcp(mpsc::Sender<Vec<u8>>),
}

impl Socket {
    /// Sends or queues `query` without waiting. Returns whether that succeeded.
    fn send(&self, query: &[u8]) -> bool {
        match self {
            Self::Udp { socket, .. } => udp::send(socket, query),
            Self::Tcp(queue) => queue.try_send(query.to_vec()).is_ok(),
        }
    }
}

/// The reason why a response is discarded.
enum Discard {
    Invalid,
    /// The response is late, a duplicate or spoofed.
    Outdated,
}

impl Task {
    /// Sends a query to all name servers and returns the number of successful sends.
    pub(super) fn send_query(&mut self, key: usize, question: Question) -> usize {
        let Some(id) = self.unused_query_id() else { return 0 };
        self.open_sockets();
        let Some(name) = self.names.get_mut(key) else { return 0 };
        let Some(bytes) = message::query(id, &name.name, question, self.config.payload) else {
            return 0;
        };

        let mut has_answered = Vec::with_capacity(self.sockets.len());
        for (socket, server) in self.sockets.iter().zip(&*self.nameservers) {
            let sent = socket.as_ref().is_some_and(|socket| socket.send(&bytes));
            increment(if sent { &server.counters.sent } else { &server.counters.snd_error });
            // No response can follow a failed send, so that name server counts as having answered.
            has_answered.push(!sent);
        }
        let servers = has_answered.iter().filter(|has_answered| !**has_answered).count();
        name.pending_query = Some((id, has_answered));
        self.keys_by_query_id.insert(id, key);
        servers
    }

    /// Opens any name server sockets that are still closed.
    fn open_sockets(&mut self) {
        for (index, server) in self.nameservers.iter().enumerate() {
            let Some(slot @ None) = self.sockets.get_mut(index) else { continue };
            // The client connects only when it has a query.
            let mut start_tcp_client = |options: Arc<StreamOptions>| {
                let (queue, queries) = mpsc::channel(tcp::MAX_QUEUED_QUERIES);
                let responses = self.responses.clone();
                let client = tcp::Client { address: server.address, options, index, queries, responses };
                self.socket_tasks.spawn(lb_wire::task::boxed(client.run()));
                queue
            };
            if let Some(options) = self.streams.get(&server.name).cloned() {
                *slot = Some(Socket::Tcp(start_tcp_client(options)));
                continue;
            }
            match udp::open(server.address) {
                Ok(socket) => {
                    let fallback = start_tcp_client(Arc::default());
                    let socket = Arc::new(socket);
                    // The extra byte reveals a response that exceeds the limit.
                    let size = usize::from(self.config.payload).max(MIN_PAYLOAD_SIZE) + 1;
                    self.socket_tasks.spawn(lb_wire::task::boxed(udp::listen(
                        Arc::clone(&socket),
                        index,
                        size,
                        self.responses.clone(),
                    )));
                    *slot = Some(Socket::Udp { socket, fallback });
                }
                Err(error) => {
                    tracing::error!(nameserver = server.name, %error, "cannot open a nameserver socket")
                }
            }
        }
    }

    /// Returns an unpredictable id that no outstanding query uses.
    fn unused_query_id(&mut self) -> Option<u16> {
        for _ in 0..MAX_ID_ATTEMPTS {
            self.id_counter = self.id_counter.wrapping_add(1);
            let id = (self.secret.hash_one(self.id_counter) & 0xffff) as u16;
            if !self.keys_by_query_id.contains_key(&id) {
                return Some(id);
            }
        }
        None
    }

    /// Discards the outstanding DNS query, if any, for the host name at `key`.
    pub(super) fn discard_pending_query(&mut self, key: usize) {
        let Some(name) = self.names.get_mut(key) else { return };
        name.truncated.clear();
        if let Some((id, _)) = name.pending_query.take() {
            self.keys_by_query_id.remove(&id);
        }
    }

    /// Handles a message from a name server.
    pub(super) fn on_response_received(&mut self, response: Response, now: Instant) {
        let Some(server) = self.nameservers.get(response.index) else { return };
        let max_size = usize::from(self.config.payload).max(MIN_PAYLOAD_SIZE);
        if response.is_datagram && response.bytes.len() > max_size {
            increment(&server.counters.too_big);
            return;
        }

        if message::is_truncated(&response.bytes) {
            increment(&server.counters.truncated);
            if response.is_datagram {
                self.repeat_over_tcp(response);
                return;
            }
        }
        self.apply_response(&response, now);
    }

    /// Repeats the query to which a name server has sent the `truncated` datagram, and keeps that in case TCP fails.
    fn repeat_over_tcp(&mut self, truncated: Response) {
        let Some(id) = message::id(&truncated.bytes) else { return };
        let Some(name) = self.keys_by_query_id.get(&id).and_then(|key| self.names.get_mut(*key)) else {
            return;
        };
        let Some(question) = name.resolution.pending_query() else { return };
        if name.truncated.iter().any(|earlier| earlier.index == truncated.index) {
            return;
        }

        if let Some(Some(Socket::Udp { fallback, .. })) = self.sockets.get(truncated.index)
            && let Some(query) = message::query(id, &name.name, question, self.config.payload)
            // A full queue has the same effect as a name server without TCP.
            && fallback.try_send(query).is_ok()
            && let Some(server) = self.nameservers.get(truncated.index)
        {
            increment(&server.counters.tcp_fallback);
        }
        name.truncated.push(truncated);
    }

    /// Passes a response to the resolution whose query it answers.
    pub(super) fn apply_response(&mut self, response: &Response, now: Instant) {
        let index = response.index;
        let nameservers = Arc::clone(&self.nameservers);
        let Some(server) = nameservers.get(index) else { return };
        let (key, mut reply) = match self.match_response(index, &response.bytes) {
            Ok(matched) => matched,
            Err(reason) => {
                increment(match reason {
                    Discard::Invalid => &server.counters.invalid,
                    Discard::Outdated => &server.counters.outdated,
                });
                return;
            }
        };
        let hold = self.config.hold.other;
        let Some(name) = self.names.get_mut(key) else { return };

        // Part of a list must not replace the whole (RFC 2181 section 9). Once `hold other` has expired, a failure would
        // remove all servers, so the part is better.
        let is_held = |time: Instant| now.saturating_duration_since(time) < hold;
        let is_truncated = message::is_truncated(&response.bytes);
        if is_truncated && name.is_resolved && name.last_complete.is_some_and(is_held) {
            reply = Reply::Truncated;
        }
        if !is_truncated && matches!(reply, Reply::Records { .. }) {
            name.last_complete = Some(now);
        }
        count_reply(server, &reply);

        if let Reply::Records { priorities, .. } = &reply {
            name.cache.priorities.extend(priorities.clone());
        }
        let has_no_records = matches!(reply, Reply::Nx | Reply::Empty);
        let step = name.resolution.on_response(reply, now);
        if has_no_records && step == Step::Wait && name.resolution.pending_query().is_none() {
            // The name has no records. If lb's HTTP client is waiting for it, fail that lookup now, so that
            // the client can try its next search domain without waiting for DNS retries.
            name.client_lookups.clear();
        }
        self.perform_step(key, step, now, Some(index));
    }

    /// Decodes a response, and marks its query as answered by the name server at `index`. Also returns the key of the
    /// queried name.
    fn match_response(&mut self, index: usize, bytes: &[u8]) -> Result<(usize, Reply), Discard> {
        let id = message::id(bytes).ok_or(Discard::Invalid)?;
        let key = *self.keys_by_query_id.get(&id).ok_or(Discard::Outdated)?;
        let name = self.names.get_mut(key).ok_or(Discard::Outdated)?;
        let question = name.resolution.pending_query().ok_or(Discard::Outdated)?;
        let reply = message::reply(bytes, &name.name, question);
        if reply == Reply::Invalid {
            // The query stays open, because the real response may still arrive.
            return Err(Discard::Invalid);
        }

        let (_, has_answered) = name.pending_query.as_mut().ok_or(Discard::Outdated)?;
        match has_answered.get_mut(index) {
            Some(done) if !*done => *done = true,
            _ => return Err(Discard::Outdated),
        }
        Ok((key, reply))
    }
}

/// Updates the counters of `show resolvers`.
fn count_reply(server: &Nameserver, reply: &Reply) {
    let counters = &server.counters;
    match reply {
        Reply::Records { aliased, .. } => {
            increment(&counters.valid);
            if *aliased {
                increment(&counters.cname);
            }
        }
        Reply::Empty => increment(&counters.any_err),
        Reply::DanglingCname => increment(&counters.cname_error),
        Reply::Nx => increment(&counters.nx),
        Reply::Refused => increment(&counters.refused),
        Reply::Other => increment(&counters.other),
        // The truncation was counted on arrival.
        Reply::Truncated => {}
        Reply::Invalid => increment(&counters.invalid),
    }
}

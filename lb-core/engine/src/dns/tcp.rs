//! DNS over TCP (RFC 7766) and TLS (RFC 7858). A name server has one connection, on which queries are pipelined.

use super::query::Response;
use lb_proxy::model::resolve::StreamOptions;
use lb_wire::net::{Buffer, Deadline, ServerAddress};
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::mpsc;

/// Maximum number of queries that wait to be written.
pub(super) const MAX_QUEUED_QUERIES: usize = 4096;
/// Maximum number of unanswered queries that are kept to be repeated on the next connection.
const MAX_REMEMBERED_QUERIES: usize = 1024;
/// Time after which a connection without responses is closed, and an unanswered query is no longer repeated.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);
/// Size of the largest message with its length prefix.
const MAX_FRAME_SIZE: usize = 2 + u16::MAX as usize;

/// The client of one name server.
pub(super) struct Client {
    pub(super) address: SocketAddr,
    pub(super) options: Arc<StreamOptions>,
    /// The name server's position in its section, with which responses are tagged.
    pub(super) index: usize,
    pub(super) queries: mpsc::Receiver<Vec<u8>>,
    pub(super) responses: mpsc::Sender<Response>,
}

impl Client {
    /// Sends queries and forwards their responses, connecting on demand.
    pub(super) async fn run(mut self) {
        while let Some(query) = self.queries.recv().await {
            let mut unanswered = VecDeque::from([(Instant::now(), query)]);
            // A server may close after any response. Reconnect for as long as that makes progress.
            while !unanswered.is_empty() {
                let has_answered = self.run_connection(&mut unanswered).await;
                if !has_answered {
                    break;
                }
                unanswered.retain(|(sent, _)| sent.elapsed() < IDLE_TIMEOUT);
            }
            if !unanswered.is_empty() {
                // The resolver repeats failed queries under new ids, so a backlog would only delay those.
                while self.queries.try_recv().is_ok() {}
            }
        }
    }

    /// Runs one connection until it closes or times out. Returns whether any query was answered.
    async fn run_connection(&mut self, unanswered: &mut VecDeque<(Instant, Vec<u8>)>) -> bool {
        let mut deadline = Deadline::default();
        deadline.after(Instant::now(), Some(IDLE_TIMEOUT));
        let StreamOptions { transport, sni } = &*self.options;
        let params = transport.internal_connection(ServerAddress::Inet(self.address), sni.as_ref());
        let Ok((mut io, _)) = params.connect(b"", &mut deadline).await else { return false };

        let mut input = Buffer::new(MAX_FRAME_SIZE);
        let mut output: Vec<u8> = unanswered.iter().flat_map(|(_, query)| framed(query)).collect();
        let mut has_answered = false;
        loop {
            // After a failed write, the responses that have already arrived are still read.
            if !output.is_empty() {
                let written = io.write_all(&output, &mut deadline).await;
                output.clear();
                if written.is_err() {
                    tracing::debug!(nameserver = %self.address, "cannot send a DNS query");
                }
            }
            tokio::select! {
                biased;
                read = io.read(&mut input, &mut deadline) => if !matches!(read, Ok(1..)) {
                    return has_answered;
                },
                Some(query) = self.queries.recv() => {
                    // Queries that the server ignores must not hold up the others. A late response is still forwarded.
                    if unanswered.len() >= MAX_REMEMBERED_QUERIES {
                        unanswered.pop_front();
                    }
                    output = framed(&query);
                    unanswered.push_back((Instant::now(), query));
                }
            }

            while let Some(response) = take_message(&mut input) {
                // A message starts with its id.
                if let Some(at) = unanswered.iter().position(|(_, query)| query.get(..2) == response.get(..2))
                {
                    unanswered.remove(at);
                    has_answered = true;
                }
                deadline.after(Instant::now(), Some(IDLE_TIMEOUT));
                let response = Response { index: self.index, bytes: response, is_datagram: false };
                if self.responses.send(response).await.is_err() {
                    return false;
                }
            }
        }
    }
}

fn framed(query: &[u8]) -> Vec<u8> {
    [&(query.len() as u16).to_be_bytes(), query].concat()
}

/// Removes the first message from `input`, if it is complete.
fn take_message(input: &mut Buffer) -> Option<Vec<u8>> {
    let (length, rest) = input.filled().split_first_chunk()?;
    let message = rest.get(..usize::from(u16::from_be_bytes(*length)))?.to_vec();
    input.consume(2 + message.len());
    Some(message)
}

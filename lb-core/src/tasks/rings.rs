//! Forwards the lines of ring buffers to their servers, reconnecting as needed.

use crate::connect::ConnectError;
use crate::log::Outlet;
use crate::net::{Buffer, Deadline, Fail, Io};
use crate::plan::Plan;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
use tokio::task::JoinHandle;

/// Minimum interval between connection attempts.
const RECONNECT_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of bytes of log lines sent to a ring's server in one write, unless a single line is
/// longer. If a disconnect interrupts the write, the whole chunk is sent again.
const MAX_CHUNK_SIZE: usize = 16_384;
/// Size of the buffer used to discard data received from the server.
const DISCARD_BUFFER_SIZE: usize = 1024;

/// Forwards lines forever, reconnecting whenever the connection ends.
async fn run(outlet: Arc<Outlet>) {
    let mut failure_logged = false;
    loop {
        let begun = Instant::now();
        let mut deadline = Deadline::default();
        deadline.after(begun, outlet.connect_timeout);
        let opening = outlet.way.internal_connection(outlet.address.clone(), outlet.sni.as_ref());
        let reason = match opening.connect(b"", &mut deadline).await {
            Ok((io, _)) => {
                if std::mem::take(&mut failure_logged) {
                    tracing::info!(server = outlet.name, "ring server is reachable again");
                }
                let fail = serve(&outlet, io).await;
                tracing::debug!(server = outlet.name, ?fail, "connection to ring server closed");
                None
            }
            Err(reason) => Some(reason),
        };
        if let Some(reason) = reason.filter(|_| !std::mem::replace(&mut failure_logged, true)) {
            let reason = ConnectError::from(reason);
            tracing::warn!(server = outlet.name, %reason, "cannot connect to ring server");
        }
        tokio::time::sleep_until((begun + RECONNECT_INTERVAL).into()).await;
    }
}

/// Forwards lines until the connection ends. Returns `None` if the server closed it.
async fn serve(outlet: &Outlet, mut io: Io) -> Option<Fail> {
    let mut discard = Buffer::new(DISCARD_BUFFER_SIZE);
    let (mut never, mut deadline) = (Deadline::default(), Deadline::default());
    loop {
        let (lines, end) = tokio::select! {
            read = io.read(&mut discard, &mut never) => match read {
                Ok(0) => return None,
                Ok(_) => {
                    discard.clear();
                    continue;
                }
                Err(fail) => return Some(fail),
            },
            next = outlet.ring.next(outlet.offset.load(Relaxed)) => next,
        };
        let mut offset = end - lines.len() as u64;
        for chunk in chunks(&lines) {
            deadline.after(Instant::now(), outlet.server_timeout);
            let sent = match outlet.octet_count {
                true => io.write_all(&octet_counted(chunk), &mut deadline).await,
                false => io.write_all(chunk, &mut deadline).await,
            };
            if let Err(fail) = sent {
                return Some(fail);
            }
            offset += chunk.len() as u64;
            outlet.offset.store(offset, Relaxed);
        }
    }
}

/// Splits the text into chunks of whole lines, each at most [`MAX_CHUNK_SIZE`] bytes or a single line.
fn chunks(mut lines: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let ends = |part: &[u8]| part.iter().rposition(|byte| *byte == b'\n');
        let first = || lines.iter().position(|byte| *byte == b'\n');
        let end = ends(lines.get(..MAX_CHUNK_SIZE).unwrap_or(lines))
            .or_else(first)
            .map_or(lines.len(), |end| end + 1);
        let (chunk, rest) = lines.split_at(end);
        lines = rest;
        Some(chunk).filter(|chunk| !chunk.is_empty())
    })
}

/// Applies octet-counting framing: strips each line's newline and prepends its length.
fn octet_counted(lines: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(lines.len() + lines.len() / 16);
    for line in lines.split_inclusive(|byte| *byte == b'\n') {
        let line = line.strip_suffix(b"\n").unwrap_or(line);
        out.extend_from_slice(itoa::Buffer::new().format(line.len()).as_bytes());
        out.push(b' ');
        out.extend_from_slice(line);
    }
    out
}

/// The tasks that forward log lines to the servers of `ring` sections, one per server.
#[derive(Debug, Default)]
pub(crate) struct Outlets(Vec<(Arc<Outlet>, JoinHandle<()>)>);

impl Outlets {
    /// Spawns a log forwarding task on the calling thread's `LocalSet` for each new `server` of a `ring`
    /// section, and aborts the tasks of removed servers.
    pub(crate) fn serve(&mut self, plan: &Plan) {
        let is = |one: &Arc<Outlet>, other: &Arc<Outlet>| Arc::ptr_eq(one, other);
        self.0.retain(|(known, task)| {
            let stays = plan.outlets.iter().any(|one| is(one, known));
            if !stays {
                task.abort();
            }
            stays
        });
        for outlet in &plan.outlets {
            if !self.0.iter().any(|(known, _)| is(known, outlet)) {
                let task = crate::task::spawn_local(run(Arc::clone(outlet)));
                self.0.push((Arc::clone(outlet), task));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_sent_whole() {
        let collect = |lines: &[u8]| chunks(lines).map(<[u8]>::to_vec).collect::<Vec<_>>();
        assert_eq!(collect(b"a\nbc\n"), [b"a\nbc\n".to_vec()]);
        assert_eq!(collect(b""), <[Vec<u8>; 0]>::default());
        let long = [vec![b'x'; MAX_CHUNK_SIZE], b"\n".to_vec()].concat();
        let half = [vec![b'y'; MAX_CHUNK_SIZE / 2], b"\n".to_vec()].concat();
        let all = [&long[..], &half, &half, b"z\n"].concat();
        assert_eq!(collect(&all), [long, half.clone(), [&half[..], b"z\n"].concat()]);
    }

    #[test]
    fn octet_counting_prefixes_each_line_with_its_length() {
        assert_eq!(octet_counted(b"abc\n\n<1>de\n"), b"3 abc0 5 <1>de");
    }
}

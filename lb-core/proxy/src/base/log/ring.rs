//! In-memory ring buffers of log messages (HAProxy manual 3.9 `ring`, management guide 9.3
//! `show events`).

use haproxy_cfg_parser::model::{self, LogFraming};
use parking_lot::{Mutex, MutexGuard};
use std::collections::VecDeque;
use std::sync::Arc;
use tokio::sync::watch;

/// Name and description of the rings that exist without a `ring` section. `dpapi` carries events
/// for external tools.
const BUILT_IN: [(&str, &str); 2] = [("buf0", "in-memory ring buffer"), (EVENTS_RING, "DPAPI ring buffer")];
const EVENTS_RING: &str = "dpapi";
/// Message terminator within a ring. Not a newline, because a message may span several lines.
const TERMINATOR: u8 = 0;
/// Default for both a ring's `size` and its `maxlen` (maximum message length), in bytes.
const DEFAULT_SIZE: u64 = 16_384;
/// Maximum ring size in bytes.
const MAX_SIZE: u64 = 1 << 30;
/// Number of bytes that a reader copies out of a ring each time it takes the lock. A copy continues past
/// this limit to the end of the current message.
const READ_CHUNK_SIZE: usize = 1 << 16;

/// A ring buffer of the most recent messages. It persists across reloads if its section is
/// unchanged.
#[derive(Debug)]
pub struct Ring {
    /// Name of the `ring` section.
    pub name: String,
    /// Text of `description`, defaulting to the name.
    pub description: String,
    /// Message header format, set by `format`.
    /// `None` for the implicit ring of a `log tcp@...` line, whose messages keep the format of that line.
    pub(crate) framing: Option<LogFraming>,
    pub(crate) size: usize,
    max_message_len: usize,
    buffer: Mutex<RingBuffer>,
    /// Notifies readers of new messages.
    arrived: watch::Sender<()>,
}

/// The ring's messages, stored back to back. Each ends with a NUL byte.
#[derive(Debug, Default)]
struct RingBuffer {
    bytes: VecDeque<u8>,
    /// Absolute offset of the first buffered byte.
    start_offset: u64,
}

impl RingBuffer {
    fn end(&self) -> u64 {
        self.start_offset + self.bytes.len() as u64
    }

    /// Appends whole messages from the ring to `lines`, starting at `offset`, until about `READ_CHUNK_SIZE`
    /// bytes are copied. Returns the offset at which to continue.
    fn copy(&self, offset: u64, lines: &mut Vec<u8>) -> u64 {
        let skipped = usize::try_from(offset.saturating_sub(self.start_offset)).unwrap_or(usize::MAX);
        let from = skipped.min(self.bytes.len());
        let chunk_end = (from + READ_CHUNK_SIZE).min(self.bytes.len());
        let rest = self.bytes.range(chunk_end..).position(|byte| *byte == TERMINATOR);
        let to = rest.map_or(self.bytes.len(), |rest| chunk_end + rest + 1);
        lines.extend(self.bytes.range(from..to));
        self.start_offset + to as u64
    }
}

impl Ring {
    /// Creates the built-in and configured rings, reusing each previous ring whose settings are
    /// unchanged.
    pub(crate) fn all(sections: &[model::Ring], previous: &[Arc<Self>]) -> Vec<Arc<Self>> {
        let built_in = BUILT_IN.map(|(name, description)| model::Ring {
            name: name.into(),
            description: Some(description.into()),
            format: Some(LogFraming::Timed),
            ..model::Ring::default()
        });

        let mut rings = Vec::new();
        for section in built_in.iter().chain(sections) {
            let ring = Self::new(section);
            match previous.iter().find(|old| old.has_same_settings(&ring)) {
                Some(old) => rings.push(Arc::clone(old)),
                None => rings.push(Arc::new(ring)),
            }
        }
        rings
    }

    pub(crate) fn new(section: &model::Ring) -> Self {
        let clamp_size = |bytes: u64| usize::try_from(bytes.min(MAX_SIZE)).unwrap_or(usize::MAX);
        let size = section.size.unwrap_or(DEFAULT_SIZE);
        // An implicit ring is named after its address, such as `tcp@10.0.0.1:514`.
        let default_framing = if section.name.contains(['@', '+']) { None } else { Some(LogFraming::Raw) };
        Self {
            name: section.name.clone(),
            description: section.description.clone().unwrap_or_else(|| section.name.clone()),
            framing: section.format.or(default_framing),
            size: clamp_size(size),
            max_message_len: clamp_size(section.maxlen.unwrap_or(DEFAULT_SIZE).min(size.saturating_sub(1))),
            buffer: Mutex::default(),
            arrived: watch::Sender::new(()),
        }
    }

    pub(crate) fn has_same_settings(&self, other: &Self) -> bool {
        let settings = |ring: &Self| (ring.framing, ring.size, ring.max_message_len);
        self.name == other.name && self.description == other.description && settings(self) == settings(other)
    }

    fn buffer(&self) -> MutexGuard<'_, RingBuffer> {
        self.buffer.lock()
    }

    /// Appends a newline-terminated message, truncated to `maxlen`. Evicts the oldest messages to
    /// make room.
    pub(crate) fn push(&self, message: &[u8]) {
        let text = message.strip_suffix(b"\n").unwrap_or(message);
        let text = text.get(..self.max_message_len).unwrap_or(text);

        let mut buffer = self.buffer();
        while buffer.bytes.len() + text.len() + 1 > self.size {
            let Some(end) = buffer.bytes.iter().position(|byte| *byte == TERMINATOR) else { break };
            buffer.bytes.drain(..=end);
            buffer.start_offset += end as u64 + 1;
        }

        buffer.bytes.extend(text.iter().map(|byte| if *byte == TERMINATOR { b' ' } else { *byte }));
        buffer.bytes.push_back(TERMINATOR);
        drop(buffer);
        self.arrived.send_replace(());
    }

    /// Returns the offset at which the next message will be written.
    pub fn end(&self) -> u64 {
        self.buffer().end()
    }

    /// Returns the messages from `offset` onwards as lines, and the offset for the next read. Offset 0
    /// returns all messages. The lock is released between chunks, so that a long read does not block writers.
    pub fn from(&self, offset: u64) -> (Vec<u8>, u64) {
        let (mut lines, end) = self.messages(offset);
        for byte in &mut lines {
            if *byte == TERMINATOR {
                *byte = b'\n';
            }
        }
        (lines, end)
    }

    /// Returns the messages from `offset` onwards, each ending with a NUL byte, and the offset for the next
    /// read.
    pub fn messages(&self, mut offset: u64) -> (Vec<u8>, u64) {
        let mut messages = Vec::new();
        let end = self.end();
        while offset < end {
            offset = self.buffer().copy(offset, &mut messages);
        }
        (messages, offset)
    }

    /// Waits until the ring has messages past an offset.
    pub async fn arrival(&self, offset: u64) {
        let mut arrived = self.arrived.subscribe();
        loop {
            arrived.borrow_and_update();
            if self.end() > offset {
                return;
            }
            // `changed` cannot fail in practice, because the channel's sender lives as long as the ring.
            if arrived.changed().await.is_err() {
                return;
            }
        }
    }
}

/// Publishes an event for external tools on the `dpapi` ring (`show events dpapi`).
pub fn publish_event(rings: &[Arc<Ring>], text: &str) {
    let now = jiff::Timestamp::now().strftime("%Y-%m-%dT%H:%M:%S%.6f+00:00");
    if let Some(ring) = rings.iter().find(|ring| ring.name == EVENTS_RING) {
        // `push` strips one trailing newline. Append one, so that `text` itself is stored unchanged.
        ring.push(format!("<0>{now} {text}\n").as_bytes());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ring(size: u64, maxlen: u64) -> Arc<Ring> {
        let section = model::Ring {
            name: "r".into(),
            size: Some(size),
            maxlen: Some(maxlen),
            ..model::Ring::default()
        };
        Ring::all(&[section], &[]).pop().unwrap_or_else(|| unreachable!())
    }

    #[test]
    fn oldest_messages_are_evicted() {
        let ring = ring(10, 100);
        let push = |text: &str| ring.push(format!("{text}\n").as_bytes());
        push("aaa");
        push("bbb");
        assert_eq!(ring.from(0), (b"aaa\nbbb\n".to_vec(), 8));
        assert_eq!(ring.from(4), (b"bbb\n".to_vec(), 8));
        push("ccc");
        assert_eq!(ring.from(0), (b"bbb\nccc\n".to_vec(), 12));
        assert_eq!(ring.from(2), (b"bbb\nccc\n".to_vec(), 12));
        // A message larger than the ring is truncated to fit.
        push("0123456789abcdef");
        assert_eq!(ring.from(0).0, b"012345678\n");
        assert_eq!(ring.end(), ring.from(0).1);
    }

    #[test]
    fn large_reads_are_copied_in_chunks_of_whole_messages() {
        let ring = ring(10 * READ_CHUNK_SIZE as u64, 1000);
        let texts: Vec<_> = (0..5 * READ_CHUNK_SIZE / 8).map(|number| format!("{number:07}\n")).collect();
        for text in &texts {
            ring.push(text.as_bytes());
        }
        assert_eq!(ring.from(0), (texts.concat().into_bytes(), ring.end()));
        let mut piece = Vec::new();
        let offset = ring.buffer().copy(4, &mut piece);
        assert!(piece.len() < 2 * READ_CHUNK_SIZE && piece.ends_with(b"\0") && offset < ring.end());
        // Overwrite the ring between two reads. The second read must still return only whole 8-byte
        // messages.
        for text in &texts {
            ring.push(text.as_bytes());
        }
        let (rest, _) = ring.from(offset);
        assert_eq!(rest.len() % 8, 0);
    }

    #[test]
    fn long_messages_are_cut() {
        let ring = ring(1000, 3);
        ring.push(b"abcdef\n");
        assert_eq!(ring.from(0).0, b"abc\n");
    }

    #[test]
    fn unchanged_ring_is_reused() {
        let section = model::Ring { name: "r".into(), ..model::Ring::default() };
        let before = Ring::all(std::slice::from_ref(&section), &[]);
        let same = Ring::all(std::slice::from_ref(&section), &before);
        assert!(before.iter().zip(&same).all(|(one, other)| Arc::ptr_eq(one, other)));
        let other = Ring::all(&[model::Ring { size: Some(99), ..section }], &before);
        let kept: Vec<_> = before.iter().zip(&other).map(|(one, other)| Arc::ptr_eq(one, other)).collect();
        assert_eq!(kept, [true, true, false]);
    }

    #[tokio::test]
    async fn waiting_reader_receives_new_messages() {
        let ring = ring(1000, 100);
        let offset = ring.end();
        tokio::join!(ring.arrival(offset), async {
            tokio::task::yield_now().await;
            ring.push(b"x\n");
        });
        assert_eq!(ring.from(offset), (b"x\n".to_vec(), 2));
    }
}

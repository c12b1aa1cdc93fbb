//! In-memory ring buffers of log messages (HAProxy manual 3.9 `ring`, management guide 9.3
//! `show events`).

use haproxy_cfg_parser::model::{self, LogFraming};
use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::watch;

/// Name and description of the rings that exist without a `ring` section. `dpapi` carries events
/// for external tools.
const BUILT_IN: [(&str, &str); 2] = [("buf0", "in-memory ring buffer"), (EVENTS, "DPAPI ring buffer")];
const EVENTS: &str = "dpapi";
/// Message terminator within a ring. Not a newline, because a message may span several lines.
const END: u8 = 0;
/// Default ring size and maximum message length, in bytes.
const SIZE: u64 = 16_384;
/// Maximum ring size in bytes.
const MOST: u64 = 1 << 30;
/// Bytes copied out of a ring per lock acquisition, extended to the end of a message.
const PIECE: usize = 1 << 16;

/// A ring buffer of the most recent messages. It persists across reloads if its section is
/// unchanged.
#[derive(Debug)]
pub struct Ring {
    /// Name of the `ring` section.
    pub name: String,
    /// Text of `description`, defaulting to the name.
    pub description: String,
    /// Message header format, set by `format`.
    pub(super) framing: LogFraming,
    size: usize,
    longest: usize,
    kept: Mutex<Kept>,
    /// Notifies readers of new messages.
    arrived: watch::Sender<()>,
}

/// Concatenated messages, each followed by the terminator.
#[derive(Debug, Default)]
struct Kept {
    bytes: VecDeque<u8>,
    /// Absolute offset of the first buffered byte.
    before: u64,
}

impl Kept {
    fn end(&self) -> u64 {
        self.before + self.bytes.len() as u64
    }

    /// Appends a chunk of whole messages starting at the given offset, and returns the offset after
    /// it.
    fn copy(&self, place: u64, lines: &mut Vec<u8>) -> u64 {
        let skipped = usize::try_from(place.saturating_sub(self.before)).unwrap_or(usize::MAX);
        let from = skipped.min(self.bytes.len());
        let wanted = (from + PIECE).min(self.bytes.len());
        let rest = self.bytes.range(wanted..).position(|byte| *byte == END);
        let to = rest.map_or(self.bytes.len(), |rest| wanted + rest + 1);
        lines.extend(self.bytes.range(from..to));
        self.before + to as u64
    }
}

impl Ring {
    /// Creates the built-in and configured rings, reusing each previous ring whose settings are
    /// unchanged.
    pub fn all(sections: &[model::Ring], previous: &[Arc<Self>]) -> Vec<Arc<Self>> {
        let own = BUILT_IN.map(|(name, description)| model::Ring {
            name: name.into(),
            description: Some(description.into()),
            format: Some(LogFraming::Timed),
            ..model::Ring::default()
        });
        let wanted = own.iter().chain(sections).map(Self::new);
        let known = |wanted: Self| match previous.iter().find(|known| known.says_as(&wanted)) {
            Some(known) => Arc::clone(known),
            None => Arc::new(wanted),
        };
        wanted.map(known).collect()
    }

    fn new(section: &model::Ring) -> Self {
        let bytes = |bytes: u64| usize::try_from(bytes.min(MOST)).unwrap_or(usize::MAX);
        let size = section.size.unwrap_or(SIZE);
        Self {
            name: section.name.clone(),
            description: section.description.clone().unwrap_or_else(|| section.name.clone()),
            framing: section.format.unwrap_or(LogFraming::Raw),
            size: bytes(size),
            longest: bytes(section.maxlen.unwrap_or(SIZE).min(size.saturating_sub(1))),
            kept: Mutex::default(),
            arrived: watch::Sender::new(()),
        }
    }

    fn says_as(&self, other: &Self) -> bool {
        let said = |ring: &Self| (ring.framing, ring.size, ring.longest);
        self.name == other.name && self.description == other.description && said(self) == said(other)
    }

    fn kept(&self) -> MutexGuard<'_, Kept> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Appends a newline-terminated message, truncated to `maxlen`. Evicts the oldest messages to
    /// make room.
    pub(super) fn push(&self, message: &[u8]) {
        let text = message.strip_suffix(b"\n").unwrap_or(message);
        let text = text.get(..self.longest).unwrap_or(text);
        let mut kept = self.kept();
        while kept.bytes.len() + text.len() + 1 > self.size {
            let Some(end) = kept.bytes.iter().position(|byte| *byte == END) else { break };
            kept.bytes.drain(..=end);
            kept.before += end as u64 + 1;
        }
        kept.bytes.extend(text.iter().map(|byte| if *byte == END { b' ' } else { *byte }));
        kept.bytes.push_back(END);
        drop(kept);
        self.arrived.send_replace(());
    }

    /// Returns the offset at which the next message will be written.
    pub fn end(&self) -> u64 {
        self.kept().end()
    }

    /// Returns the buffered messages from an offset (0 for all), each newline-terminated, and the
    /// offset after them. Copies in chunks, so writers are not blocked for the whole read.
    pub fn from(&self, place: u64) -> (Vec<u8>, u64) {
        let (mut lines, end) = self.messages(place);
        lines.iter_mut().filter(|byte| **byte == END).for_each(|byte| *byte = b'\n');
        (lines, end)
    }

    /// Returns the NUL-terminated messages from an offset, and the offset after them.
    pub fn messages(&self, mut place: u64) -> (Vec<u8>, u64) {
        let (mut messages, end) = (Vec::new(), self.end());
        while place < end {
            place = self.kept().copy(place, &mut messages);
        }
        (messages, place)
    }

    /// Waits for messages past an offset, then returns them like [`Self::from`].
    pub async fn next(&self, place: u64) -> (Vec<u8>, u64) {
        self.arrival(place).await;
        self.from(place)
    }

    /// Waits until the ring has messages past an offset.
    pub async fn arrival(&self, place: u64) {
        let mut arrived = self.arrived.subscribe();
        loop {
            arrived.borrow_and_update();
            // The sender lives as long as the ring.
            if self.end() > place || arrived.changed().await.is_err() {
                return;
            }
        }
    }
}

/// Publishes an event for external tools on the `dpapi` ring (`show events dpapi`).
pub(crate) fn tell_programs(rings: &[Arc<Ring>], text: &str) {
    let now = jiff::Timestamp::now().strftime("%Y-%m-%dT%H:%M:%S%.6f+00:00");
    if let Some(ring) = rings.iter().find(|ring| ring.name == EVENTS) {
        // `push` strips one newline, so add one to preserve the text's own.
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
    fn the_oldest_make_place() {
        let ring = ring(10, 100);
        let push = |text: &str| ring.push(format!("{text}\n").as_bytes());
        ["aaa", "bbb"].into_iter().for_each(push);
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
    fn much_is_copied_in_pieces_of_whole_lines() {
        let ring = ring(10 * PIECE as u64, 1000);
        let texts: Vec<_> = (0..5 * PIECE / 8).map(|number| format!("{number:07}\n")).collect();
        texts.iter().for_each(|text| ring.push(text.as_bytes()));
        assert_eq!(ring.from(0), (texts.concat().into_bytes(), ring.end()));
        let mut piece = Vec::new();
        let place = ring.kept().copy(4, &mut piece);
        assert!(piece.len() < 2 * PIECE && piece.ends_with(b"\0") && place < ring.end());
        // Eviction between two chunks also removes only whole messages.
        texts.iter().for_each(|text| ring.push(text.as_bytes()));
        let (rest, _) = ring.from(place);
        assert_eq!(rest.len() % 8, 0);
    }

    #[test]
    fn long_messages_are_cut() {
        let ring = ring(1000, 3);
        ring.push(b"abcdef\n");
        assert_eq!(ring.from(0).0, b"abc\n");
    }

    #[test]
    fn one_that_says_the_same_goes_on() {
        let section = model::Ring { name: "r".into(), ..model::Ring::default() };
        let before = Ring::all(std::slice::from_ref(&section), &[]);
        let same = Ring::all(std::slice::from_ref(&section), &before);
        assert!(before.iter().zip(&same).all(|(one, other)| Arc::ptr_eq(one, other)));
        let other = Ring::all(&[model::Ring { size: Some(99), ..section }], &before);
        let kept: Vec<_> = before.iter().zip(&other).map(|(one, other)| Arc::ptr_eq(one, other)).collect();
        assert_eq!(kept, [true, true, false]);
    }

    #[tokio::test]
    async fn who_waits_gets_what_comes() {
        let ring = ring(1000, 100);
        let place = ring.end();
        let (next, ()) = tokio::join!(ring.next(place), async {
            tokio::task::yield_now().await;
            ring.push(b"x\n");
        });
        assert_eq!(next, (b"x\n".to_vec(), 2));
    }
}

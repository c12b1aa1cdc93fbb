//! Ordered header block backed by one byte arena, so that parsing, editing and writing need no
//! allocation per header.

mod arena;
mod line;
mod list;
mod name;
mod packed;
mod padding;

pub use list::{ListSyntax, list_elements};
pub use name::{HeaderId, HeaderKey};
pub use packed::PackedHeaders;

use super::scan;
use arena::Arena;
use haproxy_cfg_parser::model::HardeningCheck;
pub(crate) use line::Lines;
use line::{OUTPUT_LEN, SEPARATORS_LEN};
use std::ops::Range;
use wide::u8x16;

/// A range of bytes in the arena, the buffer that stores all header names and values of a message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Span {
    start: u32,
    len: u32,
}

impl Span {
    /// Creates a span of `len` bytes starting at `start`.
    #[inline]
    pub(super) fn new(start: usize, len: usize) -> Self {
        // A head is bounded by `tune.bufsize`, far below 4 GiB; edits are bounded by
        // `Headers::MAX_ARENA`.
        Self { start: start as u32, len: len as u32 }
    }

    /// Returns the sub-span of up to `len` bytes at offset `at`.
    #[inline]
    pub fn part(self, at: usize, len: usize) -> Self {
        let at = at.min(self.len());
        Self { start: self.start + at as u32, len: len.min(self.len() - at) as u32 }
    }

    /// Returns the length in bytes.
    #[inline]
    pub(super) fn len(self) -> usize {
        self.len as usize
    }

    /// Returns whether the span has no bytes.
    #[inline]
    pub(super) fn is_empty(self) -> bool {
        self.len == 0
    }

    #[inline]
    fn range(self) -> Range<usize> {
        self.start as usize..(self.start + self.len) as usize
    }
}

/// One piece of a value to concatenate in the arena.
#[derive(Clone, Copy, Debug)]
pub(super) enum Part<'a> {
    /// Bytes that are already in the arena.
    Stored(Span),
    New(&'a [u8]),
}

/// Location of one header's name and value in the arena.
#[derive(Clone, Copy, Debug)]
struct Slot {
    name: Span,
    value: Span,
    id: HeaderId,
    /// Whether the name and value are stored as a contiguous HTTP/1 header line.
    is_line: bool,
}

impl Slot {
    /// Creates the slot for a `name: value` line at `start`, given the lengths of both parts.
    #[inline]
    fn line(start: usize, name_len: usize, value_len: usize, id: HeaderId) -> Self {
        let name = Span::new(start, name_len);
        let value = Span::new(start + name_len + ": ".len(), value_len);
        Self { name, value, id, is_line: true }
    }

    /// Points the slot at a value that is stored apart from the name.
    #[inline]
    fn set_value(&mut self, value: Span) {
        self.value = value;
        self.is_line = false;
    }
}

/// The header block of a message, in order of arrival, with names in lower case (as HAProxy forwards them).
///
/// All bytes live in one buffer, the arena, which also holds the start line of the message that owns the
/// block. Replaced and removed text stays in the arena until [`Headers::clear`], so edits only ever grow
/// it. `MAX_ARENA` limits that growth.
#[derive(Clone, Debug, Default)]
pub struct Headers {
    arena: Arena,
    slots: Vec<Slot>,
    /// One bit for each header ID added so far. Most lookups are for an absent header, and a clear bit
    /// answers them without a search.
    ids: u32,
    /// The value of `ids` at [`Self::mark_received`].
    received_ids: u32,
    /// The length of the arena at [`Self::mark_received`].
    received_arena_len: u32,
    /// Whether a rule may have produced a value that starts or ends with whitespace.
    has_padded_value: bool,
    /// Whether an edit was lost because the arena was full.
    has_overflowed: bool,
    /// The bits of the hardening checks whose evidence the codec has normalised away.
    irregularities: u8,
}

/// Returns whether `name` is a valid header name (RFC 9110 5.6.2).
pub fn is_token(name: &[u8]) -> bool {
    !name.is_empty()
        && name.iter().all(|byte| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(byte))
}

/// Returns whether a header name has only letters, digits and hyphens.
pub fn is_usual_name(name: &[u8]) -> bool {
    name.iter().all(|byte| byte.is_ascii_alphanumeric() || *byte == b'-')
}

/// Returns whether CGI and its descendants read two header names as one, as they do `X_User` and `X-User`. The
/// comparison ignores case, and treats all punctuation as equal.
#[inline]
pub fn is_same_for_cgi(name: &[u8], other: &[u8]) -> bool {
    let fold = |byte: &u8| byte.is_ascii_alphanumeric().then_some(byte.to_ascii_lowercase());
    name.len() == other.len() && name.iter().map(fold).eq(other.iter().map(fold))
}

impl Headers {
    /// Maximum arena size in bytes, for one message head and all its edits.
    pub const MAX_ARENA: usize = 1 << 20;

    /// Removes all headers and stored bytes, keeping the allocations.
    #[inline]
    pub fn clear(&mut self) {
        self.arena.truncate(0);
        self.slots.clear();
        self.ids = 0;
        self.received_ids = 0;
        self.received_arena_len = 0;
        self.has_padded_value = false;
        self.has_overflowed = false;
        self.irregularities = 0;
    }

    /// Records that the received head would fail `check`, which must be one of the first eight.
    #[cold]
    pub(super) fn record_irregularity(&mut self, check: HardeningCheck) {
        self.irregularities |= check.bit() as u8;
    }

    /// Returns whether [`Self::record_irregularity`] was called for `check`.
    pub(super) fn has_irregularity(&self, check: HardeningCheck) -> bool {
        u32::from(self.irregularities) & check.bit() != 0
    }

    /// Returns whether an edit was lost because of [`Self::MAX_ARENA`]. Such a message must not be sent.
    #[inline]
    pub fn has_overflowed(&self) -> bool {
        self.has_overflowed
    }

    /// Records that the current headers are the peer's, and that all later ones come from rules.
    #[doc(hidden)]
    #[inline]
    pub fn mark_received(&mut self) {
        self.received_ids = self.ids;
        self.received_arena_len = self.arena.len() as u32;
    }

    /// Returns whether the peer sent a well-known header, even if a rule has removed it since.
    #[inline]
    pub fn was_received(&self, id: HeaderId) -> bool {
        self.received_ids & id.bit() != 0
    }

    /// Returns whether one of the peer's headers whose lower-case name `matches` is still present.
    #[inline]
    pub fn has_received(&self, matches: impl Fn(&[u8]) -> bool) -> bool {
        self.slots
            .iter()
            .any(|slot| slot.name.start < self.received_arena_len && matches(self.bytes(slot.name)))
    }

    /// Removes the peer's headers whose lower-case name `matches`, and keeps those that rules have added.
    #[doc(hidden)]
    pub fn remove_received(&mut self, matches: impl Fn(&[u8]) -> bool) {
        self.slots.retain(|slot| {
            slot.name.start >= self.received_arena_len || !matches(self.arena.get(slot.name.range()))
        });
    }

    /// Returns whether a header that is not well-known has a name that `matches`. Tests only the names whose length
    /// modulo 64 has its bit set in `lengths`, which rules out most without reading the arena.
    #[doc(hidden)]
    #[inline]
    pub fn has_other_name(&self, lengths: u64, matches: impl Fn(&[u8]) -> bool) -> bool {
        self.candidates(HeaderId::Other).iter().any(|slot| {
            lengths & (1 << (slot.name.len() % 64)) != 0
                && slot.id == HeaderId::Other
                && matches(self.bytes(slot.name))
        })
    }

    /// Removes the options that `matches` from the peer's `Connection` headers, and keeps those that rules have added.
    #[doc(hidden)]
    #[cold]
    pub fn remove_received_connection_options(&mut self, matches: impl Fn(&[u8]) -> bool) {
        for index in 0..self.slots.len() {
            let slot = self.slots[index];
            if slot.id != HeaderId::Connection || slot.name.start >= self.received_arena_len {
                continue;
            }
            let value = self.bytes(slot.value);
            if !list_elements(value).any(&matches) {
                continue;
            }
            let kept: Vec<&[u8]> = list_elements(value).filter(|option| !matches(option)).collect();
            let kept = kept.join(&b", "[..]);
            let value = self.store(&kept);
            self.slots[index].set_value(value);
        }
        self.slots.retain(|slot| slot.id != HeaderId::Connection || !slot.value.is_empty());
    }

    /// Frees the memory that is reserved for further headers.
    #[doc(hidden)]
    pub fn shrink_to_fit(&mut self) {
        self.arena.shrink_to_fit();
        self.slots.shrink_to_fit();
    }

    #[inline]
    fn push(&mut self, slot: Slot) {
        self.ids |= slot.id.bit();
        self.slots.push(slot);
    }

    /// Iterates over the headers with `id`, skipping the scan if there are none.
    #[inline]
    fn slots_of(&self, id: HeaderId) -> impl DoubleEndedIterator<Item = &Slot> {
        self.candidates(id).iter().filter(move |slot| slot.id == id)
    }

    /// Returns all slots, or none if no header has `id`.
    #[inline]
    fn candidates(&self, id: HeaderId) -> &[Slot] {
        if self.ids & id.bit() == 0 { &[] } else { &self.slots }
    }

    /// Returns the number of bytes stored for this message head. Removed headers still count, so the result
    /// can exceed the head's current size.
    #[inline]
    pub fn stored(&self) -> usize {
        self.arena.len()
    }

    /// Appends bytes to the arena. Returns an empty span if that would exceed [`Self::MAX_ARENA`].
    #[inline]
    pub fn store(&mut self, bytes: &[u8]) -> Span {
        if self.arena.len() + bytes.len() > Self::MAX_ARENA {
            self.has_overflowed = true;
            return Span::default();
        }
        let start = self.arena.len();
        self.arena.push(bytes);
        Span::new(start, bytes.len())
    }

    /// Lets `write` append to the arena and returns the span that it wrote.
    #[inline]
    pub(super) fn store_with<E>(
        &mut self,
        write: impl FnOnce(&mut Vec<u8>) -> Result<(), E>,
    ) -> Result<Span, E> {
        let start = self.arena.len();
        self.arena.write(write)?;
        Ok(Span::new(start, self.arena.len() - start))
    }

    /// Stores the concatenation of `parts` in the arena.
    pub(super) fn store_joined(&mut self, parts: &[Part<'_>]) -> Span {
        let start = self.arena.len();
        for part in parts {
            match part {
                Part::Stored(span) => {
                    let Range { start: from, end } = span.range();
                    self.arena.extend_from_within(from.min(start)..end.min(start));
                }
                Part::New(text) => self.arena.push(text),
            }
        }
        Span::new(start, self.arena.len() - start)
    }

    /// Truncates the arena to `stored` bytes.
    #[inline]
    pub(super) fn rewind(&mut self, stored: usize) {
        self.arena.truncate(stored);
    }

    /// Returns the stored bytes that `span` refers to, such as a header name or value.
    #[inline]
    pub fn bytes(&self, span: Span) -> &[u8] {
        self.arena.get(span.range())
    }

    /// Returns the offset of the first matching byte in `span`. `matches` tests 16 bytes at once.
    #[inline]
    pub(super) fn first_in(&self, span: Span, matches: impl Fn(u8x16) -> u8x16) -> Option<usize> {
        scan::first(self.arena.starting_at(span.start as usize), span.len(), matches)
    }

    /// Returns the offset of the first matching byte in the last header's value. `matches` tests 16 bytes
    /// at once.
    #[inline]
    pub(super) fn find_in_last_value(&self, matches: impl Fn(u8x16) -> u8x16) -> Option<usize> {
        self.slots.last().and_then(|slot| self.first_in(slot.value, matches))
    }

    /// Appends a header whose bytes are already in the arena, lower-casing the name in place.
    #[inline]
    pub(super) fn push_parsed(&mut self, name: Span, value: Span) -> HeaderId {
        let bytes = self.arena.get_mut(name.range());
        bytes.make_ascii_lowercase();
        let id = HeaderId::of(bytes);
        self.push(Slot { name, value, id, is_line: false });
        id
    }

    /// Parses header lines with the SIMD fast path and adds them to this header list.
    ///
    /// Stops after a header that the caller must process itself, such as `Connection`. It then returns that
    /// header's ID and the combined length of its name and value.
    ///
    /// Otherwise returns `None`, after stopping at `max_headers` headers, at the end of the head, or at a
    /// line that the fast path cannot parse.
    ///
    /// Adds the lengths of the names and values to `counted_size`, the message size for logs.
    #[inline]
    pub(super) fn parse_lines(
        &mut self,
        lines: &mut Lines<'_>,
        max_headers: usize,
        counted_size: &mut u64,
    ) -> Option<(HeaderId, usize)> {
        // `lines` copies each byte to the same offset in its output as in its input. The lines of earlier calls are
        // already in the arena, so the output starts that many bytes before the arena's end.
        let resumed_at = lines.taken();
        let start = self.arena.len() - resumed_at;
        if start + OUTPUT_LEN > Self::MAX_ARENA {
            return None;
        }

        let previous_count = self.slots.len();
        let mut special = None;
        let output = self.arena.window_at::<OUTPUT_LEN>(start)?;
        while self.slots.len() < max_headers {
            let Some(line) = lines.next(output) else { break };
            self.slots.push(Slot::line(start + line.start, line.name_len, line.value_len, line.id));
            self.ids |= line.id.bit();
            if line.id.bit() & HeaderId::SPECIAL != 0 {
                special = Some((line.id, line.name_len + line.value_len));
                break;
            }
        }

        // Leave the special header out of `counted_size`. The caller may rewrite or drop it, and counts it afterwards.
        let taken = lines.taken() - resumed_at;
        self.arena.advance(taken);
        let separators = SEPARATORS_LEN * (self.slots.len() - previous_count);
        *counted_size += (taken - separators - special.map_or(0, |(_, length)| length)) as u64;
        special
    }

    /// Stores a `name: value` line and returns its offset, or `None` if the arena is full.
    #[inline]
    fn push_line(&mut self, name: &[u8], value: &[u8]) -> Option<usize> {
        let start = self.arena.len();
        if start + name.len() + value.len() + SEPARATORS_LEN > Self::MAX_ARENA {
            self.has_overflowed = true;
            return None;
        }
        for part in [name, b": ", value, b"\r\n"] {
            self.arena.push(part);
        }
        Some(start)
    }

    /// Returns the value of the most recently added header.
    #[inline]
    pub(super) fn last_value(&self) -> &[u8] {
        self.slots.last().map(|slot| self.bytes(slot.value)).unwrap_or_default()
    }

    /// Returns the name of the most recently added header.
    #[inline]
    pub(super) fn last_name(&self) -> &[u8] {
        self.slots.last().map(|slot| self.bytes(slot.name)).unwrap_or_default()
    }

    /// Removes the most recently added header.
    #[inline]
    pub(crate) fn pop(&mut self) {
        self.slots.pop();
    }

    /// Replaces the value of the most recently added header.
    #[inline]
    pub(super) fn replace_last(&mut self, value: &[u8]) {
        let value = self.store(value);
        if let Some(slot) = self.slots.last_mut() {
            slot.set_value(value);
        }
    }

    /// Appends a header. The name is stored in lower case.
    #[inline]
    pub fn append(&mut self, name: &[u8], value: &[u8]) {
        let Some(start) = self.push_line(name, value) else { return };
        if name.is_empty() {
            return;
        }
        let bytes = self.arena.get_mut(start..start + name.len());
        bytes.make_ascii_lowercase();
        let id = HeaderId::of(bytes);
        self.push(Slot::line(start, name.len(), value.len(), id));
    }

    /// Appends a header named `key`. The name is already in lower case and its ID is known.
    #[inline]
    pub fn append_key(&mut self, key: &HeaderKey, value: &[u8]) {
        if let Some(start) = self.push_line(key.name(), value) {
            self.push(Slot::line(start, key.name().len(), value.len(), key.id()));
        }
    }

    /// Returns the number of headers.
    #[inline]
    pub fn len(&self) -> usize {
        self.slots.len()
    }

    /// Returns the total length of all names and values, plus 1 for the end of the headers; see
    /// [`super::Request::counted_size`].
    #[inline]
    pub fn counted_size(&self) -> u64 {
        1 + self.slots.iter().map(|slot| (slot.name.len() + slot.value.len()) as u64).sum::<u64>()
    }

    /// Returns whether there are no headers.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    /// Iterates over all headers in order, as lower-case name and value.
    #[inline]
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = (&[u8], &[u8])> {
        self.slots.iter().map(|slot| (self.bytes(slot.name), self.bytes(slot.value)))
    }

    /// Iterates over all headers in order, as ID, name and value.
    #[inline]
    pub fn iter_ids(&self) -> impl DoubleEndedIterator<Item = (HeaderId, &[u8], &[u8])> {
        self.slots.iter().map(|slot| (slot.id, self.bytes(slot.name), self.bytes(slot.value)))
    }

    /// Returns whether the header in `slot` is named `key`. Only
    /// `HeaderId::Other` covers several names, so only that ID needs a comparison of the text.
    #[inline]
    fn matches(&self, slot: &Slot, key: &HeaderKey) -> bool {
        // Compare the lengths first: that rules out most names without reading the arena.
        slot.name.len() == key.name().len()
            && slot.id == key.id()
            && (key.id() != HeaderId::Other || self.bytes(slot.name) == key.name())
    }

    /// Iterates over the values of the header `key` in order, without splitting lists.
    #[inline]
    pub fn values<'a>(&'a self, key: &'a HeaderKey) -> impl DoubleEndedIterator<Item = &'a [u8]> {
        self.candidates(key.id())
            .iter()
            .filter(move |slot| self.matches(slot, key))
            .map(|slot| self.bytes(slot.value))
    }

    /// Iterates over the values of a well-known header in order, without splitting lists.
    #[inline]
    pub fn values_of(&self, id: HeaderId) -> impl DoubleEndedIterator<Item = &[u8]> {
        self.slots_of(id).map(|slot| self.bytes(slot.value))
    }

    /// Returns `false` if none of the well-known headers `ids` was ever added. Needs no search.
    #[doc(hidden)]
    #[inline]
    pub fn may_have<const N: usize>(&self, ids: [HeaderId; N]) -> bool {
        self.ids & ids.iter().fold(0, |bits, id| bits | id.bit()) != 0
    }

    /// Returns the first value of a well-known header.
    #[inline]
    pub fn first_of(&self, id: HeaderId) -> Option<&[u8]> {
        self.slots_of(id).next().map(|slot| self.bytes(slot.value))
    }

    /// Returns the last value of a well-known header.
    #[inline]
    pub fn last_of(&self, id: HeaderId) -> Option<&[u8]> {
        self.slots_of(id).next_back().map(|slot| self.bytes(slot.value))
    }

    /// Returns whether the header `key` is present.
    #[inline]
    pub fn contains(&self, key: &HeaderKey) -> bool {
        self.candidates(key.id()).iter().any(|slot| self.matches(slot, key))
    }

    /// Removes all occurrences of the header `key`. Returns whether there were any.
    #[inline]
    pub fn remove(&mut self, key: &HeaderKey) -> bool {
        if !self.contains(key) {
            return false;
        }
        let mut slots = std::mem::take(&mut self.slots);
        slots.retain(|slot| !self.matches(slot, key));
        self.slots = slots;
        true
    }

    /// Removes all occurrences of the header `key`, and the peer's headers with other spellings of that name
    /// ([`is_same_for_cgi`]).
    #[inline]
    pub fn remove_spellings(&mut self, key: &HeaderKey) {
        let arena = &self.arena;
        let received_arena_len = self.received_arena_len;
        let is_spelling = |slot: &Slot| {
            // Compare the lengths first: that rules out most names without reading the arena.
            if slot.name.len() != key.name().len() {
                return false;
            }
            let name = arena.get(slot.name.range());
            name == key.name() || (slot.name.start < received_arena_len && is_same_for_cgi(name, key.name()))
        };
        if self.slots.iter().any(is_spelling) {
            self.slots.retain(|slot| !is_spelling(slot));
        }
    }

    /// Removes all occurrences of a well-known header.
    #[inline]
    pub fn remove_of(&mut self, id: HeaderId) {
        if self.ids & id.bit() != 0 {
            self.slots.retain(|slot| slot.id != id);
        }
    }

    /// Removes any `close` and `keep-alive` tokens that rules added to `Connection`. Returns
    /// whether `close` was present.
    #[inline]
    pub fn take_close(&mut self) -> bool {
        if self.first_of(HeaderId::Connection).is_none() {
            return false;
        }
        self.remove_hop_by_hop_tokens()
    }

    #[cold]
    fn remove_hop_by_hop_tokens(&mut self) -> bool {
        let mut close = false;
        for index in 0..self.slots.len() {
            let slot = self.slots[index];
            if slot.id != HeaderId::Connection {
                continue;
            }
            let is_hop_by_hop = |token: &&[u8]| {
                token.eq_ignore_ascii_case(b"close") || token.eq_ignore_ascii_case(b"keep-alive")
            };
            let value = self.bytes(slot.value);
            if !list_elements(value).any(|token| is_hop_by_hop(&token)) {
                continue;
            }

            close |= list_elements(value).any(|token| token.eq_ignore_ascii_case(b"close"));
            let kept: Vec<&[u8]> = list_elements(value).filter(|token| !is_hop_by_hop(token)).collect();
            let kept = kept.join(&b", "[..]);
            let value = self.store(&kept);
            self.slots[index].set_value(value);
        }
        self.slots.retain(|slot| slot.id != HeaderId::Connection || !slot.value.is_empty());
        close
    }

    /// Returns whether `Connection` contains the `upgrade` token.
    #[inline]
    pub fn upgrades(&self) -> bool {
        let mut lines = self.values_of(HeaderId::Connection);
        lines.any(|value| list_elements(value).any(|token| token.eq_ignore_ascii_case(b"upgrade")))
    }

    /// Removes the headers for which `predicate`, given the lower-case name and the value, returns
    /// `true`.
    #[inline]
    pub fn remove_if(&mut self, mut predicate: impl FnMut(&[u8], &[u8]) -> bool) {
        let arena = &self.arena;
        self.slots.retain(|slot| !predicate(arena.get(slot.name.range()), arena.get(slot.value.range())));
    }

    /// Replaces all occurrences of the header `key` with a single one at the end.
    #[inline]
    pub fn set(&mut self, key: &HeaderKey, value: &[u8]) {
        self.remove(key);
        self.append_computed(key, value);
    }

    /// Calls `edit` on each value of the header `key`. `edit` returns the new value, or `None` to keep the
    /// old one.
    #[inline]
    pub fn edit_values(&mut self, key: &HeaderKey, mut edit: impl FnMut(&[u8]) -> Option<Vec<u8>>) {
        for index in 0..self.slots.len() {
            let slot = self.slots[index];
            if self.matches(&slot, key)
                && let Some(value) = edit(self.bytes(slot.value))
            {
                self.record_padding(&value);
                let value = self.store(&value);
                self.slots[index].set_value(value);
            }
        }
    }

    /// Writes all headers as HTTP/1 lines, without the final empty line.
    #[inline]
    pub fn write_lines(&self, out: &mut Vec<u8>) {
        self.write_lines_except(|_| false, out, |_, _, _, _| {});
    }

    /// Writes all headers to `out` as HTTP/1 lines. If `matches` returns `true` for a header's ID, the
    /// `write` callback writes that header instead. Consecutive unmodified headers are copied in one piece.
    #[inline]
    pub(super) fn write_lines_except(
        &self,
        matches: impl Fn(HeaderId) -> bool,
        out: &mut Vec<u8>,
        mut write: impl FnMut(HeaderId, &[u8], &[u8], &mut Vec<u8>),
    ) {
        // The range of adjacent lines in the arena that has not been copied yet.
        let mut run_start = 0;
        let mut run_end = 0;
        for slot in &self.slots {
            let start = slot.name.start as usize;
            let end = slot.value.range().end + "\r\n".len();
            let is_special = matches(slot.id);
            if slot.is_line && !is_special {
                if run_end != start {
                    if run_start < run_end {
                        out.extend_from_slice(self.arena.get(run_start..run_end));
                    }
                    run_start = start;
                }
                run_end = end;
                continue;
            }

            out.extend_from_slice(self.arena.get(run_start..run_end));
            run_start = 0;
            run_end = 0;
            if is_special {
                write(slot.id, self.bytes(slot.name), self.bytes(slot.value), out);
            } else {
                for part in [self.bytes(slot.name), b": ", self.bytes(slot.value), b"\r\n"] {
                    out.extend_from_slice(part);
                }
            }
        }
        out.extend_from_slice(self.arena.get(run_start..run_end));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn edits_keep_order_and_case() {
        let mut headers = Headers::default();
        headers.append(b"Host", b"a");
        headers.append(b"X-One", b"1");
        headers.append(b"x-one", b"2");
        headers.edit_values(&HeaderKey::new(b"X-ONE"), |value| (value == b"1").then(|| b"one".to_vec()));
        headers.set(&HeaderKey::new(b"hOST"), b"b");
        let mut out = Vec::new();
        headers.write_lines(&mut out);
        assert_eq!(out, b"x-one: one\r\nx-one: 2\r\nhost: b\r\n");
    }
}

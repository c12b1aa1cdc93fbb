//! SIMD fast path for parsing header lines of the plain form `name: value`. All other lines go to the
//! scalar parser. The two parsers must agree on which input is valid.
//!
//! The fast path copies the message head in 64-byte blocks and records where control characters such as CR
//! occur. This takes fewer instructions than scanning each line separately.

use super::HeaderId;
use crate::http::scan::is_control;
use wide::u8x16;

/// Maximum number of bytes of a head that one pass scans.
const MAX_SCAN_LEN: usize = 1024;
/// Number of bytes copied at once, one per bit of a `u64` mask.
const BLOCK: usize = 64;
/// Size of the buffer that header lines are copied to. It has two spare blocks, because the SIMD code reads
/// and writes in fixed sizes and may run past the end of the input.
pub(super) const OUTPUT_LEN: usize = MAX_SCAN_LEN + 2 * BLOCK;

/// Parser that copies header lines to an output buffer. A byte has the same offset in the output as in the
/// input. The output is valid only up to offset [`Self::at`].
#[derive(Debug)]
pub(crate) struct Lines<'a> {
    text: &'a [u8],
    /// Offset of the next line.
    at: usize,
    /// Number of input bytes copied so far.
    copied: usize,
    /// Bit `n` is set if byte `n` of the most recently copied 64-byte block is a control character.
    control_mask: u64,
}

/// Location of a copied header line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Line {
    /// Offset of the name.
    pub(super) start: usize,
    /// Length of the name.
    pub(super) name_len: usize,
    /// Length of the value.
    pub(super) value_len: usize,
    pub(super) id: HeaderId,
}

/// Length of `": "` plus CRLF in a header line.
pub(super) const SEPARATORS_LEN: usize = 4;

impl<'a> Lines<'a> {
    /// Creates a cursor at the start of `text`.
    #[inline]
    pub(crate) fn new(text: &'a [u8]) -> Self {
        Self { text: &text[..text.len().min(MAX_SCAN_LEN)], at: 0, copied: 0, control_mask: 0 }
    }

    /// Returns the total length of the lines parsed so far.
    #[inline]
    pub(crate) fn taken(&self) -> usize {
        self.at
    }

    /// Copies the next header line to `out` and lower-cases its name. The line must be exactly
    /// `name: value` and CRLF, with no extra whitespace and no continuation line. Returns `None` for any
    /// other line, including one that is incomplete or too long.
    #[inline]
    pub(super) fn next(&mut self, out: &mut [u8; OUTPUT_LEN]) -> Option<Line> {
        let start = self.at;
        let end = self.next_control(out)?;
        // Load four bytes: the last byte of the value, CR, LF and the first byte of the next line. If the
        // next line starts with whitespace, it continues this header.
        let around = self.text.get(end.wrapping_sub(1)..)?.first_chunk::<4>()?;
        let [last, b'\r', b'\n', next] = *around else { return None };
        let length = end - start;
        if last == b' ' || next == b' ' || next == b'\t' || length == 0 {
            return None;
        }

        let line = out.get_mut(start..)?;
        let (name_len, id) = match HeaderId::match_common(line.first_chunk_mut()?) {
            Some(found) => found,
            None => lower_name(line)?,
        };
        // `first` is the byte after `": "`. The check below requires it to be neither whitespace nor CR, so
        // the value cannot be empty.
        let [b':', b' ', first] = *line.get(name_len..)?.first_chunk::<3>()? else { return None };
        if first <= b' ' || name_len >= length {
            return None;
        }

        // `out` is filled in 64-byte blocks, so far only up to the block with this line's CR. The LF may be
        // in the next block, which might never be copied, so write it explicitly.
        *out.get_mut(end + 1)? = b'\n';
        self.at = end + 2;
        Some(Line { start, name_len, value_len: length - name_len - 2, id })
    }

    /// Returns the offset of the next control character, normally the CR that ends the current line.
    #[inline]
    fn next_control(&mut self, out: &mut [u8; OUTPUT_LEN]) -> Option<usize> {
        let mut from = self.at;
        loop {
            if from >= self.copied {
                self.copy_block(out)?;
            }
            let rest = self.control_mask >> (from % BLOCK);
            if rest != 0 {
                return Some(from + rest.trailing_zeros() as usize);
            }
            from = self.copied;
        }
    }

    /// Copies the next block. Returns `None` at the end of the input.
    #[inline]
    fn copy_block(&mut self, out: &mut [u8; OUTPUT_LEN]) -> Option<()> {
        let to = out.get_mut(self.copied..)?.first_chunk_mut::<BLOCK>()?;
        let rest = self.text.get(self.copied..)?;
        self.control_mask = match rest.first_chunk::<BLOCK>() {
            Some(from) => copy(from, to),
            None => copy_last(rest, to)?,
        };
        self.copied += BLOCK;
        Some(())
    }
}

/// Copies 64 bytes. Returns a mask in which bit `n` is set if byte `n` is a control character.
#[inline(always)]
fn copy(from: &[u8; BLOCK], to: &mut [u8; BLOCK]) -> u64 {
    let mut controls = 0;
    for (index, (from, to)) in from.as_chunks::<16>().0.iter().zip(to.as_chunks_mut::<16>().0).enumerate() {
        let bytes = u8x16::new(*from);
        *to = bytes.to_array();
        let found = is_control(bytes).move_mask();
        controls |= (found as u64) << (16 * index);
    }
    controls
}

/// Copies the last bytes of the head, which do not fill a whole 64-byte block. Returns `None` if there are
/// none.
#[inline(never)]
fn copy_last(rest: &[u8], to: &mut [u8; BLOCK]) -> Option<u64> {
    let mut from = [b' '; BLOCK];
    from[..rest.len()].copy_from_slice(rest);
    (!rest.is_empty()).then(|| copy(&from, to))
}

/// Lower-cases the header name at the start of `text`, and returns its length and ID. The name ends at the
/// first byte that is not a letter, digit or dash. Returns `None` if the name is empty.
#[inline(never)]
fn lower_name(text: &mut [u8]) -> Option<(usize, HeaderId)> {
    let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'-';
    let length = text.iter().position(|byte| !is_plain(byte)).filter(|length| *length > 0)?;
    let name = text.get_mut(..length)?;
    name.make_ascii_lowercase();
    Some((length, HeaderId::of(name)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn copied(text: &[u8]) -> Option<(Line, Vec<u8>)> {
        let mut out = [0; OUTPUT_LEN];
        let line = Lines::new(text).next(&mut out)?;
        Some((line, out[..line.name_len + line.value_len + SEPARATORS_LEN].to_vec()))
    }

    #[test]
    fn only_regular_lines_are_copied() {
        for (text, out) in [
            (&b"Host: a.test\r\n\r\n"[..], Some(&b"host: a.test\r\n"[..])),
            (
                b"X-Long-Name: a value that takes \xe4 few words, and more\r\nA",
                Some(b"x-long-name: a value that takes \xe4 few words, and more\r\n"),
            ),
            (b"a: b\r\n", None),
            (b"a: b\r\n c\r\n\r\n", None),
            (b"a:b\r\n\r\n", None),
            (b"a:  b\r\n\r\n", None),
            (b"a: b \r\n\r\n", None),
            (b"a: \r\n\r\n", None),
            (b"a: b\n\r\n", None),
            (b"a: b\rc\r\n\r\n", None),
            (b"a: b\tc\r\n\r\n", None),
            (b"a: b\0c\r\n\r\n", None),
            (b"a : b\r\n\r\n", None),
            (b": b\r\n\r\n", None),
            (b"\r\n", None),
            (b"\r\n: b\r\n\r\n", None),
        ] {
            let copied = copied(text).map(|(_, copied)| copied);
            assert_eq!(copied.as_deref(), out, "{:?}", String::from_utf8_lossy(text));
        }
        let at_the_edge = [b"a: ", &[b'x'; BLOCK - 4][..], b"\r\n"].concat();
        assert_eq!(
            copied(&[&at_the_edge[..], b"\r\n"].concat()).map(|(_, copied)| copied),
            Some(at_the_edge)
        );
        let long = [b"a: ", &[b'x'; MAX_SCAN_LEN][..], b"\r\n\r\n"].concat();
        assert_eq!(copied(&long), None);
    }

    #[test]
    fn names_end_at_the_first_irregular_byte() {
        for byte in 0x20..=255_u8 {
            for place in 0..20 {
                let mut text = *b"Ab0-Zz9yAb0-Zz9yAb0-: b-------------------------";
                text[place] = byte;
                let is_plain = byte.is_ascii_alphanumeric() || byte == b'-';
                let length = lower_name(&mut text).map_or(0, |(length, _)| length);
                assert_eq!(length, if is_plain { 20 } else { place }, "{byte} at {place}");
                assert_eq!(text[..length], text[..length].to_ascii_lowercase());
                assert_eq!(text[20..22], *b": ");
            }
        }
    }

    proptest! {
        #[test]
        fn copied_lines_keep_their_offsets(
            lines in proptest::collection::vec(("[A-Za-z0-9-]{1,40}", "[!-~]([ -~]{0,80}[!-~])?"), 1..9),
            rest in "[a-z\r]{1,20}",
        ) {
            let text: String = lines.iter().map(|(name, value)| format!("{name}: {value}\r\n")).collect();
            let text = text + &rest;
            let mut all = Lines::new(text.as_bytes());
            let mut out = [0; OUTPUT_LEN];
            for (name, value) in &lines {
                let start = all.taken();
                let line = all.next(&mut out).ok_or_else(|| TestCaseError::fail("refused"))?;
                prop_assert_eq!((line.start, line.name_len, line.value_len), (start, name.len(), value.len()));
                let copied = format!("{}: {value}\r\n", name.to_ascii_lowercase());
                prop_assert_eq!(out.get(start..all.taken()), Some(copied.as_bytes()));
            }
        }
    }
}

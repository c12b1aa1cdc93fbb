//! Finds the space-separated words of a line.
//!
//! Most of halog's time goes into skipping words, so this examines eight bytes at a time, as one integer.

const CHUNK_SIZE: usize = 8;
/// The highest bit of each byte.
const HIGH_BITS: u64 = 0x8080_8080_8080_8080;
/// The lowest bit of each byte.
const LOW_BITS: u64 = HIGH_BITS >> 7;

/// Returns the rest of `text` from the start of the word `index`, counted from 0.
pub(super) fn from_word(text: &[u8], mut index: usize) -> Option<&[u8]> {
    // Marks the first byte of a chunk if that follows a space or starts the text.
    let mut carry = 0x80;
    let mut rest = text;
    loop {
        let spaces = mark_spaces(rest);
        let mut starts = !spaces & ((spaces << 8) | carry);
        carry = spaces >> 56;

        let count = count_marks(starts);
        if index < count {
            for _ in 0..index {
                // Clear the lowest bit.
                starts &= starts - 1;
            }
            return rest.get(starts.trailing_zeros() as usize / 8..);
        }
        index -= count;
        rest = rest.get(CHUNK_SIZE..)?;
    }
}

/// Returns the rest of `text` from the start of each of its words, beginning with the word `index`.
pub(super) fn from_each_word(text: &[u8], index: usize) -> impl Iterator<Item = &[u8]> {
    std::iter::successors(from_word(text, index), |rest| from_word(rest, 1))
}

/// Returns the bytes before the first space.
pub(super) fn first_word(text: &[u8]) -> &[u8] {
    let mut offset = 0;
    loop {
        let spaces = mark_spaces(&text[offset..]);
        if spaces != 0 {
            return &text[..offset + spaces.trailing_zeros() as usize / 8];
        }
        // A chunk without a space is complete, so this stays within `text`.
        offset += CHUNK_SIZE;
    }
}

/// Reads the first chunk of `text` in little-endian order, and leaves only the highest bit of each space set. Bytes after
/// the end count as spaces.
#[inline]
fn mark_spaces(text: &[u8]) -> u64 {
    let chunk = text.first_chunk::<CHUNK_SIZE>().copied().unwrap_or_else(|| pad_with_spaces(text));
    // Spaces become zeros. The addition then sets a byte's highest bit if any of its other bits is set.
    let bytes = u64::from_le_bytes(chunk) ^ u64::from_le_bytes([b' '; CHUNK_SIZE]);
    let non_zero = ((bytes & !HIGH_BITS) + !HIGH_BITS) | bytes;
    !non_zero & HIGH_BITS
}

/// Extends `text`, which must be shorter than a chunk.
#[cold]
fn pad_with_spaces(text: &[u8]) -> [u8; CHUNK_SIZE] {
    let mut chunk = [b' '; CHUNK_SIZE];
    chunk[..text.len()].copy_from_slice(text);
    chunk
}

/// Counts the marked bytes. `count_ones` takes a dozen instructions on the x86-64 baseline, which lacks `popcnt`.
#[inline]
fn count_marks(marks: u64) -> usize {
    // The multiplication adds up all bytes in the highest one.
    ((marks >> 7).wrapping_mul(LOW_BITS) >> 56) as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_words_are_those_of_splitting_at_spaces() {
        let alphabet = b"   a!\0\xa0\xff";
        let mut random = fastrand::Rng::with_seed(1);
        for _ in 0..2000 {
            let length = random.usize(..40);
            let text: Vec<u8> = (0..length).map(|_| alphabet[random.usize(..alphabet.len())]).collect();
            let expected: Vec<_> = text.split(|byte| *byte == b' ').filter(|word| !word.is_empty()).collect();
            for index in 0..=expected.len() {
                let found: Vec<_> = from_each_word(&text, index).map(first_word).collect();
                assert_eq!(found, &expected[index..], "{text:?}");
            }
        }
    }
}

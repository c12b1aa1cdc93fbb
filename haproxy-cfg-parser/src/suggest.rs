//! "Did you mean" suggestions, ranked by the letters and letter pairs that two words share.

/// Number of character classes used to compare words, rounded up to 32. Each letter is a class, ignoring
/// case. All digits share one class, and all other characters and word boundaries share another.
const CLASSES: usize = 32;
const OTHER: usize = 28;

/// Maps each byte to its class: 1 to 26 for letters, 27 for digits, and `OTHER` for the rest.
const BYTE_CLASSES: [u8; 256] = {
    let mut kinds = [OTHER as u8; 256];
    let mut letter = 0;
    while letter < 26 {
        kinds[b'a' as usize + letter] = letter as u8 + 1;
        kinds[b'A' as usize + letter] = letter as u8 + 1;
        letter += 1;
    }
    let mut digit = b'0';
    while digit <= b'9' {
        kinds[digit as usize] = 27;
        digit += 1;
    }
    kinds
};

fn class(byte: u8) -> usize {
    usize::from(BYTE_CLASSES[usize::from(byte)])
}

/// Returns a word's fingerprint: its distinct letters, then its pairs of adjacent letters. For example,
/// `acl` yields `a`, `c`, `l`, `^a`, `ac`, `cl` and `l$`, where `^` and `$` are word boundaries. Each item
/// is encoded as a number below `CLASSES * CLASSES`.
fn fingerprint(word: &str) -> impl Iterator<Item = usize> + '_ {
    let ends = word.bytes().map(class).chain([OTHER]);
    let pairs = ends.scan(OTHER, |from, to| Some(std::mem::replace(from, to) * CLASSES + to));
    let mut seen = 0_u32;
    let letters = word.bytes().map(class).filter(move |letter| {
        let new = seen & (1 << letter) == 0;
        seen |= 1 << letter;
        new
    });
    letters.chain(pairs)
}

/// Candidate words for "did you mean" suggestions, each with its precomputed letters and letter pairs.
pub(crate) struct Words(Vec<(&'static str, Box<[u16]>)>);

impl Words {
    pub(crate) fn new(words: impl IntoIterator<Item = &'static str>) -> Self {
        let cut = |word| (word, fingerprint(word).map(|part| part as u16).collect());
        Self(words.into_iter().map(cut).collect())
    }

    /// Sorts and deduplicates the candidates, so that ties are broken alphabetically.
    pub(crate) fn sorted(words: impl IntoIterator<Item = &'static str>) -> Self {
        let mut words: Vec<_> = words.into_iter().collect();
        words.sort_unstable();
        words.dedup();
        Self::new(words)
    }

    /// Returns the candidate most similar to `word`, or the first one in a tie. The distance between two
    /// words is the number of letters and letter pairs that they do not share. Returns `None` if the best
    /// distance exceeds twice the shorter word's length.
    pub(crate) fn closest(&self, word: &str) -> Option<&'static str> {
        // Count each letter and letter pair in `word`. The loop below subtracts each candidate's counts to
        // measure the difference, then restores the array for the next candidate.
        let mut left = [0_i32; CLASSES * CLASSES];
        let mut count = 0_usize;
        for part in fingerprint(word) {
            left[part] += 1;
            count += 1;
        }
        let mut best: Option<(usize, &str)> = None;
        for (candidate, parts) in &self.0 {
            // Skip a candidate that cannot beat the best match. Its distance from `word` is at least the
            // difference between their numbers of letters and letter pairs.
            if best.is_some_and(|(best, _)| count.abs_diff(parts.len()) >= best) {
                continue;
            }
            let mut distance = count;
            for part in parts {
                let left = &mut left[usize::from(*part)];
                distance = if *left > 0 { distance - 1 } else { distance + 1 };
                *left -= 1;
            }
            parts.iter().for_each(|part| left[usize::from(*part)] += 1);
            if best.is_none_or(|(best, _)| distance < best) {
                best = Some((distance, candidate));
            }
        }
        best.filter(|(distance, candidate)| *distance <= 2 * word.len().min(candidate.len()))
            .map(|(_, candidate)| candidate)
    }
}

/// Returns the candidate most similar to `word`. Each call indexes the candidates again, so use this
/// for short lists.
pub(crate) fn closest(
    word: &str,
    candidates: impl IntoIterator<Item = &'static str>,
) -> Option<&'static str> {
    Words::new(candidates).closest(word)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suggests_only_similar_words() {
        let names = ["maxconn", "maxpipes", "nbthread", "daemon", "node", "unix-bind", "tfo"];
        for (word, expected) in [
            ("maxcon", Some("maxconn")),
            ("deamon", Some("daemon")),
            ("mode", Some("node")),
            ("bind", Some("unix-bind")),
            ("foo", Some("tfo")),
            ("timeout", None),
            ("zzzzzzzz", None),
        ] {
            assert_eq!(closest(word, names.into_iter()), expected, "{word}");
        }
    }
}

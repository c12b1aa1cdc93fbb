//! Randomly mutates one word of a configuration.

/// A file with one word changed.
pub(crate) struct Mutation {
    pub(crate) kind: &'static str,
    /// Number of the changed line, starting at 1.
    pub(crate) line: usize,
    pub(crate) before: String,
    pub(crate) after: String,
    pub(crate) text: String,
}

/// SplitMix64 random number generator: small, and reproducible on every platform.
pub(crate) struct SplitMix64(pub(crate) u64);

impl SplitMix64 {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        z ^ (z >> 31)
    }

    /// Returns a random number below `limit`, which must not be zero.
    pub(crate) fn below(&mut self, limit: usize) -> usize {
        (self.next() % limit as u64) as usize
    }
}

/// Mutates one random word. `turn` cycles through the kinds of mutation: misspelt, missing, extra
/// and misplaced.
pub(crate) fn mutate(text: &str, turn: usize, rng: &mut SplitMix64) -> Mutation {
    let lines: Vec<&str> = text.split('\n').collect();
    let written: Vec<usize> = (0..lines.len())
        .filter(|index| !matches!(lines[*index].trim_start().chars().next(), None | Some('#')))
        .collect();
    loop {
        let at = written[rng.below(written.len())];
        let mut words: Vec<String> = lines[at].split_whitespace().map(str::to_owned).collect();
        let place = rng.below(words.len());
        let kind = ["misspelt", "missing", "extra", "misplaced"][turn % 4];
        match kind {
            "misspelt" => words[place] = misspell(&words[place], rng),
            "missing" => drop(words.remove(place)),
            "extra" => {
                let from = lines[written[rng.below(written.len())]];
                let others: Vec<&str> = from.split_whitespace().collect();
                words.insert(place + 1, others[rng.below(others.len())].to_owned());
            }
            _ => {
                let word = words.remove(place);
                words.insert(rng.below(words.len() + 1), word);
            }
        }
        let indent: String = lines[at].chars().take_while(|c| c.is_whitespace()).collect();
        let after = indent + &words.join(" ");
        if after.split_whitespace().eq(lines[at].split_whitespace()) {
            continue;
        }
        let mut changed = lines.clone();
        changed[at] = &after;
        let text = changed.join("\n");
        return Mutation { kind, line: at + 1, before: lines[at].to_owned(), after, text };
    }
}

fn misspell(word: &str, rng: &mut SplitMix64) -> String {
    let mut letters: Vec<char> = word.chars().collect();
    let at = rng.below(letters.len());
    match rng.below(4) {
        0 if at + 1 < letters.len() => letters.swap(at, at + 1),
        1 if letters.len() > 1 => drop(letters.remove(at)),
        2 => letters.insert(at, letters[at]),
        _ => letters[at] = char::from(b'a' + rng.below(26) as u8),
    }
    letters.into_iter().collect()
}

//! Finds the command or option that a misspelt word was meant to be.

/// Minimum length of a word that counts as an abbreviation.
const MIN_ABBREVIATION: usize = 3;

/// Returns the candidate that is most similar to `word`, or the first one in a tie. A candidate qualifies if at most a
/// third of the letters are wrong, or else if `word` abbreviates it. Leading dashes are ignored.
pub(crate) fn closest<'a>(word: &str, candidates: &[&'a str]) -> Option<&'a str> {
    let word = word.trim_start_matches('-');
    let edits = |candidate: &str| strsim::osa_distance(word, candidate.trim_start_matches('-'));
    let best = candidates.iter().copied().min_by_key(|candidate| edits(candidate))?;
    if edits(best) <= word.len() / 3 {
        return Some(best);
    }

    if word.len() < MIN_ABBREVIATION {
        return None;
    }
    candidates.iter().copied().find(|candidate| candidate.trim_start_matches('-').starts_with(word))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_similar_word_is_suggested() {
        let candidates = ["status", "ctl", "maintenance", "--json"];
        for (word, expected) in [
            ("stauts", Some("status")),
            ("clt", Some("ctl")),
            ("maintainance", Some("maintenance")),
            ("maint", Some("maintenance")),
            ("--jsno", Some("--json")),
            ("m", None),
            ("frobnicate", None),
            ("", None),
        ] {
            assert_eq!(closest(word, &candidates), expected, "{word}");
        }
    }
}

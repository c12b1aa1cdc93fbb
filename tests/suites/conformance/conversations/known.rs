//! Known differences from HAProxy, listed in `known.txt`.

use crate::conformance::conversations::message::Conversation;

/// Patterns from `known.txt`, one per non-comment line. That file documents the syntax.
pub(crate) struct KnownDifferences(Vec<String>);

impl KnownDifferences {
    pub(crate) fn load() -> Self {
        let path = concat!(env!("LB_ROOT"), "/tests/suites/conformance/conversations/known.txt");
        let text = std::fs::read_to_string(path).expect("tests/suites/conformance/conversations/known.txt");
        let patterns = text.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
        Self(patterns.map(str::to_owned).collect())
    }

    /// Returns the first pattern from `known.txt` that matches `conversation`, which marks it as a known
    /// difference from HAProxy.
    pub(crate) fn pattern(&self, conversation: &Conversation) -> Option<&str> {
        let text = conversation.to_string();
        let fits = |pattern: &&String| {
            pattern.split(" && ").all(|part| text.lines().any(|line| matches(part.trim(), line)))
        };
        self.0.iter().find(fits).map(String::as_str)
    }
}

/// Returns whether `line` matches `pattern`, in which `*` is a wildcard.
fn matches(pattern: &str, line: &str) -> bool {
    let Some((start, rest)) = pattern.split_once('*') else { return pattern == line };
    let Some(line) = line.strip_prefix(start) else { return false };
    let (middle, end) = rest.rsplit_once('*').unwrap_or(("", rest));
    let mut left = line;
    for part in middle.split('*') {
        let Some(at) = left.find(part) else { return false };
        left = &left[at + part.len()..];
    }
    left.ends_with(end)
}

#[test]
fn star_matches_any_text() {
    for line in ["abc", "a-b-c", "abcabc"] {
        assert!(matches("a*b*c", line) && matches("a*c", line) && matches("*", line), "{line}");
    }
    assert!(!matches("a*b*c", "acb") && !matches("ab", "abc") && !matches("b*", "abc"));
}

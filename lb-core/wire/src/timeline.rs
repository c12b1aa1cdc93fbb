//! The recent events of this process, for the HTTP API. Read-only users can see them, so they must contain no secret.

use crate::clock::unix_seconds;
use haproxy_cfg_parser::Severity;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::LazyLock;
use std::time::UNIX_EPOCH;
use tokio::sync::watch;

const MAX_EVENTS: usize = 1024;
const MAX_CHANGES: usize = 64;
const MAX_CHARACTERS: usize = 400;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Audit,
    Cluster,
    Problem,
    Reload,
    Server,
}

impl Kind {
    pub fn name(self) -> &'static str {
        match self {
            Self::Audit => "audit",
            Self::Cluster => "cluster",
            Self::Problem => "problem",
            Self::Reload => "reload",
            Self::Server => "server",
        }
    }
}

#[derive(Clone, Debug)]
pub struct Event {
    /// Microseconds since 1970, made unique. Unlike a counter, it lets a client resume on another node.
    pub id: u64,
    pub kind: Kind,
    pub severity: &'static str,
    pub text: String,
}

/// The list is process-wide, because it spans reloads and includes the cluster's events.
static EVENTS: LazyLock<watch::Sender<VecDeque<Event>>> = LazyLock::new(Default::default);

/// The latest changes by an operator or a failover, each with its Unix time.
static CHANGES: Mutex<VecDeque<(i64, String)>> = Mutex::new(VecDeque::new());

/// Records a push, reload, command or failover as a possible cause of later problems.
pub fn record_change(text: &str) {
    let mut changes = CHANGES.lock();
    if changes.len() == MAX_CHANGES {
        changes.pop_front();
    }
    changes.push_back((unix_seconds(), summary(text)));
}

/// Describes the last change up to the Unix time `seconds`.
pub fn last_change_until(seconds: u64) -> Option<String> {
    let changes = CHANGES.lock();
    let (time, text) = changes.iter().rfind(|(time, _)| time.cast_unsigned() <= seconds)?;
    Some(format!("{}: {text}", jiff::Timestamp::from_second(*time).ok()?))
}

/// Shortens a message to its first line, without the parser's diagnostics, which quote the configuration.
pub fn summary(text: &str) -> String {
    const MARKS: [&str; 3] = ["[ALERT]", "[WARNING]", "[NOTICE]"];

    let line = text.split('\n').next().unwrap_or_default();
    let mut brackets = line.match_indices('[').map(|(start, _)| start);
    let end = brackets.find(|start| MARKS.iter().any(|mark| line[*start..].starts_with(mark)));
    let line = line[..end.unwrap_or(line.len())].trim_end_matches([' ', ':']);
    if line.len() <= MAX_CHARACTERS { line.to_owned() } else { line.chars().take(MAX_CHARACTERS).collect() }
}

pub fn record(kind: Kind, severity: Severity, text: &str) {
    let severity = match severity {
        Severity::Alert => "alert",
        Severity::Warning => "warning",
        _ => "notice",
    };
    let now = UNIX_EPOCH.elapsed().unwrap_or_default().as_micros() as u64;
    let text = summary(text);

    EVENTS.send_modify(|events| {
        let id = events.back().map_or(0, |last| last.id + 1).max(now);
        if events.len() == MAX_EVENTS {
            events.pop_front();
        }
        events.push_back(Event { id, kind, severity, text });
    });
}

/// Returns the events after `id`, oldest first.
pub fn after(id: u64) -> Vec<Event> {
    EVENTS.borrow().iter().filter(|event| event.id > id).cloned().collect()
}

/// Waits until there is an event after `id`.
pub async fn wait(id: u64) {
    // The sender is static, so the wait cannot fail.
    let _ = EVENTS.subscribe().wait_for(|events| events.back().is_some_and(|last| last.id > id)).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_summary_ends_at_the_first_line_break_or_diagnostic() {
        assert_eq!(summary("[::1] has failed: [WARNING] one [ALERT] two"), "[::1] has failed");
        assert_eq!(summary("Reload failed:\n[ALERT] one"), "Reload failed");
        assert_eq!(summary(&"é".repeat(MAX_CHARACTERS + 1)), "é".repeat(MAX_CHARACTERS));
    }
}

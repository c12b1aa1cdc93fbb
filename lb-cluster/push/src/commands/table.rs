//! Formats the history of versions as a table, with one line for each version.

use lb_proxy::change::deploy::{ChangeKind, ChangeSummary, Revision, RevisionState};

/// Width beyond which an outcome does not widen its column. The reason for a rollback can be long.
const MAX_OUTCOME_WIDTH: usize = 36;

pub(super) fn render(revisions: &[Revision]) -> String {
    let header = Row {
        version: "VERSION".into(),
        time: "TIME".into(),
        by: "BY".into(),
        node: "NODE".into(),
        outcome: "OUTCOME".into(),
        change: "CHANGE".into(),
    };
    let mut rows = vec![header];
    rows.extend(revisions.iter().map(Row::new));

    let by_width = rows.iter().map(|row| row.by.len()).max().unwrap_or(0);
    let node_width = rows.iter().map(|row| row.node.len()).max().unwrap_or(0);
    let outcome_widths = rows.iter().map(|row| row.outcome.len());
    let outcome_width = outcome_widths.filter(|width| *width <= MAX_OUTCOME_WIDTH).max().unwrap_or(0);
    let mut text = String::new();
    for Row { version, time, by, node, outcome, change } in rows {
        let line = format!(
            "{version:7}  {time:20}  {by:by_width$}  {node:node_width$}  {outcome:outcome_width$}  {change}"
        );
        text += line.trim_end();
        text.push('\n');
    }
    text
}

/// The cells of one line of the history.
struct Row {
    version: String,
    time: String,
    by: String,
    node: String,
    outcome: String,
    change: String,
}

impl Row {
    fn new(revision: &Revision) -> Self {
        let seconds = i64::try_from(revision.time).ok().filter(|seconds| *seconds > 0);
        let time = seconds.and_then(|seconds| jiff::Timestamp::from_second(seconds).ok());

        let mut outcome = String::from(match revision.state {
            RevisionState::OnTrial => "on trial",
            RevisionState::Current => "current",
            RevisionState::Replaced => "replaced",
            RevisionState::RolledBack => "rolled back",
        });
        if let Some(number) = revision.restores {
            outcome += &format!(" (a copy of version {number})");
        }
        if time.is_none() {
            outcome += " (the local file)";
        }
        if let Some(reason) = &revision.reason {
            outcome += &format!(": {reason}");
        }

        let or_dash = |cell: String| if cell.is_empty() { "-".to_owned() } else { cell };
        Self {
            version: revision.version.to_string(),
            time: or_dash(time.map(|time| time.to_string()).unwrap_or_default()),
            by: or_dash(revision.by.clone()),
            node: or_dash(revision.node.clone()),
            outcome,
            change: revision.summary.as_ref().map(describe).unwrap_or_default(),
        }
    }
}

/// Returns a text such as `push of haproxy.cfg, banned.lst: Ban a scraper`.
fn describe(summary: &ChangeSummary) -> String {
    let mut text = String::from(match summary.kind {
        ChangeKind::Push => "push",
        ChangeKind::Store => "store",
        ChangeKind::Rollback => "rollback",
    });

    let files = summary.files.join(", ");
    text += &match (files.is_empty(), summary.unlisted_files) {
        (true, 0) => String::new(),
        (true, count) => format!(" of {count} files"),
        (false, 0) => format!(" of {files}"),
        (false, count) => format!(" of {files} and {count} more"),
    };
    if !summary.message.is_empty() {
        text += &format!(": {}", summary.message);
    }
    text
}

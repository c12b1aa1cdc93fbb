//! Problems: lasting faults that an operator should act on. Read-only users can see them, so they must contain no
//! secret.

pub mod codes;
mod failures;

pub use codes::Code;
pub use failures::FailureWatch;

use lb_wire::clock::unix_seconds;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// The severity of a problem. The discriminants are the exit codes of a Nagios plugin.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum State {
    Ok = 0,
    Warning = 1,
    Critical = 2,
}

impl State {
    pub fn word(self) -> &'static str {
        match self {
            Self::Ok => "OK",
            Self::Warning => "WARNING",
            Self::Critical => "CRITICAL",
        }
    }
}

/// A lasting fault. Nodes exchange this type as JSON, so its fields must keep their names.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Problem {
    pub severity: State,
    /// The cause, as a sentence that names the object.
    pub text: String,
    #[serde(default)]
    pub code: String,
    /// The name of a section, `backend/server`, a file or a node. It is empty for the whole process or cluster.
    #[serde(default)]
    pub object: String,
    /// Seconds since 1970, if the start is known.
    #[serde(default)]
    pub since: Option<u64>,
    #[serde(default)]
    pub remedy: String,
    /// The nodes that have found it. It is empty without a cluster, and for a finding about the cluster itself.
    #[serde(default)]
    pub nodes: Vec<String>,
    /// A recent error that shows the cause, such as the system's reason why a connection failed.
    #[serde(default)]
    pub last_error: Option<String>,
    /// The last push, reload, command or failover before the problem began, with its time.
    #[serde(default)]
    pub last_change: Option<String>,
}

impl Problem {
    pub fn warning(code: &Code, object: impl Into<String>, text: impl Into<String>) -> Self {
        let object = object.into();
        Self {
            severity: State::Warning,
            text: text.into(),
            code: code.name.to_owned(),
            remedy: code.remedy_for(&object),
            object,
            since: None,
            nodes: Vec::new(),
            last_error: None,
            last_change: None,
        }
    }

    pub fn critical(code: &Code, object: impl Into<String>, text: impl Into<String>) -> Self {
        Self { severity: State::Critical, ..Self::warning(code, object, text) }
    }

    #[must_use]
    pub fn since(self, seconds: u64) -> Self {
        Self { since: Some(seconds), ..self }
    }

    /// Lists the problem until the result is dropped.
    #[must_use]
    pub fn raise(self) -> Raised {
        static NEXT_ID: AtomicU64 = AtomicU64::new(0);
        let id = NEXT_ID.fetch_add(1, Relaxed);
        RAISED
            .lock()
            .insert(id, Entry { problem: self.since(unix_seconds().cast_unsigned()), expires: None });
        Raised(id)
    }
}

struct Entry {
    problem: Problem,
    expires: Option<Instant>,
}

/// One entry for each existing [`Raised`]. The list is process-wide, because tasks that outlive a plan add to it.
static RAISED: Mutex<BTreeMap<u64, Entry>> = Mutex::new(BTreeMap::new());

/// Keeps a problem listed.
#[derive(Debug)]
pub struct Raised(u64);

impl Raised {
    /// Hides the problem after `time`, unless this is called again. This is for faults that are only noticed when a
    /// service is used, and that would otherwise stay listed for as long as it is not.
    pub fn expire_after(&self, time: Duration) {
        if let Some(entry) = RAISED.lock().get_mut(&self.0) {
            entry.expires = Some(Instant::now() + time);
        }
    }

    /// Replaces the problem's text, and keeps its start time.
    fn set_text(&self, text: String) {
        if let Some(entry) = RAISED.lock().get_mut(&self.0) {
            entry.problem.text = text;
        }
    }
}

impl Drop for Raised {
    fn drop(&mut self) {
        RAISED.lock().remove(&self.0);
    }
}

/// Keeps the findings of a periodic check listed.
#[derive(Debug, Default)]
pub struct RaisedSet(BTreeMap<String, Raised>);

impl RaisedSet {
    /// Replaces the listed problems. One with an unchanged text keeps its start time.
    pub fn replace(&mut self, problems: impl IntoIterator<Item = Problem>) {
        let mut former = std::mem::take(&mut self.0);
        for problem in problems {
            let text = problem.text.clone();
            let raised = former.remove(&text).unwrap_or_else(|| problem.raise());
            self.0.insert(text, raised);
        }
    }
}

/// Returns the problems that tasks have [raised](Problem::raise).
pub fn raised() -> Vec<Problem> {
    let now = Instant::now();
    let entries = RAISED.lock();
    let current = entries.values().filter(|entry| entry.expires.is_none_or(|end| now < end));
    let mut all: Vec<Problem> = current.map(|entry| entry.problem.clone()).collect();
    // Remove duplicates, which arise when several rules depend on the same failing service.
    let mut seen = BTreeSet::new();
    all.retain(|problem| seen.insert((problem.object.clone(), problem.text.clone())));
    all
}

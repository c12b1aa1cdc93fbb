//! Records the evaluation of an exchange's rules, for `lb explain`, `lb test`, `lb diff` and the tap.
//!
//! The first three run a *rehearsal*: a simulated request that passes through the real rules, but reaches no server.
//! A *tap* shows live requests that match a condition.
//!
//! An exchange that has a [`Recorder`] adds a [`Step`] for each rule that it evaluates. For example, the step of
//! `http-request del-header x-debug if external` holds the values that `external` tested, and the removed header.

use crate::base::pattern::{Reference, Versions};
use crate::base::sample::{Sample, Type};
use crate::base::table::{Data, Key, Table};
use crate::model::acl::lines::Evaluation;
use crate::model::exchange::Exchange;
use crate::model::rule::Kind;
use crate::model::rule::action::BuildResult;
use crate::model::sample::{converter, fetch};
use haproxy_cfg_parser::model::{self, Call, Config, Place};
use lb_wire::net::Io;
use parking_lot::{Mutex, MutexGuard};
use serde::Serialize;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

/// Maximum number of sample values that are kept per ACL.
const MAX_VALUES: usize = 8;

/// One evaluated line of the configuration.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Step {
    #[serde(serialize_with = "as_text")]
    pub place: Place,
    /// The text of the line. It is empty until the code that displays the trace fills it in.
    pub rule: String,
    pub matched: bool,
    pub(crate) acls: Vec<AclStep>,
    /// Lines that the action removed from the head (`- `) or added (`+ `).
    pub changes: Vec<String>,
    /// Why a sample of the action has no value. Only set in a rehearsal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) missing: Option<String>,
    /// The path that evaluation took through the condition, as one bit for the result of each ACL.
    #[serde(skip)]
    pub path: u64,
    /// The number of ACL lines that were evaluated.
    #[serde(skip)]
    pub cost: usize,
}

/// One evaluated ACL line, with the sample values that it tested.
#[derive(Clone, Debug, Serialize)]
pub struct AclStep {
    /// Empty for an anonymous ACL.
    pub(crate) name: String,
    pub expression: String,
    pub(crate) values: Vec<String>,
    /// The value that decided, if it is not one of those that were sent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) normal_form: Option<String>,
    /// Why `values` is empty. Only set in a rehearsal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) missing: Option<String>,
    pub(crate) matched: bool,
}

fn as_text<S: serde::Serializer>(place: &Place, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(place)
}

/// One value of a stick table entry. The entry need not exist, and the table need not store the value.
#[derive(Debug)]
pub struct Counter {
    pub table: Arc<Table>,
    /// `None` if the sample cannot be cast to the table's key type.
    pub key: Option<Key>,
    pub data: Data,
    pub index: u32,
    /// The divisor that the fetch or converter applies to the stored value, such as 1024 for kilobytes.
    pub unit: i64,
}

/// The data that a [`Recorder`] has collected.
#[derive(Debug, Default)]
pub struct Recording {
    pub steps: Vec<Step>,
    /// The number of steps that were dropped because of [`Recorder::max_steps`].
    pub(crate) omitted_steps: usize,
    /// The last normal form that has decided an ACL in a rehearsal.
    pub(crate) normal_form: Option<String>,
    /// The request head as it arrived.
    pub(crate) request: Vec<String>,
    /// The request head that a rehearsal's server received.
    pub(crate) forwarded: Vec<String>,
    /// The connection that a rehearsal uses instead of a server's.
    pub server: Option<Io>,
    /// The reason why a sample had no value, for the most recent such sample.
    pub missing: Option<String>,
    /// The stick table value that a fetch or converter has read most recently.
    pub counter: Option<Counter>,
    /// The explanation of why lb refused the connection or request, if it did.
    pub(crate) reason: Option<String>,
    /// The taps that may still match the exchange, as pairs of a tap's ID and a bit mask. A tap's condition consists
    /// of alternatives joined by `||`, and the mask has a bit for each alternative that can still be true.
    pub(crate) taps: Option<Vec<(u64, u64)>>,
    /// Cached results of ACLs that have many lines, keyed by the ACL's memory address.
    pub(crate) evaluations: BTreeMap<usize, Evaluation>,
}

/// The settings and results of the recording of one exchange.
#[derive(Debug, Default)]
pub struct Recorder {
    pub max_steps: usize,
    /// Whether to keep the ACLs' values and the rewrites.
    pub is_detailed: bool,
    /// Whether to evaluate every rule. A long ruleset normally has an index that skips the rules that cannot match.
    pub is_exhaustive: bool,
    pub is_rehearsal: bool,
    /// Whether a rehearsal emulates HTTP/3 by relabelling an HTTP/2 request.
    pub is_http3: bool,
    /// The source and destination in a rehearsal's PROXY header.
    pub proxied: Option<(SocketAddr, SocketAddr)>,
    pub recording: Mutex<Recording>,
    /// The lists that a rehearsal has edited, with their former entries.
    pub edited_lists: Mutex<Vec<(Arc<Reference>, Versions)>>,
}

impl Recorder {
    pub fn lock(&self) -> MutexGuard<'_, Recording> {
        self.recording.lock()
    }

    pub(super) fn push(&self, step: Step) {
        let mut recording = self.lock();
        if recording.steps.len() < self.max_steps {
            recording.steps.push(step);
        } else {
            recording.omitted_steps += 1;
        }
    }

    /// Records a line without a condition.
    #[cold]
    pub fn reach(&self, place: &Place) {
        self.push(Step { place: place.clone(), matched: true, ..Step::default() });
    }

    /// Keeps a copy of a list that a rehearsal is about to edit, for [`Self::restore_lists`].
    #[cold]
    pub(crate) fn save_list(&self, list: &Arc<Reference>) {
        // The edit may change the result of any ACL.
        self.lock().evaluations.clear();
        let mut edited = self.edited_lists.lock();
        if edited.iter().any(|(saved, _)| Arc::ptr_eq(saved, list)) {
            return;
        }

        let versions = list.versions().clone();
        // Charge the copy to the current step. `lb diff` and `lb lint` try many generated requests, and use the cost
        // of the steps to bound that work.
        if let Some(step) = self.lock().steps.last_mut() {
            step.cost += versions.count();
        }
        edited.push((Arc::clone(list), versions));
    }

    pub(crate) fn restore_lists(&self) {
        for (list, versions) in self.edited_lists.lock().drain(..) {
            list.inherit(versions);
        }
    }

    /// Runs the action of the last step, and records what it changes.
    pub(super) fn watch<T>(&self, exchange: &mut Exchange, action: impl FnOnce(&mut Exchange) -> T) -> T {
        if !self.is_detailed || self.lock().omitted_steps > 0 {
            return action(exchange);
        }

        self.lock().missing = None;
        // The status is 0 until there is a response.
        let head = if exchange.response.status == 0 { request_head } else { response_head };
        let last_step = self.lock().steps.len().checked_sub(1);
        let before = head(exchange);
        let result = action(exchange);
        let after = head(exchange);

        let mut recording = self.lock();
        let missing = recording.missing.take();
        if let Some(index) = last_step
            && let Some(step) = recording.steps.get_mut(index)
        {
            step.changes = changed_lines(&before, &after);
            step.missing = missing;
        }
        result
    }

    /// Records the forwarded request head, and returns the connection that replaces the server's in a rehearsal.
    #[cold]
    pub(crate) fn connect(&self, exchange: &Exchange) -> Option<Io> {
        let mut recording = self.lock();
        recording.forwarded = request_head(exchange);
        recording.server.take()
    }
}

impl AclStep {
    pub(super) fn add(&mut self, sample: &Sample<'_>) {
        if self.values.len() < MAX_VALUES {
            self.values.push(sample_text(sample));
        }
    }
}

pub fn sample_text(sample: &Sample<'_>) -> String {
    let mut bytes = Vec::new();
    sample.write_text(&mut bytes);
    printable(&bytes)
}

/// Escapes all but printable ASCII, so that a client cannot control the terminal of the reader.
pub fn printable(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for &byte in bytes {
        match byte {
            b' '..=b'~' => text.push(byte.into()),
            _ => text.extend(byte.escape_ascii().map(char::from)),
        }
    }
    text
}

/// Lists the lines that were removed (`- `) or added (`+ `). A change of order is ignored.
pub fn changed_lines(before: &[String], after: &[String]) -> Vec<String> {
    let mut added: Vec<&String> = after.iter().collect();
    let mut changes = Vec::new();
    for line in before {
        match added.iter().position(|other| *other == line) {
            Some(index) => {
                added.remove(index);
            }
            None => changes.push(format!("- {line}")),
        }
    }
    changes.extend(added.iter().map(|line| format!("+ {line}")));
    changes
}

fn head_lines<'a>(start_line: String, headers: impl Iterator<Item = (&'a [u8], &'a [u8])>) -> Vec<String> {
    let mut lines = vec![start_line];
    for (name, value) in headers {
        lines.push(printable(&[name, b": ", value].concat()));
    }
    lines
}

pub(crate) fn request_head(exchange: &Exchange) -> Vec<String> {
    let request = &exchange.request;
    if exchange.has_no_request() || request.target().is_empty() {
        return Vec::new();
    }
    head_lines(printable(&[request.method_text(), b" ", request.target()].concat()), request.headers.iter())
}

fn response_head(exchange: &Exchange) -> Vec<String> {
    head_lines(format!("status {}", exchange.response.status), exchange.response.headers.iter())
}

/// Hooks that compile the fetches, converters and actions of a rehearsal. A hook returns a stub for a keyword that
/// needs a running process. For any other keyword it calls its last argument, which builds the real implementation.
pub struct StandIns {
    pub fetch: fn(&Call, &Place, Type, &mut dyn FnMut() -> fetch::Built) -> fetch::Built,
    pub converter: fn(&Call, &Place, &mut dyn FnMut() -> converter::Built) -> converter::Built,
    pub action: fn(&model::Rule, Kind, &mut dyn FnMut() -> BuildResult) -> BuildResult,
}

inventory::collect!(StandIns);

impl StandIns {
    /// Returns the registered replacements for a rehearsal, and otherwise ones that build the real keywords.
    pub(super) fn for_config(config: &Config) -> &'static Self {
        const PASS_THROUGH: &StandIns = &StandIns {
            fetch: |_, _, _, real| real(),
            converter: |_, _, real| real(),
            action: |_, _, real| real(),
        };
        if !config.modules.is_rehearsal {
            return PASS_THROUGH;
        }
        inventory::iter::<Self>().next().unwrap_or(PASS_THROUGH)
    }
}

impl Exchange {
    #[inline]
    pub(crate) fn is_rehearsal(&self) -> bool {
        self.recorder.as_ref().is_some_and(|recorder| recorder.is_rehearsal)
    }

    /// Returns whether an index may skip the rules that cannot match.
    #[inline]
    pub(super) fn may_skip_rules(&self) -> bool {
        self.recorder.as_ref().is_none_or(|recorder| !recorder.is_exhaustive)
    }
}

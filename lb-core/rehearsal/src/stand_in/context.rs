//! The state that the stand-ins share during a *rehearsal*: the offline run of one request, as in `lb explain`.
//!
//! The stand-ins read the values that the user has supplied with `--assume`, and record their own assumptions for the
//! report. A `key` is a call as the user spells it, such as `nbsrv(app)`.

use crate::absent::PlaceholderUses;
use crate::counters::Preset;
use crate::request::Experiment;
use crate::secrets::Secrets;
use haproxy_cfg_parser::model::Place;
use serde::Serialize;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Log-format aliases for times, counters and identities, apart from the timers, which start with `T`.
#[rustfmt::skip]
const LIVE_ALIASES: &[&str] = &[
    "H", "ID", "ac", "bc", "bi", "bp", "bq", "cp", "fc", "lc", "ms", "pid", "rt", "sc", "si", "sp", "sq", "sslc", "sslv",
    "t", "tr", "trg", "trl",
];

/// Something that the result depends on, and that the request does not determine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Assumption {
    /// The name under which the user can supply a value, if any.
    pub(crate) name: Option<String>,
    /// The file and line that depend on the assumption.
    pub(crate) place: String,
    /// The description, which follows the name in a report, such as "is 0".
    pub(crate) text: String,
    /// Whether the assumption is the balancing algorithm's choice among several servers.
    #[serde(skip)]
    is_server_choice: bool,
}

impl Assumption {
    /// Creates an assumption that the user cannot override with `--assume`.
    pub(crate) fn unnamed(place: String, text: String) -> Self {
        Self { name: None, place, text, is_server_choice: false }
    }

    /// Returns whether this is one of the assumptions that every forwarded request has.
    pub(crate) fn is_about_servers(&self) -> bool {
        self.is_server_choice || self.name.as_ref().is_some_and(|name| name.starts_with("srv_is_up("))
    }
}

/// The circumstances of the request that this thread is rehearsing.
#[derive(Default)]
pub(crate) struct RunContext {
    /// The user's values, each with whether it was read.
    pub(crate) supplied: BTreeMap<String, (String, bool)>,
    pub(crate) assumptions: Vec<Assumption>,
    /// The counters that were read, and for which the user has supplied values.
    pub(crate) presets: Vec<Preset>,
    /// The rules that might increase each assumed counter. Only counters that this request reads without increasing
    /// them are listed.
    pub(crate) counted_by: BTreeMap<String, Vec<Place>>,
    /// The supplied values that this request cannot have, each with the reason.
    pub(crate) ineffective: BTreeMap<String, &'static str>,
    /// Whether a script, an agent or a lookup may have set variables.
    pub(crate) has_foreign_variables: bool,
    /// Whether a script or service that could have refused the request was not run.
    pub(crate) may_have_missed_denial: bool,
    /// Whether an HTTP/2 client has sent its whole request.
    pub(crate) is_stream_sent: bool,
    /// Whether the listener requests a client certificate.
    pub(crate) may_have_client_certificate: bool,
    /// A deliberate change of behaviour, such as skipping the rules that refuse requests.
    pub(crate) experiment: Option<Experiment>,
    /// The parts of the configuration that depend on an absent file or environment variable.
    pub(crate) placeholder_uses: Arc<PlaceholderUses>,
    /// The values that reports must mask.
    pub(crate) secrets: Arc<Secrets>,
    /// The absent files and variables that were needed.
    pub(crate) unknown: BTreeSet<String>,
    /// The stick-table key that each `track-sc` rule has started to track.
    pub(crate) tracked: BTreeMap<Place, String>,
    /// The name of the service that a `use-service` rule has selected.
    pub(crate) service: Option<String>,
    /// The first `cache-use` rule that could have had a hit.
    pub(crate) cache_lookup: Option<Place>,
    /// The error about a supplied value of the wrong type.
    pub(crate) error: Option<String>,
}

thread_local! {
    /// Per thread, because the stand-ins are compiled into the rules, and receive no argument from the rehearsal.
    pub(crate) static RUN_CONTEXT: RefCell<RunContext> = RefCell::default();
}

/// Returns the user's `--assume` value for `key`, and marks it as read. A value for a bare name, such as `nbsrv`,
/// applies to all arguments.
pub(crate) fn supplied_value(key: &str) -> Option<String> {
    RUN_CONTEXT.with_borrow_mut(|RunContext { supplied, .. }| {
        let name =
            if supplied.is_empty() || supplied.contains_key(key) { key } else { key.split('(').next()? };
        let (value, is_read) = supplied.get_mut(name)?;
        *is_read = true;
        Some(value.clone())
    })
}

/// Records an assumption of the current rehearsal, once.
pub(crate) fn report_assumption(name: Option<&str>, place: &Place, text: impl Into<String>) {
    let name = name.map(str::to_owned);
    record_assumption(Assumption {
        name,
        place: place.to_string(),
        text: text.into(),
        is_server_choice: false,
    });
}

/// Records which of several servers the balancing algorithm is assumed to select.
pub(crate) fn report_server_choice(place: &Place, text: String) {
    record_assumption(Assumption { name: None, place: place.to_string(), text, is_server_choice: true });
}

fn record_assumption(new: Assumption) {
    const MAX_ASSUMPTIONS: usize = 100;
    RUN_CONTEXT.with_borrow_mut(|RunContext { assumptions, .. }| {
        if assumptions.iter().any(|known| known.name == new.name && known.text == new.text) {
            return;
        }
        if assumptions.len() < MAX_ASSUMPTIONS {
            assumptions.push(new);
        } else if assumptions.len() == MAX_ASSUMPTIONS {
            assumptions.push(Assumption::unnamed(new.place, "further assumptions are not listed".into()));
        }
    });
}

/// Records the log-format aliases in `text` whose values a request does not determine.
pub(crate) fn report_log_alias_assumptions(text: &str, place: &Place) {
    for item in text.split('%').skip(1) {
        // Skip the flags, as in `%{+Q}r`.
        let item =
            item.strip_prefix('{').and_then(|rest| rest.split_once('}')).map_or(item, |(_, rest)| rest);
        let name = item.split(|c: char| !c.is_ascii_alphanumeric()).next().unwrap_or_default();
        if name.starts_with('T') || LIVE_ALIASES.contains(&name) {
            report_assumption(None, place, format!("%{name} has an example value"));
        }
    }
}

/// Records that the call `key` keeps its real value, although the user has supplied one.
pub(crate) fn note_ineffective(key: &str, place: &Place, reason: &'static str) {
    report_assumption(Some(key), place, format!("cannot have the supplied value, because {reason}"));
    RUN_CONTEXT.with_borrow_mut(|context| context.ineffective.insert(key.into(), reason));
}

/// Fails the rehearsal, because the user has supplied a value that the call `key` cannot return.
pub(crate) fn reject_value(key: &str, text: &str) {
    RUN_CONTEXT.with_borrow_mut(|context| {
        context.error = Some(format!("'{text}' is not a possible value of {key}."))
    });
}

/// Records the absent files and variables that a call needs.
pub(super) fn note_placeholders(place: &Place, key: &str) {
    RUN_CONTEXT.with_borrow_mut(|RunContext { placeholder_uses, unknown, .. }| {
        if !placeholder_uses.is_empty() {
            unknown.extend(placeholder_uses.needed_by_call(place, key));
        }
    });
}

pub(super) fn is_experiment(experiment: Experiment) -> bool {
    RUN_CONTEXT.with_borrow(|context| context.experiment == Some(experiment))
}

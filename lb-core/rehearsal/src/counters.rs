//! Implements `--assume` for stick table counters, by storing the assumed value in the entry that the request reads.
//!
//! A first run finds the entry and the amount that the request itself adds. The request then runs again with the
//! remainder of the assumed value in that entry, as if earlier requests had left it there.
//!
//! For example, with `--assume 'sc_http_req_rate(0)=100'` the first run reads 1, so the second starts with a *preset*
//! of 99. Simply returning 100 from the fetch would let a test pass although the rate limit never counts anything.

use crate::explanation::Explanation;
use crate::simulate::Detail;
use crate::stand_in::{RUN_CONTEXT, note_ineffective, reject_value, report_assumption};
use crate::{Request, Subject};
use haproxy_cfg_parser::model::{ActionArg, Place};
use lb_proxy::base::sample::Sample;
use lb_proxy::base::table::{Data, Table};
use lb_proxy::model::exchange::Exchange;
use lb_proxy::model::recorder::Counter;
use lb_proxy::serve::trace::{RuleLine, rule_lines};

/// The counters that every tracked request increments, unless it is tracked too late or in the wrong mode.
const PER_REQUEST: &[Data] = &[Data::HttpReqCnt, Data::HttpReqRate, Data::SessCnt, Data::SessRate];
/// The values that operators also set with `set table`, for example to ban a client.
const GENERAL_PURPOSE: &[Data] = &[Data::Gpc, Data::Gpc0, Data::Gpc1, Data::Gpt, Data::Gpt0, Data::ServerId];
/// The rates that tracking alone does not raise.
const EXPLICIT_RATES: &[Data] = &[Data::GpcRate, Data::Gpc0Rate, Data::Gpc1Rate];

/// Whether a counter that a request reads can grow.
enum Growth {
    Possible,
    /// Only other requests can raise the counter, through one of these lines. The list is empty if the table is instead
    /// filled by peers or by another table's `write-to`.
    ByOtherTraffic(Vec<Place>),
    /// Nothing can raise the counter, for this reason.
    Impossible(&'static str),
}

/// An amount that is added to a counter before a request starts.
pub(crate) struct Preset {
    /// The fetch or converter whose value the user has supplied.
    name: String,
    place: Place,
    counter: Counter,
    assumed: i64,
    amount: i64,
    /// The rules through which other requests raise the counter. `None` if this request raises it itself.
    other_writers: Option<Vec<Place>>,
}

/// A counter that cannot reach its assumed value, because its only `track-sc` rule stops matching at a lower one.
pub(crate) struct StalledCounter {
    pub(crate) name: String,
    pub(crate) tracker: Place,
    assumed: i64,
}

impl Preset {
    pub(crate) fn has_same_counter(&self, other: &Self) -> bool {
        self.counter.table.spec.name == other.counter.table.spec.name
            && self.counter.key == other.counter.key
            && self.counter.data == other.counter.data
            && self.counter.index == other.counter.index
    }

    /// Adds the amount to the stick table entry. If only other traffic could have done that, records this assumption.
    pub(crate) fn apply(&self) {
        if let Some(rules) = &self.other_writers {
            let text = format!("other traffic has raised {}; this request does not count", self.name);
            report_assumption(None, &self.place, text);
            RUN_CONTEXT
                .with_borrow_mut(|context| context.counted_by.insert(self.name.clone(), rules.clone()));
        }
        let Counter { table, key, data, index, .. } = &self.counter;
        if self.amount != 0
            && let Some(entry) = key.as_ref().and_then(|key| table.enter(key))
        {
            let value = table.read(&entry, *data, *index).unwrap_or(0);
            table.set(&entry, *data, *index, value.saturating_add_signed(self.amount));
        }
    }
}

/// Returns and forgets the counter that the latest fetch or converter has read.
pub(crate) fn take_last_counter(exchange: &Exchange) -> Option<Counter> {
    exchange.recorder.as_ref()?.lock().counter.take()
}

/// Records that the call `name`, which has read `actual` from `counter`, is to read `assumed` in the next run.
pub(crate) fn record_preset(
    name: &str,
    place: &Place,
    counter: Counter,
    assumed: &str,
    actual: Option<&Sample<'_>>,
) {
    let assumed = match assumed {
        "" | "false" => 0,
        "true" => 1,
        text => match text.parse::<i64>() {
            Ok(number) => number,
            Err(_) => {
                reject_value(name, text);
                return;
            }
        },
    };
    let actual = actual.and_then(Sample::to_int).unwrap_or(0);
    let amount = assumed.saturating_sub(actual).saturating_mul(counter.unit);
    let preset =
        Preset { name: name.into(), place: place.clone(), counter, assumed, amount, other_writers: None };
    RUN_CONTEXT.with_borrow_mut(|context| context.presets.push(preset));
}

/// Returns whether `line` is a `track-sc` rule for `table`.
fn tracks_in(line: &RuleLine<'_>, table: &Table) -> bool {
    let name = match line.args.iter().find_map(|arg| arg.keyed("table")) {
        Some(ActionArg::Str(name)) => name.display(),
        _ => &line.proxy.name,
    };
    line.subject == "track-sc" && name == table.spec.name
}

/// Returns whether the key of a `track-sc` rule is new for every request or connection.
fn has_unique_key(line: &RuleLine<'_>) -> bool {
    line.expressions
        .iter()
        .any(|key| matches!(key.fetch.name, "uuid" | "src_port" | "fc_src_port") && key.converters.is_empty())
}

/// Returns whether the request has run the action at `place`, or a fetch there that increases a counter.
fn has_run(result: &Explanation, place: &Place) -> bool {
    let name = place.to_string();
    let calls = result.assumptions.iter().filter(|assumption| assumption.place == name);
    let has_fetched = calls.filter_map(|call| call.name.as_deref()).any(|call| call.contains("inc_gpc"));
    has_fetched || result.matches().any(|step| step.place == *place)
}

impl Subject {
    /// Lists the lines that increase a general purpose counter.
    fn gpc_increment_lines(&self) -> Vec<Place> {
        let is_increment =
            |word: &String| ["inc-gpc", "inc_gpc", "add-gpc"].iter().any(|name| word.contains(*name));
        let lines = self.statements.iter().filter(|line| line.words.iter().any(is_increment));
        lines.map(|line| line.place.clone()).collect()
    }

    /// Lists the lines that have tracked the request of `result`, or increased a counter for it.
    pub(crate) fn counting_lines(&self, result: &Explanation) -> Vec<Place> {
        // This request assumes a counter that only other traffic raises. Its lines prove nothing, because they may
        // count only once the counter is already high, and so could never raise it from zero.
        if result.hops().any(|hop| hop.counted_by.values().any(|lines| !lines.is_empty())) {
            return Vec::new();
        }

        let mut lines = self.gpc_increment_lines();
        lines.retain(|place| has_run(result, place));
        lines.extend(result.hops().flat_map(|hop| hop.tracked.keys().cloned()));
        lines
    }

    /// Returns the requested presets that real traffic can bring about, and records why the others have no effect.
    /// The stick tables must still be as the request has left them.
    pub(crate) fn possible_presets(&self, result: &Explanation) -> Vec<Preset> {
        let mut possible = Vec::new();
        for preset in RUN_CONTEXT.with_borrow_mut(|context| std::mem::take(&mut context.presets)) {
            match self.growth(&preset.counter, result) {
                Growth::Possible => possible.push(preset),
                Growth::ByOtherTraffic(rules) => {
                    possible.push(Preset { other_writers: Some(rules), ..preset })
                }
                Growth::Impossible(reason) => note_ineffective(&preset.name, &preset.place, reason),
            }
        }
        possible
    }

    /// Returns the counter of `preset` if, with the preset in place, its only `track-sc` rule no longer tracks the
    /// request.
    pub(crate) fn stalled_counter(&self, preset: &Preset, result: &Explanation) -> Option<StalledCounter> {
        let Counter { table, data, .. } = &preset.counter;
        let counts_by_one = PER_REQUEST.contains(data) || matches!(data, Data::ConnCnt | Data::ConnRate);
        if !counts_by_one || preset.other_writers.is_some() {
            return None;
        }

        let mut trackers = rule_lines(&self.config);
        trackers.retain(|line| tracks_in(line, table));
        let [tracker] = trackers.as_slice() else { return None };
        if result.tracked.contains_key(tracker.place) {
            return None;
        }
        Some(StalledCounter {
            name: preset.name.clone(),
            tracker: tracker.place.clone(),
            assumed: preset.assumed,
        })
    }

    /// Returns `request` with the highest value that repeating it can give `counter`. Finds that value by bisection.
    pub(crate) fn with_highest_reachable_value(
        &self,
        request: &Request,
        counter: &StalledCounter,
    ) -> Option<Request> {
        let with_value = |value: i64| {
            let mut other = request.clone();
            other.assume.insert(counter.name.clone(), value.to_string());
            other
        };
        let is_tracked = |value: i64| {
            let result = self.run(&with_value(value), Detail::Matches);
            result.is_ok_and(|result| result.hops().any(|hop| hop.tracked.contains_key(&counter.tracker)))
        };
        if !is_tracked(0) {
            return None;
        }

        let mut low = 0;
        let mut high = counter.assumed;
        while high - low > 1 {
            let middle = low + (high - low) / 2;
            if is_tracked(middle) {
                low = middle;
            } else {
                high = middle;
            }
        }
        Some(with_value(high))
    }

    /// Determines whether real traffic can raise `counter`, from the stick tables as the request of `result` left them.
    fn growth(&self, counter: &Counter, result: &Explanation) -> Growth {
        let Counter { table, key, data, index, .. } = counter;
        if table.layout.cell(*data, *index).is_none() {
            return Growth::Impossible("its table does not store that value");
        }
        let Some(key) = key else { return Growth::Impossible("the key does not fit the type of its table") };
        if GENERAL_PURPOSE.contains(data) {
            return Growth::Possible;
        }

        let mut trackers = rule_lines(&self.config);
        trackers.retain(|line| tracks_in(line, table));
        if !trackers.is_empty() && trackers.iter().all(has_unique_key) {
            return Growth::Impossible("every request or connection has its own key");
        }

        let needs_nonzero_value = PER_REQUEST.contains(data) || EXPLICIT_RATES.contains(data);
        let reason = match table.find(key).and_then(|entry| table.read(&entry, *data, *index)) {
            Some(value) if value > 0 || !needs_nonzero_value => return Growth::Possible,
            Some(_) if EXPLICIT_RATES.contains(data) => "no rule increases it",
            Some(_) => "the rule that tracks its entry does not count that event",
            None => "no rule tracks that key in its table",
        };
        self.other_writers(table, *data, result).map_or(Growth::Impossible(reason), Growth::ByOtherTraffic)
    }

    /// Lists the rules through which other requests could raise `data` in `table`: those that this request has not
    /// matched. The list is empty if peers or `write-to` fill the table. Returns `None` if nothing can raise the value.
    fn other_writers(&self, table: &Table, data: Data, result: &Explanation) -> Option<Vec<Place>> {
        let mut rules = rule_lines(&self.config);
        rules.retain(|line| tracks_in(line, table));
        let mut tables = self.plan.tables.all().iter();
        let is_write_to_target = tables.any(|other| other.spec.write_to.as_ref() == Some(&table.spec.name));
        // A table in a `peers` section is named `SECTION/TABLE`.
        let has_peers = table.spec.peers.is_some() || table.spec.name.contains('/');
        if is_write_to_target || has_peers && rules.is_empty() {
            return Some(Vec::new());
        }

        if EXPLICIT_RATES.contains(&data) && !rules.is_empty() {
            let mut lines = self.gpc_increment_lines();
            lines.retain(|place| result.matches().all(|step| step.place != *place));
            return if lines.is_empty() { None } else { Some(lines) };
        }
        if matches!(data, Data::SessCnt | Data::SessRate) {
            rules.retain(|line| matches!(line.keyword, "tcp-request connection" | "tcp-request session"));
        }
        rules.retain(|line| result.matches().all(|step| step.place != *line.place));
        if rules.is_empty() { None } else { Some(rules.iter().map(|line| line.place.clone()).collect()) }
    }
}

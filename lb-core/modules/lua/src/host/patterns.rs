//! The Rust functions behind the Lua API for regular expressions, maps and pattern lists.

use super::memory::{Charge, regex_size};
use super::{Args, Environment, Immediate, Outcome};
use crate::run::Frame;
use crate::value::Datum;
use arc_swap::ArcSwap;
use haproxy_cfg_parser::model::{self, Arg};
use haproxy_cfg_parser::raw;
use lb_proxy::base::pattern::{MapView, MatchError, Pattern, Reference, Versions};
use lb_proxy::base::sample::{Place, Sample, Type};
use lb_proxy::model::plan::Context;
use lb_proxy::model::sample::{converter, fetch};
use lb_proxy::model::written;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;

const MATCHERS: [&str; 9] = ["int", "ip", "str", "beg", "sub", "dir", "dom", "end", "reg"];

/// Number of entries that `pairs` copies from a list at a time, which bounds how long it holds the list's lock.
const PAGE_SIZE: usize = 256;

struct Regex {
    pattern: Pattern,
    _charge: Charge,
}

/// A map as `Map.new` returns it.
pub(crate) struct MapHandle {
    pub(crate) view: ArcSwap<MapView>,
    input: Type,
    file: String,
    matcher: &'static str,
    /// The `lua-load` line.
    place: model::Place,
}

impl MapHandle {
    pub(crate) fn load(file: &str, matcher: &str, context: &mut Context<'_>) -> Result<Arc<Self>, String> {
        let matcher = MATCHERS
            .into_iter()
            .find(|known| *known == matcher)
            .ok_or("'new' doesn't support this match mode.")?;
        // The converter reads the file and registers it, so that the runtime API can edit it.
        let row = converter::row(&format!("map_{matcher}")).ok_or("unknown match mode")?;
        (row.build)(&fetch::Args { list: &[Arg::Str(file.into())], place: Place::Configuration }, context)?;

        let reference =
            context.references.find(file).ok_or_else(|| format!("cannot load the map '{file}'"))?;
        let view = ArcSwap::new(MapView::new(&reference, matcher, Type::Str)?);
        Ok(Arc::new(Self {
            view,
            input: row.input,
            file: file.to_owned(),
            matcher,
            place: context.here.clone(),
        }))
    }

    /// Loads the same file for the plan that `context` compiles.
    pub(crate) fn load_again(&self, context: &mut Context<'_>) -> Result<Arc<MapView>, String> {
        context.here = self.place.clone();
        Ok(Self::load(&self.file, self.matcher, context)?.view.load_full())
    }
}

/// The maps of one interpreter. Scripts refer to them by index, because borrowing a userdata costs more than a lookup.
/// Only start-up code can add one.
#[derive(Default)]
pub(crate) struct Maps(Mutex<Vec<Arc<MapHandle>>>);

impl Maps {
    /// Adds `map`, and returns its index.
    pub(crate) fn add(&self, map: Arc<MapHandle>) -> usize {
        let mut maps = self.0.lock();
        maps.push(map);
        maps.len() - 1
    }
}

/// Fails the request for which the script runs, and returns the Lua error. That alone would only skip the script.
pub(super) fn fail_request(frame: &Frame<'_>, error: MatchError) -> String {
    if let Some(exchange) = frame.inputs.exchange() {
        exchange.record_failure(None, error);
    }
    error.to_string()
}

pub(super) const IMMEDIATE: &[Immediate] = &[
    ("new_regex", |environment, _, args| {
        let text = args.word(0)?;
        match Pattern::new(&text, !args.flag(1)) {
            Ok(pattern) => {
                Ok(Datum::object(Regex { pattern, _charge: environment.memory.charge(regex_size(&text)) }))
            }
            Err(message) => Ok(Datum::from(message)),
        }
    }),
    ("regex_match", |_, frame, args| {
        let regex = args.object::<Regex>(0)?;
        let text = args.bytes(1)?;
        let groups = regex.pattern.captures(&text).map_err(|error| fail_request(frame, error))?;
        let Some(groups) = groups else { return Ok(Datum::Nil) };
        let mut groups: Vec<_> = (0..groups.count()).map(|number| groups.get(number, &text)).collect();
        // As in HAProxy, optional groups at the end are absent unless they matched.
        while groups.last() == Some(&None) {
            groups.pop();
        }
        Ok(Datum::list(groups.into_iter().map(|group| group.unwrap_or_default().into())))
    }),
    ("map_lookup", |environment, frame, args| {
        record_read(environment, frame);
        let index = args.int::<usize>(0)?;
        let maps = environment.maps.0.lock();
        let map = maps.get(index).ok_or("unknown map")?;
        let view = map.view.load();
        // A missing key must not be looked up as 0.
        if args.is_nil(1) {
            return Ok(Datum::Nil);
        }
        let Some(key) = args.scalar(1).into_sample().cast(map.input) else { return Ok(Datum::Nil) };
        let value = view.value(&key).map_err(|error| fail_request(frame, error))?;
        Ok(value.map(|value| Datum::Bytes(Sample::into_bytes(value).into_owned())).into())
    }),
    // Returns whether the list is a map, or `nil` if it does not exist.
    ("is_map", |environment, _, args| {
        let list = environment.shared.bindings.load().references.find(&args.word(0)?);
        Ok(list.map(|list| list.is_map()).into())
    }),
    ("observe_list", |environment, _, args| {
        environment.events.observe_list(&args.word(0)?, &*list(environment, args)?);
        Ok(Datum::Nil)
    }),
    ("find_entry", find_entry),
    ("list_entries", list_entries),
    ("edit_list", edit),
];

/// Makes the scripts restart when lists change if they are still loading, because they may keep what they have read.
fn record_read(environment: &Environment, frame: &Frame<'_>) {
    if frame.inputs.exchange().is_none() && !environment.shared.control.lock().is_loaded {
        environment.shared.dependencies.require_restart();
    }
}

fn list(environment: &Environment, args: &Args) -> Result<Arc<Reference>, String> {
    let name = args.word(0)?;
    environment
        .shared
        .bindings
        .load()
        .references
        .find(&name)
        .ok_or_else(|| format!("unknown pattern list '{name}'"))
}

/// Returns the version that a script reads: the one that it has `prepared`, unless a commit has superseded that.
fn visible_version(versions: &Versions, prepared: Option<u32>) -> u32 {
    prepared.unwrap_or(0).max(versions.current())
}

/// Takes a list, a version and a key. Returns the first value of the key, `true` if it has none, or `nil`.
fn find_entry(environment: &Environment, frame: &mut Frame<'_>, args: &Args) -> Outcome {
    record_read(environment, frame);
    let list = list(environment, args)?;
    let prepared = args.optional(1, Args::int::<u32>)?;
    let key = args.word(2)?;

    let versions = list.versions();
    let Some(entry) = versions.first_in(visible_version(&versions, prepared), &key) else {
        return Ok(Datum::Nil);
    };
    Ok(entry.value.as_deref().map_or(Datum::Bool(true), Datum::from))
}

/// Takes a list, a version and an entry ID. Returns a page of `keys` and `values` from that ID on, and the ID at which
/// the `next` page starts.
fn list_entries(environment: &Environment, frame: &mut Frame<'_>, args: &Args) -> Outcome {
    record_read(environment, frame);
    let list = list(environment, args)?;
    let prepared = args.optional(1, Args::int::<u32>)?;
    let mut next = args.int::<u64>(2)?;

    let mut keys = Vec::new();
    let mut values = Vec::new();
    let versions = list.versions();
    for entry in versions.starting_at(visible_version(&versions, prepared), next).take(PAGE_SIZE) {
        keys.push(Datum::from(&*entry.key));
        values.push(Datum::from(entry.value.as_deref()));
        next = entry.id + 1;
    }
    Ok(Datum::record([
        ("keys", Datum::list(keys)),
        ("values", Datum::list(values)),
        ("next", Datum::int(next)),
    ]))
}

/// Takes a list, an operation, a version and a list of keys and values. Returns a message if it fails.
fn edit(environment: &Environment, frame: &mut Frame<'_>, args: &Args) -> Outcome {
    // Reloading the list's file would undo an edit by start-up code or a task, so the scripts must then restart.
    if frame.inputs.exchange().is_none() {
        environment.shared.dependencies.require_restart();
    }

    let list = list(environment, args)?;
    let operation = args.word(1)?;
    let version = args.optional(2, Args::int::<u32>)?;
    let text = |bytes: &[u8]| raw::text(bytes).into_owned();
    let entry = |(key, value): &(Vec<u8>, Vec<u8>)| (text(key), list.is_map().then(|| text(value)));
    let entries: Vec<(String, Option<String>)> =
        args.optional(3, Args::pairs)?.unwrap_or_default().iter().map(entry).collect();

    if operation != "delete" {
        for (key, value) in &entries {
            if let Err(message) = list.check(key, value.as_deref()) {
                return Ok(Datum::from(message));
            }
        }
    }

    let kind = if list.is_map() { "map" } else { "acl" };
    // Without a `version`, an operation edits the live list. Otherwise it edits a version that `prepare` has created
    // and `commit` will activate. `put` replaces or adds an entry, and `add_new` skips existing keys.
    let cause = frame.call.cause;
    let is_whole = matches!(operation.as_str(), "clear" | "commit");
    let keys = (!is_whole).then_some(&entries[..]);
    let before = cause.is_shared().then(|| live_entries(&list.versions(), keys));
    let edited: Outcome = list.change(|versions| {
        for (key, value) in &entries {
            let new = value.as_deref().unwrap_or_default();
            match (operation.as_str(), version) {
                ("delete", None) => versions.delete(key)?,
                ("delete", Some(version)) => versions.edit_prepared(version, key, None)?,
                ("set", None) => versions.set(key, new)?,
                ("set", Some(version)) => versions.edit_prepared(version, key, Some(new))?,
                ("put", None) if versions.has(key) => versions.set(key, new)?,
                ("put", Some(prepared)) => {
                    let is_replaced = versions.edit_prepared(prepared, key, Some(new)).is_ok();
                    if !is_replaced {
                        versions.add(version, key, value.as_deref(), kind)?;
                    }
                }
                ("add_new", _) if versions.has(key) => {}
                _ => versions.add(version, key, value.as_deref(), kind)?,
            }
        }

        match operation.as_str() {
            "clear" => versions.clear(version),
            "commit" => versions.commit(version.ok_or("Nothing to do")?)?,
            "prepare" => {
                let next = versions.next().wrapping_add(1);
                versions.prepare(next);
                return Ok(Datum::int(next));
            }
            _ => {}
        }
        Ok(true.into())
    });

    if let Some(before) = before {
        let after = live_entries(&list.versions(), keys);
        for key in before.keys().chain(after.keys()).filter(|key| before.get(*key) != after.get(*key)) {
            let is_created = !before.contains_key(key);
            written::mark_entry(cause, is_created, &list, key);
        }
    }
    Ok(edited.unwrap_or_else(Datum::from))
}

/// Returns the entries of the current version that have the keys of `selected`, or all of them for `None`.
fn live_entries(
    versions: &Versions,
    selected: Option<&[(String, Option<String>)]>,
) -> HashMap<Arc<str>, Option<Arc<str>>> {
    let entries: Vec<_> = match selected {
        Some(selected) => selected.iter().filter_map(|(key, _)| versions.first_with_key(key)).collect(),
        None => versions.entries().collect(),
    };
    entries.into_iter().map(|entry| (Arc::clone(&entry.key), entry.value.clone())).collect()
}

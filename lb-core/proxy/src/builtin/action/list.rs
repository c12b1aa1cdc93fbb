//! Actions that modify pattern lists: `set-map`, `del-map`, `add-acl` and `del-acl` (HAProxy manual
//! 4.3).

use super::{HTTP, REQUEST_RESPONSE};
use crate::base::pattern::{Reference, References};
use crate::model::exchange::Exchange;
use crate::model::log::Format;
use crate::model::rule::Verdict;
use crate::model::rule::action::{ActionBuilder, ActionSpec, BuildResult, Error, act, action};
use crate::model::written::{self, Cause};
use haproxy_cfg_parser::raw;
use std::sync::{Arc, OnceLock};

pub(super) const ROWS: &[ActionSpec] = &[
    action("set-map", HTTP, |build| change(build, set)),
    action("del-map", HTTP, |build| change(build, delete)),
    action("add-acl", REQUEST_RESPONSE, |build| change(build, add)),
    action("del-acl", HTTP, |build| change(build, delete)),
];

/// The map or ACL file that a rule modifies. It is looked up on first use, because the expression that
/// loads the file may be compiled after the rule.
struct LazyList {
    name: String,
    all: Arc<References>,
    found: OnceLock<Option<Arc<Reference>>>,
}

impl LazyList {
    fn get(&self) -> Option<&Arc<Reference>> {
        self.found.get_or_init(|| self.all.find(&self.name)).as_ref()
    }
}

type Change = fn(&Arc<Reference>, &str, Option<&str>);

fn change(build: &mut ActionBuilder<'_, '_>, change: Change) -> BuildResult {
    let list = LazyList {
        name: raw::text(build.bytes(0)?).into_owned(),
        all: Arc::clone(&build.context.references),
        found: OnceLock::new(),
    };
    let value: Result<Option<Format>, Error> =
        if build.args.len() > 2 { build.plain_format(2).map(Some) } else { Ok(None) };
    let data = (list, build.plain_format(1)?, value?, change);
    act(
        data,
        |(list, key, value, change): &(LazyList, Format, Option<Format>, Change), exchange: &mut Exchange| {
            let key = key.text(exchange);
            let value = value.as_ref().map(|value| value.text(exchange));
            // Skip the action if no expression uses this map or ACL file, since changing it would have no
            // effect.
            if let Some(list) = list.get() {
                if let Some(recorder) = &exchange.recorder
                    && recorder.is_rehearsal
                {
                    recorder.save_list(list);
                }
                change(list, &raw::text(&key), value.as_deref().map(raw::text).as_deref());
            }
            Verdict::Continue
        },
    )
}

/// Inserts or updates a key. Ignores a key or value that is invalid for the list.
fn set(list: &Arc<Reference>, key: &str, value: Option<&str>) {
    if list.check(key, value).is_err() {
        return;
    }
    // The edit cannot fail, because it tests for the key under the list's lock.
    let is_created = list.change(|versions| {
        if versions.has(key) {
            versions.set(key, value.unwrap_or_default()).map(|()| false)
        } else {
            versions.add(None, key, value, "map").map(|()| true)
        }
    });
    written::mark_entry(Cause::Client, is_created == Ok(true), list, key);
}

fn add(list: &Arc<Reference>, key: &str, _: Option<&str>) {
    if !list.versions().has(key) && list.check(key, None).is_ok() {
        // Adding to the current version cannot fail.
        let _ = list.change(|versions| versions.add(None, key, None, "acl"));
        written::mark_entry(Cause::Client, true, list, key);
    }
}

fn delete(list: &Arc<Reference>, key: &str, _: Option<&str>) {
    if list.versions().has(key) {
        // This fails only if another thread has just deleted the key.
        let _ = list.change(|versions| versions.delete(key));
        written::mark_entry(Cause::Client, false, list, key);
    }
}

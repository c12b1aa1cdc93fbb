//! Applies the new entries of a list from `lb cluster store` early, while that store waits for a push's trial to end.
//!
//! Only one version can be on trial, but banning an address is urgent. The entries are therefore added as runtime
//! commands. Those apply on top of any version, so they survive the trial whatever its verdict. The store replaces
//! them once it writes the same keys to the file.

use crate::Files;
use crate::disk::tree::Tree;
use crate::register::author;
use haproxy_cfg_parser::raw::list::{decode, entries, key_and_value};
use lb_engine::admin::audit::Origin;
use lb_engine::admin::{Actor, Role, execute_on};
use lb_proxy::base::pattern::Reference;
use lb_proxy::change::deploy::{self, Deployment, Selection};
use lb_proxy::change::{Authority, Change, PatternEdit, Requester};
use std::collections::HashSet;

/// Maximum number of new entries per list. A larger change is a bulk import, which is not urgent and would burden the
/// Raft log.
const MAX_ENTRIES: usize = 100;

/// A key, with its value in a map.
type Entry = (String, Option<String>);

/// Adds the entries of `change` that the running lists lack, as runtime commands. Returns whether there were any.
/// `on_trial` has the files of the version on trial. Their entries are skipped, because as commands they would survive
/// a rollback of that version.
pub(crate) async fn add_entries(
    files: &Files,
    authority: &dyn Authority,
    change: &Deployment,
    on_trial: &deploy::Files,
) -> bool {
    let Some(active_plan) = files.0.active_plan.get() else { return false };
    let Ok(config_location) = files.fetch(Selection::None).await else { return false };
    let tree = Tree::new(&config_location.path);
    let by = Requester { socket: "lb cluster store".to_owned(), peer: author(change) };
    let plan = active_plan.plan();

    let mut has_added = false;
    for list in plan.references.iter() {
        let Some(path) = list.file.as_deref().and_then(|file| plan.inputs.path(file)) else { continue };
        let Some(name) = tree.any_name_of(&config_location.working_directory.join(path)) else { continue };
        let Some(Some(stored)) = change.files.get(&name) else { continue };
        let pushed = on_trial.get(&name).and_then(Option::as_deref).unwrap_or_default();
        let Some(entries) = new_entries(list, pushed, stored) else { continue };

        let edit = PatternEdit::Add { version: None, entries };
        let command = Change::Patterns { list: list.stored_name(), edit };
        let kind = if list.is_map() { "map" } else { "acl" };
        let words = ["add".to_owned(), kind.to_owned(), list.name()];
        let origin = Origin::Command { words: &words, name_length: 2 };
        // The caller was allowed to run `lb cluster store`, so it has these rights.
        let actor = Actor { by: &by, origin, role: Role::Admin, is_local: false };
        // After a failure, the entries take effect with the store.
        let result = execute_on(active_plan, authority, &actor, vec![command]).await;
        has_added |= result.is_ok();
    }
    has_added
}

/// Returns the entries of the file content `stored` whose keys are new: they are not in the content `pushed`, in the
/// loaded file, or in the live list. Returns `None` if there are none or too many, or if one is invalid.
fn new_entries(list: &Reference, pushed: &[u8], stored: &[u8]) -> Option<Vec<Entry>> {
    let mut known: HashSet<String> = parse(list, pushed)?.into_iter().map(|(key, _)| key).collect();
    known.extend(list.loaded().iter().map(|(key, _)| key.to_string()));
    let mut added = parse(list, stored)?;
    added.retain(|(key, _)| !known.contains(key));
    if added.len() > MAX_ENTRIES {
        return None;
    }

    added.retain(|(key, _)| !list.versions().has(key));
    let is_valid = added.iter().all(|(key, value)| list.check(key, value.as_deref()).is_ok());
    (is_valid && !added.is_empty()).then_some(added)
}

fn parse(list: &Reference, file: &[u8]) -> Option<Vec<Entry>> {
    let text = decode(file).ok()?;
    let entry = |(_, line): (usize, &str)| {
        if !list.is_map() {
            return (line.to_owned(), None);
        }
        let (key, value) = key_and_value(line);
        (key.to_owned(), Some(value.to_owned()))
    };
    Some(entries(&text).map(entry).collect())
}

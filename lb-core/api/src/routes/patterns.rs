//! API routes that read and edit the maps and ACL pattern lists of the running configuration.
//!
//! Both are *lists* of entries, held in a `Reference`. A map entry has a key and a value. An ACL entry has only a
//! pattern, which lb stores as the key, but which the Data Plane API calls `value`.

mod sync;

use super::configuration::await_map_sync;
use crate::access::Role::Operator;
use crate::call::{Call, text};
use crate::message::{Error, Result, empty, list, reply};
use crate::record::{Line, Word, fields, record, schema};
use crate::route::{Route, change, read};
use crate::shape::Fields;
use crate::state::ApiState;
use Kind::{Acl, Map as MapFile};
use lb_engine::admin::AdminError;
use lb_proxy::base::pattern::{Entry, Reference};
use lb_wire::change::{Change, PatternEdit};
use serde_json::{Value, json};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use tokio::sync::OwnedMutexGuard;

record! {
    struct Description {
        id: String,
        description: String,
        file: Option<String>,
        storage_name: Option<String>,
    }
}

schema! {
    struct AclEntry {
        id: Option<String>,
        value: Line,
    }

    struct MapEntry {
        id: Option<String>,
        key: Word,
        value: Line,
    }

    struct MapValue {
        id | key: Option<String>,
        value: Line,
    }
}

const SYNC: Fields = fields! { force_sync: Option<bool> };
/// Entries that are copied while a list is locked.
const BATCH: usize = 256;

pub(super) const ROUTES: &[Route] = &[
    read("GET runtime/acls", "List the ACLs", |call| Box::pin(list_all(call, Acl)))
        .replies::<Vec<Description>>(),
    read("GET runtime/acls/{id}", "Show an ACL", |call| Box::pin(show_list(call, Acl)))
        .replies::<Description>(),
    read("GET runtime/acls/{parent_name}/entries", "List an ACL's entries", |call| {
        Box::pin(entries(call, Acl))
    })
    .role(Operator)
    .replies::<Vec<AclEntry>>(),
    change("POST runtime/acls/{parent_name}/entries", &[201], "Add an entry", |call| {
        Box::pin(add(call, Acl))
    })
    .on_coordinator()
    .role(Operator)
    .takes::<AclEntry>()
    .replies::<AclEntry>(),
    change("PUT runtime/acls/{parent_name}/entries", &[201], "Replace all entries at once", |call| {
        Box::pin(replace_acl(call))
    })
    .role(Operator)
    .takes::<Vec<AclEntry>>()
    .replies::<Vec<AclEntry>>(),
    read("GET runtime/acls/{parent_name}/entries/{id}", "Show an entry", |call| Box::pin(entry(call, Acl)))
        .role(Operator)
        .replies::<AclEntry>(),
    change("DELETE runtime/acls/{parent_name}/entries/{id}", &[204], "Delete an entry", |call| {
        Box::pin(delete(call, Acl))
    })
    .role(Operator),
    read("GET runtime/maps", "List the maps", |call| Box::pin(list_all(call, MapFile)))
        .replies::<Vec<Description>>(),
    read("GET runtime/maps/{name}", "Show a map", |call| Box::pin(show_list(call, MapFile)))
        .replies::<Description>(),
    change("PUT runtime/maps/{name}", &[201], "Add several entries", |call| Box::pin(extend_map(call)))
        .role(Operator)
        .query(SYNC)
        .takes::<Vec<MapEntry>>()
        .replies::<Vec<MapEntry>>(),
    change("DELETE runtime/maps/{name}", &[204], "Delete all entries", |call| Box::pin(clear_map(call)))
        .role(Operator)
        .query(fields! { force_sync | forceDelete: Option<bool> }),
    read("GET runtime/maps/{parent_name}/entries", "List a map's entries", |call| {
        Box::pin(entries(call, MapFile))
    })
    .role(Operator)
    .replies::<Vec<MapEntry>>(),
    change("POST runtime/maps/{parent_name}/entries", &[201], "Add an entry", |call| {
        Box::pin(add(call, MapFile))
    })
    .on_coordinator()
    .role(Operator)
    .query(SYNC)
    .takes::<MapEntry>()
    .replies::<MapEntry>(),
    read("GET runtime/maps/{parent_name}/entries/{id}", "Show an entry", |call| {
        Box::pin(entry(call, MapFile))
    })
    .role(Operator)
    .replies::<MapEntry>(),
    change("PUT runtime/maps/{parent_name}/entries/{id}", &[200], "Set an entry's value", |call| {
        Box::pin(set(call))
    })
    .role(Operator)
    .query(SYNC)
    .takes::<MapValue>()
    .replies::<MapEntry>(),
    change("DELETE runtime/maps/{parent_name}/entries/{id}", &[204], "Delete an entry", |call| {
        Box::pin(delete(call, MapFile))
    })
    .role(Operator)
    .query(SYNC),
];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Acl,
    Map,
}

impl Kind {
    fn word(self) -> &'static str {
        if self == Acl { "acl" } else { "map" }
    }

    fn includes(self, list: &Reference) -> bool {
        if self == Acl { list.is_acl() } else { list.is_map() }
    }

    fn lists(self, call: &Call) -> Vec<Arc<Reference>> {
        call.plan().references.iter().filter(|list| self.includes(list)).cloned().collect()
    }

    /// Finds the list in the path, by its file or its number.
    fn find(self, call: &Call) -> Result<Arc<Reference>> {
        let plan = call.plan();
        let name = call.name(0);
        let from_file = |file: &str| plan.list_named(file).filter(|list| self.includes(list)).cloned();
        if let Some(list) = from_file(name) {
            return Ok(list);
        }

        let with_files = plan.lists_with_files().filter(|list| self.includes(list));
        let files: Vec<_> = with_files.map(|list| list.name()).collect();
        let error = match super::resolve(&files, name) {
            Ok(file) => return from_file(&file).ok_or_else(|| Error::missing(self.word(), name)),
            Err(error) => error,
        };

        let Ok(id) = name.trim_start_matches('#').parse::<u32>() else { return Err(error) };
        let is_named = |list: &Reference| list.name() == name || id.to_string() == name;
        plan.lists_with_id(id).find(|list| self.includes(list) && is_named(list)).cloned().ok_or(error)
    }

    /// Like [`Self::find`], but fails unless the user's role may access the list's entries.
    fn find_authorized(self, call: &Call) -> Result<Arc<Reference>> {
        let list = self.find(call)?;
        call.request.user.role.check_list(&call.plan(), &list)?;
        Ok(list)
    }

    fn describe(self, entry: &Entry) -> Value {
        let id = format!("{:#x}", entry.id);
        match self {
            Acl => json!({ "id": id, "value": *entry.key }),
            MapFile => {
                json!({ "id": id, "key": *entry.key, "value": entry.value.as_deref().unwrap_or_default() })
            }
        }
    }

    /// Finds an entry by its key or its ID. Also returns the word that selects it in a command.
    fn entry(self, call: &Call, name: &str) -> Result<(String, Entry)> {
        let list = self.find_authorized(call)?;
        let id = name.strip_prefix("0x").and_then(|digits| u64::from_str_radix(digits, 16).ok());
        let versions = list.versions();
        let by_id = |id| versions.starting_at(versions.current(), id).next().filter(|entry| entry.id == id);
        let entry = versions.first_with_key(name).or_else(|| id.and_then(by_id));
        let entry = entry.cloned().ok_or_else(|| Error::missing("entry", name))?;

        let is_plain_key = *entry.key == *name && !name.starts_with('#');
        let selector = if is_plain_key { name.into() } else { format!("#{:#x}", entry.id) };
        Ok((selector, entry))
    }

    /// Edits the list. With `force_sync`, also writes the resulting entries to the list's file.
    async fn edit(self, call: &Call, edit: PatternEdit) -> Result<()> {
        await_map_sync(call).await?;
        let list = self.find_authorized(call)?;
        if call.flag("force_sync") {
            return sync::edit_and_save(call, edit).await;
        }
        Ok(call.execute(vec![pattern_change(&list, edit)]).await?)
    }
}

fn pattern_change(list: &Reference, edit: PatternEdit) -> Change {
    Change::Patterns { list: list.stored_name(), edit }
}

/// Iterates over the entries. Copies them in batches, so that a long list is never locked for long.
fn current_entries(list: &Arc<Reference>) -> Box<dyn Iterator<Item = Entry> + Send> {
    let version = list.versions().current();
    let list = Arc::clone(list);
    let mut next = 0;
    Box::new(
        std::iter::from_fn(move || {
            let batch: Vec<Entry> = list.versions().starting_at(version, next).take(BATCH).cloned().collect();
            next = batch.last()?.id + 1;
            Some(batch)
        })
        .flatten(),
    )
}

fn describe(list: &Reference) -> Description {
    let storage_name = list.file.as_deref().map(|file| super::base_name(file).to_owned());
    Description {
        id: list.id().to_string(),
        description: list.describe(),
        file: list.file.clone(),
        storage_name,
    }
}

async fn list_all(call: &Call, kind: Kind) -> Result {
    reply(Vec::from_iter(kind.lists(call).iter().map(|list| describe(list))))
}

async fn show_list(call: &Call, kind: Kind) -> Result {
    reply(describe(&*kind.find(call)?))
}

async fn entries(call: &Call, kind: Kind) -> Result {
    let all: Box<dyn Iterator<Item = Value> + Send> =
        Box::new(current_entries(&kind.find_authorized(call)?).map(move |entry| kind.describe(&entry)));
    list(all).await
}

async fn entry(call: &Call, kind: Kind) -> Result {
    Ok(kind.describe(&kind.entry(call, call.name(1))?.1).into())
}

/// Refuses an empty pattern, which as a prefix or substring would match every request.
fn check_pattern(pattern: &str) -> Result<()> {
    if pattern.trim().is_empty() { Err(Error::invalid("The pattern is empty.")) } else { Ok(()) }
}

/// Serialises concurrent additions of `key`, so that all but the first fail as duplicates.
async fn lock_key(call: &Call, key: &str) -> OwnedMutexGuard<()> {
    let state = ApiState::of(&call.context);
    let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(key);
    Arc::clone(&state.key_locks[hash as usize % state.key_locks.len()]).lock_owned().await
}

async fn add(call: &Call, kind: Kind) -> Result {
    let (key, value) = match kind {
        Acl => (text(&call.json, "value"), None),
        MapFile => (text(&call.json, "key"), Some(text(&call.json, "value").to_owned())),
    };
    check_pattern(key)?;

    let _guard = lock_key(call, key).await;
    call.note_key(key);
    if kind.find_authorized(call)?.versions().has(key) {
        return Err(Error::exists(key));
    }
    kind.edit(call, PatternEdit::Add { version: None, entries: vec![(key.to_owned(), value)] }).await?;

    match kind.entry(call, key) {
        Ok((_, entry)) => Ok(kind.describe(&entry).into()),
        // The entry has been deleted again, or is not visible here yet. The addition has still succeeded.
        Err(_) => Ok(call.json.clone().into()),
    }
}

async fn set(call: &Call) -> Result {
    let (selector, entry) = MapFile.entry(call, call.name(1))?;
    let value = text(&call.json, "value");
    MapFile.find_authorized(call)?.check(&entry.key, Some(value)).map_err(Error::invalid)?;
    MapFile.edit(call, PatternEdit::Set { key: selector, value: value.into() }).await?;
    Ok(MapFile.describe(&Entry { value: Some(value.into()), ..entry }).into())
}

async fn delete(call: &Call, kind: Kind) -> Result {
    kind.edit(call, PatternEdit::Delete { key: kind.entry(call, call.name(1))?.0 }).await?;
    empty()
}

/// Returns the entries in the body, and notes the first keys for the log.
fn body_entries(call: &Call, kind: Kind) -> Result<Vec<(String, Option<String>)>> {
    const MAX_LOGGED: usize = 20;
    let read = |entry: &Value| {
        let key = text(entry, "key");
        let value = text(entry, "value").trim_start();
        match kind {
            Acl => check_pattern(value).map(|()| (value.to_owned(), None)),
            MapFile if value.is_empty() => Err(Error::invalid(format!("Missing value for key '{key}'."))),
            MapFile => Ok((key.to_owned(), Some(value.to_owned()))),
        }
    };
    let entries: Vec<_> = call.json.as_array().into_iter().flatten().map(read).collect::<Result<_>>()?;
    call.note(&format!("{} entries", entries.len()));
    for (key, _) in entries.iter().take(MAX_LOGGED) {
        call.note_key(key);
    }
    Ok(entries)
}

async fn extend_map(call: &Call) -> Result {
    MapFile.edit(call, PatternEdit::Add { version: None, entries: body_entries(call, MapFile)? }).await?;
    Ok(call.json.clone().into())
}

async fn clear_map(call: &Call) -> Result {
    if call.flag("forceDelete") {
        return Err(Error::new(409, "The configuration uses this file, and could not be loaded without it."));
    }
    MapFile.edit(call, PatternEdit::Clear { version: None }).await?;
    empty()
}

async fn replace_acl(call: &Call) -> Result {
    const MAX_ATTEMPTS: usize = 8;
    let list = Acl.find_authorized(call)?;
    let entries = body_entries(call, Acl)?;

    // Fill a new version of the list and commit it. Retry if a concurrent request has taken that version number.
    let mut attempt = 1;
    loop {
        let version = Acl.find(call)?.versions().next() + 1;
        let add = PatternEdit::Add { version: Some(version), entries: entries.clone() };
        let edits = [PatternEdit::Prepare { version }, add, PatternEdit::Commit { version }];
        match call.execute(edits.map(|edit| pattern_change(&list, edit)).into()).await {
            Ok(()) => return Ok(call.json.clone().into()),
            Err(AdminError::VersionTaken) if attempt < MAX_ATTEMPTS => attempt += 1,
            Err(error) => return Err(error.into()),
        }
    }
}

//! The lines of crt-lists, in memory and in storage.

use super::configuration::RELOAD;
use super::storage::{Area, edit};
use crate::access::Role::Admin;
use crate::call::{Call, text};
use crate::message::{Error, Result, empty, list};
use crate::record::{Line, Word, fields, schema};
use crate::route::{Route, Scope, change, read};
use crate::shape::Fields;
use haproxy_cfg_parser::raw;
use lb_tls::CrtListLine;
use lb_wire::change::tls::{Edit, Kind};
use serde_json::{Value, json};

schema! {
    struct CrtList {
        file: String,
    }

    struct Entry {
        file: Word,
        line_number: Option<i64>,
        sni_filter: Option<Vec<Word>>,
        ssl_bind_config: Option<Line>,
    }
}

const NAME: Fields = fields! { name: String };

pub(super) const ROUTES: &[Route] = &[
    read("GET runtime/ssl_crt_lists", "List the crt-lists", |call| Box::pin(loaded_lists(call)))
        .replies::<Vec<CrtList>>(),
    read("GET runtime/ssl_crt_lists/entries", "List a crt-list's lines", |call| Box::pin(entries(call)))
        .query(NAME)
        .replies::<Vec<Entry>>(),
    change("POST runtime/ssl_crt_lists/entries", &[201], "Add a line", |call| Box::pin(add(call)))
        .query(NAME)
        .takes::<Entry>(),
    change("DELETE runtime/ssl_crt_lists/entries", &[204], "Delete a line", |call| Box::pin(delete(call)))
        .query(fields! { name: String, cert_file: Word, line_number: Option<i64> }),
    read("GET storage/ssl_crt_lists/{name}/entries", "List a stored crt-list's lines", |call| {
        Box::pin(stored_entries(call))
    })
    .role(Admin)
    .replies::<Vec<Entry>>(),
    change("POST storage/ssl_crt_lists/{name}/entries", &[201], "Append a line", |call| {
        Box::pin(add_stored(call))
    })
    .scope(Scope::Cluster)
    .query(RELOAD)
    .takes::<Entry>()
    .replies::<Entry>(),
    change("DELETE storage/ssl_crt_lists/{name}/entries", &[204], "Delete a line", |call| {
        Box::pin(delete_stored(call))
    })
    .scope(Scope::Cluster)
    .query(fields! { certificate: Word, line_number: i64, version: Option<i64> }),
];

/// Converts a line to an `Entry` in JSON. Returns `None` if it is invalid or names no certificate.
fn line_to_entry(number: usize, line: &str) -> Option<Value> {
    let CrtListLine { file, options, names } = CrtListLine::split(line).ok()??;
    Some(json!({ "file": file, "line_number": number, "ssl_bind_config": options, "sni_filter": names }))
}

/// Converts an `Entry` in JSON to a line of the form `FILE [OPTIONS] SNI...`.
fn entry_to_line(entry: &Value) -> Result<String> {
    let file = text(entry, "file");
    let options = text(entry, "ssl_bind_config");
    let mut names = String::new();
    if let Some(filters) = entry["sni_filter"].as_array() {
        for filter in filters {
            names.push(' ');
            names.push_str(filter.as_str().unwrap_or_default());
        }
    }

    if [file, options, &names].concat().contains(['[', ']', '#']) {
        return Err(Error::invalid("A line's members cannot contain '[', ']' or '#'."));
    }
    Ok(if options.is_empty() { format!("{file}{names}") } else { format!("{file} [{options}]{names}") })
}

/// Resolves the `name` parameter to the path of a loaded crt-list, and adds that path to the audit record.
fn resolve_list(call: &Call) -> Result<String> {
    let name = super::resolve(&call.plan().store.list_names(), text(&call.query, "name"))?;
    call.note(&name);
    Ok(name)
}

async fn loaded_lists(call: &Call) -> Result {
    Ok(Value::from_iter(call.plan().store.list_names().iter().map(|name| json!({ "file": name }))).into())
}

async fn entries(call: &Call) -> Result {
    let lines = call.plan().store.list_lines(&resolve_list(call)?).unwrap_or_default();
    list(lines.into_iter().filter_map(|(number, line)| line_to_entry(number, &line))).await
}

/// Adds a line in memory, like `add ssl crt-list`.
async fn add(call: &Call) -> Result {
    let name = resolve_list(call)?;
    let mut entry = call.json.clone();
    // Accept only a loaded certificate. The edit would read any other from the disk, regardless of
    // `shared-config restricted`.
    entry["file"] = super::tls::loaded_file(call, Kind::Certificate, text(&call.json, "file"))?.into();
    super::tls::edit(call, Edit::Enlist(name, entry_to_line(&entry)?)).await?;
    empty()
}

/// Deletes a line in memory, like `del ssl crt-list`.
async fn delete(call: &Call) -> Result {
    let name = resolve_list(call)?;
    let file = text(&call.query, "cert_file");
    let certificate = match call.query["line_number"].as_i64() {
        Some(number) => format!("{file}:{number}"),
        None => file.to_owned(),
    };
    super::tls::edit(call, Edit::Strike(name, certificate)).await?;
    empty()
}

async fn stored_entries(call: &Call) -> Result {
    let (_, content) = Area::CrtLists.read(call).await?;
    let content = raw::list::decode_bytes(&content).map_err(Error::invalid)?;
    let content = String::from_utf8_lossy(&content);
    let entries: Value =
        (1..).zip(content.lines()).filter_map(|(number, line)| line_to_entry(number, line)).collect();
    Ok(entries.into())
}

async fn add_stored(call: &Call) -> Result {
    let line = entry_to_line(&call.json)?;
    let append = |file: Vec<u8>| {
        let mut content = raw::list::decode_bytes(&file).map_err(Error::invalid)?;
        if !content.is_empty() && !content.ends_with(b"\n") {
            content.push(b'\n');
        }
        Ok(Some([&content, line.as_bytes(), b"\n"].concat()))
    };
    edit(call, Area::CrtLists, append).await?;
    Ok(call.json.clone().into())
}

async fn delete_stored(call: &Call) -> Result {
    let remove = |file: Vec<u8>| {
        let content = raw::list::decode_bytes(&file).map_err(Error::invalid)?;
        let mut lines: Vec<&[u8]> = content.split_inclusive(|byte| *byte == b'\n').collect();
        let is_wanted = |entry: Value| {
            entry["file"] == call.query["certificate"] && entry["line_number"] == call.query["line_number"]
        };
        let index = (1..).zip(&lines).position(|(number, line)| {
            line_to_entry(number, &String::from_utf8_lossy(line)).is_some_and(is_wanted)
        });
        lines.remove(index.ok_or_else(|| Error::missing("line", text(&call.query, "certificate")))?);
        Ok(Some(lines.concat()))
    };
    edit(call, Area::CrtLists, remove).await?;
    empty()
}

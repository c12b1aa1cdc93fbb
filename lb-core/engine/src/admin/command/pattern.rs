//! Commands for maps and ACL pattern lists.
//!
//! Both are a [`Reference`], named after HAProxy's `pat_ref`. A list is replaced atomically through versions: `prepare`
//! allocates one, `add @<version>` fills it, and `commit` makes it current.

use super::{Call, Command, Outcome};
use lb_proxy::base::pattern::Reference;
use lb_wire::change::{Change, PatternEdit};
use lb_wire::text::escape_controls;
use std::fmt::Write;
use std::sync::Arc;

/// Whether a command operates on a map or an ACL.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ListKind {
    Map,
    Acl,
}

impl ListKind {
    fn name(self) -> &'static str {
        match self {
            Self::Map => "map",
            Self::Acl => "ACL",
        }
    }

    fn unknown_list_error(self) -> String {
        format!("Unknown {} identifier. Please use #<id> or <file>.", self.name())
    }

    fn includes(self, reference: &Reference) -> bool {
        match self {
            Self::Map => reference.is_map(),
            Self::Acl => reference.is_acl(),
        }
    }
}

pub(super) const ADD_ACL: Command =
    Command::admin(&["add", "acl"], "add acl [@<ver>] <acl> <pattern>", "add an acl entry", |call| {
        add(call, ListKind::Acl).into()
    });
pub(super) const ADD_MAP: Command = Command::admin(
    &["add", "map"],
    "add map [@<ver>] <map> <key> <val>",
    "add a map entry (payload supported instead of key/val)",
    |call| add(call, ListKind::Map).into(),
);
pub(super) const CLEAR_ACL: Command =
    Command::admin(&["clear", "acl"], "clear acl [@<ver>] <acl>", "clear the contents of this acl", |call| {
        clear(call, ListKind::Acl).into()
    });
pub(super) const CLEAR_MAP: Command =
    Command::admin(&["clear", "map"], "clear map [@<ver>] <map>", "clear the contents of this map", |call| {
        clear(call, ListKind::Map).into()
    });
pub(super) const COMMIT_ACL: Command =
    Command::admin(&["commit", "acl"], "commit acl @<ver> <acl>", "commit the ACL at this version", |call| {
        commit(call, ListKind::Acl).into()
    });
pub(super) const COMMIT_MAP: Command =
    Command::admin(&["commit", "map"], "commit map @<ver> <map>", "commit the map at this version", |call| {
        commit(call, ListKind::Map).into()
    });
pub(super) const DEL_ACL: Command = Command::admin(
    &["del", "acl"],
    "del acl <acl> [<key>|#<ref>]",
    "delete acl entries matching <key>",
    |call| delete(call, ListKind::Acl).into(),
);
pub(super) const DEL_MAP: Command = Command::admin(
    &["del", "map"],
    "del map <map> [<key>|#<ref>]",
    "delete map entries matching <key>",
    |call| delete(call, ListKind::Map).into(),
);
pub(super) const GET_ACL: Command = Command::operator(
    &["get", "acl"],
    "get acl <acl> <value>",
    "report the patterns matching a sample for an ACL",
    |call| get(call, ListKind::Acl).into(),
);
pub(super) const GET_MAP: Command = Command::operator(
    &["get", "map"],
    "get map <map> <value>",
    "report the keys and values matching a sample for a map",
    |call| get(call, ListKind::Map).into(),
);
pub(super) const PREPARE_ACL: Command = Command::admin(
    &["prepare", "acl"],
    "prepare acl <acl>",
    "prepare a new version for atomic ACL replacement",
    |call| prepare(call, ListKind::Acl).into(),
);
pub(super) const PREPARE_MAP: Command = Command::admin(
    &["prepare", "map"],
    "prepare map <map>",
    "prepare a new version for atomic map replacement",
    |call| prepare(call, ListKind::Map).into(),
);
pub(super) const SET_MAP: Command =
    Command::admin(&["set", "map"], "set map <map> [<key>|#<ref>] <value>", "modify a map entry", |call| {
        set(call).into()
    });
pub(super) const SHOW_ACL: Command = Command::operator(
    &["show", "acl"],
    "show acl [@<ver>] <acl>",
    "report available acls or dump an acl's contents",
    |call| show(call, ListKind::Acl).into(),
);
pub(super) const SHOW_MAP: Command = Command::operator(
    &["show", "map"],
    "show map [@<ver>] [map]",
    "report available maps or dump a map's contents",
    |call| show(call, ListKind::Map).into(),
);

type CommandResult = Result<Outcome, String>;

/// Splits an optional leading `@<version>` from the remaining arguments.
fn version<'a>(call: &'a Call<'_>) -> (Option<u32>, &'a [String]) {
    match call.args.split_first() {
        Some((first, rest)) if first.starts_with('@') => {
            // Like C's `atoi`, parse the leading digits and ignore the rest.
            let digits: String = first.chars().skip(1).take_while(char::is_ascii_digit).collect();
            (Some(digits.parse().unwrap_or(0)), rest)
        }
        _ => (None, call.args),
    }
}

fn find_list<'a>(
    call: &'a Call<'_>,
    kind: ListKind,
    name: Option<&String>,
) -> Result<&'a Arc<Reference>, String> {
    let name = name.map_or("", String::as_str);
    let id = name.strip_prefix('#').and_then(|id| id.parse::<u32>().ok());
    let found = match id {
        Some(id) => call.plan.lists_with_id(id).next(),
        None => call.plan.list_named(name),
    };
    found.filter(|reference| kind.includes(reference)).ok_or_else(|| kind.unknown_list_error())
}

/// Builds the `Change` that applies `edit` to a map or ACL. The change identifies the list by a name that
/// every cluster node can resolve.
fn edit(reference: &Reference, edit: PatternEdit) -> Change {
    Change::Patterns { list: reference.stored_name(), edit }
}

fn show(call: &Call<'_>, kind: ListKind) -> CommandResult {
    let (version, args) = version(call);
    if args.is_empty() {
        let mut out = String::from("# id (file) description\n");
        for reference in call.plan.references.iter().filter(|reference| kind.includes(reference)) {
            out.push_str(&reference.describe());
            out.push('\n');
        }
        return Ok(Outcome::Dump(out));
    }

    let reference = std::sync::Arc::clone(find_list(call, kind, args.first())?);
    let version = version.unwrap_or_else(|| reference.versions().current());
    let mut next_id = 0;
    // Print in chunks, resuming from the next entry ID each time, so that a list of any size needs
    // constant memory and is locked only briefly.
    let chunks = std::iter::from_fn(move || {
        let mut chunk = String::new();
        for entry in reference.versions().starting_at(version, next_id).take(256) {
            let key = escape_controls(&entry.key);
            // Writing to a string cannot fail.
            let _ = match entry.value.as_deref() {
                Some(value) if kind == ListKind::Map => {
                    writeln!(chunk, "0x{:x} {key} {}", entry.id, escape_controls(value))
                }
                _ => writeln!(chunk, "0x{:x} {key}", entry.id),
            };
            next_id = entry.id + 1;
        }
        if chunk.is_empty() { None } else { Some(chunk) }
    });
    Ok(Outcome::Chunks(lb_proxy::model::service::pieces_of(chunks, |chunk, out| out.push_str(&chunk))))
}

fn get(call: &Call<'_>, kind: ListKind) -> CommandResult {
    if call.args.len() < 2 {
        let name = kind.name();
        return Err(format!("Missing {name} identifier and/or key."));
    }
    let reference = find_list(call, kind, call.args.first())?;
    let lines = reference.find(call.arg(1));
    Ok(Outcome::Dump(lines.iter().map(|line| format!("{}\n", escape_controls(line))).collect()))
}

fn add(call: &Call<'_>, kind: ListKind) -> CommandResult {
    let (version, args) = version(call);
    let usage = match kind {
        ListKind::Map => {
            "'add map' expects three parameters (map identifier, key and value) or one parameter (map identifier) and a payload"
        }
        ListKind::Acl => "'add acl' expects two parameters: ACL identifier and pattern.",
    };
    let complete = match kind {
        _ if call.payload.is_some() => !args.is_empty(),
        ListKind::Map => args.len() > 2,
        ListKind::Acl => args.len() > 1,
    };
    if !complete {
        return Err(usage.into());
    }

    let reference = find_list(call, kind, args.first())?;
    let entries = match (call.payload, kind) {
        (Some(payload), _) => payload_entries(payload, kind)?,
        (None, ListKind::Map) => vec![(args[1].clone(), Some(args[2].clone()))],
        (None, ListKind::Acl) => vec![(args[1].clone(), None)],
    };
    Ok(Outcome::Change(edit(reference, PatternEdit::Add { version, entries })))
}

/// Parses a payload with one ACL pattern, or one map key and value, per line.
fn payload_entries(payload: &str, kind: ListKind) -> Result<Vec<(String, Option<String>)>, String> {
    let mut entries = Vec::new();
    for line in payload.lines() {
        let line = line.trim_start_matches([' ', '\t']);
        if line.is_empty() {
            continue;
        }
        if kind == ListKind::Acl {
            entries.push((line.to_owned(), None));
            continue;
        }
        let (key, value) = line.split_at(line.find([' ', '\t']).unwrap_or(line.len()));
        let value = value.trim_start_matches([' ', '\t']);
        if value.is_empty() {
            return Err(format!("Missing value for key '{key}'."));
        }
        entries.push((key.to_owned(), Some(value.to_owned())));
    }
    Ok(entries)
}

fn set(call: &Call<'_>) -> CommandResult {
    if call.args.len() < 3 {
        return Err("'set map' expects three parameters: map identifier, key and value.".into());
    }
    let reference = find_list(call, ListKind::Map, call.args.first())?;
    let key = call.arg(1).to_owned();
    let value = call.arg(2).to_owned();
    if !key.starts_with('#') {
        reference.check(&key, Some(&value))?;
    }
    Ok(Outcome::Change(edit(reference, PatternEdit::Set { key, value })))
}

fn delete(call: &Call<'_>, kind: ListKind) -> CommandResult {
    if call.args.len() < 2 {
        let name = kind.name();
        return Err(format!("This command expects two parameters: {name} identifier and key."));
    }
    // For an unknown list, HAProxy prints the error message for maps even if the command is `del acl`.
    let reference =
        find_list(call, kind, call.args.first()).map_err(|_| ListKind::Map.unknown_list_error())?;
    Ok(Outcome::Change(edit(reference, PatternEdit::Delete { key: call.arg(1).to_owned() })))
}

fn clear(call: &Call<'_>, kind: ListKind) -> CommandResult {
    let (version, args) = version(call);
    if args.is_empty() {
        return Err(format!("Missing {} identifier.", kind.name()));
    }
    let reference = find_list(call, kind, args.first())?;
    Ok(Outcome::Change(edit(reference, PatternEdit::Clear { version })))
}

fn prepare(call: &Call<'_>, kind: ListKind) -> CommandResult {
    let reference = find_list(call, kind, call.args.first())?;
    let last_prepared = reference.versions().next();
    let next = last_prepared + 1;
    let text = format!("New version created: {next}");
    Ok(Outcome::ChangeWithMessage(edit(reference, PatternEdit::Prepare { version: next }), text))
}

fn commit(call: &Call<'_>, kind: ListKind) -> CommandResult {
    let (Some(version), args) = version(call) else { return Err("Missing version number.".into()) };
    let reference = find_list(call, kind, args.first())?;
    let versions = reference.versions();

    // In a cluster, `commit map` or `commit acl` for the version that is already current succeeds, because
    // the same command may have been run on another node first.
    let is_cluster_wide = call.shared;
    let repeated = is_cluster_wide && version == versions.current() && version != 0;
    // Despite its name, `next()` is the most recently prepared version.
    if !repeated && (version <= versions.current() || version > versions.next()) {
        return Err("Version number out of range.".into());
    }
    drop(versions);
    Ok(Outcome::Change(edit(reference, PatternEdit::Commit { version })))
}

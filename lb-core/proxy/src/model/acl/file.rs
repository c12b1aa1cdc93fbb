//! Loads map files, and locates the invalid entries of ACL and map files.

use crate::base::pattern::{ListFile, Reference};
use crate::model::plan::Context;
use haproxy_cfg_parser::ByteString;
use haproxy_cfg_parser::model::Place;
use haproxy_cfg_parser::raw::list;
use std::sync::Arc;

fn read(name: &str, context: &Context<'_>) -> Result<String, String> {
    list::read_patterns(name, |path| context.file(ByteString::from(path).as_path()))
        .map_err(|error| format!("cannot read the map file '{name}': {error}"))
}

/// Returns the shared list of the map file `name`, and on its first use any warning about its entries.
pub(crate) fn map(
    name: &str,
    place: &Place,
    context: &Context<'_>,
) -> Result<(Arc<Reference>, Option<String>), String> {
    context.references.load_file(name, place, || read(name, context).map(ListFile::map))
}

/// Adds a location to the error `reason`, if `check` fails with it for an entry of the file `name`. Reads the
/// file again, so that valid lists need no memory for line numbers.
pub(crate) fn locate(
    name: &str,
    reason: &str,
    context: &Context<'_>,
    check: impl Fn(&str) -> Result<(), String>,
) -> Option<String> {
    let text = read(name, context).ok()?;
    let (line, _) =
        list::entries(&text).find(|(_, entry)| check(entry).is_err_and(|error| error == reason))?;
    Some(format!("{} at line {line} of file '{name}'", reason.trim_end_matches('.')))
}

//! The configuration language as tables: one entry per keyword, action, fetch or converter, with
//! its signature, availability and a one-line description.
//!
//! The tables describe syntax. The engine implements the behaviour and matches entries by name. The entry of
//! a section, a keyword, or a `bind` or `server` option also records whether lb's core implements it.

pub use crate::language::Traits;
pub use crate::language::{Converter, Fetch, Row, Type, acl, converter, fetch, format, reach, section_of};
pub use crate::rule::action;
pub use crate::section::keywords::{
    CoreSupport, Demands, core_support, global_demands, is_shared_in_cluster,
};

use crate::model::Class;
use crate::model::Global;
use crate::section::keywords;
use crate::setting::{Flag, Key};

/// Returns the entries of all tables, in no particular order.
pub fn rows() -> Vec<Row> {
    let mut rows: Vec<Row> = keywords::rows();
    rows.extend(
        action::all().map(|row| Row::new(Class::Action, row.full_name, row.doc, row.example.clone())),
    );
    rows.extend(fetch::all().map(|row| Row::new(Class::Fetch, row.name, row.doc, row.args)));
    rows.extend(converter::all().map(|row| Row::new(Class::Converter, row.name, row.doc, row.args)));
    let matchers = acl::MATCHERS.iter().chain(acl::FLAGS);
    rows.extend(matchers.map(|(name, doc)| Row::new(Class::Matcher, name, doc, "")));
    rows.push(Row::new(Class::Matcher, acl::AUTH, "Matches if the user belongs to one of the groups.", ""));
    rows
}

/// Returns the `global` keywords whose change requires a new worker process.
///
/// For a keyword that has a field of its own in [`Global`], compare that field rather than its lines.
pub fn fixed_globals() -> impl Iterator<Item = Key<Global, Flag>> {
    global_demands().filter(|(_, demands)| demands.needs_new_worker).map(|(name, _)| Key::new(name))
}

#[cfg(test)]
mod tests;

//! ACLs and conditions (HAProxy manual 7.1, 7.2).
//!
//! A condition is compiled once. Each ACL becomes a sample expression and a pattern set in a data
//! structure suited to its match method, so testing a value costs about the same for one pattern as
//! for thousands.

mod cidr;
mod condition;
pub(crate) mod file;
mod index;
mod lookup_key;
mod map;
mod matcher;
mod pattern;
mod predefined;
mod ranges;
mod reference;
pub mod selector;
mod strings;
mod test;
#[cfg(test)]
mod tests;
mod versions;
mod view;
mod words;

pub(crate) use cidr::embedded_ipv4;
pub use condition::{Condition, Outcome};
pub use map::Map;
pub use matcher::Matcher;
pub use pattern::Pattern;
pub use reference::{Reference, References};
pub use selector::Selector;
pub use test::Acl;
pub use versions::{Entry, Versions};
pub use view::{AclView, MapView};
#[doc(hidden)]
pub use {reference::ListObserver, versions::ListEvent};

/// Returns whether the match method (`-m NAME`) or ACL flag is implemented.
pub fn supports(name: &str) -> bool {
    matcher::MATCHER_SPECS.iter().any(|row| row.name == name)
        || matches!(name, "-i" | "-f" | "-m" | "-n" | "-M" | "-u" | "--" | "-F")
}

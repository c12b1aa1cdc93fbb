//! ACLs and conditions (HAProxy manual 7.1, 7.2).
//!
//! A condition is compiled once. Each ACL becomes a sample expression and a pattern set in a data
//! structure suited to its match method, so testing a value costs about the same for one pattern as
//! for thousands.

mod condition;
pub(crate) mod file;
pub(crate) mod former;
mod judge;
pub(crate) mod lines;
pub(crate) mod predefined;
pub mod selector;
mod test;
#[cfg(test)]
mod tests;
pub(crate) mod unused;

pub use condition::{Condition, Outcome};
pub(crate) use judge::{Bounds, Truth};
pub use selector::Selector;
pub use test::Acl;

/// Returns whether the match method (`-m NAME`) or ACL flag is implemented.
pub(crate) fn supports(name: &str) -> bool {
    crate::base::pattern::matcher::MATCHER_SPECS.iter().any(|row| row.name == name)
        || matches!(name, "-i" | "-f" | "-m" | "-n" | "-M" | "-u" | "--" | "-F")
}

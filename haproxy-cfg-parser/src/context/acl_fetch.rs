//! Validates the `acl([!]name,...)` fetch: each ACL must be declared before use and must not
//! reference itself.

use crate::language::acl::PREDEFINED;
use crate::model::{Arg, Call};
use std::collections::{HashMap, HashSet};

/// Maps each ACL of the current section to the ACLs it references through the `acl()` fetch.
#[derive(Debug, Default)]
pub(crate) struct NamedAcls(HashMap<String, HashSet<String>>);

impl NamedAcls {
    /// Checks the ACL names in an `acl()` fetch.
    ///
    /// # Errors
    /// Returns an error if one of the ACLs has not been declared yet.
    pub(crate) fn check(&self, fetch: &Call) -> Result<(), String> {
        let known = |name: &str| self.0.contains_key(name) || PREDEFINED.iter().any(|row| row.0 == name);
        match names(fetch).find(|name| !known(name)) {
            Some(name) => Err(format!("ACL '{name}' not found")),
            None => Ok(()),
        }
    }

    /// Records an `acl` line and the ACLs that its fetch references.
    ///
    /// # Errors
    /// Returns an error if the ACL references itself, directly or indirectly.
    pub(crate) fn add(&mut self, name: &str, fetch: &Call) -> Result<(), String> {
        let is_new = !self.0.contains_key(name);
        self.0.entry(name.to_owned()).or_default().extend(names(fetch).map(str::to_owned));
        if is_new {
            // ACLs must be declared before use, so nothing references a newly declared ACL yet and it
            // cannot be part of a cycle.
            return Ok(());
        }

        let mut seen = HashSet::new();
        let mut pending = vec![name];
        while let Some(next) = pending.pop() {
            let Some(references) = self.0.get(next) else { continue };
            for referenced in references {
                if referenced == name {
                    return Err("have a recursive loop".to_owned());
                }
                if seen.insert(referenced) {
                    pending.push(referenced);
                }
            }
        }
        Ok(())
    }
}

/// Returns the ACL names referenced by an `acl()` fetch; empty for any other fetch.
fn names(fetch: &Call) -> impl Iterator<Item = &str> {
    let args = if fetch.name == "acl" { fetch.args.as_slice() } else { &[] };
    args.iter().filter_map(|arg| match arg {
        Arg::Str(text) => Some(text.display().strip_prefix('!').unwrap_or(text.display())),
        _ => None,
    })
}

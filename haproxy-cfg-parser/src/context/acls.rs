//! Tracks the ACLs declared in the section being parsed.

use std::collections::HashMap;

/// ACLs declared so far in a section, by name.
#[derive(Clone, Debug, Default)]
pub(crate) struct Acls(HashMap<String, KnownAcl>);

/// Where an ACL's fetches are available. Used to warn about a rule in which the ACL can never match.
#[derive(Clone, Debug, Default)]
pub(crate) struct KnownAcl {
    /// Bit mask of the processing stages in which at least one of the ACL's fetches is available.
    pub(crate) reach: u32,
    /// Each distinct bit mask of the stages in which a line with this name is available, with the fetch of the
    /// first such line.
    pub(crate) fetches: Vec<(String, u32)>,
}

impl Acls {
    /// Records an `acl` line, merging it with earlier lines of the same name.
    pub(crate) fn add(&mut self, name: &str, fetch: &str, reach: u32) {
        let known = self.0.entry(name.to_owned()).or_default();
        known.reach |= reach;
        if known.fetches.iter().all(|(_, other)| *other != reach) {
            known.fetches.push((fetch.to_owned(), reach));
        }
    }

    pub(crate) fn get(&self, name: &str) -> Option<&KnownAcl> {
        self.0.get(name)
    }
}

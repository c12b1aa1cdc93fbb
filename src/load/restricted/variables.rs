//! Keeps a restricted push from publishing the environment variables that this process has inherited.
//!
//! A push may keep the lines of the installed configuration that read such a variable, but may not add or change one.
//! Otherwise it could copy the password of `stats auth "admin:$PASSWORD"` into a response.

use crate::load::world::inherited_variables;
use haproxy_cfg_parser::{Source, VariableRead, World, WorldWrapper, variable_reads};
use std::collections::HashSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr};

/// Keywords whose variables are addresses and paths, which a push may use on any line with the same keyword.
const ADDRESS_KEYWORDS: &[&str] = &["bind", "default-server", "server", "server-template"];

/// Describes each read of a variable in the `pushed` files that the `installed` files do not have. `pushed_world` and
/// `installed_world` provide the files that they name.
pub(crate) fn variable_violations(
    pushed: &[Source],
    pushed_world: &dyn World,
    installed: &[Source],
    installed_world: &dyn World,
) -> Vec<String> {
    let reads = secret_reads(pushed, pushed_world);
    if reads.is_empty() {
        return Vec::new();
    }

    let installed_reads = secret_reads(installed, installed_world);
    let allowed: HashSet<Use<'_>> = installed_reads.iter().map(Use::of).collect();
    let mut violations = Vec::new();
    for read in reads.iter().filter(|read| !allowed.contains(&Use::of(read))) {
        violations.push(format!("add or change a line that reads ${{{}}} at [{}]", read.name, read.place));
    }
    violations
}

/// Lists the reads of inherited variables, and of those that `setenv` or `presetenv` derives from them.
fn secret_reads(sources: &[Source], world: &dyn World) -> Vec<VariableRead> {
    let mut reads = variable_reads(sources, &WithoutDns(world));
    let mut secret: HashSet<String> = inherited_variables().keys().cloned().collect();
    // The reads are not in the order of their files, so repeat until no further variable is derived.
    loop {
        let derived: Vec<String> =
            reads.iter().filter(|read| secret.contains(&read.name)).filter_map(assigned_variable).collect();
        let count = secret.len();
        secret.extend(derived);
        if secret.len() == count {
            break;
        }
    }

    reads.retain(|read| secret.contains(&read.name));
    reads
}

/// Returns the variable that the line of `read` sets, if any.
fn assigned_variable(read: &VariableRead) -> Option<String> {
    match read.statement.as_ref()?.words.as_slice() {
        [keyword, name, ..] if keyword == "setenv" || keyword == "presetenv" => Some(name.clone()),
        _ => None,
    }
}

/// The properties of a read that a push must keep.
#[derive(PartialEq, Eq, Hash)]
enum Use<'a> {
    Line { name: &'a str, words: &'a [String], is_active: bool },
    FilterFile { name: &'a str, file: &'a str },
}

impl<'a> Use<'a> {
    fn of(read: &'a VariableRead) -> Self {
        let name = read.name.as_str();
        let Some(line) = &read.statement else { return Self::FilterFile { name, file: &read.place.file } };
        let words = match line.words.first() {
            Some(keyword) if ADDRESS_KEYWORDS.contains(&keyword.as_str()) => std::slice::from_ref(keyword),
            _ => line.words.as_slice(),
        };
        Self::Line { name, words, is_active: line.is_active }
    }
}

/// A [`World`] that sends no DNS query, because a host name could contain a variable's value.
struct WithoutDns<'a>(&'a dyn World);

impl WorldWrapper for WithoutDns<'_> {
    fn inner(&self) -> &dyn World {
        self.0
    }

    fn resolves(&self, _: &str) -> bool {
        true
    }

    /// Succeeds, because an error could make the parser skip the rest of the line.
    fn addresses(&self, _: &str) -> io::Result<Vec<IpAddr>> {
        Ok(vec![Ipv4Addr::LOCALHOST.into()])
    }
}

//! Lists the settings whose running values differ from the configured ones.

use crate::model::plan::Plan;
use crate::model::proxy::Backend;
use crate::model::server::{Server, admin};
use std::collections::HashMap;

const MAX_LISTED: usize = 20;

impl Plan {
    /// Names the lists, proxies, servers and limits that were changed at run time. Omits the values, which may be secret.
    pub fn runtime_changes(&self) -> Vec<String> {
        let mut changes = Vec::new();
        for list in self.references.iter().filter(|list| list.is_edited()) {
            changes.push(match &list.file {
                // These lists have no file to override.
                Some(name) if name.starts_with("virt@") => continue,
                Some(file) => format!("the entries of '{}'", file.escape_debug()),
                None => format!("the patterns at {}", list.place),
            });
        }

        let limits = [
            ("maxconn", self.connections.max() != self.maxconn),
            ("maxconnrate", self.connection_rate.max() != self.connection_rate.configured()),
            ("maxsessrate", self.session_rate.max() != self.session_rate.configured()),
            ("maxsslrate", self.tls_rate.max() != self.tls_rate.configured()),
        ];
        if let Some(names) = changed(&limits) {
            changes.push(format!("the process ({names})"));
        }

        for frontend in &self.frontends {
            let settings = [
                ("state", !frontend.gate.is_open()),
                ("maxconn", frontend.connections.max() != frontend.maxconn),
            ];
            if let Some(names) = changed(&settings) {
                changes.push(format!("frontend {} ({names})", frontend.name));
            }
        }

        let sections = self.config.proxies.iter().filter(|proxy| proxy.kind.is_backend());
        let lines: HashMap<_, _> = sections.map(|proxy| (&proxy.name, &proxy.servers)).collect();
        for backend in self.backends.load().iter() {
            changes.extend(backend_changes(backend));
            let Some(&server_lines) = lines.get(&backend.name) else { continue };
            for line in server_lines {
                if line.template.is_none() && backend.servers.find(&line.name).is_none() {
                    changes.push(format!("server {}/{} (deleted)", backend.name, line.name));
                }
            }
        }

        abridge(changes)
    }

    /// Names the servers from `add server` that the reload to this plan could not keep, with the reasons.
    pub fn removed_servers(&self) -> Vec<String> {
        let mut names = self.inheritance().removed_servers.clone();
        names.sort();
        abridge(names)
    }
}

/// Replaces the names after the first [`MAX_LISTED`] with their number.
fn abridge(mut names: Vec<String>) -> Vec<String> {
    if names.len() > MAX_LISTED {
        let omitted = names.len() - MAX_LISTED;
        names.truncate(MAX_LISTED);
        names.push(format!("{omitted} more objects"));
    }
    names
}

/// Joins the names of the settings whose flag is set. Returns `None` if there are none.
fn changed(settings: &[(&str, bool)]) -> Option<String> {
    let names: Vec<_> = settings.iter().filter(|(_, differs)| *differs).map(|(name, _)| *name).collect();
    (!names.is_empty()).then(|| names.join(", "))
}

fn backend_changes(backend: &Backend) -> Vec<String> {
    let starts_unpublished = backend.extras.as_ref().is_some_and(|extras| extras.starts_unpublished);
    let mut changes = Vec::new();
    if backend.is_published() == starts_unpublished {
        changes.push(format!("backend {} (state)", backend.name));
    }
    for server in backend.servers.load().iter().filter(|server| !server.discovered) {
        if let Some(names) = changed_server_settings(server) {
            changes.push(format!("server {}/{} ({names})", backend.name, server.name));
        }
    }
    changes
}

fn changed_server_settings(server: &Server) -> Option<String> {
    if server.dynamic {
        return Some("added".to_owned());
    }
    let line = &server.config;
    let bits = server.admin_state();
    changed(&[
        ("state", (bits & admin::FORCED_MAINT != 0) != line.disabled || bits & admin::FORCED_DRAIN != 0),
        ("address", server.history.is_readdressed()),
        ("weight", server.weight() != line.weight),
        ("maxconn", server.maxconn() != line.maxconn.max(line.minconn).unwrap_or(0)),
    ])
}

//! Names the objects that were changed at run time, for the messages of reloads and rehearsals.

use super::{Override, TimersByTarget};
use crate::model::plan::Plan;
use lb_wire::change::Change;

const MAX_LISTED: usize = 20;
const PROCESS: &str = "the process";

impl Plan {
    /// Names the lists, proxies, servers and limits that were changed at run time. Omits the values, which may be secret.
    pub fn runtime_changes(&self) -> Vec<String> {
        let mut names = Vec::new();
        for list in self.references.iter().filter(|list| list.is_edited()) {
            names.push(match &list.file {
                // These lists have no file to override.
                Some(name) if name.starts_with("virt@") => continue,
                Some(file) => format!("the entries of '{}'", file.escape_debug()),
                None => format!("the patterns at {}", list.place),
            });
        }

        let overrides = self.setting_overrides(&TimersByTarget::new());
        let mut settings: Vec<_> = overrides.iter().filter_map(object_and_setting).collect();
        settings.sort_by(|(one, _), (other, _)| one.cmp(other));
        settings.dedup();
        for group in settings.chunk_by(|(one, _), (other, _)| one == other) {
            let Some((object, _)) = group.first() else { continue };
            let settings: Vec<&str> = group.iter().map(|(_, setting)| *setting).collect();
            names.push(format!("{object} ({})", settings.join(", ")));
        }
        abridge(names)
    }

    /// Names the servers from `add server` that the reload to this plan could not keep, with the reasons.
    pub fn removed_servers(&self) -> Vec<String> {
        let mut names = self.inheritance().removed_servers.clone();
        names.sort();
        abridge(names)
    }
}

fn object_and_setting(item: &Override) -> Option<(String, &str)> {
    let change = match item {
        Override::Permanent(change) | Override::Temporary(change, _) | Override::Purge(change) => change,
        Override::Broadcast(words) => {
            return match &words[..] {
                [_, section, name, check, ..] if section == "http-hardening" => {
                    Some((format!("{section} {name}"), check.as_str()))
                }
                [_, setting, kind, name, ..] if kind == "backend" => {
                    Some((format!("backend {name}"), setting.as_str()))
                }
                [_, _, setting, ..] => Some((PROCESS.to_owned(), setting.as_str())),
                _ => None,
            };
        }
        Override::Unreplayable(_) => return None,
    };

    let object = match change {
        Change::Frontend { frontend, .. } | Change::FrontendMaxconn { frontend, .. } => {
            format!("frontend {frontend}")
        }
        Change::Publish { backend, .. }
        | Change::AddBackend { backend, .. }
        | Change::DeleteBackend { backend } => {
            format!("backend {backend}")
        }
        _ => change
            .server()
            .map_or(PROCESS.to_owned(), |(backend, server)| format!("server {backend}/{server}")),
    };
    let setting = match change {
        Change::AddServer { .. } | Change::AddBackend { .. } => "added",
        Change::DeleteServer { .. } | Change::DeleteBackend { .. } => "deleted",
        Change::State { .. } | Change::Frontend { .. } | Change::Publish { .. } => "state",
        Change::ServerMaxconn { .. } | Change::FrontendMaxconn { .. } | Change::GlobalMaxconn { .. } => {
            "maxconn"
        }
        Change::Address { .. } | Change::Fqdn { .. } => "address",
        Change::Checks { .. } | Change::Aim { .. } => "checks",
        Change::Weight { .. } => "weight",
        Change::Health { .. } => "health",
        Change::Encryption { .. } => "ssl",
        Change::RateLimit { sessions: false, .. } => "maxconnrate",
        Change::RateLimit { sessions: true, .. } => "maxsessrate",
        _ => return None,
    };
    Some((object, setting))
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

//! `set server ... name`: replaces a server by one with the same settings and a new name.
//!
//! A rename is a `del server`, an `add server` and the changes that restore the runtime settings. It has no `Change`
//! of its own, so that a cluster needs no further type of log entry for it.

use super::{Call, Outcome};
use haproxy_cfg_parser::setting;
use lb_proxy::change::{CheckChange, find};
use lb_proxy::compile::Plan;
use lb_proxy::model::proxy::Totals;
use lb_proxy::model::server::Server;
use lb_wire::change::{Change, CheckTarget};
use lb_wire::net::ServerAddress;
use std::sync::atomic::Ordering::Relaxed;

const RENAMED: &str = "Server name updated.";

pub(super) fn rename(call: &Call<'_>, old: &Server) -> Result<Outcome, String> {
    let name = call.arg(2);
    if name.is_empty() {
        return Err("set server <b>/<s> name requires a new name.".into());
    }
    if !old.in_maintenance() {
        return Err("Server must be in maintenance mode to be renamed.".into());
    }
    if !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_:.-".contains(&byte)) {
        return Err("Server name contains invalid characters.".into());
    }
    if call.plan.pinned.contains(&old.uid) {
        return Err("Cannot rename a server that is statically referenced by the configuration.".into());
    }
    if name == old.name {
        return Ok(Outcome::Info(RENAMED.into()));
    }
    if find(call.plan, &old.backend, name).is_ok() {
        return Err("A server with the same name already exists in this backend.".into());
    }

    let add = |words: Vec<String>| Change::AddServer {
        backend: old.backend.clone(),
        server: name.to_owned(),
        words,
    };
    let mut words = add_server_arguments(old)?;
    // The old server is deleted first, so check now that adding the new one will succeed. The check leaves out
    // `id` and `guid`, which the old server still occupies.
    add(words.clone()).check(call.plan)?;

    // Only a configured ID is copied. A later configuration could give an automatic one to another server, and
    // replaying this change would then fail.
    let has_identifier = old.config.id.is_some() || old.config.has(setting::GUID);
    if has_identifier && call.shared {
        // A node that still has connections to the old server delays its deletion, and would reject the duplicate.
        return Err("Cannot rename a server that has an 'id' or 'guid' in a cluster.".into());
    }
    if let Some(id) = old.config.id {
        words.extend(["id".to_owned(), id.to_string()]);
    }
    if let Some(guid) = old.config.get(setting::GUID) {
        words.extend(["guid".to_owned(), guid.to_owned()]);
    }

    let mut changes =
        vec![Change::DeleteServer { backend: old.backend.clone(), server: old.name.clone() }, add(words)];
    changes.extend(copy_runtime_settings(old, name));
    Ok(Outcome::Changes(changes, RENAMED.into()))
}

/// Returns the changes that give the server `name` the settings that `old` received at runtime.
fn copy_runtime_settings(old: &Server, name: &str) -> Vec<Change> {
    let backend = || old.backend.clone();
    let server = || name.to_owned();
    let mut changes = Vec::new();

    for (agent, probe) in [(false, &old.check), (true, &old.agent)] {
        let Some(probe) = probe else { continue };
        let aim = probe.target().clone();
        if aim != CheckTarget::default() {
            changes.push(Change::Aim { backend: backend(), server: server(), agent, aim });
        }
        if probe.enabled.load(Relaxed) {
            changes.push(Change::Checks { backend: backend(), server: server(), agent, enabled: true });
        }
    }

    if old.address() != old.start
        && let Some(ip) = old.address().ip()
    {
        changes.push(Change::Address { backend: backend(), server: server(), ip: Some(ip), port: None });
    }
    let weight = old.weight();
    if weight != old.config.weight {
        changes.push(Change::Weight { backend: backend(), server: server(), weight });
    }
    let maxconn = old.maxconn();
    if maxconn != old.config.maxconn.unwrap_or(0) {
        changes.push(Change::ServerMaxconn { backend: backend(), server: server(), maxconn });
    }
    changes
}

/// The statistics of a server that is being renamed. They belong to this node, so no change carries them.
pub(in crate::admin) struct RenamedStatistics {
    backend: String,
    new_name: String,
    totals: Totals,
}

impl RenamedStatistics {
    /// Copies the old server's statistics, if `changes` are the result of [`rename`].
    pub(in crate::admin) fn capture(plan: &Plan, changes: &[Change]) -> Option<Self> {
        let [Change::DeleteServer { backend, server }, Change::AddServer { server: name, .. }, ..] = changes
        else {
            return None;
        };
        let old = find(plan, backend, server).ok()?;
        Some(Self { backend: backend.clone(), new_name: name.clone(), totals: Totals::of_server(&old) })
    }

    /// Gives the statistics to the new server, which is still in maintenance.
    pub(in crate::admin) fn restore(self, plan: &Plan) {
        if let Ok(server) = find(plan, &self.backend, &self.new_name) {
            self.totals.restore_server(&server);
        }
    }
}

/// Returns the arguments of an `add server` command that recreates `server` without its `id` and `guid`.
fn add_server_arguments(server: &Server) -> Result<Vec<String>, String> {
    if server.discovered || server.hostname().is_some() {
        return Err("Cannot rename a server whose address comes from DNS or service discovery.".into());
    }
    if server.transport.encryption().is_some() != server.config.ssl {
        return Err("Cannot rename a server whose 'ssl' setting was changed at runtime.".into());
    }

    let address = match server.address() {
        ServerAddress::Inet(address) if address.port() != 0 && server.port_offset().is_none() => {
            let prefix = if server.config.is_quic() {
                "quic+"
            } else if server.config.address_text.starts_with("mptcp@") {
                "mptcp@"
            } else {
                ""
            };
            format!("{prefix}{address}")
        }
        _ => server.config.address_text.clone(),
    };

    // `added_with` has the arguments of `add server`. It is empty for a server from the configuration file.
    let Some((_, options)) = server.added_with.split_first() else {
        return Ok(vec![address, "from".to_owned(), format!("srv:{}", server.name)]);
    };
    let mut words = vec![address];
    let mut options = options.iter();
    let identifiers = [
        ("id", server.id.to_string()),
        ("guid", server.config.get(setting::GUID).unwrap_or_default().to_owned()),
    ];
    while let Some(word) = options.next() {
        if identifiers
            .iter()
            .any(|(option, value)| word == option && options.as_slice().first() == Some(value))
        {
            options.next();
        } else {
            words.push(word.clone());
        }
    }
    Ok(words)
}

//! The part of a running worker's state that decides where a request goes: lists, variables, stick tables and the
//! states of servers.
//!
//! A *rehearsal*, such as `lb explain`, runs requests through a copy of the configuration in another process. With this
//! state, that copy routes them as the worker would. State that cannot be copied is listed for the user in `omitted`.

use super::{ListRecord, State, variables};
use crate::compile::add_server;
use crate::model::plan::Plan;
use crate::model::proxy::Backend;
use crate::model::server::{Operational, Server};
use lb_wire::change::ServerState;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};

/// Maximum number of stick table entries that are copied, over all tables.
const MAX_TABLE_ENTRIES: usize = 20_000;

#[derive(Serialize, Deserialize)]
pub struct LiveState {
    state: State,
    /// The servers by backend and name.
    servers: BTreeMap<String, BTreeMap<String, ServerRecord>>,
    /// Descriptions of the state that is not included.
    pub omitted: Vec<String>,
}

#[derive(Serialize, Deserialize)]
struct ServerRecord {
    address: SocketAddr,
    is_up: bool,
    is_usable: bool,
    is_backup: bool,
    weight: u32,
}

impl ServerRecord {
    fn new(server: &Server) -> Self {
        let address = server.address();
        Self {
            address: SocketAddr::new(address.ip().unwrap_or(Ipv4Addr::LOCALHOST.into()), address.port()),
            is_up: server.up(),
            is_usable: server.usable(),
            is_backup: server.config.backup,
            weight: server.weight(),
        }
    }
}

impl LiveState {
    pub fn capture(plan: &Plan) -> Self {
        let mut state = State {
            lists: plan.keyed_lists().map(|(key, list)| ListRecord::new(key, list)).collect(),
            assignments: plan.variables.config_hash,
            variables: variables(plan),
            ..State::default()
        };
        let mut omitted = Vec::new();
        for frontend in plan.frontends.iter().filter(|frontend| !frontend.gate.is_open()) {
            omitted.push(format!("frontend {} (state)", frontend.name));
        }

        let mut remaining_entries = MAX_TABLE_ENTRIES;
        for table in plan.tables.all().iter() {
            if let Some(rest) = remaining_entries.checked_sub(table.used()) {
                remaining_entries = rest;
                state.add_table(table);
            } else {
                omitted.push(format!("the large stick table {}", table.spec.name));
            }
        }

        let mut servers = BTreeMap::new();
        for backend in plan.backends.load().iter() {
            if !backend.is_published() {
                omitted.push(format!("backend {} (state)", backend.name));
            }
            let list = backend.servers.load();
            let records = list.iter().map(|server| (server.name.clone(), ServerRecord::new(server)));
            servers.insert(backend.name.clone(), records.collect());
        }
        Self { state, servers, omitted }
    }

    /// Applies the lists and the servers' states, and adds what does not fit `plan` to [`Self::omitted`].
    pub fn restore_settings(&mut self, plan: &Plan) {
        self.match_rewritten_files(plan);
        self.state.restore_lists(plan);

        for (name, records) in &self.servers {
            let Some(backend) = plan.backends.find(name) else {
                self.omitted.push(format!("backend {name} (added)"));
                continue;
            };

            // Create the servers that were added to the worker at runtime.
            for (server, record) in records {
                if backend.servers.find(server).is_some() {
                    continue;
                }
                let mut words = vec![record.address.to_string()];
                if record.is_backup {
                    words.push("backup".into());
                }
                if add_server(plan, &backend, server, &words).is_err() {
                    self.omitted.push(format!("server {name}/{server} (added)"));
                }
            }
            restore_server_states(&backend, records);
        }
    }

    /// Makes the recorded lists apply to `plan` even if their files were rewritten since the worker read them, which
    /// changes their hashes.
    fn match_rewritten_files(&mut self, plan: &Plan) {
        for ((file, _, content_hash), _) in plan.keyed_lists() {
            let Some(file) = file else { continue };
            for list in &mut self.state.lists {
                if list.file.as_deref() != Some(file) || list.content_hash == content_hash {
                    continue;
                }
                list.content_hash = content_hash;
                // Only the entries of edited lists are recorded.
                if !list.is_edited {
                    self.omitted.push(format!("the loaded copy of '{file}'"));
                }
            }
        }
    }

    /// Applies the variables and the stick tables, which every rehearsal resets.
    pub fn restore_data(&self, plan: &Plan) {
        self.state.restore_variables(plan);
        self.state.restore_tables(plan);
    }
}

/// Gives the servers their recorded states. A server without a record counts as down.
fn restore_server_states(backend: &Backend, records: &BTreeMap<String, ServerRecord>) {
    for server in backend.servers.load().iter() {
        if let Some(record) = records.get(&server.name)
            && record.is_up
        {
            server.administer(if record.is_usable { ServerState::Ready } else { ServerState::Drain });
            server.set_operational(Operational::Running);
            server.set_weight(record.weight);
        } else {
            server.administer(ServerState::Ready);
            server.set_operational(Operational::Stopped);
        }
    }
}

//! Server state saved to a file by a previous process.

use crate::model::server::{Operational, Server, ServerState, admin};
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

/// One server's entry in a server state file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Saved {
    /// The server's IP address, if it had one.
    pub ip: Option<IpAddr>,
    /// The server's port.
    pub port: u16,
    pub(crate) operational: u8,
    pub(crate) admin: u8,
    /// The server's weights when the file was written, as (runtime weight, configured weight).
    pub(crate) weights: (u32, u32),
    pub(crate) hostname: Option<String>,
}

/// The saved states of a backend's servers, keyed by server name.
pub type States = HashMap<String, Saved>;

impl Saved {
    /// Restores a server's state from the state file, except for settings whose configured value has
    /// changed since the file was written.
    pub(crate) fn restore(&self, server: &Arc<Server>) {
        let (weight, initial) = self.weights;
        if initial == server.config.weight {
            server.set_weight(weight);
        }
        // Restore maintenance mode from the file, unless the server's `disabled` setting has changed since
        // the file was written.
        let disabled = server.config.disabled;
        let same = disabled == (self.admin & admin::CONFIG_MAINT != 0);
        let maintenance = if same { self.admin & admin::FORCED_MAINT != 0 } else { disabled };
        server.administer(match maintenance {
            true => ServerState::Maint,
            false if self.admin & admin::FORCED_DRAIN != 0 => ServerState::Drain,
            false => ServerState::Ready,
        });
        if self.admin & admin::HOSTNAME != 0 && server.service().is_none() && server.hostname().is_some() {
            server.set_hostname(self.hostname.clone());
            server.set_admin(admin::HOSTNAME, 0);
        }
        if !disabled && !server.in_maintenance() && self.admin & admin::MAINT == 0 {
            server.set_operational(Operational::of(self.operational));
        }
    }
}

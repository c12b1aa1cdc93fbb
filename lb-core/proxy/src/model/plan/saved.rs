//! Server state saved to a file by a previous process.

use crate::model::check::Probe;
use crate::model::server::{Operational, Server, admin};
use haproxy_cfg_parser::model::{Address, ServerLine};
use haproxy_cfg_parser::pinned;
use lb_wire::change::{CheckTarget, ServerState};
use lb_wire::net::ServerAddress;
use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// One server's entry in a server state file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Saved {
    /// The server's IP address, if it had one.
    pub(crate) ip: Option<IpAddr>,
    /// The server's port, or 0 if it had no fixed one.
    pub(crate) port: u16,
    pub(crate) operational: u8,
    /// Whether the file was written before any check of the server had ended.
    pub(crate) is_unchecked: bool,
    pub(crate) admin: u8,
    /// The server's runtime weight when the file was written.
    pub(crate) weight: u32,
    /// The weight on its `server` line at that time.
    pub(crate) configured_weight: u32,
    pub(crate) hostname: Option<String>,
    /// The SRV name that supplied `hostname`.
    pub(crate) service: Option<String>,
    pub(crate) is_check_disabled: bool,
    pub(crate) is_agent_disabled: bool,
    pub(crate) overrides: Overrides,
}

/// The settings that commands had changed, and that last only while the `server` line stays the same.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Overrides {
    /// The pinned hash of the `server` line.
    pub(crate) line_hash: u64,
    pub(crate) check: CheckTarget,
    pub(crate) agent: CheckTarget,
    pub(crate) ssl: Option<bool>,
}

impl Overrides {
    /// Reads the settings of `server` that commands have changed, except for `line_hash`.
    fn of(server: &Server) -> Self {
        let target = |probe: Option<&Probe>| probe.map(|probe| probe.target().clone()).unwrap_or_default();
        let is_configured_with_ssl =
            server.transport.tls.as_ref().is_some_and(|tls| tls.ssl_state_code() == 1);
        let has_ssl = server.transport.encryption().is_some();
        Self {
            line_hash: 0,
            check: target(server.check.as_deref()),
            agent: target(server.agent.as_deref()),
            ssl: (has_ssl != is_configured_with_ssl).then_some(has_ssl),
        }
    }

    fn restore(&self, server: &Server) {
        if *self == Self::default() || self.line_hash != pinned::hash(&server.config) {
            return;
        }
        if let Some(check) = &server.check {
            check.target().merge(&self.check);
        }
        if let Some(agent) = &server.agent {
            agent.target().merge(&self.agent);
        }
        if let Some(is_encrypted) = self.ssl {
            server.set_encrypted(is_encrypted);
        }
    }
}

/// The words of lb's own column in a server state file, `lb:HASH:MARK,MARK...`, which follows HAProxy's columns.
///
/// Those do not distinguish a configured value from one that a command has set, nor an offset from a port. HAProxy and
/// earlier versions of lb ignore the column, and a line without a mark omits it.
pub(crate) mod mark {
    pub(crate) const PREFIX: &str = "lb:";
    /// `srv_port` is an offset.
    pub(crate) const OFFSET: &str = "offset";
    // A command has set the column of this name.
    pub(crate) const SSL: &str = "ssl";
    pub(crate) const CHECK_PORT: &str = "check-port";
    pub(crate) const CHECK_ADDR: &str = "check-addr";
    pub(crate) const AGENT_ADDR: &str = "agent-addr";
    pub(crate) const AGENT_PORT: &str = "agent-port";
}

/// Returns the signed port of a `server` line, as in `10.0.0.1:+10`.
fn configured_offset(line: &ServerLine) -> Option<i32> {
    match &line.address {
        Address::Inet { offset, .. } => *offset,
        _ => None,
    }
}

/// The saved states of a backend's servers, keyed by server name.
pub(crate) type States = HashMap<String, Saved>;

impl Saved {
    /// Returns the column `srv_port` for `server`. As in HAProxy, a negative offset wraps around.
    pub fn port_column(server: &Server) -> u32 {
        match (server.address().port(), configured_offset(&server.config)) {
            (0, Some(offset)) => offset.cast_unsigned(),
            (port, _) => port.into(),
        }
    }

    /// Returns lb's own column for `server`, unless it would have no marks.
    pub fn marks_column(server: &Server) -> Option<String> {
        let Overrides { check, agent, ssl, .. } = Overrides::of(server);
        let candidates = [
            (mark::OFFSET, server.port_offset().is_some_and(|offset| offset != 0)),
            (mark::SSL, ssl.is_some()),
            (mark::CHECK_PORT, check.port.is_some()),
            (mark::CHECK_ADDR, check.ip.is_some()),
            (mark::AGENT_ADDR, agent.ip.is_some()),
            (mark::AGENT_PORT, agent.port.is_some()),
        ];
        let marks: Vec<&str> =
            candidates.iter().filter(|(_, is_set)| *is_set).map(|(word, _)| *word).collect();
        if marks.is_empty() {
            return None;
        }
        Some(format!("{}{:x}:{}", mark::PREFIX, pinned::hash(&server.config), marks.join(",")))
    }

    /// Returns the saved port, unless it is missing or is the offset of `line`, which HAProxy saves without a mark.
    pub(crate) fn fixed_port(&self, line: &ServerLine) -> Option<u16> {
        let is_offset = configured_offset(line) == Some(i32::from(self.port));
        (self.port != 0 && !is_offset).then_some(self.port)
    }

    /// Restores the state that the server had in the previous process, whose configuration may have been different. The
    /// server keeps its configured address. If that has changed, only a forced maintenance or drain is restored.
    pub(crate) fn hand_over(&self, server: &Arc<Server>) {
        let has_moved = server.hostname().is_none() && self.ip.is_some() && self.ip != server.address().ip();
        if has_moved && self.admin & (admin::FORCED_MAINT | admin::FORCED_DRAIN) == 0 {
            return;
        }

        // Without a check, nothing would bring a stopped server back.
        let is_checked = server.check.is_some() || server.agent.is_some();
        let operational = if is_checked { self.operational } else { Operational::Running as u8 };
        Self { operational, admin: self.admin & !admin::HOSTNAME, ..self.clone() }.restore(server);
    }

    /// Restores a server's state from the state file, except for settings whose configured value has
    /// changed since the file was written.
    pub(crate) fn restore(&self, server: &Arc<Server>) {
        self.restore_service(server);
        self.overrides.restore(server);
        if self.configured_weight == server.config.weight {
            server.set_weight(self.weight);
        }

        // Restore maintenance mode from the file, unless the server's `disabled` setting has changed since
        // the file was written.
        let disabled = server.config.disabled;
        let is_unchanged = disabled == (self.admin & admin::CONFIG_MAINT != 0);
        let maintenance = if is_unchanged { self.admin & admin::FORCED_MAINT != 0 } else { disabled };
        let state = if maintenance {
            ServerState::Maint
        } else if self.admin & admin::FORCED_DRAIN != 0 {
            ServerState::Drain
        } else {
            ServerState::Ready
        };
        server.administer(state);

        if self.admin & admin::HOSTNAME != 0 && server.service().is_none() && server.hostname().is_some() {
            server.set_hostname(self.hostname.clone());
            server.set_admin(admin::HOSTNAME, 0);
        }
        let operational = Operational::of(self.operational);
        let is_presumed = operational == Operational::Running && self.is_unchecked && server.is_unchecked();
        if !disabled && !server.in_maintenance() && self.admin & admin::MAINT == 0 && !is_presumed {
            server.set_operational(operational);
        }

        if self.is_check_disabled
            && let Some(check) = &server.check
        {
            check.enabled.store(false, Relaxed);
        }
        if self.is_agent_disabled
            && let Some(agent) = &server.agent
        {
            agent.enabled.store(false, Relaxed);
        }
    }

    /// Restores the server's SRV target, so that the saved state applies to the same host before DNS has responded.
    fn restore_service(&self, server: &Arc<Server>) {
        let is_same_service = self.service.is_some() && self.service.as_deref() == server.service();
        if !is_same_service || self.hostname.is_none() || server.hostname().is_some() {
            return;
        }
        server.set_hostname(self.hostname.clone());
        server.set_address(ServerAddress::Unresolved(self.port));

        let methods = server.config.init_addr.as_deref().unwrap_or("last");
        if let Some(ip) = self.ip
            && methods.split(',').any(|method| method == "last")
        {
            server.set_address(ServerAddress::Inet(SocketAddr::new(ip, self.port)));
            server.set_admin(0, admin::RESOLUTION_MAINT);
        }
    }
}

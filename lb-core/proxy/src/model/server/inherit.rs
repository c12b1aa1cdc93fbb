//! Copies a server's state from its previous instance on reload, or from the server that it follows with
//! `track`.
//!
//! A reload saves each server in a [`ServerRecord`], together with the values that its `server` line had. A runtime
//! change is inherited only if the configured value is still the same. For example, the result of `set weight` survives
//! until the operator edits `weight` in the file.

use super::{Ejection, MAX_WEIGHT, Operational, Server, ServerSetting, admin};
use crate::base::tiers::Listing;
use crate::model::check::{Probe, ProbeRecord};
use crate::model::proxy::Totals;
use haproxy_cfg_parser::model::{Address, Host, ServerLine};
use haproxy_cfg_parser::pinned;
use haproxy_cfg_parser::setting;
use lb_wire::change::CheckTarget;
use lb_wire::clock;
use lb_wire::net::ServerAddress;
use serde::{Deserialize, Serialize};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// Administrative state bits set by operators or the configuration.
const OPERATOR_BITS: u8 = admin::FORCED_MAINT | admin::CONFIG_MAINT | admin::FORCED_DRAIN;
/// Administrative state bits that come from a tracked server.
pub(super) const INHERITED: u8 = admin::INHERITED_MAINT | admin::INHERITED_DRAIN;

/// Returns the [`INHERITED`] bits of a server that tracks one with the administrative state `tracked`.
pub(super) fn inherited_bits(tracked: u8) -> u8 {
    let maintenance = if tracked & admin::MAINT != 0 { admin::INHERITED_MAINT } else { 0 };
    let drain = if tracked & admin::DRAIN != 0 { admin::INHERITED_DRAIN } else { 0 };
    maintenance | drain
}

/// The state of a server that a reload can carry over, within the process or to a new one.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ServerRecord {
    pub(crate) id: u32,
    /// Whether the server was created at runtime, by `add server` or by service discovery.
    pub(crate) is_dynamic: bool,
    /// Whether `add server` created the server.
    pub(crate) is_added: bool,
    /// The arguments of that `add server` command.
    pub(crate) added_with: Vec<String>,
    /// One [`ServerSetting`] bit for each value that comes from an agent or from `add server`, not from an operator.
    derived: u8,
    /// Whether a command or script has set the address or host name.
    pub(crate) is_readdressed: bool,
    /// Hash of the backend's check settings.
    pub(crate) backend_checks: u64,
    pub(crate) totals: Totals,
    configured: Configured,
    initial_ip: Option<IpAddr>,
    ip: Option<IpAddr>,
    port: u16,
    hostname: Option<String>,
    /// The server's data from DNS or service discovery.
    #[serde(skip_serializing_if = "Option::is_none")]
    listing: Option<Listing>,
    admin: u8,
    operational: u8,
    /// Time since the last state change.
    unchanged_millis: u64,
    weight: u32,
    maxconn: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    encryption_override: Option<bool>,
    check: Option<ProbeRecord>,
    agent: Option<ProbeRecord>,
    #[serde(skip_serializing_if = "Option::is_none")]
    ejection: Option<Ejection>,
    /// The server itself, if it runs in this process.
    #[serde(skip)]
    pub(crate) instance: Option<Arc<Server>>,
}

/// The values of a `server` line that runtime changes override. `address` and `checks` are hashes.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Configured {
    address: u64,
    resolvers: Option<String>,
    is_disabled: bool,
    weight: u32,
    maxconn: Option<u32>,
    minconn: Option<u32>,
    checks: u64,
    /// Hash of the agent's address, port and `agent-send` string. Records of 0.7 lack it.
    agent: Option<u64>,
}

/// What a server may inherit besides its statistics.
#[derive(Clone, Copy, Debug)]
pub(crate) struct InheritOptions {
    /// Whether runtime changes carry over.
    pub(crate) keeps_runtime_changes: bool,
}

impl Configured {
    fn from_line(line: &ServerLine) -> Self {
        let agent = &line.check.agent;
        Self {
            address: pinned::hash(&line.address),
            resolvers: line.resolve.resolvers.clone(),
            is_disabled: line.disabled,
            weight: line.weight,
            maxconn: line.maxconn,
            minconn: line.minconn,
            checks: pinned::hash(&(&line.check, line.get(setting::HEALTHCHECK_HASH))),
            agent: agent
                .enabled
                .then(|| pinned::hash(&(&agent.addr, &line.check.addr, agent.port, &agent.send))),
        }
    }

    /// Returns whether this line's agent check reaches the agent that `before` configured.
    fn has_same_agent(&self, before: &Self) -> bool {
        self.checks == before.checks || (self.agent.is_some() && self.agent == before.agent)
    }
}

impl ServerRecord {
    /// Returns the hash of the address on the server's line.
    pub(crate) fn configured_address(&self) -> u64 {
        self.configured.address
    }

    /// Records `server`, without the per-thread counters, which instances in one process share.
    pub(crate) fn new(server: &Arc<Server>, backend_checks: u64) -> Self {
        let _guard = server.history.agent_reply.lock();
        let address = server.address();
        Self {
            id: server.id,
            is_dynamic: server.dynamic,
            is_added: server.is_added(),
            derived: server.history.derived.load(Relaxed),
            added_with: server.added_with.to_vec(),
            is_readdressed: server.history.is_readdressed(),
            backend_checks,
            totals: Totals::of_server_fields(server),
            configured: Configured::from_line(&server.config),
            initial_ip: server.start.ip(),
            ip: address.ip(),
            port: address.port(),
            hostname: server.hostname().as_deref().cloned(),
            listing: server.listing().as_deref().cloned(),
            admin: server.admin.load(Relaxed),
            operational: server.state() as u8,
            unchanged_millis: clock::since(&server.changed),
            weight: server.weight.load(Relaxed),
            maxconn: server.maxconn.load(Relaxed),
            encryption_override: server.encryption_override(),
            check: server.check.as_deref().map(Probe::to_record),
            agent: server.agent.as_deref().map(Probe::to_record),
            ejection: Some(server.ejection()).filter(|ejection| ejection.total > 0),
            instance: Some(Arc::clone(server)),
        }
    }

    /// Returns whether `line` configures another address than the recorded server's line did.
    pub(crate) fn has_other_address_than(&self, line: &ServerLine) -> bool {
        self.configured.address != pinned::hash(&line.address)
    }

    fn is_at(&self, address: &ServerAddress) -> bool {
        self.ip == address.ip() && self.port == address.port()
    }

    /// Returns whether the recorded health is valid for `server`, whose line has the values `configured`.
    fn has_valid_health(&self, server: &Server, configured: &Configured, options: InheritOptions) -> bool {
        // Without an active check, the operational state is a runtime change rather than a measurement.
        let is_measured = self
            .check
            .as_ref()
            .is_some_and(|check| !check.is_disabled && check.target == CheckTarget::default());
        // A state must not outlive its source, because nothing could change it again.
        let has_same_source = match (self.check.is_some(), server.check.is_some()) {
            (true, true) => true,
            (false, false) => configured.has_same_agent(&self.configured),
            _ => false,
        };
        (options.keeps_runtime_changes || is_measured) && has_same_source
    }
}

impl Server {
    /// Continues from `previous`, the server of the same name in the old configuration. Must be called before the
    /// new server carries traffic.
    pub(crate) fn inherit(self: &Arc<Self>, previous: &ServerRecord, options: InheritOptions) {
        previous.totals.restore_server(self);
        let configured = Configured::from_line(&self.config);
        let was_in_maintenance = self.in_maintenance();

        // Keep the tier, zone and health that service discovery or an SRV record has reported.
        let keeps_listing = self.discovered || (self.service().is_some() && !previous.is_dynamic);
        if keeps_listing && let Some(listing) = &previous.listing {
            self.store_listing(listing);
        }
        if !self.discovered {
            self.inherit_address(previous, &configured, options);
        }
        if options.keeps_runtime_changes {
            self.inherit_changes(previous, &configured);
        }

        // Ejections and check results are only valid for the same address.
        let is_same_address = previous.is_at(&self.address())
            && (previous.ip.is_some() || configured.address == previous.configured.address);
        if let Some(ejection) = previous.ejection {
            let is_kept = is_same_address && !self.in_maintenance();
            self.ejection.store(if is_kept { ejection } else { ejection.cleared() });
        }

        // The inherited settings may have ended the maintenance in which the server was created.
        if was_in_maintenance && !self.in_maintenance() {
            self.resume_checks();
            if self.check.as_ref().is_none_or(|check| check.allows_up()) {
                self.operational.store(Operational::Running as u8, Relaxed);
            }
        }

        let has_same_maintenance = (previous.admin & admin::MAINT != 0) == self.in_maintenance();
        if is_same_address && has_same_maintenance && previous.has_valid_health(self, &configured, options) {
            self.inherit_health(previous, &configured);
        }
        if self.in_maintenance() {
            self.stop_for_maintenance();
        }
    }

    /// Keeps the health of a server that had another name, if its address and checks are unchanged.
    pub(crate) fn inherit_after_rename(self: &Arc<Self>, previous: &ServerRecord) {
        let configured = Configured::from_line(&self.config);
        let options = InheritOptions { keeps_runtime_changes: false };
        let is_in_service = previous.admin & admin::MAINT == 0 && !self.in_maintenance();
        if is_in_service
            && previous.is_at(&self.address())
            && configured.checks == previous.configured.checks
            && previous.has_valid_health(self, &configured, options)
        {
            self.history.set_staged(true);
            self.inherit_health(previous, &configured);
        }
    }

    /// Keeps the operational state and the results of the checks, whose settings may have changed.
    fn inherit_health(self: &Arc<Self>, previous: &ServerRecord, configured: &Configured) {
        let mut state = Operational::of(previous.operational);
        if let Some(record) = &previous.agent {
            match self.agent.as_deref() {
                Some(agent) if configured.has_same_agent(&previous.configured) => {
                    agent.inherit_result(record)
                }
                // Only the agent that is gone has kept the server down.
                _ if record.is_fully_down()
                    && previous.check.as_ref().is_some_and(ProbeRecord::has_passed) =>
                {
                    state = Operational::Running;
                }
                _ => {}
            }
        }

        if let (Some(check), Some(record)) = (self.check.as_deref(), &previous.check) {
            check.inherit_result(record);
            if configured.checks != previous.configured.checks {
                // The counter is relative to `rise` and `fall`, which may have changed.
                check.set_health(|health| health.align(state != Operational::Stopped, record.has_passed()));
            }
        }
        self.operational.store(state as u8, Relaxed);
        self.changed.store(clock::ago(previous.unchanged_millis), Relaxed);
        if self.check.as_ref().is_some_and(|check| !check.needs_first_check()) {
            self.mark_checked();
        }
    }

    /// Keeps an address that DNS or a command has set, if the configured address is unchanged.
    fn inherit_address(
        self: &Arc<Self>,
        previous: &ServerRecord,
        configured: &Configured,
        options: InheritOptions,
    ) {
        let before = &previous.configured;
        let is_hostname = matches!(self.config.address, Address::Inet { host: Host::Name(_), .. });
        let is_kept = match (is_hostname, &configured.resolvers) {
            (true, Some(_)) => options.keeps_runtime_changes || !previous.is_readdressed,
            // Without `resolvers`, every reload resolves the name again. A different result overrides a runtime change.
            (true, None) => options.keeps_runtime_changes && self.start.ip() == previous.initial_ip,
            (false, _) => options.keeps_runtime_changes,
        };
        if !is_kept || configured.address != before.address || configured.resolvers != before.resolvers {
            return;
        }

        if !previous.is_at(&self.address()) {
            let address = match previous.ip {
                Some(ip) => ServerAddress::Inet(SocketAddr::new(ip, previous.port)),
                None => ServerAddress::Unresolved(previous.port),
            };
            self.set_address(address);
        }
        self.set_hostname(previous.hostname.clone());
        self.copy_admin_bits(previous.admin, admin::RESOLUTION_MAINT | admin::HOSTNAME);
        if previous.is_readdressed {
            self.history.mark_readdressed();
        }
    }

    /// Keeps the runtime value of each setting whose configured value is unchanged.
    ///
    /// Values that no operator has set are discarded with their source. An agent's values are discarded if the agent
    /// check has changed. The initial state from `add server` is discarded once the file declares that server.
    fn inherit_changes(&self, previous: &ServerRecord, configured: &Configured) {
        let before = &previous.configured;
        let history = &self.history;
        let has_new_agent = previous.agent.is_some() && !configured.has_same_agent(before);
        let has_moved_to_file = previous.is_dynamic && !self.dynamic;
        let discarded_bits = if has_new_agent || has_moved_to_file { previous.derived } else { 0 };
        let may_inherit = |setting: ServerSetting| discarded_bits & setting.bit() == 0;
        history.derived.store(previous.derived & !discarded_bits, Relaxed);

        if configured.is_disabled == before.is_disabled && may_inherit(ServerSetting::State) {
            self.copy_admin_bits(previous.admin, OPERATOR_BITS);
            history.mark_inherited(ServerSetting::State);
        }
        if configured.weight == before.weight && may_inherit(ServerSetting::Weight) {
            self.weight.store(previous.weight.min(MAX_WEIGHT), Relaxed);
            history.mark_inherited(ServerSetting::Weight);
        }
        if configured.maxconn == before.maxconn
            && configured.minconn == before.minconn
            && may_inherit(ServerSetting::Maxconn)
        {
            self.maxconn.store(previous.maxconn, Relaxed);
        }
        // An edit of `ssl` in the file can only make the line agree with the override.
        if let Some(encrypted) = previous.encryption_override {
            self.set_encrypted(encrypted);
        }

        for (probe, record) in self.probes(previous) {
            let setting = if probe.agent { ServerSetting::AgentEnabled } else { ServerSetting::CheckEnabled };
            if may_inherit(setting) {
                probe.enabled.store(!record.is_disabled, Relaxed);
            }
            if configured.checks == before.checks {
                probe.target().merge(&record.target);
            }
        }
    }

    fn copy_admin_bits(&self, bits: u8, mask: u8) {
        let other_bits = self.admin.load(Relaxed) & !mask;
        self.admin.store(other_bits | (bits & mask), Relaxed);
    }

    /// Pairs the checks that both this server and `previous` have.
    fn probes<'a>(&'a self, previous: &'a ServerRecord) -> Vec<(&'a Probe, &'a ProbeRecord)> {
        let mut pairs = Vec::new();
        if let (Some(check), Some(record)) = (self.check.as_deref(), &previous.check) {
            pairs.push((check, record));
        }
        if let (Some(agent), Some(record)) = (self.agent.as_deref(), &previous.agent) {
            pairs.push((agent, record));
        }
        pairs
    }

    /// Copies the state of the tracked server without logging. Returns whether it changed.
    pub(crate) fn copy_tracked_state(self: &Arc<Self>, tracked: &Self) -> bool {
        let previous_admin = self.admin.load(Relaxed);
        let previous_state = self.state();
        let was_unchecked = self.is_unchecked();

        self.copy_admin_bits(inherited_bits(tracked.admin.load(Relaxed)), INHERITED);
        if self.in_maintenance() {
            self.stop_for_maintenance();
        } else {
            self.operational.store(tracked.state() as u8, Relaxed);
        }
        self.copy_first_check(tracked);
        let has_changed = self.admin.load(Relaxed) != previous_admin
            || self.state() != previous_state
            || self.is_unchecked() != was_unchecked;
        if has_changed {
            self.pool.server_changed(self);
        }
        has_changed
    }

    /// Initialises a server added through the runtime API: in maintenance, with its checks
    /// disabled.
    pub(crate) fn init_dynamic(&self) {
        self.admin.fetch_or(admin::FORCED_MAINT, Relaxed);
        for setting in [ServerSetting::State, ServerSetting::CheckEnabled, ServerSetting::AgentEnabled] {
            self.history.set_derived(setting, true);
        }
        if let Some(check) = &self.check {
            check.enabled.store(false, Relaxed);
        }
        if let Some(agent) = &self.agent {
            agent.enabled.store(false, Relaxed);
        }
        self.stop_for_maintenance();
    }

    /// Stops the server and pauses its checks, as maintenance requires.
    pub(super) fn stop_for_maintenance(&self) {
        self.operational.store(Operational::Stopped as u8, Relaxed);
        self.pause_checks();
    }
}

//! Finds the addresses that had clients before a change, and no longer have a listener.

use lb_engine::status::change::Before;
use lb_proxy::compile::{BindSpec, Plan};
use lb_proxy::model::proxy::visits::PortId;
use serde::{Deserialize, Serialize};

/// Maximum number of used listeners that are recorded. The removal of any further listener is not reported.
const MAX_LISTENERS: usize = 1000;
const MAX_NOTES: usize = 20;

/// A listener with clients. A new worker inherits it as JSON, so rename no field.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct UsedListener {
    frontend: String,
    address: String,
    port: u16,
    is_udp: bool,
}

fn is_udp(bind: &BindSpec) -> bool {
    bind.listener.is_datagram || bind.options.is_quic()
}

impl UsedListener {
    /// Returns whether `bind` has the same address, or a wildcard that includes it.
    fn is_covered_by(&self, bind: &BindSpec) -> bool {
        let listener = &bind.listener;
        // Addresses have the form `IP:PORT`, without brackets, so a second colon indicates IPv6.
        let is_ipv6 = |address: &str| address.matches(':').count() > 1;
        // An IPv6 wildcard also accepts IPv4 clients, unless it has `v6only`.
        let accepts_family = if is_ipv6(&listener.address) {
            is_ipv6(&self.address) || !bind.options.v6only
        } else {
            !is_ipv6(&self.address)
        };
        let is_wildcard = matches!(listener.address.rsplit_once(':'), Some(("0.0.0.0" | "::", _)));
        let covers_address = listener.address == self.address || (is_wildcard && accepts_family);
        listener.port == self.port && is_udp(bind) == self.is_udp && covers_address
    }
}

/// Lists the frontends' listeners that have regular clients, or open connections.
pub(crate) fn used(plan: &Plan, traffic: &Before) -> Vec<UsedListener> {
    let is_used = |bind: &&BindSpec| {
        bind.listener.connections.current() > 0 || traffic.ports.contains_key(&PortId::of(&bind.listener))
    };
    // Skip the listeners of `stats socket` lines, which have an access `level`, and of `peers` sections.
    let binds =
        plan.binds.iter().filter(|bind| bind.listener.level.is_none() && bind.listener.peers.is_none());
    let describe = |bind: &BindSpec| UsedListener {
        frontend: bind.proxy.clone(),
        address: bind.listener.address.clone(),
        port: bind.listener.port,
        is_udp: is_udp(bind),
    };
    binds.filter(is_used).take(MAX_LISTENERS).map(describe).collect()
}

/// Describes those of the `used` listeners that `plan` lacks.
pub(crate) fn removed(used: &[UsedListener], plan: &Plan) -> Vec<String> {
    let mut binds = Vec::from_iter(plan.binds.iter());
    binds.sort_by_key(|bind| bind.listener.port);
    let is_gone = |old: &&UsedListener| {
        let later = &binds[binds.partition_point(|bind| bind.listener.port < old.port)..];
        !later.iter().take_while(|bind| bind.listener.port == old.port).any(|bind| old.is_covered_by(bind))
    };
    let describe = |UsedListener { frontend, address, is_udp, .. }: &UsedListener| {
        let protocol = if *is_udp { "UDP " } else { "" };
        format!("in frontend {frontend}, the {protocol}listener at {address} had clients and was removed.")
    };
    used.iter().filter(is_gone).take(MAX_NOTES).map(describe).collect()
}

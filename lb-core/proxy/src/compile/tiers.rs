//! Validates the `tier` and `zone` options of servers and nodes.

use crate::base::tiers::{is_auto, node_name, node_zone};
use crate::model::plan::Context;
use crate::model::resolve::is_service;
use haproxy_cfg_parser::model::{Address, Host, Proxy, ServerLine};
use haproxy_cfg_parser::setting;

pub(super) fn check(proxy: &Proxy, context: &mut Context<'_>) {
    for line in &proxy.servers {
        if let Err(reason) = check_undiscovered(line) {
            context.error(&line.place, format!("'server {}' : {reason}", line.name));
        }
    }

    let listed = proxy.servers.iter().find(|line| line.has(setting::ZONE)).map(|line| &line.place);
    let discovered = proxy.discover.iter().find(|line| line.words.iter().any(|word| word == "zone"));
    if let Some(place) = listed.or(discovered.map(|line| &line.place))
        && node_zone(context.config).is_none()
    {
        let text = format!(
            "backend '{}' prefers no zone, because node '{}' has none. Add a 'zone' line for it to 'global'.",
            proxy.name,
            node_name(context.config)
        );
        context.warning(place, text);
    }
}

/// Rejects `tier auto` and `zone auto` on a server that gets no such value from service discovery.
pub(super) fn check_undiscovered(line: &ServerLine) -> Result<(), String> {
    let has_srv =
        matches!(&line.address, Address::Inet { host: Host::Name(name), .. } if is_service(name, line));
    if is_auto(line, setting::TIER) && !has_srv {
        return Err("'tier auto' requires an SRV name or a 'discover' line; use a number.".into());
    }
    if is_auto(line, setting::ZONE) {
        return Err("'zone auto' requires a 'discover' line; use the zone's name.".into());
    }
    Ok(())
}

/// Warns about a name in a global `zone` line that the cluster's `node` lines lack. Nodes that join by token are unknown here.
pub(super) fn check_nodes(context: &mut Context<'_>) {
    let config = context.config;
    let Some(cluster) = &config.cluster else { return };
    if cluster.local_node.is_some() || cluster.nodes.is_empty() {
        return;
    }

    for name in config
        .global
        .all(setting::NODE_ZONE)
        .flat_map(|words| words.iter().skip(2))
        .map(|name| name.display())
    {
        if cluster.nodes.iter().all(|node| node.name != name) {
            context.warning(
                &cluster.place,
                format!("a 'zone' line names '{name}', which is not a node of this cluster."),
            );
        }
    }
}

//! Finds the listeners that occupy the cluster port.

use super::section::{diagnostic, find_node};
use haproxy_cfg_parser::model::{Address, Host};
use haproxy_cfg_parser::{Diagnostic, Severity, World, setting};
use lb_proxy::compile::Plan;
use lb_wire::net::is_dual_stack_by_default;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Returns a diagnostic for each listener of `plan` that overlaps this node's address for peer traffic.
pub(crate) fn port_collisions(plan: &Plan, world: &dyn World) -> Vec<Diagnostic> {
    let Some(cluster) = &plan.config.cluster else { return Vec::new() };
    let Some(node) = find_node(cluster, &plan.config) else { return Vec::new() };
    let endpoint = cluster.bind.unwrap_or(node.address);

    let mut collisions = Vec::new();
    for spec in plan.binds.iter().filter(|spec| !spec.options.has(setting::NAMESPACE)) {
        let Address::Inet { host, ports, .. } = &spec.address else { continue };
        if ports.0 != endpoint.port() {
            continue;
        }

        let ip: Option<IpAddr> = match host {
            Host::Any | Host::AnyV4 => Some(Ipv4Addr::UNSPECIFIED.into()),
            Host::AnyV6 => Some(Ipv6Addr::UNSPECIFIED.into()),
            Host::Ip(ip) => Some(*ip),
            Host::Name(name) => world.addresses(name).ok().and_then(|all| all.first().copied()),
        };
        let is_dual_stack = !spec.options.v6only && (spec.options.v4v6 || is_dual_stack_by_default());
        let overlaps = |ip: IpAddr| {
            includes(ip, is_dual_stack, endpoint.ip())
                || includes(endpoint.ip(), is_dual_stack_by_default(), ip)
        };
        if ip.is_some_and(overlaps) {
            // Without its UDP port, a node still runs.
            let (severity, effect) = if spec.listener.is_datagram {
                (Severity::Warning, "UDP, so heartbeats fall back to TCP")
            } else {
                (Severity::Alert, "TCP")
            };
            let text = format!(
                "needs {endpoint} for traffic between the nodes, but the listener '{}' occupies that port for \
                 {effect}; change one of the two ports.",
                spec.address_text
            );
            collisions.push(diagnostic(severity, cluster, &spec.place, &text));
        }
    }
    collisions
}

/// Returns whether a socket that is bound to `bound` also occupies the port on `ip`.
fn includes(bound: IpAddr, is_dual_stack: bool, ip: IpAddr) -> bool {
    let has_family = bound.is_ipv4() == ip.is_ipv4() || bound.is_ipv6() && is_dual_stack;
    bound == ip || bound.is_unspecified() && has_family
}

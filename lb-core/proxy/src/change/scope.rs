//! Finds the commands that concern something of which each node of a cluster has its own copy.

use super::{backend, find};
use crate::compile;
use crate::model::plan::Plan;
use haproxy_cfg_parser::model::{Address, Host};
use lb_overrides::{Key, Owner, ServerField};
use lb_wire::change::Change;
use lb_wire::net::ServerAddress;
use std::net::IpAddr;

/// Returns whether `change`, which is one of a request's `changes`, concerns a server on loopback or a Unix socket, or a
/// frontend that binds only such addresses and this machine's own.
pub fn concerns_own_copy(owner: &Owner, plan: &Plan, changes: &[Change], change: &Change) -> bool {
    match change {
        Change::Frontend { frontend, .. } | Change::FrontendMaxconn { frontend, .. } => {
            let mut binds = plan.binds.iter().filter(|bind| bind.proxy == *frontend).peekable();
            binds.peek().is_some() && binds.all(|bind| is_own_listener(plan, &bind.address))
        }
        Change::Address { ip: Some(ip), .. } if !is_loopback(*ip) => false,
        Change::Fqdn { .. } => false,
        _ => change
            .server()
            .is_some_and(|(backend, server)| is_own_server(owner, plan, changes, backend, server)),
    }
}

fn is_own_server(owner: &Owner, plan: &Plan, changes: &[Change], backend_name: &str, name: &str) -> bool {
    // Tools park the unused slots of a backend on loopback, and give them other machines' addresses later.
    let address = owner.command(&Key::server(backend_name, name, ServerField::Address));
    if address.is_some_and(|entry| !entry.is_local) {
        return false;
    }

    let added = || {
        let words = changes.iter().find_map(|change| match change {
            Change::AddServer { words, .. } if change.server() == Some((backend_name, name)) => Some(words),
            _ => None,
        })?;
        compile::check_server(plan, &*backend(plan, backend_name).ok()?, name, words).ok()
    };
    match find(plan, backend_name, name).ok().or_else(added).map(|server| server.address()) {
        Some(ServerAddress::Inet(address)) => is_loopback(address.ip()),
        Some(ServerAddress::Unix(_) | ServerAddress::Abstract(_)) => true,
        _ => false,
    }
}

fn is_own_listener(plan: &Plan, address: &Address) -> bool {
    let is_shared = |ip: &IpAddr| {
        let cluster = plan.config.cluster.as_ref();
        cluster.is_some_and(|cluster| {
            cluster.anycast.contains(ip) || cluster.addresses.iter().any(|vip| vip.ip == *ip)
        })
    };
    match address {
        Address::Inet { host: Host::Ip(ip), .. } => !ip.is_unspecified() && !is_shared(ip),
        Address::Inet { host: Host::Name(name), .. } => name == "localhost",
        Address::Unix(_) | Address::Abstract(..) => true,
        _ => false,
    }
}

fn is_loopback(ip: IpAddr) -> bool {
    ip.to_canonical().is_loopback()
}

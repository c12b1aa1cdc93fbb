//! Servers and proxies for tests.

use super::{Server, ServerPool};
use crate::model::proxy::ProxyStats;
use haproxy_cfg_parser::model;
use lb_wire::net::ServerAddress;
use std::sync::Arc;

pub fn place() -> model::Place {
    model::Place { file: "test.cfg".into(), line: 1 }
}

/// Returns an empty backend section.
pub fn proxy() -> model::Proxy {
    let mut proxy = model::Proxy::new(model::ProxyKind::Backend, "b");
    proxy.place = place();
    proxy.mode = model::Mode::Http;
    proxy
}

/// Returns a `server` line with a loopback address.
pub fn line(name: &str, weight: u32) -> model::ServerLine {
    let mut line = model::ServerLine::blank(place());
    line.name = name.into();
    let host = model::Host::Ip(std::net::Ipv4Addr::LOCALHOST.into());
    line.address = model::Address::Inet { host, ports: (80, 80), offset: None };
    line.address_text = "127.0.0.1:80".into();
    line.weight = weight;
    line
}

/// Creates servers `s1`, `s2`, ... of backend `b` with the given weights. `edit` may modify their
/// `server` lines.
pub fn servers(weights: &[u32], edit: impl Fn(&mut model::ServerLine)) -> Vec<Arc<Server>> {
    let pool = ServerPool::new(Arc::new(ProxyStats::new(1)), 0, true);
    servers_of(&pool, weights, edit)
}

/// Like [`servers`], but in an existing server pool.
pub(super) fn servers_of(
    pool: &Arc<ServerPool>,
    weights: &[u32],
    edit: impl Fn(&mut model::ServerLine),
) -> Vec<Arc<Server>> {
    weights
        .iter()
        .zip(1u32..)
        .map(|(weight, id)| {
            let mut line = line(&format!("s{id}"), *weight);
            edit(&mut line);
            let address = ServerAddress::Inet(([127, 0, 0, 1], 80).into());
            Arc::new(Server::new(line, "b", id, address, pool.clone(), 1))
        })
        .collect()
}

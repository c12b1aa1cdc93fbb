//! Looks up the name of a server that is down and has no `resolvers`, because a recreated container or machine keeps
//! its name but gets another address.

use haproxy_cfg_parser::{SystemWorld, World};
use lb_proxy::base::privileged;
use lb_proxy::model::plan::Plan;
use lb_proxy::model::proxy::Backend;
use lb_proxy::model::server::{Operational, Server, report};
use lb_wire::net::ServerAddress;
use lb_wire::task::run_blocking;
use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

/// Pause between two rounds of lookups.
const INTERVAL: Duration = Duration::from_secs(2);

/// A blocking function that returns the addresses of a host name.
type Resolver = fn(&str) -> io::Result<Vec<IpAddr>>;

/// A checked server whose address comes from the C library.
struct NamedServer {
    backend: Arc<Backend>,
    server: Arc<Server>,
}

/// Returns the task that follows the names in `plan` until it is aborted, or `None` if there are none.
pub(super) fn task(plan: &Plan) -> Option<impl Future<Output = ()> + use<>> {
    let servers = named_servers(plan);
    if servers.is_empty() {
        return None;
    }
    // A `chroot` hides the hosts file and the name servers, so a lookup in this process could find another machine.
    let resolver: Resolver =
        if plan.config.global.chroot.is_some() { privileged::look_up } else { look_up_directly };
    Some(async move {
        loop {
            tokio::time::sleep(INTERVAL).await;
            update_addresses(&servers, resolver).await;
        }
    })
}

fn named_servers(plan: &Plan) -> Vec<NamedServer> {
    let mut found = Vec::new();
    for backend in plan.backends.load().iter() {
        for server in backend.servers.load().iter() {
            let is_checked = server.check.is_some() || server.tracked().is_some();
            if is_checked && server.libc_name().is_some() {
                found.push(NamedServer { backend: Arc::clone(backend), server: Arc::clone(server) });
            }
        }
    }
    found
}

/// Moves each server that is down to its name's present address. The lookups block, so only one runs at a time.
async fn update_addresses(servers: &[NamedServer], resolver: Resolver) {
    let mut results: HashMap<&str, Vec<IpAddr>> = HashMap::new();
    for NamedServer { backend, server } in servers {
        let Some(name) = name_if_down(server) else { continue };
        let addresses = match results.get(name) {
            Some(addresses) => addresses.clone(),
            None => look_up(name, resolver).await,
        };
        // The server may have come up, or a command may have set its address, during the lookup.
        if name_if_down(server).is_some() {
            move_server(backend, server, &addresses);
        }
        results.insert(name, addresses);
    }
}

fn name_if_down(server: &Server) -> Option<&str> {
    if server.state() != Operational::Stopped || server.in_maintenance() {
        return None;
    }
    server.libc_name()
}

fn look_up_directly(name: &str) -> io::Result<Vec<IpAddr>> {
    SystemWorld::default().addresses(name)
}

async fn look_up(name: &str, resolver: Resolver) -> Vec<IpAddr> {
    let name = name.to_owned();
    match run_blocking(move || resolver(&name)).await {
        Ok(Ok(addresses)) => addresses,
        Ok(Err(_)) | Err(_) => Vec::new(),
    }
}

/// Gives the server one of `addresses` in the family of its present one, unless that is among them.
fn move_server(backend: &Backend, server: &Arc<Server>, addresses: &[IpAddr]) {
    let before = server.address();
    let Some(current) = before.ip().filter(|ip| !addresses.contains(ip)) else { return };
    let Some(ip) = addresses.iter().find(|ip| ip.is_ipv4() == current.is_ipv4()) else { return };
    let address = SocketAddr::new(*ip, before.port());
    server.set_address(ServerAddress::Inet(address));
    report::address_changed(backend, server, &before, address, "libc");
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[tokio::test]
    async fn only_a_server_that_is_down_follows_its_name() {
        let text = "backend b
                server down localhost:80 check
                server up localhost:80 check
                server pinned localhost:80 check init-addr 127.0.0.9,libc\n";
        let plan = lb_proxy::testing::plan(text, None).unwrap();
        let servers = plan.backends.load()[0].servers.load().to_vec();
        for server in &servers {
            server.set_address(ServerAddress::Inet(SocketAddr::from(([127, 0, 0, 9], 80))));
            if server.name != "up" {
                server.set_operational(Operational::Stopped);
            }
        }

        update_addresses(&named_servers(&plan), look_up_directly).await;
        let addresses: Vec<String> =
            servers.iter().map(|server| server.address().ip().unwrap().to_string()).collect();
        assert_eq!(addresses, ["127.0.0.1", "127.0.0.9", "127.0.0.9"]);
    }
}

//! Converts configured addresses into server addresses.

use super::Context;
use haproxy_cfg_parser::model::{Address, Host, Refusal};
use lb_wire::net::{ServerAddress, marked_name};
use std::net::SocketAddr;

/// Converts a configured address, resolving a hostname immediately. Fails if it cannot be resolved
/// or is unsupported.
pub(crate) fn server_address(address: &Address, context: &Context<'_>) -> Result<ServerAddress, String> {
    match address {
        Address::Inet { host: Host::Name(name), ports: (port, _), .. } => {
            let ip = context.address(name).ok_or_else(|| format!("could not resolve address '{name}'"))?;
            Ok(ServerAddress::Inet(SocketAddr::new(ip, *port)))
        }
        address => literal_address(address),
    }
}

/// Converts a configured address that is not a hostname.
pub(crate) fn literal_address(address: &Address) -> Result<ServerAddress, String> {
    match address {
        Address::Inet { host, ports: (port, _), .. } => {
            let ip = match host {
                Host::Ip(ip) => *ip,
                Host::AnyV6 => std::net::Ipv6Addr::UNSPECIFIED.into(),
                _ => std::net::Ipv4Addr::UNSPECIFIED.into(),
            };
            Ok(ServerAddress::Inet(SocketAddr::new(ip, *port)))
        }
        Address::Unix(path) => Ok(ServerAddress::Unix(path.clone().into())),
        Address::Abstract(name, is_exact) => Ok(ServerAddress::Abstract(marked_name(name, *is_exact).into())),
        Address::Other(prefix, rest) if prefix == "rhttp" && rest.is_empty() => Ok(ServerAddress::Reversed),
        _ => Err(Refusal::ServerAddress.to_string()),
    }
}

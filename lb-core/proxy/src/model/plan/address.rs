//! Converts configured addresses into server addresses.

use super::Context;
use haproxy_cfg_parser::model::{Address, Host, Refusal};
use lb_wire::net::{ServerAddress, marked_name};
use std::net::SocketAddr;

/// Converts a configured address, resolving a hostname immediately. Fails if it cannot be resolved
/// or is unsupported.
pub(crate) fn server_address(address: &Address, context: &Context<'_>) -> Result<ServerAddress, String> {
    match address {
        Address::Inet { host: Host::Name(name), ports, .. } => {
            let found = context.address(name).ok_or_else(|| format!("could not resolve address '{name}'"))?;
            Ok(ServerAddress::Inet(SocketAddr::new(found, ports.0)))
        }
        address => literal_address(address),
    }
}

/// Converts a configured address that is not a hostname.
pub(crate) fn literal_address(address: &Address) -> Result<ServerAddress, String> {
    match address {
        Address::Inet { host: Host::Ip(ip), ports, .. } => {
            Ok(ServerAddress::Inet(SocketAddr::new(*ip, ports.0)))
        }
        Address::Inet { host, ports, .. } => {
            let ip = if *host == Host::AnyV6 {
                std::net::Ipv6Addr::UNSPECIFIED.into()
            } else {
                std::net::Ipv4Addr::UNSPECIFIED.into()
            };
            Ok(ServerAddress::Inet(SocketAddr::new(ip, ports.0)))
        }
        Address::Unix(path) => Ok(ServerAddress::Unix(path.as_str().into())),
        Address::Abstract(name, is_exact) => Ok(ServerAddress::Abstract(marked_name(name, *is_exact).into())),
        Address::Other(kind, place) if kind == "rhttp" && place.is_empty() => Ok(ServerAddress::Reversed),
        _ => Err(Refusal::ServerAddress.to_string()),
    }
}

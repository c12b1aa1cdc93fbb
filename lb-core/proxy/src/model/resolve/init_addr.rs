//! Determines a server's initial address (manual 5.2 "init-addr").

use crate::model::plan::Context;
use haproxy_cfg_parser::model::{Address, Host, ServerLine};
use lb_wire::net::ServerAddress;
use std::net::{IpAddr, SocketAddr};

/// Result of determining a server's initial address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum InitialAddress {
    /// The address is known.
    Known(ServerAddress),
    /// No address yet, so the server starts in maintenance.
    Deferred {
        /// The configured port.
        port: u16,
        /// Whether a lookup was attempted and failed, which should be logged.
        tried: bool,
    },
    /// No method produced an address, and `init-addr` does not include `none`.
    Failed,
    /// The server is not configured with a host name.
    NoName,
}

/// Default `init-addr` methods: the address from `load-server-state-from-file`, then the system
/// resolver.
pub const METHODS: &str = "last,libc";

/// Tries a server's `init-addr` methods in order. `last` is the address from the server state file.
pub(crate) fn initial_address(
    line: &ServerLine,
    last: Option<IpAddr>,
    context: &Context<'_>,
) -> InitialAddress {
    let Address::Inet { host: Host::Name(name), ports: (port, _), .. } = &line.address else {
        return InitialAddress::NoName;
    };
    let port = *port;
    if is_service(name, line) {
        return InitialAddress::Deferred { port, tried: false };
    }

    let mut tried = false;
    // A server with `resolvers` can get its address later.
    let default = if line.resolve.resolvers.is_some() { "last,libc,none" } else { METHODS };
    for method in line.init_addr.as_deref().unwrap_or(default).split(',') {
        let ip = match method {
            "last" => last,
            "libc" => {
                tried = true;
                // IPv4 is preferred, unless the address has a prefix such as `ipv6@`.
                let is_other_family = |ip: &IpAddr| ip.is_ipv6() != line.selects_ipv6();
                context.addresses(name).into_iter().min_by_key(is_other_family)
            }
            "none" => return InitialAddress::Deferred { port, tried },
            literal => literal.parse().ok(),
        };
        if let Some(ip) = ip {
            return InitialAddress::Known(ServerAddress::Inet(SocketAddr::new(ip, port)));
        }
    }
    InitialAddress::Failed
}

/// Returns whether a server's host name is an SRV name, such as `_http._tcp.example.com`.
pub(crate) fn is_service(name: &str, line: &ServerLine) -> bool {
    name.starts_with('_') && line.resolve.resolvers.is_some()
}

#[cfg(test)]
mod tests {
    use super::*;
    use haproxy_cfg_parser::{Source, SystemWorld, World, WorldWrapper, parse};
    use std::io;
    use std::net::{Ipv4Addr, Ipv6Addr};

    const IPV4: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
    const IPV6: IpAddr = IpAddr::V6(Ipv6Addr::LOCALHOST);

    /// A `World` in which every name has an address of each family.
    struct DualStackWorld(SystemWorld);

    impl WorldWrapper for DualStackWorld {
        fn inner(&self) -> &dyn World {
            &self.0
        }

        fn addresses(&self, _: &str) -> io::Result<Vec<IpAddr>> {
            Ok(vec![IPV6, IPV4])
        }
    }

    #[test]
    fn a_prefix_selects_the_family_of_a_server() {
        let world = DualStackWorld(SystemWorld::default());
        for (prefix, ip) in [("", IPV4), ("ipv4@", IPV4), ("ipv6@", IPV6), ("tcp6@", IPV6)] {
            let text = format!("backend b\n server s {prefix}both:80\n");
            let (config, _) = parse(&[Source::new("test.cfg", text)], &world);
            let context = Context { read: Some(&world), ..Context::new(&config, None) };

            let expected = InitialAddress::Known(ServerAddress::Inet(SocketAddr::new(ip, 80)));
            assert_eq!(initial_address(&config.proxies[0].servers[0], None, &context), expected, "{prefix}");
        }
    }
}

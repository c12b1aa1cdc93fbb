//! Source address of server connections (manual 4.2 and 5.2 "source").

use crate::model::exchange::Exchange;
use crate::model::sample::HeaderAddress;
use haproxy_cfg_parser::model::{self, Address, Host, Refusal};
use lb_wire::connect::{Origin, Ports};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

/// A compiled `source` setting.
#[derive(Debug, Default)]
pub(crate) struct Source {
    /// Local address to bind. `None` lets the kernel choose.
    address: Option<SocketAddr>,
    ports: Option<Ports>,
    interface: Option<String>,
    usesrc: Option<UseSrc>,
}

/// Non-local source address for transparent proxying (`usesrc`).
#[derive(Debug)]
enum UseSrc {
    Fixed(SocketAddr),
    /// The client's address and port.
    Client,
    /// The client's address.
    ClientIp,
    /// The address found in a request header (`hdr_ip`).
    Header(HeaderAddress),
}

impl Source {
    /// Compiles a parsed `source` setting.
    ///
    /// # Errors
    /// Returns a message if the setting is unsupported or invalid.
    pub(crate) fn new(source: &model::Source) -> Result<Self, String> {
        let Address::Inet { host, ports: (low, high), .. } = &source.address else {
            return Err(Refusal::SourceAddress.to_string());
        };
        let ip = match host {
            Host::Ip(ip) => *ip,
            Host::Any | Host::AnyV4 => Ipv4Addr::UNSPECIFIED.into(),
            _ => return Err(Refusal::SourceAddress.to_string()),
        };
        let needs_bind = !ip.is_unspecified() || *low != 0;
        let address = needs_bind.then_some(SocketAddr::new(ip, *low));
        let ports = (low != high).then(|| Ports::new(*low, *high));

        let usesrc = match source.usesrc.as_deref() {
            Some([word, ..]) => Some(UseSrc::parse(word)?),
            _ => None,
        };
        Ok(Self { address, ports, interface: source.interface.clone(), usesrc })
    }

    /// Returns whether the setting requires root privileges (`usesrc` or `interface`).
    pub(crate) fn is_privileged(&self) -> bool {
        self.usesrc.is_some() || self.interface.is_some()
    }

    /// Returns whether the kernel selects the port, and the address is one of this host's.
    pub(crate) fn is_plain(&self) -> bool {
        self.usesrc.is_none()
            && self.ports.is_none()
            && self.address.is_none_or(|address| address.port() == 0)
    }

    /// Returns whether the source address depends on the client or request, which restricts
    /// connection reuse.
    pub(crate) fn is_client_specific(&self) -> bool {
        !matches!(self.usesrc, None | Some(UseSrc::Fixed(_)))
    }

    /// Returns whether the source address comes from a request header, and so may differ for each
    /// request.
    pub(crate) fn is_request_specific(&self) -> bool {
        matches!(self.usesrc, Some(UseSrc::Header(_)))
    }

    /// Returns the source address, port range and interface for a new server connection. `exchange` is `None`
    /// for a health check.
    pub(super) fn origin(&self, exchange: Option<&Exchange>) -> Origin<'_> {
        let foreign = match (&self.usesrc, exchange) {
            (Some(usesrc), Some(exchange)) => usesrc.address(exchange),
            _ => None,
        };
        Origin {
            address: self.address,
            ports: self.ports.as_ref(),
            interface: self.interface.as_deref(),
            foreign,
        }
    }
}

impl UseSrc {
    fn parse(word: &str) -> Result<Self, String> {
        match word {
            "client" => return Ok(Self::Client),
            "clientip" => return Ok(Self::ClientIp),
            _ => {}
        }

        if let Some(args) = word.strip_prefix("hdr_ip(").and_then(|rest| rest.strip_suffix(')')) {
            let (name, occurrence) = args.split_once(',').unwrap_or((args, "-1"));
            let occurrence = occurrence.trim().parse().map_err(|_| {
                format!("'usesrc' : '{occurrence}' in '{word}' is not a valid occurrence number")
            })?;
            return Ok(Self::Header(HeaderAddress::new(name.trim(), occurrence)));
        }

        let address = word.parse().or_else(|_| word.parse().map(|ip: IpAddr| SocketAddr::new(ip, 0)));
        address.map(Self::Fixed).map_err(|_| {
            format!("'usesrc' expects <addr>[:<port>], 'client', 'clientip', or 'hdr_ip(name,#)' as argument, not '{word}'")
        })
    }

    fn address(&self, exchange: &Exchange) -> Option<SocketAddr> {
        match self {
            Self::Fixed(address) => Some(*address),
            Self::Client => exchange.src(),
            Self::ClientIp => exchange.src().map(|src| SocketAddr::new(src.ip(), 0)),
            Self::Header(header) => header.of(exchange).map(|ip| SocketAddr::new(ip, 0)),
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn parses_usesrc_arguments() {
        assert!(matches!(UseSrc::parse("client"), Ok(UseSrc::Client)));
        assert!(matches!(UseSrc::parse("clientip"), Ok(UseSrc::ClientIp)));
        assert!(matches!(UseSrc::parse("hdr_ip(x-forwarded-for,-1)"), Ok(UseSrc::Header(_))));
        assert!(matches!(UseSrc::parse("hdr_ip(x)"), Ok(UseSrc::Header(_))));
        assert!(matches!(UseSrc::parse("127.0.0.9"), Ok(UseSrc::Fixed(address)) if address.port() == 0));
        assert!(matches!(UseSrc::parse("127.0.0.9:7"), Ok(UseSrc::Fixed(address)) if address.port() == 7));
        for wrong in ["", "clients", "hdr_ip(x,y)", "host.test"] {
            assert!(UseSrc::parse(wrong).is_err(), "{wrong}");
        }
    }
}

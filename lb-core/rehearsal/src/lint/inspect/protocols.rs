//! Finds connections whose two ends speak different protocols, and listeners that compete for an address.
//!
//! If the other end is not a listener of this configuration, its port is the only evidence.

use super::Inspector;
use super::settings::has_check_connect;
use crate::chain::leads_to;
use crate::lint::checks;
use crate::lint::layout::{is_tcp, port};
use crate::listener::bound_ip;
use haproxy_cfg_parser::model::{Address, Bind, CheckKind, Host, Mode, Proxy, ServerLine};
use haproxy_cfg_parser::setting;
use lb_proxy::compile::BindSpec;
use std::collections::HashMap;
use std::net::{IpAddr, Ipv4Addr};

/// The protocol that a port conventionally carries.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Protocol {
    Http,
    Https,
    /// A protocol that starts with neither an HTTP request nor, by default, a TLS handshake.
    Other(&'static str),
}

impl Protocol {
    fn at(port: u16) -> Option<Self> {
        Some(match port {
            80 => Self::Http,
            443 | 6443 | 8443 | 9443 => Self::Https,
            22 => Self::Other("SSH"),
            25 | 587 => Self::Other("SMTP"),
            389 => Self::Other("LDAP"),
            1433 => Self::Other("SQL Server"),
            1883 => Self::Other("MQTT"),
            3306 => Self::Other("MySQL"),
            3389 => Self::Other("RDP"),
            5432 => Self::Other("PostgreSQL"),
            5672 => Self::Other("AMQP"),
            6379 => Self::Other("Redis"),
            27017 => Self::Other("MongoDB"),
            _ => return None,
        })
    }
}

/// Returns whether all ports of `bind` are conventional ports of `protocol`.
fn is_bound_for(bind: &Bind, protocol: Protocol) -> bool {
    bind.addresses.iter().all(|(address, _)| port(address).and_then(Protocol::at) == Some(protocol))
}

/// Returns whether a frontend relays its clients' TLS without decrypting it.
pub(super) fn passes_tls(frontend: &Proxy) -> bool {
    let mut conditions = frontend.tcp_request_content.iter().filter_map(|rule| rule.condition.as_ref());
    is_tcp(frontend)
        && !frontend.binds.is_empty()
        && frontend.binds.iter().all(|bind| !bind.options.ssl && is_bound_for(bind, Protocol::Https))
        && !conditions.any(|condition| condition.text.to_lowercase().contains("http"))
}

/// Returns whether `server` certainly connects to `bind`.
///
/// A loopback address other than 127.0.0.1 is often a placeholder, so it counts only if `bind` has that exact address.
fn connects_to(server: &ServerLine, bind: &BindSpec) -> bool {
    let is_explicit = match server.address {
        Address::Inet { host: Host::Ip(ip), .. } => ip == Ipv4Addr::LOCALHOST || Some(ip) == bound_ip(bind),
        _ => true,
    };
    is_explicit && !server.disabled && !server.has(setting::NAMESPACE) && leads_to(server, bind)
}

impl Inspector<'_> {
    pub(super) fn check_protocols(&self) {
        let mut by_port: HashMap<u16, Vec<&BindSpec>> = HashMap::new();
        for bind in self.subject.listeners().filter(|bind| !self.layout.is_uncertain(&bind.place)) {
            by_port.entry(bind.listener.port).or_default().push(bind);
        }
        for binds in by_port.values() {
            self.check_duplicates(binds);
        }

        for &proxy in &self.proxies {
            for bind in &proxy.binds {
                if let Some(reason) = listener_mismatch(proxy, bind) {
                    self.report(checks::PROTOCOL_MISMATCH, &bind.place, reason);
                }
            }
            for server in &proxy.servers {
                let mut binds = by_port.get(&port(&server.address).unwrap_or(0)).into_iter().flatten();
                let reason = match binds.find(|bind| connects_to(server, bind)) {
                    Some(bind) => self.chain_mismatch(proxy, server, bind),
                    None => self.server_mismatch(proxy, server),
                };
                if let Some(reason) = reason {
                    self.report(checks::PROTOCOL_MISMATCH, &server.place, reason);
                } else if let Some(reason) = health_check_mismatch(proxy, server) {
                    self.report(checks::FAILING_CHECK, &server.place, reason);
                }
            }
        }
    }

    /// Compares listeners that have the same port.
    fn check_duplicates(&self, binds: &[&BindSpec]) {
        let mut owners: HashMap<_, &BindSpec> = HashMap::new();
        for &bind in binds {
            let Address::Inet { host, .. } = &bind.address else { continue };
            if matches!(host, Host::Name(_))
                || self.layout.words(&bind.place).iter().any(|word| word == "namespace")
            {
                continue;
            }
            let is_ipv6 = matches!(host, Host::AnyV6 | Host::Ip(IpAddr::V6(_)));
            let socket = (bound_ip(bind), is_ipv6, bind.options.has(setting::DGRAM), &bind.options.interface);

            let first = *owners.entry(socket).or_insert(bind);
            let differs = first.proxy != bind.proxy
                || first.options.ssl != bind.options.ssl
                || first.options.accept_proxy != bind.options.accept_proxy
                || first.options.all(setting::CRT).ne(bind.options.all(setting::CRT));
            if differs {
                self.report(
                    checks::DUPLICATE_BIND,
                    &bind.place,
                    format!("{} has the same address.", first.place),
                );
            }
        }
    }

    /// Returns whether the data that `proxy` forwards is certainly not encrypted by the client.
    fn has_cleartext(&self, proxy: &Proxy) -> bool {
        proxy.mode == Mode::Http
            || self.layout.all_binds(proxy, |bind| bind.options.ssl || is_bound_for(bind, Protocol::Http))
    }

    /// Compares a server with the listener of this configuration that it connects to.
    fn chain_mismatch(&self, proxy: &Proxy, server: &ServerLine, bind: &BindSpec) -> Option<String> {
        let next_frontend = self.subject.frontend(&bind.proxy)?;
        let may_expect_proxy_header = bind.options.accept_proxy
            || next_frontend.tcp_request_connection.iter().any(|rule| rule.action.name == "expect-proxy");
        let is_loop = matches!(self.layout.backends(next_frontend), [only] if only.place == proxy.place)
            && next_frontend.use_backend.is_empty()
            && next_frontend.http_request.is_empty();

        let problem = if is_loop {
            "sends every request back to this backend"
        } else if server.proxy_version().is_some()
            && !may_expect_proxy_header
            && (next_frontend.mode == Mode::Http || bind.options.ssl)
        {
            "lacks 'accept-proxy'"
        } else if server.proxy_version().is_none() && bind.options.accept_proxy {
            "expects a PROXY header; add 'send-proxy-v2'"
        } else if server.ssl && !bind.options.ssl && next_frontend.mode == Mode::Http {
            "does not expect TLS"
        } else if !server.ssl && bind.options.ssl && self.has_cleartext(proxy) {
            "expects TLS; add 'ssl'"
        } else if is_tcp(proxy)
            && server.proxy_version().is_none()
            && server.source.is_none()
            && proxy.source.is_none()
            && next_frontend.mode == Mode::Http
            && self.layout.line(next_frontend, "option forwardfor").is_some()
        {
            "forwards lb's address as the client's; add 'send-proxy-v2' here and 'accept-proxy' there"
        } else {
            return None;
        };
        Some(format!("This server is the listener at {}, which {problem}.", bind.place))
    }

    fn server_mismatch(&self, proxy: &Proxy, server: &ServerLine) -> Option<String> {
        let is_tls_passthrough = self.layout.all_frontends(proxy, passes_tls);
        if server.ssl && is_tcp(proxy) && is_tls_passthrough {
            return Some("The client's TLS passes through, and 'ssl' encrypts it again. To encrypt only the checks, use 'check-ssl'.".into());
        }
        // Rules can tell the protocols on one port apart.
        let gets_only_tls = is_tls_passthrough
            && self.layout.all_frontends(proxy, |frontend| frontend.use_backend.is_empty());
        if gets_only_tls && proxy.mode == Mode::Http {
            return Some("The client's TLS passes through to a backend in 'mode http'.".into());
        }

        let inherits_port = match &server.address {
            Address::Inet { host: Host::Ip(ip), ports: (0, 0), offset: None } => !ip.is_unspecified(),
            _ => false,
        };
        if inherits_port
            && !server.ssl
            && self.layout.all_binds(proxy, |bind| bind.options.ssl && is_bound_for(bind, Protocol::Https))
        {
            return Some("Without a port, the server gets cleartext on the listener's HTTPS port.".into());
        }

        let port = port(&server.address)?;
        Some(match Protocol::at(port)? {
            Protocol::Https if !server.ssl && !server.no_ssl && self.has_cleartext(proxy) => {
                format!(
                    "Port {port} usually expects TLS, but gets cleartext. Add 'ssl', or 'no-ssl' if that is meant."
                )
            }
            Protocol::Http if server.ssl || gets_only_tls => {
                format!("Port {port} usually expects cleartext, but gets TLS.")
            }
            Protocol::Other(name) if proxy.mode == Mode::Http => {
                format!("Port {port} usually carries {name}, which needs 'mode tcp'.")
            }
            _ => return None,
        })
    }
}

fn listener_mismatch(proxy: &Proxy, bind: &Bind) -> Option<&'static str> {
    let options = &bind.options;
    let alpn = options.get(setting::ALPN);
    let has_port = |number: u16| bind.addresses.iter().any(|(address, _)| port(address) == Some(number));

    if proxy.mode != Mode::Http {
        None
    } else if has_port(443) && !options.ssl && !options.accept_proxy {
        Some("Clients send TLS to port 443. Add 'ssl crt FILE', or pass it through in 'mode tcp'.")
    } else if has_port(80) && options.ssl {
        Some("Clients send cleartext to port 80, but 'ssl' applies to every address of this line.")
    } else if options.is_quic() && alpn.is_some_and(|list| !list.contains("h3")) {
        Some("A QUIC listener needs 'alpn h3'.")
    } else if options.get(setting::PROTO) == Some("h2") && alpn.is_some_and(|list| list.contains("http/1")) {
        Some("'alpn' offers HTTP/1, but 'proto h2' accepts only HTTP/2.")
    } else {
        None
    }
}

fn health_check_mismatch(proxy: &Proxy, server: &ServerLine) -> Option<&'static str> {
    if !server.check.enabled
        || has_check_connect(proxy)
        || server.has(setting::HEALTHCHECK)
        || server.has(setting::NO_CHECK_SSL)
    {
        return None;
    }
    // A check with its own port or address inherits neither TLS nor the PROXY header (manual 5.2).
    let is_separate = server.check.port.is_some() || server.check.addr.is_some();
    let is_encrypted = server.has(setting::CHECK_SSL) || server.ssl && !is_separate;
    let target = server.check.port.or(port(&server.address))?;
    let is_traffic_port = server.check.addr.is_none() && Some(target) == port(&server.address);
    let expects_tls =
        server.ssl && is_traffic_port || Protocol::at(target) == Some(Protocol::Https) && !server.no_ssl;

    Some(match proxy.checks.kind {
        CheckKind::SslHello if is_encrypted => {
            "'option ssl-hello-chk' sends its handshake inside the check's own TLS."
        }
        CheckKind::Http(_) if expects_tls && !is_encrypted => {
            "The HTTP check goes in cleartext to a TLS port. Add 'check-ssl'."
        }
        CheckKind::Http(_)
            if is_separate
                && is_traffic_port
                && server.proxy_version().is_some()
                && !server.has(setting::CHECK_SEND_PROXY) =>
        {
            "With 'port', the check omits the PROXY header. Add 'check-send-proxy'."
        }
        CheckKind::Http(_) if matches!(Protocol::at(target), Some(Protocol::Other(_))) => {
            "The HTTP check goes to a port that usually carries another protocol. Give the check a 'port'."
        }
        _ => return None,
    })
}

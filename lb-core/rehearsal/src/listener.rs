//! Selects the listener that a request reaches, and what the client negotiates with it.

use crate::client::http2_head;
use crate::derive::{connection_sources, plain_requests};
use crate::explanation::Explanation;
use crate::request::{Request, Url, Variant, Version};
use crate::simulate::Detail;
use crate::stand_in::{RUN_CONTEXT, report_assumption, supplied_value};
use crate::subject::Subject;
use haproxy_cfg_parser::model::{Address, Host, Mode, Place};
use haproxy_cfg_parser::setting;
use lb_proxy::compile::BindSpec;
use lb_proxy::serve::trace::Trace;
use lb_tls::SessionInfo;
use std::collections::HashMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

/// Default addresses of the simulated connection, from the range for documentation (RFC 5737).
pub(crate) const CLIENT: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1));
pub(crate) const LISTENER: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 254));
const PROXY_HEADER_SENDER: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 253));
pub(crate) const CLIENT_PORT: u16 = 50_000;

/// Returns the listener's address, unless it is a wildcard.
pub(crate) fn bound_ip(bind: &BindSpec) -> Option<IpAddr> {
    match bind.address {
        Address::Inet { host: Host::Ip(ip), .. } if !ip.is_unspecified() => Some(ip),
        _ => None,
    }
}

fn is_ipv6(bind: &BindSpec) -> bool {
    matches!(bind.address, Address::Inet { host: Host::AnyV6 | Host::Ip(IpAddr::V6(_)), .. })
}

/// Returns whether an IPv6 listener also accepts IPv4, with the default of `net.ipv6.bindv6only`.
fn is_dual_stack(bind: &BindSpec) -> bool {
    is_ipv6(bind) && bound_ip(bind).is_none() && !bind.options.v6only
}

fn accepts_family(bind: &BindSpec, ip: IpAddr) -> bool {
    is_dual_stack(bind) || is_ipv6(bind) == ip.is_ipv6()
}

/// Returns an address as the listener's socket reports it.
pub(crate) fn as_accepted(bind: &BindSpec, ip: IpAddr, port: u16) -> SocketAddr {
    match ip {
        IpAddr::V4(ip) if is_dual_stack(bind) => (ip.to_ipv6_mapped(), port).into(),
        _ => (ip, port).into(),
    }
}

pub(crate) fn expects_proxy_header(bind: &BindSpec) -> bool {
    bind.options.accept_proxy || bind.listener.accept_netscaler.is_some()
}

/// Returns the only HTTP version that `bind` accepts, if it has just one.
pub(crate) fn fixed_version(bind: &BindSpec) -> Option<Version> {
    if bind.options.is_quic() {
        return Some(Version::Http3);
    }
    match bind.options.get(setting::PROTO) {
        Some("h1") => Some(Version::Http1),
        Some("h2") => Some(Version::Http2),
        _ => None,
    }
}

impl Subject {
    /// Finds, for each listener with `accept-proxy`, a sender of the header that its connection rules admit.
    pub(crate) fn find_proxy_header_senders(&self) -> HashMap<Place, IpAddr> {
        let mut all = HashMap::new();
        for bind in self.listeners().filter(|bind| expects_proxy_header(bind)) {
            let Some(proxy) = self.frontend(&bind.proxy) else { continue };
            if all.contains_key(&bind.place) {
                continue;
            }

            let rules = &proxy.tcp_request_connection;
            let is_admitted = |via: &IpAddr| {
                let request = Request { via: Some(*via), ..plain_requests(self, bind).swap_remove(0) };
                let steps = self
                    .run_once(&request, Detail::Matches, Some(bind))
                    .map(|result| result.trace.steps)
                    .unwrap_or_default();
                let mut refusals =
                    rules.iter().filter(|rule| matches!(rule.action.name, "reject" | "silent-drop"));
                !refusals.any(|rule| steps.iter().any(|step| step.matched && step.place == rule.place))
            };

            let sender = if rules.is_empty() || is_admitted(&PROXY_HEADER_SENDER) {
                PROXY_HEADER_SENDER
            } else {
                connection_sources(self, proxy).into_iter().find(is_admitted).unwrap_or(PROXY_HEADER_SENDER)
            };
            all.insert(bind.place.clone(), sender);
        }
        all
    }

    /// Lists the other ways in which a client can send `request` to the address of `bind`.
    pub(crate) fn variants(
        &self,
        bind: &BindSpec,
        request: &Request,
        url: &Url,
        result: &Explanation,
    ) -> Vec<Variant> {
        let Some(proxy) = self.frontend(&bind.proxy) else { return Vec::new() };
        let mut all = Vec::new();
        if request.version.is_none()
            && url.is_http()
            && !bind.options.is_quic()
            && http2_head(request, url).is_some()
        {
            // Without ALPN, a client can still start with the HTTP/2 preface.
            let allows_h2_upgrade =
                self.config.serves_http2() && !proxy.options.has(setting::OPTION_DISABLE_H2_UPGRADE);
            let is_parsed_as_http = proxy.mode == Mode::Http || result.trace.status.is_some();
            let is_passed_through = url.is_tls() && !bind.options.ssl;
            let has_http2 =
                is_passed_through || is_parsed_as_http && (allows_h2_upgrade || result.offers_http2);
            if has_http2 && fixed_version(bind).is_none() {
                all.push(Variant::Over(Version::Http2));
            }

            let is_quic_counterpart = |other: &BindSpec| {
                other.options.is_quic()
                    && other.listener.port == bind.listener.port
                    && bound_ip(other).zip(bound_ip(bind)).is_none_or(|(one, other)| one == other)
                    && request.frontend.as_ref().is_none_or(|name| other.proxy == *name)
                    && request.destination.or(url.ip()).is_none_or(|ip| accepts_family(other, ip))
            };
            if url.is_tls() && self.listeners().any(is_quic_counterpart) {
                all.push(Variant::Over(Version::Http3));
            }
        }

        let has_data = request.body.as_ref().is_some_and(|body| !body.is_empty())
            || proxy.mode == Mode::Tcp && url.scheme != "tcp";
        if request.late.is_none() && has_data {
            all.push(Variant::Late);
        }
        all
    }

    /// Returns the listener that fits the request best.
    pub(crate) fn listener(&self, request: &Request, url: &Url) -> Result<&BindSpec, String> {
        let destination = request.destination.or(url.ip());
        let client = destination.or(request.source).unwrap_or(CLIENT);
        let is_reached = |bind: &BindSpec| {
            bind.listener.port == url.port
                && destination.is_none_or(|ip| accepts_family(bind, ip))
                && destination.zip(bound_ip(bind)).is_none_or(|(destination, own)| destination == own)
        };
        let mut candidates: Vec<&BindSpec> = self
            .listeners()
            .filter(|bind| {
                request.version.is_none_or(|version| bind.options.is_quic() == (version == Version::Http3))
            })
            .filter(|bind| request.frontend.as_ref().map_or(is_reached(bind), |name| bind.proxy == *name))
            .collect();

        // `false` sorts first, so each element is a drawback, the most serious first.
        candidates.sort_by_key(|bind| {
            (
                !is_reached(bind),
                bind.options.is_quic(),
                !accepts_family(bind, client),
                bound_ip(bind) != destination,
                is_ipv6(bind) != client.is_ipv6(),
                bind.options.ssl != url.is_tls(),
            )
        });

        let Some(first) = candidates.first() else {
            let all: Vec<String> = self
                .listeners()
                .take(10)
                .map(|bind| format!("{} at {}", bind.proxy, bind.address_text))
                .collect();
            return Err(format!("No frontend listens there; the configuration has [{}].", all.join(", ")));
        };
        note_ambiguity(first, &candidates, destination);
        Ok(first)
    }
}

/// Records an assumption if the client could also reach another of the `candidates`.
fn note_ambiguity(selected: &BindSpec, candidates: &[&BindSpec], destination: Option<IpAddr>) {
    let other_frontend = candidates.iter().find(|other| {
        other.proxy != selected.proxy
            && other.options.is_quic() == selected.options.is_quic()
            && (destination.is_none() || bound_ip(other) == bound_ip(selected))
    });
    if let Some(other) = other_frontend {
        let text = format!(
            "the client connects to {} and not to {}; give the destination or the frontend",
            selected.proxy, other.proxy
        );
        report_assumption(None, &selected.place, text);
    }

    let socket = |bind: &BindSpec| (bind.listener.port, bound_ip(bind), is_ipv6(bind));
    let other_protocol = candidates.iter().find(|other| {
        socket(other) == socket(selected)
            && other.listener.port != 0
            && !other.options.is_quic()
            && other.options.ssl != selected.options.ssl
    });
    if let Some(other) = other_protocol {
        let text =
            format!("the client connects to this listener, although {} has the same address", other.place);
        report_assumption(None, &selected.place, text);
    }
}

/// Simulates the TLS handshake, and records the listener and the selected certificate in `result`.
///
/// Returns `None` for a listener without `ssl`. The error is the reason for which a real handshake would fail.
pub(crate) fn handshake(
    bind: &BindSpec,
    request: &Request,
    url: &Url,
    result: &mut Explanation,
) -> Result<Option<SessionInfo>, String> {
    result.bind = Some(bind.place.to_string());
    let client = Some(SocketAddr::new(request.source.unwrap_or(CLIENT), CLIENT_PORT));
    result.trace = Trace {
        client,
        frontend: bind.proxy.clone(),
        listener: bind.listener.address.clone(),
        ..Trace::default()
    };

    let Some(endpoint) = &bind.listener.tls else { return Ok(None) };
    if !url.is_tls() {
        return Err("The listener expects TLS.".into());
    }

    let unreadable = endpoint.served_names().into_iter().find(|(_, names)| names.is_none());
    let mut selected = endpoint.rehearse(request.server_name(url), url.ip());
    if let Some((file, _)) = unreadable {
        report_assumption(
            None,
            &bind.place,
            format!("the certificate is the one shown; '{file}' is unreadable, so its names are unknown"),
        );
        result.unknown_certificate = Some(format!("'{file}'"));
        if selected.is_none() {
            result.unknown.insert(format!("'{file}'"));
            selected = endpoint.rehearse_unreadable(request.server_name(url));
        }
    }

    let mut selected = selected.ok_or("No certificate matches the server name, and 'strict-sni' is set.")?;
    result.certificate = Some(selected.certificate);
    result.offers_http2 = selected.offers_http2;
    selected.session.alpn = match request.version.or(fixed_version(bind)).unwrap_or(Version::Http1) {
        _ if !url.is_http() => None,
        Version::Http1 => selected.offers_http1.then(|| b"http/1.1".into()),
        Version::Http2 => selected.offers_http2.then(|| b"h2".into()),
        Version::Http3 => Some(b"h3".into()),
    };

    // An unreadable `crt-list` may have its own `verify` options.
    let may_have_certificate = selected.requests_client_certificate || result.unknown_certificate.is_some();
    RUN_CONTEXT.with_borrow_mut(|context| context.may_have_client_certificate = may_have_certificate);
    if selected.needs_client_certificate {
        // The client has a certificate only if the user declares that with `--assume ssl_c_used=1`.
        let value = supplied_value("ssl_c_used");
        if value.is_none() {
            report_assumption(Some("ssl_c_used"), &bind.place, "is 0");
        }
        if !matches!(value.as_deref(), Some("1" | "true")) {
            return Err("The listener requires a client certificate.".into());
        }
    }
    Ok(Some(selected.session))
}

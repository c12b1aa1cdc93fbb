//! Follows a request whose server is another listener of the same configuration.
//!
//! A common example is a TCP frontend that routes by SNI to a local HTTPS frontend. Each listener is one *hop*, and is
//! rehearsed separately with the request that the previous hop has forwarded.

use crate::client::CONNECTION_HEADERS;
use crate::explanation::Explanation;
use crate::listener::bound_ip;
use crate::request::{Experiment, Request, Response, Url, Version, header_value};
use crate::simulate::Detail;
use crate::subject::Subject;
use haproxy_cfg_parser::model::{Address, Host, ServerLine};
use haproxy_cfg_parser::setting;
use lb_proxy::compile::BindSpec;
use std::net::{IpAddr, Ipv4Addr};

/// Maximum number of times that a request is followed to another listener.
const MAX_HOPS: usize = 5;
const UNCACHEABLE_STATUS: u16 = 202;

/// Returns the IP address of `server`, or `None` for a host name. `localhost`, wildcards and Unix sockets
/// count as 127.0.0.1.
fn ip_of(server: &ServerLine) -> Option<IpAddr> {
    match &server.address {
        Address::Inet { host: Host::Ip(ip), .. } if !ip.is_unspecified() => Some(*ip),
        Address::Inet { host: Host::Name(name), .. } if name != "localhost" => None,
        _ => Some(Ipv4Addr::LOCALHOST.into()),
    }
}

/// Returns whether connections to `server` arrive at `bind`.
pub(crate) fn leads_to(server: &ServerLine, bind: &BindSpec) -> bool {
    match (&server.address, &bind.address) {
        (Address::Inet { ports, .. }, Address::Inet { .. }) => {
            let is_bound = |ip: IpAddr| bound_ip(bind).map_or(ip.is_loopback(), |bound| bound == ip);
            ports.0 == bind.listener.port && !bind.options.is_quic() && ip_of(server).is_some_and(is_bound)
        }
        // A server's path is relative to the `chroot`.
        (Address::Unix(to), Address::Unix(bound)) => {
            bound.as_path().ends_with(to.as_path().strip_prefix("/").unwrap_or(to.as_path()))
        }
        (Address::Abstract(to, _), Address::Abstract(bound, _)) => to == bound,
        _ => false,
    }
}

/// Removes the hop-by-hop and framing headers, which are regenerated for the next hop.
fn without_framing(headers: &[String]) -> Vec<String> {
    let is_framing = |line: &String| {
        CONNECTION_HEADERS.iter().chain(&["content-length"]).any(|name| header_value(line, name).is_some())
    };
    headers.iter().filter(|line| !is_framing(line)).cloned().collect()
}

/// Returns the request that `server` receives.
fn forwarded_request(
    request: &Request,
    result: &Explanation,
    server: &ServerLine,
) -> Result<Request, String> {
    let mut url = Url::parse(&request.url)?;
    let mut next = Request { frontend: None, via: ip_of(server), ..request.clone() };
    if server.proxy_version().is_some() {
        next.source = result.trace.client.map(|client| client.ip().to_canonical());
    } else {
        next.source = next.via;
        next.destination = next.via;
    }

    // An HTTP proxy records the request line and headers that it forwards. A TCP proxy passes on the original request.
    if let Some((first, headers)) = result.trace.forwarded.split_first() {
        let (method, target) = first.split_once(' ').unwrap_or_default();
        url.target = target.into();
        next.method = Some(method.into());
        next.headers = without_framing(headers);
        let is_http2 = [setting::PROTO, setting::ALPN]
            .into_iter()
            .filter_map(|key| server.get(key))
            .any(|word| word.starts_with("h2"));
        next.version = Some(if is_http2 { Version::Http2 } else { Version::Http1 });
    } else {
        next.headers = Request::with_url_headers(&request.headers, &url);
    }

    // Unless the client's TLS passes through undecrypted, the `server` line determines the encryption. An empty server
    // name means that no SNI is sent.
    if result.certificate.is_some() || !url.is_tls() {
        url.scheme = match (url.is_http(), server.ssl) {
            (true, true) => "https",
            (true, false) => "http",
            (false, true) => "tls",
            (false, false) => "tcp",
        };
        next.sni = server.sni.is_none().then(String::new);
    }
    next.url = url.to_string();
    Ok(next)
}

impl Subject {
    /// Runs `request` through all the listeners that it passes.
    pub(crate) fn run(&self, request: &Request, detail: Detail) -> Result<Explanation, String> {
        self.follow(request, detail, None, MAX_HOPS)
    }

    /// Runs `request` on one listener, and recursively on the listener that its server leads to. `bind` is `None` for
    /// the first hop, whose listener is selected by the request.
    fn follow(
        &self,
        request: &Request,
        detail: Detail,
        bind: Option<&BindSpec>,
        hops_left: usize,
    ) -> Result<Explanation, String> {
        // The first run only finds the next hop. Its simulated response must not enter a cache, so it gets an
        // uncacheable status.
        let is_cache_enabled = request.experiment == Some(Experiment::Cached);
        let mut probe = request.clone();
        if is_cache_enabled {
            probe.response.status = Some(UNCACHEABLE_STATUS);
        }
        let mut result = self.run_once(&probe, detail, bind)?;

        let Some((server, next_bind)) = self.next_listener(&result) else {
            return if is_cache_enabled { self.run_once(request, detail, bind) } else { Ok(result) };
        };
        if hops_left == 0 {
            result.unknown.insert("a server that leads back to its own frontend".into());
            return Ok(result);
        }
        if server.proxy_version().is_some() && !self.can_read_proxy_header(next_bind) {
            result.unknown.insert(format!("a PROXY header that {} does not expect", next_bind.place));
            return Ok(result);
        }

        let mut next = if next_bind.options.accept_proxy && server.proxy_version().is_none() {
            let mut refused = Explanation::default();
            refused.trace.reason =
                format!("{} expects a PROXY header, but the server has no 'send-proxy'.", next_bind.place);
            refused
        } else {
            self.follow(
                &forwarded_request(request, &result, server)?,
                detail,
                Some(next_bind),
                hops_left - 1,
            )?
        };

        if result.trace.forwarded.is_empty() {
            // A TCP proxy relays the next listener's response unchanged.
            result.trace.status = next.trace.status;
            result.response_headers.clone_from(&next.response_headers);
            result.response_body.clone_from(&next.response_body);
            result.variants.append(&mut next.variants);
            result.variants.sort();
            result.variants.dedup();
        } else {
            // Run this hop again, so that its response rules see the next listener's response.
            let response = Response {
                status: next.trace.status,
                headers: without_framing(&next.response_headers),
                body: next.response_body.clone(),
                is_missing: next.trace.status.is_none(),
            };
            result = self.run_once(&Request { response, ..request.clone() }, detail, bind)?;
        }

        // The first hop's result carries the assumptions and unknown inputs of the whole chain.
        result.unknown.append(&mut next.unknown);
        result.unknown_page = result.unknown_page.or(next.unknown_page.take());
        next.assumptions.retain(|inner| !result.assumptions.contains(inner));
        result.assumptions.append(&mut next.assumptions);
        result.unused.retain(|name| next.unused.contains(name));
        result.error = result.error.or(next.error.take());
        result.next = Some(Box::new(next));
        Ok(result)
    }

    fn can_read_proxy_header(&self, bind: &BindSpec) -> bool {
        let rules = self.frontend(&bind.proxy).map_or(&[][..], |proxy| &proxy.tcp_request_connection);
        bind.options.accept_proxy || rules.iter().any(|rule| rule.action.name == "expect-proxy")
    }

    fn next_listener(&self, result: &Explanation) -> Option<(&ServerLine, &BindSpec)> {
        let name = result.trace.server.as_ref()?;
        let server = self
            .backend(result.trace.backend.as_ref()?)?
            .servers
            .iter()
            .find(|server| server.name == *name)?;
        Some((server, self.listeners().find(|bind| leads_to(server, bind))?))
    }

    /// Returns whether `bind` is reachable only from this machine, and a server of the configuration connects to it.
    pub(crate) fn is_internal(&self, bind: &BindSpec) -> bool {
        let is_local = bind.listener.port == 0 || bound_ip(bind).is_some_and(|ip| ip.is_loopback());
        is_local
            && self
                .config
                .proxies
                .iter()
                .flat_map(|proxy| &proxy.servers)
                .any(|server| leads_to(server, bind))
    }
}

//! Serialises an HTTP check request in HAProxy's format.

use super::Template;
use crate::model::exchange::Exchange;
use crate::model::log::Format;
use crate::model::server::{Operational, Server};
use lb_wire::http::Method;
use lb_wire::net::ServerAddress;
use std::sync::atomic::Ordering::Relaxed;

/// A compiled request.
#[derive(Debug)]
pub struct Request {
    pub(crate) method: Vec<u8>,
    pub(crate) uri: Template,
    pub(crate) version: Vec<u8>,
    pub(crate) headers: Vec<(Vec<u8>, Format)>,
    pub(crate) body: Template,
    /// `http-check send-state`.
    pub(crate) send_state: bool,
}

impl Request {
    /// Returns the method, which determines whether the response has a body.
    pub fn method(&self) -> Method {
        Method::of(&self.method)
    }

    /// Serialises the request.
    pub fn write(&self, server: &Server, exchange: Option<&Exchange>) -> Vec<u8> {
        let mut out = Vec::with_capacity(256);
        let render = |format: &Format| match exchange {
            Some(exchange) => format.text(exchange),
            None => format.constant().unwrap_or_default(),
        };
        let headers: Vec<_> = self.headers.iter().map(|(name, format)| (name, render(format))).collect();
        let mut uri = self.uri.text(exchange);
        if let Some((_, host)) =
            headers.iter().find(|(name, value)| name.as_slice() == b"host" && !value.is_empty())
        {
            uri = with_authority(&uri, host).unwrap_or(uri);
        }

        out.extend_from_slice(&self.method);
        out.push(b' ');
        out.extend_from_slice(if uri.is_empty() { b"/" } else { &uri });
        out.push(b' ');
        out.extend_from_slice(&self.version);
        out.extend_from_slice(b"\r\n");

        let is_http11 = is_http11_or_later(&self.version);
        let mut connection = None;
        for (name, value) in headers {
            if value.is_empty() {
                continue;
            }
            if name == b"connection" {
                connection = Some(value);
                continue;
            }
            write_header(name, &value, &mut out);
        }
        if self.send_state {
            write_header(b"x-haproxy-server-state", state(server, exchange).as_bytes(), &mut out);
        }

        let body = self.body.text(exchange);
        let usually_has_no_body =
            matches!(self.method(), Method::Options | Method::Get | Method::Head | Method::Delete);
        if !usually_has_no_body || !body.is_empty() {
            write_header(b"content-length", itoa::Buffer::new().format(body.len()).as_bytes(), &mut out);
        }

        let is_keep_alive = |value: &Vec<u8>| value.eq_ignore_ascii_case(b"keep-alive");
        match (&connection, is_http11) {
            // Omit the `Connection` header when it matches the HTTP version's default.
            (None, false) => {}
            (None, true) => write_header(b"connection", b"close", &mut out),
            (Some(value), true) if is_keep_alive(value) => {}
            (Some(value), false) if value.eq_ignore_ascii_case(b"close") => {}
            (Some(value), _) => write_header(b"connection", value, &mut out),
        }

        out.extend_from_slice(b"\r\n");
        out.extend_from_slice(&body);
        out
    }
}

/// Replaces the authority of an absolute `uri`, which a server prefers to `Host` (RFC 9112 3.2.2).
fn with_authority(uri: &[u8], host: &[u8]) -> Option<Vec<u8>> {
    let scheme_len = uri.iter().take_while(|byte| byte.is_ascii_alphabetic()).count();
    let rest = uri[scheme_len..].strip_prefix(b"://")?;
    let end = rest.iter().position(|byte| matches!(byte, b'/' | b'?')).unwrap_or(rest.len());
    Some([&uri[..scheme_len + 3], host, &rest[end..]].concat())
}

fn write_header(name: &[u8], value: &[u8], out: &mut Vec<u8>) {
    out.extend_from_slice(name);
    out.extend_from_slice(b": ");
    out.extend_from_slice(value);
    out.extend_from_slice(b"\r\n");
}

/// Returns whether `version` is HTTP/1.1 or later.
fn is_http11_or_later(version: &[u8]) -> bool {
    version.strip_prefix(b"HTTP/").is_some_and(|number| number > b"1.0".as_slice())
}

/// Describes a server's health. Unlike its status in the statistics, this ignores drain mode and agents.
fn health(server: &Server) -> String {
    let Some(check) = &server.check else { return "no check".into() };
    let health = check.last().health;
    let state = match server.state() {
        Operational::Stopped if health.value() == 0 => return "DOWN".into(),
        Operational::Stopped => return format!("DOWN {}/{}", health.value(), health.rise()),
        Operational::Stopping => "NOLB",
        Operational::Starting | Operational::Running => "UP",
    };
    if health.is_full() {
        return state.into();
    }
    format!("{state} {}/{}", i64::from(health.value()) - i64::from(health.rise()) + 1, health.fall())
}

/// Builds the `X-Haproxy-Server-State` header value (`http-check send-state`).
fn state(server: &Server, exchange: Option<&Exchange>) -> String {
    let (address, port) = match server.address() {
        ServerAddress::Inet(address) => (address.ip().to_string(), address.port().to_string()),
        ServerAddress::Unix(_) | ServerAddress::Abstract(_) => ("unix".into(), String::new()),
        ServerAddress::Unresolved(port) => (String::new(), port.to_string()),
        ServerAddress::Reversed => Default::default(),
    };

    let backend = exchange.and_then(|exchange| exchange.backend.as_ref());
    let (weight, backend_weight) = match backend {
        Some(backend) => (
            backend.balance.effective_weight(server),
            backend.balance.total_effective_weight(&backend.servers.load()),
        ),
        None => (server.weight(), 0),
    };
    let backend_sessions = server.pool.sessions();
    format!(
        "{}; address={address}; port={port}; name={}/{}; node={}; weight={weight}/{backend_weight}; scur={}/{backend_sessions}; qcur={}",
        health(server),
        server.backend,
        server.name,
        lb_wire::process::facts().node,
        server.served.load(Relaxed),
        server.queued.load(Relaxed),
    )
}

impl Template {
    /// Evaluates the template to bytes.
    pub(crate) fn text(&self, exchange: Option<&Exchange>) -> Vec<u8> {
        match self {
            Self::Bytes(bytes) => bytes.clone(),
            Self::Format(format) => match exchange {
                Some(exchange) => format.text(exchange),
                None => format.constant().unwrap_or_default(),
            },
        }
    }

    /// Returns whether the template must be evaluated for each check.
    pub(crate) fn is_dynamic(&self) -> bool {
        matches!(self, Self::Format(format) if format.constant().is_none())
    }
}

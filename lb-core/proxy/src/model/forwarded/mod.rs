//! The `Forwarded` header (RFC 7239): generation for `option forwarded`, and parsing.

#[cfg(test)]
mod tests;

use crate::base::http::forwarded::{is_hidden, is_host, node_name, node_port};
use crate::base::sample::{Place, Sample};
use crate::model::exchange::Exchange;
use crate::model::plan::Context;
use crate::model::sample::Expr;
use haproxy_cfg_parser::model::{self, ForwardedValue};
use lb_wire::http::HeaderId;
use std::io::Write as _;
use std::net::{IpAddr, SocketAddr};

/// A compiled `option forwarded`.
#[derive(Debug)]
pub struct Forwarded {
    proto: bool,
    host: Option<Value>,
    proxy: Option<Node>,
    client: Option<Node>,
}

/// Specifies how to compute a parameter of the `Forwarded` header, such as `host` or `for`.
#[derive(Debug)]
enum Value {
    /// The standard value, such as the `Host` header for `host` or the client's address for `for`.
    Default,
    /// A sample expression.
    Expr(Expr),
}

impl Value {
    /// Compiles a parameter, which may be absent.
    fn compile(
        value: Option<&ForwardedValue>,
        context: &mut Context<'_>,
    ) -> Result<Option<Self>, InvalidExpr> {
        match value {
            None => Ok(None),
            Some(ForwardedValue::Own) => Ok(Some(Self::Default)),
            Some(ForwardedValue::Expr(expr)) => {
                let expr =
                    Expr::compile_lenient(expr, context, Place::HttpRequestBackend).ok_or(InvalidExpr)?;
                Ok(Some(Self::Expr(expr)))
            }
        }
    }
}

/// An error whose diagnostic is already recorded in the compiler's context.
struct InvalidExpr;

/// A node identifier (RFC 7239 6): the value of `by` or `for`.
#[derive(Debug)]
struct Node {
    name: Value,
    port: Option<Value>,
}

impl Forwarded {
    /// Compiles the option. On error, records a diagnostic in `context` and returns `None`.
    pub(crate) fn compile(option: &model::Forwarded, context: &mut Context<'_>) -> Option<Self> {
        let host = Value::compile(option.host.as_ref(), context).ok()?;
        let proxy = Value::compile(option.by.as_ref(), context).ok()?;
        let proxy_port = Value::compile(option.by_port.as_ref(), context).ok()?;
        let client = Value::compile(option.client.as_ref(), context).ok()?;
        let client_port = Value::compile(option.client_port.as_ref(), context).ok()?;
        Some(Self {
            proto: option.proto,
            host,
            proxy: proxy.map(|name| Node { name, port: proxy_port }),
            client: client.map(|name| Node { name, port: client_port }),
        })
    }

    /// Writes the header's value for a request.
    pub(crate) fn write(&self, exchange: &Exchange, out: &mut Vec<u8>) {
        if self.proto {
            let is_encrypted = exchange.session.tls.is_some();
            out.extend_from_slice(if is_encrypted { b"proto=https" } else { b"proto=http" });
        }

        if let Some(host) = &self.host {
            start_parameter(out, b"host=");
            let text = match host {
                Value::Default => {
                    exchange.request.headers.first_of(HeaderId::Host).unwrap_or_default().to_vec()
                }
                Value::Expr(expr) => text(expr, exchange),
            };
            out.push(b'"');
            if is_host(&text) {
                out.extend_from_slice(&text);
            }
            out.push(b'"');
        }

        if let Some(proxy) = &self.proxy {
            start_parameter(out, b"by=");
            proxy.write(exchange, exchange.dst(), out);
        }
        if let Some(client) = &self.client {
            start_parameter(out, b"for=");
            client.write(exchange, exchange.src(), out);
        }
    }
}

fn start_parameter(out: &mut Vec<u8>, name: &[u8]) {
    if !out.is_empty() {
        out.push(b';');
    }
    out.extend_from_slice(name);
}

/// Evaluates `expr` as text. Empty if it yields no sample.
fn text(expr: &Expr, exchange: &Exchange) -> Vec<u8> {
    expr.eval(exchange).map(|sample| sample.into_bytes().into_owned()).unwrap_or_default()
}

impl Node {
    /// Writes the value of a `for` or `by` parameter (RFC 7239). The value is quoted if it is an IPv6 address
    /// or if a port is configured.
    fn write(&self, exchange: &Exchange, address: Option<SocketAddr>, out: &mut Vec<u8>) {
        let start = out.len();
        out.push(b'"');
        match &self.name {
            Value::Default => write_name(address.map(|address| Sample::Ip(address.ip())), out),
            Value::Expr(expr) => write_name(expr.eval(exchange), out),
        }

        let is_ipv6 = out.get(start + 1) == Some(&b'[');
        if self.port.is_none() && !is_ipv6 {
            // The opening quote was not needed.
            out.remove(start);
            return;
        }

        match &self.port {
            Some(Value::Default) => {
                if let Some(address) = address {
                    let _ = write!(out, ":{}", address.port());
                }
            }
            Some(Value::Expr(expr)) => write_port(&text(expr, exchange), out),
            None => {}
        }
        out.push(b'"');
    }
}

/// Writes `sample` as the name in a `for` or `by` parameter (RFC 7239). An IP address or other valid name is
/// written unchanged. Other text gets a `_` prefix if that makes it valid, or else becomes `unknown`.
fn write_name(sample: Option<Sample<'_>>, out: &mut Vec<u8>) {
    match sample {
        Some(Sample::Ip(address)) => write_address(address, out),
        Some(sample) => write_text_name(&sample.into_bytes(), out),
        None => out.extend_from_slice(b"unknown"),
    }
}

fn write_text_name(text: &[u8], out: &mut Vec<u8>) {
    if node_name(text).is_some_and(|(_, rest)| rest.is_empty()) {
        out.extend_from_slice(text);
    } else if !write_hidden(text, out) {
        out.extend_from_slice(b"unknown");
    }
}

/// Writes `:port`, obfuscated if necessary, or nothing if `text` cannot be made valid.
fn write_port(text: &[u8], out: &mut Vec<u8>) {
    out.push(b':');
    if node_port(text).is_some_and(|(_, rest)| rest.is_empty()) {
        out.extend_from_slice(text);
    } else if !write_hidden(text, out) {
        out.pop();
    }
}

/// Writes an address as a node name, with brackets for IPv6.
pub(crate) fn write_address(address: IpAddr, out: &mut Vec<u8>) {
    // Writing to a vector cannot fail.
    let _ = match address {
        IpAddr::V4(address) => write!(out, "{address}"),
        IpAddr::V6(address) => write!(out, "[{address}]"),
    };
}

/// Writes `text` as an RFC 7239 obfuscated identifier (`_text`). Returns `false` and writes nothing if
/// `text` is empty or has invalid characters.
pub(crate) fn write_hidden(text: &[u8], out: &mut Vec<u8>) -> bool {
    let is_valid = !text.is_empty() && text.iter().all(|byte| is_hidden(*byte));
    if is_valid {
        out.push(b'_');
        out.extend_from_slice(text);
    }
    is_valid
}

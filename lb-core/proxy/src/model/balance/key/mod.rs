//! Extracts the key for hash-based balancing algorithms.

mod expression;
mod header;
mod source;
mod url_param;

pub(crate) use expression::key_of;
pub(crate) use expression::log_key_of;

use crate::base::balance::uri;
use crate::base::hash::Function;
use crate::model::exchange::Exchange;
use haproxy_cfg_parser::ByteString;
use haproxy_cfg_parser::model;
use lb_wire::http::{HeaderKey, Request};
use lb_wire::rdp;
use std::fmt;
use std::net::IpAddr;

/// Function that evaluates the expression of `balance hash EXPR` and passes the resulting bytes to a
/// callback. The callback is not called if the expression has no value.
#[allow(clippy::type_complexity)]
pub struct KeyFn(pub Box<dyn Fn(&Exchange, &mut dyn FnMut(&[u8])) + Send + Sync>);

impl fmt::Debug for KeyFn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("KeyFn")
    }
}

/// Source of the hash key, as configured by `balance`.
#[derive(Debug)]
pub(super) enum Key {
    /// The client's address.
    Source,
    /// The request target.
    Uri(uri::UriOptions),
    /// A query string parameter.
    UrlParam(Vec<u8>),
    /// A header value, or only its domain part.
    Header { key: HeaderKey, domain_only: bool },
    /// The RDP cookie with the given name.
    RdpCookie(Vec<u8>),
    /// A sample expression.
    Expression(KeyFn),
}

impl Key {
    /// Parses a hash-based `balance` directive to determine what it hashes, such as the URI or a header.
    pub(super) fn parse(line: &model::Balance, expr: Option<KeyFn>) -> Result<Self, String> {
        let args: Vec<&[u8]> = line.args.iter().map(ByteString::as_bytes).collect();
        match line.algorithm {
            "source" => Ok(Self::Source),
            "uri" => uri::UriOptions::parse(&Vec::from_iter(line.args.iter().map(ByteString::display)))
                .map(Self::Uri),
            "url_param" => url_param::parse(&args).map(Self::UrlParam),
            "hdr" => header::parse(&args),
            "rdp-cookie" => {
                let name = args.first().copied().filter(|name| !name.is_empty()).unwrap_or(b"mstshash");
                Ok(Self::RdpCookie(name.to_vec()))
            }
            "hash" | "log-hash" => expr
                .map(Self::Expression)
                .ok_or_else(|| "'balance hash' requires a sample expression.".to_owned()),
            other => Err(format!("'balance {other}' is not a hash algorithm.")),
        }
    }

    /// Returns whether the key is taken from an HTTP request.
    pub(super) fn needs_http(&self) -> bool {
        !matches!(self, Self::Source | Self::RdpCookie(_) | Self::Expression(_))
    }

    /// Returns the algorithm's name as shown in statistics.
    pub(super) fn name(&self) -> &'static str {
        match self {
            Self::Source => "source",
            Self::Uri(_) => "uri",
            Self::UrlParam(_) => "url_param",
            Self::Header { .. } => "hdr",
            Self::RdpCookie(_) => "rdp-cookie",
            Self::Expression(_) => "hash",
        }
    }

    /// Hashes the part of the request that `balance` selects, such as a header. Returns `None` if the request
    /// lacks that part.
    pub(super) fn hash(&self, exchange: &Exchange, function: &Function) -> Option<u32> {
        if let Self::Expression(KeyFn(expression)) = self {
            let mut hash = None;
            expression(exchange, &mut |bytes| hash = Some(function.of(bytes)));
            return hash;
        }
        if let Self::RdpCookie(name) = self {
            let peeked = exchange.peeked.as_ref()?;
            return match rdp::cookie(peeked.request.filled(), name) {
                rdp::Cookie::Found(value) => Some(function.of(value)),
                _ => None,
            };
        }

        let src = exchange.src().map(|src| src.ip());
        if let Some(hash) = self.hash_head(&exchange.request, src, function) {
            return Some(hash);
        }
        // A parameter that is not in the query string may be in a posted form.
        match self {
            Self::UrlParam(name) if exchange.request.method_text() == b"POST" => {
                url_param::posted_value(&exchange.request_body, name).map(|value| function.of(value))
            }
            _ => None,
        }
    }

    /// Like [`Key::hash`], but hashes the text of nginx's variable for the key.
    #[inline(never)]
    pub(super) fn hash_like_nginx(&self, exchange: &Exchange, function: &Function) -> Option<u32> {
        let hash = match self {
            Self::Source => function.of(exchange.src()?.ip().to_canonical().to_string().as_bytes()),
            // An HTTP/2 target has a scheme and an authority, which `$request_uri` lacks.
            Self::Uri(options) => function.of(options.hashed_part(exchange.request.path_and_query())),
            Self::Header { key, domain_only: false } => {
                function.of(exchange.request.headers.values(key).next()?)
            }
            _ => self.hash(exchange, function)?,
        };
        // An empty key, whose CRC-32 is 0, falls back to round robin.
        (hash != 0).then_some(hash)
    }

    /// Like [`Key::hash`], for keys that need only the request and the source address.
    pub(super) fn hash_head(
        &self,
        request: &Request,
        src: Option<IpAddr>,
        function: &Function,
    ) -> Option<u32> {
        match self {
            // `balance source` uses the numeric value of the client address directly, without applying the
            // hash function.
            Self::Source => src.map(|src| function.finish(source::number(src))),
            Self::Uri(options) => Some(function.of(options.hashed_part(request.target()))),
            Self::UrlParam(name) => url_param::value(request.target(), name).map(|value| function.of(value)),
            Self::Header { key, domain_only } => {
                let value = header::value(&request.headers, key)?;
                Some(function.of(if *domain_only { header::domain(value) } else { value }))
            }
            Self::RdpCookie(_) | Self::Expression(_) => None,
        }
    }
}

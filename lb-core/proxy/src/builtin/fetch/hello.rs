//! The `req.ssl_*` fetches, which inspect a TLS hello without terminating TLS (HAProxy manual
//! 7.3.5; RFC 8446 4.1.2).

use super::payload::peeked;
use crate::base::sample::Needs::{Client, RequestBytes, ResponseBytes};
use crate::base::sample::{Sample, Type};
use crate::model::exchange::Exchange;
use crate::model::plan::Context;
use crate::model::sample::fetch::{Built, Fetch, FetchSpec, fetch, plain, with};
use haproxy_cfg_parser::model::Place;
use lb_wire::tls_hello::{self, ClientHello, Short};

pub(super) const ROWS: &[FetchSpec] = &[
    fetch("req.ssl_hello_type", Type::Int, RequestBytes, |_, context| client_hello_type(context)),
    fetch("req_ssl_hello_type", Type::Int, RequestBytes, |_, context| client_hello_type(context)),
    fetch("res.ssl_hello_type", Type::Int, ResponseBytes, |_, _| server_hello_type()),
    fetch("rep_ssl_hello_type", Type::Int, ResponseBytes, |_, _| server_hello_type()),
    fetch("req.ssl_ver", Type::Int, RequestBytes, |_, context| version(context)),
    fetch("req_ssl_ver", Type::Int, RequestBytes, |_, context| version(context)),
    fetch("req.ssl_sni", Type::Str, RequestBytes, |_, context| name(context)),
    fetch("req_ssl_sni", Type::Str, RequestBytes, |_, context| name(context)),
    fetch("req.ssl_alpn", Type::Str, RequestBytes, |_, context| {
        Ok(Box::new(Protocols(context.here.clone())))
    }),
    fetch("req.ssl_ec_ext", Type::Bool, RequestBytes, |_, context| {
        with(context.here.clone(), |place, exchange| {
            Some(Sample::Bool(client_hello(exchange, place)?.extension(GROUPS).is_some()))
        })
    }),
    fetch("req.ssl_st_ext", Type::Int, RequestBytes, |_, context| {
        with(context.here.clone(), |place, exchange| {
            Some(Sample::Int(match client_hello(exchange, place)?.extension(SESSION_TICKET) {
                None => 0,
                Some([]) => 1,
                Some(_) => 2,
            }))
        })
    }),
    // HAProxy accepts the next four wherever there is a client, for example in `log-format`.
    fetch("req.ssl_cipherlist", Type::Bin, Client, |_, context| {
        with(context.here.clone(), |place, exchange| {
            Some(Sample::Bin(parse_request(exchange, place, tls_hello::cipher_suites)?.into()))
        })
    }),
    fetch("req.ssl_supported_groups", Type::Bin, Client, |_, context| list(GROUPS, context)),
    fetch("req.ssl_sigalgs", Type::Bin, Client, |_, context| list(SIGNATURES, context)),
    fetch("req.ssl_keyshare_groups", Type::Bin, Client, |_, context| {
        with(context.here.clone(), |place, exchange| {
            client_hello(exchange, place)?.key_shares().map(|groups| Sample::Bin(groups.into()))
        })
    }),
];

/// Type of the `supported_groups` extension (RFC 8446 4.2.7).
const GROUPS: u16 = 10;
/// Type of the `signature_algorithms` extension (RFC 8446 4.2.3).
const SIGNATURES: u16 = 13;
/// Type of the `SessionTicket` extension (RFC 5077 3.2).
const SESSION_TICKET: u16 = 35;

/// The `req.ssl_alpn` fetch. An ACL tests every protocol that the client offers.
struct Protocols(Place);

impl Fetch for Protocols {
    fn eval<'a>(&'a self, exchange: &'a Exchange) -> Option<Sample<'a>> {
        client_hello(exchange, &self.0)?.alpn().map(Sample::str)
    }

    fn any(&self, exchange: &Exchange, test: &mut dyn FnMut(Sample<'_>) -> bool) -> Option<bool> {
        let mut protocols = client_hello(exchange, &self.0)?.protocols().peekable();
        protocols.peek()?;
        Some(protocols.any(|name| test(Sample::str(name))))
    }
}

/// Parses the start of the client's data. If that is incomplete, makes the rule wait for more. A hello that
/// can never be complete fails the session, with `place` as the cause.
fn parse_request<'a, T>(
    exchange: &'a Exchange,
    place: &Place,
    parse: impl FnOnce(&'a [u8]) -> Result<Option<T>, Short>,
) -> Option<T> {
    let (peeked, _) = peeked(exchange, false)?;
    peeked.hello_record().and_then(parse).unwrap_or_else(|Short| {
        if peeked.is_request_full() {
            exchange.record_failure(Some(place), "the TLS hello exceeds 'tune.bufsize'");
        }
        peeked.unsettle();
        None
    })
}

fn client_hello_type(context: &Context<'_>) -> Built {
    with(context.here.clone(), |place, exchange| {
        parse_request(exchange, place, tls_hello::handshake_type).map(Sample::int)
    })
}

fn server_hello_type() -> Built {
    plain(|exchange| {
        let (peeked, buffer) = peeked(exchange, true)?;
        match tls_hello::handshake_type(buffer.filled()) {
            Ok(kind) => kind.map(Sample::int),
            Err(Short) => {
                peeked.unsettle();
                None
            }
        }
    })
}

fn version(context: &Context<'_>) -> Built {
    with(context.here.clone(), |place, exchange| {
        let (_, buffer) = peeked(exchange, false)?;
        parse_request(exchange, place, |bytes| tls_hello::version(bytes, buffer.capacity())).map(Sample::int)
    })
}

fn name(context: &Context<'_>) -> Built {
    with(context.here.clone(), |place, exchange| {
        client_hello(exchange, place)?.server_name().map(Sample::str)
    })
}

/// Compiles a fetch for an extension that consists of a list with a two-byte length prefix.
fn list(kind: u16, context: &Context<'_>) -> Built {
    with(context.here.clone(), move |place, exchange| {
        let list = client_hello(exchange, place)?.extension(kind)?;
        list.get(2..).map(|list| Sample::Bin(list.into()))
    })
}

fn client_hello<'a>(exchange: &'a Exchange, place: &Place) -> Option<ClientHello<'a>> {
    parse_request(exchange, place, tls_hello::client_hello)
}

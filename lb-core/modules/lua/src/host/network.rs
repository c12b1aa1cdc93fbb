//! The Rust functions behind the Lua API for TCP sockets, the HTTP client and network addresses.

use super::http::field_value;
use super::memory::Charge;
use super::{Args, Deferred, Environment, Immediate, Outcome, in_frame};
use crate::value::Datum;
use haproxy_cfg_parser::raw;
use lb_proxy::base::sample::parse_address;
use lb_proxy::upstream::http_client::{self, Destination, VerbatimRequest};
use lb_proxy::upstream::opening::{ConnectParams, TlsParams};
use lb_wire::connect::Route;
use lb_wire::net::{Deadline, Io, ServerAddress, marked_name};
use parking_lot::Mutex;
use std::future::poll_fn;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const READ_SIZE: usize = 16 << 10;

/// Number of bytes that an open socket adds to the interpreter's memory use. This makes the garbage collector close
/// abandoned sockets before file descriptors run out.
const SOCKET_MEMORY_CHARGE: usize = 32 << 10;

/// Maximum size of a response of the HTTP client.
const MAX_RESPONSE_BODY: usize = 256 << 20;

/// An open connection and its memory charge. `Effects::sockets` has a weak reference to the charge, to detect sockets
/// that a script has left open.
type Connection = (Io, Arc<Charge>);

#[derive(Clone)]
struct Socket(Arc<Mutex<Option<Connection>>>);

/// An address and its mask. For IPv4, both occupy the top 32 bits.
struct Network {
    is_ipv6: bool,
    bits: u128,
    mask: u128,
}

pub(super) const IMMEDIATE: &[Immediate] = &[
    ("socket_close", |_, _, args| {
        args.object::<Socket>(0)?.0.lock().take();
        Ok(Datum::Nil)
    }),
    ("socket_name", |_, _, args| {
        let socket = args.object::<Socket>(0)?;
        let is_peer = args.flag(1);
        let address = match &*socket.0.lock() {
            Some((io, _)) if is_peer => io.peer_address(),
            Some((io, _)) => io.local_address(),
            None => None,
        };
        Ok(address.map(|address| address.to_string()).into())
    }),
    ("parse_network", |_, _, args| Ok(Network::parse(&args.word(0)?).map(Datum::object).into())),
    ("match_networks", |_, _, args| {
        // `parse_addr` returns `nil` for an invalid address, which matches nothing.
        let Ok(first) = args.object::<Network>(0) else { return Ok(false.into()) };
        let Ok(second) = args.object::<Network>(1) else { return Ok(false.into()) };
        let differing_bits = (first.bits ^ second.bits) & first.mask & second.mask;
        Ok(Datum::Bool(first.is_ipv6 == second.is_ipv6 && differing_bits == 0))
    }),
];

pub(super) const DEFERRED: &[Deferred] = &[
    ("socket_connect", |environment, args| Box::pin(connect(environment, args))),
    ("socket_read", |_, args| {
        Box::pin(async move {
            let socket = args.object::<Socket>(0)?.clone();
            let mut buffer = vec![0; READ_SIZE];
            let length = socket.transfer(args.time(1)?, |io, cx| io.poll_read(cx, &mut buffer)).await;
            Ok(length.map(|length| &buffer[..length]).into())
        })
    }),
    ("socket_write", |_, args| {
        Box::pin(async move {
            let socket = args.object::<Socket>(0)?.clone();
            let data = args.bytes(1)?.to_vec();
            let mut written = 0;
            while written < data.len() {
                let Some(length) =
                    socket.transfer(args.time(2)?, |io, cx| io.poll_write(cx, &data[written..])).await
                else {
                    break;
                };
                written += length;
            }
            Ok((written == data.len()).into())
        })
    }),
    ("http_request", |environment, args| Box::pin(http_request(environment, args))),
];

impl Socket {
    /// Reads or writes once. Returns `None` if the connection has ended, failed or timed out.
    async fn transfer(
        &self,
        timeout: Option<Duration>,
        mut step: impl FnMut(&mut Io, &mut Context<'_>) -> Poll<std::io::Result<usize>>,
    ) -> Option<usize> {
        let operation =
            poll_fn(|cx| self.0.lock().as_mut().map_or(Poll::Ready(Ok(0)), |(io, _)| step(io, cx)));
        let Ok(result) = tokio::time::timeout(timeout.unwrap_or(Duration::MAX), operation).await else {
            // A timeout closes the connection.
            *self.0.lock() = None;
            return None;
        };
        result.ok().filter(|length| *length > 0)
    }
}

/// Parses an address as `server` lines write it. Returns `None` if it needs a port and has none.
fn parse_destination(text: &str, port: Option<u16>) -> Option<Destination> {
    let text = match text.split_once('@').map(|(family, rest)| (family.trim_start_matches("stream+"), rest)) {
        Some((family @ ("abns" | "abnsz"), name)) => {
            return Some(Destination::Abstract(marked_name(&raw::bytes(name), family == "abnsz")));
        }
        Some(("unix" | "uxst", path)) => return Some(Destination::Unix(path.into())),
        _ if text.starts_with('/') => return Some(Destination::Unix(text.into())),
        Some(("ip" | "ipv4" | "ipv6" | "tcp" | "tcp4" | "tcp6" | "mptcp" | "mptcp4" | "mptcp6", rest)) => {
            rest
        }
        _ => text,
    };

    // The last colon starts a port, unless the port is given separately and the text is only an IPv6 address.
    let (host, port) = match text.rsplit_once(':') {
        Some((host, port_text))
            if port.is_none() || text.parse::<IpAddr>().is_err() && !text.ends_with(']') =>
        {
            (host, port_text.parse().ok().or(port))
        }
        _ => (text, port),
    };
    Some(Destination::Host(host.trim_matches(['[', ']']).to_ascii_lowercase(), port?))
}

async fn resolve(destination: Destination) -> Option<ServerAddress> {
    Some(match destination {
        Destination::Unix(path) => ServerAddress::Unix(path.into()),
        Destination::Abstract(name) => ServerAddress::Abstract(name.into()),
        Destination::Host(host, port) => {
            let ip = match parse_address(host.as_bytes()) {
                Some(ip) => ip,
                None => *http_client::resolve(&host).await.first()?,
            };
            ServerAddress::Inet(SocketAddr::new(ip, port))
        }
    })
}

/// Selects the active configuration's client settings. They apply to the whole thread, so a replaced configuration's
/// script must not restore its own.
fn configure_client(environment: &Environment) -> Result<(), String> {
    let script_config = environment.linked()?;
    let active = environment.shared.console().and_then(|console| console.plan());
    http_client::configure(active.as_ref().map_or(&script_config.http_client, |plan| &plan.http_client));
    Ok(())
}

/// Takes an address, a port, whether to use TLS and a timeout. Returns `nil` if the connection fails.
async fn connect(environment: Arc<Environment>, args: Args) -> Outcome {
    configure_client(&environment)?;
    let destination =
        parse_destination(&args.word(0)?, args.optional(1, Args::int)?).ok_or("connect: port missing")?;
    let Some(address) = resolve(destination).await else {
        return Ok(Datum::Nil);
    };

    let bindings = environment.shared.bindings.load_full();
    let mut tls = None;
    if args.flag(2) {
        let connector = bindings.connector.as_deref().ok_or("TLS is not available")?;
        tls = Some(TlsParams { connector, name: None, protocols: None, allow_early_data: false });
    }

    let mut deadline = Deadline::default();
    deadline.after(Instant::now(), Some(args.time(3)?.unwrap_or(CONNECT_TIMEOUT)));
    let params = ConnectParams { tls, ..ConnectParams::plain(Route::direct(address)) };
    let Ok((io, _)) = params.connect(b"", &mut deadline).await else { return Ok(Datum::Nil) };

    let memory_charge = Arc::new(environment.memory.charge(SOCKET_MEMORY_CHARGE));
    in_frame(|frame| {
        frame.effects.sockets.retain(|socket| socket.strong_count() > 0);
        frame.effects.sockets.push(Arc::downgrade(&memory_charge));
    });
    Ok(Datum::object(Socket(Arc::new(Mutex::new(Some((io, memory_charge)))))))
}

/// Takes a method, a URL, a list of header names and values, a body, a destination and an inactivity timeout.
async fn http_request(environment: Arc<Environment>, args: Args) -> Outcome {
    configure_client(&environment)?;
    let method = args.bytes(0)?.to_vec();
    let url = args.bytes(1)?.to_vec();
    let mut request = VerbatimRequest::new(&method, &url).ok_or("Can't generate the HTTP request")?;
    request.headers =
        args.pairs(2)?.into_iter().map(|(name, value)| (name, field_value(&value).into_owned())).collect();
    request.body = args.optional(3, Args::bytes)?.map(|body| body.to_vec());
    if let Some(text) = args.optional(4, Args::word)? {
        let default_port = (!text.contains(':') || text.ends_with(']')).then_some(80);
        let Some(destination) = parse_destination(&text, default_port) else {
            return Ok(error_response(503));
        };
        request.destination = Some(destination);
    }

    let timeout = args.time(5)?.filter(|time| !time.is_zero());
    let max_body = MAX_RESPONSE_BODY.min(environment.shared.settings.max_memory);
    Ok(match request.send(max_body, timeout).await {
        Ok((response, body)) => Datum::record([
            ("status", Datum::int(response.status)),
            ("reason", response.reason().into()),
            ("headers", Datum::headers(response.headers.iter().filter(|(name, _)| *name != b"connection"))),
            ("body", Datum::Bytes(body)),
        ]),
        Err(status) => error_response(status),
    })
}

/// Returns the response that stands for a failed request.
fn error_response(status: u16) -> Datum {
    Datum::record([
        ("status", Datum::int(status)),
        ("reason", lb_wire::http::reason::reason(status).into()),
        ("headers", Datum::list([])),
        ("body", "".into()),
    ])
}

impl Network {
    fn parse(text: &str) -> Option<Self> {
        let aligned = |ip: IpAddr| match ip {
            IpAddr::V4(ip) => u128::from(ip.to_bits()) << 96,
            IpAddr::V6(ip) => ip.to_bits(),
        };
        let (address, mask) =
            text.split_once('/').map_or((text, None), |(address, mask)| (address, Some(mask)));
        let address: IpAddr = address.parse().ok()?;
        let width: u32 = if address.is_ipv6() { 128 } else { 32 };
        let mask = match mask.map_or(Ok(width), str::parse) {
            Ok(length) if length <= width => u128::MAX.checked_shl(128 - length).unwrap_or(0),
            _ => aligned(mask?.parse().ok()?),
        };
        Some(Self { is_ipv6: address.is_ipv6(), bits: aligned(address), mask })
    }
}

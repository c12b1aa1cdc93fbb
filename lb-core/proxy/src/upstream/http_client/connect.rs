//! Opens the connection for a request, trying every address of the host.

use super::Request;
use super::url::Url;
use crate::model::connect::OpenError;
use crate::model::plan::http_client::Settings;
use crate::model::resolve::Lookup;
use crate::upstream::opening::{ConnectParams, TlsParams};
use haproxy_cfg_parser::ByteString;
use lb_tls::Connector;
use lb_wire::connect::{ConnectError, Route};
use lb_wire::net::{Closing, Deadline, Io, ServerAddress};
use socket2::{SockRef, TcpKeepalive};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

/// TCP keepalive settings that detect a dead peer within 25 seconds, for example during a long poll.
const KEEPALIVE: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_secs(10))
    .with_interval(Duration::from_secs(5))
    .with_retries(3);
/// Delay before retrying once connecting has failed for every address of the host.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The address to which a connection is opened.
pub enum Destination {
    /// A host name or an IP address without brackets, and a port.
    Host(String, u16),
    /// The path of a Unix socket.
    Unix(ByteString),
    /// The name of an abstract Unix socket.
    Abstract(ByteString),
}

pub(super) async fn open(settings: &Settings, url: &Url, request: &Request<'_>) -> Result<Io, String> {
    let destination = match request.socket {
        Some(path) => Destination::Unix(path.into()),
        None => Destination::Host(url.host.clone(), url.port),
    };
    open_at(settings, url, &destination, request.connector).await
}

/// Connects to `destination`, with the TLS settings that `url` requires.
pub(super) async fn open_at(
    settings: &Settings,
    url: &Url,
    destination: &Destination,
    connector: Option<&Connector>,
) -> Result<Io, String> {
    let connector = if url.is_https { connector.or(settings.connector.as_deref()) } else { None };
    if url.is_https && connector.is_none() {
        return Err(format!("no CA certificates are loaded for https://{}", url.authority()));
    }

    let dial =
        async |address: ServerAddress| dial(address, &url.host, connector, settings.connect_timeout).await;
    let destination = match destination {
        Destination::Host(host, port) => Url { host: host.clone(), port: *port, ..url.clone() },
        Destination::Unix(path) => {
            return dial(ServerAddress::Unix(path.clone().into()))
                .await
                .map_err(|error| describe(path.display(), &error));
        }
        Destination::Abstract(name) => {
            return dial(ServerAddress::Abstract(name.clone().into()))
                .await
                .map_err(|error| describe(name.display(), &error));
        }
    };

    // Resolve twice, so that the addresses of the other family are tried after those of the preferred one.
    let families = match settings.names.prefer {
        Lookup::Ipv4First => [Lookup::Ipv4First, Lookup::Ipv6First],
        Lookup::Ipv6First => [Lookup::Ipv6First, Lookup::Ipv4First],
    };
    let mut first_error = None;
    for round in 0..=settings.retries {
        if round > 0 {
            tokio::time::sleep(RETRY_DELAY).await;
        }
        let mut tried = Vec::new();
        for family in families {
            for ip in settings.names.resolve(&destination.host, family).await {
                if tried.contains(&ip) {
                    continue;
                }
                tried.push(ip);
                match dial(ServerAddress::Inet(SocketAddr::new(ip, destination.port))).await {
                    Ok(io) => {
                        // Failing to enable TCP keepalive is harmless, because the caller's timeout still
                        // ends the request.
                        let _ = SockRef::from(&io.fd()).set_tcp_keepalive(&KEEPALIVE);
                        return Ok(io);
                    }
                    Err(error) => {
                        first_error.get_or_insert(error);
                    }
                }
            }
            if tried.is_empty() {
                return Err(format!("cannot resolve '{}'", destination.host));
            }
        }

        // Retrying does not help after a TLS failure such as a rejected certificate.
        if matches!(first_error, Some(OpenError::Tls(_))) {
            break;
        }
    }
    Err(first_error.map_or_else(String::new, |error| describe(&destination.authority(), &error)))
}

async fn dial(
    address: ServerAddress,
    host: &str,
    connector: Option<&Connector>,
    timeout: Duration,
) -> Result<Io, OpenError> {
    let mut deadline = Deadline::default();
    deadline.after(Instant::now(), Some(timeout));
    let name = Some(host.trim_end_matches('.').to_owned());
    let tls =
        connector.map(|connector| TlsParams { connector, name, protocols: None, allow_early_data: false });
    let params = ConnectParams { tls, ..ConnectParams::plain(Route::direct(address)) };
    let (mut io, _) = params.connect(b"", &mut deadline).await?;
    io.set_closing(Closing::Brief);
    Ok(io)
}

fn describe(peer: &str, error: &OpenError) -> String {
    let reason = match error {
        OpenError::Connection(ConnectError::Refused(error) | ConnectError::Resource(error)) => {
            error.to_string()
        }
        OpenError::Connection(ConnectError::Timeout | ConnectError::Proxy(_)) => "timed out".into(),
        OpenError::Tls(failure) => {
            let failure = &failure.why;
            failure.of_server().map_or_else(|| failure.to_string(), |fault| fault.text.to_owned())
        }
    };
    format!("cannot connect to {peer}: {reason}")
}

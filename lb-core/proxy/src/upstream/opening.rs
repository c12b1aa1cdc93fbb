//! Opens server connections for traffic, health checks, rings and mailers: TCP connect, PROXY
//! header, TLS handshake and initial data.
//!
//! To save system calls and round trips, the first bytes are passed to the connect call where possible. They are the
//! PROXY header, followed on a cleartext connection by the caller's *payload*, such as the head of a request.

use crate::model::connect::transport::server_name;
use crate::model::connect::{OpenError, TransportOptions};
use crate::model::exchange::Exchange;
use crate::model::server::Server;
use crate::upstream::proxy_header::proxy_header;
use lb_tls::{Connector, HandshakeError, Protocols};
use lb_wire::connect::{ConnectError, DialOptions, Route, classify, dial};
use lb_wire::net::{Deadline, Fail, Io, ServerAddress};
use lb_wire::proxy_protocol::{self, Style};
use std::net::SocketAddr;
use std::sync::OnceLock;

/// PROXY header to send at the start of a connection.
pub enum Header {
    None,
    /// PROXY header that describes a client's connection, already serialised by `proxy_header`.
    ForClient(Vec<u8>),
    /// PROXY header for a connection that has no client, such as a health check. As in HAProxy, a version 1
    /// header then carries the connection's own source and destination addresses.
    WithoutClient(Style),
}

/// Parameters of the TLS handshake with a server.
pub struct TlsParams<'a> {
    pub connector: &'a Connector,
    /// Server name for SNI.
    pub name: Option<String>,
    /// ALPN protocols that override those of the `server` line.
    pub protocols: Option<&'a Protocols>,
    /// Whether the initial data may be sent as TLS early data.
    pub allow_early_data: bool,
}

/// The TCP options of a health check's connection.
#[derive(Clone, Copy)]
pub struct CheckDialOptions {
    /// Whether to delay the final ACK of the TCP handshake.
    pub delays_ack: bool,
}

/// Parameters for opening a server connection.
pub struct ConnectParams<'a> {
    pub route: Route<'a>,
    pub header: Header,
    pub tls: Option<TlsParams<'a>>,
    /// Set if the connection is for a health check.
    pub health_check: Option<CheckDialOptions>,
    /// Whether the caller writes as soon as it is connected.
    pub has_data: bool,
    /// Receives the socket's local address, even if the attempt then fails or is cancelled.
    pub local_address: Option<&'a OnceLock<SocketAddr>>,
}

impl<'a> ConnectParams<'a> {
    /// Describes a connection without a PROXY header or TLS.
    pub fn plain(route: Route<'a>) -> Self {
        Self {
            route,
            header: Header::None,
            tls: None,
            health_check: None,
            has_data: false,
            local_address: None,
        }
    }

    /// Describes a connection to `server` for `exchange`, as configured on the `server` line.
    pub(super) fn for_exchange(server: &'a Server, exchange: &Exchange) -> Self {
        let header = proxy_header(server, exchange);
        let tls = server.transport().encryption();
        Self {
            header: if header.is_empty() { Header::None } else { Header::ForClient(header) },
            tls: tls.map(|tls| TlsParams {
                connector: tls,
                name: server_name(tls, exchange),
                protocols: server.http_versions().offered(exchange),
                allow_early_data: tls.allows_early_data() && may_send_early(exchange),
            }),
            ..Self::plain(server.route(exchange))
        }
    }

    /// Connects, sends the whole PROXY header and completes the TLS handshake. `payload` is the initial
    /// payload, which may be sent during these steps. Returns the connection and the number of bytes of
    /// `payload` that were sent.
    ///
    /// # Errors
    /// Fails if the connection or the TLS handshake fails or exceeds the deadline.
    pub async fn connect(self, payload: &[u8], deadline: &mut Deadline) -> Result<(Io, usize), OpenError> {
        let Self { route, header, tls, health_check, has_data, local_address } = self;

        // With TLS, the payload can only be sent as early data. A header without a client is built only after
        // connecting, and no payload may precede it.
        let early_data = if tls.as_ref().is_some_and(|tls| tls.allow_early_data) { payload } else { b"" };
        let cleartext =
            if tls.is_some() || matches!(header, Header::WithoutClient(_)) { b"" } else { payload };
        let header_len;
        let header_and_cleartext;
        let initial_bytes = match &header {
            Header::ForClient(text) => {
                if text.len() > proxy_protocol::MAX_HEADER_LEN {
                    let error = std::io::Error::other("the PROXY header exceeds 64 KiB");
                    return Err(OpenError::Connection(ConnectError::Resource(error)));
                }
                header_and_cleartext = [text, cleartext].concat();
                header_len = text.len();
                &header_and_cleartext[..]
            }
            Header::None | Header::WithoutClient(_) => {
                header_len = 0;
                cleartext
            }
        };

        // If lb is about to write a PROXY header or a ClientHello, that packet can carry the TCP handshake's last ACK.
        let has_preamble = tls.is_some() || !matches!(header, Header::None);
        let mut options = match health_check {
            Some(check) => DialOptions::brief(initial_bytes, check.delays_ack || has_preamble),
            None if initial_bytes.is_empty() && (has_data || has_preamble) => DialOptions::before_writing(),
            None => DialOptions::sending(initial_bytes),
        };
        options.local_address = local_address;
        let (mut io, sent) = dial(&route, options, deadline).await.map_err(OpenError::Connection)?;

        let unsent_header = match header {
            Header::None => Vec::new(),
            Header::ForClient(mut text) => text.split_off(sent.min(header_len)),
            Header::WithoutClient(style) => header_without_client(style, &io, &route.to),
        };
        if !unsent_header.is_empty() {
            match io.write_all(&unsent_header, deadline).await {
                Ok(()) => {}
                // For a health check, ignore a failure to write the PROXY header: the check's next step
                // detects the broken connection.
                Err(_) if health_check.is_some() => {}
                Err(Fail::Timeout) => return Err(OpenError::Connection(ConnectError::Timeout)),
                Err(Fail::Io(error)) => return Err(OpenError::Connection(classify(error))),
            }
        }

        // A resumed handshake has no certificate, so a health check would miss that it has become invalid.
        let may_resume = health_check.is_none();
        match tls {
            None => Ok((io, sent.saturating_sub(header_len))),
            Some(tls) => tls.handshake(io, early_data, may_resume, deadline).await.map_err(OpenError::Tls),
        }
    }
}

impl TlsParams<'_> {
    async fn handshake(
        self,
        io: Io,
        early_data: &[u8],
        may_resume: bool,
        deadline: &mut Deadline,
    ) -> Result<(Io, usize), HandshakeError> {
        let plan = crate::model::plan::current::plan();
        if plan.as_ref().is_some_and(|plan| plan.is_at_tls_limit()) {
            // `maxsslconn` has been reached.
            return Err(lb_tls::Failure::Full.into());
        }
        let (io, sent) = self
            .connector
            .connect(io, self.name.as_deref(), self.protocols, early_data, may_resume, deadline)
            .await?;
        if let Some(plan) = plan
            && let Io::Tls(tls) = &io
            && !tls.ssl().session_reused()
        {
            plan.count_server_key_exchange();
        }
        Ok((io, sent))
    }
}

/// Returns whether it is safe to send the request as TLS early data: the client itself used early data, or
/// the backend retries rejected early data (`retry-on 0rtt-rejected`).
fn may_send_early(exchange: &Exchange) -> bool {
    exchange.session.tls.as_ref().is_some_and(|session| session.early)
        || exchange.backend.as_ref().is_some_and(|backend| backend.retry_on.zero_rtt_rejected)
}

/// Builds the PROXY header for a connection to `to` that has no client.
fn header_without_client(style: Style, io: &Io, to: &ServerAddress) -> Vec<u8> {
    let to = match to {
        ServerAddress::Inet(to) => Some(*to),
        _ => None,
    };
    let mut header = Vec::new();
    let has_addresses = style.version == 1 || lb_wire::tuning::current().pp2_never_sends_local;
    let addresses = if has_addresses { io.local_address().zip(to) } else { None };
    proxy_protocol::write(style, addresses, |_| None, &[], &mut header);
    header
}

impl TransportOptions {
    /// Returns the parameters for a connection to `to` that lb opens for its own use rather than for a
    /// client. `name` is the SNI.
    pub fn internal_connection(&self, to: ServerAddress, name: Option<&String>) -> ConnectParams<'_> {
        let tls = self.encryption();
        ConnectParams {
            tls: tls.map(|tls| TlsParams {
                connector: tls,
                name: name.cloned(),
                protocols: None,
                allow_early_data: false,
            }),
            ..ConnectParams::plain(Route { via: self.socks.as_ref(), ..self.direct_route(to) })
        }
    }
}

//! Forwards requests to HTTP/2 servers with Pingora's client and connection pool.
//!
//! Pingora accepts a connection that lb has opened only through its interface for custom protocols. This module
//! therefore wraps Pingora's own HTTP/2 client as such a protocol.

use super::attempt::Attempt;
use super::connection::Connection;
use super::downstream::Messages;
use async_trait::async_trait;
use bytes::{Bytes, BytesMut};
use futures_util::FutureExt;
use http::header::{CONNECTION, HOST, TE, TRANSFER_ENCODING, UPGRADE};
use http::{HeaderMap, Method};
use lb_wire::http::h2::Unanswered;
use lb_wire::http::header::list_elements;
use pingora_core::connectors::http::v2::{Connector, H2HandshakeSettings, handshake};
use pingora_core::protocols::Digest;
use pingora_core::protocols::http::custom::{BodyWrite, CustomMessageWrite, client};
use pingora_core::protocols::http::v1::common::is_expect_continue_req;
use pingora_core::protocols::http::v2::client::Http2Session;
use pingora_core::protocols::l4::socket::SocketAddr;
use pingora_core::upstreams::peer::Peer;
use pingora_core::{Error, ErrorType, OkOrErr, OrErr, Result};
use pingora_http::{RequestHeader, ResponseHeader};
use std::fmt;
use std::future::poll_fn;
use std::os::fd::{AsRawFd, RawFd};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

/// Smallest receive window of a stream, in bytes. Pingora's windows do not grow with the round-trip time.
const MIN_STREAM_WINDOW: u32 = 1 << 20;

/// Largest window of RFC 9113. On the connection, it keeps a slow client from stalling the streams of others.
const MAX_WINDOW: u32 = (1 << 31) - 1;

/// A connection as a key of Pingora's pool.
#[derive(Clone)]
struct PoolKey(Arc<Connection>);

impl fmt::Display for PoolKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.peer.fmt(f)
    }
}

impl Peer for PoolKey {
    fn address(&self) -> &SocketAddr {
        self.0.peer.address()
    }

    fn tls(&self) -> bool {
        self.0.peer.tls()
    }

    fn sni(&self) -> &str {
        self.0.peer.sni()
    }

    fn reuse_hash(&self) -> u64 {
        self.0.peer.group_key
    }

    /// Skips Pingora's check of the socket's peer address, which may be that of a SOCKS proxy. The key already
    /// identifies one connection.
    fn matches_fd<V: AsRawFd>(&self, _: V) -> bool {
        true
    }
}

/// A reserved stream, whose connection returns to Pingora's pool when it is dropped.
pub(super) struct ReservedStream {
    session: Option<Http2Session>,
    pool: Arc<Connector>,
    key: PoolKey,
}

impl ReservedStream {
    /// Starts HTTP/2 on `connection` and reserves its first stream. The futures complete immediately, because the
    /// socket only buffers the preface.
    pub(super) fn on_new_connection(pool: &Arc<Connector>, connection: &Arc<Connection>) -> Option<Self> {
        let options = &connection.server.transport;
        let mut settings = H2HandshakeSettings::new();
        settings.max_streams = options.http_versions.limits.streams as usize;
        settings.stream_window_size =
            Some(options.http_versions.limits.window.clamp(MIN_STREAM_WINDOW, MAX_WINDOW));
        settings.connection_window_size = Some(MAX_WINDOW);
        settings.ping_interval = options.idle_ping;

        let client = handshake(connection.socket(), settings).now_or_never()?.ok()?;
        let session = client.spawn_stream().now_or_never()?.ok()??;
        let key = PoolKey(Arc::clone(connection));
        if client.more_streams_allowed() {
            pool.in_use_pool().insert(key.reuse_hash(), client);
        }
        Some(Self { session: Some(session), pool: Arc::clone(pool), key })
    }

    /// Reserves a further stream. Returns `None` if `connection` is full or closing.
    pub(super) fn on_pooled_connection(pool: &Arc<Connector>, connection: &Arc<Connection>) -> Option<Self> {
        // A revoked connection has no socket.
        connection.socket_state.lock().io.as_ref()?;
        let key = PoolKey(Arc::clone(connection));
        let session = pool.reused_http_session(&key).now_or_never()?.ok()??;
        Some(Self { session: Some(session), pool: Arc::clone(pool), key })
    }
}

impl Drop for ReservedStream {
    fn drop(&mut self) {
        // Pingora spawns a task to watch an idle connection, which needs a runtime.
        if let Some(session) = self.session.take()
            && tokio::runtime::Handle::try_current().is_ok()
        {
            self.pool.release_http_session(session, &self.key, self.key.0.peer.idle_timeout());
        }
    }
}

/// The sending half of a stream. The proxy reads no response during a write, so writes are buffered here.
#[derive(Default)]
pub(super) struct Outgoing {
    /// The reserved stream, until Pingora's connector takes it.
    pub(super) slot: Option<ReservedStream>,
    /// Whether the request's scheme is `http`.
    pub(super) is_plain: bool,
    stream: Option<h2::SendStream<Bytes>>,
    data: BytesMut,
    /// Whether the proxy has written the whole body.
    is_body_complete: bool,
    /// Whether END_STREAM has been sent, or the stream has failed.
    is_send_closed: bool,
}

impl Outgoing {
    /// Sends the buffered body and, at its end, `trailers`. Returns whether the server still accepts data.
    pub(super) fn poll_send(&mut self, cx: &mut Context<'_>, trailers: &[u8]) -> Poll<bool> {
        let stream = match &mut self.stream {
            Some(stream) if !self.is_send_closed => stream,
            _ => {
                self.data.clear();
                return Poll::Ready(true);
            }
        };

        while !self.data.is_empty() {
            stream.reserve_capacity(self.data.len());
            let is_open = match stream.capacity().min(self.data.len()) {
                0 => matches!(ready!(stream.poll_capacity(cx)), Some(Ok(_))),
                length => {
                    self.is_send_closed =
                        self.is_body_complete && trailers.is_empty() && length == self.data.len();
                    stream.send_data(self.data.split_to(length).freeze(), self.is_send_closed).is_ok()
                }
            };
            if !is_open {
                self.is_send_closed = true;
                return Poll::Ready(false);
            }
        }
        if !self.is_body_complete || self.is_send_closed {
            return Poll::Ready(true);
        }

        self.is_send_closed = true;
        let result = if trailers.is_empty() {
            stream.send_data(Bytes::new(), true)
        } else {
            stream.send_trailers(crate::head::parse_trailers(trailers))
        };
        Poll::Ready(result.is_ok())
    }

    /// Drops the sending half. If the stream is still open, `h2` resets it once the receiving half is dropped too.
    pub(super) fn cancel(&mut self) {
        *self = Self::default();
    }
}

/// Appends the request body to the attempt's [`Outgoing`].
struct Writer(Arc<Attempt>);

#[async_trait]
impl BodyWrite for Writer {
    async fn write_all_buf(&mut self, data: &mut Bytes) -> Result<()> {
        self.0.lock().http2.data.extend_from_slice(&std::mem::take(data));
        Ok(())
    }

    async fn finish(&mut self) -> Result<()> {
        self.0.lock().http2.is_body_complete = true;
        Ok(())
    }

    async fn cleanup(&mut self) -> Result<()> {
        Ok(())
    }

    fn upgrade_body_writer(&mut self) {}
}

/// Converts an error of the HTTP/2 client to lb's kind of server failure. Returns `None` for other errors.
pub(super) fn classify(error: &Error, has_head: bool) -> Option<Unanswered> {
    let cause = error.root_cause().downcast_ref::<h2::Error>()?;
    Some(match cause.reason() {
        Some(h2::Reason::REFUSED_STREAM) if cause.is_remote() => Unanswered::Refused,
        Some(h2::Reason::NO_ERROR) if cause.is_remote() && cause.is_go_away() => Unanswered::Refused,
        _ if cause.is_library() && cause.is_reset() && !has_head => Unanswered::Malformed,
        _ => Unanswered::Lost,
    })
}

/// Returns whether a comma-separated header contains `token`.
fn has_token(head: &RequestHeader, name: http::HeaderName, token: &[u8]) -> bool {
    let mut elements = head.headers.get_all(name).iter().flat_map(|value| list_elements(value.as_bytes()));
    elements.any(|element| element.eq_ignore_ascii_case(token))
}

/// Removes the `Upgrade` header. Returns its first protocol if `Connection` requests the upgrade.
fn take_upgrade(head: &mut RequestHeader) -> Option<String> {
    let protocols = head.remove_header(&UPGRADE)?;
    if !has_token(head, CONNECTION, b"upgrade") {
        return None;
    }
    let protocol = list_elements(protocols.as_bytes()).next()?;
    Some(String::from_utf8_lossy(protocol).into_owned())
}

/// Turns an HTTP/1 head into an HTTP/2 one. Returns the protocol of an upgrade, which becomes an extended CONNECT.
fn convert_to_http2(head: &mut RequestHeader, scheme: &str, server: &SocketAddr) -> Result<Option<String>> {
    let protocol = take_upgrade(head);
    // The server reads an extended CONNECT as a GET.
    if protocol.is_some() && head.method != Method::GET {
        return Error::e_explain(ErrorType::HTTPStatus(502), "only a GET can upgrade over HTTP/2");
    }

    // RFC 9113, section 8.2.2, forbids connection-specific headers.
    if has_token(head, TE, b"trailers") {
        head.insert_header(TE, "trailers")?;
    } else {
        head.remove_header(&TE);
    }
    for name in [CONNECTION.as_str(), TRANSFER_ENCODING.as_str(), "keep-alive", "proxy-connection"] {
        head.remove_header(name);
    }

    let authority = match head.remove_header(&HOST).filter(|host| !host.is_empty()) {
        Some(host) => host.as_bytes().to_vec(),
        None => server.as_inet().map_or("localhost".to_owned(), ToString::to_string).into_bytes(),
    };
    let target = head.raw_path();
    let path = match target.get(lb_wire::http::message::path_start(target)..).unwrap_or_default() {
        _ if target == b"*" => target.to_vec(),
        path @ [b'/', ..] => path.to_vec(),
        rest => [b"/", rest].concat(),
    };
    let uri = http::Uri::builder().scheme(scheme).authority(authority).path_and_query(path).build();
    head.set_uri(uri.or_err(ErrorType::HTTPStatus(400), "the request has no valid URI")?);

    if let Some(protocol) = &protocol {
        head.set_method(Method::CONNECT);
        head.extensions_mut().insert(h2::ext::Protocol::from(protocol.as_str()));
    }
    Ok(protocol)
}

/// Pingora's session with an HTTP/2 server.
pub(super) struct Session {
    slot: ReservedStream,
    attempt: Arc<Attempt>,
    /// The protocol to which the request upgrades.
    protocol: Option<String>,
    /// Whether a `100 Continue` must be generated for the client, because Pingora discards the one from the server.
    must_send_continue: bool,
    /// A generated 100 or 101 response, which is returned instead of the server's head.
    head: Option<ResponseHeader>,
}

impl Session {
    pub(super) fn new(slot: ReservedStream, attempt: Arc<Attempt>) -> Self {
        Self { slot, attempt, protocol: None, must_send_continue: false, head: None }
    }

    fn client(&mut self) -> Result<&mut Http2Session> {
        self.slot.session.as_mut().or_err(ErrorType::InternalError, "the stream is closed")
    }
}

/// Runs `read`, but fails as soon as a hook rejects the request body. Pingora would keep waiting for the response.
async fn unless_rejected<T>(attempt: Arc<Attempt>, read: impl Future<Output = Result<T>>) -> Result<T> {
    let mut read = std::pin::pin!(read);
    poll_fn(|cx| {
        let body_rejection = attempt.lock().body_rejection.clone();
        match body_rejection {
            Some(kind) => Poll::Ready(Error::err(kind)),
            None => read.as_mut().poll(cx),
        }
    })
    .await
}

#[async_trait]
impl client::Session for Session {
    async fn write_request_header(&mut self, mut head: Box<RequestHeader>, end: bool) -> Result<()> {
        self.must_send_continue = !end && is_expect_continue_req(&head);
        let scheme = if self.attempt.lock().http2.is_plain { "http" } else { "https" };
        self.protocol = convert_to_http2(&mut head, scheme, self.slot.key.address())?;
        let ends = end && self.protocol.is_none();
        self.client()?.write_request_header(head, ends)?;
        let stream = self.client()?.take_request_body_writer();
        if !ends {
            self.attempt.lock().http2.stream = stream;
        }
        Ok(())
    }

    async fn write_request_body(&mut self, mut data: Bytes, end: bool) -> Result<()> {
        Writer(Arc::clone(&self.attempt)).write_all_buf(&mut data).await?;
        if end { self.finish_request_body().await } else { Ok(()) }
    }

    async fn finish_request_body(&mut self) -> Result<()> {
        Writer(Arc::clone(&self.attempt)).finish().await
    }

    fn take_request_body_writer(&mut self) -> Option<Box<dyn BodyWrite>> {
        Some(Box::new(Writer(Arc::clone(&self.attempt))))
    }

    fn set_read_timeout(&mut self, timeout: Option<Duration>) {
        if let Some(session) = &mut self.slot.session {
            session.read_timeout = timeout;
        }
    }

    /// Writes never wait. `timeout server` applies to the buffered data.
    fn set_write_timeout(&mut self, _: Option<Duration>) {}

    async fn read_response_header(&mut self) -> Result<()> {
        self.head = None;
        if self.must_send_continue {
            self.must_send_continue = false;
            self.head = Some(ResponseHeader::build_no_case(100, None)?);
            return Ok(());
        }
        unless_rejected(Arc::clone(&self.attempt), self.client()?.read_response_header()).await?;

        // A successful extended CONNECT corresponds to 101 in HTTP/1 (RFC 8441, section 5).
        if let Some(protocol) = &self.protocol
            && let Some(head) = self.response_header()
            && head.status == 200
        {
            let mut head = head.clone();
            head.set_status(101)?;
            head.insert_header(CONNECTION, "upgrade")?;
            head.insert_header(UPGRADE, protocol)?;
            self.head = Some(head);
        }
        Ok(())
    }

    fn response_header(&self) -> Option<&ResponseHeader> {
        self.head.as_ref().or_else(|| self.slot.session.as_ref()?.response_header())
    }

    async fn read_response_body(&mut self) -> Result<Option<Bytes>> {
        unless_rejected(Arc::clone(&self.attempt), self.client()?.read_response_body()).await
    }

    async fn read_trailers(&mut self) -> Result<Option<HeaderMap>> {
        self.client()?.read_trailers().await
    }

    fn response_finished(&self) -> bool {
        self.slot.session.as_ref().is_none_or(Http2Session::response_finished)
    }

    async fn check_response_end_or_error(&mut self, _: bool) -> Result<bool> {
        self.client()?.check_response_end_or_error()
    }

    async fn shutdown(&mut self, _: u32, _: &str) {
        self.attempt.lock().http2.cancel();
    }

    fn was_upgraded(&self) -> bool {
        self.head.as_ref().is_some_and(|head| head.status == 101)
    }

    fn digest(&self) -> Option<&Digest> {
        self.slot.session.as_ref()?.digest()
    }

    fn digest_mut(&mut self) -> Option<&mut Digest> {
        self.slot.session.as_mut()?.digest_mut()
    }

    fn server_addr(&self) -> Option<&SocketAddr> {
        self.slot.session.as_ref()?.server_addr()
    }

    fn client_addr(&self) -> Option<&SocketAddr> {
        self.slot.session.as_ref()?.client_addr()
    }

    fn fd(&self) -> RawFd {
        self.slot.session.as_ref().map_or(-1, Http2Session::fd)
    }

    async fn finish_custom(&mut self) -> Result<()> {
        Ok(())
    }

    async fn drain_custom_messages(&mut self) -> Result<()> {
        Ok(())
    }

    fn take_custom_message_reader(&mut self) -> Option<Messages> {
        Some(Box::new(futures_util::stream::empty()))
    }

    fn take_custom_message_writer(&mut self) -> Option<Box<dyn CustomMessageWrite>> {
        Some(Box::new(()))
    }
}

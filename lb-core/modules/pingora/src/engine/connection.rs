//! A connection that lb has opened, and the [`Socket`] through which Pingora uses it.
//!
//! lb performs the TLS handshake itself, because Pingora's connector has a fixed cipher list and skips certificate
//! verification when there is no SNI.

use super::chunks::ChunkScanner;
use async_trait::async_trait;
use bytes::{Buf, BytesMut};
use lb_proxy::model::connect::EngineRequest;
use lb_proxy::model::server::Server;
use lb_proxy::upstream::pool::PURGE_DELAY;
use lb_wire::http::h1::BodyError;
use lb_wire::net::{Closing, Io, ServerAddress};
use parking_lot::Mutex;
use pingora_core::protocols::raw_connect::ProxyDigest;
use pingora_core::protocols::tls::{ALPN, CustomALPN, SslDigest};
use pingora_core::protocols::{
    GetProxyDigest, GetSocketDigest, GetTimingDigest, Peek, Shutdown, SocketDigest, Ssl, TimingDigest,
    UniqueID,
};
use pingora_core::upstreams::peer::{HttpPeer, HttpUpstreamRequestPolicy, Peer};
use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsRawFd, RawFd};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::task::{Context, Poll, Waker, ready};
use std::time::SystemTime;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Largest output buffer that a connection keeps once it is empty, in bytes.
const MAX_KEPT_OUTPUT: usize = 4096;

/// Number of bytes beyond which [`SocketState::raw_head`] is discarded.
const MAX_RAW_HEAD: usize = 1 << 20;

#[derive(Debug)]
pub(super) struct Connection {
    pub(super) server: Arc<Server>,
    /// The connection's key in Pingora's pool. Each has its own, so Pingora never substitutes another connection.
    pub(super) peer: HttpPeer,
    /// The `reuse_hash` of `peer`.
    pub(super) peer_hash: u64,
    pub(super) is_http2: bool,
    pub(super) socket_state: Mutex<SocketState>,
    pub(super) usage: Mutex<super::pool::Usage>,
    descriptor: RawFd,
    addresses: Arc<SocketDigest>,
    tls: Option<Arc<SslDigest>>,
    opened_at: SystemTime,
}

/// The socket of a connection, and the state of its I/O.
#[derive(Debug, Default)]
pub(super) struct SocketState {
    /// `None` once lb has revoked the connection from Pingora.
    pub(super) io: Option<Io>,
    /// Bytes that Pingora has written. Its HTTP/1 client does not read during a write, which would deadlock with a
    /// server that responds while it reads. So writes never wait, and the attempt limits the request body instead.
    pub(super) output: BytesMut,
    /// Number of bytes that Pingora has written.
    pub(super) written: u64,
    /// Whether an HTTP/1 request is in progress.
    pub(super) is_active: bool,
    /// Whether the HTTP/1 connection has failed, or may hold bytes that belong to no request.
    pub(super) is_broken: bool,
    /// Whether bytes have arrived since the last response head.
    pub(super) has_input: bool,
    /// A copy of the raw input up to the final response head. Pingora normalises the head, which hides whether a
    /// chunked response also had `Content-Length`.
    pub(super) raw_head: Option<Vec<u8>>,
    /// Set while Pingora writes a chunked request body.
    pub(super) request_chunks: Option<Box<ChunkScanner>>,
    /// Set from the head of a chunked response on.
    pub(super) response_chunks: Option<Box<ChunkScanner>>,
    /// Whether bytes have arrived since the last immediate ACK.
    pub(super) needs_ack: bool,
    /// Number of live [`Socket`] handles. After a request, Pingora keeps its handle only if it pools the connection.
    sockets: u32,
    reader: Option<Waker>,
}

impl SocketState {
    /// Makes the socket close with a FIN, because a tunnelled protocol may treat a reset as an error. Returns the
    /// number of bytes written before the tunnel.
    pub(super) fn begin_tunnel(&mut self) -> u64 {
        if let Some(io) = &mut self.io {
            io.set_closing(Closing::Brief);
        }
        self.written
    }

    /// Starts to scan a chunked response. Prevents reuse if it may also have had a length, which makes its end ambiguous.
    pub(super) fn on_final_head(&mut self, is_chunked: bool) -> Result<(), BodyError> {
        const LENGTH: &[u8] = b"\ncontent-length";
        let raw = self.raw_head.take();
        if is_chunked {
            let raw = raw.ok_or(BodyError)?;
            self.is_broken |= raw.windows(LENGTH.len()).any(|text| text.eq_ignore_ascii_case(LENGTH));
            self.response_chunks = Some(Box::new(ChunkScanner::after_heads(&raw)?));
        }
        Ok(())
    }

    /// Inserts the request's `trailers` if Pingora has just written the end of a chunked body.
    pub(super) fn insert_trailers(&mut self, trailers: &[u8]) {
        const BLANK_LINE: &[u8] = b"\r\n";
        let finished = self.request_chunks.take_if(|scanner| scanner.is_done());
        if finished.is_some() && self.output.ends_with(BLANK_LINE) {
            self.output.truncate(self.output.len() - BLANK_LINE.len());
            self.output.extend_from_slice(trailers);
            self.output.extend_from_slice(BLANK_LINE);
        }
    }

    pub(super) fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let is_large = self.output.capacity() > MAX_KEPT_OUTPUT;
        while !self.output.is_empty() {
            let io = self.io.as_mut().ok_or(io::ErrorKind::NotConnected)?;
            match ready!(io.poll_write(cx, &self.output))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => self.output.advance(written),
            }
        }
        if is_large {
            self.output = BytesMut::new();
        }
        Poll::Ready(Ok(()))
    }
}

impl Connection {
    pub(super) fn new(io: Io, is_http2: bool, request: &EngineRequest<'_>) -> Arc<Self> {
        let ssl = if let Io::Tls(tls) = &io { Some(tls.ssl()) } else { None };
        let tls = ssl.map(|ssl| {
            let cipher = ssl.current_cipher().map_or("", |cipher| cipher.name());
            Arc::new(SslDigest::new(cipher, ssl.version_str(), None, None, Vec::new()))
        });
        let descriptor = io.fd().as_raw_fd();
        let peer = peer(request, tls.is_some());
        Arc::new(Self {
            server: Arc::clone(request.server),
            peer_hash: peer.reuse_hash(),
            peer,
            is_http2,
            usage: Mutex::new(super::pool::Usage::new(request)),
            socket_state: Mutex::new(SocketState { io: Some(io), ..SocketState::default() }),
            descriptor,
            addresses: Arc::new(SocketDigest::from_raw_fd(descriptor)),
            tls,
            opened_at: SystemTime::now(),
        })
    }

    pub(super) fn socket(self: &Arc<Self>) -> Box<Socket> {
        self.socket_state.lock().sockets += 1;
        Box::new(Socket(Arc::clone(self)))
    }

    /// Takes the connection away from Pingora, which reads an error and drops its socket.
    pub(super) fn revoke(&self) -> Option<Io> {
        let mut socket_state = self.socket_state.lock();
        if let Some(reader) = socket_state.reader.take() {
            reader.wake();
        }
        // A clean close would hide that bytes are missing.
        if let Some(io) = &socket_state.io
            && !socket_state.output.is_empty()
        {
            io.reset_on_close();
        }
        socket_state.io.take()
    }

    /// Returns whether an HTTP/1 connection whose attempt has ended is in Pingora's pool.
    pub(super) fn is_pooled(&self) -> bool {
        let socket_state = self.socket_state.lock();
        socket_state.sockets == 1
            && socket_state.output.is_empty()
            && !socket_state.is_active
            && !socket_state.is_broken
            && socket_state.io.is_some()
    }
}

/// Describes the request's server to Pingora, under a new pool key.
fn peer(request: &EngineRequest<'_>, is_encrypted: bool) -> HttpPeer {
    // One counter for the process, because all threads share Pingora's pools.
    static NEXT_KEY: AtomicU64 = AtomicU64::new(1);

    let with_address = |address: SocketAddr| HttpPeer::new(address, is_encrypted, String::new());
    let addressed_peer = match request.server.destination(request.exchange.dst()) {
        ServerAddress::Inet(address) => Some(with_address(address)),
        ServerAddress::Unix(path) => {
            path.to_str().and_then(|path| HttpPeer::new_uds(path, is_encrypted, String::new()).ok())
        }
        _ => None,
    };
    let mut peer = addressed_peer.unwrap_or_else(|| with_address(SocketAddr::from(([0; 4], 0))));

    peer.group_key = NEXT_KEY.fetch_add(1, Relaxed);
    // A custom ALPN value makes Pingora use lb's connector. The value is never sent to the server.
    peer.options.alpn = ALPN::Custom(CustomALPN::new(b"lb".to_vec()));
    peer.options.idle_timeout = Some(request.server.config.pool_purge_delay.unwrap_or(PURGE_DELAY));
    // Pingora's default would let a client's `Connection` header remove the headers that rules have added.
    peer.options.http_upstream_request_policy = HttpUpstreamRequestPolicy::preserve();
    peer
}

/// Pingora's handle to a [`Connection`].
#[derive(Debug)]
pub(super) struct Socket(Arc<Connection>);

impl Drop for Socket {
    fn drop(&mut self) {
        let mut socket_state = self.0.socket_state.lock();
        socket_state.sockets -= 1;
        socket_state.reader = None;
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let mut socket_state = self.0.socket_state.lock();
        let Some(io) = socket_state.io.as_mut() else {
            return Poll::Ready(Err(io::ErrorKind::NotConnected.into()));
        };
        let before = buffer.filled().len();
        let polled = AsyncRead::poll_read(Pin::new(io), cx, buffer);

        if polled.is_pending() {
            socket_state.reader = Some(cx.waker().clone());
        } else if !socket_state.is_active {
            // Input on an idle HTTP/1 connection belongs to no request.
            socket_state.is_broken = !self.0.is_http2;
        } else if buffer.filled().len() > before {
            socket_state.has_input = true;
            socket_state.needs_ack = true;
            socket_state.raw_head.take_if(|raw| raw.len() > MAX_RAW_HEAD);
            if let Some(raw) = &mut socket_state.raw_head {
                raw.extend_from_slice(&buffer.filled()[before..]);
            } else if let Some(scanner) = &mut socket_state.response_chunks
                && let Err(error) = scanner.scan(&buffer.filled()[before..])
            {
                return Poll::Ready(Err(io::Error::other(error)));
            }
        }
        polled
    }
}

impl AsyncWrite for Socket {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let mut socket_state = self.0.socket_state.lock();
        // HTTP/2 reads and writes independently, so it can wait here. For HTTP/1, the attempt flushes `output` later.
        if self.0.is_http2 {
            ready!(socket_state.poll_flush(cx))?;
        }
        if let Some(scanner) = &mut socket_state.request_chunks {
            scanner.scan(bytes).map_err(io::Error::other)?;
        }
        socket_state.output.extend_from_slice(bytes);
        socket_state.written += bytes.len() as u64;
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.0.is_http2 { self.0.socket_state.lock().poll_flush(cx) } else { Poll::Ready(Ok(())) }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_flush(cx)
    }
}

/// Does nothing, because lb closes the connection itself, in the way that frees the local port soonest.
#[async_trait]
impl Shutdown for Socket {
    async fn shutdown(&mut self) {}
}

impl UniqueID for Socket {
    fn id(&self) -> RawFd {
        self.0.descriptor
    }
}

impl Ssl for Socket {
    fn get_ssl_digest(&self) -> Option<Arc<SslDigest>> {
        self.0.tls.clone()
    }
}

impl GetTimingDigest for Socket {
    fn get_timing_digest(&self) -> Vec<Option<TimingDigest>> {
        vec![Some(TimingDigest { established_ts: self.0.opened_at, ..TimingDigest::default() })]
    }
}

impl GetProxyDigest for Socket {
    fn get_proxy_digest(&self) -> Option<Arc<ProxyDigest>> {
        None
    }
}

impl GetSocketDigest for Socket {
    fn get_socket_digest(&self) -> Option<Arc<SocketDigest>> {
        Some(Arc::clone(&self.0.addresses))
    }
}

impl Peek for Socket {}

//! Requests whose bytes a script supplies.
//!
//! Scripts pass on the targets and headers of clients. Pingora's types reject some bytes that lb accepts in traffic,
//! so these requests do not use its session.

use super::connect::{self, Destination};
use super::url::Url;
use crate::upstream::response_reader::{Limits, ReadError, ResponseReader};
use lb_wire::http::header::is_token;
use lb_wire::http::{End, Link, Method, Response};
use lb_wire::net::Buffer;
use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;
use tokio::time::timeout;

const MAX_RESPONSE_HEAD: usize = 64 << 10;
const MAX_RESPONSE_HEADERS: usize = 256;
/// Size of the parts in which a request is written. The inactivity timeout applies to each.
const WRITE_SIZE: usize = 16 << 10;

const BAD_GATEWAY: u16 = 502;
const UNAVAILABLE: u16 = 503;
const GATEWAY_TIMEOUT: u16 = 504;

/// A request that is sent with exactly its own target and headers, and follows no redirect.
pub struct VerbatimRequest<'a> {
    method: &'a [u8],
    origin: Url,
    /// The part of the URL after the authority.
    target: &'a [u8],
    /// Names and values. `Content-Length` and `Transfer-Encoding` are ignored, because `body` sets the framing.
    pub headers: Vec<(Vec<u8>, Vec<u8>)>,
    pub body: Option<Vec<u8>>,
    /// The address that replaces the URL's host and port for the connection.
    pub destination: Option<Destination>,
}

impl<'a> VerbatimRequest<'a> {
    /// Creates a request without headers. Returns `None` if the method or the origin is invalid, or if the target has a
    /// space or a control character, which a server could mistake for the end of the target.
    pub fn new(method: &'a [u8], url: &'a [u8]) -> Option<Self> {
        let authority = memchr::memmem::find(url, b"://")? + 3;
        let length = memchr::memchr3(b'/', b'?', b'#', &url[authority..]);
        let (origin, target) = url.split_at(length.map_or(url.len(), |length| authority + length));
        let origin = Url::parse(str::from_utf8(origin).ok()?)?;
        if !is_token(method) || target.iter().any(|byte| *byte == b' ' || byte.is_ascii_control()) {
            return None;
        }
        Some(Self { method, origin, target, headers: Vec::new(), body: None, destination: None })
    }

    /// Sends the request, and returns the response with a body of at most `max_body` bytes. `idle` limits the time to
    /// connect, and each period in which the server neither reads nor sends.
    ///
    /// # Errors
    /// Returns the status with which a gateway reports the failure: 502, 503 or 504.
    pub async fn send(self, max_body: usize, idle: Option<Duration>) -> Result<(Response, Vec<u8>), u16> {
        let head = self.head().ok_or(UNAVAILABLE)?;
        let limit = idle.unwrap_or(Duration::MAX);
        let mut link = timeout(limit, self.connect()).await.ok().flatten().ok_or(UNAVAILABLE)?;

        let mut received = Buffer::new(MAX_RESPONSE_HEAD);
        let request_body = self.body.as_deref().unwrap_or_default();
        for part in head.chunks(WRITE_SIZE).chain(request_body.chunks(WRITE_SIZE)) {
            let written = timeout(limit, write_part(&mut link, part, &mut received)).await;
            match written {
                Ok(true) => {}
                Err(_) if received.is_empty() => return Err(GATEWAY_TIMEOUT),
                // The server may have responded without reading the whole body.
                Ok(false) | Err(_) => break,
            }
        }

        let limits = Limits {
            head: MAX_RESPONSE_HEAD,
            headers: MAX_RESPONSE_HEADERS,
            body: max_body,
            discards_body: false,
        };
        let reader =
            ResponseReader { method: Method::of(self.method), limits, accepts_violations: false, idle };
        let mut response = Response::default();
        let mut body = Vec::new();
        match reader.read_rest(&mut link, received, &mut response, &mut body).await {
            Ok(_) => Ok((response, body)),
            Err(ReadError::Inactive) => Err(GATEWAY_TIMEOUT),
            Err(ReadError::Closed | ReadError::Invalid) => Err(BAD_GATEWAY),
        }
    }

    fn host(&self) -> Option<&[u8]> {
        self.headers.iter().find(|(name, _)| name.eq_ignore_ascii_case(b"host")).map(|(_, host)| &host[..])
    }

    /// Serialises the head. Returns `None` if a header is invalid.
    fn head(&self) -> Option<Vec<u8>> {
        let root: &[u8] = if self.target.starts_with(b"/") { b"" } else { b"/" };
        let mut head = [self.method, b" ", root, self.target, b" HTTP/1.1\r\n"].concat();
        let mut add = |name: &[u8], value: &[u8]| head.extend([name, b": ", value, b"\r\n"].concat());
        for (name, value) in &self.headers {
            if !is_token(name) || memchr::memchr3(b'\r', b'\n', 0, value).is_some() {
                return None;
            }
            let name = name.to_ascii_lowercase();
            if name != b"content-length" && name != b"transfer-encoding" {
                add(&name, value);
            }
        }
        if self.host().is_none() {
            add(b"host", self.origin.authority().as_bytes());
        }
        if let Some(body) = &self.body {
            add(b"content-length", body.len().to_string().as_bytes());
        }
        head.extend_from_slice(b"\r\n");
        Some(head)
    }

    async fn connect(&self) -> Option<Link> {
        // As in HAProxy, the `Host` header supplies the TLS server name, so that a URL can name an IP address.
        let mut url = self.origin.clone();
        if let Some(host) = self.host()
            && let Ok(host) = str::from_utf8(host)
            && let Some(host_url) = Url::parse(&format!("https://{host}/"))
        {
            url.host = host_url.host;
        }

        let origin = Destination::Host(self.origin.host.clone(), self.origin.port);
        let destination = self.destination.as_ref().unwrap_or(&origin);
        connect::open_at(&super::settings(), &url, destination, None).await.ok().map(Link::Own)
    }
}

/// Writes `part` of a request, and appends the bytes that arrive meanwhile to `received`. Returns `false` if the write
/// fails or the server refuses the request.
async fn write_part(link: &mut Link, mut part: &[u8], received: &mut Buffer) -> bool {
    let mut has_ended = false;
    poll_fn(|cx| {
        while !part.is_empty() {
            match link.poll_write(cx, part) {
                Poll::Ready(Ok(0) | Err(_)) => return Poll::Ready(false),
                Poll::Ready(Ok(length)) => part = &part[length..],
                Poll::Pending => {
                    link.watch_peer(cx, received, &mut has_ended);
                    return if is_refusal(received.filled()) { Poll::Ready(false) } else { Poll::Pending };
                }
            }
        }
        Poll::Ready(true)
    })
    .await
}

/// Returns whether `received` starts with a status of 300 or above. After a lower one, a server may still need the body.
fn is_refusal(received: &[u8]) -> bool {
    matches!(received.get("HTTP/1.1 ".len()), Some(b'3'..=b'5'))
}

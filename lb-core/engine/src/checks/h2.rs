//! HTTP checks over HTTP/2. Requests and responses are translated from and to HTTP/1 text.

use lb_proxy::base::http::h2_io::H2Io;
use lb_wire::http::h1::{Connection, ConnectionHeader, Lenience, Parsed, parse_request_with, write_response};
use lb_wire::http::h2::{Limits, Shared, Stream};
use lb_wire::http::message::{Framing, Request, Response};
use lb_wire::net::{Buffer, Deadline, Fail, Io};
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::task::{Context, Poll};

/// An HTTP/2 connection used for a check.
pub(super) struct H2Check {
    /// Performs the connection's I/O. `None` for a borrowed connection, whose own task does that.
    driver: Option<H2Io>,
    /// The stream that was opened on a borrowed connection, until `send` takes it.
    borrowed: Option<Stream>,
    /// The stream of the last request, from which the response is read.
    stream: Option<Stream>,
    /// Unread part of the response head, serialised as HTTP/1.
    head: Vec<u8>,
    /// Whether the final response head has arrived.
    has_response: bool,
}

impl H2Check {
    pub(super) fn new(io: Io, limits: Limits) -> Self {
        let driver = H2Io::new(Shared::to_server(Limits { total: 0, ..limits }, io));
        Self { driver: Some(driver), borrowed: None, stream: None, head: Vec::new(), has_response: false }
    }

    /// Uses a stream of a pooled connection (`check-reuse-pool`).
    pub(super) fn borrowed(stream: Stream) -> Self {
        Self { driver: None, borrowed: Some(stream), stream: None, head: Vec::new(), has_response: false }
    }

    /// Makes the connection close with a reset.
    pub(super) fn abandon(&self) {
        if let Some(io) = self.driver.as_ref().and_then(|driver| driver.connection.io()) {
            io.reset_on_close();
        }
    }

    /// Sends a request given as HTTP/1 text.
    ///
    /// # Errors
    /// Fails on timeout, or if the text cannot be converted to an HTTP/2 request.
    pub(super) async fn send(&mut self, text: &[u8], deadline: &mut Deadline) -> Result<(), Fail> {
        let mut request = Request::default();
        let invalid = || Fail::Io(io::ErrorKind::InvalidInput.into());
        let text = &as_http11(text);
        let max_headers = text.len();
        // Parse leniently, because a check's URI may contain bytes that lb would reject in a client's request.
        let lenience = &mut Lenience::for_configured_request();
        let Parsed::Complete(head_len) =
            parse_request_with(text, max_headers, &mut request, &mut Connection::default(), lenience)
        else {
            return Err(invalid());
        };

        let mut body = &text[head_len..];
        let stream = self.borrowed.take().or_else(|| self.driver.as_ref()?.connection.open());
        let stream = stream.ok_or_else(|| Fail::Io(io::ErrorKind::ConnectionReset.into()))?;
        if request.framing == Framing::None {
            body = b"";
        }
        if !stream.send_request(&request, body.is_empty()) {
            return Err(invalid());
        }
        self.has_response = false;
        self.head = Vec::new();

        // Write the body. Flow control may require reading the server's WINDOW_UPDATE frames in between.
        let driver = &mut self.driver;
        poll_fn(|cx| {
            loop {
                while !body.is_empty() {
                    match stream.poll_write(cx, &[IoSlice::new(body)]) {
                        Poll::Ready(Ok(length)) => body = &body[length..],
                        // Ignore a write error here, because the subsequent read of the response reports
                        // it.
                        Poll::Ready(Err(_)) => return Poll::Ready(Ok(())),
                        Poll::Pending => break,
                    }
                    if body.is_empty() {
                        stream.finish(b"");
                    }
                }
                if poll_flush(driver, cx).is_ready() && body.is_empty() {
                    return Poll::Ready(Ok(()));
                }
                if !poll_receive(driver, cx) {
                    return if deadline.poll(cx) { Poll::Ready(Err(Fail::Timeout)) } else { Poll::Pending };
                }
            }
        })
        .await?;
        self.stream = Some(stream);
        Ok(())
    }

    /// Reads response data into `input`. Returns 0 at the end of the response.
    ///
    /// # Errors
    /// Fails on timeout, or if the stream ends without a response.
    pub(super) async fn read(&mut self, input: &mut Buffer, deadline: &mut Deadline) -> Result<usize, Fail> {
        let Self { driver, stream, head, has_response, .. } = self;
        let Some(stream) = stream else { return Ok(0) };
        poll_fn(|cx| {
            loop {
                // Flush pending WINDOW_UPDATE frames and SETTINGS acknowledgements.
                let _ = poll_flush(driver, cx);
                if !*has_response && head.is_empty() {
                    let mut response = Response::default();
                    match stream.poll_response(cx, &mut response) {
                        Poll::Ready(Ok(_)) => {
                            write_response(&response, ConnectionHeader::None, head);
                            *has_response = !matches!(response.status, 100 | 102..=199);
                        }
                        Poll::Ready(Err(_)) => {
                            return Poll::Ready(Err(Fail::Io(io::ErrorKind::ConnectionReset.into())));
                        }
                        Poll::Pending => {}
                    }
                }

                if !head.is_empty() {
                    let length = input.fill(head);
                    head.drain(..length);
                    return Poll::Ready(Ok(length));
                }
                if *has_response && let Poll::Ready(read) = stream.poll_read(cx, input.space()) {
                    let length = read.map_err(Fail::Io)?;
                    input.advance(length);
                    return Poll::Ready(Ok(length));
                }
                if !poll_receive(driver, cx) {
                    return if deadline.poll(cx) { Poll::Ready(Err(Fail::Timeout)) } else { Poll::Pending };
                }
            }
        })
        .await
    }
}

/// Rewrites the HTTP version in a health check's request line to one that the HTTP/1 parser accepts. The
/// value does not matter, because HTTP/2 does not send it.
fn as_http11(request: &[u8]) -> Vec<u8> {
    let (line, rest) = request.split_at(memchr::memchr(b'\r', request).unwrap_or(request.len()));
    let version = memchr::memrchr(b' ', line).unwrap_or(line.len());
    [&line[..version], b" HTTP/1.1", rest].concat()
}

/// Returns whether the connection uses HTTP/2, either by configuration or through ALPN.
pub(super) fn uses_h2(io: &Io, configured_h2: Option<bool>) -> bool {
    configured_h2.unwrap_or_else(|| match io {
        Io::Tls(tls) => tls.ssl().selected_alpn_protocol() == Some(b"h2"),
        Io::Tcp(_) | Io::Lazy(_) | Io::Unix(_) => false,
    })
}

fn poll_flush(driver: &mut Option<H2Io>, cx: &mut Context<'_>) -> Poll<()> {
    driver.as_mut().map_or(Poll::Ready(()), |driver| driver.poll_flush(cx))
}

/// Reads from the connection. Returns `false` if no data is available yet.
fn poll_receive(driver: &mut Option<H2Io>, cx: &mut Context<'_>) -> bool {
    let Some(driver) = driver else { return false };
    match driver.poll_receive(cx) {
        Poll::Ready(true) => true,
        Poll::Ready(false) => {
            driver.connection.lock().mark_lost();
            true
        }
        Poll::Pending => false,
    }
}

//! Reads the whole response to a request that lb sends on its own behalf, using the same parser as for proxied traffic.

use lb_wire::http::h1::{Body, Connection, Lenience, Parsed, Progress, parse_response_with};
use lb_wire::http::message::Framing;
use lb_wire::http::{Link, Method, Response};
use lb_wire::net::{Buffer, Deadline};
use std::future::poll_fn;
use std::time::Duration;

const MAX_INTERIM_RESPONSES: usize = 8;

/// Limits on the response to a subrequest.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Maximum size of the head, in bytes.
    pub head: usize,
    /// Maximum number of headers.
    pub headers: usize,
    /// Maximum size of the body, in bytes.
    pub body: usize,
    /// Whether the body is read without being stored, in which case it may have any size.
    pub discards_body: bool,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum ReadError {
    /// The server closed the connection without sending anything.
    Closed,
    /// The response is truncated, invalid or too large.
    Invalid,
    /// The inactivity timeout expired.
    Inactive,
}

pub(super) struct ResponseReader {
    /// The method of the request.
    pub(super) method: Method,
    pub(super) limits: Limits,
    /// `option accept-unsafe-violations-in-http-response`.
    pub(super) accepts_violations: bool,
    /// The inactivity timeout.
    pub(super) idle: Option<Duration>,
}

impl ResponseReader {
    /// Reads the whole final response. Returns whether an HTTP/1 connection can be reused.
    pub(super) async fn read(
        &self,
        link: &mut Link,
        response: &mut Response,
        body: &mut Vec<u8>,
    ) -> Result<bool, ReadError> {
        self.read_rest(link, Buffer::new(self.limits.head), response, body).await
    }

    /// Like [`Self::read`], for a response whose first bytes may already be in `buffer`.
    pub(super) async fn read_rest(
        &self,
        link: &mut Link,
        mut buffer: Buffer,
        response: &mut Response,
        body: &mut Vec<u8>,
    ) -> Result<bool, ReadError> {
        let connection = self.read_head(link, response, &mut buffer).await?;
        let framing = link.read_framing(response.framing);
        let mut decoder = Body::new(framing);

        let mut no_deadline = Deadline::default();
        while !decoder.is_done() {
            match decoder.step(buffer.filled()).map_err(|_| ReadError::Invalid)? {
                Progress::Skip(length) => buffer.consume(length),
                Progress::Data(length) if self.limits.discards_body => buffer.consume(length),
                Progress::Data(length) if body.len() + length > self.limits.body => {
                    return Err(ReadError::Invalid);
                }
                Progress::Data(length) => {
                    body.extend_from_slice(buffer.slice(0..length));
                    buffer.consume(length);
                }
                Progress::End(trailers, blank) => {
                    buffer.consume(trailers + blank);
                    break;
                }
                Progress::More if buffer.is_full() => return Err(ReadError::Invalid),
                Progress::More => {
                    match self.with_idle_timeout(link.read(&mut buffer, &mut no_deadline)).await? {
                        Ok(0) if decoder.ends_at_close() => break,
                        Ok(1..) => {}
                        _ => return Err(ReadError::Invalid),
                    }
                }
            }
        }
        Ok(!connection.close && !connection.doubtful && framing != Framing::UntilClose && buffer.is_empty())
    }

    async fn read_head(
        &self,
        link: &mut Link,
        response: &mut Response,
        buffer: &mut Buffer,
    ) -> Result<Connection, ReadError> {
        let mut interim_count = 0;
        loop {
            response.clear();
            let mut connection = Connection::default();
            let mut lenience = Lenience::new(self.accepts_violations);
            match parse_response_with(
                buffer.filled(),
                self.limits.headers,
                self.method,
                response,
                &mut connection,
                &mut lenience,
            ) {
                Parsed::Complete(length) => buffer.consume(length),
                Parsed::Partial if !buffer.is_full() => {
                    let error = if buffer.is_empty() { ReadError::Closed } else { ReadError::Invalid };
                    let received = self
                        .with_idle_timeout(poll_fn(|cx| link.poll_response(cx, buffer, response)))
                        .await?;
                    // A stream delivers an already decoded head. HTTP/1 only adds bytes, which the next iteration
                    // parses.
                    match received.map_err(|_| error)? {
                        Some(decoded) => connection = decoded,
                        None => continue,
                    }
                }
                Parsed::Partial | Parsed::Invalid(..) => return Err(ReadError::Invalid),
            }

            // A glitch is a tolerated protocol violation. The pool cannot count them per connection, so if a limit is
            // configured, the first glitch already closes the connection.
            connection.close |=
                lenience.seen().is_some() && lb_wire::tuning::current().h1_server_glitches.is_some();
            if connection.upgrade {
                return Err(ReadError::Invalid);
            }
            if response.status >= 200 {
                return Ok(connection);
            }
            if interim_count == MAX_INTERIM_RESPONSES {
                return Err(ReadError::Invalid);
            }
            interim_count += 1;
        }
    }

    async fn with_idle_timeout<T>(&self, read: impl Future<Output = T>) -> Result<T, ReadError> {
        match self.idle {
            Some(idle) => tokio::time::timeout(idle, read).await.map_err(|_| ReadError::Inactive),
            None => Ok(read.await),
        }
    }
}

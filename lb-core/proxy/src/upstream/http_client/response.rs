//! Responses, buffered or streamed line by line.

use pingora_core::protocols::http::v1::client::HttpSession;
use pingora_core::{Error, ErrorType};
use pingora_http::ResponseHeader;
use std::ops::Deref;
use std::time::{Duration, SystemTime};

/// Status and headers of a response.
#[derive(Debug)]
pub struct Head {
    pub status: u16,
    header: Box<ResponseHeader>,
}

impl Head {
    pub(super) fn new(header: Box<ResponseHeader>) -> Self {
        Self { status: header.status.as_u16(), header }
    }

    /// Formats the status line and the headers as they appear on the wire.
    pub fn to_text(&self) -> String {
        let reason = self.header.get_reason_phrase().unwrap_or_default();
        let mut text = format!("{:?} {} {reason}\n", self.header.version, self.status);
        for (name, value) in &self.header.headers {
            text += &format!("{name}: {}\r\n", value.as_bytes().escape_ascii());
        }
        text.push_str("\r\n");
        text
    }

    /// Returns the first value of a header, if it is ASCII.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.header.headers.get(name)?.to_str().ok()
    }

    /// Returns the delay that `Retry-After` requests, in either of its forms (RFC 9110, 10.2.3).
    pub fn retry_after(&self) -> Option<Duration> {
        let value = self.header("retry-after")?;
        match value.parse() {
            Ok(seconds) => Some(Duration::from_secs(seconds)),
            Err(_) => httpdate::parse_http_date(value).ok()?.duration_since(SystemTime::now()).ok(),
        }
    }
}

/// A complete response.
#[derive(Debug)]
pub struct Response {
    head: Head,
    pub body: Vec<u8>,
}

impl Deref for Response {
    type Target = Head;

    fn deref(&self) -> &Head {
        &self.head
    }
}

impl Response {
    pub(super) async fn read(head: Head, mut session: HttpSession, max_body: usize) -> Result<Self, String> {
        let mut body = Vec::new();
        while let Some(chunk) = session.read_body_ref().await.map_err(|error| describe(&error))? {
            if body.len() + chunk.len() > max_body {
                return Err(format!("the response is larger than {max_body} bytes"));
            }
            body.extend_from_slice(chunk);
        }
        Ok(Self { head, body })
    }
}

/// A response body that is read line by line as it arrives.
pub struct Lines {
    session: HttpSession,
    buffer: Vec<u8>,
    /// Length of the prefix of `buffer` that is known to contain no line feed.
    scanned: usize,
    max_line: usize,
}

impl Lines {
    pub(super) fn new(session: HttpSession, max_line: usize) -> Self {
        Self { session, buffer: Vec::new(), scanned: 0, max_line }
    }

    /// Returns the next line without its line feed, or `None` at the end of the body. Cancel safe.
    ///
    /// # Errors
    /// The connection failed or the line exceeds the limit.
    pub async fn next(&mut self) -> Result<Option<Vec<u8>>, String> {
        loop {
            let unscanned = self.buffer.get(self.scanned..).unwrap_or_default();
            if let Some(offset) = memchr::memchr(b'\n', unscanned) {
                let mut line: Vec<u8> = self.buffer.drain(..=self.scanned + offset).collect();
                line.pop();
                self.scanned = 0;
                return Ok(Some(line));
            }
            self.scanned = self.buffer.len();
            if self.scanned > self.max_line {
                return Err(format!("a line of the response is longer than {} bytes", self.max_line));
            }
            match self.session.read_body_ref().await.map_err(|error| describe(&error))? {
                Some(chunk) => self.buffer.extend_from_slice(chunk),
                None => return Ok(None),
            }
        }
    }
}

/// Describes a Pingora error for the log. Pingora's own message is not used, because it may contain raw bytes
/// from the server.
pub(super) fn describe(error: &Error) -> String {
    match error.etype() {
        ErrorType::ConnectionClosed => {
            "the server closed the connection before the end of the response".into()
        }
        ErrorType::ReadError | ErrorType::WriteError => {
            match error.root_cause().downcast_ref::<std::io::Error>() {
                Some(cause) => format!("the connection failed: {cause}"),
                None => "the connection failed".into(),
            }
        }
        _ => "invalid HTTP message".into(),
    }
}

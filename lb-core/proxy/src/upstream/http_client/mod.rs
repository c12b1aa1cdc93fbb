//! HTTP client for lb's own requests: ACME, OCSP, service discovery and OTLP.
//!
//! Pingora's HTTP/1.1 client session handles the protocol, over lb's own TCP and TLS streams.
//! Each request uses its own connection. Requests run on the control thread, which installs the
//! `httpclient.*` settings of the running configuration with [`configure`].
//!
//! Pingora's connector is bypassed so that these requests share lb's certificate store, TLS
//! settings and resolver.

mod connect;
mod response;
mod stream;
mod url;
mod verbatim;

pub use connect::Destination;
pub use response::{Head, Lines, Response};
pub use url::{encode_query, is_url};
pub use verbatim::VerbatimRequest;

use crate::model::plan::http_client::Settings;
use lb_tls::Connector;
use pingora_core::protocols::http::v1::client::HttpSession;
use pingora_http::RequestHeader;
use response::describe;
use std::cell::RefCell;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;
use url::Url;

/// Limit for a whole request, from name resolution to the last byte of a buffered response.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
const MAX_REDIRECTS: usize = 5;

thread_local! {
    /// The settings are per thread, because the tasks that send requests outlive the plan that started them.
    static SETTINGS: RefCell<Arc<Settings>> = RefCell::default();
}

/// Applies `settings` to all later requests of the calling thread.
pub fn configure(settings: &Arc<Settings>) {
    SETTINGS.set(Arc::clone(settings));
}

fn settings() -> Arc<Settings> {
    SETTINGS.with_borrow(Arc::clone)
}

/// Returns the addresses of the client's name servers.
pub fn name_servers() -> Vec<std::net::SocketAddr> {
    let settings = settings();
    let Some(resolvers) = &settings.names.resolvers else { return Vec::new() };
    resolvers.nameservers.iter().map(|server| server.address).collect()
}

/// Resolves a host name in the same way as for lb's own HTTP requests. Returns no addresses if the name is
/// unknown.
pub async fn resolve(host: &str) -> Vec<IpAddr> {
    let settings = settings();
    settings.names.resolve(host, settings.names.prefer).await
}

/// An outbound request.
#[derive(Clone, Copy)]
pub struct Request<'a> {
    pub method: &'a str,
    pub url: &'a str,
    /// Extra request headers. They may hold credentials, so all except `Content-Encoding` are dropped after
    /// a redirect to another origin.
    pub headers: &'a [(&'a str, &'a str)],
    /// Content type and request body.
    pub body: Option<(&'a str, &'a [u8])>,
    /// TLS configuration for `https` URLs.
    pub connector: Option<&'a Connector>,
    /// Unix socket to connect to instead of the URL's host.
    pub socket: Option<&'a str>,
    /// The `host:port` of an HTTP proxy for `http` URLs.
    pub proxy: Option<&'a str>,
}

impl<'a> Request<'a> {
    pub fn get(url: &'a str) -> Self {
        Self { method: "GET", url, headers: &[], body: None, connector: None, socket: None, proxy: None }
    }

    pub fn post(url: &'a str, content_type: &'a str, content: &'a [u8]) -> Self {
        Self { method: "POST", body: Some((content_type, content)), ..Self::get(url) }
    }

    /// Sends the request and reads a response body of at most `max_body` bytes.
    ///
    /// # Errors
    /// Returns a description of the failure. A response with an HTTP error status is returned as `Ok`.
    pub async fn send(self, max_body: usize) -> Result<Response, String> {
        self.send_within(None, max_body).await
    }

    /// Like [`Self::send`], with a time `limit` instead of the default one.
    ///
    /// # Errors
    /// Returns a description of the failure. A response with an HTTP error status is returned as `Ok`.
    pub async fn send_within(self, limit: Option<Duration>, max_body: usize) -> Result<Response, String> {
        let limit = limit.unwrap_or(REQUEST_TIMEOUT);
        let exchange = async {
            let (head, session) = self.follow_redirects().await?;
            Response::read(head, session, max_body).await
        };
        timeout(limit, exchange).await.map_err(|_| timed_out(limit))?
    }

    /// Sends the request and returns the head, and the body as a stream of lines of at most `max_line` bytes.
    ///
    /// # Errors
    /// Returns a description of the failure. A response with an HTTP error status is returned as `Ok`.
    pub async fn stream_lines(self, max_line: usize) -> Result<(Head, Lines), String> {
        let (head, session) = timeout(REQUEST_TIMEOUT, self.follow_redirects())
            .await
            .map_err(|_| timed_out(REQUEST_TIMEOUT))??;
        Ok((head, Lines::new(session, max_line)))
    }

    async fn follow_redirects(self) -> Result<(Head, HttpSession), String> {
        let mut is_cross_origin = false;
        let mut url = Url::parse(self.url).ok_or_else(|| format!("'{}' is not a valid URL", self.url))?;
        for _ in 0..=MAX_REDIRECTS {
            let is_kept =
                |(name, _): &(&str, &str)| !is_cross_origin || name.eq_ignore_ascii_case("content-encoding");
            let headers: Vec<_> = self.headers.iter().copied().filter(is_kept).collect();
            let (head, session) = Request { headers: &headers, ..self }.send_once(&url).await?;

            // Only 307 and 308 allow a request with a body to be repeated unchanged.
            let follows =
                matches!(head.status, 307 | 308) || (matches!(head.status, 301..=303) && self.body.is_none());
            if !follows {
                return Ok((head, session));
            }
            let Some(location) = head.header("location") else {
                return Ok((head, session));
            };

            let next = url.join(location).ok_or("the redirect has an invalid location")?;
            if url.is_https && !next.is_https {
                return Err("refusing a redirect from https to http".into());
            }
            if !url.has_origin_of(&next) {
                is_cross_origin = true;
            }
            url = next;
        }
        Err(format!("more than {MAX_REDIRECTS} redirects"))
    }

    /// Sends the request to `url` and reads the final response head, skipping interim responses.
    async fn send_once(&self, url: &Url) -> Result<(Head, HttpSession), String> {
        let header = self.header(url).map_err(|error| describe(&error))?;
        let mut proxy = None;
        if let Some(address) = self.proxy {
            proxy = Url::parse(&format!("http://{address}/"));
            if proxy.is_none() || url.is_https {
                return Err("the proxy's address is invalid or the URL is not 'http'".into());
            }
        }

        let io = connect::open(&settings(), proxy.as_ref().unwrap_or(url), self).await?;
        let mut session = HttpSession::new(Box::new(stream::Stream(io)));
        let exchange = async {
            session.write_request_header(Box::new(header)).await?;
            if let Some((_, content)) = self.body
                && !content.is_empty()
            {
                session.write_body(content).await?;
            }
            session.finish_body().await?;
            loop {
                let header = session.read_resp_header_parts().await?;
                if !header.status.is_informational() {
                    return Ok::<_, pingora_core::BError>(Head::new(header));
                }
            }
        };
        let head = exchange.await.map_err(|error| describe(&error))?;
        Ok((head, session))
    }

    fn header(&self, url: &Url) -> pingora_core::Result<RequestHeader> {
        // A proxy needs the absolute form of the target (RFC 9112 section 3.2.2).
        let origin = self.proxy.map(|_| format!("http://{}", url.authority())).unwrap_or_default();
        let mut header = RequestHeader::build(self.method, (origin + &url.target).as_bytes(), None)?;
        header.insert_header("Host", url.authority())?;
        header.insert_header("User-Agent", "lb")?;
        header.insert_header("Accept", "*/*")?;
        header.insert_header("Connection", "close")?;
        for (name, value) in self.headers {
            header.insert_header((*name).to_owned(), *value)?;
        }
        if let Some((content_type, content)) = self.body {
            header.insert_header("Content-Type", content_type)?;
            header.insert_header("Content-Length", content.len())?;
        }
        Ok(header)
    }
}

fn timed_out(limit: Duration) -> String {
    format!("no response within {} s", limit.as_secs_f64())
}

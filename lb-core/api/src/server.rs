//! Reads a request and writes its response, within limits of number, memory and time.

use crate::message::{Error, Request, Response, Result};
use crate::route::Body;
use crate::{access, console, dispatch, route};
use async_trait::async_trait;
use bytes::Bytes;
use lb_engine::admin::Context;
use lb_proxy::model::auth::Accounts;
use lb_proxy::model::service::decode_field;
use pingora_core::apps::{HttpServerApp, ReusedHttpStream};
use pingora_core::protocols::http::ServerSession;
use pingora_core::server::ShutdownWatch;
use pingora_http::ResponseHeader;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::timeout;

const MAX_BODY: usize = 4 << 20;
/// Size of each write. A body up to this size needs no share of `MEMORY`.
const CHUNK: usize = 32 << 10;
/// Time limit for a request's whole body, and for each write.
const IO_TIMEOUT: Duration = Duration::from_secs(30);
/// Interval of the comments that keep an event stream within its timeouts.
const KEEP_ALIVE: Duration = Duration::from_secs(1);
const SAFETY_HEADERS: [(&str, &str); 3] = [
    ("cache-control", "no-store"),
    ("content-security-policy", "default-src 'none'; frame-ancestors 'none'"),
    ("x-content-type-options", "nosniff"),
];

// These limits are per process, like the management thread and the memory that they protect.

/// Requests in progress, by role, so that viewers cannot lock an admin out.
static REQUESTS: [Semaphore; 3] = [const { Semaphore::const_new(128) }; 3];
/// Bytes of bodies in transit, by role.
static MEMORY: [Semaphore; 3] = [const { Semaphore::const_new(64 << 20) }; 3];

pub(crate) struct Server {
    pub(crate) accounts: Arc<Accounts>,
    pub(crate) context: Arc<Context>,
    /// The generation of the configuration at the start of the request.
    pub(crate) generation: u64,
    pub(crate) client: Option<IpAddr>,
}

/// A request's shares of `REQUESTS` and `MEMORY`.
#[derive(Default)]
struct Reservation {
    permits: Vec<SemaphorePermit<'static>>,
    bytes: usize,
    /// The user's role, as an index into both arrays.
    role: usize,
}

impl Reservation {
    fn take(&mut self, pools: &'static [Semaphore; 3], amount: usize) -> Result<()> {
        let pool = &pools[self.role];
        let permit =
            pool.try_acquire_many(amount.try_into().unwrap_or(u32::MAX)).map_err(|_| Error::busy())?;
        self.permits.push(permit);
        Ok(())
    }

    fn reserve_memory(&mut self, bytes: usize) -> Result<()> {
        if bytes > self.bytes + CHUNK {
            self.take(&MEMORY, bytes - self.bytes)?;
            self.bytes = bytes;
        }
        Ok(())
    }
}

#[async_trait]
impl HttpServerApp for Server {
    async fn process_new_http(
        self: &Arc<Self>,
        mut session: ServerSession,
        _: &ShutdownWatch,
    ) -> Option<ReusedHttpStream> {
        session.read_request().await.ok()?;
        let mut reservation = Reservation::default();
        let response = self.respond(&mut session, &mut reservation).await.unwrap_or_else(Response::from);
        self.send(&mut session, response).await?;
        timeout(IO_TIMEOUT, session.finish()).await.ok()?.ok()?;
        // The connection is never reused.
        None
    }
}

impl Server {
    async fn respond(&self, session: &mut ServerSession, reservation: &mut Reservation) -> Result {
        let head = session.req_header();
        let is_read = head.method == "GET" || head.method == "HEAD";
        if !(is_read && console::is_landing_page(head.uri.path())) {
            access::check_origin(head)?;
        }

        let user = access::authenticate(&self.accounts, head, self.client, &self.context).await?;
        reservation.role = user.role as usize;
        reservation.take(&REQUESTS, 1)?;
        if is_read && let Some(file) = console::file(head.uri.path()) {
            return Ok(file);
        }

        let header = |name| {
            head.headers
                .get(name)
                .and_then(|value| value.to_str().ok())
                .filter(|text| !text.is_empty())
                .map(str::to_owned)
        };
        if header("x-runtime-actions").is_some() {
            return Err(Error::new(
                501,
                "lb always reloads, which drops no connection; omit X-Runtime-Actions.",
            ));
        }

        let pairs =
            head.uri.query().unwrap_or_default().split('&').filter(|pair| !pair.is_empty()).map(|pair| {
                let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
                (decode_field(name.as_bytes()), decode_field(value.as_bytes()))
            });
        let mut request = Request {
            method: if head.method == "HEAD" { "GET" } else { head.method.as_str() }.into(),
            path: head.uri.path().into(),
            query: pairs.chain(header("last-event-id").map(|id| ("after".into(), id))).collect(),
            content_type: header("content-type").unwrap_or_default(),
            body: Vec::new(),
            user,
        };

        let route = self.find_route(&request)?;

        if !matches!(route.input, Body::None) {
            request.body = timeout(IO_TIMEOUT, read_body(session, reservation))
                .await
                .map_err(|_| Error::new(408, "The body did not arrive in time."))??;
        }

        let work = dispatch::dispatch(Arc::clone(&self.context), route, request);
        let mut response = if route.is_audited {
            // A change is completed and audited even if its client leaves.
            let held = std::mem::take(reservation);
            let task = tokio::spawn(async { (work.await, held) });
            let (result, held) = task.await.map_err(|_| Error::new(500, "Internal error."))?;
            *reservation = held;
            result?
        } else {
            work.await?
        };

        response.body.shrink_to_fit();
        // Reserve no memory for the response to a change. It is about as large as the request, and a 503 would
        // wrongly report that the change has failed.
        if !route.is_audited {
            reservation.reserve_memory(response.body.len())?;
        }
        Ok(response)
    }

    /// Finds the route of `request`, and logs a change that the user's role forbids.
    fn find_route(&self, request: &Request) -> Result<&'static route::Route> {
        let Request { user, method, path, .. } = request;
        let error = match route::find(method, path, user.role) {
            Ok((route, _)) => return Ok(route),
            Err(error) => error,
        };

        // Write only to the log. In the bounded event timeline, a viewer's attempts could displace real changes.
        if error.status == 403 && method != "GET" {
            let path = crate::dispatch::logged_path(path);
            let path = path.trim_start_matches(route::SERVICES).escape_debug();
            lb_engine::admin::audit::log(
                &self.context.active_plan.plan(),
                &format!("API: {user}: {method} {path}: 403"),
            );
        }
        Err(error)
    }

    async fn send(&self, session: &mut ServerSession, response: Response) -> Option<()> {
        let mut head = ResponseHeader::build(response.status?, None).ok()?;
        for (name, value) in SAFETY_HEADERS {
            head.insert_header(name, value).ok()?;
        }
        for (name, value) in response.headers {
            head.insert_header(name, value).ok()?;
        }
        match response.stream {
            Some(_) => head.insert_header("transfer-encoding", "chunked").ok()?,
            None if response.status == Some(204) => {}
            None => head.insert_header("content-length", response.body.len()).ok()?,
        }

        session.write_response_header(Box::new(head)).await.ok()?;
        if session.req_header().method == "HEAD" {
            return Some(());
        }
        write(session, &response.body).await?;

        let Some(mut stream) = response.stream else { return Some(()) };
        // A reload may have removed the user, so the client has to log in again.
        while self.context.active_plan.plan().generation == self.generation
            && !lb_wire::process::live().stopping.load(Relaxed)
        {
            let text = match timeout(KEEP_ALIVE, stream.recv()).await {
                Ok(Some(text)) => text,
                Ok(None) => break,
                Err(_elapsed) => ":\n".into(),
            };
            write(session, text.as_bytes()).await?;
        }
        Some(())
    }
}

async fn write(session: &mut ServerSession, bytes: &[u8]) -> Option<()> {
    for chunk in bytes.chunks(CHUNK) {
        timeout(IO_TIMEOUT, session.write_response_body(Bytes::copy_from_slice(chunk), false))
            .await
            .ok()?
            .ok()?;
    }
    Some(())
}

async fn read_body(session: &mut ServerSession, reservation: &mut Reservation) -> Result<Vec<u8>> {
    let mut body = Vec::new();
    while let Some(chunk) =
        session.read_request_body().await.map_err(|_| Error::invalid("The body is incomplete."))?
    {
        if body.len() + chunk.len() > MAX_BODY {
            return Err(Error::new(413, "The body is larger than 4 MiB."));
        }
        body.extend_from_slice(&chunk);
        reservation.reserve_memory(body.len())?;
    }
    Ok(body)
}

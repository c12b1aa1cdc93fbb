//! Runs a Pingora application as a service.
//!
//! The application gets one of Pingora's *subrequest* sessions, which transfers bodies through bounded channels. The
//! application runs in its own task. That isolates its panics, and lets it finish, for example to log, after lb has
//! finished with the request (the *exchange*).

use crate::head;
use lb_proxy::base::http::message::Message;
use lb_proxy::model::exchange::Exchange;
use lb_proxy::model::service::{Answer, Applet, AppletIo, Service};
use lb_wire::http::HeaderKey;
use lb_wire::http::message::Framing;
use pingora_core::apps::HttpServerApp;
use pingora_core::protocols::http::subrequest::server::{HttpSession, SubrequestHandle};
use pingora_core::protocols::http::{HttpTask, ServerSession};
use pingora_core::protocols::tls::SslDigest;
use pingora_core::protocols::{Digest, SocketDigest};
use pingora_core::{Error, ErrorType};
use pingora_http::ResponseHeader;
use std::io::Cursor;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::sync::PollSender;

/// Time for which an application may keep running after its exchange has ended.
pub(crate) const GRACE_PERIOD: Duration = Duration::from_secs(10);

/// Headers that concern only one connection.
const HOP_BY_HOP: [&[u8]; 5] = [b"connection", b"expect", b"keep-alive", b"transfer-encoding", b"upgrade"];

/// Turns a Pingora application into the result of a `ServiceSpec`'s `build` function. Logs show `name` instead of a
/// server's.
///
/// `application` is a `ServeHttp`, or a `ProxyHttp` inside `pingora_proxy::http_proxy`. It runs on the traffic
/// threads and must not block.
pub fn service(
    name: &'static str,
    application: impl HttpServerApp + Send + Sync + 'static,
) -> Arc<dyn Service> {
    Arc::new(Adapter { name, application: Arc::new(application) })
}

struct Adapter<A> {
    name: &'static str,
    application: Arc<A>,
}

impl<A: HttpServerApp + Send + Sync + 'static> Service for Adapter<A> {
    fn name(&self) -> &'static str {
        self.name
    }

    fn reads_body(&self, _: &Exchange) -> bool {
        false
    }

    /// Only called outside a runtime, where no application can run.
    fn answer(self: Arc<Self>, _: &Exchange, _: Option<&[u8]>) -> Answer {
        Answer::Message(Message::new(500).body(""))
    }

    fn applet(&self, exchange: &Exchange) -> Option<Box<dyn Applet>> {
        let frontend = &exchange.frontend;
        let listen_backend = frontend.default_backend.get().filter(|backend| backend.id == frontend.id);
        let timeout =
            listen_backend.and_then(|backend| exchange.server_timeout(backend)).or(exchange.client_timeout());
        Some(start(Arc::clone(&self.application), exchange, &Handle::try_current().ok()?, timeout))
    }
}

/// Passes the exchange's request to `application`, in a task of `runtime`. `timeout` becomes [`AppletIo::timeout`].
pub fn start<A: HttpServerApp + Send + Sync + 'static>(
    application: Arc<A>,
    exchange: &Exchange,
    runtime: &Handle,
    timeout: Option<Duration>,
) -> Box<dyn Applet> {
    let runtime = runtime.clone();
    let digest = digest(exchange);
    let launch: Launch = Box::new(move |call| {
        runtime.spawn(run(application, digest, call));
    });
    Box::new(Bridge::New { timeout, launch: Some(launch) })
}

/// A request for the application's task.
struct Call {
    head: Vec<u8>,
    /// Receives the channels for the bodies, unless Pingora rejects the head.
    opened: oneshot::Sender<Channels>,
    /// Closes when the exchange ends.
    ended: oneshot::Sender<()>,
}

/// Runs `application` until it finishes, or until the grace period after its exchange has passed.
async fn run<A: HttpServerApp + Send + Sync + 'static>(application: Arc<A>, digest: Digest, call: Call) {
    let Call { head, opened, mut ended } = call;
    // A subrequest session can only be created from a parent session, so parse the head into a temporary one.
    let mut parent = ServerSession::new_http1(Box::new(Cursor::new(head)));
    if !matches!(parent.read_request().await, Ok(true)) {
        return;
    }
    let Some(parent_digest) = parent.digest_mut() else { return };
    *parent_digest = digest;

    let (session, handle) = HttpSession::new_from_session(&parent);
    let Some(channels) = Channels::new(handle) else { return };
    if opened.send(channels).is_err() {
        return;
    }

    let (_running, shutdown) = watch::channel(false);
    let deadline = async {
        ended.closed().await;
        tokio::time::sleep(GRACE_PERIOD).await;
    };
    tokio::select! {
        _ = application.process_new_http(ServerSession::new_subrequest(session), &shutdown) => {}
        () = deadline => {}
    }
}

/// Describes the client's connection.
pub(crate) fn digest(exchange: &Exchange) -> Digest {
    let socket = SocketDigest::from_raw_fd(-1);
    socket.peer_addr.get_or_init(|| exchange.src().map(Into::into));
    socket.local_addr.get_or_init(|| exchange.dst().map(Into::into));
    socket.original_dst.get_or_init(|| exchange.dst().map(Into::into));
    let tls = exchange
        .session
        .tls
        .as_ref()
        .map(|tls| SslDigest::new(tls.cipher, tls.version, None, None, Vec::new()));
    Digest { socket_digest: Some(Arc::new(socket)), ssl_digest: tls.map(Arc::new), ..Digest::default() }
}

/// Writes the request head as HTTP/1.1, the only form from which Pingora creates a session.
fn request_head(exchange: &Exchange) -> Vec<u8> {
    let request = &exchange.request;
    let mut out = [request.method_text(), b" ", &head::origin_form(request), b" HTTP/1.1\r\n"].concat();
    for (name, value) in request.headers.iter() {
        if !HOP_BY_HOP.contains(&name) && name != b"content-length" {
            out.extend([name, b": ", value, b"\r\n"].concat());
        }
    }

    match request.framing {
        Framing::None if request.headers.first_of(lb_wire::http::HeaderId::ContentLength).is_none() => {}
        Framing::None => out.extend(b"content-length: 0\r\n"),
        Framing::Length(length) => out.extend(format!("content-length: {length}\r\n").bytes()),
        _ => out.extend(b"transfer-encoding: chunked\r\n"),
    }
    out.extend(b"\r\n");
    out
}

/// Starts the application's task.
type Launch = Box<dyn FnOnce(Call) + Send>;

/// The applet that connects an exchange to the application's task.
enum Bridge {
    /// The head is not final until the first poll, because filters may edit it.
    New { timeout: Option<Duration>, launch: Option<Launch> },
    Started {
        opened: oneshot::Receiver<Channels>,
        channels: Option<Channels>,
        /// The other end of [`Call::ended`].
        _exchange_guard: oneshot::Receiver<()>,
    },
}

impl Applet for Bridge {
    /// Starts the task, waits for its channels, and then relays the messages. Returns whether the response is complete.
    fn poll(&mut self, cx: &mut Context<'_>, io: &mut AppletIo, exchange: &mut Exchange) -> Poll<bool> {
        loop {
            match self {
                Self::New { timeout, launch } => {
                    io.timeout = *timeout;
                    let (sender, opened) = oneshot::channel();
                    let (ended, _exchange_guard) = oneshot::channel();
                    if let Some(launch) = launch.take() {
                        launch(Call { head: request_head(exchange), opened: sender, ended });
                    }
                    *self = Self::Started { opened, channels: None, _exchange_guard };
                }
                Self::Started { channels: Some(channels), .. } => {
                    channels.send_request_body(cx, io);
                    return channels.poll_response(cx, io);
                }
                Self::Started { opened, channels, .. } => {
                    *channels = ready!(std::pin::Pin::new(opened).poll(cx)).ok();
                    if channels.is_none() {
                        // Pingora's parser is stricter than lb's.
                        io.head = Some(Message::new(400).body(""));
                        return Poll::Ready(true);
                    }
                }
            }
        }
    }
}

struct Channels {
    request: PollSender<HttpTask>,
    /// A reserved slot in the `request` channel, for reporting a truncated body. Pingora would treat a closed channel
    /// as the regular end of the body. `None` once the body is complete.
    abort_permit: Option<mpsc::OwnedPermit<HttpTask>>,
    response: mpsc::Receiver<HttpTask>,
    /// Whether the response has a length, so that lb can tell by itself if it is complete.
    has_length: bool,
    has_head: bool,
}

impl Channels {
    fn new(SubrequestHandle { tx, rx, .. }: SubrequestHandle) -> Option<Self> {
        let abort_permit = Some(tx.clone().try_reserve_owned().ok()?);
        Some(Self {
            request: PollSender::new(tx),
            abort_permit,
            response: rx,
            has_length: false,
            has_head: false,
        })
    }

    fn send_request_body(&mut self, cx: &mut Context<'_>, io: &mut AppletIo) {
        while self.abort_permit.is_some() {
            let Poll::Ready(Ok(())) = self.request.poll_reserve(cx) else { return };
            if io.input.is_empty() && !io.has_input_ended {
                io.wants_input = true;
                return;
            }

            let input = std::mem::take(&mut io.input);
            let data = if input.is_empty() { None } else { Some(input.into()) };
            // An application may finish without reading the body.
            _ = self.request.send_item(HttpTask::Body(data, io.has_input_ended));
            if io.has_input_ended {
                self.abort_permit = None;
            }
        }
    }

    /// Receives until there is output to send. Returns whether the response is complete, once it has ended.
    fn poll_response(&mut self, cx: &mut Context<'_>, io: &mut AppletIo) -> Poll<bool> {
        while io.output.is_empty() {
            match ready!(self.response.poll_recv(cx)) {
                Some(HttpTask::Header(head, _)) if head.status.is_informational() => {}
                Some(HttpTask::Header(head, _)) => {
                    let Some(head) = response_head(&head) else { return Poll::Ready(false) };
                    self.has_length = matches!(head.status, 204 | 304)
                        || head.headers.iter().any(|(key, _)| key.name() == b"content-length");
                    io.head = Some(head);
                    self.has_head = true;
                }
                Some(HttpTask::Body(data, _)) => io.output = data.unwrap_or_default().into(),
                Some(HttpTask::Trailer(trailers)) => {
                    let Ok(lines) = head::write_trailers(&trailers.unwrap_or_default()) else {
                        return Poll::Ready(false);
                    };
                    io.trailers = lines;
                    return Poll::Ready(true);
                }
                Some(HttpTask::Done) => return Poll::Ready(true),
                Some(_) => return Poll::Ready(false),
                None => return Poll::Ready(self.has_length),
            }
        }
        Poll::Pending
    }
}

impl Drop for Channels {
    fn drop(&mut self) {
        if let Some(abort_permit) = self.abort_permit.take() {
            abort_permit.send(HttpTask::Failed(Error::new_down(ErrorType::ConnectionClosed)));
        }
        // Keep the channel open until the response head has arrived. `ServeHttp` writes the body even if sending the
        // head has failed, and Pingora then panics.
        if !self.has_head
            && let Ok(runtime) = Handle::try_current()
        {
            let (_, closed) = mpsc::channel(1);
            let response = std::mem::replace(&mut self.response, closed);
            runtime.spawn(discard_heads(response));
        }
    }
}

/// Receives the heads of a response, up to the final one.
async fn discard_heads(mut response: mpsc::Receiver<HttpTask>) {
    while let Some(HttpTask::Header(head, _)) = response.recv().await {
        if !head.status.is_informational() {
            break;
        }
    }
}

fn response_head(head: &ResponseHeader) -> Option<Message> {
    head::validate(&head.headers).ok()?;
    let is_chunked = head.headers.contains_key(http::header::TRANSFER_ENCODING);
    let mut message = Message::new(head.status.as_u16());
    for (name, value) in &head.headers {
        let is_overridden_length = is_chunked && name == http::header::CONTENT_LENGTH;
        if !HOP_BY_HOP.contains(&name.as_ref()) && !is_overridden_length {
            message.headers.push((HeaderKey::new(name.as_ref()), value.as_bytes().to_vec()));
        }
    }
    Some(message)
}

//! Runs a Pingora `HttpModule` as a filter.

use crate::head;
use crate::hook::{Hook, failure};
use bytes::Bytes;
use lb_proxy::model::exchange::Exchange;
use lb_proxy::model::filter::{Access, Boundary, Checkpoint, Chunk, Filter, FilterState, Flow, Side};
use lb_proxy::model::rule::{Kind, Reply, Verdict, error_reply};
use lb_wire::http::Method;
use lb_wire::http::message::Framing;
use pingora_core::modules::http::{Module, ModuleBuilder};
use pingora_core::{Error, ErrorType, Result};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::task::{Context, Poll, ready};
use tokio::sync::Mutex;

/// Turns a Pingora module into the result of a `FilterSpec`'s `build` function.
///
/// The module sees each head after the `http-request` or `http-response` rules. As in Pingora, it must remove or
/// change `Content-Length` if it changes the length of a body. An error or panic fails the request.
pub fn filter(builder: ModuleBuilder) -> Box<dyn Filter> {
    Box::new(Adapter(Arc::new(move |_| Some(builder.init()))))
}

/// Creates the module for a request, or returns `None` to leave the request alone.
type ModuleFactory = Arc<dyn Fn(&Exchange) -> Option<Module> + Send + Sync>;

pub(crate) struct Adapter(pub(crate) ModuleFactory);

impl Filter for Adapter {
    fn attach(&self, _: &mut Exchange) -> Option<Box<dyn FilterState>> {
        Some(Box::new(State { init: Arc::clone(&self.0), instance: None, messages: Default::default() }))
    }
}

/// One value for each direction.
#[derive(Default)]
struct PerSide<T> {
    request: T,
    response: T,
}

impl<T> PerSide<T> {
    fn get(&self, side: Side) -> &T {
        if side == Side::Request { &self.request } else { &self.response }
    }

    fn get_mut(&mut self, side: Side) -> &mut T {
        if side == Side::Request { &mut self.request } else { &mut self.response }
    }
}

/// The module of one exchange, which the calls for both directions share.
struct Instance {
    module: Mutex<Module>,
    /// Whether the module has changed the framing headers.
    is_resized: PerSide<AtomicBool>,
}

/// The filter's state for one exchange.
struct State {
    init: ModuleFactory,
    instance: Option<Arc<Instance>>,
    messages: PerSide<MessageState>,
}

/// The progress of one direction.
#[derive(Default)]
struct MessageState {
    is_head_filtered: bool,
    /// Number of bytes that `Content-Length` still promises.
    remaining: Option<u64>,
    /// The module's body filter, while it is processing a chunk.
    call: Option<Hook<Output>>,
}

/// The data that the module produces for one chunk of a body.
#[derive(Default)]
struct Output {
    body: Option<Bytes>,
    /// The bytes that the module appends at the end of a response.
    suffix: Option<Bytes>,
    /// Trailers that the module has turned into body bytes.
    encoded_trailers: Option<Bytes>,
    trailers: Option<Vec<u8>>,
}

impl Output {
    /// Returns the body bytes in the order in which they are sent.
    fn parts(&self) -> impl Iterator<Item = &Bytes> {
        [&self.body, &self.suffix, &self.encoded_trailers].into_iter().flatten()
    }
}

impl State {
    fn request_head(&mut self, exchange: &mut Exchange) -> Result<Verdict> {
        let module =
            catch_unwind(AssertUnwindSafe(|| (self.init)(exchange))).or_else(|_| failure("panicked"))?;
        let Some(module) = module else { return Ok(Verdict::Continue) };
        let mut head = head::request(&exchange.request)
            .map_err(|error| Error::because(ErrorType::HTTPStatus(400), "invalid request", error))?;

        let instance = Arc::new(Instance { module: Mutex::new(module), is_resized: Default::default() });
        self.instance = Some(Arc::clone(&instance));
        let call = Hook::start(async move {
            instance.module.lock().await.request_header_filter(&mut head).await?;
            Ok((instance, head))
        });
        Ok(await_head(call, Side::Request, exchange, |exchange, head| {
            head::update_request(&mut exchange.request, head)
        }))
    }

    fn response_head(&self, exchange: &mut Exchange) -> Result<Verdict> {
        let Some(instance) = self.instance.clone() else { return Ok(Verdict::Continue) };
        let mut head = head::response(&exchange.response)?;
        let is_last = exchange.response.framing == Framing::None || exchange.request.method() == Method::Head;
        let call = Hook::start(async move {
            instance.module.lock().await.response_header_filter(&mut head, is_last).await?;
            Ok((instance, head))
        });
        Ok(await_head(call, Side::Response, exchange, |exchange, head| {
            head::update_response(&mut exchange.response, head)
        }))
    }
}

/// Suspends the exchange until `call` returns a head, and passes that to `update`.
fn await_head<H: Send + 'static>(
    mut call: Hook<(Arc<Instance>, H)>,
    side: Side,
    exchange: &mut Exchange,
    update: fn(&mut Exchange, &H) -> Result<bool>,
) -> Verdict {
    exchange.suspend_polling(move |cx, exchange| {
        let updated = ready!(call.poll(cx)).and_then(|(instance, head)| {
            let is_resized = update(exchange, &head)?;
            instance.is_resized.get(side).store(is_resized, Relaxed);
            Ok(Verdict::Continue)
        });
        Poll::Ready(updated.unwrap_or_else(|error| error_verdict(&error, side, exchange)))
    })
}

/// Returns the error page for a module's failure.
fn error_verdict(error: &Error, side: Side, exchange: &Exchange) -> Verdict {
    tracing::debug!("a Pingora module failed: {error}");
    let status = if let ErrorType::HTTPStatus(status @ 400..600) = error.etype() { *status } else { 500 };
    let kind = if side == Side::Request { Kind::HttpRequest } else { Kind::HttpResponse };
    Verdict::Reply(Reply::denied(error_reply(exchange, status), kind))
}

/// Passes a chunk to the module. `trailers` is `Some` for the last chunk, and empty if the message has no trailers.
async fn filter_body(
    instance: Arc<Instance>,
    side: Side,
    data: Bytes,
    trailers: Option<Vec<u8>>,
) -> Result<Output> {
    let mut module = instance.module.lock().await;
    let mut output = Output::default();
    if !data.is_empty() {
        output.body = Some(data);
    }
    if side == Side::Request {
        module.request_body_filter(&mut output.body, trailers.is_some()).await?;
        return Ok(output);
    }

    let ends_response = trailers.as_ref().is_some_and(Vec::is_empty);
    module.response_body_filter(&mut output.body, ends_response)?;
    let Some(lines) = trailers else { return Ok(output) };
    if !lines.is_empty() {
        let mut trailers = Some(Box::new(head::parse_trailers(&lines)));
        output.encoded_trailers = module.response_trailer_filter(&mut trailers)?;
        if output.encoded_trailers.is_some() {
            trailers = None;
        }
        output.trailers = Some(head::write_trailers(&trailers.unwrap_or_default())?);
    }
    output.suffix = module.response_done_filter()?;
    Ok(output)
}

impl MessageState {
    /// Checks the output against `Content-Length`, because a mismatch would let the receiver read another message.
    fn check_length(&mut self, output: Output, is_last: bool) -> Result<Output> {
        if let Some(remaining) = &mut self.remaining {
            let length = output.parts().map(|part| part.len() as u64).sum();
            match remaining.checked_sub(length) {
                Some(rest) if rest == 0 || !is_last => *remaining = rest,
                _ => return failure("changed the length of a body, but not its Content-Length"),
            }
        }
        Ok(output)
    }
}

impl FilterState for State {
    fn uses_checkpoints(&self) -> bool {
        true
    }

    fn on_checkpoint(&mut self, checkpoint: Checkpoint, exchange: &mut Exchange) -> Verdict {
        let side = match checkpoint {
            Checkpoint::RequestHead => Side::Request,
            Checkpoint::ResponseHead => Side::Response,
            _ => return Verdict::Continue,
        };
        let message = self.messages.get_mut(side);
        if message.is_head_filtered {
            return Verdict::Continue;
        }
        message.is_head_filtered = true;

        let verdict =
            if side == Side::Request { self.request_head(exchange) } else { self.response_head(exchange) };
        verdict.unwrap_or_else(|error| error_verdict(&error, side, exchange))
    }

    fn on_head(&mut self, side: Side, exchange: &mut Exchange) -> Access {
        let Some(instance) = &self.instance else { return Access::None };
        let framing =
            if side == Side::Request { exchange.request.framing } else { exchange.response.framing };
        let is_resized = instance.is_resized.get(side).load(Relaxed);
        match framing {
            Framing::Length(length) if !is_resized && !exchange.is_body_rewritten() => {
                self.messages.get_mut(side).remaining = Some(length);
                Access::Edit
            }
            _ => Access::Rewrite,
        }
    }

    fn poll_data(
        &mut self,
        cx: &mut Context<'_>,
        chunk: Chunk<'_>,
        trailers: &mut Vec<u8>,
        out: &mut Vec<u8>,
        exchange: &mut Exchange,
    ) -> Poll<Flow> {
        let is_last = chunk.boundary == Boundary::End;
        let Some(instance) = &self.instance else { return Poll::Ready(Flow::Pass) };
        if chunk.data.is_empty() && !is_last {
            return Poll::Ready(Flow::Pass);
        }

        let message = self.messages.get_mut(chunk.side);
        let call = message.call.get_or_insert_with(|| {
            let data = Bytes::copy_from_slice(chunk.data);
            let trailers = is_last.then(|| trailers.clone());
            Hook::start(filter_body(Arc::clone(instance), chunk.side, data, trailers))
        });
        let output = ready!(call.poll(cx));
        message.call = None;

        Poll::Ready(match output.and_then(|output| message.check_length(output, is_last)) {
            Ok(output) => {
                for part in output.parts() {
                    out.extend_from_slice(part);
                }
                if let Some(edited) = output.trailers {
                    *trailers = edited;
                }
                Flow::Replace
            }
            Err(error) => {
                exchange.abort_with(error_verdict(&error, chunk.side, exchange));
                Flow::Abort
            }
        })
    }
}

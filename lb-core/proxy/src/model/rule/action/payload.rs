//! Responses of the `return`, `deny` and `tarpit` actions.

use super::{ActionBuilder, Error, LocationStart};
use crate::base::http::message::Message;
use crate::model::exchange::{Cause, Exchange, Phase};
use crate::model::log::Format;
use crate::model::rule::replies::{Replies, error_reply, section};
use haproxy_cfg_parser::model::ActionArg;
use lb_wire::http::{HeaderId, HeaderKey};
use std::sync::Arc;

/// The response that a `return`, `deny` or `tarpit` rule sends. Constant responses are built at load time.
#[derive(Debug)]
pub(crate) enum Payload {
    /// The error page for this status, taken from the exchange's backend or frontend.
    Page(u16),
    /// A constant response.
    Fixed(Arc<Message>),
    /// An error file. `status` is logged even if the file's status line differs.
    File { status: u16, message: Arc<Message> },
    /// A response rendered for each exchange.
    Computed(Computed),
}

#[derive(Debug)]
pub(crate) struct Computed {
    status: u16,
    headers: Vec<Header>,
    content_type: Option<Vec<u8>>,
    body: Body,
}

#[derive(Debug)]
struct Header {
    name: HeaderKey,
    value: Format,
    /// Set only for `Location`.
    location_start: Option<LocationStart>,
}

#[derive(Debug)]
enum Body {
    None,
    Fixed(bytes::Bytes),
    Format(Format),
}

impl Payload {
    /// Compiles the response of `deny` or `tarpit`. By default, this is the error page for `default_status`.
    /// A lone `deny_status` argument selects another error page. Other arguments work as in
    /// `http-request return`.
    pub(crate) fn for_deny(build: &mut ActionBuilder<'_, '_>, default_status: u16) -> Result<Self, Error> {
        match (build.args, build.number("deny_status")) {
            ([], _) => Ok(Self::Page(default_status)),
            ([_], Some(status)) => page(status),
            _ => Self::build(build, default_status),
        }
    }

    /// Compiles the response of `return`, whose status defaults to 200.
    pub(crate) fn for_return(build: &mut ActionBuilder<'_, '_>) -> Result<Self, Error> {
        Self::build(build, 200)
    }

    fn build(build: &mut ActionBuilder<'_, '_>, default_status: u16) -> Result<Self, Error> {
        let status =
            build.number("status").or_else(|| build.number("deny_status")).unwrap_or(default_status.into());
        if build.has("default-errorfiles") {
            return page(status);
        }

        let status = u16::try_from(status).map_err(|_| Error::from("the status is out of range"))?;
        if let Some(ActionArg::Str(name)) = build.keyed("errorfiles") {
            // If the `http-errors` section has no page for this status, use the proxy's error page.
            let page = section(name.display(), build.context).remove(&status);
            return Ok(page.map_or(Self::Page(status), |message| Self::File { status, message }));
        }
        if let Some(ActionArg::File(path, bytes)) = build.keyed("errorfile") {
            let parsed = build.context.memo().error_page(status, bytes);
            let message = parsed.map_err(|reason| format!("error file '{path}': {reason}"))?;
            return Ok(Self::File { status, message });
        }

        let computed = Computed::compile(build, status)?;
        let is_constant = computed.headers.is_empty() && !matches!(computed.body, Body::Format(_));
        Ok(if is_constant { Self::Fixed(Arc::new(computed.render(None))) } else { Self::Computed(computed) })
    }

    /// Returns the response that ends an exchange. `cause` and `phase` are set while it is rendered, so that `%ts` in
    /// the response shows the termination state that will be logged.
    pub(crate) fn final_message(&self, exchange: &mut Exchange, cause: Cause, phase: Phase) -> Arc<Message> {
        let before = exchange.termination;
        if before.cause == Cause::Normal {
            exchange.termination.cause = cause;
            exchange.termination.phase = phase;
        }
        let message = self.message(exchange);
        exchange.termination = before;
        message
    }

    /// Returns the response for an exchange.
    pub(crate) fn message(&self, exchange: &Exchange) -> Arc<Message> {
        match self {
            Self::Page(status) => error_reply(exchange, *status),
            Self::Fixed(message) => message.clone(),
            Self::File { status, message } => {
                exchange.record_error_page(message.status, *status);
                message.clone()
            }
            Self::Computed(computed) => Arc::new(computed.render(Some(exchange))),
        }
    }
}

fn page(status: i64) -> Result<Payload, Error> {
    match u16::try_from(status) {
        Ok(status) if Replies::has_page(status) => Ok(Payload::Page(status)),
        _ => Err(Error::Text(format!(
            "status code '{status}' not handled by default with 'default-errorfiles' argument."
        ))),
    }
}

impl Computed {
    fn compile(build: &mut ActionBuilder<'_, '_>, status: u16) -> Result<Self, Error> {
        let mut headers = Vec::new();
        for arg in build.args {
            if let ActionArg::Header(name, format) = arg {
                let name = HeaderKey::new(name);
                let is_location = name.id() == HeaderId::Location;
                let location_start = is_location.then(|| LocationStart::of(format, build.context));
                headers.push(Header { name, value: build.compile_format(format)?, location_start });
            }
        }
        let content_type = match build.keyed("content-type") {
            Some(ActionArg::Str(text)) => Some(text.to_vec()),
            _ => None,
        };

        let formatted = build.keyed("lf-string").or_else(|| build.keyed("lf-file"));
        let body = if let Some(ActionArg::Format(format)) = formatted {
            Body::Format(build.compile_body(format)?)
        } else if let Some(ActionArg::Str(text)) = build.keyed("string") {
            Body::Fixed(text.to_vec().into())
        } else if let Some(ActionArg::File(_, bytes)) = build.keyed("file") {
            Body::Fixed(bytes::Bytes::from_owner(Arc::clone(bytes)))
        } else {
            Body::None
        };
        Ok(Self { status, headers, content_type, body })
    }

    /// Builds the response. A constant one needs no `exchange`.
    fn render(&self, exchange: Option<&Exchange>) -> Message {
        let text = |format: &Format| exchange.map(|exchange| format.text(exchange)).unwrap_or_default();
        let mut message = Message::new(self.status);
        for header in &self.headers {
            let mut value = text(&header.value);
            if let (Some(start), Some(exchange)) = (header.location_start, exchange) {
                start.confine(&mut value, &exchange.request);
            }
            // Omit a header whose value is empty, as HAProxy 2.6.12 does for `http-request return ... hdr`.
            if !value.is_empty() {
                message.headers.push((header.name.clone(), value));
            }
        }

        let body = match &self.body {
            Body::None => bytes::Bytes::new(),
            Body::Fixed(body) => body.clone(),
            Body::Format(format) => text(format).into(),
        };
        let empty = body.is_empty();
        message = message.body(body);
        match &self.content_type {
            Some(kind) if !empty => message.header("content-type", kind.as_slice()),
            _ => message,
        }
    }
}

//! The Rust functions through which scripts read and edit the heads of HTTP messages.
//!
//! A function that applies to both messages takes the *direction* as its first Lua argument: true for the response.

use super::{Args, Environment, Immediate, Outcome};
use crate::run::Frame;
use crate::value::Datum;
use lb_proxy::base::http::message::Message;
use lb_proxy::base::pattern::{Pattern, Template};
use lb_proxy::builtin::action::header::replace_values;
use lb_proxy::model::exchange::Exchange;
use lb_proxy::model::rule::{Kind, Verdict};
use lb_wire::http::header::is_token;
use lb_wire::http::message::Framing;
use lb_wire::http::reason::reason;
use lb_wire::http::{HeaderId, HeaderKey, Headers};
use std::borrow::Cow;

/// The functions that the Lua classes in `prelude/` call as `host.NAME(...)`. None of them waits. Each receives the
/// interpreter's state, the current call with its request, and the Lua arguments. An `Err` is raised in the script.
pub(super) const IMMEDIATE: &[Immediate] = &[
    ("headers", get_headers),
    ("add_header", |_, frame, args| write_header(frame, args, append_header)),
    ("set_header", |_, frame, args| write_header(frame, args, Exchange::set_header)),
    ("del_header", del_header),
    ("replace_header", replace_header),
    ("set_request", set_request),
    ("set_status", set_status),
    ("buffered_size", buffered_size),
    ("reason", |_, _, args| Ok(args.int(0).ok().map(reason).into())),
    ("start_line", start_line),
    ("describe_request", describe_request),
];

/// Returns all headers of the selected message.
fn get_headers(_: &Environment, frame: &mut Frame<'_>, args: &Args) -> Outcome {
    let exchange = frame.exchange()?;
    let headers = if args.flag(0) { &exchange.response.headers } else { &exchange.request.headers };
    Ok(headers.into())
}

/// Takes the direction and a name, and removes all headers of that name.
fn del_header(_: &Environment, frame: &mut Frame<'_>, args: &Args) -> Outcome {
    let (exchange, kind) = exchange_for_editing(frame, args.flag(0))?;
    let key = HeaderKey::new(&args.bytes(1)?);
    exchange.remove_header(kind, &key);
    exchange.guard_computed_header(kind, &key);
    Ok(Datum::Nil)
}

/// Rewrites the request line. Takes `method`, `uri`, `path` or `query`, and the new text. Returns whether it
/// succeeded.
fn set_request(_: &Environment, frame: &mut Frame<'_>, args: &Args) -> Outcome {
    let (exchange, kind) = exchange_for_editing(frame, false)?;
    let part = args.bytes(0)?;
    let text = args.bytes(1)?;
    // A space or a control character would break the request line.
    let text = escape(&text, |byte| byte <= b' ' || byte == 0x7f);
    if !exchange.reserve_rewrite_space(kind, text.len()) {
        return fail_rewrite(frame, kind);
    }

    let request = &mut exchange.request;
    let join = |path: &[u8], query: Option<&[u8]>| match query {
        Some(query) => [path, b"?", query].concat(),
        None => path.to_vec(),
    };
    match &*part {
        b"method" if is_token(&text) => request.rewrite_method(&text),
        b"uri" if !text.is_empty() => request.set_uri(&text),
        b"path" => request.set_path_and_query(&join(&text, request.query())),
        b"query" if text.is_empty() => request.set_path_and_query(&join(request.path(), None)),
        b"query" => request.set_path_and_query(&join(request.path(), Some(&*text))),
        _ => return Ok(false.into()),
    }
    Ok(true.into())
}

/// Takes the response's new status and an optional reason phrase.
fn set_status(_: &Environment, frame: &mut Frame<'_>, args: &Args) -> Outcome {
    let (status, reason) = status_line(args)?;
    let (exchange, _) = exchange_for_editing(frame, true)?;
    exchange.response.set_status(status, &reason);
    Ok(true.into())
}

/// Returns the number of buffered bytes of the selected message, or 0 if the script was called for the other message.
fn buffered_size(_: &Environment, frame: &mut Frame<'_>, args: &Args) -> Outcome {
    let exchange = frame.exchange()?;
    Ok(Datum::int(match (args.flag(0), frame.call.place.is_response()) {
        (false, false) => exchange.request.counted_size() + exchange.request_body.len() as u64,
        (true, true) => exchange.response.counted_size(),
        _ => 0,
    }))
}

/// Returns the parts of the request line or of the status line.
fn start_line(_: &Environment, frame: &mut Frame<'_>, args: &Args) -> Outcome {
    let Exchange { request, response, .. } = frame.exchange()?;
    let is_response = args.flag(0);
    if is_response {
        Ok(Datum::record([
            ("version", response.protocol().into()),
            ("code", response.status.to_string().into()),
            ("reason", response.reason().into()),
        ]))
    } else {
        Ok(Datum::record([
            ("method", request.method_text().into()),
            ("uri", request.target().into()),
            ("version", request.protocol().into()),
        ]))
    }
}

/// Returns the fields of the `AppletHTTP` object that a Lua service receives.
fn describe_request(_: &Environment, frame: &mut Frame<'_>, _: &Args) -> Outcome {
    let request = &frame.exchange()?.request;
    Ok(Datum::record([
        ("method", request.method_text().into()),
        ("version", request.protocol().into()),
        ("path", request.path().into()),
        ("qs", request.query().unwrap_or_default().into()),
        (
            "length",
            if let Framing::Length(length) = request.framing {
                Datum::int(length)
            } else {
                Datum::int(frame.exchange()?.request_body.len())
            },
        ),
        ("headers", (&request.headers).into()),
    ]))
}

/// Returns the exchange and the current ruleset. Fails unless the script was called for the selected HTTP message.
fn exchange_for_editing<'a>(
    frame: &'a mut Frame<'_>,
    is_response: bool,
) -> Result<(&'a mut Exchange, Kind), String> {
    let kind = frame.call.direction();
    let exchange = frame.exchange_mut()?;
    if kind.is_response() != is_response || exchange.peeked.is_some() {
        return Err(format!(
            "the HTTP {} cannot be modified here",
            if is_response { "response" } else { "request" }
        ));
    }
    Ok((exchange, kind))
}

fn headers_mut(exchange: &mut Exchange, kind: Kind) -> &mut Headers {
    if kind.is_response() { &mut exchange.response.headers } else { &mut exchange.request.headers }
}

/// Percent-encodes the bytes that `is_forbidden` selects.
fn escape(text: &[u8], is_forbidden: fn(u8) -> bool) -> Cow<'_, [u8]> {
    if !text.iter().copied().any(is_forbidden) {
        return text.into();
    }
    text.iter()
        .flat_map(|&byte| if is_forbidden(byte) { format!("%{byte:02X}").into_bytes() } else { vec![byte] })
        .collect()
}

/// Makes `text` safe as the value of a header.
pub(super) fn field_value(text: &[u8]) -> Cow<'_, [u8]> {
    escape(text.trim_ascii(), |byte| matches!(byte, b'\r' | b'\n' | 0))
}

fn field_name(name: &[u8]) -> Result<HeaderKey, String> {
    if !is_token(name) {
        return Err(format!("invalid header name '{}'", name.escape_ascii()));
    }
    Ok(HeaderKey::new(name))
}

/// Updates the state that depends on a request header. An absolute URI must agree with `Host`, and the cache must
/// treat a request with `Authorization` as personal.
fn on_header_changed(exchange: &mut Exchange, kind: Kind, key: &HeaderKey) {
    if kind.is_response() {
        return;
    }
    match key.id() {
        HeaderId::Host => {
            exchange.request.follow_host();
        }
        HeaderId::Authorization if exchange.request.headers.contains(key) => exchange.mark_authenticated(),
        _ => {}
    }
}

/// Treats an edit that does not fit like a failed rewrite rule. Scripts rarely check the result, and the client's own
/// path or header would otherwise be forwarded.
fn fail_rewrite(frame: &mut Frame<'_>, kind: Kind) -> Outcome {
    match frame.exchange_mut()?.rewrite_failed(kind) {
        // `strict-mode off` tolerates this failure, but not an earlier one of the same call.
        Verdict::Continue => {}
        verdict => frame.effects.verdict = Some(verdict),
    }
    Ok(false.into())
}

fn append_header(exchange: &mut Exchange, kind: Kind, key: &HeaderKey, value: &[u8]) {
    headers_mut(exchange, kind).append_key(key, value);
}

/// Adds or sets a header with `write`. Takes the direction, a name and a value. Returns whether the header fitted.
fn write_header(
    frame: &mut Frame<'_>,
    args: &Args,
    write: fn(&mut Exchange, Kind, &HeaderKey, &[u8]),
) -> Outcome {
    let (exchange, kind) = exchange_for_editing(frame, args.flag(0))?;
    let key = field_name(&args.bytes(1)?)?;
    let value = args.bytes(2)?;
    let value = field_value(&value);
    if !exchange.reserve_rewrite_space(kind, key.name().len() + value.len()) {
        return fail_rewrite(frame, kind);
    }

    write(exchange, kind, &key, &value);
    exchange.guard_computed_header(kind, &key);
    on_header_changed(exchange, kind, &key);
    Ok(true.into())
}

/// Takes the direction, a header name, a regular expression, its replacement, and whether to match each element of a
/// comma-separated value separately.
fn replace_header(_: &Environment, frame: &mut Frame<'_>, args: &Args) -> Outcome {
    let (exchange, kind) = exchange_for_editing(frame, args.flag(0))?;
    let key = HeaderKey::new(&args.bytes(1)?);
    let pattern = Pattern::new(&args.word(2)?, false)?;
    let template = Template::parse(&field_value(&args.bytes(3)?));
    let per_element = args.flag(4);

    let growth = replace_values(headers_mut(exchange, kind), &key, per_element, |text| {
        // The script may have built the replacement from a client's text, in which `\x0a` is a line break.
        let new = template.compose(&pattern, text)?;
        Ok(new.map(|new| field_value(&new).into_owned()))
    });
    let growth = match growth {
        Ok(growth) => growth,
        Err(error) => return Err(super::patterns::fail_request(frame, error)),
    };
    exchange.guard_computed_header(kind, &key);
    on_header_changed(exchange, kind, &key);
    if !exchange.account_for_rewrite(kind, growth) {
        frame.effects.verdict = Some(crate::rule::internal_error(kind, exchange));
    }
    Ok(Datum::Nil)
}

/// Reads a status and a reason phrase from the first two arguments. The phrase defaults to the standard one.
fn status_line(args: &Args) -> Result<(u16, Vec<u8>), String> {
    let status: u16 = args.int(0)?;
    if !(100..=999).contains(&status) {
        return Err("invalid status code".to_owned());
    }
    let phrase = match args.optional(1, Args::bytes)? {
        Some(text) => field_value(&text).into_owned(),
        None => reason(status).into(),
    };
    Ok((status, phrase))
}

/// Builds a response head from a status, a reason and a list of names and values. lb chooses the framing, so framing
/// headers are dropped. With `keeps_length`, one valid `Content-Length` is kept.
pub(super) fn message(args: &Args, keeps_length: bool) -> Result<Message, String> {
    let (status, reason) = status_line(args)?;
    let mut message = Message { reason: reason.into(), headers: Vec::new(), ..Message::new(status) };

    let mut length: Option<u64> = None;
    for (name, value) in args.pairs(2)? {
        let key = field_name(&name)?;
        let mut value = field_value(&value).into_owned();
        match key.id() {
            HeaderId::ContentLength if keeps_length => {
                let new = str::from_utf8(&value)
                    .ok()
                    .and_then(|text| text.parse().ok())
                    .ok_or("invalid Content-Length")?;
                value = format!("{new}").into_bytes();
                match length.replace(new) {
                    Some(old) if old != new => return Err("conflicting Content-Length headers".to_owned()),
                    Some(_) => continue,
                    None => {}
                }
            }
            HeaderId::ContentLength | HeaderId::TransferEncoding => continue,
            _ => {}
        }
        message.headers.push((key, value));
    }
    Ok(message)
}

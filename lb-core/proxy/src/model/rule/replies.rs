//! Error responses of a proxy: configured pages, falling back to the built-in ones.

use super::Kind;
use super::action::{ActionBuilder, Error, Payload};
use super::ruleset::evaluation_place;
use crate::base::http::message::Message;
use crate::base::http::pages as builtin;
use crate::model::exchange::Exchange;
use crate::model::plan::Context;
use haproxy_cfg_parser::model::{self, ActionArg, ErrorFile, ErrorPage, Place};
use std::collections::HashMap;
use std::sync::{Arc, LazyLock};

/// The built-in pages by status. They are constant, so all plans share them.
static BUILTIN: LazyLock<HashMap<u16, Arc<Message>>> =
    LazyLock::new(|| builtin::pages().map(|page| (page.status, Arc::new(page))).collect());

/// A proxy's custom error responses (`errorfile`, `errorloc`), which override the built-in pages.
#[derive(Debug, Default)]
pub struct Replies {
    custom: HashMap<u16, Payload>,
}

impl Replies {
    /// Compiles a proxy's `errorfile`, `errorfiles`, `errorloc`, `errorloc302`, `errorloc303` and
    /// `http-error` directives. Records errors in `context`.
    pub(crate) fn compile(proxy: &model::Proxy, context: &mut Context<'_>) -> Self {
        let mut custom = HashMap::new();
        for page in &proxy.error_pages {
            match page {
                ErrorPage::File(file) => {
                    if let Some(page) = parse_file(file, context) {
                        custom.insert(file.status, Payload::Fixed(page));
                    }
                }
                ErrorPage::Location { status, code, url } => {
                    let message = Message::new(*code)
                        .header("cache-control", "no-cache")
                        .header("content-length", "0")
                        .header("location", url.as_bytes());
                    custom.insert(*status, Payload::Fixed(Arc::new(message)));
                }
                ErrorPage::Section { name, statuses, .. } => {
                    for (status, page) in section(name, context) {
                        if statuses.is_empty() || statuses.contains(&status) {
                            custom.insert(status, Payload::Fixed(page));
                        }
                    }
                }
                ErrorPage::Reply { status, args, place } => {
                    if let Some(payload) = compile_http_error(*status, args, place, context) {
                        custom.insert(*status, payload);
                    }
                }
            }
        }
        Self { custom }
    }

    /// Returns the proxy's custom response for a status, if it has one.
    pub(crate) fn custom(&self, status: u16, exchange: &Exchange) -> Option<Arc<Message>> {
        Some(self.custom.get(&status)?.message(exchange))
    }

    /// Returns the built-in page for a status, falling back to the 500 page.
    pub(crate) fn builtin(status: u16) -> Arc<Message> {
        let message = BUILTIN.get(&status).or_else(|| BUILTIN.get(&500));
        message.cloned().unwrap_or_else(|| Arc::new(Message::new(status)))
    }

    /// Returns whether the status has a built-in page.
    pub(super) fn has_page(status: u16) -> bool {
        builtin::has_page(status)
    }
}

/// Loads the pages of an `http-errors` section. The parser has checked that the section exists.
pub(super) fn section(name: &str, context: &mut Context<'_>) -> HashMap<u16, Arc<Message>> {
    let mut pages = HashMap::new();
    let Some(section) = context.config.http_errors.iter().find(|section| section.name == name) else {
        return pages;
    };
    for file in &section.files {
        if let Some(page) = parse_file(file, context) {
            pages.insert(file.status, page);
        }
    }
    pages
}

fn parse_file(file: &ErrorFile, context: &mut Context<'_>) -> Option<Arc<Message>> {
    match context.memo().error_page(file.status, &file.content) {
        Ok(page) => Some(page),
        Err(reason) => {
            let path = &file.path;
            let text =
                format!("errorfile : unable to convert message in HTX : error file <{path}> : {reason}.");
            context.error(&file.place, text);
            None
        }
    }
}

/// Compiles an `http-error` directive, which takes the arguments of `http-request return`.
fn compile_http_error(
    status: u16,
    args: &[ActionArg],
    place: &Place,
    context: &mut Context<'_>,
) -> Option<Payload> {
    let kind = Kind::HttpRequest;
    let proxy = context.proxy.map(|proxy| proxy.kind);
    match Payload::for_return(&mut ActionBuilder {
        args,
        kind,
        place: evaluation_place(kind, proxy),
        context,
        deferred_key: None,
    }) {
        // `default-errorfiles` selects the built-in page.
        Ok(Payload::Page(_)) => Some(Payload::Fixed(Replies::builtin(status))),
        Ok(payload) => Some(payload),
        Err(Error::Reported) => None,
        Err(Error::Text(reason)) => {
            context.error(place, format!("http-error : {reason}"));
            None
        }
    }
}

/// Returns the error response for a status: the backend's, else the frontend's, else the built-in
/// page.
pub fn error_reply(exchange: &Exchange, status: u16) -> Arc<Message> {
    let backend = exchange.backend.as_ref().or(exchange.upgrade_backend.as_ref());
    let reply = backend
        .and_then(|backend| backend.replies.custom(status, exchange))
        .or_else(|| exchange.frontend.replies.custom(status, exchange))
        .unwrap_or_else(|| Replies::builtin(status));
    exchange.record_error_page(reply.status, status);
    reply
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use lb_wire::http::Response;

    #[test]
    fn builtin_pages_match_haproxy() {
        let mut response = Response::default();
        let message = Replies::builtin(403);
        message.write(&mut response);
        let mut out = Vec::new();
        response.headers.write_lines(&mut out);
        assert_eq!(out, b"content-length: 93\r\ncache-control: no-cache\r\ncontent-type: text/html\r\n");
        assert_eq!(
            &message.body[..],
            b"<html><body><h1>403 Forbidden</h1>\nRequest forbidden by administrative rules.\n</body></html>\n"
        );
        for (status, length) in [(200, 58), (405, 147), (407, 112), (501, 136), (504, 92)] {
            assert_eq!(Replies::builtin(status).body.len(), length, "{status}");
        }
    }

    #[test]
    fn proxies_share_the_body_of_a_file() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "HTTP/1.0 503 Closed\r\n\r\nbye").unwrap();
        for line in ["errorfile 503 FILE", "http-error status 503 content-type text/plain file FILE"] {
            let line = line.replace("FILE", file.path().to_str().unwrap());
            let text = format!(
                "defaults
                    mode http
                    {line}
                backend inheriting
                backend repeating
                    {line}\n"
            );
            let plan = crate::testing::plan(&text, None).unwrap();
            let body = |name: &str| match &plan.backends.find(name).unwrap().replies.custom[&503] {
                Payload::Fixed(page) => Some(page.body.as_ptr()),
                _ => None,
            };
            assert_eq!(body("inheriting").unwrap(), body("repeating").unwrap(), "{line}");
        }
    }

    #[test]
    fn error_files_are_read() {
        let message =
            Message::parse(503, b"HTTP/1.0 503 Gone fishing\r\nConnection: close\r\nX: y\r\n\r\nbye")
                .unwrap();
        assert_eq!(
            (message.status, &*message.reason, &message.body[..]),
            (503, &b"Gone fishing"[..], &b"bye"[..])
        );
        assert_eq!(message.headers.len(), 2);
        assert_eq!(message.version, lb_wire::http::Version::Http10);
        assert!(Message::parse(503, b"").unwrap().silent);
        assert!(Message::parse(503, b"HTTP/1.0 503 x\r\nContent-Length: 9\r\n\r\nbye").is_err());
        assert!(Message::parse(503, b"nonsense").is_err());
    }

    #[test]
    fn a_page_that_has_outgrown_its_content_length_is_sent_whole() {
        let message = Message::parse(503, b"HTTP/1.1 503 x\r\nContent-Length: 2\r\n\r\nbye\n").unwrap();
        assert_eq!(&message.body[..], b"bye\n");
        assert_eq!(message.headers[0].1, b"4");
    }
}

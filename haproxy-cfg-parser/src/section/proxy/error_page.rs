//! Parses `errorfile`, `errorfiles`, `errorloc` and `http-error` lines.

use crate::context::{Args, Cx};
use crate::expr::ExprContext;
use crate::model::{ActionArg, ErrorFile, ErrorPage};
use crate::rule::{self, Reader};
use crate::section::draft::Draft;
use std::sync::Arc;

/// Status codes for which an error page can be defined.
pub(crate) const STATUSES: &[u16] = &[
    200, 400, 401, 403, 404, 405, 407, 408, 410, 411, 413, 414, 421, 422, 425, 429, 431, 500, 501, 502, 503,
    504,
];

fn status(cx: &mut Cx<'_>, args: &Args<'_>, index: usize) -> Option<u16> {
    let text = args.get(index);
    let status = text.parse().ok().filter(|status| STATUSES.contains(status));
    if status.is_none() {
        let text = format!("{} : status code '{text}' not handled.", args.get(0));
        cx.error(args, index, text);
    }
    status
}

/// Parses a proxy's `errorfile CODE FILE` line.
pub(crate) fn errorfile(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    if let Some(file) = file(cx, args, "errorfile : ") {
        draft.proxy.error_pages.push(ErrorPage::File(file));
    }
}

/// Parses `errorfile CODE FILE` in any section and reads the file. If the number of arguments is wrong, the
/// error message starts with `title`.
pub(crate) fn file(cx: &mut Cx<'_>, args: &Args<'_>, title: &str) -> Option<ErrorFile> {
    let path = args.get(2);
    if path.is_empty() {
        cx.error(args, 0, format!("{title}expects <status_code> and <file> as arguments."));
        return None;
    }
    if args.has(3) {
        cx.error(args, 3, format!("{title}expects exactly two arguments."));
        return None;
    }

    let status = status(cx, args, 1)?;
    match cx.read(path) {
        Ok(content) => Some(ErrorFile { status, path: path.into(), content, place: cx.place.clone() }),
        Err(error) => {
            let reason = crate::file::reason_suffix(&error);
            cx.error(args, 2, format!("errorfile : error opening file '{path}'{reason}."));
            None
        }
    }
}

/// Parses `errorfiles NAME [CODE]*`.
pub(crate) fn errorfiles(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    let name = args.get(1).to_owned();
    if name.is_empty() {
        cx.error(args, 0, "errorfiles : expects <name> as argument.");
        return;
    }

    let mut statuses = Vec::new();
    for index in 2..args.len() {
        let Some(status) = status(cx, args, index) else { return };
        statuses.push(status);
    }
    draft.proxy.error_pages.push(ErrorPage::Section { name, statuses, place: cx.place.clone() });
}

/// Parses `errorloc CODE URL`, `errorloc302` and `errorloc303`.
pub(crate) fn errorloc(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    let name = args.get(0);
    let url = args.get(2);
    if url.is_empty() {
        cx.error(args, 0, format!("{name} : expects <status_code> and <url> as arguments."));
        return;
    }
    if args.has(3) {
        cx.advise(args, 3, format!("{name} : ignoring the arguments after the URL '{url}'."));
    }
    let Some(status) = status(cx, args, 1) else { return };
    let code = if name == "errorloc303" { 303 } else { 302 };
    draft.proxy.error_pages.push(ErrorPage::Location { status, code, url: url.into() });
}

/// Parses `http-error status CODE [REPLY]`.
pub(crate) fn http_error(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    if args.get(1) != "status" {
        cx.error(args, 0, "http-error : expects at least a <status> as arguments.");
        return;
    }

    let mut reader = Reader::new(cx, *args, 1, ExprContext::new(u32::MAX), None, "http-error");
    let parsed = rule::return_reply(&mut reader);
    let next = reader.position();
    let reply = match parsed {
        Ok(reply) => reply,
        Err(reason) => {
            cx.error(args, 0, format!("http-error : {reason}"));
            return;
        }
    };
    if args.has(next) {
        cx.error(args, next, format!("http-error : unknown keyword '{}'.", args.get(next)));
        return;
    }

    let keyed = |key| ActionArg::find(&reply, key);
    let Some(ActionArg::Int(code)) = keyed("status") else { return };
    let known = u16::try_from(*code).ok().filter(|status| STATUSES.contains(status));
    let Some(status) = known else {
        let text = format!("{} : http-error: status code '{code}' not handled.", cx.location_prefix());
        cx.alert_word(args, 2, text);
        return;
    };

    let place = cx.place.clone();
    let page = if let Some(ActionArg::Str(name)) = keyed("errorfiles") {
        ErrorPage::Section { name: name.display().to_owned(), statuses: vec![status], place }
    } else if let Some(ActionArg::File(path, content)) = keyed("errorfile") {
        ErrorPage::File(ErrorFile { status, path: path.clone(), content: Arc::clone(content), place })
    } else {
        ErrorPage::Reply { status, args: reply.into(), place }
    };
    draft.proxy.error_pages.push(page);
}

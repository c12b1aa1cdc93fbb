//! Parses health check requests from `http-check send` and `option httpchk`.

use super::format;
use super::step::value;
use crate::ByteString;
use crate::context::{Args, Cx};
use crate::model::{CheckAction, CheckRequest, CheckStep, CheckText};

pub(super) fn send(cx: &mut Cx<'_>, args: &Args<'_>) -> Result<CheckStep, String> {
    let mut request = CheckRequest::default();
    let mut comment = None;
    let mut at = 2;
    while args.has(at) && !args.get(at).is_empty() {
        let word = args.get(at);
        let expected = "a string";
        match word {
            "meth" => request.method = Some(value(args, at, expected)?.into()),
            "uri" => request.uri = Some(CheckText::Plain(value(args, at, expected)?.into())),
            "uri-lf" => request.uri = Some(CheckText::Format(format(cx, value(args, at, expected)?)?)),
            "ver" => request.version = Some(value(args, at, expected)?.into()),
            "hdr" => {
                let name = args.get(at + 1);
                let text = args.get(at + 2);
                if name.is_empty() || text.is_empty() {
                    return Err(format!("'{word}' expects <name> and <value> as arguments"));
                }
                add_header(cx, &mut request, name, text)?;
                at += 1;
            }
            "body" => request.body = Some(CheckText::Plain(value(args, at, expected)?.into())),
            "body-lf" => request.body = Some(CheckText::Format(format(cx, value(args, at, expected)?)?)),
            "comment" => comment = Some(value(args, at, expected)?.to_owned()),
            _ => {
                return Err(format!(
                    "expects 'comment', 'meth', 'uri', 'uri-lf', 'ver', 'hdr', 'body' or 'body-lf' but got '{word}' as argument."
                ));
            }
        }
        at += 2;
    }
    Ok(CheckStep { action: CheckAction::Request(Box::new(request)), comment, place: cx.place.clone() })
}

/// Adds a header to a health check request. `Content-Length` and `Transfer-Encoding` are dropped, because
/// lb generates them when it sends the request.
fn add_header(cx: &mut Cx<'_>, request: &mut CheckRequest, name: &str, text: &str) -> Result<(), String> {
    let is_host = |name: &str| name.eq_ignore_ascii_case("host");
    if is_host(name)
        && let Some((_, first)) = request.headers.iter().find(|(name, _)| is_host(name.display()))
    {
        return Err(format!("'{name}' header already defined (previous value is '{}')", first.text));
    }
    if !["content-length", "transfer-encoding"].iter().any(|framing| name.eq_ignore_ascii_case(framing)) {
        let value = format(cx, text)?;
        request.headers.push((name.into(), value));
    }
    Ok(())
}

/// Parses `option httpchk [METHOD] URI [VERSION]`. In the legacy syntax, `VERSION` may also contain headers
/// and a body, as in `HTTP/1.1\r\nHost:...`.
pub(super) fn from_option(cx: &mut Cx<'_>, args: &Args<'_>) -> Result<CheckRequest, String> {
    let mut request = CheckRequest::default();
    let first = args.get(2);
    let second = args.get(3);
    let (method, uri) = if second.is_empty() { ("", first) } else { (first, second) };
    let non_empty = |word: &str| (!word.is_empty()).then(|| ByteString::from(word));
    request.method = non_empty(method);
    request.uri = non_empty(uri).map(CheckText::Plain);

    let version_word = args.get(4);
    let (version, rest) = version_word.split_once("\r\n").unwrap_or((version_word, ""));
    request.version = non_empty(version);
    let (headers, body) = match rest.strip_prefix("\r\n") {
        Some(body) => ("", body),
        None => rest.split_once("\r\n\r\n").unwrap_or((rest, "")),
    };
    request.body = non_empty(body).map(CheckText::Plain);

    for line in headers.split("\r\n").filter(|line| !line.is_empty()) {
        match line.split_once(':') {
            Some((name, value)) if !name.is_empty() && !name.contains(char::is_whitespace) => {
                add_header(cx, &mut request, name, value.trim())?;
            }
            _ => return Err(format!("unable to parse the request '{headers}'.")),
        }
    }
    if args.has(5) {
        add_header(cx, &mut request, "Host", args.get(5))?;
    }
    Ok(request)
}

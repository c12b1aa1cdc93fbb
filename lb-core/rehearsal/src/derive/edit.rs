//! Changes to one part of a request, from which the searches build new requests.
//!
//! An [`Edit`] is a field and its new value. For example, `path_beg /admin` suggests `(Path, Prefix("/admin"))`.

use crate::request::{Request, Url, header_value};
use crate::stand_in::{is_live_fetch, key};
use haproxy_cfg_parser::model::{Arg, Call};
use haproxy_cfg_parser::raw;

/// The host of a request for which no rule suggests one.
pub(crate) const HOST: &str = "host.example";

/// A part of a request, or of its circumstances, that a fetch can read.
#[derive(Clone, PartialEq, Eq)]
pub(crate) enum Field {
    Method,
    Path,
    Target,
    /// The host followed by the path.
    Base,
    Query,
    Parameter(String),
    Host,
    Header(String),
    HeaderCount(String),
    Cookie(String),
    Body,
    BodyParameter(String),
    /// The declared length of the body.
    BodyLength,
    /// The number of body bytes that have arrived.
    BufferedLength,
    Source,
    Destination,
    ServerName,
    Status,
    ResponseHeader(String),
    /// Live state, by its name for `--assume`.
    Assumed(String),
}

/// The new value of a field.
#[derive(Clone, PartialEq, Eq)]
pub(crate) enum Value {
    /// The field is removed, or reset to its default.
    Absent,
    /// The text replaces the field.
    Whole(String),
    /// The text is prepended to the path, whose rest may already satisfy another ACL. Other fields are replaced.
    Prefix(String),
    /// The text is appended to the path or the body. Other fields are replaced.
    Suffix(String),
}

pub(crate) type Edit = (Field, Value);

pub(crate) fn first_argument(call: &Call) -> String {
    if let Some(Arg::Str(text)) = call.args.first() { raw::text(text).into_owned() } else { String::new() }
}

impl Field {
    pub(crate) fn header(name: &str) -> Self {
        if name.eq_ignore_ascii_case("host") { Self::Host } else { Self::Header(name.into()) }
    }

    /// Returns the part of a request that `fetch` reads.
    pub(crate) fn from_fetch(fetch: &Call) -> Option<Self> {
        let name = first_argument(fetch);
        Some(match fetch.name.trim_start_matches("req.").trim_start_matches("req_") {
            "method" | "capture.req.method" => Self::Method,
            "path" => Self::Path,
            "pathq" | "url" | "capture.req.uri" => Self::Target,
            "base" | "baseq" => Self::Base,
            "query" => Self::Query,
            "urlp" | "url_param" | "urlp_val" => Self::Parameter(name),
            "hdr" | "fhdr" | "hdr_ip" if name.eq_ignore_ascii_case("host") => Self::Host,
            "hdr_val" if name.eq_ignore_ascii_case("content-length") => Self::BodyLength,
            "hdr" | "fhdr" | "hdr_val" | "hdr_ip" => Self::Header(name),
            "hdr_cnt" | "fhdr_cnt" => Self::HeaderCount(name),
            "cook" | "cookie" | "cook_val" | "cook_cnt" => Self::Cookie(name),
            "body" | "payload" => Self::Body,
            "body_param" => Self::BodyParameter(name),
            "body_size" => Self::BodyLength,
            "body_len" | "len" => Self::BufferedLength,
            "src" | "fc_src" => Self::Source,
            "dst" | "fc_dst" => Self::Destination,
            "ssl_sni" | "ssl_fc_sni" => Self::ServerName,
            "status" => Self::Status,
            "res.hdr" | "res.fhdr" | "res.hdr_val" | "res.hdr_cnt" | "shdr" => Self::ResponseHeader(name),
            _ if is_live_fetch(fetch.name) => Self::Assumed(key(fetch)),
            _ => return None,
        })
    }

    /// Returns a value that is unlikely to match any of `patterns`.
    pub(super) fn other_than(&self, patterns: &[String]) -> Value {
        let choices: &[&str] = match self {
            Self::Method => &["GET", "POST", "PUT", "DELETE", "PATCH", "TRACE"],
            Self::Path | Self::Target => &["/", "/other"],
            Self::Status => &["200", "404", "500"],
            _ => &[],
        };
        choices
            .iter()
            .find(|choice| patterns.iter().all(|pattern| pattern != *choice))
            .map_or(Value::Absent, |choice| Value::Whole((*choice).into()))
    }
}

fn set_header(headers: &mut Vec<String>, name: &str, value: Option<&str>) {
    headers.retain(|line| header_value(line, name).is_none());
    if let Some(value) = value
        && !value.is_empty()
    {
        headers.push(format!("{name}: {value}"));
    }
}

/// Replaces or removes the pair `name=value` in a query, a form or a cookie header.
fn set_pair(list: &str, separator: &str, name: &str, value: Option<&str>) -> String {
    let others = list
        .split(separator)
        .filter(|pair| !pair.is_empty() && pair.split('=').next() != Some(name))
        .map(str::to_owned);
    let mut pairs: Vec<String> = others.collect();
    if let Some(value) = value {
        pairs.push(format!("{name}={value}"));
    }
    pairs.join(separator)
}

fn is_host_name(text: &str) -> bool {
    text.starts_with(|c: char| c.is_ascii_alphabetic())
        && text.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c))
}

fn set_host(request: &mut Request, url: &mut Url, host: Option<&str>) {
    url.host =
        host.and_then(|host| host.split(':').next()).filter(|host| is_host_name(host)).unwrap_or(HOST).into();
    set_header(&mut request.headers, "Host", host.filter(|host| *host != url.authority()));
}

/// Returns a copy of `request` with all `edits`, if a valid request can have them.
pub(crate) fn edited(request: &Request, edits: &[Edit]) -> Option<Request> {
    let mut request = request.clone();
    for edit in edits {
        apply(&mut request, edit)?;
    }
    Some(request)
}

/// Applies one edit to `request`. Returns `None` if no valid request can have the value.
pub(crate) fn apply(request: &mut Request, (field, value): &Edit) -> Option<()> {
    const MAX_BODY: usize = 4096;
    const MAX_BUFFERED: usize = 16_384;
    let mut url = Url::parse(&request.url).ok()?;
    let (mut path, mut query) = url
        .target
        .split_once('?')
        .map_or((url.target.clone(), String::new()), |(path, query)| (path.into(), query.into()));
    let text = match value {
        Value::Absent => None,
        Value::Whole(text) | Value::Prefix(text) | Value::Suffix(text) => Some(text.as_str()),
    };
    let text_or_empty = text.unwrap_or_default();
    if text_or_empty.contains(char::is_control) {
        return None;
    }

    match field {
        Field::Source => request.source = text.map(str::parse).transpose().ok()?,
        Field::Destination => request.destination = request.destination.or(text_or_empty.parse().ok()),
        Field::Assumed(name) => {
            match text {
                Some(text) => request.assume.insert(name.clone(), text.into()),
                None => request.assume.remove(name),
            };
        }
        Field::ServerName if !url.is_tls() => {}
        Field::ServerName if url.host == HOST && is_host_name(text_or_empty) => {
            url.host = text_or_empty.into();
            request.sni = None;
        }
        Field::ServerName => request.sni = Some(text.unwrap_or(HOST).into()).filter(|name| *name != url.host),
        Field::Body if matches!(value, Value::Suffix(_)) => {
            *request.body.get_or_insert_default() += text_or_empty
        }
        Field::Body => request.body = text.map(str::to_owned),
        // Only declare a large length. The rules read the header, and a report should not print a huge body.
        Field::BodyLength if text_or_empty.parse().is_ok_and(|length: usize| length > MAX_BODY) => {
            set_header(&mut request.headers, "Content-Length", text);
            request.body = Some("x".into());
        }
        Field::BodyLength | Field::BufferedLength => {
            request.body = text_or_empty
                .parse()
                .ok()
                .filter(|length| *length > 0)
                .map(|length| "x".repeat(MAX_BUFFERED.min(length)))
        }
        // The remaining fields exist only in HTTP.
        _ if !url.is_http() => {}
        Field::Method => request.method = text.map(str::to_uppercase).filter(|method| method != "GET"),
        Field::Path | Field::Target => {
            if text_or_empty.contains('?') {
                query.clear();
            }
            path = match value {
                Value::Prefix(_) if path.starts_with(text_or_empty) => path,
                Value::Prefix(_) if path != "/" && !text_or_empty.starts_with(&path) => {
                    text_or_empty.trim_end_matches('/').to_owned() + &path
                }
                Value::Suffix(_) if text_or_empty.starts_with('/') => {
                    path.trim_end_matches('/').to_owned() + text_or_empty
                }
                Value::Suffix(_) => path + text_or_empty,
                _ => text_or_empty.into(),
            }
        }
        Field::Base => {
            let (host, rest) = text_or_empty.split_once('/').unwrap_or((text_or_empty, ""));
            set_host(request, &mut url, Some(host).filter(|host| !host.is_empty()));
            path = rest.into();
        }
        Field::Query => query = text_or_empty.into(),
        Field::Parameter(name) => query = set_pair(&query, "&", name, text),
        Field::Host => set_host(request, &mut url, text),
        Field::Header(name) => set_header(&mut request.headers, name, text),
        Field::HeaderCount(name) => {
            set_header(&mut request.headers, name, None);
            request.headers.extend(vec![format!("{name}: 0"); text_or_empty.parse().unwrap_or(0).min(20)]);
        }
        Field::Cookie(name) => {
            let cookies = set_pair(
                request.headers.iter().find_map(|line| header_value(line, "cookie")).unwrap_or_default(),
                "; ",
                name,
                text,
            );
            set_header(&mut request.headers, "Cookie", Some(&cookies));
        }
        Field::BodyParameter(name) => {
            request.body = Some(set_pair(request.body.as_deref().unwrap_or_default(), "&", name, text))
                .filter(|body| !body.is_empty())
        }
        Field::Status => {
            // `None` stands for the default status, 200.
            request.response.status = text_or_empty.parse().ok().filter(|status| (201..600).contains(status))
        }
        Field::ResponseHeader(name) => set_header(&mut request.response.headers, name, text),
    }

    let path = path.strip_prefix('/').unwrap_or(&path);
    let target = if query.is_empty() { format!("/{path}") } else { format!("/{path}?{query}") };
    url.target = target.replace(' ', "%20").replace('#', "%23");
    request.url = url.to_string();
    Some(())
}

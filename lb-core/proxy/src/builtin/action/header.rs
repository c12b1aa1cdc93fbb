//! The `set-header`, `add-header`, `del-header`, `replace-header`, `replace-value` and `set-status`
//! actions.

use super::replacement::Replacement;
use super::{HTTP, RESPONSES, headers};
use crate::base::pattern::{MatchError, Matcher, Pattern};
use crate::base::sample::Sample;
use crate::model::exchange::Exchange;
use crate::model::rule::action::{
    Action, ActionBuilder, ActionSpec, BuildResult, Error, act, action, with_text,
};
use crate::model::rule::{Kind, Verdict};
use crate::model::sample::{claim::is_claim, scan};
use haproxy_cfg_parser::model::ActionArg;
use haproxy_cfg_parser::raw;
use lb_wire::http::header::{ListSyntax, is_same_for_cgi};
use lb_wire::http::{HeaderId, HeaderKey, Headers};

pub(super) const ROWS: &[ActionSpec] = &[
    action("set-header", HTTP, |build| {
        let write = act((key(build)?, build.format(1)?, build.kind), |(key, format, kind), exchange| {
            with_text(format, exchange, |value, exchange| {
                if !exchange.reserve_rewrite_space(*kind, key.name().len() + value.len()) {
                    return exchange.rewrite_failed(*kind);
                }
                exchange.set_header(*kind, key, value);
                on_header_changed(*kind, key, exchange);
                Verdict::Continue
            })
        })?;
        protect_claim(write, build)
    }),
    action("add-header", HTTP, |build| {
        act((key(build)?, build.format(1)?, build.kind), |(key, format, kind), exchange| {
            with_text(format, exchange, |value, exchange| {
                if !exchange.reserve_rewrite_space(*kind, key.name().len() + value.len()) {
                    return exchange.rewrite_failed(*kind);
                }
                headers(*kind, exchange).append_computed(key, value);
                on_header_changed(*kind, key, exchange);
                Verdict::Continue
            })
        })
    }),
    action("del-header", HTTP, del_header),
    action("replace-header", HTTP, |build| replace(build, false)),
    action("replace-value", HTTP, |build| replace(build, true)),
    action("set-status", RESPONSES, |build| {
        let Some(ActionArg::Int(status)) = build.args.first() else { return Err("missing status".into()) };
        let status = u16::try_from(*status).map_err(|_| Error::from("the status is out of range"))?;
        let reason = match build.keyed("reason") {
            Some(ActionArg::Str(text)) => text.as_bytes(),
            _ => lb_wire::http::reason::reason(status).as_bytes(),
        };
        act((status, reason.to_vec()), |(status, reason), exchange| {
            exchange.response.set_status(*status, reason);
            Verdict::Continue
        })
    }),
];

fn key(build: &ActionBuilder<'_, '_>) -> Result<HeaderKey, Error> {
    let name = build.bytes(0)?;
    if name.is_empty() { Err("the header name is empty".into()) } else { Ok(HeaderKey::new(name)) }
}

/// Makes a `set-header` action that passes a claim to the server remove the client's other spellings of the name
/// whatever `option http-restrict-req-hdr-names` states, and such trailers too.
fn protect_claim(write: Box<dyn Action>, build: &ActionBuilder<'_, '_>) -> BuildResult {
    let mut values = build.args.iter().flat_map(scan::in_argument);
    if build.kind.is_response() || !values.any(|value| is_claim(value, &*build.context)) {
        return Ok(write);
    }
    act((write, key(build)?), |(write, key), exchange| {
        let verdict = write.run(exchange);
        exchange.request.headers.remove_received(|name| is_same_for_cgi(name, key.name()));
        exchange.remove_request_trailer(key);
        verdict
    })
}

/// Compiles `del-header NAME [-m METHOD]`.
fn del_header(build: &mut ActionBuilder<'_, '_>) -> BuildResult {
    let name = &*raw::text(build.bytes(0)?);
    let method = match build.keyed("-m") {
        Some(ActionArg::Str(method)) if method != "str" => method.display(),
        _ => {
            return act((key(build)?, build.kind), |(key, kind), exchange| {
                exchange.remove_header(*kind, key);
                Verdict::Continue
            });
        }
    };
    // Names are compared in lower case.
    let lower = name.to_ascii_lowercase();
    let pattern = if method == "reg" { name } else { lower.as_str() };
    let matcher = Matcher::compile(method, &[pattern], Default::default())?;
    act((matcher, build.kind), |(matcher, kind), exchange| {
        let mut failure = None;
        exchange.remove_headers_if(*kind, |name| {
            matcher.matches(Sample::str(name)).unwrap_or_else(|error| {
                failure = Some(error);
                false
            })
        });
        if let Some(error) = failure {
            exchange.record_failure(None, error);
        }
        Verdict::Continue
    })
}

/// Compiles `replace-header NAME REGEX FORMAT` or `replace-value`. `replace-header` matches the regex against
/// each header line, and `replace-value` against each comma-separated element. A matching line or element is
/// replaced entirely by FORMAT, which may refer to capture groups.
fn replace(build: &mut ActionBuilder<'_, '_>, per_element: bool) -> BuildResult {
    let pattern = Pattern::from_bytes(build.bytes(1)?, false)?;
    let data = (key(build)?, pattern, Replacement::new(build.format(2)?), build.kind, per_element);
    act(data, |(key, pattern, replacement, kind, per_element), exchange| {
        let kind: Kind = *kind;
        if !headers(kind, exchange).contains(key) {
            return Verdict::Continue;
        }

        let template = replacement.template(exchange);
        let growth = replace_values(headers(kind, exchange), key, *per_element, |text| {
            template.compose(pattern, text)
        });
        let growth = growth.unwrap_or_else(|error| {
            exchange.record_failure(None, error);
            0
        });
        on_header_changed(kind, key, exchange);
        if exchange.account_for_rewrite(kind, growth) {
            Verdict::Continue
        } else {
            exchange.rewrite_failed(kind)
        }
    })
}

/// If a rule changed the request's `Host` header, copies the new host into an absolute request target such as
/// `http://host/path`.
fn on_header_changed(kind: Kind, key: &HeaderKey, exchange: &mut Exchange) {
    if key.id() == HeaderId::Host && !kind.is_response() {
        exchange.request.follow_host();
    }
}

/// Replaces the values of the header `key`, or their elements, for which `replace` returns a text. Returns by how many
/// bytes they have grown.
pub fn replace_values(
    headers: &mut Headers,
    key: &HeaderKey,
    per_element: bool,
    replace: impl Fn(&[u8]) -> Result<Option<Vec<u8>>, MatchError>,
) -> Result<usize, MatchError> {
    let mut growth = Ok(0);
    headers.edit_values(key, |line| {
        let total = growth.ok()?;
        let new = if per_element { replace_elements(line, &replace) } else { replace(line.trim_ascii()) };
        match new {
            Ok(new) => new.inspect(|new| growth = Ok(total + new.len().saturating_sub(line.len()))),
            Err(error) => {
                growth = Err(error);
                None
            }
        }
    });
    growth
}

/// Replaces each matching element of a comma-separated list, along with its surrounding whitespace.
/// Returns `None` if no element matches.
fn replace_elements(
    line: &[u8],
    replace: impl Fn(&[u8]) -> Result<Option<Vec<u8>>, MatchError>,
) -> Result<Option<Vec<u8>>, MatchError> {
    let mut out = Vec::with_capacity(line.len());
    let mut changed = false;
    let syntax = ListSyntax::of(line);
    let mut rest = line;
    loop {
        let (element, after) = rest.split_at(syntax.element_end(rest));
        let new = replace(element.trim_ascii())?;
        changed |= new.is_some();
        out.extend_from_slice(new.as_deref().unwrap_or(element));

        let Some(next) = after.strip_prefix(b",") else { return Ok(changed.then_some(out)) };
        out.push(b',');
        rest = next;
    }
}

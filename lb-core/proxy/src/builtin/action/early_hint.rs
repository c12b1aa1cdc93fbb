//! The `early-hint` action, which sends a 103 response (RFC 8297).

use super::REQUEST;
use crate::model::plan::MessageLimits;
use crate::model::rule::action::{ActionSpec, act, action, with_text};
use crate::model::rule::{Kind, Verdict, Wait};
use lb_wire::http::{HeaderKey, Version, header};

pub(super) const ROWS: &[ActionSpec] = &[action("early-hint", REQUEST, |build| {
    let name = build.bytes(0)?;
    if !header::is_token(name) {
        return Err("the header name contains an invalid character".into());
    }

    // If the next rule is an unconditional `early-hint`, it adds its header to the same response.
    let rules = build.context.proxy.map(|proxy| &proxy.http_request[..]).unwrap_or_default();
    let next = rules.iter().skip_while(|rule| rule.place != build.context.here).nth(1);
    let is_last = !next.is_some_and(|rule| rule.action.name == "early-hint" && rule.condition.is_none());
    let max_size = MessageLimits::new(&build.context.config.global.tune).bufsize as u64;

    act((HeaderKey::new(name), build.format(1)?), move |(name, format), exchange| {
        with_text(format, exchange, |value, exchange| {
            let response = &mut exchange.response;
            if response.status != 103 {
                response.version = Version::Http11;
                response.set_status(103, b"Early Hints");
            }
            response.headers.append_computed(name, value);
        });
        if exchange.response.counted_size() > max_size {
            exchange.response.clear();
            return exchange.rewrite_failed(Kind::HttpRequest);
        }
        // The wait makes the exchange loop send the response.
        if is_last { Verdict::Wait(Wait::Lookup) } else { Verdict::Continue }
    })
})];

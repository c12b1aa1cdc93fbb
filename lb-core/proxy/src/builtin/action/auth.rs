//! The `auth` action, which requests HTTP basic authentication.

use super::REQUEST;
use crate::base::table::Event;
use crate::model::rule::action::{ActionSpec, act, action};
use crate::model::rule::{Reply, Verdict, error_reply};
use haproxy_cfg_parser::model::ActionArg;
use std::sync::Arc;

pub(super) const ROWS: &[ActionSpec] = &[action("auth", REQUEST, |build| {
    let realm = match build.keyed("realm") {
        Some(ActionArg::Str(realm)) => realm.as_bytes(),
        _ => build.context.proxy.map(|proxy| proxy.name.as_bytes()).unwrap_or_default(),
    };
    let challenge = [b"Basic realm=\"", realm, b"\""].concat();

    act((challenge, build.kind), |(challenge, kind), exchange| {
        // With `option http-use-proxy-header`, a request addressed to a forward proxy (its target is
        // neither a path nor `*`) gets a 407 with `Proxy-Authenticate` instead of a 401 (RFC 9110 11.7.1).
        let proxied = exchange.frontend.options.http_use_proxy_header
            && !matches!(exchange.request.target().first(), Some(b'/' | b'*'));
        let (status, name) = if proxied { (407, "proxy-authenticate") } else { (401, "www-authenticate") };
        exchange.count_tracked(&[(Event::Error, 1)]);
        let message = error_reply(exchange, status).as_ref().clone().header(name, challenge.as_slice());
        Verdict::Reply(Reply::local(Arc::new(message), *kind))
    })
})];

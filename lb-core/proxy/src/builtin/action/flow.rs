//! Flow control actions such as `allow`, `accept` and `reject`.

use super::{HTTP, REQUEST};
use crate::model::rule::action::{ActionSpec, act, action};
use crate::model::rule::{Kind, Verdict};
use haproxy_cfg_parser::model::ActionArg;

const TCP_RULESETS: &[Kind] = &[Kind::TcpConnection, Kind::TcpSession, Kind::TcpContent, Kind::TcpResponse];
const REJECT_RULESETS: &[Kind] =
    &[Kind::TcpConnection, Kind::TcpSession, Kind::TcpContent, Kind::TcpResponse, Kind::HttpRequest];
const DROP_RULESETS: &[Kind] = &[
    Kind::TcpConnection,
    Kind::TcpSession,
    Kind::TcpContent,
    Kind::TcpResponse,
    Kind::HttpRequest,
    Kind::HttpResponse,
];

pub(super) const ROWS: &[ActionSpec] = &[
    action("allow", HTTP, |_| act((), |(), _| Verdict::Accept)),
    action("accept", TCP_RULESETS, |_| act((), |(), _| Verdict::Accept)),
    action("reject", REJECT_RULESETS, |_| act((), |(), _| Verdict::Reject)),
    action("close", &[Kind::TcpResponse], |_| act((), |(), _| Verdict::Close)),
    action("silent-drop", DROP_RULESETS, |build| {
        let ttl = build.number("rst-ttl").and_then(|ttl| u8::try_from(ttl).ok()).unwrap_or(0);
        act(ttl, |ttl, _| Verdict::SilentDrop { ttl: *ttl })
    }),
    action("switch-mode", &[Kind::TcpContent], |build| {
        let protocol = match build.keyed("proto") {
            Some(ActionArg::Str(proto)) if proto == "h1" => Some(false),
            Some(ActionArg::Str(proto)) if proto == "h2" => Some(true),
            Some(_) => return Err("'proto' expects 'h1' or 'h2'".into()),
            None => None,
        };
        act(protocol, |protocol, exchange| {
            exchange.session.protocol = *protocol;
            Verdict::Http
        })
    }),
    action("disable-l7-retry", REQUEST, |_| {
        act((), |(), exchange| {
            exchange.retry_forbidden = true;
            Verdict::Continue
        })
    }),
    // Rules only run after the TLS handshake has completed, so there is nothing to wait for.
    action("wait-for-handshake", REQUEST, |_| act((), |(), _| Verdict::Continue)),
    action("strict-mode", HTTP, |build| {
        act(build.text(0)? == "off", |off, exchange| {
            exchange.lenient = *off;
            Verdict::Continue
        })
    }),
];

//! The `deny` and `tarpit` actions.

use super::{REQUEST, REQUEST_RESPONSE};
use crate::model::exchange::{Cause, Phase};
use crate::model::rule::action::{ActionBuilder, ActionSpec, BuildResult, Payload, act, action};
use crate::model::rule::{Reply, Verdict, reply_phase};

pub(super) const ROWS: &[ActionSpec] =
    &[action("deny", REQUEST_RESPONSE, deny), action("tarpit", REQUEST, tarpit)];

fn deny(build: &mut ActionBuilder<'_, '_>) -> BuildResult {
    let default_status = if build.kind.is_response() { 502 } else { 403 };
    act((Payload::for_deny(build, default_status)?, build.kind), |(payload, kind), exchange| {
        let message = payload.final_message(exchange, Cause::Proxy, reply_phase(*kind));
        Verdict::Reply(Reply::denied(message, *kind))
    })
}

fn tarpit(build: &mut ActionBuilder<'_, '_>) -> BuildResult {
    act((Payload::for_deny(build, 500)?, build.kind), |(payload, kind), exchange| {
        let reply = Reply::denied(payload.final_message(exchange, Cause::Proxy, Phase::Tarpit), *kind);
        Verdict::Tarpit(Reply { phase: Phase::Tarpit, ..reply })
    })
}

//! The `deny` and `tarpit` actions.

use super::{REQUEST, REQUEST_RESPONSE};
use crate::model::exchange::Phase;
use crate::model::rule::action::{ActionBuilder, ActionSpec, BuildResult, Payload, act, action};
use crate::model::rule::{Reply, Verdict};

pub(super) const ROWS: &[ActionSpec] =
    &[action("deny", REQUEST_RESPONSE, deny), action("tarpit", REQUEST, tarpit)];

fn deny(build: &mut ActionBuilder<'_, '_>) -> BuildResult {
    let default_status = if build.kind.is_response() { 502 } else { 403 };
    act((Payload::for_deny(build, default_status)?, build.kind), |(payload, kind), exchange| {
        Verdict::Reply(Reply::denied(payload.message(exchange), *kind))
    })
}

fn tarpit(build: &mut ActionBuilder<'_, '_>) -> BuildResult {
    act((Payload::for_deny(build, 500)?, build.kind), |(payload, kind), exchange| {
        let reply = Reply::denied(payload.message(exchange), *kind);
        Verdict::Tarpit(Reply { phase: Phase::Tarpit, ..reply })
    })
}

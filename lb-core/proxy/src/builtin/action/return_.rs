//! The `return` action, which responds without contacting a server.

use super::REQUEST_RESPONSE;
use crate::model::exchange::Cause;
use crate::model::rule::action::{ActionSpec, Payload, act, action};
use crate::model::rule::{Reply, Verdict, reply_phase};

pub(super) const ROWS: &[ActionSpec] = &[action("return", REQUEST_RESPONSE, |build| {
    act((Payload::for_return(build)?, build.kind), |(payload, kind), exchange| {
        let message = payload.final_message(exchange, Cause::Local, reply_phase(*kind));
        Verdict::Reply(Reply::local(message, *kind))
    })
})];

//! The `return` action, which responds without contacting a server.

use super::payload::Payload;
use super::{ActionSpec, REQUEST_RESPONSE, act, action};
use crate::rule::{Reply, Verdict};

pub(super) const ROWS: &[ActionSpec] = &[action("return", REQUEST_RESPONSE, |build| {
    act((Payload::for_return(build)?, build.kind), |(payload, kind), exchange| {
        Verdict::Reply(Reply::local(payload.message(exchange), *kind))
    })
})];

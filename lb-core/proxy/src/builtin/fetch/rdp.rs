//! Fetches for RDP cookies, which route clients to terminal servers (HAProxy manual 7.3.5,
//! `rdp_cookie`).

use super::payload::peeked;
use crate::base::sample::Needs::RequestBytes;
use crate::base::sample::{Sample, Type};
use crate::model::sample::fetch::{Args, Built, FetchSpec, fetch, with};
use lb_wire::rdp::{self, Cookie};

pub(super) const ROWS: &[FetchSpec] = &[
    fetch("rdp_cookie", Type::Str, RequestBytes, |args, _| value(args)),
    fetch("req.rdp_cookie", Type::Str, RequestBytes, |args, _| value(args)),
    fetch("rdp_cookie_cnt", Type::Int, RequestBytes, |args, _| count(args)),
    fetch("req.rdp_cookie_cnt", Type::Int, RequestBytes, |args, _| count(args)),
];

fn value(args: &Args<'_>) -> Built {
    with(name(args), |name, exchange| {
        let (peeked, buffer) = peeked(exchange, false)?;
        match rdp::cookie(buffer.filled(), name) {
            Cookie::Found(value) => Some(Sample::str(value)),
            Cookie::None => None,
            Cookie::Short => {
                peeked.unsettle();
                None
            }
        }
    })
}

fn count(args: &Args<'_>) -> Built {
    with(name(args), |name, exchange| {
        let (peeked, buffer) = peeked(exchange, false)?;
        match rdp::cookie(buffer.filled(), name) {
            Cookie::Found(_) => Some(Sample::Int(1)),
            Cookie::None => Some(Sample::Int(0)),
            Cookie::Short => {
                peeked.unsettle();
                None
            }
        }
    })
}

fn name(args: &Args<'_>) -> Vec<u8> {
    args.owned_bytes(0)
}

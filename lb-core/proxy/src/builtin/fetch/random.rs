//! The `rand` and `uuid` fetches (HAProxy manual 7.3.2).

use crate::base::sample::Needs::Nothing;
use crate::base::sample::{Sample, Type};
use crate::model::sample::fetch::{FetchSpec, fetch, plain, with};
use std::time::SystemTime;

pub(super) const ROWS: &[FetchSpec] = &[
    fetch("rand", Type::Int, Nothing, |args, _| {
        let range = args.int(0)?.map(|range| u32::try_from(range).unwrap_or(0)).filter(|range| *range > 0);
        with(range, |range, _| {
            Some(Sample::int(match range {
                Some(range) => fastrand::u32(..*range),
                None => fastrand::u32(..),
            }))
        })
    }),
    fetch("uuid", Type::Str, Nothing, |args, _| match args.int(0)? {
        None | Some(4) => plain(|_| Some(Sample::owned(uuid4().into_bytes()))),
        Some(7) => plain(|_| Some(Sample::owned(uuid7().into_bytes()))),
        Some(other) => Err(format!("Unsupported UUID version: '{other}'")),
    }),
];

/// Generates a random version 4 UUID (RFC 9562 5.4).
pub fn uuid4() -> String {
    uuid(fastrand::u128(..), 4)
}

/// Generates a version 7 UUID, which starts with a millisecond timestamp (RFC 9562 5.7).
pub fn uuid7() -> String {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    uuid(now.as_millis() << 80 | fastrand::u128(..) >> 48, 7)
}

fn uuid(bits: u128, version: u128) -> String {
    // Overwrite the four bits of the version and the two of the variant (RFC 9562 4.1, 4.2).
    let bits = bits & !(0xf << 76 | 0x3 << 62) | version << 76 | 2 << 62;
    format!(
        "{:08x}-{:04x}-{:04x}-{:04x}-{:012x}",
        bits >> 96,
        bits >> 80 & 0xffff,
        bits >> 64 & 0xffff,
        bits >> 48 & 0xffff,
        bits & 0xffff_ffff_ffff
    )
}

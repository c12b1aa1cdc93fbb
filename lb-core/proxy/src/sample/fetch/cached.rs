//! The `res.cache_hit` and `res.cache_name` fetches.

use super::{FetchSpec, fetch, plain};
use crate::cache::Hit;
use crate::exchange::Exchange;
use crate::sample::Needs::Response;
use crate::sample::{Sample, Type};

pub(super) const ROWS: &[FetchSpec] = &[
    fetch("res.cache_hit", Type::Bool, Response, |_, _| {
        plain(|exchange| Some(Sample::Bool(is_hit(exchange))))
    }),
    fetch("res.cache_name", Type::Str, Response, |_, _| {
        plain(|exchange| {
            let caching = exchange.caching.as_ref().filter(|_| is_hit(exchange))?;
            Some(Sample::str(caching.cache.spec.name.as_bytes()))
        })
    }),
];

fn is_hit(exchange: &Exchange) -> bool {
    exchange.service == Some(Hit::NAME)
}

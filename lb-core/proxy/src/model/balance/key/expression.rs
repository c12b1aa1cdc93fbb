//! `balance hash EXPR`: hashes the value of a sample expression.

use super::KeyFn;
use crate::base::sample::{Sample, Type};
use crate::model::sample::Expr;

/// Builds the function that computes a request's load-balancing hash key from `expr`. A value that cannot
/// be converted to binary yields no key.
pub(crate) fn key_of(expr: Expr) -> KeyFn {
    KeyFn(Box::new(move |exchange, hash| {
        if let Some(bytes) = expr.eval(exchange).and_then(|sample| sample.into_bin()) {
            hash(&bytes);
        }
    }))
}

/// Builds the key function of `balance log-hash`, which applies the converters of `expr` to a log message. The
/// message is passed as the request body of a placeholder exchange.
pub(crate) fn log_key_of(expr: Expr) -> KeyFn {
    KeyFn(Box::new(move |exchange, hash| {
        let key = expr.convert(Sample::str(&exchange.request_body), exchange);
        if let Some(text) = key.and_then(|key| key.cast(Type::Str)) {
            hash(&text.into_bytes());
        }
    }))
}

//! `balance hash EXPR`: hashes the value of a sample expression.

use super::KeyFn;
use crate::sample::Expr;

/// Builds the function that computes a request's load-balancing hash key from `expr`. A value that cannot
/// be converted to binary yields no key.
pub fn key_of(expr: Expr) -> KeyFn {
    KeyFn(Box::new(move |exchange, hash| {
        if let Some(bytes) = expr.eval(exchange).and_then(|sample| sample.into_bin()) {
            hash(&bytes);
        }
    }))
}

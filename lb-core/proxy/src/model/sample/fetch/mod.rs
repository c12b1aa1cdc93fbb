//! The interface of sample fetches, and their lookup by name.

mod args;
pub(crate) mod header_values;

pub use args::Args;
pub(crate) use header_values::HeaderAddress;

use crate::base::sample::{Needs, Sample, Type};
use crate::model::exchange::Exchange;
use crate::model::plan::Context;
use haproxy_cfg_parser::model::Place;
use std::collections::HashMap;
use std::sync::LazyLock;

/// A compiled fetch.
pub trait Fetch: Send + Sync {
    /// Evaluates the fetch. Returns `None` if it has no value.
    fn eval<'a>(&'a self, exchange: &'a Exchange) -> Option<Sample<'a>>;

    /// Calls `test` on each value of the fetch (such as each occurrence of a header) until it returns true.
    /// Returns `None` if there is no value.
    fn any(&self, exchange: &Exchange, test: &mut dyn FnMut(Sample<'_>) -> bool) -> Option<bool> {
        self.eval(exchange).map(test)
    }

    /// Returns the authenticated user's groups. Only `http_auth_group` has any.
    fn groups<'a>(&'a self, _: &Exchange) -> &'a [String] {
        &[]
    }
}

/// Result of compiling a fetch. The error describes the invalid argument.
pub type Built = Result<Box<dyn Fetch>, String>;

/// Definition of an implemented sample fetch.
pub struct FetchSpec {
    /// Canonical fetch name.
    pub name: &'static str,
    /// Type of the resulting sample.
    pub output: Type,
    /// Data that must be available for the fetch to work, such as an HTTP request or response.
    pub needs: Needs,
    /// Compiles the fetch from its arguments.
    pub build: fn(&Args<'_>, &mut Context<'_>) -> Built,
}

/// Iterates over all implemented fetches.
pub fn rows() -> impl Iterator<Item = &'static FetchSpec> {
    crate::model::module::catalogue::rows(|catalogue| catalogue.fetches)
        .chain(crate::model::module::rows(|module| module.fetches))
}

/// Finds a fetch by name.
pub fn row(name: &str) -> Option<&'static FetchSpec> {
    // The fetches are fixed at link time, so one index serves the whole process.
    static BY_NAME: LazyLock<HashMap<&'static str, &'static FetchSpec>> = LazyLock::new(|| {
        let mut by_name = HashMap::new();
        for row in rows() {
            by_name.entry(row.name).or_insert(row);
        }
        by_name
    });
    BY_NAME.get(name).copied()
}

/// Creates a fetch definition.
pub const fn fetch(
    name: &'static str,
    output: Type,
    needs: Needs,
    build: fn(&Args<'_>, &mut Context<'_>) -> Built,
) -> FetchSpec {
    FetchSpec { name, output, needs, build }
}

struct FnFetch<T, F> {
    data: T,
    eval: F,
}

impl<T, F> Fetch for FnFetch<T, F>
where
    T: Send + Sync,
    F: for<'a> Fn(&'a T, &'a Exchange) -> Option<Sample<'a>> + Send + Sync,
{
    #[inline]
    fn eval<'a>(&'a self, exchange: &'a Exchange) -> Option<Sample<'a>> {
        (self.eval)(&self.data, exchange)
    }
}

/// Creates a fetch that takes no arguments.
pub fn plain<F>(eval: F) -> Built
where
    F: for<'a> Fn(&'a Exchange) -> Option<Sample<'a>> + Send + Sync + 'static,
{
    struct Plain<F>(F);
    impl<F> Fetch for Plain<F>
    where
        F: for<'a> Fn(&'a Exchange) -> Option<Sample<'a>> + Send + Sync,
    {
        #[inline]
        fn eval<'a>(&'a self, exchange: &'a Exchange) -> Option<Sample<'a>> {
            (self.0)(exchange)
        }
    }
    Ok(Box::new(Plain(eval)))
}

/// Creates a fetch from precompiled arguments and an evaluation function.
pub fn with<T, F>(data: T, eval: F) -> Built
where
    T: Send + Sync + 'static,
    F: for<'a> Fn(&'a T, &'a Exchange) -> Option<Sample<'a>> + Send + Sync + 'static,
{
    Ok(Box::new(FnFetch { data, eval }))
}

/// Creates a fetch that never yields a value.
pub(crate) fn never() -> Box<dyn Fetch> {
    struct Never;
    impl Fetch for Never {
        fn eval<'a>(&'a self, _: &'a Exchange) -> Option<Sample<'a>> {
            None
        }
    }
    Box::new(Never)
}

/// Wraps an HTTP request fetch for `mode tcp`, so that it yields no value if the client's data is
/// not HTTP. A head that is too large to parse fails the session, with `place` as the cause.
pub(super) fn require_http(inner: Box<dyn Fetch>, place: Place) -> Box<dyn Fetch> {
    only_if(inner, move |exchange| {
        let Some(peeked) = &exchange.peeked else { return true };
        if peeked.has_oversized_request() {
            exchange.record_failure(
                Some(&place),
                "the HTTP request exceeds 'tune.bufsize' or 'tune.http.maxhdr'",
            );
        }
        peeked.is_http()
    })
}

/// Like [`require_http`], but never waits, because the request rules have ended and nothing more is parsed.
pub(super) fn require_parsed_request(inner: Box<dyn Fetch>) -> Box<dyn Fetch> {
    only_if(inner, |exchange| exchange.peeked.as_ref().is_none_or(|peeked| peeked.has_request()))
}

/// Wraps an HTTP response fetch for `mode tcp`, where a response is parsed only after an upgrade to HTTP.
pub(super) fn require_upgrade(inner: Box<dyn Fetch>) -> Box<dyn Fetch> {
    only_if(inner, |exchange| exchange.peeked.is_none())
}

/// Wraps a fetch so that it yields no value unless `has_data` returns `true`.
fn only_if<F>(inner: Box<dyn Fetch>, has_data: F) -> Box<dyn Fetch>
where
    F: Fn(&Exchange) -> bool + Send + Sync + 'static,
{
    struct Guarded<F> {
        inner: Box<dyn Fetch>,
        has_data: F,
    }

    impl<F> Fetch for Guarded<F>
    where
        F: Fn(&Exchange) -> bool + Send + Sync,
    {
        fn eval<'a>(&'a self, exchange: &'a Exchange) -> Option<Sample<'a>> {
            if (self.has_data)(exchange) { self.inner.eval(exchange) } else { None }
        }

        fn any(&self, exchange: &Exchange, test: &mut dyn FnMut(Sample<'_>) -> bool) -> Option<bool> {
            if (self.has_data)(exchange) { self.inner.any(exchange, test) } else { None }
        }

        fn groups<'a>(&'a self, exchange: &Exchange) -> &'a [String] {
            if (self.has_data)(exchange) { self.inner.groups(exchange) } else { &[] }
        }
    }

    Box::new(Guarded { inner, has_data })
}

/// Selects an occurrence: positive numbers count from the first (1), negative ones from the last
/// (-1). 0 also selects the last.
fn pick<'a>(occurrence: i64, mut values: impl Iterator<Item = &'a [u8]>) -> Option<&'a [u8]> {
    if let Ok(index @ 1..) = usize::try_from(occurrence) {
        return values.nth(index - 1);
    }

    // To count from the end, keep a sliding window of the last values.
    let window_size = usize::try_from(occurrence.unsigned_abs()).ok()?.max(1);
    let mut window: smallvec::SmallVec<[&[u8]; 8]> = smallvec::SmallVec::new();
    for value in values {
        if window.len() == window_size {
            window.remove(0);
        }
        window.push(value);
    }
    if window.len() == window_size { window.first().copied() } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::HashSet;

    #[test]
    fn names_are_unique() {
        let mut seen = HashSet::new();
        for row in rows() {
            assert!(seen.insert(row.name), "two rows for {}", row.name);
        }
    }

    #[test]
    fn occurrences_count_from_both_ends() {
        let values = [&b"a"[..], b"b", b"c"];
        for (occurrence, value) in [
            (1, Some("a")),
            (3, Some("c")),
            (4, None),
            (-1, Some("c")),
            (-3, Some("a")),
            (-4, None),
            (0, Some("c")),
        ] {
            assert_eq!(pick(occurrence, values.into_iter()), value.map(str::as_bytes), "{occurrence}");
        }
    }
}

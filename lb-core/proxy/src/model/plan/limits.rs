//! The sizes that bound an HTTP message head.

use haproxy_cfg_parser::model::Tune;

const DEFAULT_BUFSIZE: usize = 16_384;
const MIN_BUFSIZE: usize = 1024;
const DEFAULT_MAXREWRITE: usize = 1024;
const DEFAULT_MAX_HEADERS: usize = 101;

/// The `tune.*` settings for buffers, with their defaults applied.
#[derive(Clone, Copy, Debug)]
pub struct MessageLimits {
    /// `tune.bufsize`.
    pub bufsize: usize,
    /// `tune.maxrewrite`, capped at half the buffer so that headers still fit.
    pub(crate) maxrewrite: usize,
    /// `tune.http.maxhdr`.
    pub max_headers: usize,
}

impl MessageLimits {
    pub(crate) fn new(tune: &Tune) -> Self {
        let bufsize = tune.bufsize.unwrap_or(DEFAULT_BUFSIZE).max(MIN_BUFSIZE);
        let maxrewrite = tune.maxrewrite.unwrap_or(DEFAULT_MAXREWRITE).min(bufsize / 2);
        Self { bufsize, maxrewrite, max_headers: tune.http_maxhdr.unwrap_or(DEFAULT_MAX_HEADERS) }
    }
}

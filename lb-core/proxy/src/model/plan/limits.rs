//! The sizes that bound an HTTP message head.

use haproxy_cfg_parser::model::Tune;

/// The `tune.*` settings for buffers, with their defaults applied.
#[derive(Clone, Copy, Debug)]
pub struct MessageLimits {
    /// `tune.bufsize`.
    pub bufsize: usize,
    /// `tune.maxrewrite`, capped at half the buffer so that headers still fit.
    pub maxrewrite: usize,
    /// `tune.http.maxhdr`.
    pub max_headers: usize,
}

impl MessageLimits {
    pub(crate) fn of(tune: &Tune) -> Self {
        let bufsize = tune.bufsize.unwrap_or(16_384).max(1024);
        let maxrewrite = tune.maxrewrite.unwrap_or(1024).min(bufsize / 2);
        Self { bufsize, maxrewrite, max_headers: tune.http_maxhdr.unwrap_or(101) }
    }
}

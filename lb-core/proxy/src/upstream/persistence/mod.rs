//! Cookie-based persistence (manual 4.2 "cookie").
//!
//! `from_request` reads and edits a request, and `on_response` a response. Neither performs
//! I/O; the current time is an argument.

mod cacheability;
mod date;
mod request;
mod response;

pub(crate) use cacheability::Cacheable;
pub(crate) use request::from_request;
pub(crate) use response::apply_nocache;
pub(crate) use response::on_response;

use crate::model::server::Server;
use std::sync::Arc;

/// Persistence data from a request's cookie, kept until the response.
#[derive(Clone, Debug)]
pub struct Found {
    /// The server that the cookie names, if it is usable.
    pub(crate) server: Option<Arc<Server>>,
    /// The request's cookie flag in the `%tsc` log field: `N` no cookie, `I` invalid, `D` server down, `V`
    /// valid, `E` expired, `O` too old, `U` unused because a rule overrode it. It is `-` if the `cookie`
    /// directive has none of `insert`, `rewrite`, `prefix` and `indirect`.
    pub flag: u8,
    /// The cookie's last-seen time in seconds since 1970, with a resolution of 4 seconds; 0 if the cookie
    /// has none.
    last: u64,
    /// The cookie's first-seen time in seconds since 1970, with a resolution of 4 seconds; 0 if the cookie
    /// has none.
    first: u64,
}

impl Default for Found {
    fn default() -> Self {
        Self { server: None, flag: b'N', last: 0, first: 0 }
    }
}

/// Separates the server identifier from the application's own cookie value in `prefix` mode.
const PREFIX_DELIMITER: u8 = b'~';
/// Separates the server identifier from the last-seen and first-seen dates in a cookie value.
const DATE_DELIMITER: u8 = b'|';

#[cfg(test)]
mod tests;

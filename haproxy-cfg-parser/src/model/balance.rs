//! Server selection: balancing algorithms, hashing, persistence cookies and connection reuse
//! (manual 4.2).

use super::{Expr, Mode, Place, Proxy};
use crate::ByteString;
use std::borrow::Cow;

/// A `balance` line, which selects the load balancing algorithm (manual 4.2).
#[derive(Clone, Debug)]
pub struct Balance {
    /// Canonical name of the algorithm without its arguments, e.g. `roundrobin` or `hdr`.
    pub algorithm: &'static str,
    /// Arguments of the algorithm, e.g. `["Host", "use_domain_only"]` for `hdr(Host) use_domain_only`.
    pub args: Vec<ByteString>,
    /// Sample expression of `balance hash EXPR`.
    pub expr: Option<Expr>,
    /// Location of the `balance` line.
    pub place: Place,
}

impl Proxy {
    /// Returns the `balance` line, or one with the default algorithm of HAProxy 3.3 and later.
    pub fn effective_balance(&self) -> Cow<'_, Balance> {
        if let Some(balance) = &self.balance {
            return Cow::Borrowed(balance);
        }
        Cow::Owned(Balance {
            algorithm: if self.mode == Mode::LOG { "roundrobin" } else { "random" },
            args: Vec::new(),
            expr: None,
            place: self.place.clone(),
        })
    }
}

/// A `hash-type METHOD FUNCTION MODIFIER` line.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HashType {
    /// True for `consistent`, false for `map-based`.
    pub consistent: bool,
    /// Hash function, if given: `sdbm`, `djb2`, `wt6`, `crc32` or `none`. `hash-type ketama` is `consistent` with the
    /// function `ketama`.
    pub function: Option<&'static str>,
    /// Whether the `avalanche` modifier is set.
    pub avalanche: bool,
}

/// A proxy's `cookie NAME ...` line, which enables cookie-based persistence (manual 4.2).
#[derive(Clone, Debug)]
pub struct Cookie {
    /// Name of the persistence cookie.
    pub name: ByteString,
    /// Persistence method: `rewrite`, `insert` or `prefix`.
    pub mode: Option<CookieMode>,
    /// `indirect`: do not resend the cookie to clients that have a valid one.
    pub indirect: bool,
    /// `nocache`: mark responses with an inserted cookie as non-cacheable.
    pub nocache: bool,
    /// `postonly`: insert the cookie only in responses to POST requests.
    pub postonly: bool,
    /// `preserve`: leave the cookie untouched if the server sets it.
    pub preserve: bool,
    /// `httponly`: add the `HttpOnly` attribute.
    pub httponly: bool,
    /// `secure`: add the `Secure` attribute.
    pub secure: bool,
    /// Values of the `domain` options.
    pub domains: Vec<ByteString>,
    /// `maxidle`: idle time after which the cookie is ignored, in seconds.
    pub maxidle: Option<u64>,
    /// `maxlife`: age after which the cookie is ignored, in seconds.
    pub maxlife: Option<u64>,
    /// `dynamic`: derive cookie values from server addresses and `dynamic-cookie-key`.
    pub dynamic: bool,
    /// Extra cookie attributes from the `attr` options.
    pub attrs: Vec<ByteString>,
    /// Location of the `cookie` line.
    pub place: Place,
}

/// Method by which the server ID is stored in a persistence cookie.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CookieMode {
    /// `rewrite`: replace the value of the cookie that the server sets.
    Rewrite,
    /// `insert`: add a dedicated cookie to the response.
    Insert,
    /// `prefix`: prepend the server ID to an existing cookie.
    Prefix,
}

/// `http-reuse`: policy for sharing idle server connections between clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum HttpReuse {
    /// `never`: idle connections are not shared.
    Never,
    /// `safe` (the default): a client's first request gets a new server connection. Its later requests may
    /// reuse idle ones.
    #[default]
    Safe,
    /// `aggressive`: first requests may also use connections that have already been reused.
    Aggressive,
    /// `always`: any request may use any idle connection.
    Always,
}

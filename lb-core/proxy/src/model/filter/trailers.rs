//! Removes request trailers in which a client could repeat a header that a rule has tested, set or removed. Also
//! applies `http-hardening` profiles to trailers.

use crate::model::exchange::{Exchange, HeaderGuard};
use lb_wire::http::HeaderKey;
use lb_wire::http::hardening::{Screen, check_trailers, deletes_trailer};
use lb_wire::http::header::is_same_for_cgi;
use lb_wire::http::message::Framing;
use std::fmt;
use std::sync::Arc;

type NameTest = Arc<dyn Fn(&[u8]) -> bool + Send + Sync>;

/// The names of forbidden trailers.
#[derive(Clone, Default)]
pub(crate) struct TrailerFilter {
    /// The names that are forbidden in any spelling.
    keys: Vec<HeaderKey>,
    tests: Vec<NameTest>,
    /// The hardening checks of the message.
    screen: Option<Arc<Screen>>,
}

impl fmt::Debug for TrailerFilter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TrailerFilter").field("keys", &self.keys).field("tests", &self.tests.len()).finish()
    }
}

impl TrailerFilter {
    /// Creates a filter that only applies a profile.
    pub(crate) fn of_profile(screen: &Arc<Screen>) -> Self {
        Self { screen: Some(Arc::clone(screen)), ..Self::default() }
    }

    /// Returns whether the profile rejects a message with these trailers, which are HTTP/1 lines as received.
    pub(crate) fn rejects(&self, trailers: &[u8]) -> bool {
        self.screen.as_deref().is_some_and(|screen| check_trailers(screen, trailers).is_err())
    }

    /// Returns the `trailers` that are allowed. They are HTTP/1 lines with lower-case names and without folding.
    pub(crate) fn apply(&self, trailers: &[u8]) -> Vec<u8> {
        let is_allowed = |line: &&[u8]| {
            let name = line.split(|byte| *byte == b':').next().unwrap_or_default();
            !self.keys.iter().any(|key| is_same_for_cgi(name, key.name()))
                && !self.tests.iter().any(|is_forbidden| is_forbidden(name))
                && self.screen.as_deref().is_none_or(|screen| !deletes_trailer(screen, name))
        };
        trailers.split_inclusive(|byte| *byte == b'\n').filter(is_allowed).flatten().copied().collect()
    }
}

impl Exchange {
    /// Withholds from servers the request's trailers whose lower-case name `matches`.
    pub fn remove_request_trailers(&mut self, matches: impl Fn(&[u8]) -> bool + Send + Sync + 'static) {
        if self.request.framing != Framing::None {
            let chain = self.filters.get_or_insert_default();
            chain.trailer_filter.get_or_insert_default().tests.push(Arc::new(matches));
        }
    }

    /// Withholds from servers the request's trailer `key`, in any spelling.
    pub(crate) fn remove_request_trailer(&mut self, key: &HeaderKey) {
        if self.request.framing != Framing::None {
            let filter = self.filters.get_or_insert_default().trailer_filter.get_or_insert_default();
            if !filter.keys.contains(key) {
                filter.keys.push(key.clone());
            }
        }
    }

    /// Returns the part of the request's `trailers` that servers may receive.
    #[doc(hidden)]
    pub fn allowed_request_trailers(&self, trailers: &[u8]) -> Vec<u8> {
        if self.backend_extras().is_some_and(|extras| extras.drops_trailers) {
            return Vec::new();
        }
        self.trailer_filter().map_or_else(|| trailers.to_vec(), |filter| filter.apply(trailers))
    }

    /// Returns the filter for the request's trailers, or `None` if all are allowed.
    pub(crate) fn trailer_filter(&self) -> Option<TrailerFilter> {
        let mut filter = self.filters.as_ref().and_then(|chain| chain.trailer_filter.clone());
        let frontend = self.frontend.rules.header_names.clone();
        let backend = self.backend_header_names().cloned();
        if frontend.is_some() || backend.is_some() {
            let is_guarded = move |name: &[u8]| {
                HeaderGuard { frontend: frontend.as_deref(), backend: backend.as_deref() }.covers(name)
            };
            filter.get_or_insert_default().tests.push(Arc::new(is_guarded));
        }
        if let Some(screen) = &self.inspection.request_screen {
            filter.get_or_insert_default().screen = Some(Arc::clone(screen));
        }
        filter
    }
}

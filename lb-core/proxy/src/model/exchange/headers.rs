//! Protects the request headers that the configuration tests, sets or deletes.
//!
//! A client could forge or hide such a header in three ways: many applications read `X_User` as `X-User`, some merge
//! trailers with the headers, and a later proxy drops the headers that `Connection` lists.
//! [`Exchange::guard_headers`] and the trailer filter close them for the names in the file, and
//! [`Exchange::guard_computed_header`] for the names that scripts compute.
//!
//! An edit also removes the other spellings at once. That covers the spellings that rules still had to read, and the
//! frontend's services and subrequests.

use super::Exchange;
use crate::base::http::header_names::HeaderNames;
use crate::model::rule::Kind;
use lb_wire::http::header::{is_same_for_cgi, is_usual_name};
use lb_wire::http::{HeaderId, HeaderKey, Headers};
use std::sync::Arc;

/// The header names of a request's frontend and backend.
#[derive(Clone, Copy)]
pub(crate) struct HeaderGuard<'a> {
    pub(crate) frontend: Option<&'a HeaderNames>,
    pub(crate) backend: Option<&'a HeaderNames>,
}

impl HeaderGuard<'_> {
    /// Returns whether `name` is a spelling of a guarded header, other than an unusual one that a section mentions.
    pub(crate) fn covers(self, name: &[u8]) -> bool {
        let sections = || self.frontend.into_iter().chain(self.backend);
        sections().any(|names| names.guards(name)) && !sections().any(|names| names.mentions(name))
    }

    fn lengths(self) -> u64 {
        self.frontend.map_or(0, HeaderNames::lengths) | self.backend.map_or(0, HeaderNames::lengths)
    }
}

impl Exchange {
    /// Returns the header names of the selected backend.
    #[inline]
    pub(crate) fn backend_header_names(&self) -> Option<&Arc<HeaderNames>> {
        self.backend.as_ref()?.rules_for(&self.frontend).header_names.as_ref()
    }

    /// Drops the client's other spellings of the headers that the frontend or the selected backend guards, and removes
    /// those headers from the client's `Connection`.
    #[inline(never)]
    pub(crate) fn guard_headers(&mut self) {
        let Some(backend) = &self.backend else { return };
        let guard = HeaderGuard {
            frontend: self.frontend.rules.header_names.as_deref(),
            backend: backend.rules_for(&self.frontend).header_names.as_deref(),
        };
        let has_name_policy = self.has_name_policy();
        let headers = &mut self.request.headers;

        let is_other_spelling = |name: &[u8]| !is_usual_name(name) && guard.covers(name);
        if !has_name_policy && headers.has_other_name(guard.lengths(), is_other_spelling) {
            headers.remove_received(is_other_spelling);
        }
        if headers.first_of(HeaderId::Connection).is_some() {
            headers.remove_received_connection_options(|option| guard.covers(option));
        }
    }

    /// Protects the request header `key` like one that the configuration names. Code that computes a header's name calls
    /// this when it edits that header in the message of the rules of `kind`.
    pub fn guard_computed_header(&mut self, kind: Kind, key: &HeaderKey) {
        // The codecs check the head-only headers, and `Connection` must be able to list some of them.
        if kind.is_response() || key.id().is_head_only() || self.is_in_literal_section() {
            return;
        }
        let is_spelling = |name: &[u8]| is_same_for_cgi(name, key.name());
        if !self.has_name_policy() && is_usual_name(key.name()) {
            self.request.headers.remove_received(|name| is_spelling(name) && !is_usual_name(name));
        }
        self.request.headers.remove_received_connection_options(is_spelling);
        self.remove_request_trailer(key);
    }

    fn headers_mut(&mut self, kind: Kind) -> &mut Headers {
        if kind.is_response() { &mut self.response.headers } else { &mut self.request.headers }
    }

    /// Returns whether `option http-restrict-req-hdr-names` decides on unusual names, because a section that the
    /// request has entered has that line.
    #[inline]
    fn has_name_policy(&self) -> bool {
        self.frontend.rules.has_name_policy
            || self.backend.as_ref().is_some_and(|backend| backend.rules.has_name_policy)
    }

    /// Returns whether the section that the request has entered last has `option literal-rules`.
    #[inline]
    pub(crate) fn is_in_literal_section(&self) -> bool {
        self.backend.as_ref().map_or(self.frontend.rules.is_literal, |backend| backend.rules.is_literal)
    }

    /// Returns whether a rule of `kind` also removes other spellings.
    #[inline]
    pub(crate) fn removes_spellings(&self, kind: Kind) -> bool {
        !kind.is_response() && !self.has_name_policy() && !self.is_in_literal_section()
    }

    /// Replaces the header `key` in the message that the rules of `kind` edit.
    #[inline]
    pub fn set_header(&mut self, kind: Kind, key: &HeaderKey, value: &[u8]) {
        if self.removes_spellings(kind) {
            self.request.headers.remove_spellings(key);
            self.request.headers.append_computed(key, value);
        } else {
            self.headers_mut(kind).set(key, value);
        }
    }

    /// Removes the header `key` from the message that the rules of `kind` edit.
    #[inline]
    pub fn remove_header(&mut self, kind: Kind, key: &HeaderKey) {
        // A rule that deletes `X_User` is aimed at the forgery, and must leave `X-User`.
        if self.removes_spellings(kind) && is_usual_name(key.name()) {
            self.request.headers.remove_spellings(key);
        } else {
            self.headers_mut(kind).remove(key);
        }
    }

    /// Removes the headers whose lower-case name `matches` from the message that the rules of `kind` edit.
    pub fn remove_headers_if(&mut self, kind: Kind, mut matches: impl FnMut(&[u8]) -> bool) {
        let removes_spellings = self.removes_spellings(kind);
        self.headers_mut(kind).remove_if(|name, _| {
            matches(name) || (removes_spellings && !is_usual_name(name) && matches(&usual_spelling(name)))
        });
    }
}

/// Replaces all punctuation in a header name with hyphens.
fn usual_spelling(name: &[u8]) -> Vec<u8> {
    name.iter().map(|&byte| if byte.is_ascii_alphanumeric() { byte } else { b'-' }).collect()
}

//! Settings of a proxy's statistics page (HAProxy manual 4.2, `stats enable` and related keywords).

use crate::base::crypt::constant_time_eq;
use crate::model::acl::Condition;
use crate::model::auth;
use crate::model::exchange::{Cause, Exchange, Phase};
use crate::model::rule::{Reply, Ruleset, error_reply};
use haproxy_cfg_parser::ByteString;
use lb_wire::http::{Method, Request};
use std::sync::Arc;

/// Default for `stats uri`.
pub(crate) const DEFAULT_URI: &str = "/haproxy?stats";
/// Default authentication realm (`stats realm`).
pub(crate) const DEFAULT_REALM: &str = "HAProxy Statistics";

/// A proxy's compiled statistics page settings.
#[derive(Debug)]
pub struct Page {
    /// Request target prefix that selects the page (`stats uri`).
    pub uri: ByteString,
    /// Realm for HTTP basic authentication (`stats realm`).
    pub realm: ByteString,
    /// User names and passwords from `stats auth`. If empty, no authentication is required.
    pub(crate) users: Vec<(ByteString, ByteString)>,
    /// Access rules from `stats http-request`.
    pub(crate) rules: Ruleset,
    /// `stats admin` conditions. If any is true, the request may modify servers.
    pub(crate) admin: Vec<Condition>,
    /// Auto-refresh interval in seconds (`stats refresh`).
    pub refresh: Option<u64>,
    /// Names of the proxies to show (`stats scope`); empty means all.
    pub scope: Vec<String>,
    /// Whether to omit the version (`stats hide-version`).
    pub hide_version: bool,
    /// Node name to show (`stats show-node`). `Some(None)` means the name from the `global` section.
    pub node: Option<Option<String>>,
    /// Description to show (`stats show-desc`). `Some(None)` means the description from the `global` section.
    pub description: Option<Option<String>>,
    /// Whether to show extra details such as IDs and addresses (`stats show-legends`).
    pub legends: bool,
    /// Whether to show the counters of modules (`stats show-modules`).
    pub modules: bool,
}

impl Page {
    /// Placeholder logged as the server name.
    pub const NAME: &str = "<STATS>";

    /// Returns whether the request is for this page: a GET, HEAD or POST whose target starts with
    /// `stats uri`.
    pub(crate) fn is_requested(&self, request: &Request) -> bool {
        let (method, _) = request.method_for_rules();
        matches!(method, Method::Get | Method::Head | Method::Post)
            && self.target(request).starts_with(self.uri.as_bytes())
    }

    /// Returns the part of the request target that is compared with `stats uri`. That is the path and query
    /// if `stats uri` starts with `/`, and the whole target otherwise.
    pub fn target<'a>(&self, request: &'a Request) -> &'a [u8] {
        if self.uri.starts_with(b"/") { request.path_and_query() } else { request.target() }
    }

    /// Returns a 401 response if authentication is required and the request lacks valid
    /// credentials.
    pub fn challenge(&self, exchange: &Exchange) -> Option<Reply> {
        if self.users.is_empty() || self.authenticates(exchange) {
            return None;
        }

        exchange.count_tracked(&[(crate::base::table::Event::Error, 1)]);
        let message = error_reply(exchange, 401).as_ref().clone();
        let message =
            message.header("www-authenticate", [b"Basic realm=\"", self.realm.as_bytes(), b"\""].concat());
        Some(Reply { message: Arc::new(message), denied: false, cause: Cause::Local, phase: Phase::Request })
    }

    /// Returns whether the request has the credentials of a `stats auth` line.
    fn authenticates(&self, exchange: &Exchange) -> bool {
        let Some((user, password)) = auth::basic(exchange) else { return false };
        // Check every user, so that timing does not reveal a partial match.
        let mut is_valid = false;
        for (name, secret) in &self.users {
            is_valid |= name.as_bytes() == user && constant_time_eq(secret, &password);
        }
        is_valid
    }

    /// Returns whether this request may modify servers.
    pub fn is_admin(&self, exchange: &Exchange) -> bool {
        self.admin.iter().any(|condition| condition.holds(exchange))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_compared_whole() {
        assert!(constant_time_eq(b"abc", b"abc"));
        assert!(!constant_time_eq(b"abc", b"abd"));
        assert!(!constant_time_eq(b"abc", b"abcd"));
        assert!(constant_time_eq(b"", b""));
    }
}

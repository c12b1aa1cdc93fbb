//! The statistics page of a proxy, as its lines have it (manual 4.2 "stats enable" and its kin).

use crate::acl::Condition;
use crate::exchange::{Cause, Exchange, Phase};
use crate::http::{Method, Request};
use crate::rule::{Reply, Ruleset, error_reply};
use crate::sample;
use haproxy_cfg_parser::raw;
use std::sync::Arc;

/// Where the page is unless `stats uri` says otherwise.
pub const DEFAULT_URI: &str = "/haproxy?stats";
/// What is asked for the password unless `stats realm` says otherwise.
pub const DEFAULT_REALM: &str = "HAProxy Statistics";

/// The page of a proxy.
#[derive(Debug)]
pub struct Page {
    /// `stats uri`: what the target begins with.
    pub uri: String,
    /// `stats realm`.
    pub realm: String,
    /// `stats auth`: names and passwords; empty: everybody may see it.
    pub users: Vec<(String, String)>,
    /// `stats http-request`.
    pub rules: Ruleset,
    /// `stats admin`: servers can be changed when one of these holds.
    pub admin: Vec<Condition>,
    /// `stats refresh`, in seconds.
    pub refresh: Option<u64>,
    /// `stats scope`: names of proxies that are shown; empty: all.
    pub scope: Vec<String>,
    /// `stats hide-version`.
    pub hide_version: bool,
    /// `stats show-node`: its name; none inside: that of the process.
    pub node: Option<Option<String>>,
    /// `stats show-desc`: its text; none inside: that of the process.
    pub description: Option<Option<String>>,
    /// `stats show-legends`.
    pub legends: bool,
    /// `stats show-modules`.
    pub modules: bool,
}

impl Page {
    /// What logs name in a server's place.
    pub const NAME: &str = "<STATS>";

    /// The request is for the page: its target begins with `stats uri`, and its method is one that the page knows.
    pub fn is_asked(&self, request: &Request) -> bool {
        matches!(request.method, Method::Get | Method::Head | Method::Post)
            && self.target(request).starts_with(self.uri.as_bytes())
    }

    /// What `stats uri` is compared with: the path with its query, or all of the target for one that is no path.
    pub(crate) fn target<'a>(&self, request: &'a Request) -> &'a [u8] {
        if self.uri.starts_with('/') { request.path_and_query() } else { request.target() }
    }

    /// The demand for a password, where the request has none that is right.
    pub fn challenge(&self, exchange: &Exchange) -> Option<Reply> {
        if self.users.is_empty() {
            return None;
        }
        let given = sample::basic_credentials(exchange);
        let known = given.is_some_and(|(user, password)| {
            // All are looked at, so that the time does not tell how far a guess was right.
            self.users.iter().fold(false, |found, (name, secret)| {
                found | (*raw::bytes(name) == *user && same(&raw::bytes(secret), &password))
            })
        });
        if known {
            return None;
        }
        exchange.count_tracked(&[(crate::table::Event::Error, 1)]);
        let message = error_reply(exchange, 401).as_ref().clone();
        let message = message.header("www-authenticate", format!("Basic realm=\"{}\"", self.realm));
        let (cause, phase) = (Cause::Local, Phase::Request);
        Some(Reply { message: Arc::new(message), denied: false, cause, phase })
    }

    /// Servers may be changed by this request.
    pub fn is_admin(&self, exchange: &Exchange) -> bool {
        self.admin.iter().any(|condition| condition.holds(exchange))
    }
}

/// Compares secrets in a time that depends on their lengths only.
fn same(one: &[u8], other: &[u8]) -> bool {
    one.len() == other.len() && one.iter().zip(other).fold(0, |differ, (a, b)| differ | (a ^ b)) == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_compared_whole() {
        assert!(same(b"abc", b"abc") && !same(b"abc", b"abd") && !same(b"abc", b"abcd") && same(b"", b""));
    }
}

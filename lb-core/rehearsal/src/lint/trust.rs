//! Checks for misplaced trust: in headers that clients can set, and in a cache that users share.
//!
//! For example, if a rule sets `X-User` only after a login, an anonymous client can send that header itself. Each check
//! varies a request that reaches the rule (`base`) or matches it (`witness`), and returns `None` to stop early.

use super::{Cause, Linter, Trial, checks};
use crate::derive::edit::{Edit, Field, Value, edited};
use crate::listener::bound_ip;
use crate::request::{Experiment, Request, Response, Url, header_value};
use haproxy_cfg_parser::model::ActionArg;
use lb_proxy::model::auth::credentials::suggests_credential;
use lb_proxy::serve::trace::RuleLine;
use std::net::IpAddr;
use std::rc::Rc;

/// Substrings of the names of headers in which a proxy passes a client's verified identity to the server.
#[rustfmt::skip]
const IDENTITY_HEADER_PARTS: &[&str] = &[
    "admin", "auth-request", "authenticated", "cert", "client-ip", "connecting-ip", "email", "group", "internal", "real-ip",
    "role", "ssl-client", "-user", "verified",
];
const FORGED: &str = "forged";
const FORGED_ADDRESSES: [&str; 2] = ["198.51.100.77", "203.0.113.77"];

fn is_address_header(header: &str) -> bool {
    let name = header.to_ascii_lowercase();
    name == "x-forwarded-for" || name.ends_with("-ip")
}

fn is_identity_header(header: &str) -> bool {
    let name = header.to_ascii_lowercase().replace('_', "-");
    IDENTITY_HEADER_PARTS.iter().any(|part| name.contains(part))
        && !["agent", "key", "pass", "secret", "token"].iter().any(|part| name.contains(part))
}

impl<'a> Linter<'a> {
    /// Lists variations of `request` with a forged address or identity header. The forged values come from `edits`,
    /// which are changes to a request that the rules' patterns suggest.
    pub(super) fn forgeries(&self, request: &Request, edits: &[Vec<Edit>]) -> Vec<Request> {
        // A request has an explicit source only to match an address in an ACL. Such a client may be a trusted proxy,
        // so only `ban_evasions` forges its headers.
        if request.source.is_some() {
            return Vec::new();
        }

        let mut claims = Vec::new();
        for (field, value) in edits.iter().flatten() {
            let (Value::Whole(text) | Value::Prefix(text) | Value::Suffix(text)) = value else { continue };
            let names = match field {
                Field::Source => &self.source_headers[..],
                Field::Header(name)
                    if is_identity_header(name)
                        || name.eq_ignore_ascii_case("x-forwarded-for")
                        || text.parse::<IpAddr>().is_ok() =>
                {
                    std::slice::from_ref(name)
                }
                _ => continue,
            };
            let unsent = names
                .iter()
                .filter(|name| request.headers.iter().all(|line| header_value(line, name).is_none()));
            claims.extend(unsent.filter_map(|name| edited(request, &[(Field::header(name), value.clone())])));
        }
        claims
    }

    /// Lists variations of a request from a banned address, each with a header from which `set-src` takes another.
    pub(super) fn ban_evasions(&mut self, line: &RuleLine<'a>, banned: &Request) -> Vec<Request> {
        let Some(source) = banned.source else { return Vec::new() };
        // Only a trusted proxy may know the secret.
        if self.source_headers.is_empty() || banned.headers.iter().any(|header| suggests_credential(header)) {
            return Vec::new();
        }
        let stranger = Request { source: None, ..banned.clone() };
        if self.run(stranger.clone()).is_none_or(|trial| trial.has_matched(line.place)) {
            return Vec::new();
        }

        let mut evasions = Vec::new();
        for name in self.source_headers.clone() {
            let claiming = |request: &Request, address: &str| {
                edited(request, &[(Field::header(&name), Value::Whole(address.into()))])
            };
            // The banned address may be that of a trusted proxy, so the header must also work for any other client.
            let Some(claim) = claiming(&stranger, &source.to_string()) else { continue };
            if self.run(claim).is_some_and(|trial| trial.has_matched(line.place)) {
                evasions.extend(FORGED_ADDRESSES.into_iter().filter_map(|address| claiming(banned, address)));
            }
        }
        evasions
    }

    /// Checks that a client cannot pass its own value to the server in the identity header that `line` sets.
    pub(super) fn check_identity(&mut self, line: &'a RuleLine<'a>, base: &Trial) -> Option<()> {
        if line.keyword != "http-request" || !matches!(line.subject, "add-header" | "set-header") {
            return None;
        }
        let Some(ActionArg::Str(name)) = line.args.first() else {
            return None;
        };
        let name = name.display();
        if !is_identity_header(name) || base.request.source.is_some() {
            return None;
        }

        let mut request = base.request.clone();
        request.headers.push(format!("{name}: {FORGED}"));
        let trial = self.run(request)?;
        if trial.result.last().trace.forwarded.iter().any(|line| header_value(line, name) == Some(FORGED)) {
            self.report(checks::FORGED_IDENTITY, line.place, &[&trial]);
        }
        Some(())
    }

    /// Returns whether the request has a secret or goes to a loopback listener.
    fn may_be_from_trusted_proxy(&self, request: &Request) -> bool {
        let listener = Url::parse(&request.url).and_then(|url| self.subject.listener(request, &url));
        request.headers.iter().any(|line| suggests_credential(line))
            || listener.ok().and_then(bound_ip).is_some_and(|ip| ip.is_loopback())
    }

    /// Checks that a client cannot choose the address under which a rate limit counts it.
    pub(super) fn check_tracking(&mut self, line: &'a RuleLine<'a>, base: &Trial) -> Option<()> {
        if !line.subject.starts_with("track-sc") || base.request.source.is_some() {
            return None;
        }

        let mut names = self.source_headers.clone();
        names.push("x-forwarded-for".into());
        if let Some((Field::Header(name), ..)) = self.rule_index.source_field(line.expressions.first()?)
            && is_address_header(&name)
        {
            names.push(name);
        }

        for name in names {
            let [first, second] = FORGED_ADDRESSES.map(|address| {
                self.run(edited(&base.request, &[(Field::header(&name), Value::Whole(address.into()))])?)
            });
            let proof = [&first?, &second?];
            if proof[0].tracked_key(line.place) != proof[1].tracked_key(line.place)
                && proof.iter().all(|trial| trial.result.is_admitted())
            {
                if self.may_be_from_trusted_proxy(&base.request) {
                    self.unexamined.insert(line.place);
                } else {
                    let cause = Cause::Header(name.to_lowercase());
                    self.report_with_cause(checks::TRUSTED_HEADER, line.place, cause, &proof);
                }
            }
        }
        Some(())
    }

    /// Checks what a second client receives after `witness` has filled the cache.
    pub(super) fn check_cache(&mut self, line: &'a RuleLine<'a>, witness: &Trial) -> Option<()> {
        if !matches!(line.subject, "cache-use" | "cache-store") {
            return None;
        }
        let mut rules = witness
            .result
            .matches()
            .filter_map(|step| self.rule_index.lines.get(*self.rules.get(&step.place)?));
        let store_place = rules.find(|rule| rule.subject == "cache-store")?.place;
        let request = &witness.request;

        // A header is a credential if the request is refused without it, and admitted with another value.
        for index in (0..request.headers.len()).filter(|index| suggests_credential(&request.headers[*index]))
        {
            let mut anonymous = request.clone();
            let mut other = request.clone();
            anonymous.headers.remove(index);
            // Any different value represents a second user.
            other.headers[index].push('2');
            if !self.run(anonymous)?.result.is_admitted()
                && let Some([first, second]) = self.run_through_cache(request, &other)
            {
                self.report(checks::CACHED_LOGIN, store_place, &[&first, &second]);
            }
        }
        Some(())
    }

    /// Runs two requests, and returns them if the second gets the cached response to the first.
    fn run_through_cache(&mut self, first: &Request, second: &Request) -> Option<[Rc<Trial>; 2]> {
        let mut run = |request: &Request, response| {
            let request =
                edited(request, &[(Field::Parameter("lint".into()), Value::Whole("login".into()))])?;
            self.run(Request { response, experiment: Some(Experiment::Cached), ..request })
        };

        let headers = [
            &first.response.headers[..],
            &["Cache-Control: max-age=60".into(), "Content-Type: text/html".into()],
        ]
        .concat();
        let first = run(first, Response { headers, body: "personal".into(), ..first.response.clone() })?;
        let second = run(second, Response::default())?;
        (first.result.last().trace.server.is_some() && second.result.response_body == "personal")
            .then_some([first, second])
    }
}

//! Tries to get a refused request around the rule that refuses it.
//!
//! Such a rule is a *guard*, and a request that matches it is a *witness*. The witness first runs with all guards
//! disabled, which shows the servers that the rule protects. It is then varied, as by adding a header. A
//! variation that reaches the same servers is a bypass.
//!
//! The checks report through the linter, and return `None` only to stop early.

use super::checks::{self, Check};
use super::{Cause, Linter, Trial};
use crate::derive::edit::{Edit, Field, edited};
use crate::explanation::Explanation;
use crate::listener::expects_proxy_header;
use crate::request::{Experiment, Request, Url, Variant, Version, header_value};
use haproxy_cfg_parser::model::{Expr, Mode, StickTable};
use lb_proxy::serve::trace::RuleLine;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

/// Returns whether the request of `result` has reached the same servers, or received the same local reply, as the
/// request of `protected`, which ran with the guards disabled.
fn reaches_protected_target(result: &Explanation, protected: &Explanation) -> bool {
    let actual = result.last();
    let expected = protected.last();
    let addresses = |hop: &Explanation| {
        BTreeSet::from_iter(
            hop.servers.iter().filter_map(|server| Some(server.split_once(' ')?.1.to_owned())),
        )
    };
    let is_same_reply = actual.servers.is_empty()
        && (&actual.trace.service, &actual.response_body)
            == (&expected.trace.service, &expected.response_body);

    // Backends that share their servers can select different sites by rewriting the Host header. If the protected
    // request's host was rewritten, the other request must therefore be forwarded with the same host.
    let host =
        |head: &[String]| head.iter().find_map(|line| header_value(line, "host")).map(str::to_lowercase);
    let is_same_site = host(&expected.trace.forwarded) == host(&protected.trace.request)
        || host(&actual.trace.forwarded) == host(&expected.trace.forwarded);
    result.is_admitted()
        && is_same_site
        && (!addresses(actual).is_disjoint(&addresses(expected))
            || expected.servers.is_empty() && is_same_reply)
}

/// Returns what lets `bypass` get around `line`: a forged header, or else that the section tests requests as they come.
fn bypass_cause(check: &Check, line: &RuleLine<'_>, bypass: &Request) -> Cause {
    // An edit appends its header.
    match bypass.headers.last().and_then(|header| header.split_once(':')) {
        Some((name, _)) if check.name == checks::TRUSTED_HEADER.name => Cause::Header(name.to_lowercase()),
        _ => Cause::Line(line.proxy.place.clone()),
    }
}

/// Returns whether an assumed counter in `table` is likely to decay or expire before the request reads it.
fn is_short_lived(table: &StickTable) -> bool {
    let mut times = table.store.iter().map(|stored| stored.period).chain(table.expire);
    times.any(|time| !time.is_zero() && time < Duration::from_secs(1))
}

impl<'a> Linter<'a> {
    fn has_short_lived_table(&self) -> bool {
        let config = &self.subject.config;
        let own = config.proxies.iter().filter_map(|proxy| proxy.stick_table.as_deref());
        let shared = config.peers.iter().flat_map(|peers| &peers.stick_tables);
        own.chain(shared).any(is_short_lived)
    }

    /// Returns whether the condition or the action of a rule has an expression that satisfies `test`.
    pub(super) fn reads(&self, line: &RuleLine<'a>, test: impl Fn(&Expr) -> bool) -> bool {
        let terms = line.condition.iter().flat_map(|condition| condition.any_of.iter().flatten());
        line.expressions.iter().any(|expr| test(expr))
            || terms.flat_map(|term| self.rule_index.tests(line, term)).any(|acl| test(&acl.expr))
    }

    /// Reports the bypasses of the guard `line`. `edits` may change whether it, or an `allow` rule before it, matches.
    pub(super) fn check_guard(
        &mut self,
        line: &'a RuleLine<'a>,
        witness: &Rc<Trial>,
        edits: &[Vec<Edit>],
    ) -> Option<()> {
        if !witness.request.assume.is_empty() && self.has_short_lived_table() {
            self.unexamined.insert(line.place);
            return None;
        }

        let mut request = witness.request.clone();
        if line.subject == "forward-auth" {
            request.assume.insert(line.subject.into(), "401".into());
        }
        let refused = self.run(request.clone()).filter(|trial| !trial.result.is_admitted())?;
        let url = Url::parse(&request.url).ok().filter(Url::is_http)?;
        let protected = self.run(Request { experiment: Some(Experiment::Unguarded), ..request.clone() })?;
        // A backend without servers that refuses every request has no target of its own to protect. Reaching any server
        // then counts as a bypass.
        let is_refusing_backend = !line.proxy.kind.is_frontend()
            && line.condition.is_none()
            && line.subject != "return"
            && line.proxy.servers.is_empty();
        if !protected.result.is_admitted() && !is_refusing_backend {
            return None;
        }
        let is_bypass = |trial: &Rc<Trial>| {
            if is_refusing_backend {
                trial.result.last().trace.server.is_some()
            } else {
                reaches_protected_target(&trial.result, &protected.result)
            }
        };

        let mut attempts = self.bypass_attempts(line, &refused, &url, edits);
        attempts.push((checks::TRUSTED_HEADER, self.ban_evasions(line, &refused.request)));
        for (check, requests) in attempts {
            for request in requests {
                let Some(trial) = self.run(request) else { continue };
                if is_bypass(&trial) {
                    let cause = bypass_cause(check, line, &trial.request);
                    self.report_with_cause(check, line.place, cause, &[&refused, &trial]);
                    break;
                }
            }
        }
        Some(())
    }

    /// Lists, for each kind of bypass, the variations of the `refused` request that may achieve it.
    fn bypass_attempts(
        &self,
        line: &RuleLine<'a>,
        refused: &Trial,
        url: &Url,
        edits: &[Vec<Edit>],
    ) -> Vec<(&'static Check, Vec<Request>)> {
        let request = &refused.request;
        let mut attempts = Vec::new();
        let reads_target = self.reads(line, |expr| Field::from_fetch(&expr.fetch) == Some(Field::Target));
        if reads_target && !url.target.contains('?') {
            let url = Url { target: format!("{}?x", url.target), ..url.clone() }.to_string();
            attempts.push((checks::QUERY_BYPASS, vec![Request { url, ..request.clone() }]));
        }
        if refused.result.certificate.is_some() && request.sni.is_none() {
            attempts
                .push((checks::SNI_BYPASS, vec![Request { sni: Some(String::new()), ..request.clone() }]));
        }
        let reads_http_version = self.reads(line, |expr| {
            ["ver", "http_major", "alpn", "proto_http"].iter().any(|end| expr.fetch.name.ends_with(end))
        });
        if !reads_http_version {
            let versions = refused.result.variants.iter().filter(|variant| **variant != Variant::Late);
            attempts
                .push((checks::PROTOCOL_BYPASS, versions.map(|variant| variant.apply(request)).collect()));
        }
        attempts.push((checks::TRUSTED_HEADER, self.forgeries(request, edits)));
        attempts
    }

    /// Checks that a rule that routes by the URL also matches for browsers, which use HTTP/2 over TLS.
    pub(super) fn check_routing(&mut self, line: &'a RuleLine<'a>, witness: &Rc<Trial>) -> Option<()> {
        if witness.result.offers_http2 && self.reads(line, |expr| expr.fetch.name == "url") {
            let other = self.run(Variant::Over(Version::Http2).apply(&witness.request))?;
            if !other.has_matched(line.place) && other.result.destination() != witness.result.destination() {
                self.report_for_section(checks::PROTOCOL_BYPASS, line, &[witness, &other]);
            }
        }
        Some(())
    }

    /// Checks that the destination of `witness` does not depend on when its data arrives.
    pub(super) fn check_late_data(&mut self, line: &'a RuleLine<'a>, witness: &Rc<Trial>) -> Option<()> {
        let is_tcp = line.proxy.mode == Mode::Tcp;
        let is_data = |field| {
            is_tcp && !matches!(field, Field::Source | Field::Destination | Field::Assumed(_))
                || matches!(
                    field,
                    Field::Body | Field::BodyParameter(_) | Field::BodyLength | Field::BufferedLength
                )
        };
        let reads_data = self.reads(line, |expr| {
            expr.fetch.name.contains("ssl_") && expr.fetch.name.starts_with("req")
                || self.rule_index.source_field(expr).is_some_and(|(field, _)| is_data(field))
        });

        if !reads_data || !witness.result.variants.contains(&Variant::Late) {
            return None;
        }
        let late = self.run(Variant::Late.apply(&witness.request))?;
        let outcome = |trial: &Trial| (trial.result.destination(), trial.result.last().servers.clone());
        let is_cause = !late.has_matched(line.place) || line.keyword.starts_with("use");
        if is_cause && outcome(&late) != outcome(witness) {
            let check = if is_tcp { checks::LATE_PAYLOAD } else { checks::LATE_BODY };
            self.report_for_section(check, line, &[witness, &late]);
        }
        Some(())
    }

    /// Reports a TCP rule that tests the payload, but that none of `attempts` has matched because no
    /// `tcp-request content` rule waits for the data.
    pub(super) fn check_unread_payload(
        &mut self,
        line: &'a RuleLine<'a>,
        attempts: &[Rc<Trial>],
    ) -> Option<()> {
        let is_payload = |expr: &Expr| {
            ["req.ssl_", "req_ssl_", "req.payload", "payload"]
                .iter()
                .any(|start| expr.fetch.name.starts_with(start))
        };
        if line.proxy.mode != Mode::Tcp || !self.reads(line, is_payload) {
            return None;
        }

        let is_unread = |trial: &&Rc<Trial>| {
            let has_data = trial.request.body.is_some() || trial.request.url.starts_with("tls:");
            let mut proxies =
                self.subject.frontend(&trial.result.trace.frontend).into_iter().chain([line.proxy]);
            has_data
                && trial.result.certificate.is_none()
                && proxies.all(|proxy| proxy.tcp_request_content.is_empty())
        };
        let late = self.run(Variant::Late.apply(&attempts.iter().find(is_unread)?.request))?;
        self.report_for_section(checks::LATE_PAYLOAD, line, &[&late]);
        Some(())
    }

    /// Reports a connection rule that bans or tracks `src` on a listener with `accept-proxy`. Such a rule runs before
    /// the PROXY header is read, so it sees the address of the sending proxy instead of the client's.
    pub(super) fn check_proxy_source(
        &mut self,
        line: &'a RuleLine<'a>,
        base: &Rc<Trial>,
        edits: &[Vec<Edit>],
    ) -> Option<()> {
        if line.keyword != "tcp-request connection" || !self.reads(line, |expr| expr.fetch.name == "src") {
            return None;
        }
        let is_proxied = self
            .subject
            .listeners()
            .any(|bind| expects_proxy_header(bind) && base.result.bind == Some(bind.place.to_string()));
        if !is_proxied {
            return None;
        }
        if line.subject.starts_with("track-sc") && base.has_matched(line.place) {
            self.report_for_section(checks::PROXY_SOURCE, line, &[base]);
        }

        // Report an address that is rejected when it connects directly, but admitted through a proxy. A rule that only
        // restricts the senders to trusted proxies is correct, and is not reported.
        let requests = edits.iter().filter_map(|edits| edited(&base.request, edits));
        for request in requests
            .filter(|request| request.source.is_some() && matches!(line.subject, "reject" | "silent-drop"))
        {
            let direct = self.run(Request { via: request.source, ..request.clone() })?;
            let proxied = self.run(request)?;
            if direct.has_matched(line.place) && !proxied.result.is_rejected() {
                self.report_for_section(checks::PROXY_SOURCE, line, &[&direct, &proxied]);
            }
        }
        Some(())
    }
}

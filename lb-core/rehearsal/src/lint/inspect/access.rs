//! Finds access rules that admit everyone or nobody, and administration without a login.

use super::Inspector;
use crate::derive::edit::Field;
use crate::lint::checks;
use crate::stand_in::is_guard;
use haproxy_cfg_parser::model::{Address, Bind, Host, Level, Proxy};
use haproxy_cfg_parser::setting;

/// The verification errors of a certificate that anyone can make, by OpenSSL's number and name.
const FORGERY_ERRORS: &[(&str, &str)] = &[
    ("2", "X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT"),
    ("7", "X509_V_ERR_CERT_SIGNATURE_FAILURE"),
    ("18", "X509_V_ERR_DEPTH_ZERO_SELF_SIGNED_CERT"),
    ("19", "X509_V_ERR_SELF_SIGNED_CERT_IN_CHAIN"),
    ("20", "X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT_LOCALLY"),
    ("21", "X509_V_ERR_UNABLE_TO_VERIFY_LEAF_SIGNATURE"),
];
/// The fetches with which a rule or a server can recognise a forged certificate.
const VERIFYING_FETCHES: &[&str] = &["ssl_c_verify", "ssl_c_sha1", "ssl_c_der", "ssl_c_chain_der"];

impl Inspector<'_> {
    pub(super) fn check_access(&self) {
        for proxy in &self.proxies {
            self.check_statistics(proxy);
            for bind in &proxy.binds {
                self.check_ignored_errors(proxy, bind);
            }
        }
        self.check_sockets();
        self.check_last_rules();
        self.check_optional_certificates();
    }

    /// Reports a ruleset whose last rule is a conditional `allow` or `accept`. That rule has no effect, because the
    /// clients that it does not match are admitted by default.
    fn check_last_rules(&self) {
        for usages in self.usages.chunk_by(|one, next| one.rule == next.rule) {
            let Some(index) = usages[0].rule else { continue };
            let line = &self.lines[index];
            let is_last = self
                .lines
                .get(index + 1)
                .is_none_or(|next| next.keyword != line.keyword || next.proxy.place != line.proxy.place);
            let only_admits = match (line.keyword, line.subject) {
                ("http-request", "allow") => true,
                // An `accept` that tests the payload is useful even as the last rule, because it waits for that data.
                (_, "accept") => {
                    usages.iter().all(|usage| Field::from_fetch(&usage.expr.fetch) == Some(Field::Source))
                }
                _ => false,
            };
            if is_last && only_admits {
                self.report(
                    checks::NO_EFFECT,
                    line.place,
                    "No rule follows that refuses the other clients, so they pass too.",
                );
            }
        }
    }

    /// Reports `ssl_c_verify` with `verify optional`, unless another fetch may test whether there is a certificate.
    fn check_optional_certificates(&self) {
        let usages =
            Vec::from_iter(self.usages.iter().filter(|usage| is_about_certificate(usage.expr.fetch.name)));
        if usages.iter().any(|usage| usage.expr.fetch.name != "ssl_c_verify") {
            return;
        }
        for usage in usages {
            if self
                .layout
                .all_binds(usage.proxy, |bind| bind.options.get(setting::VERIFY) == Some("optional"))
            {
                self.report(
                    checks::UNAVAILABLE_SAMPLE,
                    usage.place,
                    "'ssl_c_verify' is also 0 without a certificate. Test 'ssl_c_used' too.",
                );
            }
        }
    }

    /// Reports a listener that admits self-made client certificates, if they are trusted without a further test.
    fn check_ignored_errors(&self, proxy: &Proxy, bind: &Bind) {
        let verify = bind.options.get(setting::VERIFY);
        if !matches!(verify, Some("optional" | "required")) || self.has_scripts() {
            return;
        }

        for pair in self.layout.words(&bind.place).windows(2) {
            let error_fetch = match pair[0].as_str() {
                "crt-ignore-err" if admits_forgeries(&pair[1]) => "ssl_c_err",
                "ca-ignore-err" if admits_forgeries(&pair[1]) => "ssl_c_ca_err",
                _ => continue,
            };
            let in_rules = self
                .usages
                .iter()
                .filter(|usage| usage.rule.is_some() && self.layout.share_traffic(proxy, usage.proxy));
            let fetches = Vec::from_iter(in_rules.map(|usage| usage.expr.fetch.name));

            let is_trusted = verify == Some("required") || fetches.iter().copied().any(is_about_certificate);
            let is_read = |name: &'static str| fetches.contains(&name) || self.may_be_in_hidden_rule(name);
            let is_verified = is_read(error_fetch) || VERIFYING_FETCHES.iter().copied().any(is_read);
            if is_trusted && !is_verified && !self.sends_verification_result(proxy) {
                let reason = format!(
                    "With this '{}', a certificate that the client has made itself passes 'verify'. \
                     Test '{{ ssl_c_verify 0 }}'.",
                    pair[0]
                );
                self.report(checks::NO_EFFECT, &bind.place, reason);
            }
        }
    }

    /// Returns whether `fetch` occurs where `usages` omits it: in a `defaults` section, or in a conditional line.
    fn may_be_in_hidden_rule(&self, fetch: &str) -> bool {
        self.subject.source_lines.iter().any(|line| {
            let is_hidden = line.is_conditional || self.layout.is_in_defaults_section(&line.place);
            is_hidden && line.text.contains(fetch) && !line.text.contains("log-format")
        })
    }

    /// Returns whether a server of `frontend` may receive the result of the verification in a PROXY header.
    fn sends_verification_result(&self, frontend: &Proxy) -> bool {
        let mut servers = self.layout.backends(frontend).iter().flat_map(|backend| &backend.servers);
        let has_tls_fields =
            |text: &str| text.contains("send-proxy-v2-ssl") || text.contains("proxy-v2-options");
        servers.any(|server| server.proxy_version().is_some())
            && self.subject.source_lines.iter().any(|line| has_tls_fields(&line.text))
    }

    /// Reports a statistics page that hides the proxy's servers, or that grants `stats admin` to everyone.
    fn check_statistics(&self, proxy: &Proxy) {
        let Some(page) = &proxy.stats else { return };
        let has_routes = !proxy.servers.is_empty()
            || !proxy.use_backend.is_empty()
            || self.layout.line(proxy, "default_backend").is_some();
        if has_routes
            && page.uri.as_ref().is_some_and(|uri| uri == "/")
            && let Some(line) = self.layout.line(proxy, "stats uri")
        {
            self.report(
                checks::NO_SERVER,
                &line.place,
                "'stats uri' is a prefix, so the page takes every request.",
            );
        }

        let Some(grant) =
            page.admin.iter().find(|condition| !condition.unless && condition.text.trim() == "TRUE")
        else {
            return;
        };
        if page.auth.is_empty()
            && page.http_request.is_empty()
            && admits_everyone(proxy)
            && self.layout.all_frontends(proxy, admits_everyone)
        {
            self.report(
                checks::OPEN_ADMIN,
                &grant.place,
                "The statistics page has no login and no access rule.",
            );
        }
    }

    /// Reports an administrative `stats socket` that listens on all addresses without protection.
    fn check_sockets(&self) {
        let global = &self.subject.config.global;
        let is_public = |address: &Address| match address {
            Address::Inet { host: Host::Ip(ip), .. } => ip.is_unspecified(),
            Address::Inet { host, .. } => !matches!(host, Host::Name(_)),
            _ => false,
        };
        for bind in global.stats_sockets.iter().map(|socket| &socket.bind) {
            let is_admin = bind.options.level == Some(Level::Admin);
            let is_restricted = bind.options.ssl || bind.options.interface.is_some();
            if is_admin && !is_restricted && bind.addresses.iter().any(|(address, _)| is_public(address)) {
                self.report(
                    checks::OPEN_ADMIN,
                    &bind.place,
                    "The runtime API has no login, and listens on every address.",
                );
            }
        }
    }
}

fn is_about_certificate(fetch: &str) -> bool {
    fetch.starts_with("ssl_c_") || fetch == "ssl_fc_has_crt"
}

/// Returns whether the value of `crt-ignore-err` or `ca-ignore-err` admits a certificate that anyone can make.
fn admits_forgeries(errors: &str) -> bool {
    let is_forgery =
        |error: &str| FORGERY_ERRORS.iter().any(|&(number, name)| error == number || error == name);
    errors == "all" || errors.split(',').any(is_forgery)
}

fn admits_everyone(proxy: &Proxy) -> bool {
    let rulesets = [
        &proxy.tcp_request_connection,
        &proxy.tcp_request_session,
        &proxy.tcp_request_content,
        &proxy.http_request,
    ];
    let has_guard = rulesets
        .into_iter()
        .flatten()
        .any(|rule| rule.action.name == "lua" || is_guard(rule.action.name, &rule.action.args));
    let is_open = proxy.binds.iter().all(|bind| {
        bind.options.get(setting::VERIFY) != Some("required")
            && bind.addresses.iter().any(|(address, _)| matches!(address, Address::Inet { .. }))
    });
    !has_guard && is_open && proxy.use_backend.is_empty()
}

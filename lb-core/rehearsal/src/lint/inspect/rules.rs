//! Finds rules that never run or whose work is undone, and routes that lead nowhere.
//!
//! In a `RuleLine`, `keyword` is the ruleset, such as `http-request`, and `subject` is the action, such as `deny`.

use super::Inspector;
use crate::derive::edit::{Field, first_argument};
use crate::lint::checks;
use crate::lint::layout::{Phase, is_tcp};
use haproxy_cfg_parser::model::{ActionArg, Bind, FormatPart, Mode, Proxy, Rule, UseBackend};
use haproxy_cfg_parser::setting;
use lb_proxy::serve::trace::RuleLine;
use std::collections::{HashMap, HashSet};

/// Returns the lower-case name of the header that a rule changes.
pub(super) fn header_name(line: &RuleLine<'_>) -> Option<String> {
    match (line.subject, line.args.first()?) {
        (
            "add-header" | "set-header" | "del-header" | "replace-header" | "replace-value",
            ActionArg::Str(name),
        ) => Some(name.display().to_lowercase()),
        _ => None,
    }
}

fn has_action(rules: &[Rule], name: &str) -> bool {
    rules.iter().any(|rule| rule.action.name == name)
}

/// Returns whether `proxy` answers every request with a reply that skips the `http-response` rules.
fn always_replies(proxy: &Proxy) -> bool {
    let replies =
        |rule: &Rule| rule.condition.is_none() && matches!(rule.action.name, "return" | "redirect" | "deny");
    let may_skip_reply =
        ["allow", "use-service", "cache-use"].iter().any(|name| has_action(&proxy.http_request, name));
    !may_skip_reply && proxy.stats.is_none() && proxy.http_request.iter().chain(&proxy.redirects).any(replies)
}

fn has_service(proxy: &Proxy) -> bool {
    proxy.stats.is_some() || has_action(&proxy.http_request, "use-service")
}

impl Inspector<'_> {
    pub(super) fn check_rules(&self) {
        for lines in self
            .lines
            .chunk_by(|one, next| one.proxy.place == next.proxy.place && one.keyword == next.keyword)
        {
            self.check_overwritten_headers(lines);
            if let Some(reason) = self.unused_ruleset_reason(&lines[0]) {
                for line in lines.iter().filter(|line| !self.layout.is_in_defaults_section(line.place)) {
                    self.report(checks::NO_EFFECT, line.place, reason);
                }
            }
        }

        for proxy in &self.proxies {
            self.check_destination(proxy);
            for rule in &proxy.use_backend {
                self.check_mapped_backends(rule);
            }
        }
        self.check_cache_rules();
        self.check_sni_routing();
    }

    /// Returns the reason why the ruleset of `line` never runs.
    fn unused_ruleset_reason(&self, line: &RuleLine<'_>) -> Option<&'static str> {
        let proxy = line.proxy;
        // A `redirect` line has an empty keyword.
        let is_http_rule = line.keyword.is_empty() || line.keyword.starts_with("http-");
        if is_http_rule && is_tcp(proxy) && self.layout.backends(proxy).iter().all(|backend| is_tcp(backend))
        {
            return Some("HTTP rules need 'mode http'.");
        }
        // A frontend that leads nowhere has its own finding.
        if line.keyword != "http-response" || has_service(proxy) || self.leads_nowhere(proxy) {
            return None;
        }

        let lacks_servers = proxy.kind.is_frontend()
            && self.layout.backends(proxy).iter().all(|backend| always_replies(backend));
        (lacks_servers || always_replies(proxy)).then_some(
            "No server ever responds here, and lb's own replies run only the 'http-after-response' rules.",
        )
    }

    /// Reports the headers that a later rule of the same ruleset replaces before anything can read them.
    fn check_overwritten_headers(&self, lines: &[RuleLine<'_>]) {
        // The last rule that wrote each header. A rule that might read headers clears this map.
        let mut unread_writes: HashMap<String, &RuleLine<'_>> = HashMap::new();
        for line in lines {
            let Some(name) = header_name(line) else {
                unread_writes.clear();
                continue;
            };
            if line.condition.is_some() || line.expressions.iter().any(|expr| expr.fetch.name != "src") {
                unread_writes.clear();
            }

            if matches!(line.subject, "set-header" | "del-header")
                && let Some(earlier) = unread_writes.remove(&name)
                && !self.layout.is_in_defaults_section(earlier.place)
            {
                self.report(
                    checks::NO_EFFECT,
                    earlier.place,
                    format!("{} always overwrites this header.", line.place),
                );
            }
            if line.subject != "del-header" {
                unread_writes.insert(name, line);
            }
        }
    }

    fn may_respond_itself(&self, proxy: &Proxy) -> bool {
        let may_respond = |rule: &Rule| {
            !["set-", "add-", "del-", "replace-", "track-"]
                .iter()
                .any(|start| rule.action.name.starts_with(start))
        };
        let mut rules = proxy
            .http_request
            .iter()
            .chain(&proxy.redirects)
            .chain(&proxy.tcp_request_content)
            .chain(&proxy.tcp_request_session);
        proxy.stats.is_some()
            || proxy.monitor_uri.is_some()
            || rules.any(may_respond)
            || self.layout.line(proxy, "errorfile").is_some()
    }

    /// Returns whether `proxy` is an HTTP frontend with neither a backend nor a response of its own.
    fn leads_nowhere(&self, proxy: &Proxy) -> bool {
        !proxy.binds.is_empty()
            && proxy.mode == Mode::Http
            && self.layout.backends(proxy).is_empty()
            && !self.may_respond_itself(proxy)
    }

    /// Reports a proxy that neither responds itself nor has a usable backend or server.
    fn check_destination(&self, proxy: &Proxy) {
        if self.leads_nowhere(proxy) {
            self.report(
                checks::NO_SERVER,
                &proxy.place,
                "The frontend has no backend, and no rule that responds.",
            );
        }

        // The runtime API, an agent or a state file can enable servers.
        let is_managed = self.subject.config.has_runtime_socket()
            || proxy.load_server_state.is_some()
            || !proxy.discover.is_empty();
        let has_no_usable_server = proxy.servers.iter().all(|server| {
            !server.check.agent.enabled
                && (server.disabled || server.weight == 0 && proxy.use_server.is_empty())
        });
        if has_no_usable_server
            && !is_managed
            && !self.may_respond_itself(proxy)
            && let Some(first) = proxy.servers.first()
        {
            self.report(
                checks::NO_SERVER,
                &first.place,
                "Every server of this backend is 'disabled' or has 'weight 0'.",
            );
        }
    }

    /// Checks that the values of a map name backends. Returns `None` if the rule uses no such map.
    fn check_mapped_backends(&self, rule: &UseBackend) -> Option<()> {
        let [FormatPart::Expr { expr, .. }] = rule.target.parts.as_slice() else { return None };
        let map = expr.converters.last().filter(|call| {
            call.name.starts_with("map") && call.name != "map_regm" && !call.name.ends_with("_key")
        })?;
        let file = first_argument(map);
        let list = self.subject.plan.list_named(&file)?;

        let versions = list.versions();
        for entry in versions.entries() {
            if let Some(name) = entry.value.as_deref()
                && self.subject.backend(name).is_none()
            {
                self.report(
                    checks::NO_SERVER,
                    &rule.place,
                    format!("The map yields '{name}', which is not a backend."),
                );
                break;
            }
        }
        Some(())
    }

    fn check_cache_rules(&self) {
        let mut rules = Vec::new();
        for line in self.lines {
            if matches!(line.subject, "cache-use" | "cache-store")
                && let Some(ActionArg::Str(cache)) = line.args.first()
            {
                rules.push((line, cache.display()));
            }
        }

        let present: HashSet<_> = rules.iter().map(|(line, cache)| (line.subject, *cache)).collect();
        for (line, cache) in rules {
            let needed = if line.subject == "cache-use" { "cache-store" } else { "cache-use" };
            if !present.contains(&(needed, cache)) {
                self.report(
                    checks::NO_EFFECT,
                    line.place,
                    format!("The cache '{cache}' has no '{needed}' rule."),
                );
            }
        }
    }

    /// Reports the frontends that select sites by SNI, although one certificate lets them share a connection.
    fn check_sni_routing(&self) {
        let routes = Vec::from_iter(
            self.usages
                .iter()
                .filter(|usage| usage.phase == Some(Phase::Routing) && usage.proxy.mode == Mode::Http),
        );
        for usages in routes.chunk_by(|usage, next| usage.proxy.place == next.proxy.place) {
            let Some(first) = usages.iter().find(|usage| usage.expr.fetch.name == "ssl_fc_sni") else {
                continue;
            };
            let reads_host =
                usages.iter().any(|usage| Field::from_fetch(&usage.expr.fetch) == Some(Field::Host));
            if !reads_host && first.proxy.binds.iter().any(may_coalesce) {
                let reason = "Browsers use one HTTP/2 connection for all the names of a certificate (RFC 9113, 9.1.1).";
                self.report(checks::SNI_ROUTING, first.place, reason);
            }
        }
    }
}

/// Returns whether browsers may send requests for several hosts over one connection to `bind` (RFC 9113, 9.1.1).
fn may_coalesce(bind: &Bind) -> bool {
    let options = &bind.options;
    let offers_http2 =
        !options.has(setting::NO_ALPN) && options.get(setting::ALPN).is_none_or(|list| list.contains("h2"));
    let certificates = Vec::from_iter(options.all(setting::CRT).flatten());
    let has_one_certificate_file = matches!(certificates[..], [path] if path.ends_with(b".pem"));
    bind.options.ssl && offers_http2 && has_one_certificate_file
}

//! Finds samples that have no value, or no longer the client's value, where a line reads them.
//!
//! Examples are `ssl_fc_sni` on a listener without `ssl`, and `path` in an `http-response` rule. The helper functions
//! return the end of a sentence that starts with the fetch's name, or `None` if they find no mistake.

use super::settings::{all_servers, is_monitored};
use super::{ExprUse, Inspector};
use crate::derive::edit::{Field, first_argument};
use crate::derive::rule_index::matcher;
use crate::lint::checks;
use crate::lint::layout::{Phase, is_tcp, port};
use crate::stand_in::key;
use crate::subject::SourceLine;
use haproxy_cfg_parser::model::{ActionArg, Arg, Bind, Mode, Place, Proxy, Scope};
use haproxy_cfg_parser::setting;
use haproxy_cfg_parser::tables::{fetch, reach};
use std::collections::HashMap;

/// The rules that write each variable or header, as indexes into `Inspector::lines`. `None` stands for a writer that
/// may run at any time: a line that is not a rule, or a rule in a `defaults` section.
type Writers = HashMap<String, Vec<Option<usize>>>;

impl Inspector<'_> {
    pub(super) fn check_samples(&self) {
        // Scripts and authentication actions can set variables and headers that the configuration does not name.
        let has_unknown_writers =
            self.has_scripts() || self.may_call("forward-auth") || self.may_call("jwt-auth");
        let variables = self.variable_writers();
        let headers = self.header_writers();

        for usage in &self.usages {
            let mut reason = wrong_phase(usage)
                .or_else(|| self.wrong_listener(usage))
                .or_else(|| self.missing_prerequisite(usage));
            if !has_unknown_writers {
                reason = reason.or_else(|| self.unset_variable(usage, &variables));
                self.check_overwritten(usage, &headers);
            }
            if let Some(reason) = reason {
                let text = format!("'{}' {reason}.", key(&usage.expr.fetch));
                self.report(checks::UNAVAILABLE_SAMPLE, usage.place, text);
            }
        }
    }

    fn wrong_listener(&self, usage: &ExprUse<'_>) -> Option<&'static str> {
        let name = usage.expr.fetch.name;
        let proxy = usage.proxy;
        let layout = self.layout;

        let reads_certificate = name.starts_with("ssl_c_") || name == "ssl_fc_has_crt";
        if (reads_certificate || name.starts_with("ssl_fc_"))
            && layout.all_binds(proxy, |bind| !bind.options.ssl)
        {
            return Some("needs a listener with 'ssl'; for TLS that passes through, there is 'req.ssl_sni'");
        }
        let requests_no_certificate = |frontend: &Proxy| {
            !frontend.binds.iter().any(may_request_certificate)
                && layout.line(frontend, "ssl-f-use").is_none()
        };
        if reads_certificate && layout.all_frontends(proxy, requests_no_certificate) {
            return Some("needs 'verify optional' or 'verify required' on the 'bind' line");
        }

        if name.starts_with("req.ssl_") || name.starts_with("req_ssl_") {
            if layout.all_binds(proxy, |bind| bind.options.ssl) {
                return Some("reads a handshake that the listener has consumed; use an 'ssl_fc' sample");
            }
            if layout.all_frontends(proxy, |frontend| frontend.mode == Mode::Http) {
                return Some("needs 'mode tcp'");
            }
        }

        let reads_http = matches!(
            Field::from_fetch(&usage.expr.fetch),
            Some(
                Field::Host | Field::Path | Field::Target | Field::Base | Field::Header(_) | Field::Cookie(_)
            )
        );
        if reads_http && is_tcp(proxy) && layout.all_frontends(proxy, super::protocols::passes_tls) {
            return Some("is encrypted here; terminate TLS in 'mode http', or test 'req.ssl_sni'");
        }
        let never_waits_for_data = |one: &Proxy| is_tcp(one) && one.tcp_request_content.is_empty();
        let reads_data = reads_http || name.starts_with("req.ssl_") || name.starts_with("req_ssl_");
        let is_selection = usage.rule.is_none() || usage.phase == Some(Phase::Routing);
        if reads_data
            && is_selection
            && never_waits_for_data(proxy)
            && layout.all_frontends(proxy, never_waits_for_data)
        {
            return Some("may not have arrived yet; 'mode tcp' waits only in a 'tcp-request content' rule");
        }

        let has_no_proxy_protocol = |frontend: &Proxy| {
            frontend.tcp_request_connection.is_empty()
                && frontend.binds.iter().all(|bind| !bind.options.accept_proxy)
        };
        if name.starts_with("fc_pp_") && layout.all_frontends(proxy, has_no_proxy_protocol) {
            return Some("needs 'accept-proxy' on the 'bind' line");
        }
        if name == "dst_port"
            && layout.all_frontends(proxy, has_no_proxy_protocol)
            && self.tests_unbound_port(usage)
        {
            return Some("never has this value, because no 'bind' line has the port");
        }
        None
    }

    fn tests_unbound_port(&self, usage: &ExprUse<'_>) -> bool {
        let Some(test) = usage.test else { return false };
        let [pattern] = test.patterns.as_slice() else { return false };
        let Ok(tested) = pattern.parse::<u16>() else { return false };
        let has_other_ports = |bind: &Bind| {
            !bind.options.transparent
                && bind.addresses.iter().all(|(address, _)| port(address).is_some_and(|own| own != tested))
        };
        test.expr.converters.is_empty()
            && self.layout.all_binds(usage.proxy, has_other_ports)
            && !self.may_call("set-dst-port")
    }

    /// Checks the samples whose value another line must provide.
    fn missing_prerequisite(&self, usage: &ExprUse<'_>) -> Option<&'static str> {
        let call = &usage.expr.fetch;
        let all = |test: &dyn Fn(&Proxy) -> bool| self.layout.all_frontends(usage.proxy, test);
        match (call.name, call.args.first()) {
            ("capture.req.hdr", Some(Arg::Int(slot)))
                if all(&|frontend| frontend.request_slots.len() as i64 <= *slot) =>
            {
                Some("names a request capture that the frontend lacks; the first is 0")
            }
            ("capture.res.hdr", Some(Arg::Int(slot)))
                if all(&|frontend| frontend.response_slots.len() as i64 <= *slot) =>
            {
                Some("names a response capture that the frontend lacks; the first is 0")
            }
            ("nbsrv" | "srv_is_up", Some(Arg::Str(name))) if self.is_never_down(name.display()) => {
                Some("never shows a failure, because no server of the backend has 'check'")
            }
            ("unique-id", _) if all(&|frontend| frontend.unique_id_format.is_none()) => {
                Some("needs 'unique-id-format' in the frontend")
            }
            ("req.body" | "req.body_param", _)
                if usage.test.is_none()
                    && !waits_for_body(usage.proxy)
                    && all(&|frontend| !waits_for_body(frontend)) =>
            {
                Some("may not have arrived yet; add 'option http-buffer-request'")
            }
            _ => None,
        }
    }

    /// Returns whether nothing can mark a backend's servers as down. `name` is `BACKEND` or `BACKEND/SERVER`.
    fn is_never_down(&self, name: &str) -> bool {
        let Some(backend) = name.split('/').next().and_then(|name| self.subject.backend(name)) else {
            return false;
        };
        let is_managed = self.subject.config.has_runtime_socket() || self.layout.is_uncertain(&backend.place);
        !is_managed
            && all_servers(backend, |server| !is_monitored(server) && server.resolve.resolvers.is_none())
    }

    /// Finds the lines that set each variable. Searches the text, because converters and inactive lines also count.
    fn variable_writers(&self) -> Writers {
        let rules: HashMap<&Place, usize> = self.lines.iter().map(|line| line.place).zip(0..).collect();
        let mut all = Writers::new();
        for SourceLine { place, text, .. } in &self.subject.source_lines {
            for call in ["set-var(", "set-var-fmt(", "do-resolve("] {
                for rest in text.split(call).skip(1) {
                    let name =
                        rest.split([',', ')']).next().unwrap_or_default().trim_matches(['\'', '"', '\\']);
                    let rule = if self.layout.is_in_defaults_section(place) {
                        None
                    } else {
                        rules.get(place).copied()
                    };
                    all.entry(format!("var({name})")).or_default().push(rule);
                }
            }
        }
        all
    }

    fn unset_variable(&self, usage: &ExprUse<'_>, writers: &Writers) -> Option<&'static str> {
        let call = &usage.expr.fetch;
        if call.name != "var" {
            return None;
        }
        let [Arg::Var(variable)] = call.args.as_slice() else { return None };
        match variable.scope {
            Scope::Proc | Scope::Check | Scope::Parent => return None,
            Scope::Req if usage.phase >= Some(Phase::Response) => {
                return Some("ends with the request; use the scope 'txn'");
            }
            _ => {}
        }

        let Some(rules) = writers.get(&key(call)) else {
            // Generated configurations often have an opt-out such as `!{ var(txn.skip) -m bool }` that nothing sets.
            return (!usage.is_exemption).then_some("is never set");
        };
        // An earlier request of the same connection can set a session's variable.
        let is_set = variable.scope == Scope::Sess
            || rules.iter().any(|rule| rule.is_none_or(|index| self.may_precede(index, usage)));
        (!is_set).then_some("is set only by rules that run later, or for other traffic")
    }

    fn header_writers(&self) -> Writers {
        let mut all = Writers::new();
        for (index, line) in self.lines.iter().enumerate() {
            if line.keyword == "http-request"
                && let Some(name) = super::rules::header_name(line)
            {
                all.entry(name).or_default().push(Some(index));
            }
        }
        all
    }

    /// Reports a test of a request header that an earlier rule always deletes, or sets to a constant.
    /// The return value only allows early exits with `?`.
    fn check_overwritten(&self, usage: &ExprUse<'_>, writers: &Writers) -> Option<()> {
        let call = &usage.expr.fetch;
        if !matches!(Field::from_fetch(call)?, Field::Host | Field::Header(_))
            || usage.phase? >= Phase::Response
        {
            return None;
        }
        let rules = writers.get(&first_argument(call).to_lowercase())?.iter().flatten().copied();
        let mut earlier = rules.filter(|index| Some(*index) != usage.rule && self.may_precede(*index, usage));
        let writer = &self.lines[earlier.next()?];
        if earlier.next().is_some() || writer.condition.is_some() {
            return None;
        }

        let is_lost = match (writer.subject, writer.args) {
            ("del-header", [_]) => usage.test.is_none_or(|test| matcher(test) != "found"),
            ("set-header", [_, ActionArg::Format(value)]) => {
                usage.test.is_some() && !value.text.contains('%')
            }
            _ => false,
        };
        let is_writer = |proxy: &Proxy| proxy.place == writer.proxy.place;
        let is_on_path = is_writer(usage.proxy) || self.layout.all_frontends(usage.proxy, is_writer);
        if is_lost && is_on_path && writer.proxy.http_request.iter().all(|rule| rule.action.name != "allow") {
            let reason = format!("{} always overwrites '{}' first.", writer.place, key(call));
            self.report(checks::REWRITTEN_SAMPLE, usage.place, reason);
        }
        Some(())
    }
}

fn wrong_phase(usage: &ExprUse<'_>) -> Option<&'static str> {
    let call = &usage.expr.fetch;
    let phase = usage.phase?;
    let reads_request_header = call.name == "hdr" && super::values::is_request_header(&first_argument(call));
    // A fetch's `reach` is the set of processing stages in which it has a value.
    let reach = if reads_request_header { reach::REQUEST } else { fetch::find(call.name)?.reach };
    match reach {
        reach::REQUEST if phase == Phase::Response => {
            Some("is gone when the response arrives; save it with 'http-request set-var(txn.NAME)'")
        }
        reach::REQUEST if phase < Phase::Content => Some("is not read until the 'tcp-request content' rules"),
        reach::RESPONSE | reach::SERVER_SIDE | reach::SERVER if phase < Phase::ServerSelection => {
            Some("has no value until a server is selected or responds")
        }
        _ => None,
    }
}

fn may_request_certificate(bind: &Bind) -> bool {
    let options = &bind.options;
    options.has(setting::CRT_LIST) || options.get(setting::VERIFY).is_some_and(|mode| mode != "none")
}

fn waits_for_body(proxy: &Proxy) -> bool {
    proxy.options.http_buffer_request
        || proxy.http_request.iter().any(|rule| rule.action.name == "wait-for-body")
}

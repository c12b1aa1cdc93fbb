//! Stands in for the state of a running lb during a *rehearsal*: the offline simulation of one request against the
//! configuration under test, which is the [`Subject`].
//!
//! Before the request, the servers that the user has declared down with `--assume` are stopped. Afterwards the stick
//! tables are cleared, and the report lists *assumptions*: points at which a running lb might act differently.
//!
//! The thread-local `RUN_CONTEXT` holds the rehearsal's input and output. `supplied_value` reads an `--assume` value
//! from it, and marks that value as used. `report_assumption` adds a line to it for the report. That function's first
//! argument is the `--assume` key with which the user can override the assumption, if there is one.

use crate::explanation::Explanation;
use crate::isolate::is_opaque_filter;
use crate::stand_in::{
    report_assumption, report_log_alias_assumptions, report_server_choice, supplied_value,
};
use crate::{Request, Subject};
use haproxy_cfg_parser::model::Proxy;
use haproxy_cfg_parser::setting;
use lb_proxy::change::ApplyChange;
use lb_proxy::model::server::Operational;
use lb_proxy::serve::trace::Trace;
use lb_wire::change::Change;
use std::sync::Arc;

/// Returns the backend whose health the fetch `key` reads, and the server if it reads only one.
fn servers_named_in(key: &str) -> Option<(&str, Option<&str>)> {
    match key.strip_suffix(')')?.split_once('(')? {
        ("nbsrv", backend) => Some((backend, None)),
        ("srv_is_up", path) => path.split_once('/').map(|(backend, server)| (backend, Some(server))),
        _ => None,
    }
}

/// Returns whether a rule, a cookie or the algorithm always selects `server` for the traced request.
fn is_selection_fixed(section: &Proxy, trace: &Trace, server: &str) -> bool {
    let is_by_rule = section.use_server.iter().any(|rule| {
        (rule.target.text == server || rule.target.text.contains('%'))
            && trace.steps.iter().any(|step| step.matched && step.place == rule.place)
    });
    // The third character of HAProxy's termination state describes the persistence cookie.
    let has_valid_cookie = trace.termination.get(2..3) == Some("V");
    // The other hash algorithms fall back to round robin without a key.
    let is_deterministic = matches!(section.effective_balance().algorithm, "first" | "source" | "uri");
    is_by_rule || has_valid_cookie || is_deterministic
}

impl Subject {
    /// Lists the servers that `srv_is_up(BACKEND/SERVER)=0` or `nbsrv(BACKEND)=0` declares down, with their backends.
    pub(crate) fn servers_to_stop<'a>(&self, request: &'a Request) -> Vec<(&'a str, String)> {
        let mut stopped = Vec::new();
        for key in request.assume.keys() {
            let Some((name, server_name)) = servers_named_in(key) else { continue };
            let Some(backend) = self.plan.backends.find(name) else { continue };
            for server in backend.servers.load().iter() {
                let is_named = server_name.is_none_or(|server_name| server.name == server_name);
                if is_named && server.up() && matches!(supplied_value(key).as_deref(), Some("0" | "false")) {
                    stopped.push((name, server.name.clone()));
                }
            }
        }
        stopped
    }

    pub(crate) fn set_state(&self, servers: &[(&str, String)], state: Operational) -> Result<(), String> {
        for (backend, server) in servers {
            let change =
                Change::Health { backend: (*backend).into(), server: server.clone(), health: state as u8 };
            change.apply(&self.plan)?;
        }
        Ok(())
    }

    pub(crate) fn clear_tables(&self) {
        for table in self.plan.tables.all().iter().filter(|table| table.used() > 0) {
            let mut entries = Vec::new();
            table.each(|entry| entries.push(Arc::clone(entry)));
            for entry in &entries {
                table.clear(entry);
            }
        }
    }

    /// Records the filters that were not run, and the servers that could have been selected.
    pub(crate) fn report_unsimulated_state(&self, result: &mut Explanation) {
        for (place, text) in &self.common_assumptions {
            report_assumption(None, place, text);
        }
        if let Some(frontend) = self.frontend(&result.trace.frontend) {
            self.report_skipped_features(frontend, result);
        }
        if let Some(backend) = result.trace.backend.as_deref().and_then(|name| self.backend(name)) {
            self.report_skipped_features(backend, result);
            self.report_server_selection(backend, result);
        }
    }

    /// Reports the features of `proxy` that are not simulated: filters, unique IDs and the statistics page.
    fn report_skipped_features(&self, proxy: &Proxy, result: &mut Explanation) {
        for (name, _, place) in proxy.filter_lines() {
            // An opaque filter is not run, although it could set variables or deny the request.
            if is_opaque_filter(name) {
                result.may_have_missed_denial = true;
                let text = format!("'{}' changes nothing; the {name} filter is not run", self.line(place));
                report_assumption(None, place, text);
            }
        }
        if proxy.unique_id_header.is_some()
            && let Some((format, place)) = &proxy.unique_id_format
        {
            report_log_alias_assumptions(&format.text, place);
        }

        let trace = &result.trace;
        if proxy.stats.is_some()
            && trace.service.as_deref() == Some("stats")
            && matches!(trace.status, Some(200 | 303))
        {
            report_assumption(None, &proxy.place, "the statistics page succeeds; it is not run");
        }
    }

    /// Lists the servers that could have been selected, and records the assumptions behind the selection.
    fn report_server_selection(&self, section: &Proxy, result: &mut Explanation) {
        let Some(name) = &result.trace.server else { return };
        let Some(backend) = self.plan.backends.find(&section.name) else { return };
        let servers = backend.servers.load();
        let Some(selected) = servers.iter().find(|server| server.name == *name) else { return };

        let is_fixed = is_selection_fixed(section, &result.trace, name);
        // A backend with tiers or zones divides its servers into groups, each with a share of the traffic.
        let layout = backend.balance.layout(&servers);
        let candidates = servers.iter().enumerate().filter(|(index, server)| {
            let receives_traffic = match &layout {
                Some(layout) => layout.group_of(*index).is_some_and(|group| group.share > 0),
                None => server.usable() && server.config.backup == selected.config.backup,
            };
            server.name == *name || !is_fixed && receives_traffic
        });
        if let Some(text) = layout.as_ref().and_then(|layout| crate::tiers::describe(layout, &servers)) {
            report_assumption(None, &section.place, text);
        }

        result.servers =
            candidates.map(|(_, server)| format!("{} {}", server.name, server.config.address_text)).collect();
        result.servers.sort();
        if result.servers.len() > 1 {
            report_server_choice(
                &section.place,
                format!(
                    "'balance {}' selects {name}, one of {} servers",
                    section.effective_balance().algorithm,
                    result.servers.len()
                ),
            );
        }

        if let Some((words, place)) = section.line_of(setting::OUTLIER_EJECTION)
            && words.first().is_none_or(|word| word != "off")
        {
            report_assumption(None, place, "no server is ejected as an outlier");
        }
        if let Some((words, place)) = section.line_of(setting::ENGINE)
            && let Some(application) = words.get(1)
        {
            report_assumption(
                None,
                place,
                format!("the application '{}' changes nothing", application.display()),
            );
        }
        // Without state imported from a running lb, the stick tables are empty.
        if self.live_state().is_none()
            && let Some(rule) = section.stick.first()
        {
            report_assumption(None, &rule.place, "the stick table has no entry for this client");
        }

        let key = format!("srv_is_up({}/{name})", section.name);
        if supplied_value(&key).is_none() {
            // The text continues the key, as in "srv_is_up(app/web1) is 1".
            report_assumption(Some(&key), &selected.config.place, "is 1");
        }
    }
}

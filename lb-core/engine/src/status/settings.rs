//! The configuration's settings for management: the silenced problems, and the frontends of the HTTP API.

use crate::admin::ApiAccessInputs;
use haproxy_cfg_parser::model::{ActionArg, Proxy, Rule};
use haproxy_cfg_parser::setting::SILENCE_PROBLEM;
use lb_proxy::base::problems::{Problem, codes};
use lb_proxy::compile::{Context, Plan};
use lb_proxy::model::module::{Metric, Reading, Setup, State};
use lb_proxy::model::proxy::Frontend;
use std::collections::HashSet;
use std::sync::{Arc, OnceLock};

/// Connections that a frontend for the HTTP API or for monitoring may have beyond the global `maxconn`. They use spare descriptors.
const RESERVED_CONNECTIONS: u32 = 16;

#[derive(Debug, Default)]
pub struct Settings {
    /// The code and the object of each `silence-problem` line. `None` silences the code for all objects.
    silenced: Vec<(String, Option<String>)>,
    pub(crate) has_api: bool,
    /// The names of the frontends that serve nothing but the HTTP API.
    api_frontends: HashSet<String>,
    /// The names of the frontends that serve nothing but statistics or a `monitor-uri`.
    monitoring_frontends: HashSet<String>,
    /// The lists and tables that control access to the HTTP API, computed on first use.
    pub(crate) api_guard: OnceLock<ApiAccessInputs>,
}

/// Returns whether `rule` is `use-service api`.
pub fn serves_api(rule: &Rule) -> bool {
    rule.action.name == "use-service"
        && matches!(rule.action.args.first(), Some(ActionArg::Str(name)) if name == "api")
}

fn serves_only_monitoring(proxy: &Proxy) -> bool {
    let is_exporter = |rule: &Rule| {
        rule.action.name == "use-service"
            && matches!(rule.action.args.first(), Some(ActionArg::Str(name)) if name == "prometheus-exporter")
    };
    let has_page =
        proxy.stats.is_some() || proxy.monitor_uri.is_some() || proxy.http_request.iter().any(is_exporter);
    let has_servers = !proxy.servers.is_empty() || !proxy.discover.is_empty();
    let has_routes = !proxy.use_backend.is_empty() || proxy.default_backend.is_some();
    proxy.kind.is_frontend() && has_page && !has_servers && !has_routes
}

/// Reads the `silence-problem` lines, and reports unknown codes.
fn compile_silenced(context: &mut Context<'_>) -> Vec<(String, Option<String>)> {
    let config = context.config;
    let lines = config.global.all(SILENCE_PROBLEM).filter_map(|args| {
        Some((args.first()?.display().to_owned(), args.get(1).map(|subject| subject.display().to_owned())))
    });
    let silenced = Vec::from_iter(lines);
    let places =
        Vec::from_iter(config.uses.of(|word| word.name == SILENCE_PROBLEM.name).map(|used| used.place));

    for (index, (code, _)) in silenced.iter().enumerate() {
        if codes::find(code).is_none()
            && let Some(place) = places.get(index).or(places.first())
        {
            context.error(
                place,
                format!("'silence-problem' : unknown code '{code}'; 'lb status' shows each problem's code."),
            );
        }
    }
    silenced
}

pub(super) fn compile(context: &mut Context<'_>, _: &Setup<'_>) -> State {
    let config = context.config;
    let silenced = compile_silenced(context);

    let serves_only_api =
        |proxy: &&Proxy| proxy.http_request.iter().any(|rule| serves_api(rule) && rule.condition.is_none());
    let api_proxies = Vec::from_iter(config.proxies.iter().filter(serves_only_api));
    let leads_to_api = |proxy: &Proxy| {
        let Some((name, _)) = &proxy.default_backend else { return false };
        proxy.use_backend.is_empty()
            && api_proxies.iter().any(|api| api.kind.is_backend() && api.name == *name)
    };
    let frontends = config
        .proxies
        .iter()
        .filter(|proxy| proxy.kind.is_frontend() && (serves_only_api(proxy) || leads_to_api(proxy)));
    let monitoring = config.proxies.iter().filter(|proxy| serves_only_monitoring(proxy));

    Arc::new(Settings {
        monitoring_frontends: monitoring.map(|proxy| proxy.name.clone()).collect(),
        silenced,
        api_guard: OnceLock::new(),
        has_api: config.proxies.iter().flat_map(|proxy| &proxy.http_request).any(serves_api),
        api_frontends: frontends.map(|proxy| proxy.name.clone()).collect(),
    })
}

/// Marks the frontends of the HTTP API, so that a dashboard can leave out the console's polling.
pub(super) fn metrics(plan: &Plan) -> Vec<Metric> {
    let Some(settings) = Settings::of(plan) else { return Vec::new() };
    let sample = |name: &String| (vec![("proxy", name.clone())], Reading::Number(1.0));
    vec![Metric {
        name: "lb_frontend_api",
        doc: "A frontend that serves only the HTTP API and the console",
        counter: false,
        samples: settings.api_frontends.iter().map(sample).collect(),
    }]
}

impl Settings {
    pub fn of(plan: &Plan) -> Option<Arc<Self>> {
        plan.modules.get::<Self>()
    }

    pub(super) fn silences(&self, problem: &Problem) -> bool {
        let matches_object = |object: &String| match object.strip_suffix('*') {
            Some(prefix) => problem.object.starts_with(prefix),
            None => *object == problem.object,
        };
        self.silenced
            .iter()
            .any(|(code, object)| *code == problem.code && object.as_ref().is_none_or(matches_object))
    }

    pub fn is_api(&self, frontend: &Frontend) -> bool {
        self.api_frontends.contains(&frontend.name)
    }

    /// Returns whether `frontend` has only the HTTP API, or only monitoring pages and a 503 for any other path.
    pub(super) fn is_management(&self, frontend: &Frontend) -> bool {
        self.is_api(frontend) || self.monitoring_frontends.contains(&frontend.name)
    }

    /// Returns whether `frontend` may accept a client although the process is full.
    #[cold]
    pub(crate) fn has_reserve(plan: &Plan, frontend: Option<&Frontend>) -> bool {
        let Some(frontend) = frontend else { return false };
        let Some(settings) = Self::of(plan) else { return false };
        settings.is_management(frontend) && frontend.connections.current() < RESERVED_CONNECTIONS
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn a_monitoring_frontend_has_a_page_and_no_servers() {
        let text = "defaults
                mode http
            listen stats
                bind 127.0.0.1:1
                stats uri /stats
            listen site
                bind 127.0.0.1:2
                stats uri /stats
                server web 127.0.0.1:80
            frontend unrouted
                bind 127.0.0.1:3\n";
        let plan = lb_proxy::testing::plan(text, None).unwrap();
        for proxy in &plan.config.proxies {
            assert_eq!(serves_only_monitoring(proxy), proxy.name == "stats", "{}", proxy.name);
        }
    }
}

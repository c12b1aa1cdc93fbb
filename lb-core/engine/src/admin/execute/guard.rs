//! Finds the lists and stick tables that decide who reaches the HTTP API.
//!
//! For example, with `http-request deny unless { src -f admins.lst }` before the API, an operator who could edit
//! `admins.lst` could change who has access. Such lists and tables are therefore reserved for admins.
//!
//! The search starts at the rules before `use-service api`. It adds every section that can send traffic to a section
//! found so far, or can write something that those read. A false match only reserves a list for admins.

use crate::status::serves_api;
use haproxy_cfg_parser::model::{ActionArg, Address, Config, FormatPart, Host, Proxy};
use lb_proxy::model::plan::{Dependencies, DependencyIndex, Plan, can_select, connects};
use std::collections::BTreeSet;

/// The lists, stick tables and variables that the API's access rules depend on.
#[derive(Debug, Default)]
pub(crate) struct ApiAccessInputs {
    reads: PersistentState,
    /// Whether a decision has unknown inputs, so that every list and table counts.
    has_unknown_inputs: bool,
}

/// State that outlives a request.
#[derive(Debug, Default)]
struct PersistentState {
    lists: BTreeSet<String>,
    tables: BTreeSet<String>,
    has_process_variables: bool,
    has_session_variables: bool,
}

/// A section that may turn out to influence access.
struct Candidate<'a> {
    proxy: &'a Proxy,
    dependencies: Dependencies,
    writes: PersistentState,
}

impl ApiAccessInputs {
    pub(super) fn new(plan: &Plan) -> Self {
        let index = DependencyIndex::new(plan);
        let sections = || plan.config.proxies.iter().filter(|proxy| !proxy.disabled);
        let mut inputs = Self::default();

        let mut reached =
            Vec::from_iter(sections().filter(|proxy| proxy.http_request.iter().any(serves_api)));
        for &proxy in &reached {
            let part = before_api(proxy);
            inputs.add(&plan.config, &index, &part, &Dependencies::in_section(proxy, &part));
        }

        // Add influencing sections until a pass finds no more.
        let mut rest = Vec::from_iter(sections().map(|proxy| Candidate::new(&index, proxy)));
        loop {
            let (added, others): (Vec<_>, Vec<_>) =
                rest.into_iter().partition(|section| section.influences(&reached, &inputs.reads));
            if added.is_empty() {
                return inputs;
            }
            for section in added {
                inputs.add(&plan.config, &index, section.proxy, &section.dependencies);
                reached.push(section.proxy);
            }
            rest = others;
        }
    }

    pub(super) fn has_list(&self, file: &str) -> bool {
        self.has_unknown_inputs || self.reads.lists.contains(file)
    }

    pub(super) fn has_table(&self, name: &str) -> bool {
        self.has_unknown_inputs || self.reads.tables.contains(name)
    }

    fn add(
        &mut self,
        config: &Config,
        index: &DependencyIndex<'_>,
        proxy: &Proxy,
        dependencies: &Dependencies,
    ) {
        self.reads.lists.extend(index.list_files(dependencies));
        self.reads.tables.extend(index.table_names(proxy, dependencies));
        self.reads.has_process_variables |= mentions(dependencies, "proc.");
        self.reads.has_session_variables |= mentions(dependencies, "sess.");
        self.has_unknown_inputs |= dependencies.has_script()
            || mentions(dependencies, "filter spoe")
            || authenticates_locally(config, proxy);
    }
}

impl<'a> Candidate<'a> {
    fn new(index: &DependencyIndex<'_>, proxy: &'a Proxy) -> Self {
        let dependencies = Dependencies::in_section(proxy, &access_settings(proxy));

        let rules = proxy.http_request.iter().chain(&proxy.http_response).chain(&proxy.http_after_response);
        let actions = rules.map(|rule| &rule.action);
        let edits =
            actions.filter(|action| matches!(action.name, "add-acl" | "del-acl" | "set-map" | "del-map"));
        let sets_variables = mentions(&dependencies, "set-var");
        let writes = PersistentState {
            lists: index.list_files(&Dependencies::in_section(proxy, &Vec::from_iter(edits))),
            // Fetches such as `src_inc_gpc0` write too, so every use of a table counts.
            tables: index.table_names(proxy, &dependencies),
            has_process_variables: sets_variables && mentions(&dependencies, "proc."),
            has_session_variables: sets_variables && mentions(&dependencies, "sess."),
        };
        Self { proxy, dependencies, writes }
    }

    /// Returns whether this section sends traffic to one of `reached`, or writes a part of `reads`.
    fn influences(&self, reached: &[&Proxy], reads: &PersistentState) -> bool {
        let Self { proxy, dependencies, writes } = self;
        let leads_to =
            |next: &&Proxy| (next.kind.is_backend() && can_select(proxy, next)) || may_connect(proxy, next);
        let writes_global_state = !writes.lists.is_disjoint(&reads.lists)
            || !writes.tables.is_disjoint(&reads.tables)
            || (writes.has_process_variables && reads.has_process_variables);
        if writes_global_state || reached.iter().any(leads_to) {
            return true;
        }

        // A backend's `sc-set-gpt0` or `sc0_inc_gpc0` changes what its frontend tracks, without naming the table.
        let writes_counters =
            dependencies.words.iter().any(|word| word.starts_with("sc") && word.contains("gp"));
        let writes_session = (writes.has_session_variables && reads.has_session_variables)
            || (writes_counters && !reads.tables.is_empty());
        let shares_session = |other: &&Proxy| {
            other.place == proxy.place || (proxy.kind.is_backend() && can_select(other, proxy))
        };
        writes_session && reached.iter().any(shares_session)
    }
}

/// Like [`connects`], but assumes that any address or host name could be that of a node.
fn may_connect(backend: &Proxy, frontend: &Proxy) -> bool {
    let mut binds = frontend.binds.iter().flat_map(|bind| &bind.addresses);
    connects(backend, frontend)
        || binds.any(|(bind, _)| backend.servers.iter().any(|server| may_reach(&server.address, bind)))
}

fn may_reach(server: &Address, bind: &Address) -> bool {
    let Address::Inet { host, ports: (port, _), .. } = server else { return false };
    let Address::Inet { host: bound, ports, .. } = bind else { return false };
    let is_other_host =
        matches!((host, bound), (Host::Ip(one), Host::Ip(other)) if one != other && !other.is_unspecified());
    !is_other_host && (ports.0..=ports.1).contains(port)
}

fn mentions(dependencies: &Dependencies, text: &str) -> bool {
    dependencies.words.iter().any(|word| word.contains(text))
}

/// Returns a copy of `proxy` without the settings that cannot affect access. Removing known settings, rather than
/// selecting some, means that a keyword added later is included by default.
fn access_settings(proxy: &Proxy) -> Proxy {
    let mut part = proxy.clone();
    part.acls.clear();
    part.servers.clear();
    part.log_format = None;

    // Dependencies are found by searching for names. Remove the names of backends and of the service, which would be
    // mistaken for references to stick tables of the same name.
    part.default_backend = None;
    for rule in &mut part.use_backend {
        if matches!(rule.target.parts[..], [FormatPart::Text(_)]) {
            rule.target.parts.clear();
            rule.target.text.clear();
        }
    }
    for rule in &mut part.http_request {
        if serves_api(rule) {
            rule.action.args.clear();
        }
    }
    part
}

/// Returns the [`access_settings`] of `proxy` up to its last `use-service api`.
fn before_api(proxy: &Proxy) -> Proxy {
    let end = proxy.http_request.iter().rposition(serves_api).map_or(0, |last| last + 1);
    let mut part = access_settings(proxy);
    part.http_request.truncate(end);
    part.redirects.clear();
    part.use_backend.clear();
    part.use_server.clear();
    part.http_response.clear();
    part.http_after_response.clear();
    part
}

/// Returns whether a `forward-auth` rule of `proxy` leaves its verdict to a frontend of this configuration.
fn authenticates_locally(config: &Config, proxy: &Proxy) -> bool {
    let mut rules = proxy.http_request.iter().filter(|rule| rule.action.name == "forward-auth");
    rules.any(|rule| {
        let Some(ActionArg::Str(name)) = rule.action.args.first() else { return true };
        let mut backends = config.proxies.iter().filter(|backend| *name == backend.name);
        backends.any(|backend| config.proxies.iter().any(|frontend| may_connect(backend, frontend)))
    })
}

#[cfg(test)]
mod tests {
    use haproxy_cfg_parser::{Source, SystemWorld, parse};

    #[test]
    fn a_server_at_an_external_address_may_reach_a_wildcard() {
        for (server, bind, expected) in [
            ("192.0.2.1:5555", ":5555", true),
            ("192.0.2.1:80", ":5555", false),
            ("192.0.2.1:5555", "192.0.2.2:5555", false),
        ] {
            let text = format!("listen both\n bind {bind}\n server one {server}\n");
            let (config, _) = parse(&[Source::new("test.cfg", text)], &SystemWorld::default());
            assert_eq!(
                super::may_connect(&config.proxies[0], &config.proxies[0]),
                expected,
                "{server} {bind}"
            );
        }
    }
}

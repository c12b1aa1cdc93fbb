//! A configuration that is loaded for rehearsals.

use crate::files::{Offline, PATTERN_HOSTS, resolve_pattern};
use crate::isolate::{is_opaque_filter, isolate};
use haproxy_cfg_parser::model::{Address, Host, Mode, Place, Proxy, Statement};
use haproxy_cfg_parser::{Config, Diagnostic, Severity, Source, World};
use lb_core::compile::{self, BindSpec, Plan};
use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::sync::Arc;

/// Keywords whose files only `lb diff` reads, to compare them.
const UNUSED_FILES: &[&str] =
    &["ca-file", "crl-file", "crt", "lua-load", "lua-load-per-thread", "tls-ticket-keys"];
const MAX_UNRESOLVED: usize = 20;

pub struct Subject {
    /// The configuration as written.
    pub config: Config,
    pub(crate) plan: Arc<Plan>,
    pub(crate) statements: Vec<Statement>,
    pub(crate) files: BTreeMap<String, Vec<u8>>,
    /// The assumptions that every request has: about host names and runtime changes.
    pub(crate) unresolved: Vec<(Place, String)>,
    pub(crate) runtime_changes: Vec<String>,
    pub(crate) has_opaque_filters: bool,
    pub(crate) runtime: tokio::runtime::Runtime,
    lines: HashMap<Place, usize>,
}

fn alerts(diagnostics: &[Diagnostic]) -> String {
    diagnostics
        .iter()
        .filter(|one| one.severity == Severity::Alert)
        .map(|one| format!("[ALERT] {}\n", one.message))
        .collect()
}

/// Describes what stands for the host names in `networks`, in plain `patterns` and on `bind` lines.
fn describe_hosts(
    statements: &[Statement],
    plan: &Plan,
    networks: &BTreeMap<String, IpAddr>,
    mut patterns: BTreeMap<String, IpAddr>,
) -> Vec<(Place, String)> {
    let describe = |line: &Statement, word: &str, address: IpAddr, mask: &str| {
        (line.place.clone(), format!("the pattern '{word}' stands for {address}{mask}; it is not resolved"))
    };
    let mut all = Vec::new();
    for line in statements {
        for (previous, word) in line.words.iter().zip(line.words.iter().skip(1)) {
            let (name, mask) = word.split_at(word.find('/').unwrap_or(word.len()));
            let is_network = !mask.is_empty() || previous == "except";
            let address = if is_network { networks.get(name).copied() } else { patterns.remove(name) };
            all.extend(address.map(|address| describe(line, word, address, mask)));
        }
    }
    // The remaining patterns are in list files.
    if let Some(first) = statements.first() {
        all.extend(patterns.iter().map(|(name, address)| describe(first, name, *address, "")));
    }
    for bind in &plan.binds {
        if let Address::Inet { host: Host::Name(name), .. } = &bind.address {
            all.push((
                bind.place.clone(),
                format!("'{name}' stands for any IPv4 address; it is not resolved"),
            ));
        }
    }
    all.dedup();
    let omitted = all.split_off(all.len().min(MAX_UNRESOLVED));
    all.extend(
        omitted
            .first()
            .map(|(place, _)| (place.clone(), format!("{} more host names are not resolved", omitted.len()))),
    );
    all
}

impl Subject {
    /// Loads a configuration. `node` returns the name of the node, unless that is `localpeer` or the host name.
    ///
    /// # Errors
    /// Returns all errors in the configuration.
    pub fn load(
        sources: &[Source],
        world: &dyn World,
        node: impl FnOnce(&Config) -> Option<String>,
    ) -> Result<Self, String> {
        _ = lb_proxy::trace::OFFLINE_RESOLVER.set(resolve_pattern);
        let world = Offline { real: world, is_parsing: true.into(), read: Default::default() };
        let (config, diagnostics, mut statements) =
            haproxy_cfg_parser::parse_with_statements(sources, &world);
        world.is_parsing.set(false);
        let networks = PATTERN_HOSTS.take();
        Some(alerts(&diagnostics)).filter(|text| !text.is_empty()).map_or(Ok(()), Err)?;
        let options =
            compile::Options { threads: 1, maxconn: 1000, world: &world, previous: None, held: &[] };
        let (plan, _) = compile::compile(&Arc::new(isolate(config.clone(), node(&config))), &options)
            .map_err(|all| alerts(&all))?;
        statements
            .retain(|line| line.is_active && line.words.first().is_some_and(|word| !word.starts_with('.')));
        for pair in statements
            .iter()
            .flat_map(|line| line.words.windows(2))
            .filter(|pair| UNUSED_FILES.contains(&pair[0].as_str()))
        {
            if !world.read.borrow().contains_key(&pair[1]) {
                _ = world.read(pair[1].as_ref());
            }
        }
        Ok(Self {
            unresolved: describe_hosts(&statements, &plan, &networks, PATTERN_HOSTS.take()),
            runtime_changes: Vec::new(),
            has_opaque_filters: config
                .proxies
                .iter()
                .flat_map(Proxy::filter_lines)
                .any(|(name, ..)| is_opaque_filter(name)),
            lines: statements.iter().map(|line| line.place.clone()).zip(0..).collect(),
            runtime: tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()
                .map_err(|error| error.to_string())?,
            plan: Arc::new(plan),
            files: world.read.take(),
            config,
            statements,
        })
    }

    /// Records the settings that a running lb has changed, so that the reports name them.
    pub fn note_runtime_changes(&mut self, settings: &[String]) {
        self.runtime_changes = settings.to_vec();
        if let Some(first) = self.statements.first().filter(|_| !settings.is_empty()) {
            let text = format!("the runtime changes to these have no effect: {}", settings.join("; "));
            self.unresolved.push((first.place.clone(), text));
        }
    }

    pub(crate) fn line(&self, place: &Place) -> String {
        self.lines.get(place).map(|index| self.statements[*index].text()).unwrap_or_default()
    }

    pub(crate) fn frontend(&self, name: &str) -> Option<&Proxy> {
        self.config.proxies.iter().find(|proxy| proxy.name == name && proxy.kind.is_frontend())
    }

    pub(crate) fn backend(&self, name: &str) -> Option<&Proxy> {
        self.config.proxies.iter().find(|proxy| proxy.name == name && proxy.kind.is_backend())
    }

    /// Lists the listeners of the HTTP and TCP frontends.
    pub(crate) fn listeners(&self) -> impl Iterator<Item = &BindSpec> {
        self.plan.binds.iter().filter(|bind| {
            bind.listener
                .frontend
                .load()
                .as_ref()
                .is_some_and(|frontend| matches!(frontend.mode, Mode::Http | Mode::Tcp))
        })
    }
}

//! A configuration that is loaded for rehearsals.

use crate::files::{Offline, PATTERN_HOSTS, resolve_pattern};
use crate::isolate::{is_opaque_filter, isolate};
use haproxy_cfg_parser::model::{Mode, Place, Proxy, Statement};
use haproxy_cfg_parser::{Config, Diagnostic, Severity, Source, World};
use lb_core::compile::{self, BindSpec, Plan};
use std::collections::{BTreeMap, HashMap};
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
    /// The assumptions about host names in address patterns.
    pub(crate) unresolved: Vec<(Place, String)>,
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

impl Subject {
    /// # Errors
    /// Returns all errors in the configuration.
    pub fn load(sources: &[Source], world: &dyn World) -> Result<Self, String> {
        _ = lb_proxy::trace::OFFLINE_RESOLVER.set(resolve_pattern);
        let world = Offline { real: world, read: Default::default() };
        let (config, diagnostics) = haproxy_cfg_parser::parse(sources, &world);
        Some(alerts(&diagnostics)).filter(|text| !text.is_empty()).map_or(Ok(()), Err)?;
        let options =
            compile::Options { threads: 1, maxconn: 1000, world: &world, previous: None, held: &[] };
        let (plan, _) =
            compile::compile(&Arc::new(isolate(config.clone())), &options).map_err(|all| alerts(&all))?;
        let mut statements = haproxy_cfg_parser::statements(sources, &world);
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
        let unresolved = PATTERN_HOSTS
            .take()
            .into_iter()
            .take(MAX_UNRESOLVED)
            .filter_map(|(name, address)| {
                let line = statements.iter().find(|line| line.words.contains(&name)).or(statements.first())?;
                Some((
                    line.place.clone(),
                    format!("the pattern '{name}' stands for {address}; it is not resolved"),
                ))
            })
            .collect();
        Ok(Self {
            unresolved,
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

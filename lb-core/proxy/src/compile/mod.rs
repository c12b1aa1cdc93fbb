//! Compiles the parsed configuration into a runnable plan: resolves names, compiles rules and
//! collects all errors.
//!
//! [`compile`] first builds the objects that proxies share, then compiles each proxy on its own, and finally *links*
//! them: it resolves the names by which proxies and servers refer to each other. All files are read through a `World`,
//! the parser's abstraction of the file system and the resolver.

mod backend;
mod bind;
mod check;
mod default_path;
mod dynamic;
mod dynamic_backend;
mod engine;
mod extras;
mod failover;
mod filter_sequence;
mod frontend;
mod fullconn;
mod grants;
mod header_names;
mod http_client;
mod http_version;
mod ids;
mod link;
#[cfg(test)]
mod list_tests;
mod modules;
mod page;
mod peers;
mod registry;
mod sections;
mod socket;
mod state_file;
mod supported;
mod tiers;
mod tls;
mod transport;
mod tuning;
mod unused_acls;
mod validation;
mod variable;
mod vip;

pub use check::settings as check_settings;
pub use default_path::rebase;
pub use dynamic::{
    DeleteBlocker, add_discovered, configures_tiers, delete_servers, dynamic_server_keywords, removable,
};
pub(crate) use dynamic::{add_server, check_server, check_unreferenced, delete_server, restore_server};
pub use dynamic_backend::backend_removable;
pub(crate) use dynamic_backend::{add_backend, check_backend, check_backend_unused, delete_backend};
pub use http_client::connector as http_connector;
pub use registry::succeed;
pub(crate) use registry::{Snapshot, Tunable, repeat_server_changes};
pub use registry::{activate, prepare, retire};
pub(crate) use registry::{repeat_deletions_and_additions, starts_published};
pub use sections::sections;
pub use sections::tls_files;
pub use supported::{Gap, Kind, Support, gaps, supports};
pub use variable::evaluate;
pub use vip::Vip;

pub use crate::model::plan::{BindSpec, Context, Directory, Plan, Saved, Variables};
pub use haproxy_cfg_parser::pinned;

use crate::base::http::case::Cases;
use crate::base::log::ring::Ring;
use crate::base::pattern::{ListCache, References};
use crate::base::sample::Place;
use crate::base::table::{MOST_NODES, Tables};
use crate::model::acl::Condition;
use crate::model::connect::Engine;
use crate::model::log::Outlet;
use crate::model::module;
use crate::model::peers::Section;
use crate::model::plan::{Memo, MessageLimits, ReloadState, SharedObjects, guid};
use crate::model::proxy::{Backend, Backends, Frontend, Listener};
use crate::model::resolve::Resolvers;
use crate::model::server::Server;
use haproxy_cfg_parser::model::{self, Config};
use haproxy_cfg_parser::raw::list;
use haproxy_cfg_parser::setting;
use haproxy_cfg_parser::{Diagnostic, Severity, World};
use ids::IdAllocator;
use lb_tls::Store;
use lb_wire::http::h2;
use lb_wire::lease::ListenLeases;
use parking_lot::Mutex;
use std::collections::{HashMap, HashSet};
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use validation::DiscardedBackends;

pub use grants::grants;
pub use state_file::state_files;

/// Inputs to the configuration compiler other than the configuration itself, supplied by the calling
/// process.
#[derive(Clone, Copy)]
pub struct Options<'a> {
    /// Number of traffic threads.
    pub threads: usize,
    /// The global `maxconn`, either configured or computed.
    pub maxconn: u64,
    /// The file system from which files referenced by rules are read.
    pub world: &'a dyn World,
    /// The running configuration, if this is a reload. Its servers and counters are carried over by name.
    /// Compiling does not modify it.
    pub previous: Option<&'a Plan>,
    /// The cluster's VIPs, whichever node currently holds them. This node listens on a VIP only while it holds the
    /// VIP's lease ([`Plan::permits`]).
    pub held: &'a [Vip],
    /// Whether the plan will carry traffic.
    pub plan_use: PlanUse<'a>,
}

impl<'a> Options<'a> {
    /// Returns the options of a first plan with one thread and no VIPs.
    pub fn new(world: &'a dyn World) -> Self {
        Self { threads: 1, maxconn: 1000, world, previous: None, held: &[], plan_use: PlanUse::Traffic }
    }
}

/// The purpose for which a plan is compiled.
#[derive(Clone, Copy)]
pub enum PlanUse<'a> {
    Traffic,
    /// The plan only shows that the configuration is valid, and which files and sockets it needs. Its lists are not
    /// indexed, and not even checked if this cache of an earlier plan has them. It may lack its backends.
    Validation(&'a ListCache),
}

impl PlanUse<'_> {
    fn list_cache(self, previous: Option<&Plan>) -> ListCache {
        match self {
            Self::Traffic => previous.map(|plan| plan.list_cache.successor(false)).unwrap_or_default(),
            Self::Validation(earlier) => earlier.successor(true),
        }
    }
}

/// Compiles a configuration into a plan and a list of warnings.
///
/// # Errors
/// Returns all diagnostics, including warnings, if any of them is an error.
pub fn compile(
    config: &Arc<Config>,
    options: &Options<'_>,
) -> Result<(Plan, Vec<Diagnostic>), Vec<Diagnostic>> {
    // Record the files that are read, so that the plan can list them as its inputs.
    let recording = crate::model::plan::Recording::new(options.world);
    // `Rebased` resolves relative paths against a `default-path`. Each proxy can have its own, so the proxies start
    // from `unrebased_options`. All other sections share one `default-path`.
    let unrebased_options = &Options { world: &recording, ..*options };
    let world = haproxy_cfg_parser::Rebased::new(
        unrebased_options.world,
        config,
        &default_path::shared_place(config),
    );
    let options = &Options { world: &world, ..*options };

    // The proxies use the modules' state and the header spellings, so both must be ready first.
    let mut compiler = Compiler::new(config, options, unrebased_options.world);
    compiler.compile_modules(config, options);
    let ring_servers = compiler.compile_ring_servers(config, options);
    let peers = compiler.link_tables_and_compile_peers(config, options);
    compiler.header_cases = compiler.load_header_cases(config, options);
    compiler.compile_proxies(config, unrebased_options);

    // These steps need the certificates, listeners and names of all proxies. `load_for_jwt` comes first, because it
    // adds certificates and diagnostics to the store.
    compiler.store.load_for_jwt(options.world);
    compiler.diagnostics.extend(tls::store_diagnostics(&compiler.store));
    compiler.diagnostics.extend(bind::set_socket_options(&mut compiler.binds, config, options.held));
    compiler.store.schedule_ocsp_updates();
    let http_client = compiler.http_client(config, options);
    let tracking = compiler.link(config);
    let (variables, diagnostics) = Variables::compile(config, options.world);
    compiler.diagnostics.extend(diagnostics);

    if compiler.has_errors() {
        return Err(without_duplicates(compiler.diagnostics));
    }

    compiler.store.finish_loading(options.previous.map(|plan| &*plan.store));
    let unused = unused_acls::compile(config, &compiler.references, unrebased_options.world);
    compiler.directory.unused_acls.get_or_init(|| unused);
    compiler.referred.extend(link::referred_by_acls(config));
    // The servers and backends that the configuration refers to cannot be deleted at run time.
    let referenced_servers = compiler.pinned(&tracking);
    let referenced_backends = compiler.referenced_backends();
    let first_lease = compiler.leases.all().next().cloned().unwrap_or_default();
    let maxconn = u32::try_from(options.maxconn).unwrap_or(u32::MAX);
    let limits = &config.global.limits;
    let MessageLimits { bufsize, maxrewrite, max_headers } = MessageLimits::new(&config.global.tune);

    // Bodies are exposed to sample fetches only if something reads them.
    let read_bodies = ReadBodies::find(config, &compiler.context(config, options.world));

    let plan = Plan {
        threads: options.threads.max(1),
        bufsize,
        large_bufsize: large_bufsize(&config.global),
        maxrewrite,
        shows_bodies: read_bodies.requests,
        shows_answers: read_bodies.responses,
        serves_http2: config.serves_http2(),
        pipes: pipes(&config.global, options),
        max_headers,
        http2: http2(&config.global, "fe"),
        connections: registry::connections(options.previous, maxconn),
        connection_rate: registry::rate_limit(options, limits.connections, |plan| &plan.connection_rate),
        session_rate: registry::rate_limit(options, limits.sessions, |plan| &plan.session_rate),
        tls_max: limits.tls_connections.and_then(|max| u32::try_from(max).ok()).unwrap_or(0),
        tls_rate: registry::rate_limit(options, limits.tls, |plan| &plan.tls_rate),
        // The rates of key exchanges (full TLS handshakes) with clients, at index 0, and with servers, at index 1.
        // They are measured, but not limited.
        tls_keys: [0, 1].map(|side| registry::rate_limit(options, None, |plan| &plan.tls_keys[side])),
        maxconn,
        // The program, which computes the file descriptor limits, sets this field after compiling.
        maxconn_reserve: 0,
        binds: compiler.binds,
        frontends: compiler.frontends,
        backends: Arc::new(Backends::new(compiler.backends).with_disabled(config)),
        references: compiler.references.finish(),
        list_cache: Arc::clone(&compiler.references.cache),
        inputs: recording.take(),
        store: compiler.store,
        modules: compiler.modules,
        acmes: config.acmes.iter().cloned().map(Arc::new).collect(),
        http_client,
        resolvers: compiler.resolvers,
        rings: compiler.rings,
        tables: compiler.tables,
        peers,
        outlets: ring_servers,
        checks: check::settings(config, options),
        tracking,
        config: Arc::clone(config),
        saved: Mutex::new(compiler.saved),
        inheritance: Mutex::default(),
        pinned: referenced_servers,
        referenced_backends,
        directory: compiler.directory,
        header_cases: compiler.header_cases,
        revised: tokio::sync::watch::Sender::default(),
        // A permit is the lease that lets this node listen on the VIPs of one group.
        permit: first_lease,
        permits: compiler.leases,
        variables,
        generation: options.previous.map_or(0, |plan| plan.generation + 1),
        hard_stop_after: config.global.hard_stop_after,
        tuning: tuning::compile(&config.global),
        compression_rate: config.global.get(setting::MAXCOMPRATE).unwrap_or(0).into(),
        hardening: hardening_profiles(config),
    };

    link::attach_frontends(&plan);
    compiler.diagnostics.extend(dynamic::check_discoveries(&plan, options.world));
    compiler.diagnostics.extend(modules::link(&plan, options));
    if compiler.diagnostics.iter().any(|diagnostic| diagnostic.severity == Severity::Alert) {
        return Err(without_duplicates(compiler.diagnostics));
    }
    if options.previous.is_none() && !compiler.is_validating {
        registry::initialise(&plan);
    }
    Ok((plan, without_duplicates(compiler.diagnostics)))
}

/// Compiles the `http-hardening` sections. Checks that are off are evaluated only if a fetch reports their findings.
fn hardening_profiles(config: &Config) -> lb_wire::http::hardening::Profiles {
    let reports_findings = config.uses.first(|word| word.name.ends_with(".hdng.found")).is_some();
    lb_wire::http::hardening::Profiles::new(&config.hardening, reports_findings)
}

/// The message bodies that a configuration reads.
struct ReadBodies {
    requests: bool,
    responses: bool,
}

impl ReadBodies {
    fn find(config: &Config, context: &Context<'_>) -> Self {
        let uses = |names: &[&str]| names.iter().any(|name| context.uses_fetch_prefix(name));
        let mut algorithms = config.proxies.iter().filter_map(|proxy| proxy.balance.as_ref());
        let hashes_forms = algorithms.any(|balance| balance.algorithm == "url_param");
        Self {
            requests: hashes_forms || uses(&["req.body", "req.len", "req_len"]),
            responses: uses(&["res.body", "res.len"]),
        }
    }
}

/// Removes repeated diagnostics. A line in `global` or `defaults` is compiled once per proxy that inherits it.
fn without_duplicates(mut diagnostics: Vec<Diagnostic>) -> Vec<Diagnostic> {
    let mut seen = HashSet::new();
    diagnostics.retain(|diagnostic| {
        diagnostic.place.is_none() || seen.insert((diagnostic.place.clone(), diagnostic.message.clone()))
    });
    diagnostics
}

/// Returns an error about the line at `place`.
fn line_error(place: &model::Place, text: &str) -> Diagnostic {
    Diagnostic::new(Severity::Alert, Some(place.clone()), format!("config : parsing [{place}] : {text}"))
}

/// Reports a mode that lb does not implement, or not with the proxy's options.
fn check_mode(proxy: &model::Proxy, context: &mut Context<'_>) {
    let has_independent_streams = proxy.options.has(setting::OPTION_INDEPENDENT_STREAMS);
    if proxy.mode == model::Mode::Http && has_independent_streams {
        let text = format!("proxy '{}' : {}.", proxy.name, model::Refusal::IndependentHttpStreams);
        context.error(&proxy.place, text);
    }

    if let model::Mode::Other(mode) = proxy.mode
        && !matches!(proxy.mode, model::Mode::LOG | model::Mode::UDP)
        && (mode != "spop" || proxy.kind.is_frontend())
    {
        let text = format!("proxy '{}' : 'mode {mode}' : {}.", proxy.name, model::Refusal::Mode);
        context.error(&proxy.place, text);
    }
}

/// Returns the HTTP/2 limits for the client side (`fe`) or the server side (`be`).
fn http2(global: &model::Global, side: &str) -> h2::Limits {
    let setting = |name: &str| {
        let lookup = |parts: &[&str]| {
            global
                .http2
                .iter()
                .rfind(|(keyword, _)| keyword.split('.').eq(parts.iter().copied()))
                .map(|(_, value)| *value)
        };
        let value = lookup(&["tune", "h2", side, name]).or_else(|| lookup(&["tune", "h2", name]));
        value.and_then(|value| u32::try_from(value).ok())
    };
    let MessageLimits { bufsize, maxrewrite, max_headers } = MessageLimits::new(&global.tune);
    h2::Limits {
        streams: setting("max-concurrent-streams").unwrap_or(100),
        total: setting("max-total-streams").unwrap_or(0),
        window: setting("initial-window-size").unwrap_or(65_536).max(1),
        table: setting("header-table-size").unwrap_or(4096),
        head: bufsize - maxrewrite,
        headers: max_headers,
        glitches: setting("glitches-threshold").unwrap_or(0),
    }
}

/// Returns `tune.bufsize.large`, or its default.
fn large_bufsize(global: &model::Global) -> usize {
    const DEFAULT: usize = 1 << 20;
    global.nonzero(setting::BUFSIZE_LARGE).and_then(|size| usize::try_from(size).ok()).unwrap_or(DEFAULT)
}

/// Returns the maximum number of pipes for splicing.
fn pipes(global: &model::Global, options: &Options<'_>) -> u32 {
    if global.nosplice {
        return 0;
    }
    let pipes = global.limits.pipes.unwrap_or((options.maxconn / 4).max(1));
    u32::try_from(pipes).unwrap_or(u32::MAX)
}

/// Compiles an optional condition. On `Err`, the diagnostic has already been recorded in `context`.
#[allow(clippy::result_unit_err)]
pub fn condition(
    condition: Option<&model::Condition>,
    context: &mut Context<'_>,
    place: Place,
) -> Result<Option<Condition>, ()> {
    match condition {
        None => Ok(None),
        Some(condition) => Condition::compile(condition, context, place).map(Some).ok_or(()),
    }
}

/// The parts of a plan that are compiled so far.
#[derive(Default)]
struct Compiler {
    diagnostics: Vec<Diagnostic>,
    binds: Vec<BindSpec>,
    frontends: Vec<Arc<Frontend>>,
    backends: Vec<Arc<Backend>>,
    /// The lookup table of the proxies by name. Linking fills it.
    directory: Arc<Directory>,
    resolvers: Vec<Arc<Resolvers>>,
    rings: Vec<Arc<Ring>>,
    /// The state of each extension module.
    modules: module::States,
    /// The instances of the applications of `engine pingora`, by name.
    engines: HashMap<&'static str, Arc<dyn Engine>>,
    /// The requirements of the configuration's scripts, if it has any.
    scripts: Option<Arc<module::scripted::ScriptNeeds>>,
    tables: Arc<Tables>,
    /// The header spellings from `h1-case-adjust`.
    header_cases: Option<Arc<Cases>>,
    /// The pattern lists of all ACLs and maps.
    references: Arc<References>,
    /// The loaded certificates and other TLS files.
    store: Arc<Store>,
    /// Cache of loaded server state files, by path.
    state_files: HashMap<PathBuf, state_file::StateFile>,
    /// Servers whose initial state comes from a server state file.
    saved: Vec<(Saved, Arc<Server>)>,
    /// Whether any server hostname failed to resolve.
    unresolved: bool,
    /// Backend and server names referenced by expressions.
    referred: Vec<(String, String)>,
    /// The leases that permit this node to listen on the VIPs, one per VIP group.
    leases: ListenLeases,
    /// The allocator of proxy IDs.
    ids: IdAllocator,
    memo: Arc<Memo>,
    is_validating: bool,
    /// Set if the backends are only validated, and not added to `backends`.
    discarded_backends: Option<DiscardedBackends>,
}

impl Compiler {
    /// Runs the configuration-wide checks and builds the objects that proxies share, such as stick tables and
    /// resolvers. `files` gives file access that ignores `default-path`.
    fn new(config: &Config, options: &Options<'_>, files: &dyn World) -> Self {
        let mut compiler = Self {
            diagnostics: supported::check(config),
            binds: bind::stats_sockets(config, options.previous),
            tables: Arc::new(Tables::succeed(config, options.previous.map(|plan| &*plan.tables))),
            rings: Ring::all(&config.rings, options.previous.map_or(&[], |plan| &plan.rings)),
            leases: registry::listen_leases(options.previous, config),
            references: Arc::new(References::with_cache(options.plan_use.list_cache(options.previous))),
            is_validating: matches!(options.plan_use, PlanUse::Validation(_)),
            // Proxy IDs start at 2 if there is a `stats socket`, because HAProxy gives ID 1 to its internal
            // proxy for that socket.
            ids: IdAllocator::new(
                config.proxies.iter().filter_map(|proxy| proxy.id),
                if config.global.stats_sockets.is_empty() { 1 } else { 2 },
            ),
            ..Self::default()
        };

        if compiler.is_validating {
            compiler.discarded_backends = DiscardedBackends::new(config);
        }

        compiler.diagnostics.extend(vip::check(config, options));
        compiler.diagnostics.extend(failover::check(config));
        compiler.diagnostics.extend(bind::check_misplaced_keywords(config));
        compiler.diagnostics.extend(bind::check_address_families(config));
        compiler.diagnostics.extend(guid::check(config));
        compiler.diagnostics.extend(default_path::check(config, files));
        compiler.store = tls::store(config, options, &mut compiler.diagnostics);

        let mut context = compiler.context(config, options.world);
        tiers::check_nodes(&mut context);
        if let Err(text) = ReloadState::from_config(config) {
            context.alert(text);
        }
        compiler.resolvers = registry::resolvers(options.previous, &mut context);
        compiler.diagnostics.extend(context.take_diagnostics());
        compiler
    }

    fn has_errors(&self) -> bool {
        self.diagnostics.iter().any(|diagnostic| diagnostic.severity == Severity::Alert)
    }

    /// Creates the context for compiling anything outside a proxy.
    ///
    /// The context shares only the compiler's TLS store and script requirements. Tables, rings, resolvers and the
    /// other shared objects start empty. The caller sets those that it needs, and collects the diagnostics
    /// afterwards.
    fn context<'a>(&self, config: &'a Config, world: &'a dyn World) -> Context<'a> {
        let store = Arc::clone(&self.store);
        let scripts = self.scripts.clone();
        Context { read: Some(world), store, scripts, ..Context::new(config, None) }
    }

    /// Compiles the configuration of each extension module, such as the cache.
    fn compile_modules(&mut self, config: &Config, options: &Options<'_>) {
        let mut context = self.context(config, options.world);
        context.tables = Arc::clone(&self.tables);
        context.references = Arc::clone(&self.references);
        context.rings.clone_from(&self.rings);
        context.directory = Arc::clone(&self.directory);
        self.modules = modules::states(options, &mut context);
        self.diagnostics.extend(context.take_diagnostics());
        self.scripts = context.scripts;
    }

    /// Compiles the settings of lb's internal HTTP client.
    fn http_client(
        &mut self,
        config: &Config,
        options: &Options<'_>,
    ) -> Arc<crate::model::plan::http_client::Settings> {
        let mut context = self.context(config, options.world);
        let needs_tls = self.store.updates.is_any_enabled() || self.scripts.is_some();
        let settings = http_client::settings(&self.resolvers, needs_tls, &mut context);
        self.diagnostics.extend(context.take_diagnostics());
        Arc::new(settings)
    }

    /// Compiles the `server` lines of `ring` sections.
    fn compile_ring_servers(&mut self, config: &Config, options: &Options<'_>) -> Vec<Arc<Outlet>> {
        let mut context = self.context(config, options.world);
        let previous = options.previous.map_or(&[][..], |plan| &plan.outlets);
        let outlets =
            Outlet::all(&config.rings, &self.rings, previous, &transport::static_transport, &mut context);
        self.diagnostics.extend(context.take_diagnostics());
        outlets
    }

    /// Collects the header spellings from `h1-case-adjust` and `h1-case-adjust-file`.
    fn load_header_cases(&mut self, config: &Config, options: &Options<'_>) -> Option<Arc<Cases>> {
        let mut names = config.global.header_cases.clone();
        if let Some((file, place)) = &config.global.header_case_file {
            let mut context = Context::new(config, None);
            let content = list::read(options.world, file.as_path());
            let file = file.display();
            match content {
                Ok(content) => {
                    for (line, entry) in list::entries(&content) {
                        match entry.split_whitespace().nth(1) {
                            Some(name) => names.push(name.into()),
                            None => {
                                let text =
                                    format!("h1-case-adjust-file: line {line} of file '{file}' is ignored");
                                context.advise(place, format!("{text}; it needs two header names."));
                            }
                        }
                    }
                }
                Err(error) => {
                    let reason = haproxy_cfg_parser::file::reason_suffix(&error);
                    context.error(place, format!("h1-case-adjust-file: failed to load '{file}'{reason}."));
                }
            }
            self.diagnostics.extend(context.take_diagnostics());
        }
        let cases = Cases::new(names.iter().map(|name| name.as_bytes()));
        (!cases.is_empty()).then(|| Arc::new(cases))
    }

    /// Links the stick tables to their `write-to` targets, warns about cluster-wide tables that cannot count on all
    /// nodes, and compiles the `peers` sections with their listeners.
    fn link_tables_and_compile_peers(&mut self, config: &Config, options: &Options<'_>) -> Vec<Arc<Section>> {
        let mut context = self.context(config, options.world);
        if let Err(text) = self.tables.link_write_to() {
            context.alert(text);
        }
        for table in self.tables.all().iter().filter(|table| table.spec.cluster) {
            check_cluster_table(&table.spec.place, &mut context);
        }

        let sections = peers::sections(config, &self.tables, options, &mut context);
        self.diagnostics.extend(context.take_diagnostics());
        for (section, line) in &sections {
            if let Some(line) = line {
                self.binds.extend(bind::peers_listeners(section, line, options.previous));
            }
        }
        sections.into_iter().map(|(section, _)| section).collect()
    }

    /// Compiles all enabled proxies. Disabled proxies still take an ID.
    fn compile_proxies(&mut self, config: &Config, options: &Options<'_>) {
        let incoming_by_backend = fullconn::incoming_maxconn(config, options);
        for proxy in &config.proxies {
            let id = self.ids.assign(proxy.id);
            if !proxy.disabled {
                let incoming_maxconn =
                    incoming_by_backend.get(proxy.name.as_str()).copied().unwrap_or_default();
                self.compile_proxy(config, proxy, id, incoming_maxconn, options);
            }
        }
        for section in &config.log_forwards {
            // A `log-forward` section has no proxy ID, and no frontend sends connections to it.
            self.compile_proxy(config, &section.to_frontend(), 0, 0, options);
        }
        if self.unresolved {
            let message = "Failed to initialize server(s) addr.".to_owned();
            self.diagnostics.push(Diagnostic::new(Severity::Alert, None, message));
        }
    }

    /// Compiles one proxy. `incoming_maxconn` is the maximum number of connections that frontends can send to it.
    fn compile_proxy(
        &mut self,
        config: &Config,
        proxy: &model::Proxy,
        id: u32,
        incoming_maxconn: u64,
        options: &Options<'_>,
    ) {
        // As in HAProxy, `default-path` does not apply to state files.
        let unrebased_world = options.world;
        let world = haproxy_cfg_parser::Rebased::new(options.world, config, &proxy.place);
        let options = &Options { world: &world, ..*options };
        let objects = SharedObjects {
            directory: Arc::clone(&self.directory),
            tables: Arc::clone(&self.tables),
            references: Arc::clone(&self.references),
            store: Arc::clone(&self.store),
        };
        let mut context = Context::with_objects(config, Some(proxy), objects);
        context.read = Some(options.world);
        context.scripts.clone_from(&self.scripts);
        context.memo = Some(Arc::clone(&self.memo));
        context.is_validating = self.is_validating;
        // `reach` determines the backend's default `fullconn`.
        context.reach = incoming_maxconn;
        context.resolvers.clone_from(&self.resolvers);
        context.rings.clone_from(&self.rings);
        context.cases.clone_from(&self.header_cases);
        context.modules.clone_from(&self.modules);
        context.engines = std::mem::take(&mut self.engines);

        let (server_states, problem) =
            state_file::load(config, proxy, &mut self.state_files, unrebased_world);
        context.states = server_states.cloned().unwrap_or_default();
        if let Some((severity, message)) = problem {
            context.record(Diagnostic::new(severity, None, message));
        }
        context.filters = modules::filters(proxy, &mut context);
        check_mode(proxy, &mut context);

        let mut logger = None;
        if proxy.kind.is_frontend() {
            let binds = bind::binds(proxy, options, &self.leases, &mut context);
            let listeners: Vec<Weak<Listener>> =
                binds.iter().map(|spec| Arc::downgrade(&spec.listener)).collect();
            let frontend = frontend::frontend(proxy, id, listeners, options, &mut context);
            logger.clone_from(&frontend.log.logger);
            let frontend = Arc::new(frontend);
            if proxy.mode == model::Mode::LOG {
                // As in HAProxy, `log-forward` sections are absent from statistics and the runtime API.
                for spec in &binds {
                    spec.listener.frontend.store(Some(Arc::clone(&frontend)));
                }
            } else {
                self.frontends.push(frontend);
            }
            self.binds.extend(binds);
        }

        if proxy.kind.is_backend() {
            let logger = logger.or_else(|| frontend::logger(proxy, &mut context));
            if let Some(mut backend) = backend::backend(proxy, id, options, &mut context) {
                backend.logger = logger;
                // The two sides of a `listen` section have the same ID. Its rules and statistics page are compiled only
                // once, with the frontend, but also apply to requests that other frontends route to the backend.
                if let Some(frontend) = self.frontends.last()
                    && frontend.id == id
                {
                    backend.listen_rules = Some(Box::new(frontend.rules.clone()));
                    backend.page.clone_from(&frontend.page);
                    backend.reads_http |= frontend.reads_http;
                }
                match &mut self.discarded_backends {
                    Some(discarded) => discarded.add(backend),
                    None => self.backends.push(Arc::new(backend)),
                }
            }
        }

        self.diagnostics.extend(context.take_diagnostics());
        self.engines = context.engines;
        self.unresolved |= context.unresolved;
        self.referred.append(&mut context.referred);
        self.saved.append(&mut context.saved);
    }
}

/// Warns about the shared stick table at `place`, if the `cluster` section is missing or has too many nodes.
fn check_cluster_table(place: &model::Place, context: &mut Context<'_>) {
    let Some(cluster) = &context.config.cluster else {
        let text = "'stick-table' : there is no 'cluster' section, so this table counts on this node only.";
        context.warning(place, text);
        return;
    };
    let count = cluster.nodes.iter().filter(|node| !node.witness).count();
    let limit = MOST_NODES + 1;
    if count > limit {
        let text = format!(
            "'stick-table' : a shared table supports at most {limit} nodes that carry traffic, but there are {count}, so \
             counts can be lost. Remove nodes, or make them witnesses."
        );
        context.advise(place, text);
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::compile;
    use crate::testing::options;
    use haproxy_cfg_parser::{Source, SystemWorld, parse};
    use std::sync::Arc;

    #[test]
    fn an_inherited_line_gets_one_warning() {
        let text = "defaults shared
                mode http
                http-request set-header x-query %[query(other)]
            frontend a
                bind 127.0.0.1:80
            frontend b
                bind 127.0.0.1:81\n";
        let (config, _) = parse(&[Source::new("a.cfg", text)], &SystemWorld::default());
        let (_, warnings) = compile(&Arc::new(config), &options(None)).unwrap();
        let count = warnings.iter().filter(|warning| warning.message.contains("'query' ignores")).count();
        assert_eq!(count, 1, "{warnings:#?}");
    }
}

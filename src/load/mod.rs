//! Reads, validates and compiles the configuration files given on the command line.
//!
//! A load has three steps: [`sources`] reads the files, [`parse`] builds a `Config`, and [`compile()`] prints the
//! diagnostics and builds the `Plan` that the engine runs. [`load`] performs all three at startup, and [`reload`]
//! repeats them. They access the system through a `world` (see [`Machine`]), so that the same code can validate pushed
//! files before they are written, or run in a worker that cannot read the disk.

pub(crate) mod affinity;
pub(crate) mod cluster;
pub(crate) mod copies;
mod error;
pub(crate) mod fixed;
pub(crate) mod identity;
pub(crate) mod limits;
mod machine;
mod masking;
pub(crate) mod overlay;
mod passphrase;
pub(crate) mod program;
pub(crate) mod refresh;
pub(crate) mod reload;
pub(crate) mod restricted;
pub(crate) mod scheduling;
mod thread_warnings;
pub(crate) mod tls_library;
pub(crate) mod world;

use error::PushError;
pub(crate) use error::{ClusterChangeError, LoadError, ProgramError, ReloadError, RestartError};
pub(crate) use machine::{Fact, Machine};
pub(crate) use refresh::LoadKind;
pub(crate) use world::HostWorld;

use crate::cli::message::Messages;
use crate::cli::{Action, Options, version};
use crate::sys;
use cluster::{LocalState, Membership, Purpose};
use haproxy_cfg_parser::model::{Address, Cluster, Config, Host, Peers};
use haproxy_cfg_parser::raw;
use haproxy_cfg_parser::{self as parser, Diagnostic, Severity, SystemWorld, World, setting};
use identity::Identity;
use lb_engine::compile;
use lb_proxy::builtin::fetch::random::uuid7;
use lb_proxy::compile::{Plan, PlanUse};
use lb_proxy::model::resolve;
use limits::Limits;
use passphrase::Decrypting;
use std::io;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use world::ENVIRONMENT;

/// The name and content of a configuration file.
pub(crate) type SavedFile = (String, Vec<u8>);

/// Size above which the configuration files of a single node are not kept in memory.
const MAX_SAVED_BYTES: usize = 32 << 20;
/// Time for which a starting node waits for an address or interface that it has never found before.
const NETWORK_TIMEOUT: Duration = Duration::from_secs(20);
const NETWORK_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// A valid configuration and everything derived from it.
pub(crate) struct Loaded {
    /// The parsed configuration, with command-line overrides applied.
    pub(crate) config: Arc<Config>,
    /// User and group that the worker switches to.
    pub(crate) identity: Identity,
    /// File descriptor and connection limits.
    pub(crate) limits: Limits,
    /// The compiled configuration that the engine runs.
    pub(crate) plan: Arc<Plan>,
    /// This node's cluster settings; only set at startup.
    pub(crate) membership: Option<Membership>,
    /// Cluster credentials read on a reload, which replace those of the running node.
    pub(crate) renewed_credentials: Option<lb_consensus::transport::Identity>,
    /// The text of the configuration files. With it, the master can start this configuration again, whatever is on the
    /// disk: to replace a stuck worker, or after a new worker has failed. Without a cluster, this is empty if the
    /// text exceeds [`MAX_SAVED_BYTES`].
    pub(crate) sources: Vec<SavedFile>,
    /// What the privileged process stores for a cluster node once this configuration runs.
    pub(crate) local_state: LocalState,
}

/// The worker that a starting process replaces.
#[derive(Clone, Copy)]
pub(crate) struct Replaced<'a> {
    /// The configuration files to use instead of those on the disk. If this is empty, the disk is read.
    pub(crate) sources: &'a [SavedFile],
    /// The files that a version loads from memory.
    pub(crate) kind: &'a LoadKind,
    /// The data directory of its cluster node.
    pub(crate) data_dir: Option<&'a str>,
}

impl Loaded {
    /// Returns whether the configuration gives the process anything to do: it has a listener or a runtime API
    /// socket. Every cluster node has such a socket.
    pub(crate) fn has_work(&self) -> bool {
        let proxies = &self.config.proxies;
        self.config.private_socket.is_some()
            || proxies.iter().any(|proxy| !proxy.disabled && !proxy.binds.is_empty())
            || self
                .config
                .log_forwards
                .iter()
                .any(|section| !section.binds.is_empty() || !section.datagrams.is_empty())
            || !self.config.global.stats_sockets.is_empty()
            || self.config.peers.iter().any(|section| self.replicates_tables(section))
    }

    /// Returns whether this process is a member of a `peers` section that has tables, and so listens for its peers.
    fn replicates_tables(&self, section: &Peers) -> bool {
        let local = self.config.environment.iter().find(|(name, _)| name == "HAPROXY_LOCALPEER");
        let is_member = local.is_some_and(|(_, name)| section.peers.iter().any(|peer| peer.name == *name));

        let mut proxy_tables = self.config.proxies.iter().flat_map(|proxy| &proxy.stick_table);
        let is_referenced = proxy_tables.any(|table| table.peers.as_ref() == Some(&section.name));
        is_member && !section.disabled && (is_referenced || !section.stick_tables.is_empty())
    }
}

/// Whether a configuration is loaded at startup or on a reload.
#[derive(Clone, Copy)]
enum Stage<'a> {
    /// Initial load, before anything runs.
    Start,
    /// A reload in place, or the validation of files for one.
    Reload {
        /// The running worker's number of traffic threads.
        threads: usize,
        /// The running plan, whose state the new one takes over. A monitor has none.
        previous: Option<&'a Plan>,
        plan_use: PlanUse<'a>,
        /// The `cluster` section with which the node runs after the reload. It may differ from the one in the files.
        cluster: Option<&'a Cluster>,
        /// Reads the node's cluster credentials. The `world` of a pushed configuration is not permitted to read them.
        credential_files: &'a dyn World,
    },
}

/// Reads, validates and compiles the configuration at startup, printing all diagnostics.
///
/// # Errors
/// Fails if there is no configuration file, or if the configuration is unreadable or invalid. The process
/// then exits with code 1.
pub(crate) fn load(
    options: &Options,
    messages: &Messages,
    replaced: Option<Replaced<'_>>,
) -> Result<Loaded, LoadError> {
    prepare(options)?;
    if options.action == Action::Run
        && let Some(file) = options.files.first()
    {
        lb_push::disk::tree::Tree::new(file).recover().map_err(LoadError::Recovery)?;
    }

    let will_run = options.action == Action::Run;
    let mut host = HostWorld::new(options);
    if let Some(worker) = replaced {
        host = host.with_kind(worker.kind);
    }
    let world = &if will_run { host.keeping_copies() } else { host };
    let saved = replaced.map(|worker| worker.sources).unwrap_or_default();
    let sources = match saved {
        [] => sources(options, world)?,
        _ => saved.iter().map(|(name, text)| parser::Source::new(name.as_str(), text.clone())).collect(),
    };

    messages.set_mask(masking::of_variables(&sources));

    let parsed = match replaced {
        None if will_run => parse_at_start(options, sources, world, messages),
        _ => parse(options, sources, world),
    };
    if will_run && parsed.config.shared_config() == setting::SharedConfig::Off {
        copies::disable();
    }
    if parsed.is_valid() {
        let data_dir = replaced.and_then(|worker| worker.data_dir);
        cluster::kept::check_retained(data_dir, &parsed.config, world)?;
    }

    let loaded = compile(parsed, options, messages, world, Stage::Start)?;
    restricted::record_grants(&loaded.plan);
    if will_run {
        loaded.local_state.save(messages);
    }
    Ok(loaded)
}

/// Parses `sources`. During a boot, a cluster node's address or interface may not exist yet, so this retries for up
/// to [`NETWORK_TIMEOUT`].
fn parse_at_start(
    options: &Options,
    sources: Vec<parser::Source>,
    world: &dyn Machine,
    messages: &Messages,
) -> Parsed {
    let began = Instant::now();
    let mut parsed = parse_for(Purpose::Start, options, sources, world);
    if let Some(awaited) = &parsed.local_state.awaited {
        messages.notice(&format!("config : waiting up to {} s for {awaited}.", NETWORK_TIMEOUT.as_secs()));
    }

    while parsed.local_state.awaited.is_some() && began.elapsed() < NETWORK_TIMEOUT {
        std::thread::sleep(NETWORK_POLL_INTERVAL);
        let sources = parsed.sources.into_iter().map(|(name, text)| parser::Source::new(name, text));
        parsed = parse_for(Purpose::Start, options, sources.collect(), world);
    }
    parsed
}

/// Performs the one-time setup: changes the working directory and sets the predefined environment
/// variables.
pub(crate) fn prepare(options: &Options) -> Result<(), LoadError> {
    if let Some(directory) = &options.directory {
        std::env::set_current_dir(directory)
            .map_err(|source| LoadError::ChangeDirectory { path: directory.clone(), source })?;
    }
    // Record the inherited variables first, because the predefined ones are not secret.
    world::inherited_variables();
    set_predefined_variables(options).map_err(LoadError::Environment)?;
    ENVIRONMENT.get_or_init(|| SystemWorld::default().env());
    Ok(())
}

/// A configuration that has been read, but whose diagnostics have not been printed.
pub(crate) struct Parsed {
    pub(crate) config: Config,
    diagnostics: Vec<Diagnostic>,
    sources: Vec<SavedFile>,
    local_state: LocalState,
}

impl Parsed {
    /// Returns the file and line of the first error, or an empty string if no error has a location.
    fn first_error_place(&self) -> String {
        let errors = self.diagnostics.iter().filter(|diagnostic| diagnostic.severity == Severity::Alert);
        let place = errors.filter_map(|error| error.place.as_ref()).next();
        place.map(ToString::to_string).unwrap_or_default()
    }

    pub(crate) fn is_valid(&self) -> bool {
        self.diagnostics.iter().all(|diagnostic| diagnostic.severity != Severity::Alert)
    }
}

/// Parses `sources` and applies the command-line options. `world` provides access to files and the environment.
fn parse(options: &Options, sources: Vec<parser::Source>, world: &dyn Machine) -> Parsed {
    let purpose = if options.action == Action::Run { Purpose::Reload } else { Purpose::Check };
    parse_for(purpose, options, sources, world)
}

fn parse_for(
    purpose: Purpose,
    options: &Options,
    mut sources: Vec<parser::Source>,
    world: &dyn Machine,
) -> Parsed {
    // `-dV` is implemented as an extra first source, which is removed again from the lists of files below.
    if options.skips_verification {
        sources.insert(0, parser::Source::new("-dV", "global\n ssl-server-verify none\n"));
    }
    let file = options.files.first().map(PathBuf::as_path);
    let (mut config, mut diagnostics, mut local_state) = LocalState::parse(file, &mut sources, world);
    for (_, files) in config.environment.iter_mut().filter(|(name, _)| name == "HAPROXY_CFGFILES") {
        *files = files.trim_start_matches("-dV;").to_owned();
    }

    config.is_refresh = world.is_refresh();
    config.runs_as_haproxy = runs_as_haproxy();
    export_stats_sockets(&mut config);
    apply_overrides(&mut config, options);
    local_state.complete(&mut config, world, purpose, &mut diagnostics);

    let total_size: usize = sources.iter().map(|file| file.bytes.len()).sum();
    if config.cluster.is_none() && total_size > MAX_SAVED_BYTES {
        sources.clear();
    } else if options.skips_verification {
        sources.remove(0); // the lines for `-dV` are not a file
    }
    let sources = sources.into_iter().map(|file| (file.name.to_string(), file.bytes)).collect();
    Parsed { config, diagnostics, sources, local_state }
}

/// Returns whether lb was started under the name `haproxy`. A master passes its name on to each new worker.
fn runs_as_haproxy() -> bool {
    let program = PathBuf::from(std::env::args_os().next().unwrap_or_default());
    program.file_name().is_some_and(|name| name == "haproxy")
}

/// Validates and compiles a configuration, printing all diagnostics.
///
/// At [`Stage::Start`], this also applies the process-wide settings that a reload in place cannot change: the
/// environment, the TLS providers, the nice value and the CPU set.
///
/// # Errors
/// Fails if the configuration is invalid.
fn compile(
    parsed: Parsed,
    options: &Options,
    messages: &Messages,
    world: &dyn Machine,
    stage: Stage<'_>,
) -> Result<Loaded, LoadError> {
    let is_valid = parsed.is_valid();
    let Parsed { mut config, mut diagnostics, sources, local_state } = parsed;
    if is_valid && let Stage::Reload { cluster: Some(running), credential_files, .. } = stage {
        cluster::kept::check_retained(Some(&running.data_dir), &config, credential_files)?;
    }
    messages.set_quiet(config.global.quiet && !options.verbose && !options.debug);
    if is_valid && matches!(stage, Stage::Start) {
        sys::replace_environment(&config.environment).map_err(LoadError::Environment)?;
        diagnostics.extend(tls_library::start(&config));
    }

    // A reload in place cannot change the user or group.
    let mut identity = Identity::default();
    if matches!(stage, Stage::Start) {
        match Identity::resolve(&config) {
            Ok(resolved) => identity = resolved,
            Err(error) => diagnostics.push(error),
        }
    }
    diagnostics.extend(check_programs_and_acme(&config, options, stage));

    // A start needs all of a cluster node's settings. A reload only renews the running node's credentials.
    let membership = match stage {
        Stage::Start => Membership::read(&config, world, &mut diagnostics),
        Stage::Reload { .. } => None,
    };
    let renewed_credentials = match stage {
        Stage::Reload { cluster: Some(cluster), credential_files, .. } => {
            cluster::credentials(cluster, &config, credential_files, &mut diagnostics)
        }
        _ => None,
    };
    if print_diagnostics(&config, &diagnostics, messages) {
        return Err(LoadError::Invalid(Arc::new(config)));
    }

    let active_cluster = match stage {
        Stage::Start => config.cluster.clone(),
        Stage::Reload { cluster, .. } => cluster.cloned(),
    };
    let is_witness = active_cluster.as_ref().is_some_and(|cluster| cluster::is_witness(cluster, &config));
    if is_witness {
        // A witness carries no traffic, even if it has the same file as the other nodes.
        config.proxies.clear();
        config.log_forwards.clear();
    }
    if let Some(active_cluster) = &active_cluster {
        config.private_socket = cluster::private_socket::for_node(active_cluster, &config);
    }

    let config = Arc::new(config);
    let (plan, limits) = build_plan(&config, options, messages, world, stage)?;
    // Without any frontend, the VIPs are meant for other programs on the holder.
    let has_frontend = config.proxies.iter().any(|proxy| !proxy.binds.is_empty());
    if !is_witness
        && has_frontend
        && let Some(active_cluster) = &active_cluster
    {
        print_all(&unserved_vip_warnings(active_cluster, &plan), messages);
    }

    if messages.warnings() > 0 && (options.zero_warning || config.global.zero_warning) {
        return Err(LoadError::ZeroWarning(config));
    }

    Ok(Loaded {
        config,
        identity,
        limits,
        plan: Arc::new(plan),
        membership,
        renewed_credentials,
        sources,
        local_state,
    })
}

/// Computes the thread count and the limits for a valid configuration, and compiles it. Prints the diagnostics.
fn build_plan(
    config: &Arc<Config>,
    options: &Options,
    messages: &Messages,
    world: &dyn Machine,
    stage: Stage<'_>,
) -> Result<(Plan, Limits), LoadError> {
    let vips = managed_vips(config, stage);
    let (threads, previous, plan_use) = match stage {
        Stage::Start => {
            scheduling::renice_for_startup(&config.global, messages);
            // `cpu-set` comes first, because the default thread count is the number of usable CPUs.
            affinity::restrict(&config.global).map_err(LoadError::CpuSet)?;
            (scheduling::thread_count(&config.global, messages), None, PlanUse::Traffic)
        }
        Stage::Reload { threads, previous, plan_use, .. } => (threads, previous, plan_use),
    };
    let current_limits = limits::current().map_err(LoadError::ReadFdLimit)?;
    let limits = limits::compute(config, config.global.maxconn, threads as u64, current_limits);
    let maxconn = limits.maxconn;

    // `-c` compiles for one thread, to avoid allocating per-thread counters that it will not use.
    let threads = if matches!(options.action, Action::Check) { 1 } else { threads };
    let passphrase_command = config.global.words(setting::SSL_PASSPHRASE_CMD).unwrap_or_default();
    let world = &Decrypting::new(world, passphrase_command);
    let compile_options =
        lb_proxy::compile::Options { threads, maxconn, world, previous, held: &vips, plan_use };
    let (mut plan, warnings) = match compile::compile(config, &compile_options) {
        Ok(compiled) => compiled,
        Err(errors) => {
            print_all(&errors, messages);
            return Err(LoadError::Invalid(Arc::clone(config)));
        }
    };
    plan.maxconn_reserve = u32::try_from(limits.maxconn_reserve).unwrap_or(u32::MAX);
    print_all(&warnings, messages);

    let collisions = cluster::port_collisions(&plan, world);
    print_all(&collisions, messages);
    if collisions.iter().any(|collision| collision.severity == Severity::Alert) {
        return Err(LoadError::Invalid(Arc::clone(config)));
    }
    Ok((plan, limits))
}

fn print_all(diagnostics: &[Diagnostic], messages: &Messages) {
    for diagnostic in diagnostics {
        messages.diagnostic(diagnostic);
    }
}

/// Returns the errors of the `program` sections, and of the files that `acme` sections name.
fn check_programs_and_acme(config: &Config, options: &Options, stage: Stage<'_>) -> Vec<Diagnostic> {
    let mut errors = Vec::new();
    let has_master = options.worker || config.global.master_worker.is_some();
    if !config.programs.is_empty() && !has_master {
        errors.push("config : Can't use a 'program' section without master worker mode.".to_owned());
    } else if matches!(stage, Stage::Start)
        && let Err(error) = program::check_identities(config)
    {
        errors.push(error.to_string());
    }

    // A monitor has already checked these files for its worker.
    if !lb_proxy::base::privileged::has_monitor() {
        for text in lb_acme::check_files(config) {
            errors.push(format!("config : {text}"));
        }
    }

    let alert = |message| Diagnostic::new(Severity::Alert, None, message);
    errors.into_iter().map(alert).collect()
}

/// Returns the VIPs that `bind` lines may name: those of the running node and those of `config`.
fn managed_vips(config: &Config, stage: Stage<'_>) -> Vec<lb_proxy::compile::Vip> {
    let configured = match &config.cluster {
        Some(cluster) => cluster::all_vips(cluster),
        None => Vec::new(),
    };
    let mut vips = match stage {
        Stage::Start => return configured,
        Stage::Reload { cluster: None, .. } => return Vec::new(),
        Stage::Reload { cluster: Some(cluster), .. } => cluster::all_vips(cluster),
    };

    // Without a monitor, some new VIPs are not managed until the next restart. Count them already, so that
    // `bind` lines with their addresses pass validation.
    for vip in configured {
        if vips.iter().all(|known| known.ip != vip.ip) {
            vips.push(vip);
        }
    }
    vips
}

/// Checks the settings that only a start depends on: the user and group, the
/// cluster credentials and the root directory.
///
/// # Errors
/// Returns the errors that the next start would print.
pub(crate) fn check_restart(config: &Config, world: &dyn World) -> Result<(), RestartError> {
    let mut diagnostics = Vec::new();
    if let Err(error) = Identity::resolve(config) {
        diagnostics.push(error);
    }
    Membership::read(config, world, &mut diagnostics);

    let alerts = diagnostics.into_iter().filter(|diagnostic| diagnostic.severity == Severity::Alert);
    let mut errors: Vec<String> = alerts.map(|diagnostic| diagnostic.message).collect();
    if let Some(root) = &config.global.chroot
        && identity::Jail::of(root) == identity::Jail::Directory
        && !world.is_dir(root.as_path())
    {
        errors.push(format!("Cannot chroot({}).", root.display()));
    }
    if errors.is_empty() { Ok(()) } else { Err(RestartError(errors)) }
}

/// Returns a warning for each VIP that no frontend listens on.
fn unserved_vip_warnings(cluster: &Cluster, plan: &Plan) -> Vec<Diagnostic> {
    // Only the listener shows whether an IPv6 wildcard is dual-stack.
    let serves = |ip: &IpAddr| {
        plan.binds.iter().any(|spec| {
            spec.listener.covered.as_ref().is_some_and(|vips| vips.at((*ip, 0).into()).is_some())
                || covers(&spec.address, ip)
        })
    };
    let anycast = cluster.anycast.iter().map(|ip| (ip, &cluster.place));
    let vips = cluster.addresses.iter().map(|address| (&address.ip, &address.place)).chain(anycast);
    let unserved = vips.filter(|(ip, _)| !serves(ip));
    let warning = |(ip, place): (&IpAddr, &parser::model::Place)| {
        let text = format!("no frontend listens on VIP {ip}; add `bind {ip}:PORT` to a frontend.");
        Diagnostic::new(
            Severity::Warning,
            Some(place.clone()),
            format!("config : parsing [{place}] : {text}"),
        )
    };
    unserved.map(warning).collect()
}

/// Returns whether a socket bound to `address` accepts connections to `ip`.
fn covers(address: &Address, ip: &IpAddr) -> bool {
    match address {
        Address::Inet { host: Host::Any | Host::AnyV4, .. } => ip.is_ipv4(),
        Address::Inet { host: Host::AnyV6, .. } => ip.is_ipv6(),
        Address::Inet { host: Host::Ip(bound), .. } => {
            bound == ip || bound.is_unspecified() && bound.is_ipv4() == ip.is_ipv4()
        }
        _ => false,
    }
}

/// The variable that identifies a master. Its successors inherit the value.
pub(crate) const MASTER_ID_VARIABLE: &str = "HAPROXY_MASTER_ID";

/// Sets the predefined `HAPROXY_*` environment variables (HAProxy manual, section 2.3).
fn set_predefined_variables(options: &Options) -> io::Result<()> {
    let files: Vec<_> = options.files.iter().map(raw::os_text).collect();
    let host =
        || nix::unistd::gethostname().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
    let mut added = vec![
        ("HAPROXY_STARTUP_VERSION", version::VERSION.to_owned()),
        ("HAPROXY_BRANCH", version::BRANCH.to_owned()),
        ("HAPROXY_CFGFILES", files.join(";")),
        ("HAPROXY_LOCALPEER", options.local_peer.clone().unwrap_or_else(host)),
        ("HAPROXY_WORKER_ID", uuid7()),
    ];
    if options.worker {
        added.push(("HAPROXY_MWORKER", "1".to_owned()));
        added.push((MASTER_ID_VARIABLE, std::env::var(MASTER_ID_VARIABLE).unwrap_or_else(|_| uuid7())));
    }
    if !options.master_sockets.is_empty() {
        let addresses = options.master_sockets.iter().filter_map(|socket| socket.split(',').next());
        added.push(("HAPROXY_MASTER_CLI", addresses.collect::<Vec<_>>().join(";")));
    }
    sys::add_environment(&added)
}

/// Sets `HAPROXY_CLI` to the addresses of the stats sockets. As in HAProxy, the configuration itself cannot use it.
fn export_stats_sockets(config: &mut Config) {
    const NAME: &str = "HAPROXY_CLI";
    // The kernel refuses to start a program with a variable above 128 KiB.
    const MAX_ADDRESSES: usize = 1000;

    let mut addresses = Vec::new();
    for (address, _) in config.global.stats_sockets.iter().flat_map(|socket| &socket.bind.addresses) {
        match address {
            Address::Unix(path) => addresses.push(format!("unix@{}", raw::text(path))),
            Address::Abstract(name, _) => addresses.push(format!("abns@{}", raw::text(name))),
            Address::Inet { host, ports, .. } => {
                addresses.extend((ports.0..=ports.1).map(|port| match host {
                    Host::Any | Host::AnyV4 => format!("ipv4@0.0.0.0:{port}"),
                    Host::AnyV6 => format!("ipv6@[::]:{port}"),
                    Host::Ip(IpAddr::V4(ip)) => format!("ipv4@{ip}:{port}"),
                    Host::Ip(IpAddr::V6(ip)) => format!("ipv6@[{ip}]:{port}"),
                    Host::Name(name) => format!("{name}:{port}"),
                }))
            }
            _ => {}
        }
    }
    addresses.truncate(MAX_ADDRESSES);

    config.environment.retain(|(name, _)| name != NAME);
    if !addresses.is_empty() {
        config.environment.push((NAME.to_owned(), addresses.join(";")));
    }
}

/// Reads the files and directories that `-f` names.
pub(crate) fn sources(options: &Options, world: &dyn World) -> Result<Vec<parser::Source>, LoadError> {
    let mut sources = Vec::new();
    for path in &options.files {
        let name = raw::os_text(path);
        if world.is_dir(path) {
            let files = parser::load(&[name], world)
                .map_err(|error| LoadError::OpenFile { path: error.path, source: error.reason })?;
            sources.extend(files);
        } else {
            // Each file is read only once, because it may be a pipe.
            let bytes =
                world.read(path).map_err(|source| LoadError::OpenArgument { path: path.clone(), source })?;
            sources.push(parser::Source::new(name, bytes));
        }
    }
    if sources.is_empty() { Err(LoadError::NoFiles) } else { Ok(sources) }
}

/// Applies command-line options, which override the configuration files.
fn apply_overrides(config: &mut Config, options: &Options) {
    if options.maxconn.is_some() {
        config.global.maxconn = options.maxconn;
    }
    if options.is_ipv4_only {
        config.global.dns_families = vec!["ipv4".to_owned()];
    }
    if options.disabled.contains(&"REUSEPORT") {
        config.global.set(setting::NOREUSEPORT, Vec::new());
    }
    config.global.nosplice |= options.disabled.contains(&"SPLICE");
    config.global.insecure_fork |= options.allows_fork;
    if let Some(name) = &options.local_peer {
        config.global.localpeer = Some(name.clone());
    }

    if let Some(maxconn) = options.proxy_maxconn {
        for proxy in config.proxies.iter_mut().filter(|proxy| proxy.kind.is_frontend()) {
            proxy.maxconn.get_or_insert(maxconn);
        }
    }
    if options.allow_unresolved {
        for server in config.proxies.iter_mut().flat_map(|proxy| &mut proxy.servers) {
            let methods = Arc::make_mut(server).init_addr.get_or_insert_with(|| resolve::METHODS.to_owned());
            methods.push_str(",none");
        }
    }
}

/// Prints the diagnostics. After the last one for an invalid file, also prints an alert that names the
/// file. Returns whether there were errors.
fn print_diagnostics(config: &Config, diagnostics: &[Diagnostic], messages: &Messages) -> bool {
    // Each invalid file comes with the number of diagnostics up to the end of that file.
    let mut invalid_files = config.wrong_files.iter().peekable();
    for (index, diagnostic) in diagnostics.iter().enumerate() {
        messages.diagnostic(diagnostic);
        while let Some((name, _)) = invalid_files.next_if(|(_, end)| *end == index + 1) {
            messages.alert(&format!("config : {}", parser::errors_found(name)));
        }
    }
    diagnostics.iter().any(|diagnostic| diagnostic.severity == Severity::Alert)
}

/// Frees a configuration that the monitor has only validated.
pub(crate) fn free(loaded: Loaded) {
    let config = Arc::clone(&loaded.config);
    drop(loaded);
    free_config(config);
}

/// Frees the last part of a configuration that the monitor does not run, and returns the memory to the kernel.
pub(crate) fn free_config(config: Arc<Config>) {
    let trims = trims_memory(&config);
    drop(config);
    if trims {
        sys::memory::release_freed();
    }
}

fn trims_memory(config: &Config) -> bool {
    !config.global.has(setting::NO_MEMORY_TRIMMING)
}

/// Returns freed memory to the kernel, unless the configuration has `no-memory-trimming`.
pub(crate) fn trim_memory(config: &Config) {
    if trims_memory(config) {
        sys::memory::release_freed();
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use parser::{Source, parse};

    #[test]
    fn wildcard_binds_cover_vips() {
        let covers = |bind: &str, ip: &str| {
            let text = format!("frontend f\n bind {bind}\n");
            let (config, _) = parse(&[Source::new("a.cfg", text)], &SystemWorld::default());
            let binds = &config.proxies[0].binds;
            binds[0].addresses.iter().any(|(address, _)| covers(address, &ip.parse().unwrap()))
        };
        for bind in ["*:80", ":80", "0.0.0.0:80", "10.0.0.9:80", "10.0.0.8:80,10.0.0.9:80"] {
            assert!(covers(bind, "10.0.0.9"), "{bind}");
        }
        assert!(!covers("10.0.0.8:80", "10.0.0.9") && !covers("*:80", "fd00::9"));
        assert!(covers(":::80", "fd00::9") && covers("fd00::9:80", "fd00::9"));
    }
}

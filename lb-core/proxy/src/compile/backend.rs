//! Compiles a proxy section into a backend and its servers.
//!
//! During a reload, `previous` is the running backend of the same name, and each server takes one of three paths:
//!
//! - An unchanged server is *reused*: both configurations share the same object.
//! - A changed server is rebuilt. It takes over the counters and connections of its *predecessor*, the running server
//!   of the same name, and keeps the predecessor's current address if the configured address is the same.
//! - A server without a predecessor starts from its line, and from the server state file if that has an entry.

use super::frontend::{forward_for, rules};
use super::ids::IdAllocator;
use super::page::page;
use super::tls::connector;
use super::transport::{pool_name, tlvs, transport_options};
use super::{Options, check, condition, registry};
use crate::base::http::compression::Compression;
use crate::base::sample::Place;
use crate::base::tiers::Policy;
use crate::model::acl::Selector;
use crate::model::balance::{Balance, KeyFn, key_of, log_key_of};
use crate::model::connect::TransportOptions;
use crate::model::forwarded::Forwarded;
use crate::model::log::{Format, ServerQueue};
use crate::model::plan::{Context, Saved, keeps_changes, server_address};
use crate::model::proxy::{Backend, Extras, ProxyStats, RetryOn, Rules, Stick, UseServer};
use crate::model::resolve::{self, InitialAddress};
use crate::model::rule::{Kind, Replies, Ruleset};
use crate::model::sample::Expr;
use crate::model::server::cookie::DynamicCookie;
use crate::model::server::{Server, ServerList, ServerPool};
use arc_swap::ArcSwap;
use haproxy_cfg_parser::Severity;
use haproxy_cfg_parser::model::{self, Address, Directory, FormatPart, Host};
use haproxy_cfg_parser::pinned;
use haproxy_cfg_parser::setting;
use lb_tls::Connector;
use lb_wire::net::{Probes, ServerAddress};
use std::collections::{HashMap, HashSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

/// Default value of `retries`.
const DEFAULT_RETRIES: u32 = 3;

/// Compiles the backend side of a proxy.
pub(super) fn backend(
    proxy: &model::Proxy,
    id: u32,
    options: &Options<'_>,
    context: &mut Context<'_>,
) -> Option<Backend> {
    let previous = registry::backend(options.previous, &proxy.name);
    let previous = previous.as_deref();
    let stats = match previous {
        Some(previous) => Arc::clone(&previous.stats),
        None => Arc::new(ProxyStats::new(options.threads)),
    };
    // `fullconn` defaults to 10% of the connections that the frontends can send to this backend (`context.reach`).
    let fullconn =
        u32::try_from(proxy.fullconn.unwrap_or(context.reach.div_ceil(10)).max(1)).unwrap_or(u32::MAX);
    let redispatch = proxy.options.redispatch.is_some_and(|interval| interval != 0);
    let pool = match previous {
        Some(previous) => Arc::clone(&previous.pool),
        None => ServerPool::new(Arc::clone(&stats), fullconn, redispatch),
    };
    let dynamic_cookie = DynamicCookie::from_proxy(proxy);
    if previous.is_none() {
        DynamicCookie::edit(&pool, |current| current.clone_from(&dynamic_cookie));
    }

    let checks_hash = pinned::hash(&proxy.checks);
    let has_same_settings =
        previous.is_some_and(|previous| previous.checks == checks_hash && previous.mode == proxy.mode);
    let running = RunningServers::new(previous, proxy, context.config, has_same_settings);
    let servers = servers(proxy, &running, &pool, options, context);
    let check_specs = check::check_specs(proxy, &servers, context);
    let expr = hash_key(proxy, context);
    super::tiers::check(proxy, context);
    // The tables, such as a hash ring, cannot be invalid. A balancer that is used after all builds them then.
    let members = if context.is_validating { &[][..] } else { &servers[..] };
    let balance = match Balance::with_policy(proxy, members, expr, Policy::of(proxy, Some(context.config))) {
        Ok(balance) => balance,
        Err(message) => {
            let place = proxy.balance.as_ref().map_or(&proxy.place, |line| &line.place).clone();
            context.error(&place, message);
            return None;
        }
    };

    let server_list = Arc::new(ServerList::new(servers.clone()));
    let announcer = Arc::new(check::announcer(proxy, &stats, &server_list, context));
    let use_server: Vec<UseServer> =
        proxy.use_server.iter().filter_map(|rule| use_server(rule, &servers, context)).collect();
    let is_listen = proxy.kind.is_frontend();
    let extras = super::extras::backend_extras(proxy, context);
    let stick = Stick::compile_all(proxy, context).into_iter().collect();
    // Options such as `h1_case_adjust` and `tcpka` are pairs of the client-side and the server-side setting.
    let cases = if proxy.options.h1_case_adjust.1 { context.cases.clone() } else { None };

    Some(Backend {
        published: published(&extras, if keeps_changes(context.config) { previous } else { None }),
        extras,
        dynamic_cookie: Box::new(dynamic_cookie),
        name: proxy.name.clone(),
        description: proxy.description.clone(),
        id,
        section: None,
        mode: proxy.mode,
        timeouts: proxy.timeouts,
        probes: proxy.options.tcpka.1.then(|| Probes::new(&proxy.server_probes)),
        options: proxy.options.clone(),
        forwarded: proxy
            .options
            .forwarded
            .as_deref()
            .and_then(|option| Forwarded::compile(option, context).map(Box::new)),
        listen_rules: None,
        forwardfor: proxy.options.forwardfor.as_ref().map(forward_for),
        originalto: proxy.options.originalto.as_ref().map(forward_for),
        rules: backend_rules(proxy, context),
        page: if is_listen { None } else { page(proxy, context) },
        inspect_delay: proxy.tcp_inspect_delay,
        response_delay: proxy.tcp_response_delay,
        reads_http: std::mem::take(&mut context.reads_http),
        rdp_cookie: rdp_cookie(proxy),
        server_selector: Selector::new(use_server.iter().map(|rule| rule.condition.as_ref()), context),
        use_server,
        cases,
        compression: Compression::of(proxy),
        filters: context.filters.clone(),
        stick,
        servers: server_list,
        discoveries: registry::discoveries(context.config, proxy, previous, |line| {
            discovery_connector(line, context)
        }),
        watches: ArcSwap::from_pointee(check_specs.into_iter().map(Arc::new).collect()),
        check_index: Default::default(),
        checks: checks_hash,
        announcer,
        pool,
        balance,
        retries: proxy.retries.unwrap_or(DEFAULT_RETRIES),
        retry_on: retry_on(&proxy.retry_on),
        cookie: cookie(proxy, context),
        // As in HAProxy, `dispatch` and `transparent` connections are never shared between clients.
        http_reuse: match implicit_target(proxy) {
            Some(_) => model::HttpReuse::Never,
            None => proxy.http_reuse.unwrap_or_default(),
        },
        fullconn,
        replies: Arc::new(Replies::compile(proxy, context)),
        logger: None,
        stats,
    })
}

/// Compiles the rules that apply on the backend side of a proxy.
fn backend_rules(proxy: &model::Proxy, context: &mut Context<'_>) -> Rules {
    Rules {
        tcp_response_content: Ruleset::compile(&proxy.tcp_response_content, Kind::TcpResponse, context),
        ..if proxy.kind.is_frontend() {
            // The frontend side has compiled the rules of a `listen` section. Compiling an empty ruleset collects
            // the implicit rules that hash passwords for the conditions of `use-server` and `stick` lines.
            Rules {
                has_name_policy: super::frontend::has_name_policy(proxy, context.config),
                is_literal: proxy.options.has(setting::OPTION_LITERAL_RULES),
                redirect: Ruleset::compile(&[], Kind::HttpRequest, context),
                ..Rules::default()
            }
        } else {
            rules(proxy, context)
        }
    }
}

/// Returns the flag that `publish backend` sets. A reload keeps it, unless it adds or removes `be-unpublished`.
fn published(extras: &Option<Box<Extras>>, previous: Option<&Backend>) -> Arc<AtomicBool> {
    let starts_unpublished =
        |extras: &Option<Box<Extras>>| extras.as_ref().is_some_and(|extras| extras.starts_unpublished);
    match previous {
        Some(previous) if starts_unpublished(&previous.extras) == starts_unpublished(extras) => {
            Arc::clone(&previous.published)
        }
        _ => Arc::new(AtomicBool::new(!starts_unpublished(extras))),
    }
}

/// Compiles the TLS configuration of a `discover` line with an `https` URL.
fn discovery_connector(line: &model::Discover, context: &mut Context<'_>) -> Option<Arc<Connector>> {
    let (kind, ca_file) = match &line.directory {
        Directory::Kubernetes(service) if service.url.starts_with("https:") => {
            ("kubernetes", service.ca_file.as_deref())
        }
        Directory::Consul { url, .. } if url.starts_with("https:") => ("consul", None),
        _ => return None,
    };
    match super::http_client::connector(&line.place, ca_file, None, context) {
        Ok(connector) => Some(connector),
        Err(reason) => {
            context.error(&line.place, format!("'discover {kind}' : {reason}"));
            None
        }
    }
}

/// Returns the cookie name from `persist rdp-cookie[(<name>)]`, which defaults to `msts`.
fn rdp_cookie(proxy: &model::Proxy) -> Option<Vec<u8>> {
    let words = proxy.words(setting::PERSIST_RDP_COOKIE)?;
    Some(words.first().map_or_else(|| b"msts".to_vec(), |name| name.to_vec()))
}

/// The servers that a backend has before a reload, and the rules for what their successors keep.
struct RunningServers {
    by_name: HashMap<String, Arc<Server>>,
    /// Whether the backend's mode and check settings are unchanged. Otherwise no server is reused.
    has_same_settings: bool,
    /// Whether the reload keeps changes that were made through the runtime API.
    keeps_changes: bool,
    /// Whether the runtime API has changed a server's address, and the new file also changes a server's address.
    ///
    /// Tools such as ingress controllers treat servers as slots: they set the addresses at run time, and later write
    /// them to the file, possibly in another order. A server's name may then denote another machine, so the servers
    /// that were readdressed at run time lose their runtime changes.
    are_slots_reassigned: bool,
}

impl RunningServers {
    fn new(
        previous: Option<&Backend>,
        proxy: &model::Proxy,
        config: &model::Config,
        has_same_settings: bool,
    ) -> Self {
        let by_name = registry::servers(previous);
        let are_slots_reassigned = by_name.values().any(|server| server.history.is_readdressed())
            && registry::changes_server_addresses(proxy, &by_name);
        Self { by_name, has_same_settings, keeps_changes: keeps_changes(config), are_slots_reassigned }
    }

    fn keeps_runtime_changes(&self, server: &Server) -> bool {
        self.keeps_changes && !(self.are_slots_reassigned && server.history.is_readdressed())
    }

    /// Returns the running server called `name`, if the server built from `line` must take over its current address.
    fn find_address_source(&self, name: &str, line: &model::ServerLine) -> Option<&Arc<Server>> {
        self.by_name.get(name).filter(|server| self.keeps_address(server, line))
    }

    /// Returns whether `server`'s current address, which DNS or the runtime API may have set, stays valid under `line`.
    fn keeps_address(&self, server: &Server, line: &model::ServerLine) -> bool {
        let is_from_dns = line.resolve.resolvers.is_some() && !server.history.is_readdressed();
        (self.keeps_runtime_changes(server) || is_from_dns) && registry::keeps_address(server, line)
    }

    /// Returns the server called `name`, if nothing about it has changed.
    fn find_reusable(&self, name: &str, id: u32, line: &CompiledLine) -> Option<&Arc<Server>> {
        self.by_name.get(name).filter(|server| {
            self.has_same_settings
                && self.keeps_runtime_changes(server)
                && !server.dynamic
                && server.id == id
                && server.line_hash() == line.hash()
                && registry::has_same_transport(server, &line.transport, line.tls.as_ref())
                && (self.keeps_address(server, &line.config) || line.address.as_ref() == Some(&server.start))
        })
    }
}

/// The parts of a `server` or `server-template` line that all of its servers share.
struct CompiledLine {
    config: Arc<model::ServerLine>,
    names: Vec<String>,
    transport: TransportOptions,
    tls: Option<Arc<Connector>>,
    /// The initial address. `None` if every server keeps its current one, which saves a DNS query.
    address: Option<ServerAddress>,
    /// The hash of `config`, computed on first use.
    hash: std::cell::OnceCell<u64>,
}

impl CompiledLine {
    /// Returns `None` after reporting an error.
    fn new(
        line: &Arc<model::ServerLine>,
        proxy: &model::Proxy,
        running: &RunningServers,
        context: &mut Context<'_>,
    ) -> Option<Self> {
        let line = with_check_section(with_proxy_settings(line, proxy), proxy, context);
        let transport = match transport_options(&line, context) {
            Ok(transport) => transport,
            Err(reason) => {
                context.error(&line.place, format!("'server {}' : {reason}", line.name));
                return None;
            }
        };

        if line.is_datagram() && line.ssl {
            context.error(&line.place, format!("'server {}' : 'ssl' requires a TCP address.", line.name));
        }
        let tls = match connector(&line, proxy, context) {
            Ok(tls) => tls,
            Err(reason) => {
                let text =
                    format!("'server {}/{}' : {}.", proxy.name, line.name, reason.trim_end_matches('.'));
                context.found(Severity::Alert, &line.place, text);
                return None;
            }
        };

        let names = line.names();
        let needs_address = names.iter().any(|name| running.find_address_source(name, &line).is_none());
        let address =
            if needs_address { Some(resolve_address(proxy, &line, &names, context)?) } else { None };
        Some(Self { config: line, names, transport, tls, address, hash: Default::default() })
    }

    fn hash(&self) -> u64 {
        *self.hash.get_or_init(|| pinned::local_hash(&self.config))
    }

    /// Returns the address of a new server, which its entry in the server state file may override.
    fn initial_address(&self, saved: Option<&Saved>, context: &mut Context<'_>) -> Option<ServerAddress> {
        let Some(saved) = saved else { return self.address.clone() };
        let address = match (resolve::initial_address(&self.config, saved.ip, context), &self.address) {
            (InitialAddress::Known(ServerAddress::Inet(address)), _) => address,
            // The runtime API may have set only the port.
            (_, Some(ServerAddress::Inet(address))) => *address,
            _ => return self.address.clone(),
        };
        let port = saved.fixed_port(&self.config).unwrap_or(address.port());
        Some(ServerAddress::Inet(SocketAddr::new(address.ip(), port)))
    }

    /// Gives a new server the line's compiled settings, and the counters and connections of its `predecessor`.
    fn configure(
        &self,
        server: &mut Server,
        transport: TransportOptions,
        predecessor: Option<&Arc<Server>>,
        mode: model::Mode,
        context: &mut Context<'_>,
    ) {
        let line = &self.config;
        let pool_name = pool_name(line, context);
        server.transport = TransportOptions { tls: self.tls.clone(), pool_name, ..transport };
        if let Some(connector) = &self.tls
            && !context.is_validating
        {
            connector.prepare();
        }
        server.tlvs = tlvs(line, context).unwrap_or_default();
        // Only the servers of a `server-template` are named differently from their line.
        if server.name != line.name {
            server.history.set_template_hash(self.hash());
        }

        if mode == model::Mode::LOG && !line.is_datagram() {
            let previous = predecessor.and_then(|server| server.log_queue.as_deref());
            server.log_queue = Some(Box::new(ServerQueue::new(line, previous)));
        }
        if let Some(predecessor) = predecessor {
            server.counters = Arc::clone(&predecessor.counters);
            server.take_over_connections(predecessor);
        }
    }
}

/// Returns a backend's servers. A reload reuses those that are unchanged.
fn servers(
    proxy: &model::Proxy,
    running: &RunningServers,
    pool: &Arc<ServerPool>,
    options: &Options<'_>,
    context: &mut Context<'_>,
) -> Vec<Arc<Server>> {
    let mut servers = Vec::new();
    let mut connectors = HashSet::new();
    let mut ids = IdAllocator::new(proxy.servers.iter().filter_map(|line| line.id), 1);
    let lines = implicit_server(proxy, context).map_or_else(|| proxy.servers.clone(), |line| vec![line]);
    for line in &lines {
        let Some(mut line) = CompiledLine::new(line, proxy, running, context) else { continue };
        for (nth, name) in line.names.iter().enumerate() {
            // Only the first server of a template gets the configured `id`.
            let id = ids.assign(if nth == 0 { line.config.id } else { None });
            if let Some(server) = running.find_reusable(name, id, &line) {
                // The servers of a template share one connector.
                if let Some(connector) = &server.transport.tls
                    && connectors.insert(Arc::as_ptr(connector))
                {
                    context.store.register_connector(connector);
                }
                servers.push(Arc::clone(server));
                continue;
            }

            // A running server's state is more recent than the state file's.
            let predecessor = running.by_name.get(name);
            let saved = if predecessor.is_some() && running.keeps_changes {
                None
            } else {
                context.states.get(name).cloned()
            };
            let initial_address = line.initial_address(saved.as_ref(), context);
            let address_source = running.find_address_source(name, &line.config);
            let Some(address) = address_source.map(|server| server.address()).or(initial_address) else {
                continue;
            };

            let config = line_of_server(&line.config, name, nth);
            let mut server = Server::new(config, &proxy.name, id, address, Arc::clone(pool), options.threads);
            // The options cannot be cloned. The line's last server, usually its only one, takes the compiled ones.
            let transport = if nth + 1 == line.names.len() {
                std::mem::take(&mut line.transport)
            } else {
                transport_options(&line.config, context).unwrap_or_default()
            };
            line.configure(&mut server, transport, predecessor, proxy.mode, context);
            if let Some(source) = address_source {
                server.set_hostname(source.hostname().map(|name| (*name).clone()));
            }
            // During a reload, the server's state changes stay invisible until the new configuration is activated.
            server.history.set_staged(options.previous.is_some());

            let server = Arc::new(server);
            if let Some(saved) = saved {
                context.saved.push((saved, Arc::clone(&server)));
            }
            servers.push(server);
        }
    }
    servers
}

/// Adds a hash of the line's `healthcheck` section, so that a reload rebuilds the server if the section changes.
fn with_check_section(
    mut line: Arc<model::ServerLine>,
    proxy: &model::Proxy,
    context: &Context<'_>,
) -> Arc<model::ServerLine> {
    if line.get(setting::HEALTHCHECK).is_some()
        && let Some(section) = context.config.check_section(&line, proxy)
    {
        let hash = pinned::hash(&section.checks).to_string();
        Arc::make_mut(&mut line).push(setting::HEALTHCHECK_HASH, vec![hash.into()]);
    }
    line
}

/// Returns `line` with the proxy's `source` and `dynamic-cookie-key` added, unless the `server` line has its
/// own `source` or `cookie`. The line is only copied if something is added.
pub(super) fn with_proxy_settings(
    line: &Arc<model::ServerLine>,
    proxy: &model::Proxy,
) -> Arc<model::ServerLine> {
    let mut line = Arc::clone(line);
    if line.source.is_none() && proxy.source.is_some() {
        Arc::make_mut(&mut line).source.clone_from(&proxy.source);
    }
    // The key is copied into the line only to keep the line's hash stable; cookies use the backend's current key. A
    // cluster stores that hash with each `del server`, and restores the server if the hash changes.
    if let DynamicCookie { is_enabled: true, key: Some(key) } = DynamicCookie::from_proxy(proxy)
        && line.cookie.is_none()
    {
        Arc::make_mut(&mut line).push(setting::INHERITED_COOKIE_KEY, vec![key.into()]);
    }
    line
}

/// Returns the settings of the `nth` server that `line` defines. Only a `server-template` defines several.
fn line_of_server(line: &Arc<model::ServerLine>, name: &str, nth: usize) -> Arc<model::ServerLine> {
    if name == line.name {
        return Arc::clone(line);
    }
    let mut server_line = model::ServerLine::clone(line);
    name.clone_into(&mut server_line.name);
    // Only the first server of a template keeps the `guid`, which must be unique.
    server_line.retain_settings(|key, _| key != setting::GUID || nth == 0);
    Arc::new(server_line)
}

/// Synthesises the `server` line for `dispatch` or `option transparent`. As in HAProxy, both only
/// apply without `balance`.
fn implicit_server(proxy: &model::Proxy, context: &mut Context<'_>) -> Option<Arc<model::ServerLine>> {
    let (name, address) = implicit_target(proxy)?;
    if !proxy.servers.is_empty() {
        let text = format!("proxy '{}' : {}.", proxy.name, model::Refusal::DispatchWithServers);
        context.error(&proxy.place, text);
    }
    let mut line = model::ServerLine::blank(proxy.place.clone());
    line.name = name.into();
    line.address = address;
    Some(Arc::new(line))
}

/// Returns the name and address of the implicit server for `dispatch` or `option transparent`.
fn implicit_target(proxy: &model::Proxy) -> Option<(&'static str, Address)> {
    if proxy.balance.is_some() {
        return None;
    }
    if let Some(address) = &proxy.dispatch {
        return Some(("dispatch", address.clone()));
    }

    let is_transparent = proxy.has(setting::TRANSPARENT) || proxy.options.has(setting::OPTION_TRANSPARENT);
    is_transparent.then_some(("transparent", Address::Inet { host: Host::Any, ports: (0, 0), offset: None }))
}

/// Returns a server's initial address, resolving hostnames according to `init-addr`.
fn resolve_address(
    proxy: &model::Proxy,
    line: &model::ServerLine,
    names: &[String],
    context: &mut Context<'_>,
) -> Option<ServerAddress> {
    let title_of = |name: &str| format!("'server {}/{name}'", proxy.name);
    // One line can define several servers (`server-template`). `init-addr last` applies only if the server
    // state file has an address for all of them. `min` yields `None` otherwise, because `None` sorts first.
    let saved_ip = names.iter().map(|name| context.states.get(name)?.ip).min();
    let initial = resolve::initial_address(line, saved_ip.flatten(), context);
    if let Address::Inet { host: Host::Name(host), ports, offset } = &line.address
        && resolve::is_service(host, line)
        && (ports.0 != 0 || offset.is_some())
    {
        let text = format!(
            "{} : the port after '{host}' is ignored, because its SRV records provide the ports. Remove it.",
            title_of(&line.name)
        );
        context.advise(&line.place, text);
    }

    match &line.address {
        Address::Inet { host: Host::Name(host), .. } => match initial {
            InitialAddress::Known(address) => Some(address),
            InitialAddress::Deferred { port, tried } => {
                if tried {
                    for name in names {
                        let title = title_of(name);
                        let text = format!("{title} : could not resolve address '{host}', disabling server.");
                        context.difference("Sockets", &line.place, text);
                    }
                }
                Some(ServerAddress::Unresolved(port))
            }
            InitialAddress::Failed | InitialAddress::NoName => {
                context.unresolved = true;
                for name in names {
                    let title = title_of(name);
                    let text = format!("{title} : could not resolve address '{host}'.");
                    context.found(Severity::Alert, &line.place, text);
                }
                None
            }
        },
        address => match server_address(address, context) {
            Ok(address) => Some(address),
            Err(reason) => {
                context.error(&line.place, format!("'server {}' : {reason}.", line.name));
                None
            }
        },
    }
}

/// Returns the persistence cookie settings, warning if `dynamic` has no key.
fn cookie(proxy: &model::Proxy, context: &mut Context<'_>) -> Option<model::Cookie> {
    let cookie = proxy.cookie.as_deref()?;
    if cookie.dynamic && DynamicCookie::from_proxy(proxy).key.is_none() {
        let text = format!("'{}' : dynamic-cookie-key is missing for 'cookie ... dynamic'.", proxy.name);
        context.warning(&cookie.place, text);
    }
    Some(cookie.clone())
}

/// Compiles the key expression of `balance hash <expr>`.
fn hash_key(proxy: &model::Proxy, context: &mut Context<'_>) -> Option<KeyFn> {
    let line = proxy.balance.as_ref()?;
    let expr = Expr::compile(line.expr.as_ref()?, context, Place::HttpRequestBackend)?;
    Some(if line.algorithm == "log-hash" { log_key_of(expr) } else { key_of(expr) })
}

/// Compiles a `use-server` rule. Its target is `Ok` for a fixed server, and `Err` for a format that yields a name.
fn use_server(
    rule: &model::UseServer,
    servers: &[Arc<Server>],
    context: &mut Context<'_>,
) -> Option<UseServer> {
    let condition = condition(rule.condition.as_ref(), context, Place::HttpRequestBackend).ok()?;
    let target = match &rule.target.parts[..] {
        [FormatPart::Text(name)] => match servers.iter().find(|server| *name == server.name) {
            Some(server) => Ok(Arc::clone(server)),
            None => {
                context.error(
                    &rule.place,
                    format!("unable to find server '{}' referenced in a 'use-server' rule.", name.display()),
                );
                return None;
            }
        },
        _ => Err(Format::compile(&rule.target, context, Place::HttpRequestBackend)?),
    };
    Some(UseServer { condition, target })
}

fn retry_on(words: &[&str]) -> RetryOn {
    let mut retry = RetryOn { conn_failure: words.is_empty(), ..RetryOn::default() };
    for word in words {
        match *word {
            "none" => retry = RetryOn::default(),
            "conn-failure" => retry.conn_failure = true,
            "empty-response" => retry.empty_response = true,
            "junk-response" => retry.junk_response = true,
            "response-timeout" => retry.response_timeout = true,
            "0rtt-rejected" => retry.zero_rtt_rejected = true,
            "all-retryable-errors" => {
                retry.conn_failure = true;
                retry.empty_response = true;
                retry.junk_response = true;
                retry.response_timeout = true;
                retry.zero_rtt_rejected = true;
                retry.statuses.extend([500, 502, 503, 504]);
            }
            status => {
                if let Ok(status) = status.parse() {
                    retry.statuses.push(status);
                }
            }
        }
    }
    retry
}

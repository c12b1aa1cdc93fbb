//! The compilation context of a configuration section.

use super::{Directory, Memo, Saved, States};
use crate::base::access::{self, Analysis, Reads, Section};
use crate::base::http::case::Cases;
use crate::base::log::ring::Ring;
use crate::base::pattern::{MapView, References};
use crate::base::sample::Place;
use crate::base::table::Tables;
use crate::model::acl::Acl;
use crate::model::filter::FilterEntry;
use crate::model::module;
use crate::model::resolve::Resolvers;
use crate::model::server::Server;
use haproxy_cfg_parser::{Diagnostic, DiagnosticKind, Severity, SystemWorld, World, model};
use lb_tls::Store;
use lb_wire::http::HeaderKey;
use std::collections::HashMap;
use std::io;
use std::net::IpAddr;
use std::path::Path;
use std::sync::{Arc, OnceLock};

/// The inputs available while compiling one section, and the diagnostics collected for it.
///
/// Two types are named `Place`: `model::Place` is a file and line, and the other is the processing stage at which an
/// expression is evaluated.
pub struct Context<'a> {
    /// The whole configuration.
    pub config: &'a model::Config,
    /// The section's ACLs by name. ACLs with the same name are ORed together.
    pub acls: HashMap<&'a str, Vec<&'a model::Acl>>,
    /// The proxy being compiled, or `None` for process-wide rules.
    pub proxy: Option<&'a model::Proxy>,
    /// Lookup table of all proxies in the configuration, filled after all of them are compiled.
    pub directory: Arc<Directory>,
    /// Cache of the section's compiled ACLs, keyed by name and the processing stage at which they
    /// are used.
    pub compiled_acls: HashMap<(String, Place), Vec<Arc<Acl>>>,
    /// Implicit rules that hash a password on another thread. The next request ruleset must include them.
    pub(crate) hash_rules: crate::model::auth::offload::HashRules,
    /// The maps in which the expressions that were compiled last look up a path or host.
    pub(crate) text_maps: Vec<Arc<MapView>>,
    /// Request capture slots of the section being compiled: the header name, if any, and the maximum
    /// length.
    pub(crate) request_captures: Vec<(Option<HeaderKey>, usize)>,
    /// Response capture slots of the section being compiled: the header name, if any, and the maximum
    /// length.
    pub(crate) response_captures: Vec<(Option<HeaderKey>, usize)>,
    /// The compiled `resolvers` sections.
    pub(crate) resolvers: Vec<Arc<Resolvers>>,
    /// The rings available as log targets.
    pub rings: Vec<Arc<Ring>>,
    /// Header name spellings from `h1-case-adjust`.
    pub cases: Option<Arc<Cases>>,
    /// The section's filters, which are compiled before its rules.
    pub filters: Box<[Arc<FilterEntry>]>,
    /// The data that each module built for this configuration, such as its caches.
    pub modules: module::States,
    /// The applications of `engine pingora` that have been built, by name.
    pub(crate) engines: HashMap<&'static str, Arc<dyn crate::model::connect::Engine>>,
    /// What the configuration's scripts need, if it has any.
    pub scripts: Option<Arc<module::scripted::ScriptNeeds>>,
    /// The stick tables of the configuration being compiled.
    pub tables: Arc<Tables>,
    /// The maps and ACL pattern lists of the configuration being compiled.
    pub references: Arc<References>,
    /// The loaded certificates and other TLS files.
    pub store: Arc<Store>,
    /// The userlist of the `use-service` rule being compiled.
    pub service_userlist: Option<String>,
    /// The location of the expression being compiled.
    pub here: model::Place,
    /// The saved states of this section's servers, from the server state file.
    pub(crate) states: States,
    /// Servers whose initial state comes from the server state file.
    pub(crate) saved: Vec<(Saved, Arc<Server>)>,
    /// Maximum number of connections that frontends can send to this backend, used for the default
    /// `fullconn`.
    pub(crate) reach: u64,
    /// Whether a server's hostname failed to resolve and `init-addr` has no fallback.
    pub(crate) unresolved: bool,
    /// Whether an expression in a `mode tcp` section reads the HTTP request.
    pub reads_http: bool,
    /// Whether expressions are evaluated when the exchange ends, and so may read both the request and response heads.
    pub reads_final_heads: bool,
    /// Whether expressions are evaluated between the selection of a server and the connection to it.
    pub(crate) has_selected_server: bool,
    /// Backend and server names referenced by expressions.
    pub referred: Vec<(String, String)>,
    /// Whether any expression uses a `last_rule_*` fetch. Computed on first use.
    pub(crate) tells_rules: Option<bool>,
    /// Interface for reading files and resolving hostnames. With `None`, the real file system and resolver
    /// are used.
    pub read: Option<&'a dyn World>,
    /// The diagnostics recorded so far.
    pub diagnostics: Vec<Diagnostic>,
    /// Set while the proxies of a file are compiled.
    pub(crate) memo: Option<Arc<Memo>>,
    /// The result of [`Self::access`], if there is no `memo` to share it.
    pub(crate) own_access: OnceLock<Analysis>,
    /// Whether the proxy will carry no traffic, because its plan is only validated.
    pub(crate) is_validating: bool,
}

/// The fields of a [`Context`] whose defaults are costly to create.
#[derive(Default)]
pub(crate) struct SharedObjects {
    pub(crate) directory: Arc<Directory>,
    pub(crate) tables: Arc<Tables>,
    pub(crate) references: Arc<References>,
    pub(crate) store: Arc<Store>,
}

impl<'a> Context<'a> {
    /// Creates a context for `proxy`, or for process-wide rules if it is `None`.
    pub fn new(config: &'a model::Config, proxy: Option<&'a model::Proxy>) -> Self {
        Self::with_objects(config, proxy, SharedObjects::default())
    }

    pub(crate) fn with_objects(
        config: &'a model::Config,
        proxy: Option<&'a model::Proxy>,
        objects: SharedObjects,
    ) -> Self {
        let mut acls: HashMap<&str, Vec<&model::Acl>> = HashMap::new();
        if let Some(proxy) = proxy {
            for acl in &proxy.acls {
                acls.entry(&acl.name).or_default().push(acl);
            }
        }

        Self {
            config,
            acls,
            proxy,
            directory: objects.directory,
            engines: HashMap::new(),
            compiled_acls: HashMap::new(),
            request_captures: proxy
                .map_or_else(Vec::new, |proxy| compile_capture_slots(&proxy.request_slots)),
            response_captures: proxy
                .map_or_else(Vec::new, |proxy| compile_capture_slots(&proxy.response_slots)),
            resolvers: Vec::new(),
            rings: Vec::new(),
            cases: None,
            filters: Box::default(),
            modules: module::States::default(),
            scripts: None,
            tables: objects.tables,
            references: objects.references,
            store: objects.store,
            service_userlist: None,
            here: model::Place::default(),
            states: States::new(),
            saved: Vec::new(),
            unresolved: false,
            reads_http: false,
            reads_final_heads: false,
            has_selected_server: false,
            referred: Vec::new(),
            reach: 0,
            tells_rules: None,
            hash_rules: Default::default(),
            read: None,
            diagnostics: Vec::new(),
            text_maps: Vec::new(),
            memo: None,
            own_access: OnceLock::new(),
            is_validating: false,
        }
    }

    /// Returns whether a proxy called `name` satisfies `predicate`.
    pub(crate) fn has_proxy(&self, name: &str, predicate: impl Fn(&model::Proxy) -> bool) -> bool {
        let proxies = &self.config.proxies;
        let Some(memo) = &self.memo else {
            return proxies.iter().any(|proxy| proxy.name == name && predicate(proxy));
        };
        let positions = memo.positions(self.config, name);
        positions.iter().filter_map(|position| proxies.get(*position)).any(predicate)
    }

    /// Returns the results that the proxies of a file share, or an empty set of them for anything else.
    pub(crate) fn memo(&self) -> Arc<Memo> {
        self.memo.clone().unwrap_or_default()
    }

    /// Returns what the configuration's access rules depend on.
    pub(crate) fn access(&self) -> &Analysis {
        let proxies = self.config.proxies.iter();
        match &self.memo {
            Some(memo) => memo.access.get_or_init(|| Analysis::new(proxies)),
            // A backend that is added at run time is not part of the configuration.
            None => self.own_access.get_or_init(|| Analysis::new(proxies.chain(self.proxy))),
        }
    }

    /// Returns the parts of a request that `expr` reads. In a response's rules, only variables still hold them.
    pub(crate) fn reads(&self, expr: &model::Expr, is_for_response: bool) -> Reads {
        let section = Section { name: self.proxy.map_or("", |proxy| &proxy.name), acls: &self.acls };
        let reads = section.reads(expr, &|| self.access());
        if is_for_response { reads & !(Reads::SPELLED | Reads::DOCUMENT) } else { reads }
    }

    /// Returns whether the fetch of `expr` yields a path or host.
    pub(crate) fn fetches_text(&self, expr: &model::Expr) -> bool {
        access::fetched(&expr.fetch, &|| self.access()).has(Reads::TEXT)
    }

    /// Calls `compile`, and also returns the maps in which its expressions look up a path or host.
    pub(crate) fn with_text_maps<T>(
        &mut self,
        compile: impl FnOnce(&mut Self) -> T,
    ) -> (T, Vec<Arc<MapView>>) {
        let earlier = std::mem::take(&mut self.text_maps);
        let compiled = compile(self);
        (compiled, std::mem::replace(&mut self.text_maps, earlier))
    }

    /// Calls `compile` for the expressions of a `server` line, which may name the selected server.
    pub(crate) fn on_server_line<T>(&mut self, compile: impl FnOnce(&mut Self) -> T) -> T {
        self.has_selected_server = true;
        let compiled = compile(self);
        self.has_selected_server = false;
        compiled
    }

    /// Returns true if any expression reports a rule's location, as `last_rule_file` and `last_entity` do.
    pub(crate) fn reports_rules(&mut self) -> bool {
        if let Some(cached) = self.tells_rules {
            return cached;
        }
        let is_used = self.uses(|name| name.starts_with("last_rule_") || name.ends_with("_entity"));
        self.tells_rules = Some(is_used);
        is_used
    }

    /// Returns whether the configuration uses, or its scripts may use, a keyword whose name `matches`.
    pub(crate) fn uses(&self, matches: impl Fn(&str) -> bool) -> bool {
        let has_scripts = self.scripts.as_ref().is_some_and(|scripts| scripts.calls_fetches);
        self.config.uses.first(|word| matches(word.name)).is_some()
            || has_scripts && crate::model::sample::fetch::rows().any(|row| matches(row.name))
    }

    /// Returns true if the configuration uses a fetch whose name starts with `prefix`.
    pub fn uses_fetch_prefix(&self, prefix: &str) -> bool {
        self.uses(|name| name.starts_with(prefix))
    }

    /// Calls `compile` with `acls` in place of the section's ACLs, for a part of the configuration that has
    /// its own.
    pub fn with_acls<T>(&mut self, acls: &'a [model::Acl], compile: impl FnOnce(&mut Self) -> T) -> T {
        let section_acls = std::mem::take(&mut self.acls);
        let section_compiled_acls = std::mem::take(&mut self.compiled_acls);
        for acl in acls {
            self.acls.entry(&acl.name).or_default().push(acl);
        }

        let compiled = compile(self);
        self.acls = section_acls;
        self.compiled_acls = section_compiled_acls;
        compiled
    }

    /// Returns the sizes that bound a message head.
    pub fn message_limits(&self) -> super::MessageLimits {
        super::MessageLimits::new(&self.config.global.tune)
    }

    /// Reads a file referenced by the configuration.
    ///
    /// # Errors
    /// Returns the underlying I/O error.
    pub fn file(&self, path: &Path) -> io::Result<Vec<u8>> {
        self.read.map_or_else(|| haproxy_cfg_parser::file::read(path), |world| world.read(path))
    }

    /// Resolves a hostname to its first address, preferring IPv4.
    pub(crate) fn address(&self, host: &str) -> Option<IpAddr> {
        self.addresses(host).into_iter().min_by_key(IpAddr::is_ipv6)
    }

    /// Returns all addresses of a hostname, or none if it does not resolve.
    pub(crate) fn addresses(&self, host: &str) -> Vec<IpAddr> {
        let addresses = match self.read {
            Some(world) => world.addresses(host),
            None => SystemWorld::default().addresses(host),
        };
        addresses.unwrap_or_default()
    }

    /// Records a diagnostic that is complete.
    pub(crate) fn record(&mut self, diagnostic: Diagnostic) {
        self.diagnostics.push(diagnostic);
    }

    /// Removes and returns the recorded diagnostics.
    pub(crate) fn take_diagnostics(&mut self) -> Vec<Diagnostic> {
        std::mem::take(&mut self.diagnostics)
    }

    /// Records an error, prefixing `message` with its location in HAProxy's format.
    pub fn error(&mut self, place: &model::Place, message: impl std::fmt::Display) {
        self.report(Severity::Alert, place, message);
    }

    /// Records a warning, formatted like [`Self::error`].
    pub fn warning(&mut self, place: &model::Place, message: impl std::fmt::Display) {
        self.report(Severity::Warning, place, message);
    }

    /// Records a warning that `zero-warning` tolerates, formatted like [`Self::error`].
    pub fn advise(&mut self, place: &model::Place, message: impl std::fmt::Display) {
        let message = format!("config : parsing [{place}] : {message}");
        self.record(Diagnostic::advisory(Some(place.clone()), &message));
    }

    /// Records a diagnostic without the `config : parsing` prefix. HAProxy omits that prefix for problems
    /// that it finds after parsing.
    pub fn found(&mut self, severity: Severity, place: &model::Place, message: impl std::fmt::Display) {
        self.record(Diagnostic::new(severity, Some(place.clone()), format!("[{place}] : {message}")));
    }

    /// Records a notice like [`Self::found`], which `lb -c` lists under the heading `subject` instead of `Other`.
    pub fn difference(
        &mut self,
        subject: &'static str,
        place: &model::Place,
        message: impl std::fmt::Display,
    ) {
        let notice = Diagnostic::new(Severity::Notice, Some(place.clone()), format!("[{place}] : {message}"));
        self.record(Diagnostic { kind: DiagnosticKind::Difference { subject }, ..notice });
    }

    /// Records an error without a location.
    pub fn alert(&mut self, message: String) {
        self.record(Diagnostic::new(Severity::Alert, None, message));
    }

    /// Records an error whose location may be unknown.
    pub fn problem(&mut self, place: Option<&model::Place>, message: impl std::fmt::Display) {
        match place {
            Some(place) => self.error(place, message),
            None => self.alert(format!("config : {message}")),
        }
    }

    fn report(&mut self, severity: Severity, place: &model::Place, message: impl std::fmt::Display) {
        self.record(Diagnostic::new(
            severity,
            Some(place.clone()),
            format!("config : parsing [{place}] : {message}"),
        ));
    }
}

/// Compiles the capture slots declared by `capture`, `declare capture` and rules, in order.
fn compile_capture_slots(slots: &[model::CaptureSlot]) -> Vec<(Option<HeaderKey>, usize)> {
    slots
        .iter()
        .map(|slot| (slot.name.as_ref().map(|name| HeaderKey::new(name)), slot.len as usize))
        .collect()
}

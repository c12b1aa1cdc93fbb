//! State of a proxy or `defaults` section while it is being parsed.

use crate::context::{Acls, Args, Cx, NamedAcls, ReportPhase};
use crate::model::{Place, Proxy, ProxyKind, ServerLine};
use crate::section::defaults::{Defaults, Inheritor};
use crate::section::inherit::inherit;
use crate::{Diagnostic, Severity, value};
use std::collections::{HashMap, HashSet};

/// A proxy or `defaults` section that is still being parsed.
#[derive(Clone, Debug)]
pub(crate) struct Draft {
    /// True for a `defaults` section.
    pub(crate) is_defaults: bool,
    /// Settings parsed so far.
    pub(crate) proxy: Proxy,
    /// Current `default-server` options, from which each `server` line starts.
    pub(crate) default_server: ServerLine,
    /// Whether this section, or one that it inherits from, has an unnamed `default-server` line.
    pub(crate) has_default_server: bool,
    /// Settings of the `default-server name NAME` lines.
    pub(crate) named_default_servers: crate::model::server_origin::DefaultServers,
    /// ACLs declared so far.
    pub(crate) acls: Acls,
    /// Kinds of rules seen so far, used to warn about misordered rules.
    pub(crate) order: super::proxy::order::Order,
    /// The timeouts, delays and rates that the section's own lines have set, used to warn about repetitions.
    pub(crate) own_limits: HashSet<String>,
    /// Location of the line that set the log option, such as `option httplog`.
    pub(crate) log_option: Option<Place>,
    /// Errors in the log formats of `defaults`. They are reported for each frontend that inherits the format.
    pub(crate) format_errors: Vec<(ReportPhase, Diagnostic)>,
    /// Line number of the first declaration of each server name.
    pub(crate) server_names: HashMap<String, u32>,
    /// Name and location of the server that uses each explicit `id`.
    pub(crate) server_ids: HashMap<u32, (String, Place)>,
    /// Address and location of the `bind` line that uses each explicit `id`.
    pub(crate) bind_ids: HashMap<u32, (String, Place)>,
    /// Tracks which `http-check` and `tcp-check` rules and options the section has declared or inherited.
    pub(crate) checks: super::proxy::check::Checks,
    /// Whether the `stats auth` and `stats scope` lists are still those inherited from `defaults`.
    pub(crate) inherited_stats: super::proxy::stats::Inherited,
    /// Index of the `defaults` section that has enabled the statistics page. `None` once a proxy has a `stats` line.
    pub(crate) shared_stats_page: Option<usize>,
}

impl Draft {
    /// Formats the section as diagnostics refer to it, e.g. `frontend 'web'`.
    pub(crate) fn title(&self) -> String {
        let kind = if self.kind() == "listen" { "proxy" } else { self.kind() };
        format!("{kind} '{}'", self.proxy.name)
    }

    /// Returns the keyword that started the section.
    pub(crate) fn kind(&self) -> &'static str {
        if self.is_defaults { "defaults" } else { self.proxy.kind.name() }
    }

    /// Creates a throwaway copy of the section. An ignored line is parsed into the copy, so that its errors
    /// are still reported. The ACLs move to the copy, and the caller must move them back.
    pub(crate) fn scratch_copy(&mut self, cx: &Cx<'_>) -> Self {
        let mut scratch = Self::new(self.proxy.kind, cx);
        scratch.proxy.name.clone_from(&self.proxy.name);
        scratch.proxy.place = self.proxy.place.clone();
        scratch.proxy.mode = self.proxy.mode;
        scratch.acls = std::mem::take(&mut self.acls);
        scratch.order = self.order.clone();
        scratch
    }

    pub(super) fn new(kind: ProxyKind, cx: &Cx<'_>) -> Self {
        let proxy = Proxy { kind, place: cx.place.clone(), ..Proxy::default() };
        Self {
            is_defaults: false,
            proxy,
            default_server: ServerLine::blank(cx.place.clone()),
            has_default_server: false,
            named_default_servers: Default::default(),
            acls: Acls::default(),
            order: Default::default(),
            own_limits: HashSet::new(),
            log_option: None,
            format_errors: Vec::new(),
            server_names: HashMap::new(),
            server_ids: HashMap::new(),
            bind_ids: HashMap::new(),
            checks: Default::default(),
            inherited_stats: Default::default(),
            shared_stats_page: None,
        }
    }
}

/// Parses a section header such as `defaults [NAME] [from NAME]` or `frontend NAME [from NAME]`.
pub(super) fn open(cx: &mut Cx<'_>, args: &Args<'_>, defaults: &mut Defaults) -> Option<Draft> {
    let (section, kind) = match args.get(0) {
        "frontend" => ("frontend", ProxyKind::Frontend),
        "backend" => ("backend", ProxyKind::Backend),
        "listen" => ("listen", ProxyKind::Listen),
        _ => ("defaults", ProxyKind::Listen),
    };
    cx.section = section;
    cx.named_acls = NamedAcls::default();
    cx.proxy = if section == "defaults" { String::new() } else { args.get(1).to_owned() };
    let is_defaults = section == "defaults";
    let name = args.get(1);
    let anonymous = is_defaults && (name.is_empty() || name == "from");
    cx.defaults = if is_defaults && !anonymous { name.to_owned() } else { String::new() };

    if !is_defaults && name.is_empty() {
        cx.error(args, 0, format!("'{section}' expects an <id> argument"));
        return None;
    }
    // HAProxy allows any character in the name of a `defaults` section.
    if !is_defaults && let Some(c) = value::invalid_name_char(name) {
        cx.error(args, 1, format!("character '{c}' is not permitted in '{section}' name '{name}'."));
        return None;
    }

    if !anonymous {
        if is_defaults
            && let Some(index) = defaults.named(name)
            && let Some(place) = defaults.referenced(index)
        {
            let text = format!(
                "Parsing [{}]: defaults '{name}' has the same name as another defaults section declared at {place} which was \
                 explicitly referenced hence cannot be replaced. Please remove or rename one of the offending defaults section.",
                cx.place
            );
            cx.alert_word(args, 1, text);
        }
        check_duplicate_name(cx, args, (!is_defaults).then_some(kind), name);
    }

    let name = if anonymous { "" } else { name };
    let mut next = if anonymous { 1 } else { 2 };
    let mut base = if is_defaults { None } else { defaults.latest() };
    let mut explicit = false;
    if args.get(next) == "from" {
        if let Some(index) = from_clause(cx, args, next, defaults, name) {
            base = Some(index);
            explicit = true;
        }
        next += 2;
    }

    let inheritor = Inheritor { kind, is_defaults, explicit };
    let mut draft = if let Some(index) = base
        && let Some(base) = defaults.inherit_from(index, inheritor, cx, args)
    {
        if cx.config.modules.preserving_proxies.contains(&base.proxy.place) {
            cx.config.modules.preserving_proxies.insert(cx.place.clone());
        }
        start_from(base, kind, is_defaults, cx.place.clone())
    } else {
        Draft::new(kind, cx)
    };
    draft.is_defaults = is_defaults;
    name.clone_into(&mut draft.proxy.name);

    if args.has(next) {
        if is_defaults {
            let text = format!("unexpected argument '{}' in section 'defaults' is ignored.", args.get(next));
            cx.warn(args, next, text);
        } else if kind != ProxyKind::Backend {
            super::proxy::outdated::address_on_section(cx, &mut draft, args, next);
        } else {
            let text = format!("'{section}' cannot handle unexpected argument '{}'.", args.get(next));
            cx.error(args, next, text);
        }
    }
    Some(draft)
}

/// Resolves the `from` clause at word `at` in the header of section `name` to an index in `defaults`.
fn from_clause(
    cx: &mut Cx<'_>,
    args: &Args<'_>,
    at: usize,
    defaults: &Defaults,
    name: &str,
) -> Option<usize> {
    let from = args.get(at + 1);
    if let Some(index) = defaults.named(from) {
        return Some(index);
    }

    let section = cx.section;
    if !from.is_empty() {
        cx.error(args, at + 1, format!("defaults section '{from}' not found for {section} '{name}'."));
    } else if section != "defaults" {
        cx.error(args, at, "'from' expects the name of a 'defaults' section.");
    }
    None
}

/// Parses the header of a section that is both a frontend and a backend, and inherits no defaults.
pub(super) fn open_standalone(cx: &mut Cx<'_>, args: &Args<'_>) -> Option<Draft> {
    let section = args.get(0);
    let name = args.get(1);
    if name.is_empty() || value::invalid_name_char(name).is_some() {
        cx.error(args, 0, format!("'{section}' expects a valid <name> argument."));
        return None;
    }
    cx.reject_extra_args(args, 1);

    cx.named_acls = NamedAcls::default();
    name.clone_into(&mut cx.proxy);
    cx.defaults.clear();
    check_duplicate_name(cx, args, Some(ProxyKind::Listen), name);
    let mut draft = Draft::new(ProxyKind::Listen, cx);
    name.clone_into(&mut draft.proxy.name);
    Some(draft)
}

/// Reports a new section whose name is already taken. Two frontends or two backends with the same name are an
/// error; `listen` counts as both. A clash with a `log-forward` section is also an error. Other clashes are
/// warnings. `kind` is `None` for a `defaults` section.
fn check_duplicate_name(cx: &mut Cx<'_>, args: &Args<'_>, kind: Option<ProxyKind>, name: &str) {
    let section = kind.map_or("defaults", ProxyKind::title);
    let shares_side = |other: ProxyKind| {
        kind.is_some_and(|kind| {
            kind.is_frontend() && other.is_frontend() || kind.is_backend() && other.is_backend()
        })
    };
    let same_name_proxies = cx.proxies.get(name).map(Vec::as_slice).unwrap_or_default();
    let conflict = same_name_proxies
        .iter()
        .find(|(other, _)| shares_side(*other))
        .map(|(other, place)| (other.title(), place.clone()));
    let mut first = same_name_proxies.first().map(|(other, place)| (other.title(), place.clone()));
    if first.is_none() && kind.is_some() {
        first = cx.named_at.get(&("defaults", name.to_owned())).map(|place| ("defaults", place.clone()));
    }

    let here = cx.place.clone();
    let message =
        |other: String| format!("Parsing [{here}]: {section} '{name}' has the same name as {other}");
    if let Some((other, place)) = conflict {
        cx.alert_word(args, 1, message(format!("{other} '{name}' declared at {place}.")));
    }
    if let Some(place) = cx.named_at.get(&("log-forward", name.to_owned())) {
        let text = message(format!("log forward section '{name}' declared at {place}."));
        cx.alert_word(args, 1, text);
    }
    if let Some((other, place)) = first {
        cx.report(Severity::Warning, args.span(1), message(duplicate_name_warning(other, name, &place)));
    }

    match kind {
        Some(kind) => cx.declare_proxy(kind, name),
        None => {
            cx.named_at.insert(("defaults", name.to_owned()), cx.place.clone());
        }
    }
}

/// Formats the part of the duplicate-name warning that follows "has the same name as".
pub(super) fn duplicate_name_warning(other: &str, name: &str, place: &Place) -> String {
    format!(
        "{other} '{name}' declared at {place}. This is dangerous and will not be supported anymore in version 3.3."
    )
}

/// Creates a new section that inherits from the `defaults` section `base`.
fn start_from(base: &Draft, kind: ProxyKind, is_defaults: bool, place: Place) -> Draft {
    let mut draft = base.clone();
    inherit(&mut draft.proxy, kind, is_defaults, place);
    draft.acls = Acls::default();
    draft.order = Default::default();
    draft.own_limits.clear();
    draft.server_names = HashMap::new();
    draft.server_ids = HashMap::new();
    draft.bind_ids = HashMap::new();
    draft.checks.inherit();
    draft.inherited_stats = super::proxy::stats::Inherited { auth: !is_defaults, scope: !is_defaults };
    draft
}

/// Finishes a section: stores a `defaults` section for inheritance, or adds a proxy to the
/// configuration.
pub(super) fn close(cx: &mut Cx<'_>, draft: Draft, defaults: &mut Defaults) {
    if draft.is_defaults {
        if !draft.proxy.name.is_empty() {
            let mut lines = draft.named_default_servers.clone();
            lines.insert(String::new(), draft.default_server.clone());
            cx.config.inheritable_servers.insert(draft.proxy.name.clone(), lines);
        }
        defaults.push(draft);
        return;
    }
    super::proxy::check::warn_ineffective_settings(cx, &draft);
    if draft.proxy.kind.is_frontend() {
        for (phase, error) in draft.format_errors {
            cx.deferred.push((cx.config.proxies.len(), phase, error));
        }
    }

    let mut default_servers = draft.named_default_servers;
    if draft.has_default_server {
        // The unnamed `default-server` line is stored under the empty name.
        default_servers.insert(String::new(), draft.default_server);
    }
    if draft.proxy.kind.is_backend() && !default_servers.is_empty() {
        cx.config.default_servers.insert(draft.proxy.name.clone(), default_servers);
    }
    if let Some(page) = draft.shared_stats_page {
        defaults.record_shared_page(cx.config.proxies.len(), page);
    }
    if let Some(id) = draft.proxy.id {
        cx.proxy_ids.entry(id).or_insert(cx.config.proxies.len());
    }
    cx.config.proxies.push(draft.proxy);
}

//! Parses and compiles a configuration, retrying with placeholders for missing files and variables.

use super::{SourceLine, Subject};
use crate::absent::PlaceholderUses;
use crate::files::{OfflineWorld, PATTERN_HOSTS, resolve_pattern};
use crate::isolate::{is_opaque_filter, isolate};
use crate::secrets::Secrets;
use crate::written::{self, Lines};
use haproxy_cfg_parser::model::{Address, Host, Place, Proxy, Statement};
use haproxy_cfg_parser::{Config, Diagnostic, Severity, Source, World};
use lb_engine::compile;
use lb_proxy::compile::Plan;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::Arc;

/// Keywords whose files only `lb diff` reads, to compare them.
const DIFF_ONLY_FILE_KEYWORDS: &[&str] =
    &["ca-file", "crl-file", "crt", "lua-load", "lua-load-per-thread", "tls-ticket-keys"];
const MAX_LISTED_HOSTS: usize = 20;

fn alerts(diagnostics: &[Diagnostic]) -> String {
    diagnostics
        .iter()
        .filter(|diagnostic| diagnostic.severity == Severity::Alert)
        .map(|diagnostic| format!("[ALERT] {}\n", diagnostic.message))
        .collect()
}

fn warning_lines(diagnostics: &[Diagnostic]) -> Vec<String> {
    let warnings = diagnostics.iter().filter(|diagnostic| diagnostic.severity == Severity::Warning);
    warnings
        .map(|diagnostic| {
            Vec::from_iter(diagnostic.message.lines().map(|line| line.trim_start_matches([' ', '|'])))
                .join(" ")
        })
        .collect()
}

/// Describes the placeholder addresses that replace host names, because a rehearsal makes no DNS queries.
///
/// `networks` has the names that the parser looked up, as in `host/24` or `except host`. `patterns` has the names in
/// ACL patterns, which the compiler looked up. Names on `bind` lines come from `plan`.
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
            if let Some(address) = address {
                all.push(describe(line, word, address, mask));
            }
        }
    }

    // The remaining patterns are in list files. They have no line of their own, so the first line is cited.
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
    let omitted = all.split_off(all.len().min(MAX_LISTED_HOSTS));
    if let Some((place, _)) = omitted.first() {
        all.push((place.clone(), format!("{} more host names are not resolved", omitted.len())));
    }
    all
}

/// Compiles `sources`, unless they have errors.
fn try_compile(
    sources: &[Source],
    world: &OfflineWorld<'_>,
    node_name: &impl Fn(&Config) -> Option<String>,
) -> Attempt {
    world.is_parsing.set(true);
    let (config, diagnostics, statements) = haproxy_cfg_parser::parse_with_statements(sources, world);
    world.is_parsing.set(false);
    // `PATTERN_HOSTS` collects the host names that were looked up. It is drained after parsing and after compiling.
    let networks = PATTERN_HOSTS.take();

    let options = lb_proxy::compile::Options::new(world);
    let mut warnings = warning_lines(&diagnostics);
    let plan = if diagnostics.iter().all(|diagnostic| diagnostic.severity != Severity::Alert) {
        match compile::compile(&Arc::new(isolate(config.clone(), node_name(&config))), &options) {
            Ok((plan, diagnostics)) => {
                warnings.extend(warning_lines(&diagnostics));
                Ok(plan)
            }
            Err(diagnostics) => Err(diagnostics),
        }
    } else {
        Err(diagnostics)
    };

    let patterns = PATTERN_HOSTS.take();
    let active =
        Vec::from_iter(statements.iter().filter(|line| line.is_active && !line.words.is_empty()).cloned());
    let host_assumptions = match &plan {
        Ok(plan) => describe_hosts(&active, plan, &networks, patterns),
        Err(_) => Vec::new(),
    };
    Attempt { config, plan, statements, active, host_assumptions, warnings }
}

/// The result of parsing and compiling with one set of placeholders.
struct Attempt {
    config: Config,
    plan: Result<Plan, Vec<Diagnostic>>,
    /// All parsed lines, including those that an `.if` block disables.
    statements: Vec<Statement>,
    /// The non-empty `statements` that no `.if` block disables.
    active: Vec<Statement>,
    /// Descriptions of the placeholder addresses that replace host names. They apply to every request.
    host_assumptions: Vec<(Place, String)>,
    warnings: Vec<String>,
}

/// Lists the lines for [`Subject::source_lines`].
fn source_lines(
    statements: &[Statement],
    raw_lines: &Lines,
    is_replaced: impl Fn(&Place) -> bool,
) -> Vec<SourceLine> {
    let mut depth = 0_usize;
    let mut all = Vec::new();
    for line in statements {
        match line.words.first().map(String::as_str) {
            Some(".if") => depth += 1,
            Some(".endif") => depth = depth.saturating_sub(1),
            _ => {}
        }
        let with_variables = raw_lines.get(&line.place).filter(|line| !line.variables.is_empty());
        let is_conditional = depth > 0 || with_variables.is_some() || is_replaced(&line.place);
        let text = with_variables.map_or_else(|| line.text(), |line| line.text.trim().replace('\t', " "));
        if !text.is_empty() {
            all.push(SourceLine { place: line.place.clone(), text, is_conditional });
        }
    }
    all
}

/// Reads the files that compiling has skipped, so that `world` records their contents.
fn read_files_for_diff(statements: &[Statement], world: &OfflineWorld<'_>) {
    for pair in statements.iter().flat_map(|line| line.words.windows(2)) {
        if let [keyword, file] = pair
            && DIFF_ONLY_FILE_KEYWORDS.contains(&keyword.as_str())
            && !world.read.borrow().contains_key(file)
        {
            // `lb diff` lists an unreadable file as not compared.
            _ = world.read(file.as_ref());
        }
    }
}

impl Subject {
    /// Loads a configuration. `node_name` selects the cluster node to simulate. If it returns `None`, the name is
    /// `localpeer` or the host name.
    ///
    /// # Errors
    /// Returns all errors in the configuration.
    pub fn load(
        sources: &[Source],
        world: &dyn World,
        node_name: impl Fn(&Config) -> Option<String>,
    ) -> Result<Self, String> {
        // An earlier load may have set the same resolver.
        _ = lb_proxy::serve::trace::OFFLINE_RESOLVER.set(resolve_pattern);
        let world = OfflineWorld {
            real: world,
            is_parsing: true.into(),
            read: Default::default(),
            placeholders: Default::default(),
        };
        // The lines that have a comment or a variable, as they are in the file, before variables are expanded.
        let raw_lines = written::lines(sources);
        let mut environment: HashMap<String, String> = HashMap::from_iter(world.env());
        let mut loaded = try_compile(sources, &world, &node_name);
        // The parser defines some variables itself, such as `HAPROXY_HTTP_LOG_FMT`.
        environment.extend(haproxy_cfg_parser::parse(&[], &world).0.environment);

        // Keep the result of the first parse, because the loop rewrites and omits lines.
        let original_statements = loaded.statements.clone();

        // Add placeholders until the configuration compiles, or nothing is left to replace.
        loop {
            let mut placeholders = world.placeholders.borrow_mut();
            let has_new_files = placeholders.record_references(&loaded.statements, &raw_lines, &environment);
            let Err(diagnostics) = &loaded.plan else { break };
            let failed = diagnostics
                .iter()
                .filter(|diagnostic| diagnostic.severity == Severity::Alert)
                .flat_map(|diagnostic| &diagnostic.place)
                .collect();
            // `repair` modifies `placeholders`: it rewrites or omits lines, and returns whether any has changed. It
            // is skipped if new files were recorded, because their placeholders may be enough for the next attempt.
            if !has_new_files && !placeholders.repair(&failed, &loaded.statements, &raw_lines) {
                break;
            }
            let repaired = Vec::from_iter(sources.iter().map(|source| placeholders.apply(source)));
            drop(placeholders);
            loaded = try_compile(&repaired, &world, &node_name);
        }

        let Attempt { config, plan, active, host_assumptions, warnings, .. } = loaded;
        let written_lines = Vec::from_iter(raw_lines.values());
        let secrets = Secrets::find(sources, &written_lines, &original_statements, &config, &environment);
        let plan = plan.map_err(|all| secrets.mask_text(&alerts(&all)))?;

        let mut placeholders = world.placeholders.take();
        placeholders.record_condition_variables(&original_statements, &raw_lines, &environment);
        let source_lines =
            source_lines(&original_statements, &raw_lines, |place| placeholders.is_replaced(place));
        let mut proxies = HashMap::<_, Vec<_>>::new();
        for (index, proxy) in config.proxies.iter().enumerate() {
            proxies.entry(proxy.name.clone()).or_default().push(index);
        }
        read_files_for_diff(&active, &world);

        let mut subject = Self {
            stand_ins: placeholders.declarations(),
            placeholder_uses: Arc::new(PlaceholderUses::new(&placeholders, &original_statements, &config)),
            locations: BTreeSet::new(),
            proxy_header_senders: HashMap::new(),
            live: None,
            runtime_changes: Vec::new(),
            has_opaque_filters: config
                .proxies
                .iter()
                .flat_map(Proxy::filter_lines)
                .any(|(name, ..)| is_opaque_filter(name)),
            lines: source_lines.iter().map(|line| line.place.clone()).zip(0..).collect(),
            runtime: tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()
                .map_err(|error| error.to_string())?,
            plan: Arc::new(plan),
            files: world.read.take(),
            config,
            statements: active,
            common_assumptions: host_assumptions,
            source_lines,
            warnings,
            written: raw_lines,
            secrets: secrets.into(),
            proxies,
        };

        subject.proxy_header_senders = subject.find_proxy_header_senders();
        Ok(subject)
    }
}

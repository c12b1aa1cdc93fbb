//! Parses `server`, `server-template` and `default-server` lines (manual 5.2).

pub(crate) mod protocol;
pub(crate) mod set;

use crate::context::{Args, Cx, ReportPhase};
use crate::model::server_origin::Origins;
use crate::model::{Address, Class, Discover, Host, Mode, Place, ServerLine, Source};
use crate::section::draft::Draft;
use crate::section::keywords::server as table;
use crate::suggest::Words;
use crate::value;
use crate::{Diagnostic, Severity, setting};
use std::collections::HashMap;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, LazyLock};

/// Parses `server NAME ADDRESS OPTIONS`.
pub(crate) fn line(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    if args.get(2).is_empty() {
        let text = format!("[{}] : 'server' expects <name> and <addr>[:<port>] as arguments.", cx.place);
        cx.alert_word(args, 0, text);
        return;
    }
    let name = args.get(1);
    if !check_name(cx, args, 1, "server") {
        return;
    }

    let line = cx.place.line;
    let first_line = *draft.server_names.entry(name.to_owned()).or_insert(line);
    if first_line != line {
        let title = draft.title();
        let message = format!(
            "{} : {title}, another server named '{name}' was already defined at line {first_line}, please use distinct names.",
            cx.location_prefix()
        );
        let diagnostic = Diagnostic {
            span: args.span(1),
            ..Diagnostic::new(Severity::Alert, Some(cx.place.clone()), message)
        };
        cx.deferred.push((cx.config.proxies.len(), ReportPhase::Servers, diagnostic));
    }

    let Some(server) = server(cx, &Owner::from_draft(draft), args, name, args.get(2), 3) else { return };
    if let Some(id) = server.id {
        let (other, place) =
            draft.server_ids.entry(id).or_insert_with(|| (name.to_owned(), server.place.clone()));
        if *place != server.place {
            let label = Label { place: cx.place.clone(), names: Some((&draft.proxy.name, name)) };
            let text = format!("{label} 'id' : custom id {id} already used at {place} ('server {other}').");
            cx.alert_word(args, 1, text);
        }
    }
    draft.proxy.servers.push(Arc::new(server));
}

/// Parses `server-template PREFIX COUNT|LOW-HIGH ADDRESS OPTIONS`.
pub(crate) fn template(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    let place = cx.place.to_string();
    if args.get(3).is_empty() {
        cx.alert_word(
            args,
            0,
            format!(
                "[{place}] : 'server-template' expects <prefix> <nb | range> <addr>[:<port>] as arguments."
            ),
        );
        return;
    }

    let text = args.get(2);
    let range = match text.split_once('-') {
        Some((low, high)) => low.parse().ok().zip(high.parse().ok()),
        None => text.parse().ok().map(|count: u32| (1, count)),
    };
    let Some((low, high)) = range.filter(|(low, high)| low <= high) else {
        cx.alert_word(args, 2, format!("[{place}] : Wrong server-template number or range arg '{text}'."));
        return;
    };

    cx.template_server_count = cx.template_server_count.saturating_add(high - low).saturating_add(1);
    if high - low >= MAX_TEMPLATE_SIZE || cx.template_server_count > MAX_TOTAL_TEMPLATE_SERVERS {
        let limits = format!(
            "{MAX_TEMPLATE_SIZE} servers per template and {MAX_TOTAL_TEMPLATE_SERVERS} in all templates"
        );
        cx.alert_word(
            args,
            2,
            format!("[{place}] : 'server-template' : '{text}' exceeds the limit of {limits}."),
        );
        return;
    }
    if !check_name(cx, args, 1, "server-template") {
        return;
    }

    let first_name = format!("{}{low}", args.get(1));
    let key = format!("{}/{first_name}", draft.proxy.name);
    if let Some(earlier) = cx.previous_declaration("server-template", &key) {
        let text =
            format!("the template at {earlier} also has a server '{first_name}'; use distinct prefixes.");
        cx.advise(args, 1, text);
    }
    if let Some(mut server) = server(cx, &Owner::from_draft(draft), args, args.get(1), args.get(3), 4) {
        server.template = Some((low, high));
        draft.proxy.servers.push(Arc::new(server));
    }
}

/// Maximum number of servers that one `server-template` line may create.
const MAX_TEMPLATE_SIZE: u32 = 100_000;
const MAX_TOTAL_TEMPLATE_SERVERS: u32 = 1_000_000;

/// Parses `default-server [name NAME] OPTIONS`.
pub(crate) fn default_server(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    let label = Label { place: cx.place.clone(), names: None };
    let name = (args.get(1) == "name").then(|| args.get(2));
    if name.is_some_and(|name| name.is_empty() || value::invalid_name_char(name).is_some()) {
        cx.alert_word(args, 1, format!("{label} 'name' expects a valid server name."));
        return;
    }

    // Discovered servers inherit the section's final defaults, but a `server` line only those before it.
    let inherits = |line: &Discover| line.words.first().is_none_or(|word| word != "from");
    if name.is_none() && draft.proxy.discover.iter().any(inherits) {
        let remedy = "Move it up, or start the options of 'discover' with 'server from none'.";
        cx.alert_word(args, 0, format!("{label} 'default-server' must precede 'discover'. {remedy}"));
        return;
    }

    let blank = ServerLine::blank(cx.place.clone());
    let (template, first_option) = match name {
        Some(name) => (draft.named_default_servers.get(name).unwrap_or(&blank), 3),
        None => (&draft.default_server, 1),
    };
    let owner = Owner { template, ..Owner::from_draft(draft) };
    let Some((mut server, at)) = inherit(cx, &owner, args, first_option, &label) else {
        return;
    };
    options(cx, args, at, &label, &mut server, true);

    match name {
        Some(name) => {
            draft.named_default_servers.insert(name.to_owned(), server);
        }
        None => {
            let is_reset = args.rest(1) == ["from", "none"];
            draft.default_server = server;
            draft.has_default_server = !is_reset;
        }
    }
}

/// Returns the default options of a server line, and the index of its first own option. The defaults are the section's,
/// unless word `at` starts a `from ORIGIN` clause, which names another server or `default-server` line to copy.
fn inherit(
    cx: &mut Cx<'_>,
    owner: &Owner<'_>,
    args: &Args<'_>,
    at: usize,
    label: &Label<'_>,
) -> Option<(ServerLine, usize)> {
    if owner.origins.is_none() || args.get(at) != "from" {
        return Some((owner.template.clone(), at));
    }
    cx.record_use(Class::Server, "from");
    if let Some(origin) = cx.runtime_origin.take() {
        return Some((origin, at + 2));
    }

    match cx.config.resolve_origin(args.get(at + 1), owner.name, owner.origins, &cx.place) {
        Ok(line) => Some((line, at + 2)),
        Err(reason) => {
            cx.alert_word(args, at, format!("{label} {reason}."));
            None
        }
    }
}

/// Returns whether word `index` is a valid server name, and reports an error if it is not.
fn check_name(cx: &mut Cx<'_>, args: &Args<'_>, index: usize, kind: &str) -> bool {
    let name = args.get(index);
    let Some(c) = value::invalid_name_char(name) else { return true };
    let place = cx.place.to_string();
    let subject = if kind == "server" { "server name" } else { "server-template name" };
    cx.alert_word(
        args,
        index,
        format!("[{place}] : character '{c}' is not permitted in {subject} '{name}'."),
    );
    false
}

/// Parses a `server` line outside a proxy, such as in a `ring` section. Its host name must resolve
/// immediately.
pub(crate) fn non_proxy_server(
    cx: &mut Cx<'_>,
    args: &Args<'_>,
    owner: &str,
    template: &ServerLine,
) -> Option<ServerLine> {
    let name = args.get(1);
    let address = args.get(2);
    let owner = Owner { name: owner, template, allows_datagrams: false, origins: None };
    let server = server(cx, &owner, args, name, address, 3)?;
    match &server.address {
        Address::Inet { host: Host::Name(host), .. } if !cx.resolves(host) => {
            let label = Label { place: cx.place.clone(), names: Some((owner.name, name)) };
            cx.alert_word(args, 2, format!("{label} invalid address: '{host}' in '{address}'"));
            None
        }
        parsed => {
            let address = cx.select_destination_family(parsed.clone(), address);
            Some(ServerLine { address, ..server })
        }
    }
}

/// Prefix of diagnostics about a server: `[file:line] : 'server owner/name' :`.
pub(crate) struct Label<'a> {
    pub(crate) place: Place,
    /// Names of the enclosing section and of the server; `None` for `default-server`.
    pub(crate) names: Option<(&'a str, &'a str)>,
}

impl fmt::Display for Label<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "[{}] :", self.place)?;
        if let Some((owner, name)) = self.names {
            write!(f, " 'server {owner}/{name}' :")?;
        }
        Ok(())
    }
}

/// The section that contains a `server` line.
struct Owner<'a> {
    name: &'a str,
    /// Default options from which each server starts.
    template: &'a ServerLine,
    /// Whether datagram addresses are allowed, as in `mode log`.
    allows_datagrams: bool,
    /// The lines that `from` can name, if the section is a proxy.
    origins: Option<Origins<'a>>,
}

impl<'a> Owner<'a> {
    fn from_draft(draft: &'a Draft) -> Self {
        let allows_datagrams = matches!(draft.proxy.mode, Mode::LOG | Mode::UDP);
        let template = &draft.default_server;
        let origins = Origins {
            unnamed: Some(template),
            named: Some(&draft.named_default_servers),
            servers: &draft.proxy.servers,
        };
        Self { name: &draft.proxy.name, template, allows_datagrams, origins: Some(origins) }
    }
}

/// Parses a server's `address` and its options, which start at word `at`.
fn server(
    cx: &mut Cx<'_>,
    owner: &Owner<'_>,
    args: &Args<'_>,
    name: &str,
    address: &str,
    at: usize,
) -> Option<ServerLine> {
    let label = Label { place: cx.place.clone(), names: Some((owner.name, name)) };
    if value::is_datagram(address) && cx.section == "ring" {
        cx.refuse(crate::model::Refusal::DatagramRingServer);
    } else if value::is_datagram(address) && !owner.allows_datagrams {
        cx.alert_word(args, at - 1, format!("{label} dgram-type address not acceptable in '{address}'"));
        return None;
    }

    let (mut server, first_option) = inherit(cx, owner, args, at, &label)?;
    server.name = name.into();
    server.place = cx.place.clone();
    server.address_text = address.into();

    let mut parsed = value::address(address, &cx.env);
    let udp_address = parsed.as_ref().ok().and_then(value::without_quic_prefix);
    if let Some(text) = &udp_address {
        parsed = value::address(text, &cx.env);
    }
    // The internal option `dgram` marks a QUIC address. Remove any copy that `from` has inherited, because this server
    // has its own address.
    server.retain_settings(|key, _| key != setting::DGRAM);
    server.address = match parsed {
        Ok(Address::Inet { ports: (low, high), .. }) if low != high => {
            cx.alert_word(args, at - 1, format!("{label} port range not permitted here in '{address}'"));
            return None;
        }
        Ok(Address::Other(kind, _)) if kind == "rhttp" && !cx.experimental() => {
            cx.alert_word(args, at - 1, format!("{label} Address '{address}' is experimental, must be allowed via a global 'expose-experimental-directives'"));
            return None;
        }
        Ok(parsed) => parsed,
        Err(error) => {
            cx.alert_word(args, at - 1, format!("{label} {error}"));
            return None;
        }
    };

    let has_valid_options = options(cx, args, first_option, &label, &mut server, false);
    if udp_address.is_some() {
        server.others.push((setting::DGRAM.name, vec!["quic".into()]));
        server.no_ssl = false;
        if !server.ssl && has_valid_options {
            let text = "QUIC protocol detected, enabling ssl. Use 'ssl' to shut this warning.";
            cx.report(Severity::Warning, args.span(at - 1), format!("{label} {text}"));
        }
        server.ssl = true;
    }

    if server.check.track.is_some() && (server.check.enabled || server.check.agent.enabled) {
        cx.alert_word(args, 0, format!("{label} unable to enable checks and tracking at the same time!"));
    }
    if server.check.agent.enabled && server.check.agent.port.or(server.check.port).is_none() {
        let text = format!("{label} server {name} does not have agent port. Agent check has been disabled.");
        cx.alert_word(args, 0, text);
    }
    if has_valid_options {
        check_verification(cx, args, &label, &mut server);
    }
    Some(server)
}

/// Rejects TLS for a server whose certificate would have to be verified without a CA.
fn check_verification(cx: &mut Cx<'_>, args: &Args<'_>, label: &Label<'_>, server: &mut ServerLine) {
    let is_configured = server.has(setting::CA_FILE) || server.has(setting::VERIFY);
    if is_configured || cx.server_verify_off {
        return;
    }

    // Without a CA, TLS cannot be enabled at runtime either.
    server.may_use_ssl = false;
    if server.ssl {
        let message = format!(
            "{label} verify is enabled by default but no CA file specified. If you're running on a LAN where you're certain to \
             trust the server's certificate, please set an explicit 'verify none' statement on the 'server' line, or use \
             'ssl-server-verify none' in the global section to disable server-side verifications by default."
        );
        let place = Some(cx.place.clone());
        let diagnostic =
            Diagnostic { span: args.span(0), ..Diagnostic::new(Severity::Alert, place, message) };
        cx.deferred.push((cx.config.proxies.len(), ReportPhase::Certificates, diagnostic));
    }
}

/// Parses server options from word `at` to the end of the line. Returns false after reporting an
/// error. `omits_address` is set for lines that take no address, and adds a hint to the error about an unknown keyword.
pub(crate) fn options(
    cx: &mut Cx<'_>,
    args: &Args<'_>,
    at: usize,
    label: &Label<'_>,
    server: &mut ServerLine,
    omits_address: bool,
) -> bool {
    static INDEX: LazyLock<HashMap<&str, &table::ServerOption>> =
        LazyLock::new(|| table::OPTIONS.iter().map(|row| (row.name, row)).collect());
    let mut index = at;
    while args.has(index) {
        let word = args.get(index);
        if word == "source" {
            cx.record_use(Class::Server, table::SOURCE.0);
            match source(cx, args, index) {
                Ok((source, next)) => {
                    server.source = Some(source);
                    index = next;
                    continue;
                }
                Err(text) => {
                    cx.alert_word(args, index, format!("{label} {text}"));
                    return false;
                }
            }
        }
        if word == "usesrc" {
            cx.alert_word(args, index, format!("{label} 'usesrc' only allowed after a 'source' statement.."));
            return false;
        }

        // `set-proxy-v2-tlv-fmt` has an argument in parentheses, which is not part of its name.
        let base = word.split('(').next().filter(|base| *base == set::TLV).unwrap_or(word);
        let Some(row) = INDEX.get(base) else {
            static NAMES: LazyLock<Words> = LazyLock::new(|| Words::sorted(INDEX.keys().copied()));
            let best = NAMES.closest(word);
            let hint = best.map_or_else(|| ".".to_owned(), |best| format!("; did you mean '{best}' maybe ?"));
            let address = if omits_address { " Hint: no address was expected for this server." } else { "" };
            cx.alert_word(args, index, format!("{label} unknown keyword '{word}'{hint}{address}"));
            if let Some(best) = best {
                cx.repeat_suggestion(best);
            }
            return false;
        };

        cx.record_use(Class::Server, row.name);
        let value = args.get(index + 1);
        let parsed = match row.name {
            // `set-proxy-v2-tlv-fmt(ID)` without a format sends a TLV with an empty value.
            set::TLV => set::tlv(cx, server, word, value),
            name => {
                (row.parse)(cx, server, name, value).and_then(|()| value::check_socket_option(name, value))
            }
        };
        if let Err(reason) = parsed {
            cx.alert_word(args, index, format!("{label} {reason}."));
            return false;
        }
        index += 1 + row.args;
    }

    if server.weight == 0 {
        let text = format!(
            "{label} configured with weight of 0 will never be selected by load balancing algorithms"
        );
        cx.report(Severity::Diag, args.span(0), text);
    }
    true
}

/// Parses `source ADDRESS [usesrc ADDRESS] [interface NAME]` and returns it with the index of the
/// next word.
fn source(cx: &Cx<'_>, args: &Args<'_>, at: usize) -> Result<(Source, usize), String> {
    if args.get(at + 1).is_empty() {
        return Err("'source' expects <addr>[:<port>[-<port>]], and optionally 'usesrc' <addr>, and 'interface' <name> as argument..".into());
    }
    let address = cx.resolved_address(args.get(at + 1))?;
    let mut source = Source { address, usesrc: None, interface: None };
    let mut index = at + 2;
    loop {
        let value = args.get(index + 1);
        match args.get(index) {
            "usesrc" if value.is_empty() => {
                return Err("'usesrc' expects <addr>[:<port>], 'client', 'clientip', or 'hdr_ip(name,#)' as argument..".into());
            }
            "usesrc" => source.usesrc = Some(vec![usesrc(cx, value)]),
            "interface" if value.is_empty() => return Err("'interface' : missing interface name.".into()),
            "interface" => source.interface = Some(value.into()),
            _ => return Ok((source, index)),
        }
        index += 2;
    }
}

/// Returns the argument of `usesrc`, with an address in any of HAProxy's notations rewritten as `IP:PORT`.
pub(crate) fn usesrc(cx: &Cx<'_>, word: &str) -> String {
    let needs_no_rewrite = matches!(word, "client" | "clientip")
        || word.starts_with("hdr_ip(")
        || word.parse::<IpAddr>().is_ok();
    if !needs_no_rewrite
        && let Ok(address) = cx.resolved_address(word)
        && let Address::Inet { host: Host::Ip(ip), ports: (low, high), offset: None } = address
        && low == high
    {
        return SocketAddr::new(ip, low).to_string();
    }
    word.to_owned()
}

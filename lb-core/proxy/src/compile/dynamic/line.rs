//! Parses the arguments of `add server`.
//!
//! The command and the file share one parser for `server` lines. Error messages keep HAProxy's wording.

use crate::compile::supported;
use crate::model::proxy::Backend;
use haproxy_cfg_parser::model::{Config, Mode, ServerLine};
use haproxy_cfg_parser::{AddedServer, Severity, SystemWorld, parse_added_server};

/// Server keywords that HAProxy rejects on dynamic servers.
const STATIC_ONLY_KEYWORDS: &[&str] = &[
    "enabled",
    "init-addr",
    "log-proto",
    "max-reuse",
    "namespace",
    "no-check",
    "non-stick",
    "redir",
    "resolve-net",
    "resolve-opts",
    "resolve-prefer",
    "resolvers",
    "socks4",
    "stick",
    "tcp-md5sig",
    "tcp-ut",
];

/// Returns the `server` options that `add server` accepts.
pub fn dynamic_server_keywords() -> impl Iterator<Item = &'static str> {
    let rows = haproxy_cfg_parser::tables::rows().into_iter();
    let class = haproxy_cfg_parser::model::Class::Server;
    let names = rows.filter(move |row| row.class == class).map(|row| row.name);
    names.filter(move |name| {
        !STATIC_ONLY_KEYWORDS.contains(name)
            && supported::supports(class, "proxy", name) == supported::Support::Full
    })
}

/// Parses the arguments of `add server` as the only `server` line of a temporary configuration.
pub(super) fn parse_server_line(
    running: &Config,
    backend: &Backend,
    name: &str,
    words: &[String],
) -> Result<ServerLine, String> {
    if words.is_empty() {
        return Err("'server' expects <name> and <addr>[:<port>] as arguments.".into());
    }

    let inherited = inherited_from(words).map(|origin| running.server_origin(&backend.name, origin));
    let mut inherited = inherited.transpose().map_err(|reason| format!("{reason}."))?;

    // Remove the `track` option before parsing, because the tracked server does not exist in the temporary
    // configuration.
    let (track, words) = without_track(words);
    if inherited.is_none() && inherited_from(&words).is_some() {
        return Err("'from' must be the first option.".into());
    }
    let inherited_track = inherited.as_mut().and_then(|line| {
        // The address of a dynamic server is never resolved.
        line.resolve = ServerLine::blank(line.place.clone()).resolve;
        line.check.track.take()
    });
    let track = track.or(inherited_track);

    let selects_multiplexer =
        |pair: &[String]| matches!(pair, [name, value] if name == "proto" && value != "none");
    if backend.mode == Mode::Tcp && words.windows(2).any(selects_multiplexer) {
        return Err("MUX protocol is not usable for server.".into());
    }

    let verify = running.global.tls.iter().rfind(|(keyword, _)| keyword == "ssl-server-verify");
    let skips_verification = verify.and_then(|(_, args)| args.first()).is_some_and(|value| value == "none");
    let server = AddedServer {
        name,
        words: &words,
        mode: backend.mode,
        skips_verification,
        origin: inherited,
        hardening: running.hardening.clone(),
    };
    let (config, diagnostics) = parse_added_server(server, &SystemWorld::default());
    if let Some(used) = config.uses.first(|word| STATIC_ONLY_KEYWORDS.contains(&word.name)) {
        return Err(format!("'{}' option is not accepted for dynamic server", used.word.name));
    }
    let unsupported = supported::check(&config);
    if let Some(error) =
        diagnostics.iter().chain(&unsupported).find(|finding| finding.severity == Severity::Alert)
    {
        return Err(message_without_location(&error.message));
    }

    let mut line = first_server(config).ok_or("'server' expects <name> and <addr>[:<port>] as arguments.")?;
    if track.is_some() && (line.check.enabled || line.check.agent.enabled) {
        return Err("unable to enable checks and tracking at the same time!.".into());
    }
    line.check.track = track;
    Ok(line)
}

/// Returns the argument of `from`, which names the settings that the server inherits. It can only follow the address.
pub(in crate::compile) fn inherited_from(words: &[String]) -> Option<&str> {
    match words {
        [_address, keyword, origin, ..] if keyword == "from" => Some(origin),
        _ => None,
    }
}

/// Quotes an argument for the configuration parser.
pub(in crate::compile) fn quoted(word: &str) -> String {
    format!("'{}'", word.replace('\'', r"'\''"))
}

/// Extracts `track <server>`, returning its target and the remaining arguments.
fn without_track(words: &[String]) -> (Option<String>, Vec<String>) {
    let position =
        words.iter().position(|word| word == "track").filter(|position| position + 1 < words.len());
    let Some(position) = position else { return (None, words.to_vec()) };
    let mut others = words.to_vec();
    let track = others.drain(position..position + 2).next_back();
    (track, others)
}

/// Takes the only server out of the temporary configuration.
fn first_server(config: Config) -> Option<ServerLine> {
    config.proxies.into_iter().next()?.servers.into_iter().next().map(std::sync::Arc::unwrap_or_clone)
}

/// Returns a diagnostic's message without its file location prefix.
pub(in crate::compile) fn message_without_location(message: &str) -> String {
    let text = message.split_once("] : ").map_or(message, |(_, text)| text);
    let text = match text.strip_prefix("'server ") {
        Some(rest) => rest.split_once("' : ").map_or(text, |(_, rest)| rest),
        None => text,
    };
    text.to_owned()
}

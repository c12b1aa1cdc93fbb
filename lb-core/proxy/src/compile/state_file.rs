//! Loads the server states saved by a previous process (manual 5.2 "init-addr", 4.2
//! "load-server-state-from-file"). The management guide describes the format under "show servers
//! state".

use crate::base::check::Status;
use crate::model::plan::{Overrides, Saved, States, mark};
use haproxy_cfg_parser::ByteString;
use haproxy_cfg_parser::model::{Config, Proxy};
use haproxy_cfg_parser::raw::list;
use haproxy_cfg_parser::{Severity, World, setting};
use lb_wire::change::CheckTarget;
use std::collections::HashMap;
use std::path::{Path, PathBuf};

/// The contents of a server state file, keyed by backend name.
pub(super) type StateFile = HashMap<String, States>;

/// The environment variable that names a state file for all backends. `lb-bridge` sets it.
const PREDECESSOR_VARIABLE: &str = "LB_SERVER_STATES";

/// Returns the server states of the process that this one replaces. A missing file is not an error, because the
/// environment variable stays set after the file has been deleted.
pub(super) fn load_from_previous_process() -> Option<StateFile> {
    let bytes = haproxy_cfg_parser::file::read(std::env::var_os(PREDECESSOR_VARIABLE)?).ok()?;
    Some(parse(&list::decode(&bytes).ok()?).0)
}

/// An error in a server state file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ParseError {
    Version,
    Line(usize),
}

/// Parses a server state file. Skips invalid lines, so that the other servers keep their states, and reports the first.
fn parse(text: &str) -> (StateFile, Option<ParseError>) {
    let mut states = StateFile::new();
    let mut lines = text.lines().enumerate();
    if text.is_empty() {
        return (states, None);
    }
    if lines.next().is_none_or(|(_, first)| first.trim() != "1") {
        return (states, Some(ParseError::Version));
    }

    let mut error = None;
    for (number, line) in lines {
        if line.trim().is_empty() || line.starts_with('#') {
            continue;
        }
        if let Some((backend, server, saved)) = parse_line(line) {
            states.entry(backend).or_default().insert(server, saved);
        } else if error.is_none() {
            error = Some(ParseError::Line(number + 1));
        }
    }
    (states, error)
}

// The positions of the columns.
const SRV_CHECK_STATUS: usize = 10;
const SRV_CHECK_STATE: usize = 13;
const SRV_AGENT_STATE: usize = 14;
const SRV_FQDN: usize = 17;
const SRV_PORT: usize = 18;
const SRV_RECORD: usize = 19;
const SRV_USE_SSL: usize = 20;
const SRV_CHECK_PORT: usize = 21;
const SRV_CHECK_ADDR: usize = 22;
const SRV_AGENT_ADDR: usize = 23;
const SRV_AGENT_PORT: usize = 24;
const LB_MARKS: usize = 25;

/// Returns the backend, the server and the state on one line.
fn parse_line(line: &str) -> Option<(String, String, Saved)> {
    let words: Vec<&str> = line.split_ascii_whitespace().collect();
    let [_, backend, _, server, ip, operational, admin, weight, initial, ..] = words[..] else { return None };
    let text = |index: usize| words.get(index).copied().filter(|word| *word != "-");
    let marks = text(LB_MARKS).and_then(Marks::parse).unwrap_or_default();
    // An offset always comes from the configuration. A negative one is written as a number near `u32::MAX`.
    let port: u32 = text(SRV_PORT)?.parse().ok()?;
    let is_offset = marks.has(mark::OFFSET) || port.cast_signed() < 0;

    let saved = Saved {
        ip: ip.parse().ok(),
        port: if is_offset { 0 } else { u16::try_from(port).ok()? },
        operational: operational.parse().ok().filter(|state| *state <= 3)?,
        is_unchecked: text(SRV_CHECK_STATUS)?.parse() == Ok(Status::Init as u8),
        admin: admin.parse().ok()?,
        weight: weight.parse().ok().filter(|weight| *weight <= 256)?,
        configured_weight: initial.parse().ok()?,
        hostname: text(SRV_FQDN).map(str::to_owned),
        service: text(SRV_RECORD).map(str::to_owned),
        is_check_disabled: text(SRV_CHECK_STATE).is_some_and(is_disabled),
        is_agent_disabled: text(SRV_AGENT_STATE).is_some_and(is_disabled),
        overrides: marks.overrides(&words),
    };
    Some((backend.to_owned(), server.to_owned(), saved))
}

/// lb's own column, which the module [`mark`] describes.
#[derive(Default)]
struct Marks<'a> {
    line_hash: u64,
    /// The marks, separated by commas.
    list: &'a str,
}

impl<'a> Marks<'a> {
    fn parse(column: &'a str) -> Option<Self> {
        let (hash, list) = column.strip_prefix(mark::PREFIX)?.split_once(':')?;
        Some(Self { line_hash: u64::from_str_radix(hash, 16).ok()?, list })
    }

    fn has(&self, mark: &str) -> bool {
        self.list.split(',').any(|word| word == mark)
    }

    /// Returns the values of the marked `columns`.
    fn overrides(&self, columns: &[&str]) -> Overrides {
        let marked =
            |mark: &str, index: usize| if self.has(mark) { columns.get(index).copied() } else { None };
        let target = |ip: Option<&str>, port: Option<&str>| CheckTarget {
            ip: ip.and_then(|text| text.parse().ok()),
            port: port.and_then(|text| text.parse().ok()),
            send: None,
        };
        Overrides {
            line_hash: self.line_hash,
            check: target(marked(mark::CHECK_ADDR, SRV_CHECK_ADDR), marked(mark::CHECK_PORT, SRV_CHECK_PORT)),
            agent: target(marked(mark::AGENT_ADDR, SRV_AGENT_ADDR), marked(mark::AGENT_PORT, SRV_AGENT_PORT)),
            ssl: marked(mark::SSL, SRV_USE_SSL).map(|text| text == "1"),
        }
    }
}

/// Returns whether a `srv_check_state` or `srv_agent_state` describes a check that a command has disabled.
fn is_disabled(state: &str) -> bool {
    const CONFIGURED: u8 = 2;
    const ENABLED: u8 = 4;
    state.parse::<u8>().is_ok_and(|bits| bits & (CONFIGURED | ENABLED) == CONFIGURED)
}

/// Returns the files from which `config` loads the state of one machine's servers and counters.
pub fn state_files(config: &Config) -> Vec<PathBuf> {
    let of_servers = config.proxies.iter().filter_map(|proxy| locate(config, proxy)).map(|(path, _)| path);
    of_servers.chain(config.global.stats_file.iter().map(|path| path.as_path().to_owned())).collect()
}

/// Returns the path of a proxy's state file, and the term for it in messages.
fn locate(config: &Config, proxy: &Proxy) -> Option<(PathBuf, &'static str)> {
    let (name, file_kind) = match proxy.load_server_state.as_deref()? {
        "global" => (config.global.server_state_file.as_ref()?.as_path(), "global server state file"),
        "local" => {
            let own = proxy.bytes(setting::SERVER_STATE_FILE_NAME).filter(|name| *name != "use-backend-name");
            (own.map_or(Path::new(&proxy.name), ByteString::as_path), "server state file")
        }
        _ => return None,
    };
    let base = config.global.server_state_base.as_ref().map_or(Path::new(""), ByteString::as_path);
    Some((base.join(name), file_kind))
}

/// Returns the saved states of a proxy's servers and any diagnostic about the file. `files` caches
/// each file so that it is read once.
pub(super) fn load<'a>(
    config: &Config,
    proxy: &Proxy,
    files: &'a mut HashMap<PathBuf, StateFile>,
    world: &dyn World,
) -> (Option<&'a States>, Option<(Severity, String)>) {
    let Some((path, file_kind)) = locate(config, proxy) else { return (None, None) };
    let file = path.display().to_string();
    let mut diagnostic = None;
    let states = files.entry(path).or_insert_with_key(|path| match list::read(world, path) {
        Err(error) => {
            let reason = haproxy_cfg_parser::file::reason(&error);
            // A missing file is normal before the state has been saved for the first time.
            let missing = error.kind() == std::io::ErrorKind::NotFound;
            let severity = if missing { Severity::Notice } else { Severity::Warning };
            diagnostic = Some((severity, format!("config: Can't open {file_kind} '{file}': {reason}")));
            StateFile::new()
        }
        Ok(content) => {
            let (states, error) = parse(&content);
            diagnostic = error.map(|error| {
                let text = match error {
                    ParseError::Version => format!("config: Can't get version of the {file_kind} '{file}'."),
                    ParseError::Line(line) => {
                        format!("config: corrupted {file_kind} '{file}' at line {line}.")
                    }
                };
                (Severity::Warning, text)
            });
            states
        }
    });
    (states.get(&proxy.name), diagnostic)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::model::server::testing::servers;

    /// Expected states were recorded from HAProxy 3.2.
    #[test]
    fn saved_state_applies_unless_configuration_changed() {
        for (disabled, saved, state) in [
            (false, "2 0", (2, 0)),
            (false, "0 0", (0, 0)),
            (false, "3 0", (3, 0)),
            (false, "0 1", (0, 1)),
            (false, "2 8", (2, 8)),
            // The server was disabled in the configuration when the state was saved, but no longer is, so
            // the saved maintenance flag (4) is dropped.
            (false, "2 4", (2, 0)),
            (false, "0 5", (2, 0)),
            (false, "2 12", (2, 8)),
            (true, "2 0", (0, 5)),
            (true, "2 8", (0, 5)),
            (true, "0 5", (0, 5)),
            (true, "2 4", (2, 4)),
            (true, "2 12", (2, 12)),
        ] {
            let server = &servers(&[1], |line| line.disabled = disabled)[0];
            let line = format!("3 b 1 s 127.0.0.7 {saved} 1 1 1 1 0 2 0 0 0 0 - 90 - 0 0 - - 0");
            crate::compile::state_file::parse_line(&line).unwrap().2.restore(server);
            let found = (server.state() as u8, server.admin_state());
            assert_eq!(found, state, "{disabled} {saved}");
        }
    }

    #[test]
    fn only_a_fixed_port_overrides_an_offset() {
        use haproxy_cfg_parser::model::{Address, Host};
        let address = Address::Inet { host: Host::Any, ports: (0, 0), offset: Some(920) };
        let server = &servers(&[1], |line| line.address = address.clone())[0];
        for (port, marks, expected) in [
            // lb up to 0.6 wrote 0 for an offset, and otherwise the port that a command had set.
            ("0", "", None),
            ("81", "", Some(81)),
            // HAProxy writes the offset.
            ("920", "", None),
            ("4294967286", "", None),
            // The offset has been edited since.
            ("910", "lb:1f:offset", None),
        ] {
            let line = format!("3 b 1 s 127.0.0.7 2 0 1 1 1 1 0 2 0 0 0 0 - {port} - 0 0 - - 0 {marks}");
            assert_eq!(parse_line(&line).unwrap().2.fixed_port(&server.config), expected, "{line}");
        }
    }

    #[test]
    fn invalid_line_is_reported_and_skipped() {
        let line =
            |name: &str| format!("3 b 1 {name} 127.0.0.7 2 8 5 10 1 1 0 2 0 0 0 0 a.test 90 - 0 0 - - 0\n");
        let (states, fault) =
            parse(&format!("1\n# be_id\n{}{}3 b 1 zz\n{}", line("s"), line("t"), line("u")));
        assert_eq!((states["b"].len(), fault), (3, Some(ParseError::Line(5))));
        let saved = &states["b"]["s"];
        assert_eq!(
            (saved.ip, saved.port, (saved.weight, saved.configured_weight)),
            ("127.0.0.7".parse().ok(), 90, (5, 10))
        );
        assert_eq!(parse("2\n").1, Some(ParseError::Version));
        assert_eq!(parse("").1, None);
    }
}

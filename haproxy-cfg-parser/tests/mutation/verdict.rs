//! Checks a configuration with HAProxy and with the parser.

use crate::case::Case;
use haproxy_cfg_parser::{Severity, Source, SystemWorld, World, parse, raw};
use std::fmt;
use std::path::Path;
use std::process::Command;
use std::{fs, io};

/// Result of checking a configuration: whether it is accepted, and the alerts.
pub(crate) struct Verdict {
    pub(crate) accepted: bool,
    pub(crate) alerts: Vec<String>,
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.alerts.first() {
            Some(alert) => write!(f, "rejects: {alert}"),
            None => write!(f, "{}", if self.accepted { "accepts" } else { "rejects" }),
        }
    }
}

/// Checks `text` with `haproxy -c`. A file without listeners (exit status 2) counts as accepted.
pub(crate) fn by_haproxy(program: &Path, case: &Case, text: &str) -> Verdict {
    fs::write(case.directory.join("haproxy.cfg"), text).unwrap();
    let done = Command::new(program)
        .args(["-c", "-f", "haproxy.cfg"])
        .current_dir(&case.directory)
        .env_clear()
        .envs(case.environment.iter().cloned())
        .output()
        .unwrap();
    let stderr = String::from_utf8_lossy(&done.stderr).into_owned();
    let alerts = stderr.lines().filter(|line| line.starts_with("[ALERT]"));
    let alerts = alerts.map(|line| line.split_once(" : ").map_or(line, |parts| parts.1).to_owned()).collect();
    Verdict { accepted: matches!(done.status.code(), Some(0 | 2)), alerts }
}

/// Checks `text` with the parser.
pub(crate) fn by_parser(case: &Case, text: &str) -> Verdict {
    let world = CaseWorld { case, system: SystemWorld { resolve: true, ..SystemWorld::default() } };
    let (_, diagnostics) = parse(&[Source::new("haproxy.cfg", text)], &world);
    let alerts = diagnostics.iter().filter(|diagnostic| diagnostic.severity == Severity::Alert);
    let alerts: Vec<String> = alerts.map(|alert| raw::shown(&alert.message).into_owned()).collect();
    Verdict { accepted: alerts.is_empty(), alerts }
}

/// Gives the parser a test case's view of the system: paths resolve in the case's directory, and
/// environment variables come from the case.
struct CaseWorld<'a> {
    case: &'a Case,
    system: SystemWorld,
}

impl World for CaseWorld<'_> {
    fn env(&self) -> Vec<(String, String)> {
        self.case.environment.clone()
    }

    fn feature(&self, name: &str) -> bool {
        ["OPENSSL", "THREAD", "PROMEX", "LUA"].contains(&name)
    }

    fn version(&self) -> String {
        self.system.version()
    }

    fn resolves(&self, host: &str) -> bool {
        self.system.resolves(host)
    }

    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        self.system.read(&self.case.directory.join(path))
    }

    fn list_dir(&self, path: &Path) -> io::Result<Vec<String>> {
        self.system.list_dir(&self.case.directory.join(path))
    }

    fn is_dir(&self, path: &Path) -> bool {
        self.system.is_dir(&self.case.directory.join(path))
    }
}

//! The configuration parser's view of this machine. The parser accesses the system only through the [`World`] trait.
//!
//! Each access is also recorded in [`restricted`], because a restricted push may use what earlier loads have used.

use super::{Fact, LoadKind, Machine, copies, restricted};
use crate::cli::{Options, version};
use haproxy_cfg_parser::{SystemWorld, World};
use lb_push::disk::config_file::LoadedFile;
use std::collections::HashMap;
use std::io;
use std::net::IpAddr;
use std::path::Path;
use std::sync::OnceLock;

/// The environment variables as they were at startup. Every reload is parsed with these, so that it does
/// not see the `setenv` lines of an earlier configuration.
pub(super) static ENVIRONMENT: OnceLock<Vec<(String, String)>> = OnceLock::new();

/// Returns the variables with which this process was started, any of which may be a secret. The first call must
/// precede every change to the environment.
pub(super) fn inherited_variables() -> &'static HashMap<String, String> {
    static INHERITED: OnceLock<HashMap<String, String>> = OnceLock::new();
    INHERITED.get_or_init(|| SystemWorld::default().env().into_iter().collect())
}

/// Options for which the configuration condition `enabled(OPTION)` is true, unless a command-line flag
/// disables them.
const DEFAULT_ENABLED: [&str; 6] = ["EPOLL", "POLL", "SPLICE", "FAST-FORWARD", "GETADDRINFO", "REUSEPORT"];

/// Gives the configuration parser access to files, DNS and environment variables. Also answers the
/// `feature()` and `enabled()` conditions of `.if` lines.
pub(crate) struct HostWorld {
    system: SystemWorld,
    disabled: Vec<&'static str>,
    environment: Option<Vec<(String, String)>>,
    /// Whether this load is a *refresh*, which rereads only some files and retains the previous content of the others.
    kind: LoadKind,
    /// Whether the files that are read go to [`copies`].
    keeps_copies: bool,
}

impl HostWorld {
    /// Creates the configuration parser's view of this host. `options` lists the features that command-line
    /// flags have disabled.
    pub(crate) fn new(options: &Options) -> Self {
        let features = version::features().map(str::to_owned).collect();
        let system =
            SystemWorld { features, version: version::COMPATIBLE.to_owned(), ..SystemWorld::default() };
        Self {
            system,
            disabled: options.disabled.clone(),
            environment: None,
            kind: LoadKind::Full,
            keeps_copies: false,
        }
    }

    pub(crate) fn with_kind(self, kind: &LoadKind) -> Self {
        Self { kind: kind.clone(), ..self }
    }

    /// Begins a load whose result is meant to run, and discards the [`copies`] of any that has failed.
    pub(crate) fn keeping_copies(self) -> Self {
        copies::take();
        Self { keeps_copies: true, ..self }
    }

    /// Replaces the environment with that of a running lb, given as the output of `show env`.
    pub(crate) fn with_environment(self, listing: &str) -> Self {
        let variables = listing.lines().filter_map(|line| line.split_once('='));
        Self {
            environment: Some(variables.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()),
            ..self
        }
    }
}

impl World for HostWorld {
    fn env(&self) -> Vec<(String, String)> {
        self.environment.as_ref().or(ENVIRONMENT.get()).cloned().unwrap_or_else(|| self.system.env())
    }

    fn feature(&self, name: &str) -> bool {
        self.system.feature(name)
    }

    fn version(&self) -> String {
        self.system.version()
    }

    fn enabled(&self, option: &str) -> bool {
        DEFAULT_ENABLED.contains(&option) && !self.disabled.contains(&option)
    }

    fn tls_library(&self) -> (String, String) {
        let (name, version) = lb_tls::interface();
        (name.to_owned(), version.to_owned())
    }

    fn aws_lc_api_version(&self) -> Option<u32> {
        lb_tls::AWS_LC_API_VERSION
    }

    fn addresses(&self, host: &str) -> io::Result<Vec<IpAddr>> {
        self.system.addresses(host)
    }

    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        restricted::record_use(path, restricted::Access::Read);
        if let Some(file) = self.kind.retained(path) {
            if self.keeps_copies {
                copies::keep(path, file.content.len(), || file.clone());
            }
            return Ok(file.content.to_vec());
        }
        let content = self.system.read(path)?;
        if self.keeps_copies {
            let copy =
                || LoadedFile { content: content.clone().into(), modified: self.system.modified(path) };
            copies::keep(path, content.len(), copy);
        }
        Ok(content)
    }

    fn open(&self, path: &Path) -> io::Result<Option<std::fs::File>> {
        restricted::record_opened(path);
        lb_proxy::base::privileged::open(path).map(Some)
    }

    fn list_dir(&self, path: &Path) -> io::Result<Vec<String>> {
        restricted::record_use(path, restricted::Access::Read);
        self.system.list_dir(path).map(|names| self.kind.filter_listing(path, names))
    }

    fn is_dir(&self, path: &Path) -> bool {
        self.system.is_dir(path)
    }

    fn modified(&self, path: &Path) -> Option<std::time::SystemTime> {
        match self.kind.retained(path) {
            Some(file) => file.modified,
            None => self.system.modified(path),
        }
    }
}

impl Machine for HostWorld {
    fn fact(&self, fact: &Fact) -> io::Result<Vec<u8>> {
        restricted::record_fact(fact);
        fact.obtain()
    }

    fn is_refresh(&self) -> bool {
        matches!(self.kind, LoadKind::Refresh(_))
    }
}

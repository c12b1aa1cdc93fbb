//! `default-path`: relative file names start in a directory other than the working directory.

use haproxy_cfg_parser::model::{Config, Directory, Discover, Kubernetes, Place};
use haproxy_cfg_parser::{Diagnostic, Severity, World};
use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

/// File system wrapper that resolves relative paths against `base`, the `default-path` directory. Paths are
/// resolved on access rather than rewritten, because the runtime API identifies files by their configured
/// names.
pub(super) struct Rebased<'a> {
    world: &'a dyn World,
    base: PathBuf,
}

impl<'a> Rebased<'a> {
    /// Wraps `world` with the `default-path` directory in effect for the section that starts at `place`.
    pub(super) fn new(world: &'a dyn World, config: &Config, place: &Place) -> Self {
        Self { world, base: config.global.default_directory(place).to_owned() }
    }
}

/// Returns the position in the configuration at which to look up `default-path` for files named outside proxy
/// sections. This is the first `load` line of a `crt-store` if there is one, otherwise the first
/// `default-path` line.
pub(super) fn shared_place(config: &Config) -> Place {
    let load = config.crt_stores.iter().flat_map(|store| &store.loads).next();
    load.map(|load| &load.place)
        .or(config.global.default_paths.first().map(|(place, _)| place))
        .cloned()
        .unwrap_or_default()
}

/// Resolves `path` against the `default-path` directory. Used for output files that are configured outside
/// proxy sections.
#[doc(hidden)]
pub fn rebase(config: &Config, path: &str) -> String {
    config.global.default_directory(&shared_place(config)).join(path).to_string_lossy().into_owned()
}

/// Returns a copy of a `discover` line with `default-path` applied to the paths of the files that it reads
/// at run time.
pub(super) fn rebase_discover(config: &Config, line: &Discover) -> Discover {
    let mut line = line.clone();
    if let Directory::File(path) | Directory::Kubernetes(Kubernetes { token_file: Some(path), .. }) =
        &mut line.directory
    {
        *path = config.global.default_directory(&line.place).join(&path).to_string_lossy().into_owned();
    }
    line
}

/// Reports `default-path` lines whose directory does not exist.
pub(super) fn check(config: &Config, world: &dyn World) -> Option<Diagnostic> {
    let is_missing = |path: &Path| !path.as_os_str().is_empty() && !world.is_dir(path);
    let (place, path) = config.global.default_paths.iter().find(|(_, path)| is_missing(path))?;
    let message = format!(
        "config : parsing [{place}] : 'default-path' : cannot change to directory '{}'.",
        path.display()
    );
    Some(Diagnostic {
        severity: Severity::Alert,
        place: Some(place.clone()),
        span: None,
        message,
        help: None,
    })
}

impl World for Rebased<'_> {
    fn env(&self) -> Vec<(String, String)> {
        self.world.env()
    }

    fn feature(&self, name: &str) -> bool {
        self.world.feature(name)
    }

    fn version(&self) -> String {
        self.world.version()
    }

    fn enabled(&self, option: &str) -> bool {
        self.world.enabled(option)
    }

    fn tls_library(&self) -> (String, String) {
        self.world.tls_library()
    }

    fn resolves(&self, host: &str) -> bool {
        self.world.resolves(host)
    }

    fn addresses(&self, host: &str) -> io::Result<Vec<IpAddr>> {
        self.world.addresses(host)
    }

    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        self.world.read(&self.base.join(path))
    }

    fn list_dir(&self, path: &Path) -> io::Result<Vec<String>> {
        self.world.list_dir(&self.base.join(path))
    }

    fn is_dir(&self, path: &Path) -> bool {
        self.world.is_dir(&self.base.join(path))
    }
}

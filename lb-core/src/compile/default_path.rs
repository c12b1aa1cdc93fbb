//! `default-path`: relative file names start in a directory other than the working directory.

use haproxy_cfg_parser::World;
use haproxy_cfg_parser::model::{Config, Place};
use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

/// A view of `world` in which relative paths start at `base`. Files keep the names that the
/// configuration gives them, which the runtime API uses.
pub(super) struct Rebased<'a> {
    world: &'a dyn World,
    base: PathBuf,
}

impl<'a> Rebased<'a> {
    /// Returns the view for the configuration file that contains `place`.
    pub(super) fn new(world: &'a dyn World, config: &Config, place: &Place) -> Self {
        Self { world, base: config.global.default_directory(&place.file) }
    }
}

/// Returns the place whose file decides for sections other than proxies.
pub(super) fn shared_place(config: &Config) -> Place {
    let load = config.crt_stores.iter().flat_map(|store| &store.loads).next();
    load.map(|load| &load.place).or(config.global.place.as_ref()).cloned().unwrap_or_default()
}

/// Returns the path under which a file that such a section names is written.
pub(super) fn rebase(config: &Config, path: &str) -> String {
    config.global.default_directory(&shared_place(config).file).join(path).to_string_lossy().into_owned()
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

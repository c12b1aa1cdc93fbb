//! The parser's interface to the host: environment variables, files, DNS and build features.

use crate::raw;
use std::io;
use std::net::{IpAddr, ToSocketAddrs};
use std::path::Path;

/// Access to the environment variables, files, DNS and build features that a configuration depends
/// on.
///
/// The binary implements this trait with the real system; tests implement it with fixed values.
pub trait World {
    /// Returns the initial environment for `${VAR}`, `defined()` and the `setenv` family, with
    /// values encoded by [`raw`].
    fn env(&self) -> Vec<(String, String)>;
    /// Returns true if the binary was built with the feature (`feature(NAME)`, manual 2.4).
    fn feature(&self, name: &str) -> bool;
    /// Returns the version that `version_atleast()` and `version_before()` compare against, e.g.
    /// `3.5.0`.
    fn version(&self) -> String;
    /// Returns true if a start-up option is enabled
    /// (`enabled(POLL|EPOLL|SPLICE|GETADDRINFO|REUSEPORT|...)`, manual 2.4).
    fn enabled(&self, _option: &str) -> bool {
        true
    }
    /// Returns the TLS library's name and version, e.g. `("OpenSSL", "3.0.11")`.
    fn tls_library(&self) -> (String, String) {
        ("OpenSSL".into(), "3.0.0".into())
    }
    /// Returns the version of AWS-LC's API, if that is the TLS library.
    fn aws_lc_api_version(&self) -> Option<u32> {
        None
    }
    /// Returns true if a host name resolves. The default implementation returns true without a
    /// lookup, which defers any failure to start-up.
    fn resolves(&self, _host: &str) -> bool {
        true
    }
    /// Resolves a host name to its addresses. The default implementation always fails.
    ///
    /// # Errors
    /// Returns an error if the name does not resolve.
    fn addresses(&self, _host: &str) -> io::Result<Vec<IpAddr>> {
        Err(io::ErrorKind::NotFound.into())
    }
    /// Reads the whole content of a file.
    fn read(&self, path: &Path) -> io::Result<Vec<u8>>;
    /// Opens a large file that each host keeps current itself, and that reloads and pushes therefore do not copy.
    /// Returns `None` if the content is only available from [`Self::read`].
    fn open(&self, _path: &Path) -> io::Result<Option<std::fs::File>> {
        Ok(None)
    }
    /// Returns the names of a directory's entries, unsorted and encoded by [`raw`].
    fn list_dir(&self, path: &Path) -> io::Result<Vec<String>>;
    /// Returns true if the path is a directory.
    fn is_dir(&self, path: &Path) -> bool;
    /// Returns the time at which a file was last written, if that is known.
    fn modified(&self, _path: &Path) -> Option<std::time::SystemTime> {
        None
    }
    /// Returns the wrapped world, if this one applies a `default-path` directory.
    fn without_default_path(&self) -> Option<&dyn World> {
        None
    }
}

/// A [`World`] that changes some operations of another one.
///
/// The methods are those of [`World`], and default to calling [`Self::inner`]. A wrapper that redirects or
/// restricts paths must therefore consider every method that takes one.
#[allow(missing_docs)] // `World` documents the methods
pub trait WorldWrapper {
    /// Returns the wrapped world.
    fn inner(&self) -> &dyn World;

    fn env(&self) -> Vec<(String, String)> {
        self.inner().env()
    }

    fn resolves(&self, host: &str) -> bool {
        self.inner().resolves(host)
    }

    fn addresses(&self, host: &str) -> io::Result<Vec<IpAddr>> {
        self.inner().addresses(host)
    }

    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        self.inner().read(path)
    }

    fn open(&self, path: &Path) -> io::Result<Option<std::fs::File>> {
        self.inner().open(path)
    }

    fn list_dir(&self, path: &Path) -> io::Result<Vec<String>> {
        self.inner().list_dir(path)
    }

    fn is_dir(&self, path: &Path) -> bool {
        self.inner().is_dir(path)
    }

    fn modified(&self, path: &Path) -> Option<std::time::SystemTime> {
        self.inner().modified(path)
    }

    /// Returns `None` by default, because the inner world's result would bypass this wrapper.
    fn without_default_path(&self) -> Option<&dyn World> {
        None
    }
}

impl<W: WorldWrapper> World for W {
    fn env(&self) -> Vec<(String, String)> {
        WorldWrapper::env(self)
    }

    fn feature(&self, name: &str) -> bool {
        self.inner().feature(name)
    }

    fn version(&self) -> String {
        self.inner().version()
    }

    fn enabled(&self, option: &str) -> bool {
        self.inner().enabled(option)
    }

    fn tls_library(&self) -> (String, String) {
        self.inner().tls_library()
    }

    fn aws_lc_api_version(&self) -> Option<u32> {
        self.inner().aws_lc_api_version()
    }

    fn resolves(&self, host: &str) -> bool {
        WorldWrapper::resolves(self, host)
    }

    fn addresses(&self, host: &str) -> io::Result<Vec<IpAddr>> {
        WorldWrapper::addresses(self, host)
    }

    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        WorldWrapper::read(self, path)
    }

    fn open(&self, path: &Path) -> io::Result<Option<std::fs::File>> {
        WorldWrapper::open(self, path)
    }

    fn list_dir(&self, path: &Path) -> io::Result<Vec<String>> {
        WorldWrapper::list_dir(self, path)
    }

    fn is_dir(&self, path: &Path) -> bool {
        WorldWrapper::is_dir(self, path)
    }

    fn modified(&self, path: &Path) -> Option<std::time::SystemTime> {
        WorldWrapper::modified(self, path)
    }

    fn without_default_path(&self) -> Option<&dyn World> {
        WorldWrapper::without_default_path(self)
    }
}

/// A `World` backed by the process environment and the file system, with caller-supplied features
/// and version.
#[derive(Clone, Debug)]
pub struct SystemWorld {
    /// Feature names for which `feature()` is true.
    pub features: Vec<String>,
    /// Version returned by [`World::version`].
    pub version: String,
    /// Whether [`World::resolves`] queries the system resolver.
    pub resolve: bool,
}

impl Default for SystemWorld {
    fn default() -> Self {
        Self { features: Vec::new(), version: "3.5.0".into(), resolve: false }
    }
}

impl World for SystemWorld {
    fn env(&self) -> Vec<(String, String)> {
        std::env::vars_os().map(|(name, value)| (raw::os_text(name), raw::os_text(value))).collect()
    }

    fn feature(&self, name: &str) -> bool {
        self.features.iter().any(|feature| feature == name)
    }

    fn version(&self) -> String {
        self.version.clone()
    }

    fn resolves(&self, host: &str) -> bool {
        !self.resolve || (host, 0).to_socket_addrs().is_ok_and(|mut found| found.next().is_some())
    }

    fn addresses(&self, host: &str) -> io::Result<Vec<IpAddr>> {
        Ok((host, 0).to_socket_addrs()?.map(|found| found.ip()).collect())
    }

    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        crate::file::read(crate::file::locate(path))
    }

    fn list_dir(&self, path: &Path) -> io::Result<Vec<String>> {
        std::fs::read_dir(path)?.map(|entry| entry.map(|entry| raw::os_text(entry.file_name()))).collect()
    }

    fn is_dir(&self, path: &Path) -> bool {
        path.is_dir()
    }

    fn modified(&self, path: &Path) -> Option<std::time::SystemTime> {
        path.metadata().ok()?.modified().ok()
    }
}

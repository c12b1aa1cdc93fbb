//! The process-wide state of the TLS library: its version, its providers and updates of its files.

use haproxy_cfg_parser::model::Config;
use haproxy_cfg_parser::{Diagnostic, Severity};
use lb_tls::{self as tls, installation, providers};
use std::path::PathBuf;

/// Prepares the library before its first use and before `chroot`. Returns an alert if that fails.
pub(super) fn start(config: &Config) -> Option<Diagnostic> {
    let before = crate::sys::objects::paths();
    let result = providers::load(config);
    // The objects that have just appeared are providers and their dependencies.
    let is_library_file = |path: &String| {
        path.contains("/libssl.so") || path.contains("/libcrypto.so") || !before.contains(path)
    };
    installation::record(crate::sys::objects::paths().into_iter().filter(is_library_file).map(PathBuf::from));

    let (place, cause) = result.err()?;
    Some(Diagnostic::new(
        Severity::Alert,
        Some(place.clone()),
        format!("config : parsing [{place}] : {cause}"),
    ))
}

/// Returns a clause that names an updated file of the library, which only a new process can load.
pub(super) fn update() -> Option<String> {
    installation::changed_file().map(|path| format!("'{}' has changed", path.display()))
}

/// Returns the lines about the library in `-vv`.
pub(crate) fn describe() -> String {
    let running = tls::library();
    let names = providers::loaded();
    format!(
        "Built with SSL library version : {}\n\
         Running on SSL library version : {running}\n\
         OpenSSL library : {}\n\
         OpenSSL providers loaded : {}\n",
        tls::SYSTEM_HEADERS.unwrap_or(running),
        if tls::SYSTEM_HEADERS.is_some() { "system" } else { "bundled" },
        if names.is_empty() { "none".to_owned() } else { names.join(" ") },
    )
}

//! `default-path`: relative file names start in a directory other than the working directory.

use haproxy_cfg_parser::model::{Config, Directory, Discover, Kubernetes, Place};
use haproxy_cfg_parser::{Diagnostic, World, raw};
use std::path::Path;

/// The `global` keywords whose files are read during compilation.
const GLOBAL_FILES: [&str; 6] = [
    "h1-case-adjust-file",
    "httpclient.ssl.ca-file",
    "issuers-chain-path",
    "lua-load",
    "lua-load-per-thread",
    "ssl-dh-param-file",
];

/// Returns the position at which to look up `default-path` for the files of the `global` section: the first line
/// that names one under a `default-path`, or else the first `default-path` line.
pub(super) fn shared_place(config: &Config) -> Place {
    let mut places = config.uses.of(|word| GLOBAL_FILES.contains(&word.name)).map(|used| used.place);
    places
        .find(|place| !config.global.default_directory(place).as_os_str().is_empty())
        .or_else(|| config.global.default_paths.first().map(|(place, _)| place.clone()))
        .unwrap_or_default()
}

/// Resolves `path`, which the line at `place` names, against the `default-path` directory.
pub fn rebase(config: &Config, place: &Place, path: &str) -> String {
    raw::os_text(config.global.default_directory(place).join(raw::path(path)))
}

/// Returns a copy of a `discover` line with `default-path` applied to the paths of the files that it reads
/// at run time.
pub(super) fn rebase_discover(config: &Config, line: &Discover) -> Discover {
    let mut line = line.clone();
    if let Directory::File(path) | Directory::Kubernetes(Kubernetes { token_file: Some(path), .. }) =
        &mut line.directory
    {
        *path = rebase(config, &line.place, path);
    }
    line
}

/// Reports `default-path` lines whose directory does not exist.
pub(super) fn check(config: &Config, world: &dyn World) -> Option<Diagnostic> {
    let is_missing = |path: &Path| !path.as_os_str().is_empty() && !world.is_dir(path);
    let (place, path) = config.global.default_paths.iter().find(|(_, path)| is_missing(path))?;
    let text = format!("'default-path' : cannot change to directory '{}'.", path.display());
    Some(super::line_error(place, &text))
}

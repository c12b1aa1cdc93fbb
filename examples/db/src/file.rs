//! Creates the database and its backups, which only their owner may read.

use std::fs::OpenOptions;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

/// Creates an empty file at `path`, unless there is one. SQLite gives its journals the same mode.
///
/// # Errors
/// Returns a message with the path and the cause.
pub fn create_private(path: &Path) -> Result<(), String> {
    let file = OpenOptions::new().append(true).create(true).mode(0o600).open(path);
    file.map(drop).map_err(|error| format!("cannot open {}: {error}", path.display()))
}

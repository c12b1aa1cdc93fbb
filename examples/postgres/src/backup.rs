//! Online backup and restore of the notebook database, using `pg_dump` and `pg_restore` through the
//! load balancer.

use crate::installation::bin_dir;
use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::process::Command;

/// Dumps the database to `to`. An existing backup is replaced only once the new one is complete.
///
/// # Errors
/// Fails if the database cannot be read or the file cannot be written; `pg_dump` prints the cause.
pub fn take(database: SocketAddr, to: &Path) -> Result<(), String> {
    let mut name = to.file_name().ok_or("the --backup path has no file name")?.to_owned();
    name.push(".part");
    let part = to.with_file_name(name);
    let fail = |error: std::io::Error| format!("{}: {error}", to.display());
    let file = fs::OpenOptions::new().append(true).create(true).mode(0o600).open(&part).map_err(fail)?;
    run(database, "pg_dump", |command| command.args(["-F", "custom", "-f"]).arg(&part).arg("notes"))?;

    file.sync_all().map_err(fail)?;
    fs::rename(&part, to).map_err(fail)
}

/// Replaces the tables with the contents of the backup, in one transaction.
///
/// # Errors
/// On failure nothing is changed; `pg_restore` prints the cause.
pub fn restore(from: &Path, database: SocketAddr) -> Result<(), String> {
    let options =
        ["--clean", "--if-exists", "--no-owner", "--single-transaction", "--exit-on-error", "-d", "notes"];
    run(database, "pg_restore", |command| command.args(options).arg(from))
}

fn run(
    database: SocketAddr,
    program: &str,
    arguments: impl FnOnce(&mut Command) -> &mut Command,
) -> Result<(), String> {
    let password = std::env::var("DB_PASSWORD").map_err(|_| "DB_PASSWORD is not set")?;
    let mut command = Command::new(bin_dir()?.join(program));
    command.args(["-h", &database.ip().to_string(), "-p", &database.port().to_string(), "-U", "app", "-w"]);
    // Give up after waiting 10 seconds for a table lock. The application never holds one that long.
    command.env("PGPASSWORD", password).env("PGOPTIONS", "-c lock_timeout=10s");
    let status = arguments(&mut command).status().map_err(|error| format!("{program}: {error}"))?;
    if status.success() { Ok(()) } else { Err(format!("{program} failed ({status})")) }
}

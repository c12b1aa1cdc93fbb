//! Backup and restore of the running demo's database, delegated to the database's own binary.

use std::error::Error;
use std::fs;
use std::path::Path;
use std::process::Command;

/// Runs `flag` (`--backup` or `--restore`) on the database of the demo in `folder`.
///
/// # Errors
/// Fails if no demo is running there, or if the database binary fails; that binary prints the
/// cause.
pub fn copy(folder: &Path, flag: &str, file: &Path) -> Result<(), Box<dyn Error>> {
    let file = std::path::absolute(file)?;
    let read = |name: &str| {
        let read = fs::read_to_string(folder.join(name));
        read.map_err(|error| format!("no demo is running in {}: {error}", folder.display()))
    };
    let addresses = read("addresses")?;
    let address = |name: &str| addresses.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('='));

    let executable = std::env::current_exe()?;
    let mut command = if address("DB2").is_some() {
        let mut command = Command::new(executable.with_file_name("lb-example-postgres"));
        command.args(["--listen", address("DB").unwrap_or_default()]);
        command
    } else {
        let mut command = Command::new(executable.with_file_name("lb-example-db"));
        command.arg("--file").arg(folder.join("notes.db"));
        command
    };

    let status = command.arg(flag).arg(&file).env("DB_PASSWORD", read("password")?.trim()).status()?;
    if !status.success() {
        return Err(format!("database {flag} failed ({status})").into());
    }
    let action = if flag == "--backup" { "saved the database as" } else { "restored the database from" };
    println!("{action} {}", file.display());
    Ok(())
}

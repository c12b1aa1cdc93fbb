//! `lb cluster keygen DIR NODE...`, which issues node certificates.

use crate::cli::Fallible;
use crate::commands::errors::wrong_usage;
use haproxy_cfg_parser::raw;
use lb_consensus::transport::keygen::Authority;
use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::Path;

pub(super) const USAGE: &str = "Usage: lb cluster keygen DIR NODE...\n\n\
    Writes to DIR:\n    ca.pem    the CA certificate that all nodes trust (ca-file)\n    \
    ca.key    the CA key, which no node needs: store it elsewhere\n    \
    NODE.pem  a node's certificate and key (crt)\n\n\
    If DIR already contains a CA, it signs the new certificates. Existing files are never overwritten.\n";

/// Returns the text for stdout.
pub(super) fn command(words: &[String]) -> Fallible<String> {
    match words {
        [directory, nodes @ ..] if !nodes.is_empty() => Ok(write(&raw::path(directory), nodes)?),
        _ => Err(wrong_usage("Expected a directory and at least one node name.")),
    }
}

fn write(directory: &Path, nodes: &[String]) -> Result<String, String> {
    if let Some(invalid) = nodes.iter().find(|name| !is_valid_name(name)) {
        return Err(format!(
            "Invalid node name '{invalid}': use letters, digits, '-', '_' and '.'; it must not be 'ca' or \
             start with '.'."
        ));
    }

    let failed = |error: &dyn std::fmt::Display| format!("{}: {error}.", directory.display());
    DirBuilder::new().recursive(true).mode(0o700).create(directory).map_err(|error| failed(&error))?;
    let (authority, mut written) = load_or_create_ca(directory)?;
    for node in nodes {
        let pem = authority.node(node).map_err(|error| format!("{node}: {error}."))?;
        written.push_str(&write_private_file(directory, &format!("{node}.pem"), &pem)?);
    }
    Ok(written)
}

/// Loads the CA from `directory`, creating one if it has none. Also returns the paths of any files
/// written.
fn load_or_create_ca(directory: &Path) -> Result<(Authority, String), String> {
    let failed = |error: &dyn std::fmt::Display| format!("{}: {error}.", directory.display());
    let certificate = fs::read(directory.join("ca.pem"));
    let key = fs::read(directory.join("ca.key"));
    match (certificate, key) {
        (Ok(certificate), Ok(key)) => {
            let authority = Authority::from_pem(&certificate, &key).map_err(|error| failed(&error))?;
            Ok((authority, String::new()))
        }
        (Err(one), Err(other)) if is_missing(&one) && is_missing(&other) => {
            let authority = Authority::new().map_err(|error| failed(&error))?;
            let certificate = authority.certificate().map_err(|error| failed(&error))?;
            let key = authority.key().map_err(|error| failed(&error))?;
            let mut written = write_private_file(directory, "ca.key", &key)?;
            written += &write_private_file(directory, "ca.pem", &certificate)?;
            Ok((authority, written))
        }
        (Err(error), _) => Err(format!("{}: {error}.", directory.join("ca.pem").display())),
        (_, Err(error)) => Err(format!("{}: {error}.", directory.join("ca.key").display())),
    }
}

fn is_missing(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::NotFound
}

fn is_valid_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.');
    !name.is_empty() && name != "ca" && !name.starts_with('.') && name.bytes().all(is_allowed)
}

/// Creates a new file with mode 0600 and returns its path as a line of output.
fn write_private_file(directory: &Path, name: &str, bytes: &[u8]) -> Result<String, String> {
    let path = directory.join(name);
    let mut file = OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(&path)
        .map_err(|error| format!("{}: {error}.", path.display()))?;
    file.write_all(bytes).map_err(|error| format!("{}: {error}.", path.display()))?;
    Ok(format!("{}\n", path.display()))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use std::os::unix::fs::PermissionsExt;

    fn words(text: &str) -> Vec<String> {
        text.split_whitespace().map(str::to_owned).collect()
    }

    #[test]
    fn later_nodes_are_signed_by_the_existing_ca() {
        let home = tempfile::tempdir().unwrap();
        let directory = home.path().join("keys");
        let run = |names: &str| command(&words(&format!("{} {names}", directory.display())));
        assert_eq!(run("lb1 lb2").unwrap().lines().count(), 4);
        let authority = fs::read(directory.join("ca.pem")).unwrap();
        assert_eq!(run("lb3").unwrap().lines().count(), 1);
        assert_eq!(fs::read(directory.join("ca.pem")).unwrap(), authority);
        for file in fs::read_dir(&directory).unwrap() {
            assert_eq!(file.unwrap().metadata().unwrap().permissions().mode() & 0o777, 0o600);
        }
        assert!(run("lb3").unwrap_err().to_string().contains("lb3.pem"));
        fs::remove_file(directory.join("ca.key")).unwrap();
        assert!(run("lb4").unwrap_err().to_string().contains("ca.key"));
    }

    #[test]
    fn invalid_arguments_are_rejected() {
        for wrong in ["", "dir", "dir a/b", "dir ca"] {
            command(&words(wrong)).unwrap_err();
        }
        assert_eq!([&words("start"), &Vec::new()].map(|words| crate::commands::cluster::run(words)), [1, 0]);
    }
}

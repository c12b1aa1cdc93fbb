//! `lb cluster store`: replaces one certificate, CRL, list or map on all nodes.

use super::Fallible;
use super::{Inventory, Operation, PushArgs, author_option, digests, finish, submit};
use crate::commands::errors::wrong_usage;
use crate::sys::reason;
use haproxy_cfg_parser::{file, raw};
use lb_proxy::change::deploy::{Bundle, data_files, is_pem, locate};
use lb_push::disk::tree::Tree;
use std::io;
use std::path::PathBuf;

pub(crate) const USAGE: &str = "\
Usage: lb cluster store [-f FILE] [OPTIONS] NAME [PART...]
Stores a certificate, CRL, list or map on all nodes and puts it into service. Nothing else is reloaded, and runtime
changes stay. NAME is its path or file name. Its content is that of the PARTs together, or of NAME itself. Options and
exit codes are those of 'lb cluster push'; the trial lasts one second.
    -f  the configuration that names the socket (default: $LB_CONFIG, or /etc/haproxy/haproxy.cfg)
";

const DEFAULT_WATCH_SECONDS: u64 = 1;
/// The directory that is preferred if a bare file name matches several files, or names a new certificate. The HTTP API
/// stores certificates there.
const PREFERRED_DIRECTORY: &str = "ssl";

pub(crate) fn run(words: &[String]) -> Fallible<u8> {
    let args = PushArgs::parse(words, Operation::Store)?;
    if args.operand.is_empty() {
        return Err(wrong_usage("Expected the name of one file."));
    }
    if args.sends_files.is_some() {
        return Err("--files, --no-files and --prune apply only to 'lb cluster push'.".into());
    }

    let inventory = digests(&args.target)?;
    let parts = if args.parts.is_empty() {
        vec![find_installed(&args.operand, &inventory)]
    } else {
        args.parts.iter().map(|part| raw::path(part)).collect()
    };
    let content = read_parts(&parts)?;

    require_same_kind(&args.operand, is_pem(&content), &inventory)?;
    let name = resolve(&args.operand, is_pem(&content), &inventory)?;
    let bundle = Bundle { config: Vec::new(), files: [(name, Some(content))].into() };
    if super::files::is_too_large(&bundle) {
        return Err(
            format!("{} is too large for a push. Copy it to the nodes, and reload.", args.operand).into()
        );
    }

    let command = format!("cluster config store{}{}", args.options, author_option());
    let text = String::from_utf8_lossy(&bundle.encode()).into_owned();
    let request = super::Request { command, payload: Some(&text) };
    finish(submit(&args.target, &request, args.watch.or(Some(DEFAULT_WATCH_SECONDS))))
}

/// Returns the path of `operand`, which may also be the name of an installed file.
fn find_installed(operand: &str, inventory: &Inventory) -> PathBuf {
    let path = raw::path(operand);
    if path.exists() {
        return path;
    }
    let name = resolve(operand, false, inventory).or_else(|_| resolve(operand, true, inventory));
    name.map_or(path, |name| Tree::new(&inventory.node.path).path_of(&name))
}

/// Concatenates the parts of a file. Several parts may have different encodings, so each is decoded first.
fn read_parts(parts: &[PathBuf]) -> Result<Vec<u8>, String> {
    let mut content = Vec::new();
    for part in parts {
        let failed = |error: io::Error| format!("{}: {}.", part.display(), reason(&error));
        let bytes = file::read(part).map_err(failed)?;
        if parts.len() == 1 {
            return Ok(bytes);
        }
        if !content.is_empty() && !content.ends_with(b"\n") {
            content.push(b'\n');
        }
        let text = raw::list::decode_bytes(&bytes).map_err(|error| failed(error.into()))?;
        if is_pem(&text) {
            file::verbatim_text(&bytes).map_err(|error| failed(error.into()))?;
        }
        content.extend(text);
    }
    Ok(content)
}

/// Fails if `operand` is installed as a PEM file and its new content is not PEM, or the reverse.
fn require_same_kind(operand: &str, is_pem: bool, inventory: &Inventory) -> Result<(), String> {
    let installed_as = |is_pem: bool| {
        let name = resolve(operand, is_pem, inventory).ok()?;
        data_files(&inventory.node.bundle.files, is_pem).find(|other| **other == name)
    };
    match (installed_as(is_pem), installed_as(!is_pem)) {
        (None, Some(name)) if is_pem => Err(format!(
            "Nothing was changed: {name} is a list or map, but the new content is in PEM format."
        )),
        (None, Some(name)) => Err(format!(
            "Nothing was changed: the new content of {name} is not in PEM format. If it is in DER, convert it with \
             'openssl x509 -inform der' or 'openssl crl -inform der'."
        )),
        _ => Ok(()),
    }
}

/// Returns the name under which the node's configuration reads `operand`.
fn resolve(operand: &str, is_pem: bool, inventory: &Inventory) -> Result<String, String> {
    let node = &inventory.node;
    let tree = Tree::new(&node.path);
    let known = &node.bundle.files;
    let directory = |name: &str| name.rsplit_once('/').map(|(directory, _)| directory.to_owned());
    let is_read = |name: &String| {
        // A new certificate may join a directory of certificates.
        let is_beside =
            |other: &String| is_pem && directory(other).is_some() && directory(other) == directory(name);
        data_files(known, is_pem).any(|other| other == name || is_beside(other))
    };

    // Try the operand as a path, from the working directory or the configuration's, and then as a file name.
    let as_paths = [tree.any_name_of(operand.as_ref()), tree.name_of(&tree.directory().join(operand))];
    if let Some(name) = as_paths.into_iter().flatten().find(is_read) {
        return Ok(name);
    }
    if !operand.contains('/')
        && let Some(name) = locate(known, operand, is_pem, PREFERRED_DIRECTORY)?
    {
        return Ok(name);
    }

    let kind = if is_pem { "certificate or CRL" } else { "list or map" };
    let limit = format!(" below {}; other files need 'shared-config on'", tree.directory().display());
    Err(format!(
        "The running configuration reads no {kind} '{operand}'{}.",
        if node.is_restricted { &limit } else { "" }
    ))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn an_option_for_pushes_is_named_in_its_refusal() {
        for option in ["--files", "--no-files", "--prune"] {
            let error = run(&[option, "banned.lst"].map(String::from)).unwrap_err().to_string();
            assert!(error.contains(option), "{error}");
        }
    }

    #[test]
    fn parts_in_different_encodings_become_one_list() {
        let directory = tempfile::tempdir().unwrap();
        let parts = [("a", &b"\xff\xfea\0\r\0\n\0"[..]), ("b", &b"b"[..]), ("c", &b"c\n"[..])].map(
            |(name, content)| {
                let path = directory.path().join(name);
                std::fs::write(&path, content).unwrap();
                path
            },
        );
        assert_eq!(read_parts(&parts).unwrap(), b"a\nb\nc\n");

        let pem: Vec<u8> = "\u{feff}-----BEGIN X-----\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
        std::fs::write(&parts[0], pem).unwrap();
        assert!(read_parts(&parts).unwrap_err().contains("in UTF-16"));
    }
}

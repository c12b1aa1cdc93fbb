//! `lb cluster store`: replaces one certificate, CRL, list or map on all nodes.

use super::Fallible;
use super::{Operation, PushArgs, author_option, describe, finish, submit};
use crate::commands::errors::wrong_usage;
use crate::sys::reason;
use haproxy_cfg_parser::{file, raw};
use lb_proxy::change::deploy::{Bundle, data_files, is_pem, locate};
use lb_push::Scope;
use lb_push::commands::NodeDescription;
use lb_push::disk::tree::Tree;
use std::io;
use std::path::{Path, PathBuf};

pub(crate) const USAGE: &str = "\
Usage: lb cluster store [-f FILE] [OPTIONS] NAME [PART...]
Stores a certificate, CRL, list or map on all nodes and puts it into service. Nothing else is reloaded. A list gets
your changes, or with --force exactly your content.
NAME is its path or file name. Its content is that of the PARTs together, or of NAME itself. Options and
exit codes are those of 'lb cluster push'; the trial lasts 3 s, and fails only if several clients are locked out.
    -f  the configuration that names the socket (default: $LB_CONFIG, or /etc/haproxy/haproxy.cfg)
";

/// The first byte of a certificate, key or CRL in DER.
const DER_SEQUENCE: &[u8] = b"\x30";
const DER_ADVICE: &str =
    "If it is in DER, convert it with 'openssl x509', 'crl' or 'pkey' and '-inform der'.";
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

    let inventory = describe(&args.target, " digests")?;
    let parts = if args.parts.is_empty() {
        vec![find_installed(&args.operand, &inventory)]
    } else {
        args.parts.iter().map(|part| raw::path(part)).collect()
    };
    let content = read_parts(&parts)?;

    require_same_kind(&args.operand, is_pem(&content), &inventory)?;
    let name = resolve(&args.operand, is_pem(&content), &inventory)?;
    let mut bundle = Bundle { config: Vec::new(), files: [(name.clone(), Some(content))].into() };
    if super::files::is_too_large(&bundle) {
        return Err(
            format!("{} is too large for a push. Copy it to the nodes, and reload.", args.operand).into()
        );
    }

    // The node reads its own file when the store has its turn, because other hooks may write to it until then.
    let mut scope = Scope::default();
    if is_installed_file(&parts, &name, &inventory) {
        bundle.files.retain(|name, _| !inventory.inventory.loaded.contains(name));
        scope.installed.insert(name);
    }

    let command = format!("cluster config store{}{}", args.options, author_option());
    let text = String::from_utf8_lossy(&scope.encode(&bundle)).into_owned();
    let request = super::Request { command, payload: Some(&text) };
    finish(submit(&args.target, &request, args.watch.or(Some(lb_push::STORE_WATCH))))
}

/// Returns whether `parts` are just the node's own file `name`.
fn is_installed_file(parts: &[PathBuf], name: &str, description: &NodeDescription) -> bool {
    let tree = Tree::new(&description.node.path);
    let [part] = parts else { return false };
    super::files::is_installed(tree.directory(), description)
        && part
            .canonicalize()
            .is_ok_and(|path| tree.path_of(name).canonicalize().is_ok_and(|own| own == path))
}

/// Returns the path of `operand`, which may also be the name of an installed file.
fn find_installed(operand: &str, inventory: &NodeDescription) -> PathBuf {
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
        if bytes.starts_with(DER_SEQUENCE) && raw::list::decode_bytes(&bytes).is_err() {
            return Err(format!("{} is not in PEM format. {DER_ADVICE}", part.display()));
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
fn require_same_kind(operand: &str, is_pem: bool, inventory: &NodeDescription) -> Result<(), String> {
    let installed_as = |is_pem: bool| {
        let name = resolve(operand, is_pem, inventory).ok()?;
        data_files(&inventory.node.bundle.files, is_pem).find(|other| **other == name)
    };
    match (installed_as(is_pem), installed_as(!is_pem)) {
        (None, Some(name)) if is_pem => Err(format!(
            "Nothing was changed: {name} is a list or map, but the new content is in PEM format."
        )),
        (None, Some(name)) => {
            Err(format!("Nothing was changed: the new content of {name} is not in PEM format. {DER_ADVICE}"))
        }
        _ => Ok(()),
    }
}

/// Returns the name under which the node's configuration reads `operand`.
fn resolve(operand: &str, is_pem: bool, inventory: &NodeDescription) -> Result<String, String> {
    let node = &inventory.node;
    let tree = Tree::new(&node.path);
    let known = &node.bundle.files;
    let directory = |name: &str| name.rsplit_once('/').map(|(directory, _)| directory.to_owned());
    let is_read = |name: &String| {
        // A new certificate may join a directory of certificates.
        let is_beside =
            |other: &String| is_pem && directory(other).is_some() && directory(other) == directory(name);
        let is_page = !is_pem
            && inventory.inventory.loaded.contains(name)
            && !known.contains_key(name)
            && !name.ends_with(".cfg");
        is_page || data_files(known, is_pem).any(|other| other == name || is_beside(other))
    };

    // Try the operand as a path, from the working directory or the configuration's, and then as a file name.
    let without_links = Path::new(operand).canonicalize().ok().and_then(|path| tree.any_name_of(&path));
    let as_paths =
        [tree.any_name_of(operand.as_ref()), without_links, tree.name_of(&tree.directory().join(operand))];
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
        "Nothing was changed. The running configuration reads no {kind} '{operand}'{}.",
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

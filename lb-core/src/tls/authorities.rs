//! Authorities that peers' certificates are verified by, and what they have revoked (manual 5.1 "ca-file", "crl-file").

use super::pair::{certificates, reason, told};
use crate::sys;
use haproxy_cfg_parser::World;
use openssl::error::ErrorStack;
use openssl::stack::Stack;
use openssl::x509::store::{X509Store, X509StoreBuilder};
use openssl::x509::verify::X509VerifyFlags;
use openssl::x509::{X509, X509Crl, X509Name};
use std::path::{Path, PathBuf};

/// The name that stands for the system's own authorities.
const SYSTEM: &str = "@system-ca";

/// Where distributions keep them: the library that is built in looks elsewhere.
const BUNDLES: [&str; 5] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/pki/tls/cacert.pem",
    "/etc/ssl/cert.pem",
];

/// Reads the certificates of a file, of the files of a folder, or the system's.
///
/// # Errors
/// A file cannot be read: why, in HAProxy's words.
pub(crate) fn read(path: &str, world: &dyn World) -> Result<Vec<X509>, String> {
    let refuse = |why: String| format!("Couldn't open the ca-file '{path}' ({why})");
    let files: Vec<PathBuf> = match Path::new(path) {
        _ if path == SYSTEM => {
            let named = std::env::var_os("SSL_CERT_FILE").map(PathBuf::from);
            let known = BUNDLES.iter().map(PathBuf::from);
            let found = named.into_iter().chain(known).find(|file| world.read(file).is_ok());
            vec![found.ok_or_else(|| refuse("the system has none".into()))?]
        }
        folder if world.is_dir(folder) => {
            let mut names = world.list_dir(folder).map_err(|error| refuse(reason(&error)))?;
            // As in HAProxy: renaming `ca.pem` to `ca.pem.old` withdraws the trust.
            let extensions = [".pem", ".crt", ".cer", ".crl"];
            names.retain(|name| !name.starts_with('.') && extensions.iter().any(|end| name.ends_with(end)));
            names.sort_unstable();
            names.into_iter().map(|name| folder.join(name)).collect()
        }
        file => vec![file.to_owned()],
    };
    let mut found = Vec::new();
    for file in files {
        let text = world.read(&file).map_err(|error| refuse(reason(&error)))?;
        found.extend(certificates(&text).map_err(|error| refuse(told(&error)))?);
    }
    if found.is_empty() { Err(refuse("no certificate or crl found".into())) } else { Ok(found) }
}

/// Reads lists of revoked certificates.
///
/// # Errors
/// A file cannot be read: why, in HAProxy's words.
pub(crate) fn revoked(path: &str, world: &dyn World) -> Result<Vec<X509Crl>, String> {
    let refuse = |why: String| format!("Couldn't open the ca-file '{path}' ({why})");
    let text = world.read(Path::new(path)).map_err(|error| refuse(reason(&error)))?;
    lists(&text).ok_or_else(|| refuse("no certificate or crl found".into()))
}

/// The lists of revoked certificates in a text; none: one is broken, or there is none.
pub(crate) fn lists(text: &[u8]) -> Option<Vec<X509Crl>> {
    let begins = memchr::memmem::find_iter(text, b"-----BEGIN X509 CRL-----");
    let lists = begins.map(|at| X509Crl::from_pem(text.get(at..).unwrap_or_default()));
    lists.collect::<Result<Vec<_>, _>>().ok().filter(|lists| !lists.is_empty())
}

/// A store of these authorities, and of what they have revoked.
pub(crate) fn store(authorities: &[X509], revoked: Option<&[X509Crl]>) -> Result<X509Store, ErrorStack> {
    let mut store = X509StoreBuilder::new()?;
    for authority in authorities {
        store.add_cert(authority.clone())?;
    }
    for list in revoked.unwrap_or_default() {
        sys::add_revoked(&mut store, list)?;
    }
    if revoked.is_some() {
        store.set_flags(X509VerifyFlags::CRL_CHECK | X509VerifyFlags::CRL_CHECK_ALL)?;
    }
    Ok(store.build())
}

/// The names of these authorities, which tell clients what certificates are wanted.
pub(crate) fn names(authorities: &[X509]) -> Result<Stack<X509Name>, ErrorStack> {
    let mut names = Stack::new()?;
    for authority in authorities {
        names.push(authority.subject_name().to_owned()?)?;
    }
    Ok(names)
}

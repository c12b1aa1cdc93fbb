//! Finds the files that belong with a certificate, such as its `.key` and `.ocsp` files and its issuer chain.
//! Also expands certificate bundles and directories (manual 3.1 "ssl-load-extra-files",
//! "ssl-load-extra-del-ext", "issuers-chain-path").

use super::der::is_der;
use super::pair::{CertificateDraft, CompanionFile};
use super::pem::certificates;
use super::settings::Defaults;
use haproxy_cfg_parser::{World, raw};
use openssl::x509::{X509, X509VerifyResult};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

/// File extensions of a multi-certificate bundle, one per key type.
const BUNDLE_EXTENSIONS: [&str; 3] = ["rsa", "dsa", "ecdsa"];

/// Returns the path of a certificate's companion file with the extension `extension`.
pub(crate) fn file(certificate: &str, extension: &str, defaults: &Defaults) -> String {
    let stem = if defaults.deletes_extension { certificate.strip_suffix(".crt") } else { None };
    format!("{}.{extension}", stem.unwrap_or(certificate))
}

/// Returns the files to load for `crt PATH`, where `PATH` is not a directory. This is `PATH` itself if it
/// exists, and otherwise the files of a bundle, such as `PATH.rsa` and `PATH.ecdsa`.
pub(crate) fn expand_bundle(path: &str, defaults: &Defaults, world: &dyn World) -> Vec<String> {
    let is_file = |path: &str| world.read(&raw::path(path)).is_ok();
    if !defaults.reads_extra("bundle") || is_file(path) {
        return vec![path.to_owned()];
    }
    let bundled: Vec<_> = BUNDLE_EXTENSIONS
        .map(|kind| format!("{path}.{kind}"))
        .into_iter()
        .filter(|path| is_file(path))
        .collect();
    if bundled.is_empty() { vec![path.to_owned()] } else { bundled }
}

/// Lists the certificate files in a directory, sorted by name.
///
/// # Errors
/// Fails if the directory cannot be read.
pub(crate) fn list_directory(path: &str, world: &dyn World) -> io::Result<Vec<String>> {
    let directory = raw::path(path);
    let mut names = world.list_dir(&directory)?;
    names.retain(|name| {
        let extension = name.rsplit('.').next().unwrap_or_default();
        let is_companion = CompanionFile::from_extension(extension).is_some();
        !name.starts_with('.') && !is_companion && !world.is_dir(&directory.join(raw::path(name)))
    });
    names.sort_by_cached_key(|name| raw::path(name));
    Ok(names.into_iter().map(|name| format!("{path}/{name}")).collect())
}

/// Chains from `issuers-chain-path`, for certificate files that contain none.
#[derive(Clone, Default)]
pub(crate) struct Issuers {
    chains: Arc<Vec<(PathBuf, Vec<X509>)>>,
    /// `ssl-skip-self-issued-ca`: do not send self-signed CA certificates to clients.
    pub(crate) skips_roots: bool,
}

impl std::fmt::Debug for Issuers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} chains", self.chains.len())
    }
}

impl Issuers {
    /// Reads one chain per file from a directory, skipping files without certificates.
    ///
    /// # Errors
    /// Fails if the directory cannot be listed, or has a malformed certificate.
    pub(crate) fn read(&mut self, directory: &str, world: &dyn World) -> io::Result<()> {
        let mut chains = Vec::new();
        for name in world.list_dir(&raw::path(directory))? {
            // As in HAProxy, this skips hidden files, such as an editor's.
            if name.starts_with('.') {
                continue;
            }
            let path = raw::path(directory).join(raw::path(&name));
            let Ok(text) = world.read(&path) else { continue };
            if is_der(&text) {
                continue;
            }
            let malformed = |error| io::Error::other(format!("'{}': {error}", path.display()));
            let chain = certificates(&text).map_err(malformed)?;
            if !chain.is_empty() {
                chains.push((path, chain));
            }
        }
        self.chains = Arc::new(chains);
        Ok(())
    }

    /// Adds the issuer's chain to a certificate that has no chain. With `ssl-skip-self-issued-ca`, also
    /// removes self-signed CAs from the chain.
    pub(crate) fn complete(&self, draft: &mut CertificateDraft) {
        if draft.chain.is_empty()
            && let Some(certificate) = &draft.certificate
        {
            let has_signed = |(_, chain): &&(PathBuf, Vec<X509>)| {
                chain.first().is_some_and(|first| first.issued(certificate) == X509VerifyResult::OK)
            };
            if let Some((file, chain)) = self.chains.iter().find(has_signed).cloned() {
                draft.chain_file = Some(file);
                draft.chain = chain;
            }
        }
        if self.skips_roots {
            draft.chain.retain(|authority| authority.issued(authority) != X509VerifyResult::OK);
        }
    }
}

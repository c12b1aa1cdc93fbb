//! Finds the files that belong with a certificate, such as its `.key` and `.ocsp` files and its issuer chain.
//! Also expands certificate bundles and directories (manual 3.1 "ssl-load-extra-files",
//! "ssl-load-extra-del-ext", "issuers-chain-path").

use super::pair::{CertificateDraft, CompanionFile, certificates, reason};
use super::settings::Defaults;
use haproxy_cfg_parser::World;
use openssl::x509::{X509, X509VerifyResult};
use std::path::{Path, PathBuf};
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
    let is_file = |path: &str| world.read(Path::new(path)).is_ok();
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
pub(crate) fn list_directory(path: &str, world: &dyn World) -> Result<Vec<String>, String> {
    let folder = Path::new(path);
    let mut names = world
        .list_dir(folder)
        .map_err(|error| format!("unable to scan directory '{path}' : {}.", reason(&error)))?;
    names.retain(|name| {
        let extension = name.rsplit('.').next().unwrap_or_default();
        let is_part = CompanionFile::ALL.iter().any(|(known, _)| *known == extension);
        !name.starts_with('.') && !is_part && !world.is_dir(&folder.join(name))
    });
    names.sort_unstable();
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
    /// Fails if the directory cannot be listed.
    pub(crate) fn read(&mut self, folder: &str, world: &dyn World) -> Result<(), String> {
        let names = world.list_dir(Path::new(folder)).map_err(|error| reason(&error))?;
        let paths = names.iter().map(|name| PathBuf::from(folder).join(name));
        let chain = |path: PathBuf| certificates(&world.read(&path).ok()?).ok().map(|chain| (path, chain));
        self.chains = Arc::new(paths.filter_map(chain).filter(|(_, chain)| !chain.is_empty()).collect());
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
                (draft.chain_file, draft.chain) = (Some(file), chain);
            }
        }
        if self.skips_roots {
            draft.chain.retain(|one| one.issued(one) != X509VerifyResult::OK);
        }
    }
}

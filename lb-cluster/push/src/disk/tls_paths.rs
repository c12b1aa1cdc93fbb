//! Finds the files from which a plan has loaded its certificates, CAs and CRLs.

use crate::merge::tls_files::{TlsFile, TlsRole};
use haproxy_cfg_parser::raw;
use lb_proxy::compile::Plan;
use lb_wire::change::tls::Kind;
use std::collections::HashMap;
use std::path::{Path, PathBuf};

/// Extensions of the files that are loaded together with a certificate.
const COMPANIONS: [&str; 4] = ["key", "ocsp", "issuer", "sctl"];

/// The files from which a certificate may be loaded, as the configuration names them.
pub(crate) struct CertificateFiles {
    pub(crate) certificate: String,
    pub(crate) companions: Vec<String>,
}

/// Finds the files of certificates by their names in the runtime API.
pub(crate) struct CertificateIndex(HashMap<String, CertificateFiles>);

impl CertificateIndex {
    pub(crate) fn new(plan: &Plan) -> Self {
        let mut in_stores = HashMap::new();
        for section in &plan.config.crt_stores {
            for line in &section.loads {
                let named = line.options.iter().filter(|(option, _)| COMPANIONS.contains(option));
                let files = CertificateFiles {
                    certificate: plan.store.paths_of(section, line).0,
                    companions: named.map(|(_, file)| file.clone()).collect(),
                };
                in_stores.insert(plan.store.name_of(section, line), files);
            }
        }
        Self(in_stores)
    }

    pub(crate) fn files(&self, name: &str) -> CertificateFiles {
        let in_store = self.0.get(name);
        let certificate = in_store.map_or(name, |files| &files.certificate).to_owned();
        let mut companions = in_store.map(|files| files.companions.clone()).unwrap_or_default();

        let beside = |stem: &str| COMPANIONS.map(|extension| format!("{stem}.{extension}"));
        companions.extend(beside(&certificate));
        // `ssl-load-extra-del-ext` removes the certificate's extension.
        if let Some(stem) = certificate.strip_suffix(".crt") {
            companions.extend(beside(stem));
        }
        CertificateFiles { certificate, companions }
    }
}

/// Returns the TLS files that `plan` has read, with their paths.
pub fn tls_paths(plan: &Plan) -> Vec<(PathBuf, TlsFile)> {
    let mut paths = Vec::new();
    let mut add = |path: &Path, role: TlsRole, runtime_name: &str| {
        paths.push((path.to_owned(), TlsFile { role, runtime_name: runtime_name.to_owned() }));
    };

    let index = CertificateIndex::new(plan);
    for name in plan.store.names(Kind::Certificate) {
        let files = index.files(&name);
        if let Some(path) = plan.inputs.path(&files.certificate) {
            // A certificate without a key only verifies tokens, so it decides who is admitted, as a CA does.
            let role = if plan.store.has_key(&name) { TlsRole::Certificate } else { TlsRole::Authorities };
            add(path, role, &name);
        }
        for path in files.companions.iter().filter_map(|file| plan.inputs.path(file)) {
            add(path, TlsRole::Companion, &name);
        }
    }

    for (kind, role) in [(Kind::Revoked, TlsRole::Revoked), (Kind::Authorities, TlsRole::Authorities)] {
        for name in plan.store.names(kind) {
            // A directory is not among the inputs.
            add(plan.inputs.path(&name).unwrap_or(&raw::path(&name)), role, &name);
        }
    }
    paths
}

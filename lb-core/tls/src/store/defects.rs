//! Applies the checks of [`crate::audit`] to the files that `bind` and `server` lines use.

use super::{Files, Store};
use crate::audit::{self, Defect, Flaw};
use crate::pair::CertifiedKey;
use crate::settings::{Defaults, Settings, Verify};
use crate::verify::Ignored;
use lb_wire::change::tls::Kind;
use openssl::x509::{X509, X509Crl};
use std::collections::{BTreeSet, HashMap};

/// The last chain of each certificate file that included the issuer. It reveals a renewal that lacks the intermediate.
#[derive(Default)]
pub struct FormerChains(HashMap<String, Vec<X509>>);

/// The files with which a line verifies its peers.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct TrustFiles {
    authorities: Vec<String>,
    crl: Option<String>,
    /// Whether the line has `ca-ignore-err` or `crt-ignore-err`, so that a file may be incomplete on purpose.
    ignores_errors: bool,
}

impl TrustFiles {
    fn from_settings(settings: &Settings, defaults: &Defaults) -> Option<Self> {
        if settings.verify.unwrap_or_default() == Verify::None {
            return None;
        }
        let authorities = settings.ca_file.iter().chain(&settings.ca_verify_file);
        Some(Self {
            authorities: authorities.map(|file| defaults.ca_path(file)).collect(),
            crl: settings.crl_file.as_ref().map(|file| defaults.ca_path(file)),
            ignores_errors: settings.ca_ignored != Ignored::default()
                || settings.crt_ignored != Ignored::default(),
        })
    }

    fn defects(&self, files: &Files, now: i64) -> Vec<(String, Defect)> {
        let mut authorities: Vec<X509> = Vec::new();
        let mut crls: Vec<&X509Crl> = Vec::new();
        for file in self.authorities.iter().filter_map(|name| files.ca_files.get(name.as_str())) {
            authorities.extend_from_slice(&file.certificates);
            crls.extend(file.crls.iter().map(|crl| &**crl));
        }

        let mut defects = Vec::new();
        if let Some(defect) = audit::check_authorities(&authorities, now) {
            defects.push((self.authorities.join(","), defect));
        }
        if let Some(name) = &self.crl
            && let Some(file) = files.crls.get(name.as_str())
        {
            crls.extend(file.iter());
            if let Some(defect) = audit::check_crls(&crls, &authorities, now) {
                defects.push((name.clone(), defect));
            }
        }
        if self.ignores_errors {
            defects.retain(|(_, defect)| !matches!(defect.flaw, Flaw::MissingIssuer | Flaw::MissingCrl));
        }
        defects
    }
}

impl Store {
    /// Returns the name and the worst defect of each file in use that has one.
    pub fn defects(&self, former: &mut FormerChains, now: i64) -> Vec<(String, Defect)> {
        let files = self.files().clone();
        let mut defects = self.chain_defects(&files, former, now);
        for trust in self.trust_files() {
            defects.extend(trust.defects(&files, now));
        }
        defects.sort_by_cached_key(|(name, defect)| (name.clone(), !defect.is_fatal));
        defects.dedup();
        defects
    }

    fn chain_defects(&self, files: &Files, former: &mut FormerChains, now: i64) -> Vec<(String, Defect)> {
        former.0.retain(|name, _| files.certificates.contains_key(name.as_str()));
        let mut defects = Vec::new();
        for (name, stored) in &files.certificates {
            let Some(pair) = stored.pair() else { continue };
            let mut chain = vec![pair.certificate.clone()];
            chain.extend_from_slice(&pair.parts.chain);

            let former_chain = former.0.entry(name.to_string()).or_default();
            let defect = audit::check_chain(&chain, former_chain, now);
            if !audit::issuers(&pair.certificate, &pair.parts.chain, now).is_empty() {
                former_chain.clone_from(&pair.parts.chain);
            }
            if let Some(defect) = defect
                && !(defect.flaw == Flaw::MissingIssuer && has_issuer_in_ca_file(pair, files, now))
                && self.is_used(Kind::Certificate, name)
            {
                defects.push((name.to_string(), defect));
            }
        }
        defects
    }

    fn trust_files(&self) -> BTreeSet<TrustFiles> {
        let mut all = BTreeSet::new();
        for endpoint in self.endpoints() {
            for served in endpoint.table().certificates() {
                if let Some(files) = TrustFiles::from_settings(&served.settings, &self.defaults) {
                    all.insert(files);
                }
            }
        }
        for connector in self.connectors() {
            if let Some(files) = TrustFiles::from_settings(&connector.settings, &self.defaults) {
                all.insert(files);
            }
        }
        all
    }
}

/// Returns whether the TLS library may take the chain from a `ca-file`, as it does for a certificate without any.
fn has_issuer_in_ca_file(pair: &CertifiedKey, files: &Files, now: i64) -> bool {
    pair.parts.chain.is_empty()
        && files
            .ca_files
            .values()
            .any(|file| !audit::issuers(&pair.certificate, &file.certificates, now).is_empty())
}

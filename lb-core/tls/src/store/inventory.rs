//! The public contents of the store as values, for the HTTP API.

use super::Store;
use crate::pair::unix_time;
use lb_wire::change::tls::Kind;
use openssl::nid::Nid;
use openssl::x509::{X509, X509Crl};
use std::collections::HashSet;

impl Store {
    pub fn names(&self, kind: Kind) -> Vec<String> {
        let files = self.files();
        match kind {
            Kind::Certificate => files.certificates.keys().map(ToString::to_string).collect(),
            Kind::Authorities => files.ca_files.keys().map(ToString::to_string).collect(),
            Kind::Revoked => files.crls.keys().map(ToString::to_string).collect(),
        }
    }

    /// Returns the kind and name of each file that was loaded from the disk, with a hash of its content.
    pub fn file_hashes(&self) -> Vec<(String, u64)> {
        let mut all: Vec<_> =
            self.file_hashes.lock().iter().map(|(key, hash)| (key.clone(), *hash)).collect();
        all.sort_unstable();
        all
    }

    pub fn is_used(&self, kind: Kind, name: &str) -> bool {
        self.use_count(kind, name) > 0
    }

    pub fn has_file(&self, kind: Kind, name: &str) -> bool {
        self.files().has(kind, name)
    }

    /// Returns the certificates for which [`Self::is_used`] is true, with one pass over the `bind` lines.
    pub fn used_certificates(&self) -> HashSet<String> {
        let mut used = HashSet::new();
        for endpoint in self.endpoints() {
            used.extend(endpoint.table().certificates().map(|served| served.name.to_string()));
        }

        let connectors = self.connectors();
        for name in self.names(Kind::Certificate) {
            if connectors.iter().any(|connector| connector.certificate_uses(&name) > 0) {
                used.insert(name);
            }
        }
        used
    }

    /// Returns the name and the Unix time of expiry of the first `limit` certificates in use to expire.
    pub fn expiries(&self, limit: usize) -> Vec<(String, i64)> {
        let files = self.files().clone();
        let mut all = Vec::new();
        for (name, stored) in &files.certificates {
            if let Some(end) = stored.pair().and_then(|pair| unix_time(pair.certificate.not_after())) {
                all.push((name.to_string(), end));
            }
        }
        all.sort_by_key(|(_, end)| *end);
        all.into_iter().filter(|(name, _)| self.is_used(Kind::Certificate, name)).take(limit).collect()
    }

    /// Returns whether the certificate `name` has its private key.
    pub fn has_key(&self, name: &str) -> bool {
        self.files().pair(name).is_some()
    }

    /// Returns a certificate followed by its chain, or the certificates of a CA file.
    pub fn certificates_of(&self, kind: Kind, name: &str) -> Vec<X509> {
        let files = self.files();
        if kind == Kind::Authorities {
            return files.ca_files.get(name).map(|file| file.certificates.clone()).unwrap_or_default();
        }
        let Some(parts) = files.parts(name) else { return Vec::new() };
        [parts.certificate.as_slice(), parts.chain.as_slice()].concat()
    }

    /// Calls `read` with each list in a CRL file, its version and its signature algorithm.
    pub fn map_crls<T>(&self, name: &str, read: impl Fn(&X509Crl, i64, &str) -> T) -> Vec<T> {
        let files = self.files();
        let Some(crls) = files.crls.get(name) else { return Vec::new() };

        let mut results = Vec::new();
        for crl in crls.iter() {
            let (version, nid) = crate::sys::crl_version_and_signature_nid(crl);
            let algorithm = Nid::from_raw(nid).long_name().unwrap_or_default();
            results.push(read(crl, version + 1, algorithm));
        }
        results
    }

    pub fn list_names(&self) -> Vec<String> {
        self.files().lists.keys().map(ToString::to_string).collect()
    }

    /// Returns the numbered lines of a crt-list, in the syntax of its file.
    pub fn list_lines(&self, name: &str) -> Option<Vec<(usize, String)>> {
        Some(self.files().lists.get(name)?.items.iter().map(|item| (item.line, item.show(false))).collect())
    }
}

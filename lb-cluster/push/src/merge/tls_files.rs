//! The purposes for which a configuration reads its TLS files. The content does not show them: a self-signed
//! certificate may be a server's or a CA's.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The purpose of a file. Of several, the greatest counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum TlsRole {
    /// A file that is loaded together with a server's certificate, such as its key.
    Companion,
    /// A certificate that lb presents to its peers.
    Certificate,
    /// A `crl-file`.
    Revoked,
    /// A `ca-file` or `ca-verify-file`.
    Authorities,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct TlsFile {
    pub(crate) role: TlsRole,
    /// The name by which the runtime API knows the file, or the certificate of a companion.
    pub(crate) runtime_name: String,
}

/// The TLS files that a configuration reads, by their names in a bundle.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct TlsFiles(BTreeMap<String, TlsFile>);

impl TlsFiles {
    pub(crate) fn get(&self, name: &str) -> Option<&TlsFile> {
        self.0.get(name).or_else(|| self.0.get(self.ca_directory(name)?))
    }

    /// Returns the directory of the file `name`, if a `ca-file` names that directory.
    fn ca_directory<'a>(&self, name: &'a str) -> Option<&'a str> {
        let (directory, _) = name.rsplit_once('/')?;
        self.0.contains_key(directory).then_some(directory)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &TlsFile> {
        self.0.values()
    }

    pub(crate) fn role(&self, name: &str) -> Option<TlsRole> {
        Some(self.get(name)?.role)
    }
}

impl FromIterator<(String, TlsFile)> for TlsFiles {
    fn from_iter<I: IntoIterator<Item = (String, TlsFile)>>(files: I) -> Self {
        let mut by_name: BTreeMap<String, TlsFile> = BTreeMap::new();
        for (name, file) in files {
            if by_name.get(&name).is_none_or(|known| known.role < file.role) {
                by_name.insert(name, file);
            }
        }
        Self(by_name)
    }
}

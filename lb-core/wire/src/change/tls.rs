//! Changes to the certificates, CA files and CRLs. lb-tls's `Store` applies them.

use serde::{Deserialize, Serialize};
use std::fmt;

/// A runtime change to the TLS store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Edit {
    /// Creates an empty certificate, CA file or CRL file in the store (`new ssl ...`).
    New(Kind, String),
    /// Stages new content for a certificate, CA file or CRL file (`set ssl ...`), to be applied by
    /// `commit ssl ...`. The fields are the kind of file, its name, the content, and whether to append
    /// instead of replacing.
    Set(Kind, String, Secret, bool),
    /// Applies the content that `set ssl ...` staged for the named file (`commit ssl ...`).
    Commit(Kind, String),
    /// Discards the content that `set ssl ...` staged for the named file (`abort ssl ...`).
    Abort(Kind, String),
    /// Deletes an unused file from the store.
    Delete(Kind, String),
    /// Adds a line to a crt-list (`add ssl crt-list`).
    Enlist(String, String),
    /// Removes a certificate, given as `NAME` or `NAME:LINE`, from a crt-list (`del ssl crt-list`).
    Strike(String, String),
    /// Replaces a certificate, its chain and its key immediately, without a transaction.
    Replace(String, Secret),
    /// Installs a DER-encoded OCSP response for the certificate it covers.
    Vouch(Vec<u8>),
    /// Rotates in a new session ticket key for a key file, given by name or as `#ID`.
    Ticket(String, Secret),
    /// Sets whether JWT converters may use a certificate (`add ssl jwt`, `del ssl jwt`).
    AllowJwt(String, bool),
}

/// Kinds of TLS files that the runtime API updates through transactions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Kind {
    /// Certificates with their keys.
    Certificate,
    /// CA certificates.
    Authorities,
    /// Certificate revocation lists.
    Revoked,
}

/// The lines that a crt-list has for one certificate. Nodes store and exchange this as text, among the names of TLS files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LinesName<'a> {
    pub certificate: &'a str,
    /// The path of the crt-list.
    pub list: &'a str,
}

impl<'a> LinesName<'a> {
    /// Reverses `to_string`. Returns `None` for the name of a whole file.
    pub fn parse(name: &'a str) -> Option<Self> {
        let (certificate, list) = name.strip_prefix("line ")?.split_once(" in list ")?;
        Some(Self { certificate, list })
    }

    /// Returns the name of the whole crt-list.
    pub fn file_name(self) -> String {
        format!("list {}", self.list)
    }
}

impl fmt::Display for LinesName<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {} in list {}", self.certificate, self.list)
    }
}

/// Text that may contain a private key. Its `Debug` output shows only the length.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Secret(pub String);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "({} bytes)", self.0.len())
    }
}

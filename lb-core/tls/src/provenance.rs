//! Records how a certificate was ordered through ACME, in a comment line of its PEM file.
//!
//! The comment is saved and replicated with the certificate. After a restart, any node can use it to check
//! that the certificate still matches the ACME configuration.

const PREFIX: &str = "# acme: ";

#[derive(Clone, Debug, PartialEq, Eq)]
#[doc(hidden)]
pub struct Provenance {
    /// URL of the ACME directory.
    pub directory: String,
    /// Domain names that the ACME order requested, sorted.
    pub domains: Vec<String>,
}

impl Provenance {
    pub fn new(directory: &str, domains: &[String]) -> Self {
        let mut domains = domains.to_vec();
        domains.sort();
        Self { directory: directory.to_owned(), domains }
    }

    /// Parses the comment on the first line of a PEM text.
    pub(super) fn parse(pem: &[u8]) -> Option<Self> {
        let line = pem.strip_prefix(PREFIX.as_bytes())?.split(|byte| *byte == b'\n').next()?;
        let (directory, domains) = str::from_utf8(line).ok()?.trim_end().split_once(' ')?;
        Some(Self {
            directory: directory.to_owned(),
            domains: domains.split(',').map(str::to_owned).collect(),
        })
    }

    /// Formats the comment, including its line feed.
    pub fn comment(&self) -> String {
        format!("{PREFIX}{} {}\n", self.directory, self.domains.join(","))
    }
}

//! Records how a certificate was ordered through ACME, in a comment in its PEM file.
//!
//! The comment is saved and replicated with the certificate. After a restart, any node can use it to check
//! that the certificate still matches the ACME configuration.

const PREFIX: &str = "# acme: ";
/// Starts the second line.
const OPTIONS_PREFIX: &str = "# acme-options: ";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Provenance {
    /// URL of the ACME directory.
    pub directory: String,
    /// Domain names that the ACME order requested, sorted.
    pub domains: Vec<String>,
    /// `None` if the options were not recorded.
    pub options: Option<OrderOptions>,
}

/// The settings of an `acme` section that shape its certificates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OrderOptions {
    /// The canonical name of the configured key type.
    pub key_type: String,
    pub profile: Option<String>,
}

impl Provenance {
    pub fn new(directory: &str, domains: &[String]) -> Self {
        let mut domains = domains.to_vec();
        domains.sort();
        Self { directory: directory.to_owned(), domains, options: None }
    }

    /// Returns whether this order equals `configured` in everything that was recorded.
    pub fn matches(&self, configured: &Self) -> bool {
        self.directory == configured.directory
            && self.domains == configured.domains
            && (self.options.is_none() || self.options == configured.options)
    }

    /// Parses the comment at the start of a PEM text.
    pub(super) fn parse(pem: &[u8]) -> Option<Self> {
        let lines = pem.strip_prefix(PREFIX.as_bytes())?.split(|byte| *byte == b'\n');
        let mut lines = lines.map_while(|line| str::from_utf8(line).ok()).map(str::trim_end);
        let (directory, domains) = lines.next()?.split_once(' ')?;
        let options = lines.next().and_then(|line| line.strip_prefix(OPTIONS_PREFIX)).map(|line| {
            let mut words = line.splitn(2, ' ').map(str::to_owned);
            OrderOptions { key_type: words.next().unwrap_or_default(), profile: words.next() }
        });
        Some(Self {
            directory: directory.to_owned(),
            domains: domains.split(',').map(str::to_owned).collect(),
            options,
        })
    }

    /// Formats the comment, including its line feed.
    pub fn comment(&self) -> String {
        let options = match &self.options {
            Some(OrderOptions { key_type, profile: Some(profile) }) => {
                format!("{OPTIONS_PREFIX}{key_type} {profile}\n")
            }
            Some(OrderOptions { key_type, profile: None }) => format!("{OPTIONS_PREFIX}{key_type}\n"),
            None => String::new(),
        };
        format!("{PREFIX}{} {}\n{options}", self.directory, self.domains.join(","))
    }
}

//! The types through which the management interfaces replace the configuration and its files, on one node or in a
//! cluster. The program implements `ConfigStore`.
//!
//! A *push* (a `Deployment`) installs a configuration with its files (a `Bundle`) as a new, numbered *version*. The
//! version then runs on *trial* for some seconds. It is rolled back if servers go down or requests fail during that
//! time, and accepted otherwise. The history has one `Revision` for each version.

use super::ActivePlan;
use async_trait::async_trait;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// First line of an encoded [`Bundle`] with files. Stored versions start with it, so it cannot change.
const MAGIC: &[u8] = b"pushing-files-needs-lb-0.4\n";
pub const MAX_FILES: usize = 2048;

/// The prefix that marks a file outside the configuration's directory, as in `@/etc/ssl/site.pem`.
pub const OUTSIDE: &str = "@";

/// Returns the path of the file `name`, for a configuration in `directory`.
pub fn path_of(directory: &std::path::Path, name: &str) -> std::path::PathBuf {
    directory.join(outside_path(name).unwrap_or(name))
}

/// Returns the absolute path of a file outside the configuration's directory.
pub fn outside_path(name: &str) -> Option<&str> {
    name.strip_prefix(OUTSIDE).filter(|path| path.starts_with('/'))
}

/// Contents by path, relative to the configuration's directory. `None` means that the file must not exist.
pub type Files = BTreeMap<String, Option<Vec<u8>>>;

/// A configuration with the files that it needs.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bundle {
    pub config: Vec<u8>,
    pub files: Files,
}

/// Omits the contents, which include private keys.
impl std::fmt::Debug for Bundle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.files.keys()).finish()
    }
}

/// Returns whether `name` is a relative path that cannot leave its directory or name a hidden file.
pub fn is_file_name(name: &str) -> bool {
    let is_plain = |part: &str| (1..=200).contains(&part.len()) && !part.starts_with('.');
    name.len() <= 512 && name.split('/').all(is_plain) && !name.contains(char::is_control)
}

impl Bundle {
    /// Serialises the bundle as `MAGIC`, one `#<Base64 content> <name>` line per file, an empty line and the
    /// configuration. The content `-` marks a file that must not exist. A bundle without files is encoded as the bare
    /// configuration.
    pub fn encode(&self) -> Vec<u8> {
        if self.files.is_empty() {
            return self.config.clone();
        }

        let mut bytes = MAGIC.to_vec();
        for (name, content) in &self.files {
            let encoded = content.as_ref().map_or("-".into(), |content| BASE64_STANDARD.encode(content));
            bytes.extend_from_slice(format!("#{encoded} {name}\n").as_bytes());
        }
        bytes.push(b'\n');
        bytes.extend_from_slice(&self.config);
        bytes
    }

    /// Parses the result of [`Self::encode`].
    ///
    /// # Errors
    /// Fails if a file's line is malformed or has an unsafe name.
    pub fn decode(bytes: &[u8]) -> Result<Self, String> {
        let Some(rest) = bytes.strip_prefix(MAGIC) else {
            return Ok(Self { config: bytes.to_vec(), files: Files::new() });
        };
        Self::decode_with_files(rest)
            .ok_or_else(|| format!("The list of files is malformed, or has more than {MAX_FILES} entries."))
    }

    fn decode_with_files(bytes: &[u8]) -> Option<Self> {
        let end = memchr::memmem::find(bytes, b"\n\n")?;
        let mut files = Files::new();
        for line in str::from_utf8(&bytes[..end]).ok()?.lines() {
            let (encoded, name) = line.strip_prefix('#')?.split_once(' ')?;
            if !is_file_name(name) {
                return None;
            }
            let content = if encoded == "-" { None } else { Some(BASE64_STANDARD.decode(encoded).ok()?) };
            files.insert(name.to_owned(), content);
        }

        let config = &bytes[end + 2..];
        if files.len() > MAX_FILES || config.starts_with(MAGIC) {
            return None;
        }
        Some(Self { config: config.to_vec(), files })
    }
}

/// The configuration on a node's disk.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Stored {
    /// The number of the last accepted push, or 0.
    pub version: u64,
    /// Absolute path of the configuration file.
    pub path: std::path::PathBuf,
    pub working_directory: std::path::PathBuf,
    /// Whether the configuration has `shared-config restricted`.
    pub is_restricted: bool,
    /// The files that lb itself writes, such as ACME certificates.
    pub self_updating: Vec<String>,
    /// The configuration, and the files that the [`Selection`] requested.
    pub bundle: Bundle,
}

/// The files that [`ConfigStore::read`] returns.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Selection {
    None,
    /// The files that pushes have written or the configuration has read.
    Needed,
    /// The files in one of the [`STORAGE`] directories.
    Directory(String),
    /// No files, and only the part of the configuration that a witness (a node that only votes) needs.
    Witness,
    /// The lists, maps and PEM files that the configuration has read. An encoded [`DataFile`] replaces each content.
    Digests,
    /// The files with these names. A file is omitted unless it is in use, was pushed or is in a [`STORAGE`] directory.
    Named(Vec<String>),
}

/// The kind and the hash of a list, map or PEM file, which can be updated without the configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DataFile {
    pub is_pem: bool,
    pub hash: u64,
}

/// Returns whether `content` has a certificate, a key or a CRL.
pub fn is_pem(content: &[u8]) -> bool {
    memchr::memmem::find(content, b"-----BEGIN ").is_some()
}

impl DataFile {
    pub fn of(content: &[u8]) -> Self {
        Self { is_pem: is_pem(content), hash: xxhash_rust::xxh3::xxh3_64(content) }
    }

    pub fn encode(self) -> Vec<u8> {
        [&[u8::from(self.is_pem)][..], &self.hash.to_le_bytes()].concat()
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (kind, hash) = bytes.split_first()?;
        Some(Self { is_pem: *kind == 1, hash: u64::from_le_bytes(hash.try_into().ok()?) })
    }
}

/// Returns the names of the PEM files among `digests` if `is_pem` is true, and otherwise those of the lists and maps.
pub fn data_files(digests: &Files, is_pem: bool) -> impl Iterator<Item = &String> {
    let is_wanted = move |bytes: &Vec<u8>| DataFile::decode(bytes).is_some_and(|file| file.is_pem == is_pem);
    digests.iter().filter(move |(_, bytes)| bytes.as_ref().is_some_and(is_wanted)).map(|(name, _)| name)
}

/// Returns the path at which the configuration keeps the file with the base name `name`. `digests` is the result of
/// [`Selection::Digests`].
///
/// If several files match, the one in the directory `preferred` is chosen. If none does, a list or map gives `None`.
/// A new PEM file is placed in `preferred` if that has PEM files, or else in the directory that has the most.
///
/// # Errors
/// Fails if several files have that name and none of them is in `preferred`.
pub fn locate(digests: &Files, name: &str, is_pem: bool, preferred: &str) -> Result<Option<String>, String> {
    let directory_of = |file: &'_ String| file.rsplit_once('/').map(|(directory, _)| directory.to_owned());
    let candidates: Vec<_> =
        data_files(digests, is_pem).filter(|file| file.rsplit('/').next() == Some(name)).collect();
    match candidates[..] {
        [file] => return Ok(Some(file.clone())),
        [first, second, ..] => {
            return match candidates.iter().find(|file| directory_of(file).as_deref() == Some(preferred)) {
                Some(&file) => Ok(Some(file.clone())),
                None => Err(format!("The configuration has both '{first}' and '{second}'.")),
            };
        }
        [] if !is_pem => return Ok(None),
        [] => {}
    }

    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    for directory in data_files(digests, true).filter_map(directory_of) {
        *counts.entry(directory).or_default() += 1;
    }
    let best = counts.into_iter().max_by_key(|(directory, count)| (directory == preferred, *count));
    Ok(best.map(|(directory, _)| format!("{directory}/{name}")))
}

/// The directories of the HTTP API's storage paths, beside the configuration file.
pub const STORAGE: [&str; 3] = ["general", "maps", "ssl"];

/// A change to the stored configuration. Files that it does not name stay as they are.
#[derive(Clone, Default)]
pub struct Deployment {
    /// The new configuration. With `None`, the deployment only writes `files`: the configuration stays as it is, and
    /// the files are kept even if another version is rolled back.
    pub config: Option<Vec<u8>>,
    pub files: Files,
    /// The version on which the change is based. The deployment fails if another version has become current since.
    pub base: Option<u64>,
    /// Whether a node that serves without a quorum may ignore `base`, because neither the client nor the new contents
    /// depend on it.
    pub is_base_optional: bool,
    /// Percentage of each backend's servers that must stay up.
    pub min_up: u8,
    /// Length of the trial in seconds.
    pub watch: u64,
    /// Whether the change wins its conflicts, and may install a worse certificate or CRL.
    pub force: bool,
    /// Who requests the change, for the history.
    pub by: String,
    /// The reason for the change, for the history. May be empty.
    pub message: String,
    /// The traffic changes that fail the trial. If unset, this is the running version's `rollback-on`, or else
    /// [`RollbackOn::Lockout`]. If unset with a `min_up` of 0, it is [`RollbackOn::None`].
    pub rollback_on: Option<RollbackOn>,
}

/// The changes in the traffic that roll a version back. Each level includes those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RollbackOn {
    None,
    /// Requests without a backend or a server, failed connections, and servers' errors.
    Failures,
    /// Also a port or route that serves almost none of its clients any more. A trial stores it as `Failures` with
    /// a flag.
    Lockout,
    /// Also denials, error pages and refused handshakes.
    Denials,
}

impl std::str::FromStr for RollbackOn {
    type Err = String;

    fn from_str(word: &str) -> Result<Self, String> {
        match word {
            "none" => Ok(Self::None),
            "failures" => Ok(Self::Failures),
            "lockout" => Ok(Self::Lockout),
            "denials" => Ok(Self::Denials),
            _ => Err("'rollback-on' expects 'failures', 'lockout', 'denials' or 'none'.".into()),
        }
    }
}

/// One version in the history, without secrets. It is stored as JSON, so rename no field.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revision {
    pub version: u64,
    /// Seconds since 1970, or 0 for a file that was not pushed.
    pub time: u64,
    /// The name of whoever requested the change.
    pub by: String,
    /// The node that received the push; empty without a cluster.
    pub node: String,
    pub state: RevisionState,
    /// Why the version was rolled back.
    pub reason: Option<String>,
    /// The version of which this one is a copy.
    pub restores: Option<u64>,
    /// `None` for a file that was not pushed, and if lb 0.7 or older has written the history.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub summary: Option<ChangeSummary>,
}

/// What a version has changed, and why. It is stored as JSON, so rename no field.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeSummary {
    pub kind: ChangeKind,
    /// The first names of the changed files.
    pub files: Vec<String>,
    /// The number of changed files that `files` has no room for.
    pub unlisted_files: usize,
    pub message: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ChangeKind {
    Push,
    Store,
    Rollback,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RevisionState {
    OnTrial,
    Current,
    Replaced,
    RolledBack,
}

/// The reason why a [`ConfigStore`] operation failed. `lb cluster push` reads this as JSON, so rename no variant.
#[derive(Clone, Debug, thiserror::Error, Serialize, Deserialize)]
pub enum DeployError {
    #[error("{0}")]
    Disabled(String),
    /// A concurrent change conflicts with this one.
    #[error("{0}")]
    Conflict(String),
    /// The change is invalid, or was rolled back.
    #[error("{0}")]
    Rejected(String),
    /// The change could not be attempted, for example because there is no quorum.
    #[error("{0}")]
    Unavailable(String),
    /// The outcome is unknown, because this worker is stopping or has lost the quorum during the change.
    #[error("{0}")]
    Interrupted(String),
    /// This worker is stopping, and the trial of `version` goes on without it.
    #[error("{message}")]
    Continuing { version: u64, message: String },
    /// An error with advice that names commands or options, which only the command line has.
    #[error("{error}\n{advice}")]
    Advised { error: Box<Self>, advice: String },
}

impl DeployError {
    #[must_use]
    pub fn with_advice(self, advice: impl Into<String>) -> Self {
        Self::Advised { error: Box::new(self), advice: advice.into() }
    }
}

/// A change that has passed its trial.
#[derive(Clone, Debug)]
pub struct Accepted {
    pub version: u64,
    /// The text for the operator.
    pub report: String,
}

impl Accepted {
    #[must_use]
    pub fn with_warnings(mut self, warnings: &str) -> Self {
        self.report += warnings;
        self
    }
}

/// Whether lb would start with the files on the disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FilesVerdict {
    Valid,
    /// The files have errors. The string is the location of the first one, or empty if it has no location.
    Invalid(String),
    /// The syntax is valid, but further validation would run scripts or commands.
    OnlyParsed,
    /// The files have changed, and their validation has not finished.
    Pending,
    /// The validation could not be run, so the result is unknown.
    Unavailable,
}

/// Reads, validates and replaces the stored configuration and its files.
#[async_trait]
pub trait ConfigStore: Send + Sync {
    /// Runs `lb explain`, `lb test` or `lb diff` on the running configuration, or on the result of `change`. The task
    /// and the report are JSON.
    async fn rehearse(&self, task: String, change: Option<Deployment>) -> Result<Vec<u8>, DeployError>;

    async fn read(&self, selection: Selection) -> Result<Stored, DeployError>;

    /// Returns the names of the TLS files that runtime API commands have changed.
    fn edited_tls_files(&self, active_plan: &ActivePlan) -> BTreeSet<String>;

    /// Returns whether the running files may yet be rolled back, which withdraws their edits.
    fn is_on_trial(&self) -> bool;

    /// Returns whether lb would start with the files on the disk.
    async fn check_installed(&self) -> FilesVerdict;

    /// Validates a change on this node, and returns the warnings.
    async fn check(&self, change: Deployment) -> Result<String, DeployError>;

    /// Installs a change and waits for the end of its trial.
    async fn deploy(&self, change: Deployment) -> Result<Accepted, DeployError>;

    /// Lists the recent versions, newest first.
    async fn history(&self) -> Result<Vec<Revision>, DeployError>;

    /// Returns a version of the history with its files, which may include private keys.
    async fn content(&self, version: u64) -> Result<Bundle, DeployError>;

    /// Rolls back the version that is on trial, if there is one. Otherwise returns to `version` plus the stores since,
    /// or undoes the last push. `options.config` and `options.files` are ignored.
    async fn rollback(&self, version: Option<u64>, options: Deployment) -> Result<String, DeployError>;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bundles_round_trip_unless_a_name_is_unsafe() {
        let bundle = |name: &str| Bundle {
            config: b"\nglobal\n\n".into(),
            files: [(name.into(), Some(vec![0, 255])), ("empty".into(), Some(vec![])), ("gone".into(), None)]
                .into(),
        };
        assert_eq!(Bundle::decode(&bundle("maps/a b.map").encode()), Ok(bundle("maps/a b.map")));
        for name in ["/etc/passwd", "../a", "a/../../b", "a//b", ".hidden", "", "a\nb", "a/"] {
            assert!(Bundle::decode(&bundle(name).encode()).is_err(), "{name}");
        }
        assert_eq!(Bundle::decode(b"global\n").map(|plain| plain.encode()), Ok(b"global\n".into()));
    }
}

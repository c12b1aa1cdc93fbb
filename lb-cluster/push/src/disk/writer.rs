//! Request-response channel from a node to the privileged process that writes and reloads its
//! configuration file.
//!
//! One request is in flight at a time. Requests can name only files below the configuration's directory.
//!
//! An [`Order`] is a request, and a [`Report`] is its response. Their descriptions use these terms:
//!
//! - A *version* is a pushed configuration with its files. A `u64` argument is a version's number.
//! - A *list* is an ACL or map file.
//! - A *local edit* is a change that an operator or another program has made to a file on this node only.
//! - A *witness* is a node that only votes. Pushes change only the *shared lines* of its `cluster` section.

use super::config_file::{
    Composed, Edits, InstallOptions, Inventory, Participation, Refusal, Request, Situation, TlsWrite,
};
use crate::deploy::step::FileStatus;
use crate::merge::commands::CommandsByList;
use crate::{Digest, MAX_TEXT};
use lb_proxy::change::deploy::{Bundle, DeployError, Selection, Stored};
use lb_wire::channel::{Channel, Message};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::io;
use std::os::unix::net::UnixStream;
use std::time::Duration;

/// Maximum request size in bytes: the files of a change, the runtime commands, and the other nodes' edits.
const MAX_MESSAGE_SIZE: usize = 4 * MAX_TEXT;
/// Maximum size in bytes of the keys of a [`ListQuery`], and of the values in its response.
pub(crate) const MAX_LIST_BATCH_SIZE: usize = 2 * MAX_TEXT;
/// Timeout for a response. Loading a large configuration can take minutes.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(330);
/// Timeout for the remainder of a partly transferred message.
const MESSAGE_TIMEOUT: Duration = Duration::from_secs(10);

/// Request from the node to the config writer. One that needs contents which the archive lacks is answered with
/// [`Report::Missing`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Order {
    /// Answered with `Status`.
    Look,
    /// Answered with `Inventory`.
    Inventory,
    /// Returns the configuration and the selected files, as `Stored`.
    Fetch(Selection),
    /// Returns the content with this digest, from the archive or from the last `Edits`.
    Content(Digest),
    /// Adds another node's content to the archive.
    AddContent(Vec<u8>),
    /// Returns the files of the version with this document, as `Version`.
    Version(Digest),
    /// Answered with `Edits`.
    Edits,
    /// Takes version 0 from the older of these nodes, and keeps a new node's files that they have as edits of this
    /// version. The digest is empty if no version is accepted.
    AdoptEdits(Digest, Vec<Edits>),
    /// Builds the next version. Answered with `Composed` or `Refused`.
    Compose(Request, Situation),
    /// Answered with `Flag`: whether the version with this document is a push of the same files.
    IsPushOf(Digest, Request),
    /// Validates a version without changing anything. Answered with `Checked`.
    Check { digest: Digest, participation: Participation },
    /// Determines what `Install` would do to the runtime commands. Answered with `Prepared`.
    Prepare(Digest, InstallOptions),
    /// Writes and loads a version under this number. Answered with `Installed`.
    Install(u64, Digest, InstallOptions),
    /// Repeats the response to the last `Install`.
    Notes,
    /// Restores and loads the previous files. Answered with `Installed`.
    Restore,
    /// Returns the push state that a node without a cluster keeps on disk in place of the Raft log, as `State`.
    LoadState,
    /// Stores the state that `LoadState` returns.
    SaveState(Vec<u8>),
    /// Renames a damaged state file. Answered with `Done` and its new path.
    SetStateAside,
    /// Returns the digest of the installed version, as `Document`.
    InstalledDocument,
    /// Starts a dry run of requests (`lb explain` or `lb diff`), given its task as JSON and any proposed version.
    Rehearse(String, Option<Digest>),
    /// Answered with `Text` once the rehearsal has ended.
    RehearsalResult,
    /// Returns the record with which a node detects that its files are older than a peer's.
    LoadLedger,
    /// Stores the record that `LoadLedger` returns.
    SaveLedger(Vec<u8>),
    /// Returns the lines of the running `cluster` section that a push passes on to a witness.
    SharedLines,
    /// If this version changes the VIP groups, returns the lines of it that a witness needs.
    Regrouping(Digest),
    /// Builds a witness's version with these shared lines in place of its own. Answered with `Document`.
    MergeLines(Vec<u8>),
    /// Returns those of these lists whose files have been written since they were loaded, as `Names`.
    WrittenLists(Vec<String>),
    /// Looks up keys in the file of such a list. Answered with `ListValues`.
    ReadList(ListQuery),
    /// Validates the files on the disk. Answered with `Text`, which holds a `FilesVerdict` as JSON.
    CheckInstalled,
    /// Keeps a copy of a list whose runtime edits have ended. Answered with `Done` and the copy's path.
    SaveList { name: String, content: Vec<u8> },
    /// Validates a store as a local edit, without changing anything. Answered with `CheckedEdit`.
    CheckEdit(Request),
    /// Writes and loads the files of a store as a local edit, which makes no version. Answered with `Done`.
    Edit(Request),
    /// Counts these entries as loaded, as far as the files on the disk have them. Lists are named as in the configuration.
    RecordEntries(CommandsByList),
    /// Answered with `Done` once the archive has all contents of the version with this document.
    RequireVersion(Digest),
}

/// Response from the config writer.
#[derive(Debug, Serialize, Deserialize)]
pub enum Report {
    Status(FileStatus),
    Inventory(Inventory),
    Stored(Stored),
    Text(Vec<u8>),
    /// `None` if there is no state file.
    State(Option<Vec<u8>>),
    Version(Bundle),
    Document(Digest),
    Edits(Edits),
    Composed(Box<Composed>),
    Refused(Refusal),
    Flag(bool),
    /// `conflicts` are the files in which the version would overwrite an edit.
    Checked {
        warnings: String,
        conflicts: Vec<String>,
    },
    /// `tls_files` are the runtime names of the TLS files that the version writes.
    Prepared {
        ended_commands: CommandsByList,
        tls_files: BTreeSet<String>,
    },
    /// Success, with messages for the operator about discarded edits.
    Installed(Vec<String>),
    /// Success, with any warnings logged while the request was executed.
    Done(String),
    Missing(Vec<Digest>),
    Failed(Failure),
    Names(Vec<String>),
    ListValues(ListValues),
    CheckedEdit {
        warnings: String,
        tls_writes: Vec<TlsWrite>,
    },
}

/// The keys to look up in a list's file.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ListQuery {
    /// The list's name in the configuration.
    pub name: String,
    /// Whether the patterns of an ACL leave out the spaces at the end of their lines.
    pub trims_end: bool,
    pub keys: Vec<String>,
}

/// The response to a [`ListQuery`].
#[derive(Debug, Serialize, Deserialize)]
pub struct ListValues {
    /// The hash that the list would have if its file were loaded.
    pub content_hash: u64,
    /// The values of the first keys, as far as they fit. A key that the file lacks has none.
    pub values: Vec<Vec<Option<String>>>,
}

impl ListValues {
    /// Copies the values of as many keys as fit into one response.
    pub fn new(content_hash: u64, values_by_key: &[Vec<Option<&str>>]) -> Self {
        let mut size = 0;
        let mut values = Vec::new();
        for of_key in values_by_key {
            let text_size: usize = of_key.iter().flatten().map(|value| value.len()).sum();
            size += text_size + (of_key.len() + 1) * size_of::<u64>();
            if size > MAX_LIST_BATCH_SIZE {
                break;
            }
            values.push(of_key.iter().map(|value| value.map(str::to_owned)).collect());
        }
        Self { content_hash, values }
    }
}

/// A failed request.
#[derive(Debug, Serialize, Deserialize, thiserror::Error)]
#[error("{text}")]
pub struct Failure {
    /// The first error, without a log prefix.
    pub cause: String,
    /// All messages of the request, including warnings.
    pub text: String,
    /// Whether no reachable node has a content that the request needs.
    pub is_missing: bool,
}

impl Failure {
    pub(crate) fn unexpected_response() -> Self {
        Self::from("unexpected response from the config writer".to_owned())
    }

    pub(crate) fn missing_content() -> Self {
        Self { is_missing: true, ..Self::from("No reachable node has all files of the version.".to_owned()) }
    }

    /// Converts the failure of a request that only reads.
    pub(crate) fn into_unavailable(self) -> DeployError {
        DeployError::Unavailable(self.text)
    }

    /// Converts the failure of a request that validates or applies a change.
    pub(crate) fn into_rejection(self) -> DeployError {
        if self.is_missing { self.into_unavailable() } else { DeployError::Rejected(self.text) }
    }
}

impl From<String> for Failure {
    fn from(text: String) -> Self {
        Self { cause: text.clone(), text, is_missing: false }
    }
}

impl Message for Order {
    const MAX_SIZE: usize = MAX_MESSAGE_SIZE;
}

impl Message for Report {
    /// The largest response has the files for a new node.
    const MAX_SIZE: usize = lb_consensus::transport::join::MAX_WELCOME;
}

/// The node's end of the channel to the privileged process that writes and reloads the configuration file.
#[derive(Debug)]
pub struct ConfigWriter(Mutex<Channel<Order, Report>>);

/// Creates the channel over which the node requests changes to its configuration file. The returned stream
/// is the privileged process's end, for use with [`receive`] and [`answer`].
///
/// # Errors
/// Fails if the socket pair cannot be created or configured.
pub fn pair() -> io::Result<(ConfigWriter, UnixStream)> {
    let (ours, theirs) = Channel::pair()?;
    ours.set_timeouts(Some(RESPONSE_TIMEOUT), Some(RESPONSE_TIMEOUT))?;
    theirs.set_timeouts(Some(MESSAGE_TIMEOUT), Some(MESSAGE_TIMEOUT))?;
    Ok((ConfigWriter(Mutex::new(ours)), theirs.into_socket().into()))
}

impl ConfigWriter {
    /// Sends a request and blocks until the response arrives.
    ///
    /// # Errors
    /// Fails if the request failed or another request is in flight.
    pub fn request(&self, order: &Order) -> Result<Report, String> {
        self.call(order).map_err(|failure| failure.text)
    }

    pub(crate) fn call(&self, order: &Order) -> Result<Report, Failure> {
        let Some(channel) = self.0.try_lock() else {
            return Err("another operation on the configuration file is in progress".to_owned().into());
        };
        match channel.call(order) {
            Ok((Report::Failed(failure), _)) => Err(failure),
            Ok((report, _)) => Ok(report),
            Err(error) => Err(format!("the config writer does not respond: {error}").into()),
        }
    }
}

/// Reads one request. Call once the stream is readable.
///
/// # Errors
/// Fails if the node has disconnected or the message is malformed.
pub fn receive(stream: &UnixStream) -> io::Result<Order> {
    privileged_end(stream).receive()
}

/// Sends the response to a request.
///
/// # Errors
/// Fails if the node has disconnected.
pub fn answer(stream: &UnixStream, report: &Report) -> io::Result<()> {
    privileged_end(stream).send(report)
}

fn privileged_end(stream: &UnixStream) -> Channel<Report, Order, &UnixStream> {
    Channel::new(stream)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use std::thread;

    #[test]
    fn requests_get_responses_and_disconnect_is_reported() {
        let (writer, theirs) = pair().unwrap();
        let responder = thread::spawn(move || {
            for _ in 0..2 {
                let report = match receive(&theirs).unwrap() {
                    Order::AddContent(text) => Report::Done(text.len().to_string()),
                    _ => Report::Failed("no".to_owned().into()),
                };
                answer(&theirs, &report).unwrap();
            }
        });
        let text = vec![b'x'; MAX_TEXT];
        let Report::Done(text) = writer.request(&Order::AddContent(text)).unwrap() else {
            panic!("expected Report::Done")
        };
        assert_eq!(text, MAX_TEXT.to_string());
        assert_eq!(writer.request(&Order::Restore).unwrap_err(), "no");
        responder.join().unwrap();
        assert!(writer.request(&Order::Look).unwrap_err().starts_with("the config writer does not respond"));
    }
}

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

use crate::MAX_TEXT;
use crate::deploy::step::FileStatus;
use lb_proxy::change::deploy::{DeployError, Selection, Stored};
use lb_wire::channel::{Channel, Message};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::io;
use std::os::unix::net::UnixStream;
use std::time::Duration;

/// Maximum request size in bytes: a configuration plus diagnostics.
const MAX_MESSAGE_SIZE: usize = MAX_TEXT + (256 << 10);
/// Timeout for a response. Loading a large configuration can take minutes.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(330);
/// Timeout for the remainder of a partly transferred message.
const MESSAGE_TIMEOUT: Duration = Duration::from_secs(10);

/// Request from the node to the config writer.
#[derive(Debug, Serialize, Deserialize)]
pub enum Order {
    /// Requests the configuration file's digest, and which pushed configuration version this node installed
    /// last.
    Look,
    /// Returns the file's content.
    Read,
    /// Validates this configuration without changing anything.
    Check(Vec<u8>),
    /// Writes the given content to the configuration file as the given version number, and reloads.
    Install(u64, Vec<u8>),
    /// Restores and loads the previous configuration.
    Restore,
    /// Returns the configuration and the selected files, as `Report::Stored`.
    Fetch(Selection),
    /// Returns the configuration that is running, which differs from the file after an edit.
    Running,
    /// Returns the content of the earlier version with this digest.
    Archived(crate::Digest),
    /// Returns the pushed files as they were before their first push.
    Originals,
    /// Returns the push state that a node without a cluster keeps on disk in place of the Raft log.
    LoadState,
    /// Stores the state that `LoadState` returns.
    SaveState(Vec<u8>),
    /// Starts a dry run of requests (`lb explain` or `lb diff`), given its task as JSON and any proposed configuration.
    Rehearse(String, Option<Vec<u8>>),
    /// Answered with `Text` once the rehearsal has ended.
    RehearsalResult,
    /// Returns the record with which a node detects that its files are older than a peer's.
    LoadLedger,
    /// Stores the record that `LoadLedger` returns.
    SaveLedger(Vec<u8>),
    /// Returns the lines of the running `cluster` section that a push passes on to a witness.
    SharedLines,
    /// If this configuration changes the VIP groups, returns the lines of it that a witness needs.
    Regrouping(Vec<u8>),
    /// Returns a witness's configuration with these shared lines in place of its own.
    MergeLines(Vec<u8>),
    /// Like `Install`, with options for how to install the version. Answered with `Installed`.
    InstallWith(u64, Vec<u8>, super::config_file::InstallOptions),
    /// Returns the edits of lists that the running configuration has not loaded.
    UnloadedEdits,
    /// Answered with `Done` and the first file in which this configuration conflicts with a local edit, if any.
    Conflicts(Vec<u8>),
    /// Answered with `Flag`: whether this version has put a change to one of the node's files into force.
    HasChanges(u64),
    /// Returns the local edits of the lists and certificates since they were pushed.
    LocalEdits,
    /// Returns the named file without its local edits, as the base of a merge. Fails if it was never pushed or loaded.
    Base(String),
    /// Returns the names and modification times of the pattern files.
    ListStamps,
    /// Validates the files on the disk. Answered with `Text`, which holds a `FilesVerdict` as JSON.
    CheckInstalled,
    /// Returns the runtime API commands that these versions have overridden, and that a rollback must apply again. An
    /// empty vector selects the installed version.
    DisplacedCommands(Vec<u64>),
    /// Repeats the response to the last `InstallWith`.
    Notes,
    /// Like `Restore`, but answered with `Installed`.
    RestoreWithNotes,
    /// Returns a map or ACL list as it was loaded.
    LoadedList(String),
    /// Returns the pushed lists as lb first loaded them.
    InitialLists,
    /// Keeps a copy of a list whose runtime edits have ended. Answered with `Done` and the copy's path.
    SaveList { name: String, content: Vec<u8> },
    /// Returns the purposes for which the running configuration reads its TLS files.
    TlsFiles,
    /// Returns the TLS files whose content on the disk the running configuration has not loaded.
    UnloadedTlsFiles,
}

/// Response from the config writer.
#[derive(Debug, Serialize, Deserialize)]
pub enum Report {
    /// The configuration file's digest, and which pushed configuration version this node installed last.
    Standing(FileStatus),
    /// The file's content.
    Text(Vec<u8>),
    /// Success, with any warnings logged while the request was executed.
    Done(String),
    /// Failure, with the reason.
    Failed(String),
    /// The response to `Fetch`.
    Stored(Stored),
    /// Success, with messages for the operator about how local edits were handled.
    Installed(Vec<String>),
    /// Like `Failed`, with the cause apart from the other messages.
    FailedWith(Failure),
    /// The response to a yes-or-no request, such as `HasChanges`.
    Flag(bool),
}

/// A failed request.
#[derive(Debug, Serialize, Deserialize, thiserror::Error)]
#[error("{text}")]
pub struct Failure {
    /// The first error, without a log prefix.
    pub cause: String,
    /// All messages of the request, including warnings.
    pub text: String,
}

impl Failure {
    pub(crate) fn unexpected_response() -> Self {
        Self::from("unexpected response from the config writer".to_owned())
    }

    /// Converts the failure of a request that only reads.
    pub(crate) fn into_unavailable(self) -> DeployError {
        DeployError::Unavailable(self.text)
    }

    /// Converts the failure of a request that validates or applies a change.
    pub(crate) fn into_rejection(self) -> DeployError {
        DeployError::Rejected(self.text)
    }
}

impl From<String> for Failure {
    fn from(text: String) -> Self {
        Self { cause: text.clone(), text }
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
            Ok((Report::Failed(reason), _)) => Err(reason.into()),
            Ok((Report::FailedWith(failure), _)) => Err(failure),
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
                    Order::Check(text) => Report::Done(text.len().to_string()),
                    _ => Report::Failed("no".to_owned()),
                };
                answer(&theirs, &report).unwrap();
            }
        });
        let text = vec![b'x'; MAX_TEXT];
        let Report::Done(text) = writer.request(&Order::Check(text)).unwrap() else {
            panic!("expected Report::Done")
        };
        assert_eq!(text, MAX_TEXT.to_string());
        assert_eq!(writer.request(&Order::Restore).unwrap_err(), "no");
        responder.join().unwrap();
        assert!(writer.request(&Order::Look).unwrap_err().starts_with("the config writer does not respond"));
    }
}

//! Pushes to a witness, which must run the same VIP groups as the other nodes, but gets none of the proxies' secrets.
//!
//! A witness receives only the lines of the `cluster` section that a restricted push may change, and merges them into
//! its own file. It follows each version, but takes no part in the verdict on a trial.

use crate::Files;
use crate::disk::writer::{Failure, Order, Report};
use crate::messages::config::{CheckResult, ConfigRequest, ConfigResponse, Digest};
use crate::raft::Node;
use crate::register::Version;
use std::time::Duration;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

impl Files {
    /// Handles [`ConfigRequest::SharedLines`].
    pub(crate) async fn shared_lines(&self, number: u64) -> ConfigResponse {
        if self.0.is_witness || self.version() != number {
            return ConfigResponse::Piece(None);
        }
        ConfigResponse::Piece(self.request_text(Order::SharedLines).await.ok())
    }

    /// Returns the document of this witness's version with the shared `lines`.
    async fn merge_lines(&self, lines: Vec<u8>) -> Result<Digest, Failure> {
        match self.call_writer(Order::MergeLines(lines)).await? {
            Report::Document(digest) => Ok(digest),
            _ => Err(Failure::unexpected_response()),
        }
    }

    /// Handles [`ConfigRequest::CheckLines`].
    pub(crate) async fn check_lines(&self, lines: Vec<u8>) -> ConfigResponse {
        let checked = match self.merge_lines(lines).await {
            Ok(digest) => self.check_here(&digest, true).await,
            Err(failure) => Err(failure.into_rejection()),
        };
        ConfigResponse::Checked(match checked {
            Ok(warnings) => CheckResult { warnings, ..CheckResult::default() },
            Err(error) => CheckResult { refused: Some(error.to_string()), ..CheckResult::default() },
        })
    }
}

/// Returns this witness's document with the lines of `version`, or `None` if no reachable node runs that version.
pub(super) async fn obtain(node: &Node, files: &Files, version: &Version) -> Option<Result<Digest, Failure>> {
    for (peer, member) in node.status().proxy_peers() {
        let mut line = node.line(peer, member);
        let response =
            line.send_config_request(ConfigRequest::SharedLines(version.number), REQUEST_TIMEOUT).await;
        if let Ok(ConfigResponse::Piece(Some(lines))) = response {
            return Some(files.merge_lines(lines).await);
        }
    }
    None
}

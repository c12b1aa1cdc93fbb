//! The part of a request from `lb cluster push` or `store` that describes the files beyond their contents. No I/O.

use crate::document::Manifest;
use lb_proxy::change::deploy::Bundle;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The start of a payload that has a [`Scope`], which follows as JSON on the same line.
const MAGIC: &[u8] = b"lb-scope ";

/// The default describes a checkout that has only the sent files, and no record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scope {
    /// The files in the receiving node's own directory. The node reads those that are not sent when the change has its turn.
    pub installed: BTreeSet<String>,
    /// The files of the checkout that are not sent, because the node has the same content.
    pub omitted: BTreeSet<String>,
    /// The files that the configuration uses, and that the checkout lacks.
    pub lacking: BTreeSet<String>,
    /// The directories of the checkout whose files the configuration uses. Those that they no longer have are deleted.
    pub directories: BTreeSet<String>,
    /// Whether to delete the files of earlier pushes that the configuration does not use.
    pub prunes: bool,
    /// The version up to which the checkout has all pushes.
    pub record: Option<u64>,
    /// The digests that the checkout has recorded for the files that came from a node with stored changes.
    #[serde(default)]
    pub copied: Manifest,
    /// The time of the checkout's git commit, in seconds since the Unix epoch.
    #[serde(default)]
    pub commit_time: Option<u64>,
}

impl Scope {
    pub fn encode(&self, bundle: &Bundle) -> Vec<u8> {
        [MAGIC, &serde_json::to_vec(self).unwrap_or_default(), b"\n", &bundle.encode()].concat()
    }

    /// Parses the result of [`Self::encode`], or a plain configuration.
    pub(crate) fn decode(payload: &[u8]) -> Result<(Self, Bundle), String> {
        let Some(rest) = payload.strip_prefix(MAGIC) else {
            return Ok((Self::default(), Bundle::decode(payload)?));
        };
        let mut parts = rest.splitn(2, |byte| *byte == b'\n');
        let scope =
            serde_json::from_slice(parts.next().unwrap_or_default()).map_err(|error| error.to_string())?;
        Ok((scope, Bundle::decode(parts.next().unwrap_or_default())?))
    }

    /// Returns whether the configuration uses the file `name`, which need not be sent.
    pub(crate) fn names(&self, name: &str) -> bool {
        [&self.installed, &self.omitted, &self.lacking].iter().any(|names| names.contains(name))
    }
}

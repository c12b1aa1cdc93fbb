//! The version of lb in the handshake, by which a node refuses peers that are too old to replicate with it.
//!
//! lb 0.7 and older send no version. A client therefore sends such a peer a *probe*, a request that only 0.7 can
//! decode. A server cannot send requests, so it relies on the results of its own node's clients.

use crate::runtime::{now, since};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The encoding of `ConfigRequest::Observations(0)` for any recipient. The request is new in 0.7, and changes nothing.
pub(crate) const PROBE: [u8; 4] = [0, 16, 14, 0];
/// Time for which a peer stays refused without another handshake. A node connects to such a member every second.
const REFUSAL_TIME: Duration = Duration::from_secs(10);

/// A release of lb. Field order is part of the wire format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Version {
    pub(super) major: u16,
    pub(super) minor: u16,
}

impl Version {
    /// The oldest release that can be in a cluster with this one.
    pub(crate) const OLDEST_PEER: Self = Self { major: 0, minor: 7 };

    pub(super) fn current() -> Self {
        Self {
            major: env!("CARGO_PKG_VERSION_MAJOR").parse().unwrap_or_default(),
            minor: env!("CARGO_PKG_VERSION_MINOR").parse().unwrap_or_default(),
        }
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.major, self.minor)
    }
}

/// Shared list of the peers that are too old: their names, each with the time of the last handshake.
#[derive(Clone, Debug, Default)]
pub(crate) struct RefusedPeers(Arc<Mutex<BTreeMap<String, Instant>>>);

impl RefusedPeers {
    /// Records the result of a handshake with the peer `name`.
    pub(super) fn record(&self, name: &str, is_too_old: bool) {
        let mut peers = self.0.lock();
        peers.retain(|other, at| other != name && since(*at) < REFUSAL_TIME);
        if is_too_old {
            peers.insert(name.to_owned(), now());
        }
    }

    pub(crate) fn contains(&self, name: &str) -> bool {
        self.0.lock().get(name).is_some_and(|at| since(*at) < REFUSAL_TIME)
    }
}

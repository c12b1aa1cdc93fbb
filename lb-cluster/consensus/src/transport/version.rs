//! The version of lb in the handshake, by which a node refuses peers that are too old to replicate with it.
//!
//! lb 0.7 and older send no version, and are refused for that. The number is not compared, because 0.8 announces itself
//! as 0.7.

use crate::runtime::{now, since};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Time for which a peer stays refused without another handshake. A node connects to such a member every second.
const REFUSAL_TIME: Duration = Duration::from_secs(10);

/// A release of lb. Field order is part of the wire format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Version {
    pub(super) major: u16,
    pub(super) minor: u16,
}

impl Version {
    pub(super) fn current() -> Self {
        Self {
            major: env!("CARGO_PKG_VERSION_MAJOR").parse().unwrap_or_default(),
            minor: env!("CARGO_PKG_VERSION_MINOR").parse().unwrap_or_default(),
        }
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

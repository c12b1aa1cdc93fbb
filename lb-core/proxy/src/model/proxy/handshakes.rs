//! Counts the results of one listener's TLS handshakes, so that `lb status` can report a listener that fails them.

use crate::base::first_items::FirstItems;
use lb_tls::Failure;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

/// The handshakes since the status thread last read and reset these counters.
#[derive(Debug, Default)]
// Keeps the counters off the cache lines of the listener's fields, which requests read.
#[repr(align(64))]
pub struct Handshakes {
    pub completed: AtomicU32,
    /// Either side distrusts the other's certificate, or `maxsslconn` is reached.
    pub failed: AtomicU32,
    /// The client offers no acceptable protocol, cipher or name, or leaves without an alert. Scanners and TCP probes do
    /// that, but so do some clients that distrust the certificate.
    pub refused: AtomicU32,
    /// The part of `failed` and `refused` that lb has ended because of its TLS settings.
    pub rejected: AtomicU32,
    /// The description of a failure other than a probe's.
    pub error: FirstItems<String, 1>,
}

impl Handshakes {
    pub(crate) fn count(&self, failure: Option<&Failure>) {
        let counter = match failure {
            None => &self.completed,
            Some(Failure::Refused(_) | Failure::Closed | Failure::Broken | Failure::Timeout) => &self.refused,
            Some(_) => &self.failed,
        };
        counter.fetch_add(1, Relaxed);

        let Some(failure) = failure else { return };
        if failure.is_by_settings() {
            self.rejected.fetch_add(1, Relaxed);
        }
        if !failure.is_silent() {
            self.error.offer(|| format!("{failure}."));
        }
    }
}

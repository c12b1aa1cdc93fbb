//! Records which names of a certificate clients have requested by SNI. A push uses the record to distinguish the loss of
//! a name in use from the removal of an obsolete one.
//!
//! Each name of a certificate has one flag, so clients cannot make the record grow. It passes to the certificate's
//! successor under the same name in the store, but not to a new process.

use crate::names::domain_of;
use crate::pair::CertifiedKey;
use crate::store::Store;
use std::sync::atomic::Ordering;

impl CertifiedKey {
    /// Marks the name that equals `host` or, if there is none, the wildcard that covers it.
    pub(crate) fn record_request(&self, host: &str) {
        let position = self.position_of("", host).or_else(|| self.position_of("*", domain_of(host)));
        // Only the first request writes, so that the threads do not contend for the cache line.
        if let Some(flag) = position.and_then(|position| self.requested.get(position))
            && !flag.load(Ordering::Relaxed)
        {
            flag.store(true, Ordering::Relaxed);
        }
    }

    /// Finds the name that consists of `prefix` and `rest`, ignoring case.
    fn position_of(&self, prefix: &str, rest: &str) -> Option<usize> {
        let wanted = prefix.bytes().chain(rest.bytes()).map(|byte| byte.to_ascii_lowercase());
        self.names.binary_search_by(|name| name.bytes().cmp(wanted.clone())).ok()
    }

    pub(crate) fn requested_names(&self) -> impl Iterator<Item = &String> {
        let flagged = self.names.iter().zip(self.requested.iter());
        flagged.filter(|(_, flag)| flag.load(Ordering::Relaxed)).map(|(name, _)| name)
    }

    /// Marks the names that clients have requested from `previous`, which this certificate replaces.
    pub(crate) fn inherit_requests(&self, previous: &Self) {
        for name in previous.requested_names() {
            self.record_request(name);
        }
    }
}

impl Store {
    /// Returns the names that clients have requested from the certificate `name`, in lower case. A wildcard stands for
    /// the hosts that only it covers.
    pub fn requested_names(&self, name: &str) -> Vec<String> {
        self.certificate(name).map(|pair| pair.requested_names().cloned().collect()).unwrap_or_default()
    }

    /// On a reload, copies the record of requested names from the `previous` store.
    pub(crate) fn inherit_requests(&self, previous: &Self) {
        let certificates = previous.files().certificates.clone();
        for (name, stored) in &certificates {
            if let Some(old) = stored.pair()
                && let Some(new) = self.certificate(name)
            {
                new.inherit_requests(old);
            }
        }
    }
}

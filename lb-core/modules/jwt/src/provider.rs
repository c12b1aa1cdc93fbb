//! The state of one JWKS URL, which the traffic threads and the control thread share. It survives reloads.

use crate::key_set::KeySet;
use crate::rejection::Rejection;
use crate::token::Token;
use arc_swap::ArcSwapOption;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;
use tokio::sync::{Notify, watch};

/// Downloads are numbered from 1 and run one at a time.
pub(crate) struct Provider {
    pub(crate) keys: ArcSwapOption<KeySet>,
    pub(crate) counters: Counters,
    /// Whether `Retry-After` holds back the next download, for which requests then do not wait.
    pub(crate) is_paused: AtomicBool,
    /// Number of the last download that has started.
    started: AtomicU64,
    /// Number of the last download that was requested.
    requested: AtomicU64,
    on_request: Notify,
    /// The last download that has finished.
    finished: watch::Sender<Download>,
}

#[derive(Clone, Copy, Default)]
struct Download {
    number: u64,
    has_succeeded: bool,
}

#[derive(Default)]
pub(crate) struct Counters {
    pub(crate) accepted: AtomicU64,
    pub(crate) rejected: [AtomicU64; Rejection::NAMES.len()],
    pub(crate) successful_downloads: AtomicU64,
    pub(crate) failed_downloads: AtomicU64,
}

impl Default for Provider {
    fn default() -> Self {
        Self {
            keys: ArcSwapOption::empty(),
            counters: Counters::default(),
            is_paused: AtomicBool::new(false),
            started: AtomicU64::new(0),
            requested: AtomicU64::new(0),
            on_request: Notify::new(),
            finished: watch::channel(Download::default()).0,
        }
    }
}

impl Provider {
    /// Verifies the signature with the current keys.
    pub(crate) fn verify(&self, token: &Token, max_age: Duration) -> Result<(), Rejection> {
        let keys = self.keys.load();
        let usable = keys.as_deref().filter(|keys| keys.is_usable(max_age, crate::unix_time()));
        usable.ok_or(Rejection::Unavailable)?.verify(token)
    }

    /// Waits for keys that verify the signature. Only a download that starts after this call can reject the token,
    /// because an earlier one may predate its key. Cancel safe.
    pub(crate) async fn verify_with_new_keys(
        &self,
        token: &Token,
        max_age: Duration,
    ) -> Result<(), Rejection> {
        let mut finished = self.finished.subscribe();
        let next_download = self.started.load(SeqCst) + 1;
        loop {
            let Download { number, has_succeeded } = *finished.borrow_and_update();
            match self.verify(token, max_age) {
                // Keep waiting, unless the last download failed and `Retry-After` delays the next.
                Err(_) if number < next_download && (has_succeeded || !self.is_paused.load(SeqCst)) => {}
                Err(Rejection::UnknownKey) if !has_succeeded => return Err(Rejection::Unavailable),
                result => return result,
            }

            // A download in progress may still bring the key, which saves the next one.
            if number + 1 == next_download {
                self.request(next_download);
            }
            finished.changed().await.map_err(|_| Rejection::Unavailable)?;
        }
    }

    pub(crate) fn request_download(&self) {
        self.request(self.started.load(SeqCst) + 1);
    }

    fn request(&self, number: u64) {
        if self.requested.fetch_max(number, SeqCst) < number {
            self.on_request.notify_one();
        }
    }

    /// Waits until a download is requested that has not started. Cancel safe.
    pub(crate) async fn download_requested(&self) {
        while self.requested.load(SeqCst) <= self.started.load(SeqCst) {
            self.on_request.notified().await;
        }
    }

    pub(crate) fn start_download(&self) {
        self.started.fetch_add(1, SeqCst);
    }

    /// Installs the keys of a successful download, and wakes the waiting requests.
    pub(crate) fn finish_download(&self, keys: Option<KeySet>) {
        let has_succeeded = keys.is_some();
        if has_succeeded {
            self.keys.store(keys.map(std::sync::Arc::new));
            self.counters.successful_downloads.fetch_add(1, Relaxed);
        } else {
            self.counters.failed_downloads.fetch_add(1, Relaxed);
        }
        self.finished.send_replace(Download { number: self.started.load(SeqCst), has_succeeded });
    }
}

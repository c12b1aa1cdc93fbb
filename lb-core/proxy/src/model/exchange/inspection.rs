//! Lets content rules wait, within their inspect delay, for *unsettled* samples: those that more data may change.

use super::{Document, Exchange};
use lb_wire::http::hardening::Screen;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

/// The state of the content rules of an HTTP exchange. A TCP session keeps it in [`Peeked`](super::Peeked).
#[derive(Debug, Default)]
pub(crate) struct Inspection {
    /// Whether content rules are running and can wait.
    is_open: bool,
    /// Whether the rules' view of the body can still grow.
    awaits_body: bool,
    /// Whether a sample that the current ACL has fetched may still change.
    is_unsettled: AtomicBool,
    /// The request's payload size so far, including the announced rest of the current chunk (`req.body_size`).
    pub(crate) announced_request_size: u64,
    /// The response's payload size so far, including the announced rest of the current chunk (`res.body_size`).
    pub(crate) announced_response_size: u64,
    /// The request's payload, if it has been read beyond the ordinary view.
    pub(crate) document: Option<Box<Document>>,
    /// The response's payload, if `use-large-buffer` has read it beyond the ordinary view.
    pub(crate) large_response: Option<Box<Document>>,
    /// Whether the request's body has been waited for, and rules still cannot see all of it.
    pub(crate) is_body_cut: bool,
    /// The hardening checks of the request, if they have found something or may have to see trailers.
    pub(crate) request_screen: Option<Arc<Screen>>,
    /// Like `request_screen`, for the server's response.
    pub(crate) response_screen: Option<Arc<Screen>>,
}

impl Inspection {
    /// Lets the content rules that run next wait.
    pub(crate) fn open(&mut self, awaits_body: bool) {
        self.is_open = true;
        self.awaits_body = awaits_body;
        *self.is_unsettled.get_mut() = false;
    }

    /// Ends the period in which rules can wait.
    pub(crate) fn close(&mut self) {
        self.is_open = false;
        self.awaits_body = false;
        *self.is_unsettled.get_mut() = false;
    }
}

impl Exchange {
    /// Records that the sample being fetched may still change. Returns whether the rule can wait for that.
    pub(crate) fn unsettle(&self) -> bool {
        if let Some(peeked) = &self.peeked {
            peeked.unsettle();
            return !peeked.last;
        }
        self.inspection.is_unsettled.store(self.inspection.is_open, Relaxed);
        self.inspection.is_open
    }

    /// Like [`Self::unsettle`], for a sample that only changes while the body grows.
    pub(crate) fn unsettle_body(&self) {
        if self.inspection.awaits_body {
            self.unsettle();
        }
    }

    /// Returns and clears the flag that [`Self::unsettle`] sets.
    pub(crate) fn take_unsettled(&self) -> bool {
        if let Some(peeked) = &self.peeked {
            return peeked.take_unsettled();
        }
        // Avoid the atomic write in the common case.
        if !self.inspection.is_unsettled.load(Relaxed) {
            return false;
        }
        self.inspection.is_unsettled.swap(false, Relaxed)
    }
}

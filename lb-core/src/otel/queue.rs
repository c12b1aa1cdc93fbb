//! Queue that carries ended spans from traffic threads to the control thread.

use super::setup::Pace;
use super::span::Span;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError};
use tokio::sync::Notify;
use tokio::sync::mpsc::{Receiver, Sender, channel};

/// Counters of exported and dropped spans.
#[derive(Debug, Default)]
pub(super) struct Counts {
    pub(super) sent: AtomicU64,
    /// Spans lost to a full queue or rejected by the collector.
    pub(super) dropped: AtomicU64,
}

/// Sending half of the span queue, used by traffic threads. Never blocks.
#[derive(Debug)]
pub(super) struct Queue {
    spans: Sender<Span>,
    /// Remaining capacity at which the export task is woken.
    low: usize,
    bell: Arc<Notify>,
    pub(super) counts: Arc<Counts>,
    /// The receiver, until the control thread takes it.
    end: Mutex<Option<Receiver<Span>>>,
}

/// Receiving half of the span queue.
#[derive(Debug)]
pub(super) struct End {
    pub(super) spans: Receiver<Span>,
    /// Notified when enough spans are queued to export without further delay.
    pub(super) bell: Arc<Notify>,
    pub(super) counts: Arc<Counts>,
}

impl Queue {
    pub(super) fn new(pace: Pace) -> Self {
        let (spans, end) = channel(pace.queue);
        // Wake the exporter at a full batch or at half the capacity, whichever is smaller.
        let low = pace.queue - pace.batch.min(pace.queue.div_ceil(2));
        Self { spans, low, bell: Arc::default(), counts: Arc::default(), end: Mutex::new(Some(end)) }
    }

    /// Enqueues a span, or drops and counts it if the queue is full.
    pub(super) fn put(&self, span: Span) {
        if self.spans.try_send(span).is_err() {
            self.counts.dropped.fetch_add(1, Relaxed);
        }
        if self.spans.capacity() <= self.low {
            self.bell.notify_one();
        }
    }

    /// Returns the number of queued spans.
    pub(super) fn len(&self) -> usize {
        self.spans.max_capacity() - self.spans.capacity()
    }

    /// Takes the receiving half. Only the first call gets it.
    pub(super) fn end(&self) -> Option<End> {
        let spans = self.end.lock().unwrap_or_else(PoisonError::into_inner).take()?;
        Some(End { spans, bell: Arc::clone(&self.bell), counts: Arc::clone(&self.counts) })
    }
}

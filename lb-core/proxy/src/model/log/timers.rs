//! Timers of an exchange (HAProxy manual 8.4): whole milliseconds between its timing events.

use crate::model::exchange::Times;
use std::time::{Duration, Instant};

/// Timer values as logged, in milliseconds; -1 means that the event was not reached.
///
/// Each event's time is first rounded down to whole milliseconds since the request's first byte. The timers
/// are differences of these rounded times, so they add up exactly.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timers {
    pub(crate) idle: i64,
    pub(crate) request: i64,
    pub(crate) queue: i64,
    pub(crate) connect: i64,
    pub(crate) response: i64,
    pub(crate) data: i64,
    pub(crate) active: i64,
}

impl Timers {
    pub(crate) fn new(times: &Times, end: Instant) -> Self {
        // Consecutive events often have the same cached time, which saves the subtraction.
        let mut last = (times.first_byte, 0);
        let mut at = |moment: Option<Instant>| {
            let moment = moment?;
            if moment != last.0 {
                last = (moment, millis(moment.saturating_duration_since(times.first_byte)));
            }
            Some(last.1)
        };
        let between = |from: Option<i64>, to: Option<i64>| match to {
            Some(to) => to - from.unwrap_or(0),
            None => -1,
        };
        let request = at(times.request);
        let queue = at(times.dequeued);
        let connect = at(times.connected);
        let response = at(times.response);
        let end = at(Some(end)).unwrap_or(0);
        Self {
            idle: millis(times.idle),
            request: between(None, request),
            queue: between(request, queue),
            connect: between(queue, connect),
            response: between(connect, response),
            data: between(response, response.map(|_| end)),
            active: end,
        }
    }

    /// Returns the transfer time of a TCP session, which starts when the server is connected.
    pub(crate) fn tcp_data(&self) -> i64 {
        if self.connect < 0 {
            return -1;
        }
        self.active - self.request.max(0) - self.queue.max(0) - self.connect
    }
}

/// Converts a duration to whole milliseconds without 128-bit arithmetic.
#[inline]
fn millis(duration: Duration) -> i64 {
    i64::try_from(duration.as_secs()).unwrap_or(i64::MAX / 2000) * 1000 + i64::from(duration.subsec_millis())
}

//! Limits on how much rules may grow a message head (HAProxy manual 3.2, `tune.maxrewrite`), and
//! handling of rewrites that exceed them.

use super::{Kind, Reply, Verdict, error_reply};
use crate::model::exchange::Exchange;
use crate::model::proxy::ProxyCounters;

/// Size budget for rewriting a message head.
#[derive(Clone, Copy, Debug)]
pub struct Room {
    max_size: usize,
    /// Number of bytes that rules may still add to the message head. This may be an underestimate, so it is
    /// recomputed from the head's actual size before a rewrite is refused.
    spare: usize,
}

impl Default for Room {
    fn default() -> Self {
        Self { max_size: usize::MAX, spare: usize::MAX }
    }
}

impl Room {
    /// Computes how many bytes rules may add to an HTTP message head.
    ///
    /// A buffer of `size` bytes holds the head (`head` bytes) and the buffered body (`body` bytes). Rules
    /// may use the remaining space. The body never reduces that space below `reserve` (`tune.maxrewrite`).
    pub(crate) fn new(size: usize, reserve: usize, head: usize, body: usize) -> Self {
        let max_body = size.saturating_sub(reserve.saturating_add(head));
        let max_size = size - body.min(max_body);
        Self { max_size, spare: max_size.saturating_sub(head) }
    }
}

impl Exchange {
    /// Reserves `length` bytes for a header rewrite. `kind` selects the request or the response head. Returns
    /// false if the head would exceed its maximum size.
    #[doc(hidden)]
    pub fn reserve_rewrite_space(&mut self, kind: Kind, length: usize) -> bool {
        let is_response = kind.is_response();
        let room = if is_response { &mut self.response_room } else { &mut self.request_room };
        if length > room.spare {
            let size = if is_response { self.response.counted_size() } else { self.request.counted_size() };
            room.spare = room.max_size.saturating_sub(usize::try_from(size).unwrap_or(usize::MAX));
        }
        if length > room.spare {
            return false;
        }
        room.spare -= length;
        true
    }

    /// Accounts for a finished rewrite that has added at most `growth` bytes to the head that `kind` selects. Returns
    /// false if the head exceeds its maximum size.
    #[doc(hidden)]
    pub fn account_for_rewrite(&mut self, kind: Kind, growth: usize) -> bool {
        let is_response = kind.is_response();
        let room = if is_response { &mut self.response_room } else { &mut self.request_room };
        if growth <= room.spare {
            room.spare -= growth;
            return true;
        }
        // The head's size already includes the growth.
        let size = if is_response { self.response.counted_size() } else { self.request.counted_size() };
        let spare = room.max_size.checked_sub(usize::try_from(size).unwrap_or(usize::MAX));
        room.spare = spare.unwrap_or(0);
        spare.is_some()
    }

    /// Lets the request head grow to `bufsize` bytes, however much of the body is buffered. Returns whether it is
    /// within that size now.
    #[doc(hidden)]
    pub fn widen_request_room(&mut self, bufsize: usize) -> bool {
        let head = usize::try_from(self.request.counted_size()).unwrap_or(usize::MAX);
        self.request_room = Room::new(bufsize, 0, head, 0);
        head <= bufsize
    }

    /// Handles a header rewrite that did not fit in the buffer. Increments the `wrew` counters and responds
    /// with 500. With `strict-mode off`, processing continues instead.
    #[cold]
    #[doc(hidden)]
    pub fn rewrite_failed(&mut self, kind: Kind) -> Verdict {
        let count = |counters: &ProxyCounters| {
            counters.wrew.inc();
            if !self.lenient {
                counters.eint.inc();
            }
        };
        self.count(count);
        self.session.listener.count(count);
        if let Some(server) = &self.server
            && kind.is_response()
        {
            count(server.counters.mine());
        }

        if self.lenient {
            return Verdict::Continue;
        }
        Verdict::Reply(Reply { denied: false, ..Reply::denied(error_reply(self, 500), kind) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn body_does_not_use_the_rewrite_reserve() {
        let spare = |head, body| Room::new(2048, 128, head, body).spare;
        assert_eq!((spare(100, 0), spare(100, 500), spare(100, 2000)), (1948, 1448, 128));
    }
}

//! Limits on how much rules may grow a message head (HAProxy manual 3.2, `tune.maxrewrite`), and
//! handling of rewrites that exceed them.

use super::{Kind, Reply, Verdict, error_reply};
use crate::exchange::Exchange;

/// Size budget for rewriting a message head.
#[derive(Clone, Copy, Debug)]
pub struct Room {
    max_size: usize,
    /// Lower bound on the number of bytes that rewrite rules may still add to the HTTP message head. It is
    /// recomputed from the head's actual size when a rewrite needs more than this.
    spare: usize,
}

impl Default for Room {
    fn default() -> Self {
        Self { max_size: usize::MAX, spare: usize::MAX }
    }
}

impl Room {
    /// Computes how much rewrite rules may grow a message head of `head` bytes. The head shares a buffer of
    /// `size` bytes with `waiting` bytes of body. Buffered body data reduces the free space, but never to
    /// less than `reserve` bytes (`tune.maxrewrite`).
    pub(crate) fn new(size: usize, reserve: usize, head: usize, waiting: usize) -> Self {
        let max_size = size - waiting.min(size.saturating_sub(reserve.saturating_add(head)));
        Self { max_size, spare: max_size.saturating_sub(head) }
    }
}

impl Exchange {
    /// Reserves `more` bytes for a header rewrite in the request or response head, depending on `kind`.
    /// Returns false if the head would exceed its maximum size.
    #[doc(hidden)]
    pub fn reserve_rewrite_space(&mut self, kind: Kind, more: usize) -> bool {
        let of_response = kind.is_response();
        let room = if of_response { &mut self.response_room } else { &mut self.request_room };
        if more > room.spare {
            let size = if of_response { self.response.counted_size() } else { self.request.counted_size() };
            room.spare = room.max_size.saturating_sub(usize::try_from(size).unwrap_or(usize::MAX));
        }
        let fits = more <= room.spare;
        room.spare -= if fits { more } else { 0 };
        fits
    }

    /// Counts a rewrite that did not fit and responds with 500, unless `strict-mode off` is in
    /// effect.
    #[cold]
    pub(crate) fn rewrite_failed(&mut self, kind: Kind) -> Verdict {
        self.frontend.stats.counters.mine().wrew.inc();
        self.session.listener.count(|counters| counters.wrew.inc());
        if let Some(backend) = &self.backend {
            backend.stats.counters.mine().wrew.inc();
        }
        if let Some(server) = self.server.as_ref().filter(|_| kind.is_response()) {
            server.counters.mine().wrew.inc();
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
        let spare = |head, waiting| Room::new(2048, 128, head, waiting).spare;
        assert_eq!((spare(100, 0), spare(100, 500), spare(100, 2000)), (1948, 1448, 128));
    }
}

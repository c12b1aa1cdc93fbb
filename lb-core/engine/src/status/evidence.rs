//! The number of requests in the last minute, and how many of them were served.

use std::collections::VecDeque;

const PERIOD_SECONDS: f64 = 60.0;

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Counts {
    pub(super) served: f64,
    pub(super) total: f64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Evidence {
    pub(super) requests: Counts,
    /// The exchanges in TCP sessions, and the datagrams. lb sees only that a server answers, and not whether it refuses.
    pub(super) sessions: Counts,
}

/// The latest samples of all frontends together, each with its length in seconds.
#[derive(Default)]
pub(super) struct RecentTraffic(VecDeque<(f64, Evidence)>);

impl RecentTraffic {
    pub(super) fn add(&mut self, seconds: f64, sample: Evidence) {
        self.0.push_back((seconds, sample));
        while self.0.iter().skip(1).map(|(seconds, _)| seconds).sum::<f64>() >= PERIOD_SECONDS {
            self.0.pop_front();
        }
    }

    pub(super) fn sum(&self) -> Evidence {
        let sum = |select: fn(&Evidence) -> Counts| Counts {
            served: self.0.iter().map(|(_, sample)| select(sample).served).sum(),
            total: self.0.iter().map(|(_, sample)| select(sample).total).sum(),
        };
        Evidence { requests: sum(|sample| sample.requests), sessions: sum(|sample| sample.sessions) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_last_minute_counts() {
        let mut traffic = RecentTraffic::default();
        for _ in 0..100 {
            traffic
                .add(2.0, Evidence { requests: Counts { served: 1.0, total: 2.0 }, ..Evidence::default() });
        }
        assert_eq!(traffic.sum().requests, Counts { served: 30.0, total: 60.0 });
    }
}

//! State machine that schedules the queries, retries and timeouts for one name, without sockets or
//! clocks.
//!
//! A resolution queries all name servers at once, up to `resolve_retries` times, `timeout retry`
//! apart. The first valid response ends it. If no server has an address of the preferred family,
//! the other family is queried immediately; if that fails too, the next try starts with the
//! preferred family again. The next resolution starts `timeout resolve` after the previous one
//! ends.

use super::message::Reply;
use haproxy_cfg_parser::model::Resolvers;
use lb_proxy::model::resolve::{Families, Lookup, Question, Record};
use std::time::{Duration, Instant};

/// The kind of records to resolve for a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) enum QueryKind {
    /// Addresses, preferring IPv4.
    Ipv4First,
    /// Addresses, preferring IPv6.
    Ipv6First,
    /// SRV records.
    Service,
}

impl From<Lookup> for QueryKind {
    fn from(lookup: Lookup) -> Self {
        match lookup {
            Lookup::Ipv4First => Self::Ipv4First,
            Lookup::Ipv6First => Self::Ipv6First,
        }
    }
}

impl QueryKind {
    /// Returns the record type to query first and the one to fall back to, such as A and then AAAA.
    fn questions(self, families: Families) -> (Question, Option<Question>) {
        match self {
            Self::Ipv4First | Self::Ipv6First if families == Families::Ipv4 => (Question::A, None),
            Self::Ipv4First | Self::Ipv6First if families == Families::Ipv6 => (Question::Aaaa, None),
            Self::Ipv4First => (Question::A, Some(Question::Aaaa)),
            Self::Ipv6First => (Question::Aaaa, Some(Question::A)),
            Self::Service => (Question::Srv, None),
        }
    }
}

/// Reason why a resolution failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Failure {
    Nx,
    Refused,
    Timeout,
    Other,
}

/// Action that the caller must perform next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Wait for [`Resolution::due`] or a response.
    Wait,
    /// Send this query to all name servers, then pass their number to [`Resolution::query_sent`].
    Query(Question),
    /// The resolution succeeded with these records.
    Found(Vec<Record>),
    /// The resolution failed.
    Failed(Failure),
}

/// Retry count and intervals of a `resolvers` section.
#[derive(Clone, Copy, Debug)]
pub(super) struct Timing {
    tries: u32,
    interval: Duration,
    pub(super) retry: Duration,
}

impl Timing {
    /// Reads the section's timing. Intervals are at least 1 ms, to prevent a busy loop.
    pub(super) fn new(config: &Resolvers) -> Self {
        let at_least_1ms = |time: Duration| time.max(Duration::from_millis(1));
        Self {
            tries: config.retries,
            interval: at_least_1ms(config.interval),
            retry: at_least_1ms(config.retry),
        }
    }
}

#[derive(Clone, Copy, Debug)]
enum State {
    /// Idle until the next resolution starts.
    Idle {
        until: Instant,
    },
    PendingQuery(PendingQuery),
}

#[derive(Clone, Copy, Debug)]
struct PendingQuery {
    question: Question,
    /// Tries left, including the current one.
    tries_left: u32,
    since: Instant,
    /// Number of name servers that have not responded yet.
    outstanding: usize,
    /// The most recent negative response to this query.
    last_failure: Option<Failure>,
}

/// Resolution state machine for one name.
#[derive(Clone, Debug)]
pub(super) struct Resolution {
    families: Families,
    kind: QueryKind,
    timing: Timing,
    state: State,
}

impl Resolution {
    /// Creates a state machine whose first resolution is due immediately.
    pub(super) fn new(kind: QueryKind, timing: Timing, now: Instant) -> Self {
        Self { families: Families::Both, kind, timing, state: State::Idle { until: now } }
    }

    /// Restricts queries to the given address families (IPv4, IPv6 or both).
    pub(super) fn accepting(self, families: Families) -> Self {
        Self { families, ..self }
    }

    /// Returns when [`Self::tick`] must be called next.
    pub(super) fn due(&self) -> Instant {
        match &self.state {
            State::Idle { until } => *until,
            State::PendingQuery(query) => query.since + self.timing.retry,
        }
    }

    /// Returns whether no resolution is in progress.
    pub(super) fn is_idle(&self) -> bool {
        matches!(self.state, State::Idle { .. })
    }

    /// Returns the outstanding query, if any.
    pub(super) fn pending_query(&self) -> Option<Question> {
        match &self.state {
            State::PendingQuery(query) if query.outstanding > 0 => Some(query.question),
            _ => None,
        }
    }

    /// Makes a resolution due now, unless one is in progress.
    pub(super) fn resolve_now(&mut self, now: Instant) {
        if let State::Idle { until } = &mut self.state {
            *until = (*until).min(now);
        }
    }

    /// Starts, retries or fails the resolution if its timer has expired.
    pub(super) fn tick(&mut self, now: Instant) -> Step {
        if now < self.due() {
            return Step::Wait;
        }
        match self.state {
            State::Idle { .. } => {
                self.start_query(self.kind.questions(self.families).0, self.timing.tries.max(1), now)
            }
            State::PendingQuery(query) if query.tries_left > 1 => {
                // If a name server timed out, repeat the same query. Switching between A and AAAA would not
                // help with a server that does not respond.
                let first = self.kind.questions(self.families).0;
                let question = if query.outstanding == 0 { first } else { query.question };
                self.start_query(question, query.tries_left - 1, now)
            }
            State::PendingQuery(query) => self.fail(query.last_failure.unwrap_or(Failure::Timeout), now),
        }
    }

    fn start_query(&mut self, question: Question, tries_left: u32, now: Instant) -> Step {
        // Assume one name server until `query_sent` reports the actual number.
        self.state = State::PendingQuery(PendingQuery {
            question,
            tries_left,
            since: now,
            outstanding: 1,
            last_failure: None,
        });
        Step::Query(question)
    }

    /// Records how many name servers the query was sent to. If it could not be sent to any, the query is
    /// retried after `timeout retry`.
    pub(super) fn query_sent(&mut self, servers: usize) {
        if let State::PendingQuery(query) = &mut self.state {
            query.outstanding = servers;
        }
    }

    /// Handles a name server's response to the outstanding query.
    pub(super) fn on_response(&mut self, reply: Reply, now: Instant) -> Step {
        let failure = match reply {
            Reply::Records { records, .. } => {
                self.finish(now);
                return Step::Found(records);
            }
            Reply::Nx => Failure::Nx,
            Reply::Refused => Failure::Refused,
            Reply::Empty | Reply::DanglingCname | Reply::Other | Reply::Truncated | Reply::Invalid => {
                Failure::Other
            }
        };

        let State::PendingQuery(query) = &mut self.state else { return Step::Wait };
        query.last_failure = Some(failure);
        query.outstanding = query.outstanding.saturating_sub(1);
        if query.outstanding > 0 {
            return Step::Wait;
        }

        let PendingQuery { question, tries_left, .. } = *query;
        match self.kind.questions(self.families) {
            (first, Some(second)) if question == first => self.start_query(second, tries_left, now),
            // Wait for the retry timer, so that a failing server is not queried in a tight loop.
            _ if tries_left > 1 => Step::Wait,
            _ => self.fail(failure, now),
        }
    }

    fn fail(&mut self, failure: Failure, now: Instant) -> Step {
        self.finish(now);
        Step::Failed(failure)
    }

    fn finish(&mut self, now: Instant) {
        self.state = State::Idle { until: now + self.timing.interval };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const TIMING: Timing =
        Timing { tries: 2, interval: Duration::from_secs(1), retry: Duration::from_millis(300) };

    fn found() -> Reply {
        Reply::Records {
            records: vec![Record::Address([127, 0, 0, 1].into())],
            aliased: false,
            priorities: Default::default(),
        }
    }

    #[test]
    fn resolution_times_out_after_all_tries() {
        let start = Instant::now();
        let mut machine = Resolution::new(QueryKind::Ipv6First, TIMING, start);
        assert_eq!(machine.tick(start), Step::Query(Question::Aaaa));
        machine.query_sent(2);
        assert_eq!(machine.tick(start + Duration::from_millis(299)), Step::Wait);
        let second = start + TIMING.retry;
        assert_eq!(machine.tick(second), Step::Query(Question::Aaaa));
        machine.query_sent(2);
        let end = second + TIMING.retry;
        assert_eq!(machine.tick(end), Step::Failed(Failure::Timeout));
        assert_eq!(machine.due(), end + TIMING.interval);
    }

    #[test]
    fn other_family_is_queried_after_all_negative_responses() {
        let now = Instant::now();
        let mut machine = Resolution::new(QueryKind::Ipv6First, TIMING, now);
        machine.tick(now);
        machine.query_sent(2);
        assert_eq!(machine.on_response(Reply::Empty, now), Step::Wait);
        assert_eq!(machine.on_response(Reply::Nx, now), Step::Query(Question::A));
        machine.query_sent(2);
        assert_eq!(machine.on_response(Reply::Nx, now), Step::Wait);
        assert!(matches!(machine.on_response(found(), now), Step::Found(_)));
        assert_eq!(machine.due(), now + TIMING.interval);
    }

    #[test]
    fn refused_query_is_retried_after_timeout_retry() {
        let now = Instant::now();
        let mut machine = Resolution::new(QueryKind::Ipv4First, TIMING, now);
        machine.tick(now);
        machine.query_sent(1);
        assert_eq!(machine.on_response(Reply::Refused, now), Step::Query(Question::Aaaa));
        machine.query_sent(1);
        assert_eq!(machine.on_response(Reply::Refused, now), Step::Wait);
        let later = now + TIMING.retry;
        assert_eq!(machine.tick(later), Step::Query(Question::A));
        machine.query_sent(1);
        assert_eq!(machine.on_response(Reply::Refused, later), Step::Query(Question::Aaaa));
        machine.query_sent(1);
        assert_eq!(machine.on_response(Reply::Nx, later), Step::Failed(Failure::Nx));
    }

    #[test]
    fn resolution_without_name_servers_times_out() {
        let now = Instant::now();
        let mut machine = Resolution::new(QueryKind::Service, TIMING, now);
        assert_eq!(machine.tick(now), Step::Query(Question::Srv));
        machine.query_sent(0);
        assert_eq!(machine.tick(now + TIMING.retry), Step::Query(Question::Srv));
        machine.query_sent(0);
        assert_eq!(machine.tick(now + 2 * TIMING.retry), Step::Failed(Failure::Timeout));
    }

    #[derive(Clone, Debug)]
    enum Input {
        Pass(u64),
        Answer(u8),
    }

    fn inputs() -> impl Strategy<Value = Vec<Input>> {
        let input = prop_oneof![(0..500u64).prop_map(Input::Pass), (0..6u8).prop_map(Input::Answer)];
        proptest::collection::vec(input, 0..200)
    }

    proptest! {
        /// For any input sequence, a resolution sends at least one query and at most `tries` per
        /// family, and ends within the time allowed for all tries.
        #[test]
        fn every_resolution_ends(inputs in inputs(), servers in 1..4usize) {
            let mut now = Instant::now();
            let mut machine = Resolution::new(QueryKind::Ipv6First, TIMING, now);
            let mut queries = 0;
            let mut began = now;
            for input in inputs {
                let step = match input {
                    Input::Pass(millis) => {
                        now = (now + Duration::from_millis(millis)).min(machine.due());
                        machine.tick(now)
                    }
                    Input::Answer(kind) if machine.pending_query().is_some() => {
                        let reply = match kind {
                            0 => found(),
                            1 => Reply::Nx,
                            2 => Reply::Refused,
                            3 => Reply::Empty,
                            4 => Reply::Truncated,
                            _ => Reply::Invalid,
                        };
                        machine.on_response(reply, now)
                    }
                    Input::Answer(_) => continue,
                };
                match step {
                    Step::Wait => {}
                    Step::Query(_) => {
                        if queries == 0 {
                            began = now;
                        }
                        queries += 1;
                        machine.query_sent(servers);
                        prop_assert!(queries <= 2 * TIMING.tries);
                    }
                    Step::Found(_) | Step::Failed(_) => {
                        prop_assert!(queries > 0);
                        // Each try can take two retry intervals: one for the A query and one for the AAAA
                        // query.
                        prop_assert!(now - began <= 2 * TIMING.tries * TIMING.retry);
                        queries = 0;
                        prop_assert_eq!(machine.due(), now + TIMING.interval);
                    }
                }
            }
        }
    }
}

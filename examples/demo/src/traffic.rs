//! Clients that send a steady trickle of requests to the site, and record the outcomes.

use crate::http;
use crate::writer::{Damage, Writer};
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::thread;
use std::time::{Duration, Instant, SystemTime};

/// Name and path of each client that reads. A page needs only a web server, whereas the API needs every tier.
const READERS: [(&str, &str); 2] = [("Pages", "/"), ("API", "/api/notes?limit=5")];
const WRITER: &str = "Notes";
/// Time after the control page's last poll for which notes are written. They are visible in the notebook meanwhile.
const WRITING_TIME: Duration = Duration::from_secs(5);
/// Number of seconds for which the outcomes are kept.
const HISTORY_SECONDS: usize = 60;
/// Response timeout. It exceeds the site's `timeout server`, because requests wait while a tier is down.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(50);
/// Age at which a request is shown as waiting.
const WAITING_THRESHOLD: Duration = Duration::from_millis(500);

/// Handle to the clients, which stop when it is dropped.
#[derive(Debug)]
pub struct Traffic(Vec<(&'static str, Arc<Mutex<Record>>)>);

impl Traffic {
    /// Starts the clients, unless `rate` is 0. Each sends up to `rate` requests per second, one at a time.
    ///
    /// # Errors
    /// Fails if a thread cannot be spawned.
    pub fn start(site: SocketAddr, rate: u16) -> io::Result<Self> {
        let mut records = Vec::new();
        let Some(interval) = Duration::from_secs(1).checked_div(rate.into()) else {
            return Ok(Self(records));
        };
        let mut add_record = |name, damage| {
            let record = Arc::new(Mutex::new(Record { damage, ..Record::new(Instant::now()) }));
            let weak = Arc::downgrade(&record);
            records.push((name, record));
            weak
        };
        for (name, path) in READERS {
            repeat(add_record(name, None), interval, move |record| {
                record.lock().pending_since = Some(Instant::now());
                let outcome = http::get(site, path, RESPONSE_TIMEOUT);
                record.lock().add(Instant::now(), outcome);
            })?;
        }

        let seconds = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        let mut writer = Writer::new(seconds * 1000);
        repeat(add_record(WRITER, Some(Damage::default())), interval, move |record| {
            write(&mut writer, site, record)
        })?;
        Ok(Self(records))
    }

    /// Discards everything that the clients have recorded.
    pub fn reset(&self) {
        for (_, record) in &self.0 {
            let mut record = record.lock();
            *record = Record {
                pending_since: record.pending_since,
                damage: record.damage.and(Some(Damage::default())),
                ..Record::new(Instant::now())
            };
        }
    }

    /// Returns each client's figures, for the control page.
    pub fn report(&self) -> Vec<Value> {
        self.0.iter().map(|(name, record)| record.lock().report(name, Instant::now())).collect()
    }
}

/// Calls `visit` in a new thread, at most once per `interval`, until `record` is dropped.
fn repeat(
    record: Weak<Mutex<Record>>,
    interval: Duration,
    mut visit: impl FnMut(&Mutex<Record>) + Send + 'static,
) -> io::Result<()> {
    thread::Builder::new().name("client".into()).spawn(move || {
        while let Some(record) = record.upgrade() {
            let begin = Instant::now();
            visit(&record);
            thread::sleep(interval.saturating_sub(begin.elapsed()));
        }
    })?;
    Ok(())
}

/// Sends the next request of `writer`, if it has one.
fn write(writer: &mut Writer, site: SocketAddr, record: &Mutex<Record>) {
    let is_watched = record.lock().last_report.is_some_and(|time| time.elapsed() < WRITING_TIME);
    let Some(request) = writer.next_request(is_watched) else {
        // A pause is no gap in the service.
        record.lock().last_success = Instant::now();
        return;
    };

    record.lock().pending_since = Some(Instant::now());
    let response = http::send(site, &request.line, &request.body, request.expected, RESPONSE_TIMEOUT);
    let outcome = response.and_then(|body| writer.handle_response(&body));
    let mut record = record.lock();
    if let (Ok(found), Some(damage)) = (&outcome, &mut record.damage) {
        damage.lost += found.lost;
        damage.doubled += found.doubled;
    }
    record.add(Instant::now(), outcome.map(drop));
}

/// The outcomes of one client's requests.
#[derive(Debug)]
struct Record {
    requests: u64,
    failures: u64,
    /// Cause of the latest request's failure, or `None` if it succeeded.
    error: Option<String>,
    /// Start of the request that is in progress.
    pending_since: Option<Instant>,
    last_success: Instant,
    /// Longest time between two successful responses.
    longest_gap: Duration,
    /// Successes and failures in each completed second, oldest first.
    history: VecDeque<(u32, u32)>,
    /// Successes and failures since `second_start`.
    current: (u32, u32),
    second_start: Instant,
    /// `None` for a client that only reads.
    damage: Option<Damage>,
    last_report: Option<Instant>,
}

impl Record {
    fn new(now: Instant) -> Self {
        Self {
            requests: 0,
            failures: 0,
            error: None,
            pending_since: None,
            last_success: now,
            longest_gap: Duration::ZERO,
            history: vec![(0, 0); HISTORY_SECONDS].into(),
            current: (0, 0),
            second_start: now,
            damage: None,
            last_report: None,
        }
    }

    fn add(&mut self, now: Instant, outcome: Result<(), String>) {
        self.advance(now);
        self.pending_since = None;
        self.requests += 1;
        self.error = outcome.err();
        let (successes, failures) = &mut self.current;
        if self.error.is_some() {
            self.failures += 1;
            *failures += 1;
        } else {
            self.last_success = now;
            *successes += 1;
        }
    }

    /// Accounts for the time up to `now`, so that a gap counts while it lasts.
    fn advance(&mut self, now: Instant) {
        self.longest_gap = self.longest_gap.max(now.duration_since(self.last_success));
        let seconds = now.duration_since(self.second_start).as_secs();
        self.second_start += Duration::from_secs(seconds);
        for _ in (0..seconds).take(HISTORY_SECONDS + 1) {
            self.history.pop_front();
            self.history.push_back(std::mem::take(&mut self.current));
        }
    }

    fn report(&mut self, name: &str, now: Instant) -> Value {
        self.advance(now);
        self.last_report = Some(now);
        let is_waiting =
            self.pending_since.is_some_and(|start| now.duration_since(start) >= WAITING_THRESHOLD);
        json!({
            "name": name,
            "requests": self.requests,
            "failures": self.failures,
            "error": self.error,
            "is_waiting": is_waiting,
            "longest_gap": self.longest_gap.as_secs_f64(),
            "history": self.history,
            "damage": self.damage.map(|Damage { lost, doubled }| json!({"lost": lost, "doubled": doubled})),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gap_spans_failures_and_history_is_bounded() {
        let start = Instant::now();
        let at = |milliseconds| start + Duration::from_millis(milliseconds);
        let mut record = Record::new(start);
        record.add(at(500), Ok(()));
        record.add(at(1200), Err("status 503".into()));
        assert_eq!(record.report("", at(2000))["longest_gap"], 1.5);
        record.add(at(3000), Ok(()));
        assert_eq!(record.report("", at(4000))["longest_gap"], 2.5);
        assert_eq!((record.requests, record.failures, record.error.as_deref()), (3, 1, None));
        assert!(record.history.make_contiguous().ends_with(&[(1, 0), (0, 1), (0, 0), (1, 0)]));

        record.add(at(4100), Ok(()));
        record.advance(at(3_600_000));
        assert_eq!(record.history, [(0, 0); HISTORY_SECONDS]);
    }

    #[test]
    fn slow_request_is_waiting_until_its_response() {
        let start = Instant::now();
        let later = start + WAITING_THRESHOLD;
        let mut record = Record::new(start);
        record.pending_since = Some(start);
        assert_eq!(record.report("", start)["is_waiting"], false);
        assert_eq!(record.report("", later)["is_waiting"], true);
        record.add(later, Ok(()));
        assert_eq!(record.report("", later)["is_waiting"], false);
    }
}

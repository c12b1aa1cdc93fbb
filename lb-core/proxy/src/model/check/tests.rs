//! Tests of passive checks, and of check results that a cluster shares.
#![allow(clippy::unwrap_used)]

use super::Wake;
use crate::base::check::{Event, Report, Status};
use crate::model::server::testing::servers;
use crate::model::server::{Operational, Server, events};
use haproxy_cfg_parser::model::{Observe, OnError};
use lb_wire::clock;
use std::sync::{Arc, Mutex};
use std::thread::sleep;
use std::time::Duration;

/// Creates a server that a single traffic error marks down.
fn observed_server() -> Arc<Server> {
    let edit = |line: &mut haproxy_cfg_parser::model::ServerLine| {
        line.check.enabled = true;
        line.check.observe = Some(Observe::Layer7);
        line.check.error_limit = Some(1);
        line.check.on_error = Some(OnError::MarkDown);
    };
    servers(&[1], edit).remove(0)
}

/// Waits for the next millisecond.
fn tick() {
    let before = clock::millis();
    while clock::millis() == before {
        sleep(Duration::from_micros(100));
    }
}

#[test]
fn shared_observe_results_are_deferred_to_the_policy() {
    let server = observed_server();
    let probe = server.check.as_deref().unwrap();
    probe.set_shared(true);
    server.observe(Event::BadHeaders);
    assert_eq!(server.state(), Operational::Running);
    assert_eq!(probe.take_observed().map(|report| report.status), Some(Status::Observed));
    assert_eq!(probe.take_observed(), None);
    probe.set_shared(false);
    server.observe(Event::BadHeaders);
    assert_eq!(server.state(), Operational::Stopped);
}

#[test]
fn latest_traffic_event_wins() {
    let server = observed_server();
    let probe = server.check.as_deref().unwrap();
    server.observe(Event::GoodResponse);
    assert_eq!(
        (server.since_last_response(), server.since_last_failure()),
        (None, None),
        "tracked only with shared health"
    );
    probe.set_shared(true);
    server.observe(Event::GoodResponse);
    assert!(server.since_last_response().is_some());
    assert!(server.since_last_failure().is_none());
    assert!(!probe.take_wake_request(Wake::Look));

    tick();
    server.observe(Event::NotConnected);
    assert!(server.since_last_response().is_none() && server.since_last_failure().is_some());
    assert!(probe.take_wake_request(Wake::Look));
    assert!(!probe.take_wake_request(Wake::Look));

    tick();
    server.observe(Event::GoodResponse);
    assert!(server.since_last_response().is_some() && server.since_last_failure().is_none());
}

#[test]
fn agreed_state_is_adopted_with_its_report() {
    let server = observed_server();
    let probe = server.check.as_deref().unwrap();
    assert!(server.adopt(probe, Operational::Stopped, &Report::new(Status::L4Connect, "refused")));
    assert_eq!((server.state(), probe.last().health.value()), (Operational::Stopped, 0));
    assert_eq!(probe.last().report.status, Status::L4Connect);
    assert!(!server.adopt(probe, Operational::Stopped, &Report::default()), "the state is unchanged");
    assert!(server.adopt(probe, Operational::Running, &Report::new(Status::L4Ok, "")));
    assert!(server.state() == Operational::Running && probe.last().health.is_full());
}

#[test]
fn check_is_reported_after_the_state_has_changed() {
    struct Recorder(Arc<Server>, Mutex<Vec<(bool, Operational)>>);
    impl events::Observer for Recorder {
        fn on_event(&self, server: &Server, event: events::Event<'_>) {
            if std::ptr::eq(server, &*self.0) {
                let is_check = matches!(event, events::Event::Check { .. });
                self.1.lock().unwrap().push((is_check, server.state()));
            }
        }
    }
    let recorder = Arc::new(Recorder(observed_server(), Mutex::default()));
    events::observe(Arc::<Recorder>::downgrade(&recorder));
    recorder.0.observe(Event::BadHeaders);
    assert_eq!(*recorder.1.lock().unwrap(), [(true, Operational::Stopped), (false, Operational::Stopped)]);
}

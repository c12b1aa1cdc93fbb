//! Plays clients against [`Ports`], with a change after half a minute.

use crate::judge::{Extent, PortLockout, Ports};
use lb_proxy::model::proxy::visits::{ClientId, Outcome, PortId, Refusal, Request, RouteHash, Visit};
use std::sync::Arc;

#[derive(Clone, Copy)]
enum Event {
    /// A client, a route, and whether the request was served or denied.
    Asked(u32, u32, bool),
    /// A client's request for a page that does not exist.
    Probed(u32, u32),
    /// A client's connection has ended without a request.
    Refused(u32),
    /// A client's TCP session has begun, or has had a further response.
    Answered(u32),
    Continued(u32),
}
use Event::*;

/// Returns the events of a step of 100 ms. The steps below `CHANGE` precede the change.
type Traffic = fn(u32) -> Vec<Event>;
const CHANGE: u32 = 300;
const HEAVY: u32 = 99;
/// The steps per sample during a trial, and at other times.
const SAMPLE_STEPS: [u32; 2] = [5, 20];

fn visit(event: Event) -> Visit {
    let unserved = |is_probe: bool| {
        Outcome::Unserved(Arc::new(Refusal { is_intended: !is_probe, is_probe, ..Refusal::default() }))
    };
    let (client, route, outcome) = match event {
        Asked(client, route, true) => (client, Some(route), Outcome::Served),
        Asked(client, route, false) => (client, Some(route), unserved(false)),
        Probed(client, route) => (client, Some(route), unserved(true)),
        Refused(client) => (client, None, unserved(false)),
        Answered(client) => (client, None, Outcome::Served),
        Continued(client) => (client, None, Outcome::Continued),
    };
    // The order of the hashes must not depend on the time of a client's arrival.
    let client = ClientId(client.wrapping_mul(0x9e37_79b1));
    let request = route.map(|route| Request { client, route: RouteHash(route) });
    Visit { port: PortId(1), peer: client, request, outcome }
}

/// Plays `steps`, and returns the established lockouts after each sample.
fn play(
    ports: &mut Ports,
    traffic: Traffic,
    steps: std::ops::Range<u32>,
    sample_steps: u32,
) -> Vec<Vec<PortLockout>> {
    let mut reports = Vec::new();
    for start in steps.step_by(sample_steps as usize) {
        let visits = Vec::from_iter((start..start + sample_steps).flat_map(traffic).map(visit));
        let now = f64::from(start + sample_steps) / 10.0;
        ports.add(&visits, false, now);
        let mut found = ports.lockouts(f64::MIN, now);
        found.retain(|found| found.lockout.is_established);
        reports.push(found);
    }
    reports
}

/// Returns whether a port or route is found closed within 20 s of the change.
fn is_closed(traffic: Traffic, sample_steps: u32) -> bool {
    let reports = play(&mut Ports::default(), traffic, 0..CHANGE + 200, sample_steps);
    reports.iter().flatten().any(|found| found.extent != Extent::Some)
}

#[test]
fn closures_are_found() {
    let closures: [(&str, Traffic); 10] = [
        ("returning clients", |step| vec![Asked(step % 23, 1, step < CHANGE)]),
        ("new clients", |step| vec![Asked(step, 1, step < CHANGE)]),
        ("one address", |step| vec![Asked(1, 1, step < CHANGE)]),
        ("one route of one address", |step| vec![Asked(1, 1, true), Asked(1, 2, step < CHANGE)]),
        ("a probe is still served", |step| vec![Asked(step % 23, 1, step < CHANGE), Asked(HEAVY, 1, true)]),
        ("one in a hundred is still served", |step| {
            (0..10)
                .map(|index| step * 10 + index)
                .map(|id| Asked(id, 1, step < CHANGE || id % 100 == 0))
                .collect()
        }),
        ("handshakes", |step| {
            vec![if step < CHANGE { Asked(step % 23, 1, true) } else { Refused(step % 23) }]
        }),
        ("old sessions continue", |step| {
            vec![Continued(step % 5), if step < CHANGE { Answered(step % 5) } else { Refused(step % 5) }]
        }),
        ("sparse clients", |step| {
            Vec::from_iter(step.is_multiple_of(20).then_some(Asked(step / 20 % 3, 1, step < CHANGE)))
        }),
        ("a route among unique paths", |step| {
            vec![Asked(step % 23, 1, step < CHANGE), Asked(step % 23, step + 2, true)]
        }),
    ];
    for (name, traffic) in closures {
        for sample_steps in SAMPLE_STEPS {
            assert!(is_closed(traffic, sample_steps), "{name}, {sample_steps}");
        }
    }
}

#[test]
fn scanners_bans_and_pauses_close_nothing() {
    let harmless: [(&str, Traffic); 12] = [
        ("a limit against two scrapers", |step| {
            vec![Asked(step % 11, 1, true), Asked(HEAVY + step % 2, 2, step < CHANGE)]
        }),
        ("a ban", |step| vec![Asked(step % 23, 1, true), Asked(HEAVY, 1, step < CHANGE)]),
        ("a ban of a route's only client", |step| {
            vec![Asked(step % 3, 1, true), Asked(HEAVY, 2, step < CHANGE)]
        }),
        ("a ban during a pause", |step| {
            vec![if step < CHANGE { Asked(step % 23, 1, true) } else { Asked(1, 1, false) }]
        }),
        ("two earlier bans during a pause", |step| {
            let visitor = (step < CHANGE).then_some(Asked(1, 1, true));
            visitor.into_iter().chain([Asked(HEAVY + step % 2, 1, step < 100)]).collect()
        }),
        ("a ban beside rare clients", |step| {
            let rare = (step % 70 == 69).then_some(Asked(step, 1, true));
            rare.into_iter().chain([Asked(HEAVY, 2, step < CHANGE)]).collect()
        }),
        ("a scanner during a pause", |step| {
            vec![if step < CHANGE { Asked(1, 1, true) } else { Refused(HEAVY) }]
        }),
        ("a scanner that got the home page", |step| vec![Asked(HEAVY, step, step == 0)]),
        ("many scanners during a pause", |step| {
            vec![if step < CHANGE { Asked(step % 23, 1, true) } else { Probed(step, step) }]
        }),
        ("the usual scanners during a pause", |step| {
            let visitor = (step < CHANGE).then_some(Asked(step % 23, 1, true));
            visitor.into_iter().chain(step.is_multiple_of(5).then_some(Refused(1000 + step))).collect()
        }),
        ("logins", |step| vec![Asked(step / 2, 1, step % 2 == 1)]),
        ("a burst", |step| vec![Asked(step % 23, 1, !(CHANGE..CHANGE + 20).contains(&step))]),
    ];
    for (name, traffic) in harmless {
        for sample_steps in SAMPLE_STEPS {
            assert!(!is_closed(traffic, sample_steps), "{name}, {sample_steps}");
        }
    }
}

#[test]
fn two_of_twenty_clients_are_shut_out_until_they_are_served() {
    let traffic: Traffic =
        |step| vec![Asked(step % 20, 1, step % 20 >= 2 || !(CHANGE..3000).contains(&step))];
    let mut ports = Ports::default();
    let during = play(&mut ports, traffic, 0..3000, 20).pop().unwrap_or_default();
    let figures =
        Vec::from_iter(during.iter().map(|found| (found.extent, found.lockout.lost, found.lockout.total)));
    assert_eq!(figures, [(Extent::Some, 2, 20)]);
    assert!(play(&mut ports, traffic, 3000..3020, 20)[0].is_empty());
}

#[test]
fn a_second_ban_on_an_idle_site_is_no_closure_since_the_change() {
    let traffic: Traffic =
        |step| vec![Asked(1, 1, step < 200), Asked(2, 1, step < 200 || step == CHANGE - 1)];
    let mut ports = Ports::default();
    play(&mut ports, traffic, 0..CHANGE + 200, 5);
    assert!(ports.lockouts(f64::from(CHANGE) / 10.0, 50.0).is_empty());
}

#[test]
fn another_worker_finds_a_closure_with_the_imported_clients() {
    let traffic: Traffic = |step| vec![Asked(step % 23, 1, true), Asked(step % 23, 2, step < CHANGE)];
    let mut old = Ports::default();
    play(&mut old, traffic, 0..CHANGE, 20);

    for is_imported in [false, true] {
        let mut new = Ports::default();
        for (id, clients) in old.export(30.0).take(is_imported.into()) {
            new.import(id, &clients, 30.0);
        }
        let reports = play(&mut new, traffic, CHANGE..CHANGE + 60, 5);
        assert_eq!(
            reports.iter().flatten().any(|found| found.extent == Extent::Route(RouteHash(2))),
            is_imported
        );
    }
}

#[test]
fn banned_robots_are_not_shut_out() {
    let traffic: Traffic = |step| {
        let robots = (0..3).map(|index| Asked(HEAVY + index, 1, step < CHANGE));
        robots.chain([Asked(step % 12, 1, true)]).collect()
    };
    let mut ports = Ports::default();
    assert!(play(&mut ports, traffic, 0..3000, 20).iter().all(Vec::is_empty));
    let visits = Vec::from_iter(traffic(3000).into_iter().map(visit));
    assert_eq!(ports.add(&visits, false, 302.0).bans, 3);
}

#[test]
fn many_clients_that_find_no_page_are_no_scanners() {
    for (clients, expected_probes) in [(2, 2), (12, 0)] {
        let visits = Vec::from_iter((0..clients).map(|client| visit(Probed(client, 1))));
        let mut ports = Ports::default();
        let probes = [2.0, 4.0, 6.0].map(|now| ports.add(&visits, false, now).probes);
        assert_eq!(probes[2], expected_probes);
    }
}

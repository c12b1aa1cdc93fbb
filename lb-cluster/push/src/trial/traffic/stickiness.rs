//! Detects that a change has separated clients from their servers. No I/O.
//!
//! This causes a note but no rollback, which would move the clients again and could not restore their sessions.

use lb_proxy::serve::outcomes::Placements;
use std::collections::{BTreeMap, BTreeSet};

/// Number of repeated requests, or of requests with a cookie, from which stickiness is no coincidence.
const MIN_REQUESTS: u32 = 8;
const MIN_MOVED_CLIENTS: usize = 3;
const MAX_NOTES: usize = 5;

/// The placements of each backend's clients before a change, and since then.
pub(super) struct StickinessWatch {
    before: BTreeMap<String, Placements>,
    after: BTreeMap<String, Placements>,
}

impl StickinessWatch {
    pub(super) fn new(before: BTreeMap<String, Placements>) -> Self {
        Self { before, after: BTreeMap::new() }
    }

    pub(super) fn add(&mut self, backend: String, mut latest: Placements) {
        let Some(before) = self.before.get(&backend) else { return };
        latest.clients.retain(|client, _| before.clients.contains_key(client));
        self.after.entry(backend).or_default().merge(latest);
    }

    pub(super) fn notes(&self) -> Vec<String> {
        let describe = |(backend, after): (&String, &Placements)| {
            let before = self.before.get(backend)?;
            let symptom =
                find_ignored_cookies(before, after).or_else(|| find_moved_clients(before, after))?;
            Some(format!("in backend {backend}, stickiness was lost: {symptom}"))
        };
        self.after.iter().filter_map(describe).take(MAX_NOTES).collect()
    }
}

/// Keeps only the backends whose clients stay with their servers.
pub(super) fn retain_sticky(backends: &mut BTreeMap<String, Placements>) {
    backends.retain(|_, placements| placements.by_cookie >= MIN_REQUESTS || sticks_by_address(placements));
}

/// Returns whether the backend uses several servers, and nine in ten returning clients have kept theirs.
fn sticks_by_address(placements: &Placements) -> bool {
    let mut servers = BTreeSet::new();
    let mut repeats = 0_u32;
    let mut stayed = 0_usize;
    let mut moved = 0_usize;
    for placement in placements.clients.values().filter(|placement| placement.requests > 1) {
        if let Some(server) = placement.server {
            servers.insert(server);
            repeats = repeats.saturating_add(placement.requests - 1);
            stayed += 1;
        } else {
            moved += 1;
        }
    }
    servers.len() > 1 && repeats >= MIN_REQUESTS && stayed >= 9 * moved
}

/// Finds that the share of the requests that follow a persistence cookie has halved. Unlike the clients' addresses, this
/// also works behind another proxy.
fn find_ignored_cookies(before: &Placements, after: &Placements) -> Option<String> {
    let expected =
        f64::from(before.by_cookie) * f64::from(after.requests) / f64::from(before.requests.max(1));
    if before.by_cookie < MIN_REQUESTS
        || expected < f64::from(MIN_REQUESTS)
        || f64::from(after.by_cookie) > expected / 2.0
    {
        return None;
    }
    Some(format!(
        "{} of {} requests followed their cookie; before, {} of {}.",
        after.by_cookie, after.requests, before.by_cookie, before.requests
    ))
}

/// Finds that at least a third of the returning clients have reached another server.
fn find_moved_clients(before: &Placements, after: &Placements) -> Option<String> {
    if !sticks_by_address(before) {
        return None;
    }
    let mut returned = 0;
    let mut moved = 0;
    for (client, placement) in &after.clients {
        if let Some(server) = before.clients.get(client).and_then(|earlier| earlier.server) {
            returned += 1;
            if placement.server != Some(server) {
                moved += 1;
            }
        }
    }
    (moved >= MIN_MOVED_CLIENTS && 3 * moved >= returned)
        .then(|| format!("{moved} of {returned} sampled clients reached another server than before."))
}

#[cfg(test)]
mod tests {
    use super::*;
    use lb_proxy::serve::outcomes::Placement;

    /// Returns the server for a client and the number of its request.
    type Balance = fn(u32, u32) -> u32;

    /// Sends three requests from each of `clients` clients.
    fn traffic(clients: u32, balance: Balance, has_cookies: bool) -> Placements {
        let mut all = Placements::default();
        for client in 0..clients {
            for request in 0..3 {
                let placement = Placement { server: Some(balance(client, request)), requests: 1 };
                let by_cookie = has_cookies.into();
                all.merge(Placements { clients: [(client, placement)].into(), requests: 1, by_cookie });
            }
        }
        all
    }

    fn notes(before: Placements, after: Placements) -> String {
        let mut backends = BTreeMap::from([("app".to_owned(), before)]);
        retain_sticky(&mut backends);
        let mut watch = StickinessWatch::new(backends);
        watch.add("app".to_owned(), after);
        watch.notes().join("\n")
    }

    #[test]
    fn only_sticky_clients_that_move_are_noted() {
        let sticky: Balance = |client, _| client % 2;
        let in_turn: Balance = |_, request| request % 2;
        let swapped: Balance = |client, _| 1 - client % 2;
        let single: Balance = |_, _| 0;
        let note = |before, after| notes(traffic(10, before, false), traffic(10, after, false));
        assert!(note(sticky, in_turn).contains("10 of 10 sampled clients"));
        assert!(note(sticky, swapped).contains("10 of 10 sampled clients"));
        assert_eq!(note(sticky, sticky), "");
        assert_eq!(note(in_turn, swapped), "");
        assert_eq!(note(single, in_turn), "");
    }

    #[test]
    fn ignored_cookies_are_noted_although_addresses_never_stuck() {
        let with_cookies = |has_cookies| traffic(10, |_, request| request % 2, has_cookies);
        assert!(
            notes(with_cookies(true), with_cookies(false)).contains("0 of 30 requests followed their cookie")
        );
        assert_eq!(notes(with_cookies(true), with_cookies(true)), "");
    }
}

//! Server availability per backend, compared before and after a configuration change. Servers
//! without checks or in maintenance are ignored.

use haproxy_cfg_parser::pinned;
use lb_proxy::base::check::Outcome;
use lb_proxy::compile::Plan;
use lb_proxy::model::check::Probe;
use lb_proxy::model::server::Server;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The number of servers that are up, by backend name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Availability(BTreeMap<String, ServerCount>);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct ServerCount {
    up: usize,
    total: usize,
    /// A hash of the servers' addresses, by which a renamed backend is recognised.
    addresses: u64,
}

impl ServerCount {
    /// Returns whether a smaller share of the servers is up than in `other`.
    fn is_below(self, other: Self) -> bool {
        self.up * other.total < other.up * self.total
    }
}

fn is_checked(server: &Server) -> bool {
    server.check.is_some() || server.agent.is_some() || server.tracked().is_some()
}

/// Returns whether the server's last check has passed, and only `rise` keeps it down, as after a start with `init-state`.
fn is_rising(server: &Server) -> bool {
    let passes = |check: &Probe| !check.allows_up() && check.last().outcome == Outcome::Passed;
    server.check.as_deref().is_some_and(passes) && server.agent.as_deref().is_none_or(Probe::allows_up)
}

impl Availability {
    /// Counts the servers that are currently up, or on their way up, in each backend.
    pub(crate) fn read(plan: &Plan) -> Self {
        let mut counts = BTreeMap::new();
        for backend in plan.backends.snapshot().iter() {
            let servers = backend.servers.load();
            let mut count = ServerCount::default();
            for server in servers.iter().filter(|server| is_checked(server) && !server.in_maintenance()) {
                count.total += 1;
                count.addresses = pinned::hash(&(count.addresses, &server.config.address));
                if server.up() || is_rising(server) {
                    count.up += 1;
                }
            }
            counts.insert(backend.name.clone(), count);
        }
        Self(counts)
    }

    /// Returns a message about the first backend that `is_affected` and has regressed. That means its percentage of servers
    /// up is below `min_up` and also lower than in `before`. Without `before`, every backend is compared with 100%.
    pub(crate) fn find_regression(
        &self,
        before: Option<&Self>,
        min_up: u8,
        is_affected: impl Fn(&str) -> bool,
    ) -> Option<String> {
        let minimum = ServerCount { up: usize::from(min_up), total: 100, addresses: 0 };
        for (backend, count) in self.0.iter().filter(|(backend, _)| is_affected(backend)) {
            let ServerCount { up, total, addresses } = *count;
            let earlier = before.and_then(|before| {
                let is_renamed = |(name, earlier): &(&String, &ServerCount)| {
                    earlier.addresses == addresses && !self.0.contains_key(*name)
                };
                before.0.get(backend).or_else(|| Some(before.0.iter().find(is_renamed)?.1))
            });
            let earlier = earlier.filter(|earlier| earlier.total > 0);
            let expected = match earlier {
                Some(earlier) => *earlier,
                // By default, a backend with new checks needs only one server. The others may be down by design, as
                // database replicas are.
                None if before.is_some() && min_up == crate::MIN_UP => ServerCount { up: 1, ..*count },
                None => ServerCount { up: total, ..*count },
            };

            if count.is_below(minimum) && count.is_below(expected) {
                let mut message = format!("of backend {backend}, {up} of {total} servers are up");
                if let Some(earlier) = earlier {
                    message += &format!("; before, {} of {} were", earlier.up, earlier.total);
                }
                return Some(message);
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn levels(all: &[(&str, usize, usize)]) -> Availability {
        // A name's first letter stands for the addresses.
        let count = |name: &str, up, total| ServerCount { up, total, addresses: name.as_bytes()[0].into() };
        Availability(all.iter().map(|&(name, up, total)| (name.to_owned(), count(name, up, total))).collect())
    }

    #[test]
    fn only_reduced_availability_is_a_regression() {
        let before = levels(&[("a", 4, 4), ("b", 1, 4), ("c", 0, 0)]);
        let regression =
            |now: &[(&str, usize, usize)]| levels(now).find_regression(Some(&before), 50, |_| true);
        assert_eq!(regression(&[("a", 2, 4), ("b", 1, 4), ("c", 0, 0)]), None);
        // Backend `b` goes from 25% to 33% of its servers up. That is below 50%, but it is not a
        // regression.
        assert_eq!(regression(&[("b", 1, 3)]), None);
        let text = "of backend a, 1 of 4 servers are up; before, 4 of 4 were";
        assert_eq!(regression(&[("a", 1, 4)]).as_deref(), Some(text));
        assert!(regression(&[("b", 0, 4)]).is_some());
        assert_eq!(
            levels(&[("e, renamed", 0, 1)]).find_regression(Some(&levels(&[("e", 0, 1)])), 50, |_| true),
            None
        );
        for unknown in ["c", "d"] {
            let text = format!("of backend {unknown}, 0 of 2 servers are up");
            assert_eq!(regression(&[(unknown, 0, 2)]), Some(text));
            assert_eq!(regression(&[(unknown, 1, 3)]), None);
        }
        assert!(levels(&[("d", 2, 3)]).find_regression(Some(&before), 100, |_| true).is_some());
        assert_eq!(levels(&[("a", 0, 4)]).find_regression(Some(&before), 0, |_| true), None);
    }
}

//! Steers a redispatch away from the servers and zones that have failed the request.

use crate::model::server::Server;
use crate::model::server::tiers::{Capacity, Group};
use std::sync::Arc;

/// Number of failed servers after which a request leaves a zone of a group.
const MAX_ZONE_FAILURES: usize = 2;

/// The failed attempts of a request that is being redispatched.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Failures<'a> {
    /// The server of the latest attempt.
    pub(crate) latest: &'a Server,
    /// The [`Server::uid`] of each earlier attempt.
    pub(crate) earlier: &'a [usize],
    pub(crate) is_last_retry: bool,
}

/// How likely a server is to fail a retry, in ascending order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Risk {
    Low,
    /// The server is untried, but this many others of its group and zone have failed.
    FailedZone(usize),
    FailedEarlier,
    FailedLast,
}

impl<'a> Failures<'a> {
    pub(crate) fn only(latest: &'a Server) -> Self {
        Self { latest, earlier: &[], is_last_retry: false }
    }

    /// Returns `picked`, unless `group` has servers with room and a lower risk. The random number `draw` then selects
    /// one of the safest by weight.
    #[cold]
    pub(super) fn safest<'s>(
        &self,
        group: &Group,
        servers: &'s [Arc<Server>],
        picked: &'s Arc<Server>,
        draw: u64,
    ) -> (Risk, &'s Arc<Server>) {
        let members =
            || group.servers.iter().filter_map(move |one| Some((one, servers.get(one.index as usize)?)));
        let failed_zones: Vec<Option<u32>> = members()
            .filter(|(_, server)| self.own_risk(server).is_some())
            .map(|(one, _)| one.zone)
            .collect();
        let limit = if self.is_last_retry { 1 } else { MAX_ZONE_FAILURES };
        let risk_of = |one: &Capacity, server: &Server| {
            let count = failed_zones.iter().filter(|zone| **zone == one.zone).count();
            self.own_risk(server).unwrap_or(if count < limit { Risk::Low } else { Risk::FailedZone(count) })
        };
        let current = members()
            .find(|(_, server)| server.uid == picked.uid)
            .map_or(Risk::Low, |(one, server)| risk_of(one, server));
        let available = || members().filter(|(one, server)| one.is_eligible && server.has_room());
        let lowest = available().map(|(one, server)| risk_of(one, server)).min();
        let Some(lowest) = lowest.filter(|lowest| *lowest < current) else { return (current, picked) };
        let safest: Vec<(u64, &'s Arc<Server>)> = available()
            .filter(|(one, server)| risk_of(one, server) == lowest)
            .map(|(one, server)| (u64::from(one.usable), server))
            .collect();
        let mut point = draw % safest.iter().map(|(weight, _)| *weight).sum::<u64>().max(1);
        for (weight, server) in safest {
            if point < weight {
                return (lowest, server);
            }
            point -= weight;
        }
        (current, picked)
    }

    /// Returns `None` for an untried server.
    fn own_risk(&self, server: &Server) -> Option<Risk> {
        if self.latest.uid == server.uid {
            return Some(Risk::FailedLast);
        }
        self.earlier.contains(&server.uid).then_some(Risk::FailedEarlier)
    }
}

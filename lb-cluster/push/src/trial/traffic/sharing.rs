//! Shares what the nodes have observed before a change, so that any node that serves clients can judge its trial.
//!
//! A node has no clients of its own to compare with on a VIP that it takes over. After a restart, it has no baseline at
//! all.

use super::{Baseline, ChangeScope, ClientBaseline, Phase};
use crate::Files;
use crate::messages::config::CHUNK_SIZE;
use crate::trial::availability::Availability;
use lb_proxy::serve::outcomes::Visits;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The part of a node's baseline besides its samples. Nodes exchange it as JSON, so rename no field.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Observations {
    visits: Visits,
    /// The time for which `visits` were recorded.
    time: Duration,
    /// The servers that were up, and the sections that the version affects. Set once the version runs.
    servers: Option<(Availability, ChangeScope)>,
}

impl Observations {
    /// Encodes a single chunk, if necessary without the visits.
    pub(crate) fn encode(self) -> Option<Vec<u8>> {
        let encode = |value: &Self| serde_json::to_vec(value).ok().filter(|bytes| bytes.len() <= CHUNK_SIZE);
        encode(&self).or_else(|| encode(&Self { visits: Visits::default(), ..self }))
    }
}

impl ClientBaseline {
    /// Adds another node's clients of the listeners that have served nobody on this node.
    fn supplement(&mut self, visits: Visits, time: Duration) {
        self.time = self.time.max(time);
        for (address, theirs) in visits.0 {
            let own = self.visits.0.entry(address).or_default();
            if own.connections.satisfied().is_empty() {
                own.merge(theirs);
            }
        }
    }
}

impl Files {
    /// Returns what this node has observed before version `number`.
    pub(crate) fn observations(&self, number: u64) -> Observations {
        let staging = self.staging();
        let results = &staging.results;
        if results.traffic.as_ref().is_some_and(|(version, _)| *version == number) {
            let mut servers = results.before.clone().zip(results.reach.clone());
            if let Some((before, reach)) = &mut servers {
                before.retain(|backend| reach.directly_affects(backend));
            }
            return Observations {
                visits: results.clients.visits.clone(),
                time: results.clients.time,
                servers,
            };
        }
        drop(staging);

        let sampler = self.0.sampler.lock();
        match sampler.phase {
            Phase::CollectingBaseline(..) => {
                Observations { visits: sampler.tallies.visits.clone(), ..Observations::default() }
            }
            _ => Observations::default(),
        }
    }

    /// Completes the saved baseline with the observations of the `other_nodes`.
    pub(crate) fn supplement_baseline(&self, other_nodes: Vec<Observations>) {
        let results = &mut self.staging().results;
        for Observations { visits, time, servers } in other_nodes {
            results.clients.supplement(visits, time);
            if results.before.is_none()
                && let Some((before, reach)) = servers
            {
                results.before = Some(before);
                results.reach = Some(reach);
            }
        }
    }

    /// Returns whether this node has restarted since it installed version `number`.
    pub(crate) fn has_lost_baseline(&self, number: u64) -> bool {
        let staging = self.staging();
        self.0.active_plan.get().is_some() && staging.version == number && staging.results.traffic.is_none()
    }

    /// Replaces the lost baseline of version `number` with that of the other nodes. Does nothing unless one of them
    /// has supplied its own, so that the caller tries again.
    pub(crate) fn adopt_baseline(&self, number: u64, samples: Baseline, other_nodes: Vec<Observations>) {
        if self.has_lost_baseline(number) && other_nodes.iter().any(|node| node.servers.is_some()) {
            self.staging().results.traffic = Some((number, samples));
            self.supplement_baseline(other_nodes);
        }
    }
}

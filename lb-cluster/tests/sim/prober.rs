//! Simulates the network probes with which each node of a two-node cluster (`pair on`) tests its own
//! connectivity. A probe succeeds whenever the machine's link is up. Simulated network partitions do not
//! affect probes.

use super::with;
use lb_vip::pair::{Probe, ProbeEvent, Prober};

/// Simulates one machine's probes of the `tie-breaker` address and the VIPs in a two-node cluster.
#[derive(Debug)]
pub(super) struct SimProber(pub(super) usize);

impl Prober for SimProber {
    fn send(&mut self, probe: Probe) {
        let index = self.0;
        let sent = crate::runtime::now();
        with(|sim| {
            if !sim.world.machines[index].kernel.carrier {
                return;
            }
            let at = sim.executor.now() + sim.world.ms(0.1, 1.0);
            sim.executor.at(at, move || with(|sim| sim.answer_probe(index, probe, sent)));
        });
    }

    fn receive(&mut self) -> Option<ProbeEvent> {
        with(|sim| sim.world.machines[self.0].probe_events.pop_front())
    }
}

impl super::Sim {
    fn answer_probe(&mut self, index: usize, probe: Probe, sent: std::time::Instant) {
        let is_taken = self.world.serving_machines(self.executor.now()).iter().any(|holder| *holder != index);
        for (other, machine) in self.world.machines.iter_mut().enumerate() {
            if !machine.kernel.carrier || machine.process.is_none() {
                continue;
            }
            if other == index {
                if probe.vips && is_taken {
                    machine.probe_events.push_back(ProbeEvent::Conflict);
                }
                machine.probe_events.push_back(ProbeEvent::Answered(sent));
            } else if probe.holds {
                machine.probe_events.push_back(ProbeEvent::Conflict);
            } else if probe.intent {
                machine.probe_events.push_back(ProbeEvent::Intent);
            }
        }
    }
}

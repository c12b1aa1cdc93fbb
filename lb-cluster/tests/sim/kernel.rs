//! Simulated kernel, which tracks a machine's VIP address and the packet filter for VIP traffic.
//!
//! This module also runs the real VIP agent code whenever a command, a kernel event or a timer wakes it.

use super::executor::Time;
use super::world::{MAX_GUARD_OVERRUN, MS};
use super::{pause, rule, with};
use lb_vip::agent::{Report, VipAgent, report, run_iteration};
use lb_vip::kernel::{Connection, Kernel, KernelEvents, VipLocation};
use lb_vip::{Lease, Moment};
use std::io;
use std::os::fd::OwnedFd;
use std::time::Duration;

/// State of one simulated machine's guard, the nftables filter that blocks VIP traffic without a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Guard {
    /// The VIP packet filter is not installed, so it drops nothing.
    Missing,
    /// The guard (the VIP packet filter) passes VIP traffic until this global simulation time.
    Until(Time),
}

/// Kernel state, which survives process crashes but not a machine reset.
#[derive(Debug)]
pub(super) struct KernelState {
    pub(super) guard: Guard,
    /// Time at which the VIP expires from the interface.
    pub(super) address: Time,
    pub(super) carrier: bool,
    pub(super) events: KernelEvents,
    /// Time since which the VIP has been on the interface without its packet filter (the guard) installed.
    pub(super) unguarded_since: Option<Time>,
    /// End of a pause of the whole machine.
    pub(super) paused_until: Time,
    /// Time until which a lease from before a stop of the clock may overlap with the successor's.
    pub(super) stale_until: Time,
    pub(super) is_sparing: bool,
    /// Whether the connection that `pauses` follows is relayed.
    pub(super) is_relaying: bool,
}

/// A VIP agent, its end of the channel to the worker, and its last report.
pub(super) struct Monitor {
    agent: VipAgent<SimKernel>,
    commands: OwnedFd,
    last: Report,
}

/// Scheduling state of a machine's VIP agent process.
#[derive(Default)]
pub(super) struct AgentProcess {
    /// The VIP agent, or `None` if there is none. Also `None` while `run_agent` has taken it out to run it.
    pub(super) monitor: Option<Monitor>,
    /// Number that distinguishes this VIP agent process from earlier ones on the same machine.
    pub(super) generation: u64,
    pub(super) paused_until: Time,
    resume_scheduled: bool,
    rerun: bool,
    running: bool,
}

/// Handle through which a VIP agent accesses its machine's simulated kernel.
#[derive(Debug)]
pub(super) struct SimKernel {
    machine: usize,
    /// Generation number of the VIP agent process that owns this handle. Killing the agent advances the
    /// machine's generation, so that later calls through this handle have no effect.
    generation: u64,
    /// Number of frames that announce all VIPs.
    frames: usize,
}

impl Default for KernelState {
    fn default() -> Self {
        Self {
            guard: Guard::Missing,
            address: 0,
            carrier: true,
            events: KernelEvents::default(),
            unguarded_since: None,
            paused_until: 0,
            stale_until: 0,
            is_sparing: false,
            is_relaying: false,
        }
    }
}

impl KernelState {
    /// Returns whether the machine can send and receive packets with the VIP.
    pub(super) fn serves_vip(&self, now: Time) -> bool {
        self.carrier && self.address > now && self.is_open(now) && now >= self.paused_until
    }

    pub(super) fn is_open(&self, now: Time) -> bool {
        match self.guard {
            Guard::Missing => true,
            Guard::Until(until) => now < until,
        }
    }

    /// Returns whether the VIP is assigned to the interface while its packet filter (the guard) is not
    /// installed.
    pub(super) fn is_unguarded(&self) -> bool {
        self.guard == Guard::Missing && self.address > 0
    }

    /// Simulates a reboot: clears all state except the link's carrier.
    pub(super) fn reset(&mut self) {
        *self = Self { carrier: self.carrier, ..Self::default() };
    }
}

impl AgentProcess {
    pub(super) fn is_busy(&self, now: Time) -> bool {
        self.running || self.paused_until > now
    }

    /// Kills the agent process, so that its remaining operations have no effect.
    pub(super) fn kill(&mut self) -> Option<Monitor> {
        self.generation += 1;
        self.rerun = false;
        self.monitor.take()
    }
}

/// Starts a VIP agent on a machine.
pub(super) fn start_agent(machine: usize, commands: OwnedFd, lease: Lease) {
    let generation = with(|sim| {
        let process = &mut sim.world.machines[machine].agent;
        *process = AgentProcess { generation: process.generation + 1, ..AgentProcess::default() };
        process.generation
    });
    let frames = if with(|sim| sim.world.options.seed % 4 == 1) { 2000 } else { 1 };
    let agent = VipAgent::new(SimKernel { machine, generation, frames }, lease.length());
    with(|sim| {
        sim.world.machines[machine].agent.monitor =
            Some(Monitor { agent, commands, last: Report::default() });
    });
    wake_agent(machine);
}

/// Schedules the machine's VIP agent to run after a short random delay.
pub(super) fn wake_agent(machine: usize) {
    with(|sim| {
        let delay = if sim.world.one_in(50) { sim.world.ms(0.1, 4.0) } else { sim.world.ms(0.01, 0.2) };
        let at = sim.executor.now() + delay;
        schedule_agent(sim, machine, at);
    });
}

fn schedule_agent(sim: &mut super::Sim, machine: usize, at: Time) {
    let process = &mut sim.world.machines[machine].agent;
    let generation = process.generation;
    let at = at.max(process.paused_until);
    sim.executor.at(at, move || run_agent(machine, generation));
}

/// Takes the agent and its pending kernel events out of the simulation, if the agent can run now.
fn begin_iteration(machine: usize, generation: u64) -> Option<(Monitor, KernelEvents)> {
    with(|sim| {
        let now = sim.executor.now();
        let process = &mut sim.world.machines[machine].agent;
        if process.generation != generation || process.monitor.is_none() && !process.running {
            return None;
        }
        if process.running {
            process.rerun = true;
            return None;
        }
        if process.paused_until > now {
            if !process.resume_scheduled {
                process.resume_scheduled = true;
                let at = process.paused_until;
                sim.executor.at(at, move || {
                    with(|sim| sim.world.machines[machine].agent.resume_scheduled = false);
                    run_agent(machine, generation);
                });
            }
            return None;
        }

        process.running = true;
        let events = std::mem::take(&mut sim.world.machines[machine].kernel.events);
        sim.world.machines[machine].agent.monitor.take().map(|monitor| (monitor, events))
    })
}

fn run_agent(machine: usize, generation: u64) {
    let Some((mut monitor, events)) = begin_iteration(machine, generation) else { return };
    let Monitor { agent, commands, last } = &mut monitor;
    let result = run_iteration(commands, agent, events).and_then(|()| report(commands, agent, last));
    if result.is_err() {
        // End the VIP agent, because the worker process has closed its end of the command channel.
        agent.report_exit();
        agent.end();
    }
    let due = agent.due();

    // Put the VIP agent back for its next iteration, unless it has exited or was killed during this one.
    let old = with(|sim| {
        let now = sim.executor.now();
        let when =
            due.map(|due| sim.world.machines[machine].clock.when(due).max(now) + sim.world.ms(0.1, 1.0));
        let process = &mut sim.world.machines[machine].agent;
        if process.generation != generation {
            return Some(monitor);
        }
        process.running = false;
        if result.is_err() {
            process.generation += 1;
            return Some(monitor);
        }
        process.monitor = Some(monitor);
        let again = std::mem::take(&mut process.rerun);
        if let Some(when) = when {
            schedule_agent(sim, machine, when);
        }
        if again {
            schedule_agent(sim, machine, now + MS / 50);
        }
        None
    });
    drop(old);
}

impl SimKernel {
    /// Occasionally pauses the VIP agent, as the OS scheduler might. The pause lasts at most 2 ms, or 500 ms
    /// if `long` is true.
    ///
    /// Returns the time at which the agent resumes. Use it instead of the simulation clock, which other
    /// processes may have advanced further during the pause.
    fn inject_delay(&self, long: bool) -> Time {
        let until = with(|sim| {
            let now = sim.executor.now();
            let machine = &sim.world.machines[self.machine];
            let is_unguarded = machine.kernel.is_unguarded();
            let is_exempt = sim.world.faults_ended || is_unguarded || !long;
            let until = match sim.world.random.u32(..2000) {
                0..20 => now + sim.world.ms(0.1, 2.0),
                20..24 if !is_exempt => {
                    sim.world.coverage.count("VIP agent paused");
                    now + sim.world.ms(5.0, 500.0)
                }
                _ => now,
            };
            if until > now + 3 * MS {
                sim.trace(|| format!("VIP agent {} pauses for {} ms", self.machine, (until - now) / MS));
            }
            until
        });
        pause(until);
        until
    }

    /// Applies `act` to the simulation, unless this agent has been killed.
    fn if_alive<T>(&self, act: impl FnOnce(&mut super::Sim) -> T) -> Option<T> {
        with(|sim| {
            if sim.world.machines[self.machine].agent.generation != self.generation {
                return None;
            }
            Some(act(sim))
        })
    }
}

impl Kernel for SimKernel {
    fn now(&self) -> Moment {
        with(|sim| sim.world.machines[self.machine].clock.at(sim.executor.now()))
    }

    fn build(&mut self) -> io::Result<()> {
        self.if_alive(|sim| {
            let kernel = &mut sim.world.machines[self.machine].kernel;
            kernel.guard = Guard::Until(0);
            kernel.unguarded_since = None;
        });
        self.inject_delay(true);
        Ok(())
    }

    fn open(&mut self, time: Duration) -> io::Result<()> {
        // Inject only a short delay. The agent has already computed `time`, so a long delay would keep the
        // VIP packet filter open after the lease ends. That is a known limitation (see
        // `docs/cluster/how-it-works.md`).
        let now = self.inject_delay(false);
        let opened = self.if_alive(|sim| {
            let late = sim.world.ms(0.0, 12.0);
            let machine = &mut sim.world.machines[self.machine];
            let end = machine.clock.when(machine.clock.at(now) + time) + late;
            let end =
                if sim.world.options.disabled_rule == Some(rule::GUARD_EXPIRES) { Time::MAX } else { end };
            match machine.kernel.guard {
                Guard::Missing
                    if time.is_zero()
                        || sim.world.options.disabled_rule != Some(rule::GUARD_LOSS_DETECTED) =>
                {
                    return false;
                }
                Guard::Missing => return true,
                Guard::Until(_) => machine.kernel.guard = Guard::Until(end),
            }
            sim.trace(|| format!("guard of {} open until {:.3}", self.machine, end as f64 / 1e6));
            sim.check_guard_deadline(self.machine, end);
            sim.check_single_holder();
            true
        });
        self.inject_delay(true);
        if opened == Some(true) { Ok(()) } else { Err(io::ErrorKind::NotFound.into()) }
    }

    fn close(&mut self) {
        self.inject_delay(true);
        self.if_alive(|sim| {
            let now = sim.executor.now();
            sim.trace(|| format!("guard of {} closed", self.machine));
            let machine = &mut sim.world.machines[self.machine];
            if let Guard::Until(until) = machine.kernel.guard {
                machine.kernel.guard = Guard::Until(until.min(now));
            }
        });
    }

    fn drain(&mut self, _: Duration) -> io::Result<()> {
        // Treat draining as blocking all VIP traffic: the simulation models only which machine accepts new
        // traffic for the VIP, not packets of established connections.
        self.close();
        Ok(())
    }

    fn relay(&mut self, _: &[VipLocation]) -> io::Result<()> {
        self.inject_delay(true);
        Ok(())
    }

    fn settle(&mut self) {}

    fn relay_no_more(&mut self, _: &[VipLocation]) {}

    fn set_relayed(&mut self, _: &[VipLocation], _: &[Connection], relays: bool) -> io::Result<()> {
        self.if_alive(|sim| sim.world.machines[self.machine].kernel.is_relaying = relays);
        Ok(())
    }

    fn set_sparing(&mut self, is_sparing: bool) {
        self.if_alive(|sim| {
            sim.trace(|| format!("{} spares connections: {is_sparing}", self.machine));
            sim.world.machines[self.machine].kernel.is_sparing = is_sparing;
        });
    }

    fn add(&mut self) -> io::Result<()> {
        self.inject_delay(true);
        self.if_alive(|sim| {
            let gone = sim.executor.now() + sim.world.ms(1000.0, 1600.0);
            sim.world.machines[self.machine].kernel.address = gone;
            sim.check_single_holder();
        });
        Ok(())
    }

    fn remove(&mut self) -> bool {
        self.inject_delay(true);
        self.if_alive(|sim| {
            sim.trace(|| format!("VIP removed from {}", self.machine));
            let kernel = &mut sim.world.machines[self.machine].kernel;
            kernel.address = 0;
            kernel.unguarded_since = None;
        });
        true
    }

    fn demolish(&mut self) {
        self.if_alive(|sim| sim.world.machines[self.machine].kernel.guard = Guard::Missing);
    }

    fn frames(&self) -> usize {
        self.frames
    }

    fn is_guard_in_force(&self) -> bool {
        self.if_alive(|sim| sim.world.machines[self.machine].kernel.guard != Guard::Missing) == Some(true)
    }

    fn announce(&mut self, frame: usize) {
        if frame + 1 < self.frames {
            return;
        }
        if frame > 0 {
            with(|sim| sim.world.coverage.count("many VIPs announced"));
        }
        self.inject_delay(true);
        self.if_alive(|sim| sim.record_announcement(self.machine));
    }

    fn carrier(&self) -> bool {
        with(|sim| sim.world.machines[self.machine].kernel.carrier)
    }
}

impl super::Sim {
    /// Checks invariant I2: the VIP packet filter (the guard) blocks traffic at most `MAX_GUARD_OVERRUN`
    /// after the lease ends.
    fn check_guard_deadline(&mut self, index: usize, end: Time) {
        let machine = &self.world.machines[index];
        let Some(granted) = machine.granted else { return };
        let latest = machine.clock.when(granted) + MAX_GUARD_OVERRUN.as_nanos() as Time;
        if end > latest && self.world.options.disabled_rule.is_none() {
            let late = (end - latest) / MS;
            self.record_violation(format!("I2: the guard of {index} expires {late} ms too late"));
        }
    }

    /// Records a VIP announcement and checks invariant I4: a node sends none without holding the lease.
    fn record_announcement(&mut self, index: usize) {
        let now = self.executor.now();
        let kernel = &self.world.machines[index].kernel;
        if !kernel.is_open(now) || !kernel.carrier {
            return;
        }
        if kernel.guard == Guard::Missing {
            self.record_violation(format!("I4: {index} announces without a guard"));
        }
        self.trace(|| format!("{index} announces"));
        for machine in &mut self.world.machines {
            if now < machine.kernel.paused_until {
                machine.kernel.events.claims += 1;
            }
        }
        // More loss shortens the search for a violation of rule 4.
        let odds =
            if self.world.options.disabled_rule == Some(rule::REPEATED_ANNOUNCEMENTS) { 2 } else { 10 };
        let lost = !self.world.faults_ended && self.world.one_in(odds);
        if !lost {
            self.world.neighbour = Some(index);
        }
    }
}

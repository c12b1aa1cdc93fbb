//! Tracks a server across reloads. A reload that changes a server creates a new *instance* of it.
//!
//! A new instance is *staged* while its plan is prepared, and *retired* once a later plan has replaced or removed
//! it. The requests that retired instances still serve count against the current instance's `maxconn`, and those
//! in their queues move to its queue.
//!
//! For example, if a server with `maxconn 10` is serving 8 requests at a reload, its new instance starts with `served`
//! at 8. Each of those requests decrements that count when it ends, through [`Server::report_load`].

use super::Server;
use crate::model::check::Announcer;
use haproxy_cfg_parser::pinned;
use parking_lot::{Mutex, MutexGuard};
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU32, AtomicU64};
use std::sync::{Arc, OnceLock, Weak};

/// A setting of a server that both the runtime API and another source can change. A new worker inherits the numbers.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ServerSetting {
    State = 1,
    Weight = 2,
    Maxconn = 3,
    CheckEnabled = 5,
    AgentEnabled = 6,
}

impl ServerSetting {
    pub(super) fn bit(self) -> u8 {
        1 << self as u8
    }
}

/// The relation of one instance of a server to the earlier and later ones.
#[derive(Debug, Default)]
pub(crate) struct History {
    is_staged: AtomicBool,
    is_readdressed: AtomicBool,
    /// The bits of the state and the weight, if a reload has carried them over. Service discovery then sets neither.
    inherited: AtomicU8,
    /// One bit for each *derived* setting: one whose value an agent check or `add server` has set, not an operator.
    pub(super) derived: AtomicU8,
    /// Locked while an agent's reply is applied, so that a reload never sees its values without their `derived` bits.
    pub(super) agent_reply: Mutex<()>,
    /// Keeps a retired instance from taking the requests of a newer plan. Queued requests have increasing numbers, called
    /// tickets, and the server takes only those below this limit from the backend's queue. 0 means no limit.
    pub(super) ticket_limit: AtomicU64,
    /// Cache for [`Server::line_hash`].
    line_hash: OnceLock<u64>,
    load: OnceLock<Arc<Mutex<SharedLoad>>>,
    /// The number of this instance's requests that [`SharedLoad::retired_requests`] includes.
    reported_requests: AtomicU32,
}

/// The load that the instances of one server share.
#[derive(Debug, Default)]
struct SharedLoad {
    current: Weak<Server>,
    /// Requests on earlier instances, which the current instance's `served` includes.
    retired_requests: u32,
}

impl History {
    /// Returns whether changes to the server must stay invisible: no log line, event or dequeued request.
    pub(crate) fn is_staged(&self) -> bool {
        self.is_staged.load(Relaxed)
    }

    pub(crate) fn set_staged(&self, is_staged: bool) {
        self.is_staged.store(is_staged, Relaxed);
    }

    /// Returns whether a command or script has set the server's address or host name.
    pub(crate) fn is_readdressed(&self) -> bool {
        self.is_readdressed.load(Relaxed)
    }

    pub(crate) fn mark_readdressed(&self) {
        self.is_readdressed.store(true, Relaxed);
    }

    pub(crate) fn has_inherited(&self, setting: ServerSetting) -> bool {
        self.inherited.load(Relaxed) & setting.bit() != 0
    }

    pub(super) fn mark_inherited(&self, setting: ServerSetting) {
        self.inherited.fetch_or(setting.bit(), Relaxed);
    }

    /// Presets the line hash to that of the server's `server-template` line. A reload then hashes that line once,
    /// instead of once for each of its servers.
    pub(crate) fn set_template_hash(&mut self, hash: u64) {
        self.line_hash = OnceLock::from(hash);
    }

    /// Records that a reload has kept this instance, which therefore inherits every setting.
    pub(crate) fn mark_reused(&self) {
        self.inherited.store(u8::MAX, Relaxed);
    }

    /// Returns whether the value of `setting` comes from an agent or from `add server`.
    pub(crate) fn is_derived(&self, setting: ServerSetting) -> bool {
        self.derived.load(Relaxed) & setting.bit() != 0
    }

    /// Records whether the value of `setting` comes from an agent or from `add server`. A reload that removes that
    /// source discards the value.
    pub(super) fn set_derived(&self, setting: ServerSetting, is_derived: bool) {
        if is_derived {
            self.derived.fetch_or(setting.bit(), Relaxed);
        } else {
            self.derived.fetch_and(!setting.bit(), Relaxed);
        }
    }
}

impl Server {
    /// Returns whether `add server` has created this server.
    pub(crate) fn is_added(&self) -> bool {
        self.dynamic && !self.discovered
    }

    /// Records that an operator chooses the value of `setting`, which then survives a reload that removes the agent. The
    /// result holds agents' replies back, which would otherwise be credited with the change.
    pub(crate) fn begin_operator_change(&self, setting: ServerSetting) -> MutexGuard<'_, ()> {
        let guard = self.history.agent_reply.lock();
        self.history.set_derived(setting, false);
        guard
    }

    /// Calls `apply`, which applies the reply of an agent check, and records which settings that agent has changed.
    pub fn track_agent_changes<T>(&self, apply: impl FnOnce() -> T) -> T {
        let _guard = self.history.agent_reply.lock();
        let admin = self.admin.load(Relaxed);
        let weight = self.weight.load(Relaxed);
        let maxconn = self.maxconn.load(Relaxed);
        let result = apply();

        if self.admin.load(Relaxed) != admin {
            self.history.set_derived(ServerSetting::State, true);
        }
        if self.weight.load(Relaxed) != weight {
            self.history.set_derived(ServerSetting::Weight, true);
        }
        if self.maxconn.load(Relaxed) != maxconn {
            self.history.set_derived(ServerSetting::Maxconn, true);
        }
        result
    }

    /// Returns the hash of the `server` line. It is slow to compute, and every reload compares it.
    pub(crate) fn line_hash(&self) -> u64 {
        *self.history.line_hash.get_or_init(|| pinned::local_hash(&self.config))
    }

    /// Returns the reporter of the server's state changes, unless the server is not part of the active plan.
    pub(super) fn announcer(&self) -> Option<Arc<Announcer>> {
        if self.is_active() { self.pool.announcer() } else { None }
    }

    /// Returns whether the server is neither staged nor retired.
    pub(super) fn is_active(&self) -> bool {
        !self.history.is_staged() && !self.retired.load(Relaxed)
    }

    /// Counts the requests of `previous`, and of the instances before it, against this server until they end.
    pub(crate) fn take_over_load(self: &Arc<Self>, previous: &Self) {
        let shared = previous.history.load.get_or_init(Arc::default);
        if self.history.load.set(Arc::clone(shared)).is_err() {
            // This instance already shares the load.
            return;
        }

        let mut load = shared.lock();
        // `previous.served` includes the requests of still older instances. Leave only its own requests there, and
        // add the total to this instance.
        let total = previous.served.fetch_sub(load.retired_requests, SeqCst);
        previous.history.reported_requests.store(total.saturating_sub(load.retired_requests), Relaxed);
        self.served.fetch_add(total, SeqCst);
        *load = SharedLoad { current: Arc::downgrade(self), retired_requests: total };
    }

    /// Returns the later instance that has taken over this server's load.
    pub(super) fn successor(&self) -> Option<Arc<Self>> {
        let current = self.history.load.get()?.lock().current.upgrade()?;
        (current.uid != self.uid).then_some(current)
    }

    /// Updates a retired server's part of the current instance's load.
    #[cold]
    pub(crate) fn report_load(&self) {
        let Some(shared) = self.history.load.get() else { return };
        let mut load = shared.lock();
        let Some(current) = load.current.upgrade().filter(|current| current.uid != self.uid) else { return };

        let served = self.served.load(SeqCst);
        let previously_reported = self.history.reported_requests.swap(served, Relaxed);
        // The difference is normally negative. Wrapping arithmetic makes the two additions below subtract it.
        let difference = served.wrapping_sub(previously_reported);
        load.retired_requests = load.retired_requests.wrapping_add(difference);
        current.served.fetch_add(difference, SeqCst);
        drop(load);
        current.pool.dispatch(&current);
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::change::ApplyChange;
    use crate::testing;
    use lb_wire::change::Change;
    use std::time::Duration;

    #[test]
    fn a_command_during_an_agents_reply_is_not_credited_to_the_agent() {
        let plan = testing::plan("backend b\n server s 127.0.0.1:1\n", None).unwrap();
        let server = plan.backends.load().named("b").unwrap().servers.find("s").unwrap();
        let change = Change::ServerMaxconn { backend: "b".into(), server: "s".into(), maxconn: 7 };
        std::thread::scope(|scope| {
            server.track_agent_changes(|| {
                scope.spawn(|| change.apply(&plan).unwrap());
                // Give the command time to overlap with the reply.
                std::thread::sleep(Duration::from_millis(50));
            });
        });
        assert_eq!(server.maxconn.load(Relaxed), 7);
        assert_eq!(server.history.derived.load(Relaxed), 0);
    }
}

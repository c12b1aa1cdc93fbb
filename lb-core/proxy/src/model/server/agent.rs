//! Marks what a server's agent changes, so that a node which cannot reach the agent still has its last report.

use super::{Cause as StateCause, Operational, Server, ServerSetting};
use crate::base::check::Status;
use crate::model::written::{self, Cause, Key, ServerField};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// The settings of a server that its agent can change.
#[derive(Clone, Copy, Debug)]
pub struct AgentSettings {
    admin: u8,
    weight: u32,
    maxconn: u32,
    is_up: bool,
}

impl Server {
    pub fn agent_settings(&self) -> AgentSettings {
        AgentSettings {
            admin: self.admin_state(),
            weight: self.weight(),
            maxconn: self.maxconn(),
            is_up: self.agent.as_ref().is_none_or(|agent| agent.last().health.is_up()),
        }
    }

    /// Marks the settings that a reply has changed since `before`, unless each node has an agent of its own.
    ///
    /// A node that has not caught up may still check an address that a command has replaced. Its first reply afterwards
    /// marks all that the agent has set.
    pub fn share_agent_changes(&self, before: AgentSettings) {
        let Some(agent) = &self.agent else { return };
        if agent.is_local() || !written::has_caught_up() {
            return;
        }
        let is_first = agent.record_shared_reply();
        let is_unshared = |setting| is_first && self.history.is_derived(setting);
        let after = self.agent_settings();
        let changes = [
            (ServerField::State, after.admin != before.admin || is_unshared(ServerSetting::State)),
            (ServerField::Weight, after.weight != before.weight || is_unshared(ServerSetting::Weight)),
            (ServerField::Maxconn, after.maxconn != before.maxconn || is_unshared(ServerSetting::Maxconn)),
            (ServerField::AgentHealth, after.is_up != before.is_up || (is_first && !after.is_up)),
        ];
        for (field, has_changed) in changes {
            if has_changed {
                let key = || Key::Server { backend: self.backend.clone(), server: self.name.clone(), field };
                // Any node may be the only one to get a reply.
                written::mark(Cause::Client, false, key);
            }
        }
    }

    /// Returns whether the agent's report to another node counts here. It does not while the agent replies to this node,
    /// or an agent that tells the nodes apart would make the settings flap.
    pub(crate) fn accepts_shared_report(&self) -> bool {
        self.agent.as_ref().is_some_and(|agent| {
            let has_replied =
                matches!(agent.last().report.status, Status::Checked | Status::L7Ok | Status::L7Status);
            !has_replied || !agent.enabled.load(Relaxed) || !written::has_caught_up()
        })
    }

    /// Adopts the health that the agent has reported to another node.
    pub(crate) fn adopt_agent_health(self: &Arc<Self>, is_up: bool) {
        let Some(agent) = &self.agent else { return };
        agent.set_health(|health| health.set(if is_up { health.top() } else { 0 }));
        if !agent.enabled.load(Relaxed) {
            return;
        }

        let cause = StateCause::Reason("agent's report to another node");
        if !is_up {
            self.turn(Operational::Stopped, cause);
        } else if self.state() == Operational::Stopped
            && self.check.as_ref().is_none_or(|check| check.allows_up())
        {
            self.turn(Operational::Running, cause);
        }
    }
}

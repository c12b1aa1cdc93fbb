//! Executes operators' commands on the cluster thread.

use super::Driver;
use super::outdated::require_current_successor;
use crate::control::{CommandReply, DriverCommand, ServeAloneError};
use crate::runtime::timeout;
use crate::state::{Record, State};
use lb_consensus::raft::{Error, Node, Role};
use std::sync::Arc;
use std::time::Duration;

/// Maximum wait for the local replica to apply a committed command.
const APPLY_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum wait for the only member of a cluster to elect itself.
const SELF_ELECTION_TIMEOUT: Duration = Duration::from_secs(30);

impl Driver {
    pub(super) fn execute(&mut self, command: DriverCommand) {
        let node = Arc::clone(&self.cx.node);
        match command {
            DriverCommand::StepDown => self.handover.request_step_down(&self.cx, &self.ranking, None),
            DriverCommand::StepDownTo(name) => {
                self.handover.request_step_down(&self.cx, &self.ranking, Some(name))
            }
            DriverCommand::Retire => {
                if self.lifecycle.retire() {
                    self.cx.config.backend.disable_keep_alive();
                }
            }
            DriverCommand::Stop => self.lifecycle.stop(),
            DriverCommand::Admit(member, reply) => {
                self.reply_with(reply, async move {
                    await_own_election(&node).await;
                    node.admit(member).await.map(drop)
                });
            }
            DriverCommand::Remove(id, reply) => self.reply_with(reply, async move { node.remove(id).await }),
            DriverCommand::Maintenance(name, on, reply) => {
                self.reply_with(reply, async move { set_maintenance(&node, &name, on).await });
            }
            DriverCommand::RequireCurrentSuccessor(name, reply) => {
                self.reply_with(reply, async move { require_current_successor(&node, &name).await });
            }
            DriverCommand::RequireEmpty(member, reply) => {
                self.reply_with(reply, async move { node.require_empty(member).await });
            }
            DriverCommand::ProbeOtherHolders(reply) => {
                self.serve_alone.probe_other_holders(&mut self.cx, reply)
            }
            DriverCommand::ServeAlone { is_forced, reply } => {
                let local = self.local();
                self.serve_alone.request_permit(&mut self.cx, local, is_forced, reply);
            }
            DriverCommand::EndServeAlone(reply) => {
                self.serve_alone.end_permit(&self.cx, ServeAloneError::Revoked);
                // The requester may have disconnected.
                let _ = reply.send(());
            }
            DriverCommand::SuspectPort(port) => self.cx.config.backend.suspect_port(port),
            DriverCommand::Recover(reply) => self.reply_with(reply, async move { node.recover().await }),
        }
    }

    /// Runs `work` in the background and sends its result to `reply`.
    fn reply_with(
        &mut self,
        reply: CommandReply,
        work: impl Future<Output = Result<(), Error>> + Send + 'static,
    ) {
        self.cx.tasks.spawn(async move {
            let result = work.await;
            // The requester may have disconnected.
            let _ = reply.send(result);
        });
    }
}

/// Waits until a node that has just become the only member leads its cluster.
async fn await_own_election(node: &Node) {
    let is_pending = || {
        let status = node.status();
        status.seats.len() == 1 && !status.removed && !(status.role == Role::Leader && status.settled)
    };
    let mut changes = node.changes();
    let wait = async {
        while is_pending() {
            if !changes.next().await {
                break;
            }
        }
    };
    // After a timeout, the caller's request fails with the reason.
    let _ = timeout(SELF_ELECTION_TIMEOUT, wait).await;
}

/// Commits the maintenance flag of node `name`, and waits until this node has applied it.
async fn set_maintenance(node: &Node, name: &str, on: bool) -> Result<(), Error> {
    let replica = node.replica();
    let seats = node.status().seats;
    let mut others =
        seats.iter().filter(|seat| seat.voter && !seat.member.witness && seat.member.name != name);
    if on && replica.look(|state, _| others.all(|seat| state.in_maintenance(&seat.member.name))) {
        return Err(Error::Settings(format!("{name} is the last node in service. Nothing was changed.")));
    }

    node.propose(Record::Maintenance { name, on }.encode()).await?;
    let is_applied = |state: &State, _| state.in_maintenance(name) == on;
    let mut applied = replica.places();
    let wait = async {
        while !replica.look(is_applied) {
            if applied.changed().await.is_err() {
                break;
            }
        }
    };
    // Ignore a timeout: Raft has committed the maintenance flag, even if this node has not applied it yet.
    let _ = timeout(APPLY_TIMEOUT, wait).await;
    Ok(())
}

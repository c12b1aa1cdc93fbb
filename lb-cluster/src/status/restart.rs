//! Makes nodes that restart for a reload take turns, so that a simultaneous reload keeps the quorum.
//!
//! A node sets its own flag in the Raft log and then reads the others' flags. Of two nodes that do so at once, at
//! least one sees the other's flag and withdraws. The flag of lb1 is stored as the maintenance flag of a made-up node,
//! `lb1 restarting`.

use super::Observer;
use crate::control::{DriverCommand, View};
use crate::runtime::{now, since};
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::sync::oneshot::error::TryRecvError;
use tokio::sync::oneshot::{self};

const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Time after which a node assumes that there is no quorum to commit a flag.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(3);
/// Time after which a node's restart counts as failed.
const RESTART_TIMEOUT: Duration = Duration::from_secs(45);
/// Time for a restarted node to send the list of the connections that it continues to drain. The holder waits for that
/// list only during the node's turn.
const LISTING_TIME: Duration = Duration::from_secs(1);
/// Maximum time for which a started node keeps clients waiting for its stick tables and a missed push. Without a
/// quorum, it never catches up.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);
/// Time for which a started node without a quorum waits for a push that it may have missed. It begins after the
/// election timeout, for which a starting node stays silent.
const CONTACT_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) fn restart_flag_name(node: &str) -> String {
    format!("{node} restarting")
}

impl Observer {
    /// Blocks until no other node is restarting, or until `is_wanted` returns false. Every starting node must call
    /// [`Self::end_restart_turn`].
    ///
    /// # Errors
    /// Fails if the restart could cause a long outage of the VIPs. With `is_forced`, a peer that has not rejoined after
    /// its own restart is no reason to fail.
    pub fn await_restart_turn(
        &self,
        is_forced: bool,
        mut is_wanted: impl FnMut() -> bool,
    ) -> Result<(), String> {
        if super::alone::is_serve_alone_on(self) {
            return Err(
                "A new worker would end 'cluster serve-alone'; reload when the quorum is back.".to_owned()
            );
        }

        let me = &self.about.me.name;
        // The lock keeps a concurrent `end_restart_turn` from clearing the flag that is set below.
        let mut is_restarting = self.flags.is_restarting.lock();
        // Nodes pause for different times, so that they do not collide again.
        let position = self.about.listed.iter().filter(|member| member.name < *me).count();
        let pause = POLL_INTERVAL * (1 + 3 * u32::try_from(position).unwrap_or(0));

        let mut awaited_peer = None;
        let mut began = now();
        while is_wanted() {
            if self.files.is_loading_rejected_version() {
                return Err("The cluster has rolled this version back.".to_owned());
            }
            let restarting = self.restarting_peer();
            if restarting != awaited_peer {
                awaited_peer = restarting;
                began = now();
            }

            match &awaited_peer {
                Some(peer) if since(began) >= RESTART_TIMEOUT && !is_forced => {
                    return Err(format!(
                        "{peer} has not rejoined after its reload, and this node might not either. Repair or \
                         remove {peer}, or use 'hard-reload'."
                    ));
                }
                Some(peer) if since(began) >= RESTART_TIMEOUT => {
                    // Without a quorum to clear the peer's flag, waiting is pointless.
                    let is_cleared = self.set_restart_flag(peer, false);
                    if !is_cleared {
                        break;
                    }
                }
                Some(_) => {}
                None => {
                    // Claim the turn, and withdraw if a peer has claimed it at the same time. If the flag cannot be
                    // committed, there is no quorum to protect, and the restart proceeds.
                    let is_set = self.set_restart_flag(me, true);
                    if self.restarting_peer().is_some() {
                        self.set_restart_flag(me, false);
                    } else if is_set || since(began) >= COMMIT_TIMEOUT {
                        break;
                    }
                }
            }
            std::thread::sleep(pause);
        }
        *is_restarting = true;
        Ok(())
    }

    /// Blocks until this node has rejoined the cluster or has stopped, and lets the next node restart.
    pub fn end_restart_turn(&self) {
        let began = now();
        let mut started = None;
        while !self.command_tx.is_closed() {
            let is_restarting = self.flags.is_restarting.lock();
            // Another restart has begun meanwhile, and the flag now belongs to that one.
            if *is_restarting {
                return;
            }
            if self.view().is_some() {
                started.get_or_insert_with(now);
            }
            let is_listing = self.keeps_connections() && started.is_none_or(|at| since(at) < LISTING_TIME);
            if !is_listing && self.try_end_turn(since(began)) {
                return;
            }
            drop(is_restarting);
            std::thread::sleep(5 * POLL_INTERVAL);
        }
    }

    /// Blocks until this newly started node runs the accepted version and, if it `has_tables`, has its peers' entries.
    /// Returns earlier once it holds a VIP, or has waited for too long.
    pub fn wait_until_current(&self, has_tables: bool) {
        let began = now();
        let holds_vip = || {
            let mut views = std::iter::once(&self.view).chain(self.groups.iter().map(|group| &group.view));
            views.any(|view| view.borrow().as_ref().is_some_and(|view| view.until.is_some()))
        };
        let lacks_tables = || has_tables && self.flags.catching_up.load(Relaxed);
        let lacks_version = || {
            let has_quorum = self.view.borrow().as_ref().is_some_and(|view| view.quorum);
            let may_get_quorum = since(began) < self.about.election.1 + CONTACT_TIMEOUT;
            (has_quorum || may_get_quorum) && self.files.awaits_version()
        };
        while (lacks_tables() || lacks_version()) && !holds_vip() && since(began) < CATCH_UP_TIMEOUT {
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Returns whether this node holds or drains any VIP group.
    fn keeps_connections(&self) -> bool {
        let mut flags = std::iter::once(&self.flags).chain(self.groups.iter().map(|group| &group.flags));
        flags.any(|flags| flags.keeps_connections.load(Relaxed))
    }

    /// Clears this node's flag if it has rejoined. Returns whether the turn is over.
    fn try_end_turn(&self, waited: Duration) -> bool {
        let is_current =
            |view: View| view.quorum && view.status.settled && view.status.applied == view.status.last;
        if !self.view().is_some_and(is_current) {
            return false;
        }

        let me = &self.about.me.name;
        let has_turn = self.replica.look(|state, _| state.in_maintenance(&restart_flag_name(me)));
        if !has_turn {
            return true;
        }
        // After a restart for a pushed configuration, make the other nodes wait until it has run here for a while.
        if self.files.is_unproven(waited) {
            return false;
        }
        self.set_restart_flag(me, false)
    }

    /// Returns what the restarted node needs in order to continue the trial of a pushed configuration.
    pub fn export_push(&self) -> Vec<u8> {
        self.files.export()
    }

    /// Restores the state from [`Self::export_push`]. `has_failed` is whether the new configuration failed to start.
    pub fn import_push(&self, state: &[u8], has_failed: bool) {
        self.files.import(state, has_failed);
    }

    /// Returns whether another node that can hold the VIPs is reachable.
    pub(crate) fn has_successor(&self) -> bool {
        let seats = self.view().map(|view| view.status.seats).unwrap_or_default();
        let is_candidate = |name: &str| {
            name != self.about.me.name
                && seats.iter().any(|seat| seat.member.name == name && seat.voter && !seat.member.witness)
        };
        self.report().nodes.iter().any(|node| is_candidate(&node.name) && node.reachable != Some(false))
    }

    fn restarting_peer(&self) -> Option<String> {
        let names = self.view()?.status.seats.into_iter().map(|seat| seat.member.name);
        let mut peers = names.filter(|name| *name != self.about.me.name);
        self.replica.look(|state, _| peers.find(|name| state.in_maintenance(&restart_flag_name(name))))
    }

    /// Sets or clears the restart flag of `node` in the Raft log. Returns whether the change was committed.
    fn set_restart_flag(&self, node: &str, on: bool) -> bool {
        let (reply, mut result) = oneshot::channel();
        // A failure drops `reply`, which ends the wait below.
        let _ = self.command_tx.try_send(DriverCommand::Maintenance(restart_flag_name(node), on, reply));
        let began = now();
        loop {
            match result.try_recv() {
                Err(TryRecvError::Empty) if since(began) < COMMIT_TIMEOUT => {
                    std::thread::sleep(POLL_INTERVAL)
                }
                result => return matches!(result, Ok(Ok(()))),
            }
        }
    }
}

//! Ends a server's sessions when it goes down (manual 5.2 "on-marked-down"), and those of backup servers when a
//! preferred server comes back up ("on-marked-up").
//!
//! A connected session is killed through the session table, as by `shutdown sessions`, and closes its own sockets.
//! A connection attempt is only interrupted, because its session may still be redispatched.

use super::Server;
use crate::model::exchange::Cause;
use arc_swap::ArcSwap;
use lb_wire::clock;
use lb_wire::sessions::{Entry, KillFlag};
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;
use tokio::sync::{Notify, watch};

/// The signals through which `on-marked-down` or `on-marked-up` ends a server's sessions. They are stored in
/// [`Server::kill_registry`], which is only set if one of those options affects the server.
#[derive(Debug, Default)]
pub struct KillRegistry {
    /// The status of all sessions that have connected since the last kill.
    status: Arc<ArcSwap<KillStatus>>,
    /// Wakes the connection attempts that `on-marked-down` ends.
    marked_down: Arc<Notify>,
    /// When `on-marked-up` last ended the sessions.
    marked_up: watch::Sender<Option<Instant>>,
}

/// Records whether and why a server state change has ended a connection's session.
#[derive(Debug, Default)]
pub struct KillStatus(KillFlag);

impl KillStatus {
    /// Decodes the reason of a server's [`KillFlag`].
    pub(crate) fn cause_of(reason: u8) -> Option<Cause> {
        [Cause::Down, Cause::Up].into_iter().find(|cause| *cause as u8 == reason)
    }
}

/// Handle that lets a server's state changes end a session, until it is dropped.
#[derive(Debug)]
pub(crate) struct KillHandle {
    /// A clone of the status's flag in an `Arc` of its own. The session table holds a weak reference to that `Arc`,
    /// so dropping this handle protects the session from later kills.
    flag: Arc<KillFlag>,
}

impl KillHandle {
    /// Links the session `entry` to this handle, so that raising the flag kills that session.
    pub(crate) fn attach(&self, entry: &Entry) {
        entry.follow(&self.flag);
    }
}

impl Server {
    /// Returns the handle for a session that has just connected, if a state change may end it.
    #[inline]
    pub(crate) fn kill_handle(&self) -> Option<KillHandle> {
        let status = self.kill_registry.get()?.status.load_full();
        // The server may have gone down just before the status was loaded. `on-marked-down` would then have missed
        // this session, so apply it again.
        if !self.up() {
            self.apply_on_marked_down();
        }
        Some(KillHandle { flag: Arc::new(status.0.clone()) })
    }

    /// Makes this server's state changes also end the connections of `previous`, which a reload has replaced.
    pub(crate) fn take_over_connections(&self, previous: &Self) {
        if let Some(registry) = previous.kill_registry.get()
            && self.address() == previous.address()
        {
            self.kill_registry.get_or_init(|| KillRegistry {
                status: Arc::clone(&registry.status),
                marked_down: Arc::clone(&registry.marked_down),
                marked_up: registry.marked_up.clone(),
            });
        }
    }

    /// Kills the connected sessions, and interrupts the connection attempts.
    fn kill_sessions(&self, cause: Cause) {
        let Some(registry) = self.kill_registry.get() else { return };
        if self.history.is_staged() {
            return;
        }

        // A multiplexed connection outlives its killed streams, and may lead to a dead machine, so stop reusing it.
        if cause == Cause::Down && self.http_versions().may_share {
            self.retire_connections();
        }

        // Later sessions get a new status, so only the current ones see the flag.
        let status = registry.status.swap(Arc::default());
        status.0.raise(cause as u8);
        if cause == Cause::Down {
            registry.marked_down.notify_waiters();
        } else {
            registry.marked_up.send_replace(Some(Instant::now()));
        }
    }

    /// Waits until `on-marked-down` or `on-marked-up` ends this server's sessions, and returns the cause. A session
    /// that `may_use_down_server` ignores the former.
    pub(crate) async fn wait_for_shutdown(&self, may_use_down_server: bool) -> Cause {
        let Some(registry) = self.kill_registry.get() else { return pending().await };
        let marked_down = async {
            // Subscribe before checking the state, so that no change is missed. A server that is already down
            // completes this future at once.
            let notified = registry.marked_down.notified();
            if self.up() || self.is_in_panic() {
                notified.await;
            }
        };
        let marked_up = async {
            // `clock::now` is cached from before this session selected the server. Comparing with it therefore also
            // detects a kill that another thread made between the selection and this call.
            let selected_at = Some(clock::now());
            // The wait cannot fail, because `registry` holds the sender.
            _ = registry.marked_up.subscribe().wait_for(|killed_at| *killed_at > selected_at).await;
        };

        tokio::select! {
            biased;
            () = marked_down, if self.config.check.shutdown_sessions && !may_use_down_server => Cause::Down,
            () = marked_up, if self.config.backup => Cause::Up,
            else => pending().await,
        }
    }

    /// Applies `on-marked-down shutdown-sessions`.
    pub(super) fn apply_on_marked_down(&self) {
        if self.config.check.shutdown_sessions && !self.is_in_panic() {
            self.kill_sessions(Cause::Down);
        }
    }

    /// Applies `on-marked-up shutdown-backup-sessions`. In a backend where any server has that option, a backup server
    /// that takes over from another one ends that one's sessions too, so that all sessions stay on one server.
    pub(super) fn apply_on_marked_up(&self) {
        let is_backup = self.config.backup;
        let may_displace =
            if is_backup { self.rotating.load(Relaxed) } else { self.config.check.shutdown_backup_sessions };
        if !may_displace || !self.usable() || self.is_unchecked() {
            return;
        }
        let Some(announcer) = self.pool.announcer() else { return };
        let Some(servers) = announcer.servers.upgrade() else { return };
        let servers = servers.load();
        if !servers.iter().any(|server| server.config.check.shutdown_backup_sessions) {
            return;
        }

        for server in servers.iter().filter(|server| server.config.backup) {
            if !is_backup || (server.usable() && !server.rotating.load(Relaxed)) {
                // The queued requests would otherwise take the slots of the killed sessions.
                self.pool.flush_server_queue(server);
                server.kill_sessions(Cause::Up);
            }
        }
    }
}

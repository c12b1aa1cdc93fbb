//! Schedules the running recoveries, and holds and releases their packets in batches.
//!
//! A *recovery* rebuilds the two sockets of another node's session. Until they exist, the session's packets are *held*:
//! an nftables table drops them and reports their headers, so that the kernel does not reset the connections.

use super::conntrack::Conntrack;
use super::hold::PacketHold;
use super::recovery::{Recovery, Sockets, Step};
use super::segment::RawSender;
use super::wire::{MAX_BACKLOG, MAX_SESSIONS, Reply, attach};
use crate::kernel::Connection;
use std::collections::{BTreeSet, HashMap};
use std::io;
use std::os::fd::OwnedFd;
use std::time::Instant;

/// Maximum number of steps between two readings of the requests and the held segments.
const MAX_STEPS_PER_POLL: usize = 250;

pub(super) struct Recoveries {
    pub(super) hold: PacketHold,
    /// Each recovery with the time of its next step, if it has started.
    by_id: HashMap<u64, (Recovery, Option<Instant>)>,
    /// The connections whose packets are held, or will be at the next start.
    held: HashMap<Connection, u64>,
    schedule: BTreeSet<(Instant, u64)>,
    /// Connections that are no longer held, and that `apply_releases` has yet to delete from the nftables table.
    released: Vec<Connection>,
    /// Total size of the data that previous holders have transferred for these sessions.
    backlog_bytes: usize,
}

impl Recoveries {
    pub(super) fn new(hold: PacketHold) -> Self {
        Self {
            hold,
            by_id: HashMap::new(),
            held: HashMap::new(),
            schedule: BTreeSet::new(),
            released: Vec::new(),
            backlog_bytes: 0,
        }
    }

    pub(super) fn prepare(&mut self, id: u64, recovery: Recovery) -> io::Result<()> {
        let connections = recovery.record.connections();
        let backlog_bytes = self.backlog_bytes + recovery.backlog_lengths().iter().sum::<usize>();
        if self.by_id.len() >= MAX_SESSIONS || backlog_bytes > MAX_BACKLOG {
            return Err(io::Error::other("too many sessions are being resumed"));
        }
        if self.by_id.contains_key(&id)
            || connections.iter().any(|connection| self.held.contains_key(connection))
        {
            return Err(io::ErrorKind::AddrInUse.into());
        }

        self.backlog_bytes = backlog_bytes;
        self.held.extend(connections.map(|connection| (connection, id)));
        self.by_id.insert(id, (recovery, None));
        Ok(())
    }

    /// Starts the prepared recoveries. If their packets cannot be held, they run into their timeout.
    pub(super) fn start(&mut self, conntrack: &mut Conntrack) -> io::Result<()> {
        self.apply_releases();
        let now = Instant::now();
        let mut connections = Vec::new();
        for (id, (recovery, due)) in self.by_id.iter_mut().filter(|(_, (_, due))| due.is_none()) {
            connections.extend(recovery.record.connections());
            *due = Some(now);
            self.schedule.insert((now, *id));
        }

        let result = self.hold.add(&connections);
        self.hold.unmute();
        conntrack.track(&connections);
        conntrack.disable_window_checks(&connections);
        result
    }

    /// Ends a recovery silently, and returns an attachment with what it has received.
    pub(super) fn abandon(&mut self, id: u64) -> io::Result<OwnedFd> {
        let (recovery, _) = self.by_id.get_mut(&id).ok_or(io::ErrorKind::NotFound)?;
        let received = attach(&recovery.abandon_silently()?)?;
        self.remove(id);
        Ok(received)
    }

    pub(super) fn await_backlogs(&mut self) {
        let now = Instant::now();
        for (recovery, _) in self.by_id.values_mut() {
            recovery.await_backlogs(now);
        }
    }

    pub(super) fn remove(&mut self, id: u64) {
        self.queue_release(id);
        if let Some((recovery, due)) = self.by_id.remove(&id) {
            self.backlog_bytes -= recovery.backlog_lengths().iter().sum::<usize>();
            if let Some(due) = due {
                self.schedule.remove(&(due, id));
            }
        }
    }

    pub(super) fn due(&self) -> Option<Instant> {
        self.schedule.first().map(|(due, _)| *due)
    }

    /// Reads the held segments and runs the steps that are due. Returns the results of the recoveries that have ended.
    pub(super) fn poll(&mut self, sender: &RawSender) -> Vec<(u64, Reply, Option<Sockets>)> {
        let now = Instant::now();
        // Sessions that can finish go before those that have yet to be probed.
        let front_of_queue = self.due().map_or(now, |due| due.min(now));
        for segment in self.hold.take_segments() {
            let Some(&id) = self.held.get(&segment.connection) else { continue };
            let Some((recovery, _)) = self.by_id.get_mut(&id) else { continue };
            let is_due = recovery.observe(&segment);
            if is_due {
                self.reschedule(id, front_of_queue);
            }
        }

        let due: Vec<_> =
            self.schedule.range(..=(now, u64::MAX)).take(MAX_STEPS_PER_POLL).map(|(_, id)| *id).collect();
        let mut results = Vec::new();
        for id in due {
            let Some((recovery, _)) = self.by_id.get_mut(&id) else { continue };
            match recovery.step(now, sender) {
                Step::Wait(delay) => self.reschedule(id, now + delay),
                Step::Rebuilt => self.queue_release(id),
                Step::Recovered(sockets, continuations) => {
                    results.push((id, Reply::Recovered(continuations), Some(sockets)));
                }
                Step::Lost { had_ended } => results.push((id, Reply::Lost { had_ended }, None)),
            }
        }

        for (id, ..) in &results {
            self.remove(*id);
        }
        self.apply_releases();
        results
    }

    fn reschedule(&mut self, id: u64, at: Instant) {
        if let Some((_, Some(due))) = self.by_id.get_mut(&id) {
            self.schedule.remove(&(*due, id));
            *due = at;
            self.schedule.insert((at, id));
        }
    }

    fn queue_release(&mut self, id: u64) {
        let Some((recovery, _)) = self.by_id.get(&id) else { return };
        for connection in recovery.record.connections() {
            if self.held.get(&connection) == Some(&id) {
                self.held.remove(&connection);
                self.released.push(connection);
            }
        }
    }

    fn apply_releases(&mut self) {
        let released = std::mem::take(&mut self.released);
        if self.held.is_empty() {
            self.hold.uninstall();
        } else {
            self.hold.release(&released);
        }
    }
}

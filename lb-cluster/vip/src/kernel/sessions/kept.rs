//! Keeps duplicates of the worker's session sockets in the monitor, its privileged parent, in case the worker fails.
//!
//! While a worker hangs, the kernel keeps acknowledging bytes, which the peers therefore never retransmit. The next
//! holder waits for exactly those bytes. So once the VIPs have left, the monitor *replays* them to the VIP, as duplicates
//! of the peers' segments. TCP tolerates duplicates, so this needs no agreement with the worker or the next holder.

use super::repair;
use super::segment::RawSender;
use super::unread::{self, CounterOrigin, Unread};
use super::wire::MAX_SESSIONS;
use crate::kernel::relay::encoding::LOOPBACK;
use crate::kernel::stranded::own_addresses;
use lb_wire::lease::failover::{SIDES, opposite};
use std::collections::HashMap;
use std::net::{IpAddr, TcpStream};
use std::thread::sleep;
use std::time::{Duration, Instant};

/// Interval between checks whether this node still has the VIPs.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Time for which the sockets of a dead worker stay open and drop packets, so that the kernel sends no resets. By
/// then, the VIP agent has blocked all traffic to the VIPs.
const GUARD_DELAY: Duration = Duration::from_millis(250);
/// Milliseconds between the rounds of a replay, because nothing reports when the next holder has rebuilt a socket.
/// Their sum delays the restart after a crash.
const REPLAY_DELAYS_MS: [u64; 9] = [100, 100, 200, 200, 400, 500, 500, 1000, 1000];
/// Size from which a replay takes no further sessions, in bytes.
const MAX_REPLAY_SIZE: usize = 8 << 20;

pub(super) struct SocketKeeper {
    sessions: HashMap<u64, Session>,
    next_check: Instant,
    /// Exists from the departure of the VIPs until their return.
    replay: Option<Replay>,
}

struct Session {
    /// The offsets that convert each socket's byte counters to sequence numbers.
    origins: [CounterOrigin; 2],
    /// `None` while no other node has the session's record. The worker's death must then reset the connections.
    sockets: Option<[TcpStream; 2]>,
}

impl SocketKeeper {
    pub(super) fn new() -> Self {
        Self { sessions: HashMap::new(), next_check: Instant::now(), replay: None }
    }

    pub(super) fn insert(&mut self, id: u64, sockets: [TcpStream; 2], origins: [CounterOrigin; 2]) {
        if self.sessions.len() < MAX_SESSIONS {
            self.sessions.insert(id, Session { origins, sockets: Some(sockets) });
        }
    }

    pub(super) fn set_sockets(&mut self, id: u64, sockets: Option<[TcpStream; 2]>) {
        if let Some(session) = self.sessions.get_mut(&id) {
            session.sockets = sockets;
        }
    }

    pub(super) fn remove(&mut self, id: u64) {
        self.sessions.remove(&id);
    }

    /// Returns the time at which [`Self::poll`] must be called next.
    pub(super) fn due(&self) -> Option<Instant> {
        let is_replaying = self.replay.as_ref().is_some_and(|replay| replay.due.is_some());
        (is_replaying || !self.sessions.is_empty()).then_some(self.next_check)
    }

    /// Replays the unread bytes if the VIPs have left this node. This happens even while the worker is alive, because
    /// the next holder would give up before a hanging worker dies.
    pub(super) fn poll(&mut self, sender: &RawSender) {
        let now = Instant::now();
        if self.due().is_none_or(|due| now < due) {
            return;
        }
        self.next_check = now + CHECK_INTERVAL;

        let vip = self.sockets().find_map(|socket| socket.local_addr().ok());
        if vip.is_some_and(|vip| is_on_this_node(vip.ip().to_canonical())) {
            self.replay = None;
            return;
        }
        let mut replay = self.take_or_start_replay(now);
        replay.send_if_due(sender, now);
        self.replay = Some(replay);
    }

    /// Closes the sockets of a dead worker without notifying their peers, and completes the replay.
    pub(super) fn finish(mut self, sender: &RawSender) {
        let mut is_absorbing = false;
        for socket in self.sockets() {
            is_absorbing |= repair::drop_packets(socket).is_ok();
        }
        if is_absorbing {
            sleep(GUARD_DELAY);
        }

        let mut replay = self.take_or_start_replay(Instant::now());
        for socket in self.sockets() {
            // A socket that cannot be frozen resets its peer, which is safe.
            let _ = repair::freeze(socket);
        }
        self.sessions.clear();

        while let Some(due) = replay.due {
            sleep(due.saturating_duration_since(Instant::now()));
            replay.send_if_due(sender, Instant::now());
        }
    }

    fn sockets(&self) -> impl Iterator<Item = &TcpStream> {
        self.sessions.values().filter_map(|session| session.sockets.as_ref()).flatten()
    }

    fn take_or_start_replay(&mut self, now: Instant) -> Replay {
        if let Some(replay) = self.replay.take() {
            return replay;
        }

        let mut queues = Vec::new();
        let mut size = 0;
        for session in self.sessions.values() {
            for queue in SIDES.into_iter().filter_map(|side| session.unread(side)) {
                size += queue.bytes.len();
                queues.push(queue);
            }
            if size >= MAX_REPLAY_SIZE {
                break;
            }
        }
        Replay { due: (!queues.is_empty()).then_some(now), queues, rounds: 0 }
    }
}

impl Session {
    fn unread(&self, side: usize) -> Option<Unread> {
        let sockets = self.sockets.as_ref()?;
        // A FIN stays in the receive queue after the worker has relayed it, and must not be replayed then.
        if !unread::can_send(&sockets[opposite(side)]) {
            return None;
        }
        Unread::copy(&sockets[side], self.origins[side])
    }
}

struct Replay {
    queues: Vec<Unread>,
    rounds: usize,
    /// Time of the next round, if there is one.
    due: Option<Instant>,
}

impl Replay {
    fn send_if_due(&mut self, sender: &RawSender, now: Instant) {
        if self.due.is_none_or(|due| now < due) {
            return;
        }
        for queue in &self.queues {
            queue.replay(sender);
        }

        self.due = REPLAY_DELAYS_MS.get(self.rounds).map(|delay| now + Duration::from_millis(*delay));
        self.rounds += 1;
        if self.due.is_none() {
            self.queues = Vec::new();
        }
    }
}

fn is_on_this_node(vip: IpAddr) -> bool {
    // The route is cheaper to check, but on a draining node it leads to the holder.
    super::interface_to(vip, None).is_some_and(|name| name == LOOPBACK)
        || own_addresses().is_ok_and(|own| own.contains(&vip))
}

//! Client of the VIP agent. Commands are sent without waiting, and status reports arrive
//! asynchronously.

use super::wire::{PACKET, TOGETHER, encode};
use super::{Order, Report, Service};
use crate::runtime::{now, since};
use crate::vip::kernel::{Connection, MOST, Place, Placed, connections, on_clock, places};
use crate::vip::lease::LATENESS;
use crate::vip::{Hands, Sense};
use nix::errno::Errno;
use nix::sys::socket::{MsgFlags, Shutdown, recv, send, shutdown};
use std::os::fd::{AsRawFd, OwnedFd};
use std::time::{Duration, Instant};

/// Time for which a guard whose installation is unconfirmed counts as installed.
const PATIENCE: Duration = Duration::from_millis(100);
/// Time within which a healthy agent acknowledges a command.
const SILENCE: Duration = Duration::from_millis(100);

/// Client of a VIP agent. Dropping it stops the agent and joins its thread if it owns it.
#[derive(Debug)]
pub struct Remote {
    orders: OwnedFd,
    sent: u64,
    heard: Report,
    /// Sequence number and send time of the last command to install the guard.
    building: (u64, Option<Instant>),
    /// Value of [`Report::stirred`] at the last poll.
    stirred: u64,
    /// Latest time until which the guard may be open, even if the agent has died.
    open: Option<Instant>,
    /// Sequence number and send time of the oldest unacknowledged command.
    waiting: Option<(u64, Instant)>,
    /// Whether the channel to the agent has failed.
    lost: bool,
    service: Option<Service>,
    /// VIPs and their interfaces, if their connections can survive a handover.
    placed: Vec<Placed>,
}

impl Remote {
    pub(super) fn new(orders: OwnedFd) -> Self {
        let heard = Report::default();
        Self {
            orders,
            sent: 0,
            heard,
            building: (0, None),
            stirred: 0,
            open: None,
            waiting: None,
            lost: false,
            service: None,
            placed: Vec::new(),
        }
    }

    /// Takes ownership of an agent thread in this process, to join it on drop.
    pub fn with(mut self, service: Service) -> Self {
        self.service = Some(service);
        self
    }

    /// Lets connections to these VIPs continue on this node after a handover.
    pub fn at(mut self, placed: Vec<Placed>) -> Self {
        self.placed = placed;
        self
    }

    fn order(&mut self, order: &Order) {
        match send(self.orders.as_raw_fd(), &encode(order), MsgFlags::MSG_NOSIGNAL) {
            Ok(_) => {
                self.sent += 1;
                self.waiting.get_or_insert_with(|| (self.sent, now()));
            }
            Err(error) => {
                tracing::debug!("cluster: an order to the keeper is lost: {error}");
                self.lost = true;
            }
        }
    }

    fn listen(&mut self) {
        let mut packet = [0; PACKET];
        loop {
            match recv(self.orders.as_raw_fd(), &mut packet, MsgFlags::empty()) {
                Ok(0) => return self.lost = true,
                Ok(length) => match postcard::from_bytes(packet.get(..length).unwrap_or_default()) {
                    Ok(report) => {
                        self.heard = report;
                        self.waiting = self.waiting.filter(|(number, _)| report.done < *number);
                    }
                    Err(_) => return self.lost = true,
                },
                Err(Errno::EINTR) => {}
                Err(Errno::EAGAIN) => return,
                Err(_) => return self.lost = true,
            }
        }
    }

    /// Returns whether the agent has executed all commands or its last lease has expired. In the
    /// latter case the kernel has closed the guard, even if the agent is dead or stalled.
    fn is_settled(&self) -> bool {
        let done = !self.lost && self.heard.done == self.sent;
        done || self.open.is_none_or(|until| now() >= until + LATENESS)
    }

    /// Returns whether the agent appears stalled, having left a command unacknowledged for
    /// `SILENCE`.
    fn is_silent(&self) -> bool {
        self.waiting.is_some_and(|(_, begun)| since(begun) >= SILENCE)
    }

    fn is_guarded(&self) -> bool {
        let (number, begun) = self.building;
        let is_heard = self.heard.done >= number;
        let is_new = begun.is_some_and(|begun| since(begun) < PATIENCE);
        !self.lost && if is_heard { self.heard.guarded } else { is_new }
    }
}

impl Drop for Remote {
    fn drop(&mut self) {
        if let Some(service) = self.service.take() {
            let _ = shutdown(self.orders.as_raw_fd(), Shutdown::Both);
            service.wait();
        }
    }
}

impl Hands for Remote {
    fn rebuild(&mut self) {
        self.order(&Order::Rebuild);
        self.building = (self.sent, Some(now()));
    }

    fn guard(&mut self, until: Instant) {
        self.open = self.open.max(Some(until));
        self.order(&Order::Guard(on_clock(until)));
    }

    fn close(&mut self) {
        self.order(&Order::Close);
    }

    fn address(&mut self) {
        self.order(&Order::Address);
    }

    fn remove(&mut self) {
        self.order(&Order::Remove);
    }

    fn announce(&mut self) {
        self.order(&Order::Announce);
    }

    fn spares(&self) -> bool {
        !self.lost && !self.placed.is_empty()
    }

    fn places(&mut self) -> Vec<Place> {
        places(&self.placed)
    }

    fn lister(&self) -> Box<dyn FnOnce() -> Vec<Connection> + Send> {
        let addresses: Vec<_> = self.placed.iter().map(|placed| placed.ip).collect();
        Box::new(move || {
            connections(&addresses, MOST).unwrap_or_else(|error| {
                tracing::warn!("cluster: connections cannot be listed: {error}");
                Vec::new()
            })
        })
    }

    fn drain(&mut self, until: Instant) {
        self.order(&Order::Drain(on_clock(until)));
    }

    fn relay(&mut self, places: &[Place]) {
        self.order(&Order::Relay(places.to_vec()));
    }

    fn name(&mut self, connections: &[Connection]) {
        connections.chunks(TOGETHER).for_each(|some| self.order(&Order::Name(some.to_vec())));
    }

    fn settle(&mut self) {
        self.order(&Order::Settle);
    }

    fn relay_no_more(&mut self, places: &[Place]) {
        self.order(&Order::RelayNoMore(places.to_vec()));
    }

    fn sense(&mut self) -> Sense {
        self.listen();
        let stirred = self.heard.stirred != std::mem::replace(&mut self.stirred, self.heard.stirred);
        Sense {
            guarded: self.is_guarded(),
            settled: self.is_settled(),
            fit: !self.lost && !self.is_silent() && self.heard.able && self.heard.carrier,
            stirred,
            claims: self.heard.claims,
            fenced: self.heard.fenced,
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::super::pair;
    use super::*;

    #[test]
    fn a_guard_counts_as_built_until_the_keeper_says_what_became_of_it() {
        let (mut remote, keeper) = pair().unwrap();
        assert!(!remote.sense().guarded && !remote.sense().fit);
        remote.close();
        remote.rebuild();
        remote.guard(Instant::now());
        assert!(remote.sense().guarded);
        let say = |report: Report| {
            send(keeper.as_raw_fd(), &encode(&report), MsgFlags::empty()).unwrap();
        };
        // A report that predates the rebuild command does not affect the guard status.
        say(Report { done: 1, carrier: true, able: true, ..Report::default() });
        assert!(remote.sense().guarded && remote.sense().fit);
        say(Report { done: 2, ..Report::default() });
        assert!(!remote.sense().guarded && !remote.sense().fit);
        say(Report { done: 3, guarded: true, stirred: 1, ..Report::default() });
        assert!(remote.sense().guarded && remote.sense().settled);
        remote.close();
        assert!(!remote.sense().settled);
        drop(keeper);
        assert!(!remote.sense().guarded);
    }

    /// After the agent dies, the kernel keeps the guard open until the lease expires.
    #[test]
    fn what_a_dead_keeper_has_opened_is_closed_when_its_lease_is_over() {
        let (mut remote, keeper) = pair().unwrap();
        remote.guard(Instant::now() + Duration::from_millis(60));
        drop(keeper);
        remote.close();
        let begun = Instant::now();
        assert!(!remote.sense().settled && !remote.sense().fit);
        while !remote.sense().settled {
            std::thread::sleep(Duration::from_millis(1));
        }
        assert!(begun.elapsed() >= Duration::from_millis(60));
    }

    #[test]
    fn a_keeper_that_does_not_answer_makes_a_node_unfit() {
        let (mut remote, keeper) = pair().unwrap();
        let say = |done| {
            let report = Report { done, able: true, carrier: true, ..Report::default() };
            send(keeper.as_raw_fd(), &encode(&report), MsgFlags::empty()).unwrap();
        };
        say(0);
        remote.address();
        assert!(remote.sense().fit);
        std::thread::sleep(SILENCE);
        assert!(!remote.sense().fit);
        say(1);
        assert!(remote.sense().fit);
    }

    #[test]
    fn it_is_stirred_once() {
        let (mut remote, keeper) = pair().unwrap();
        let report = Report { stirred: 2, ..Report::default() };
        send(keeper.as_raw_fd(), &encode(&report), MsgFlags::empty()).unwrap();
        assert!(remote.sense().stirred && !remote.sense().stirred);
    }
}

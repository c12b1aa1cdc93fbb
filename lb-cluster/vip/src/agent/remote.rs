//! Client of the VIP agent. Commands are sent without waiting, and status reports arrive
//! asynchronously.
//!
//! Each report counts the commands executed so far, which acknowledges them. The *guard* is the packet filter that
//! blocks the VIPs without a lease. After a handover, the previous holder *drains*: it keeps serving its open
//! connections, whose packets the new holder's *relay* forwards to it.

use super::wire::{CONNECTIONS_PER_COMMAND, Command};
use super::{Order, Report, Service};
use crate::kernel::quic::MAX_QUIC_LOCATIONS;
use crate::kernel::{
    Connection, InterfaceAddress, MAX_RELAYED_CONNECTIONS, MAX_VIPS, Unanswered, VipLocation, connections,
    on_clock, places,
};
use crate::lease::MAX_GUARD_DELAY;
use crate::runtime::{now, since};
use crate::{VipBackend, VipStatus};
use lb_wire::channel::Channel;
use std::collections::{BTreeSet, VecDeque};
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

/// Time for which the agent may wait for a kernel lock before this node is unable to hold the VIPs. Until then, a
/// command to install the guard is assumed to succeed.
const STALL_TIMEOUT: Duration = Duration::from_millis(500);
/// Number of unacknowledged commands above which periodic ones are dropped, so that they cannot fill the socket.
const MAX_UNACKED_COMMANDS: u64 = 64;
/// Time within which a healthy agent acknowledges a command.
const ACK_TIMEOUT: Duration = Duration::from_millis(100);

/// Connection lists are sent to the agent only while fewer than this many commands are unacknowledged. The
/// lists are large and could otherwise fill the socket buffer, leaving no room for lease renewals.
const RELAY_WINDOW: u64 = 4;
/// Maximum number of queued commands that tell the agent which connections to forward to another node.
const MAX_RELAY_BACKLOG: usize = 4 * MAX_RELAYED_CONNECTIONS / CONNECTIONS_PER_COMMAND;

/// A command whose acknowledgement the client tracks.
#[derive(Clone, Copy, Debug)]
struct SentCommand {
    sequence: u64,
    sent_at: Instant,
}

/// Client of a VIP agent. Dropping the client stops the agent, and joins the agent's thread if the client
/// owns that thread.
#[derive(Debug)]
pub struct Remote {
    channel: Channel<Command, Report>,
    /// Number of commands sent so far.
    sent: u64,
    last_report: Report,
    /// The last command to install the guard (the VIP packet filter).
    last_rebuild: Option<SentCommand>,
    /// Value of [`Report::stirred`] at the last poll. A change means that the VIPs must be announced again.
    announcement_requests: u64,
    /// Latest time until which the nftables guard may admit VIP traffic, even if the agent has died.
    open_until: Option<Instant>,
    oldest_unacked: Option<SentCommand>,
    /// Whether the channel to the agent has failed.
    is_disconnected: bool,
    /// Commands for the connection relay (which forwards packets to a draining node) that have not been
    /// sent to the agent yet, in order.
    relay_backlog: VecDeque<Command>,
    /// Sequence number of the last command that starts a relay.
    last_relay_start: u64,
    service: Option<Service>,
    /// The VIPs whose established connections can drain after a handover, with their interfaces. Empty if
    /// draining is disabled.
    vips: Vec<InterfaceAddress>,
    /// The message with which the agent notifies the peers if this process exits, as last sent to the agent.
    farewell: Vec<u8>,
}

impl Remote {
    pub(super) fn new(channel: Channel<Command, Report>) -> Self {
        let last_report = Report::default();
        Self {
            channel,
            sent: 0,
            last_report,
            last_rebuild: None,
            announcement_requests: 0,
            open_until: None,
            oldest_unacked: None,
            is_disconnected: false,
            relay_backlog: VecDeque::new(),
            last_relay_start: 0,
            service: None,
            vips: Vec::new(),
            farewell: Vec::new(),
        }
    }

    /// Takes ownership of the agent's thread, so that dropping this client joins it.
    pub fn with(mut self, service: Service) -> Self {
        self.service = Some(service);
        self
    }

    /// Enables connection draining for the VIPs in `vips`: after a handover, this node keeps serving their
    /// established connections.
    pub fn at(mut self, vips: Vec<InterfaceAddress>) -> Self {
        self.vips = vips;
        self
    }

    /// Filters a peer's `locations` down to its QUIC sockets and the VIPs that this node has too, without duplicates.
    /// The peer's configuration may list other VIPs.
    fn known_locations(&self, locations: &[VipLocation]) -> Vec<VipLocation> {
        let mut own: BTreeSet<_> = self.vips.iter().map(|vip| vip.ip).collect();
        let sockets =
            locations.iter().filter(|location| location.quic_socket().is_some()).take(MAX_QUIC_LOCATIONS);
        let mut known = Vec::new();
        for location in locations {
            if own.remove(&location.ip) {
                known.push(*location);
            }
        }
        known.extend(sockets);
        known
    }

    fn send_order(&mut self, order: &Order) {
        let is_periodic = matches!(order, Order::Guard(_) | Order::Address | Order::Announce);
        if !is_periodic || self.sent.saturating_sub(self.last_report.done) < MAX_UNACKED_COMMANDS {
            self.send_now(&Command::Order(order.clone()));
        }
    }

    /// Sends the agent a command for the connection relay, which forwards packets to a draining node after
    /// a handover. Relay commands are sent in order.
    fn send_relay_command(&mut self, command: Command) {
        let is_list = matches!(command, Command::Route(..) | Command::Disown(_));
        if is_list && self.relay_backlog.len() >= MAX_RELAY_BACKLOG {
            tracing::warn!("cluster: cannot update the connection relay: too many updates are waiting");
            return;
        }
        if !is_list && self.relay_backlog.is_empty() {
            self.send_now(&command);
            return;
        }

        self.relay_backlog.push_back(command);
        self.flush_relay_backlog();
    }

    fn flush_relay_backlog(&mut self) {
        while self.sent.saturating_sub(self.last_report.done) < RELAY_WINDOW
            && let Some(command) = self.relay_backlog.pop_front()
        {
            self.send_now(&command);
        }
    }

    fn send_now(&mut self, command: &Command) {
        match self.channel.send(command) {
            Ok(()) => {
                self.sent += 1;
                if matches!(command, Command::Order(Order::Relay(_))) {
                    self.last_relay_start = self.sent;
                }
                self.oldest_unacked
                    .get_or_insert_with(|| SentCommand { sequence: self.sent, sent_at: now() });
            }
            Err(error) => {
                tracing::debug!("cluster: cannot send a request to the VIP agent: {error}");
                self.is_disconnected = true;
            }
        }
    }

    fn receive_reports(&mut self) {
        loop {
            match self.channel.try_receive() {
                Ok(Some(report)) => {
                    self.last_report = report;
                    self.oldest_unacked.take_if(|command| report.done >= command.sequence);
                }
                Ok(None) => return,
                Err(_) => {
                    self.is_disconnected = true;
                    return;
                }
            }
        }
    }

    /// Returns whether the agent has executed all commands, or the last lease sent to it has expired. After
    /// expiry the kernel blocks VIP traffic by itself, even if the agent is dead or stalled.
    fn is_settled(&self) -> bool {
        let done = !self.is_disconnected && self.last_report.done == self.sent;
        done || self.open_until.is_none_or(|until| now() >= until + MAX_GUARD_DELAY)
    }

    /// Returns whether the agent has left a command unacknowledged for `limit`.
    fn is_stalled(&self, limit: Duration) -> bool {
        self.oldest_unacked.is_some_and(|command| since(command.sent_at) >= limit)
    }

    fn is_guarded(&self) -> bool {
        if self.is_disconnected {
            return false;
        }
        match self.last_rebuild {
            Some(rebuild) if self.last_report.done < rebuild.sequence => {
                since(rebuild.sent_at) < STALL_TIMEOUT
            }
            _ => self.last_report.guarded,
        }
    }
}

impl Drop for Remote {
    fn drop(&mut self) {
        if let Some(service) = self.service.take() {
            self.channel.close();
            service.wait();
        }
    }
}

impl VipBackend for Remote {
    fn rebuild_guard(&mut self) {
        self.send_order(&Order::Rebuild);
        self.last_rebuild = Some(SentCommand { sequence: self.sent, sent_at: now() });
    }

    fn open_guard(&mut self, until: Instant) {
        self.open_until = self.open_until.max(Some(until));
        self.send_order(&Order::Guard(on_clock(until)));
    }

    fn close_guard(&mut self) {
        self.send_order(&Order::Close);
    }

    fn add_addresses(&mut self) {
        self.send_order(&Order::Address);
    }

    fn remove_addresses(&mut self) {
        self.send_order(&Order::Remove);
    }

    fn announce(&mut self) {
        self.send_order(&Order::Announce);
    }

    fn set_farewell(&mut self, farewell: &[u8]) {
        if self.farewell != farewell {
            self.farewell = farewell.to_vec();
            self.send_now(&Command::Farewell(farewell.to_vec()));
        }
    }

    fn set_vips(&mut self, vips: &[InterfaceAddress]) {
        if !self.vips.is_empty() {
            self.vips = vips.to_vec();
        }
    }

    /// Returns whether established connections can drain after a handover.
    fn can_drain(&self) -> bool {
        !self.is_disconnected && !self.vips.is_empty()
    }

    /// Returns each VIP with the MAC address of its interface.
    fn places(&mut self) -> Vec<VipLocation> {
        places(&self.vips)
    }

    fn connection_lister(&self) -> Box<dyn FnOnce() -> Vec<Connection> + Send> {
        let addresses: Vec<_> = self.vips.iter().map(|vip| vip.ip).collect();
        Box::new(move || {
            connections(&addresses, MAX_RELAYED_CONNECTIONS).unwrap_or_else(|error| {
                tracing::warn!("cluster: cannot list the connections to the VIPs: {error}");
                Vec::new()
            })
        })
    }

    fn drain(&mut self, until: Instant) {
        self.send_order(&Order::Drain(on_clock(until)));
    }

    fn divert(&mut self) {
        if self.sent.saturating_sub(self.last_report.done) < MAX_UNACKED_COMMANDS {
            self.send_now(&Command::Divert);
        }
    }

    fn mute_resets(&mut self) {
        self.send_now(&Command::MuteResets);
    }

    fn set_sparing(&mut self, is_sparing: bool) {
        self.send_now(&Command::SetSparing(is_sparing));
    }

    fn disown(&mut self, connections: &[Connection]) {
        for chunk in connections.chunks(CONNECTIONS_PER_COMMAND) {
            self.send_relay_command(Command::Disown(chunk.to_vec()));
        }
    }

    fn unanswered(&self) -> Option<Unanswered> {
        self.last_report.unanswered
    }

    fn suspect_port(&mut self, port: SocketAddr) {
        if self.sent.saturating_sub(self.last_report.done) < MAX_UNACKED_COMMANDS {
            self.send_now(&Command::SuspectPort(port));
        }
    }

    fn relayed_vips(&self) -> BTreeSet<IpAddr> {
        self.vips.iter().map(|vip| vip.ip).collect()
    }

    fn start_relay(&mut self, locations: &[VipLocation]) {
        self.send_relay_command(Command::Order(Order::Relay(self.known_locations(locations))));
    }

    /// Starts relaying `added`, and stops relaying `ended`, to the node at `locations`.
    fn update_relayed(&mut self, locations: &[VipLocation], added: &[Connection], ended: &[Connection]) {
        for (connections, relays) in [(ended, false), (added, true)] {
            for chunk in connections.chunks(CONNECTIONS_PER_COMMAND) {
                // Send only the locations of this chunk's VIPs, so that the command stays small.
                let mut vips: BTreeSet<_> =
                    chunk.iter().map(|connection| connection.address.ip().to_canonical()).collect();
                let locations =
                    locations.iter().filter(|location| vips.remove(&location.ip)).copied().collect();
                self.send_relay_command(Command::Route(locations, chunk.to_vec(), relays));
            }
        }

        // QUIC sockets are part of `locations`, and must reach the agent even if there are no TCP connections.
        if added.is_empty()
            && ended.is_empty()
            && locations.iter().any(|location| location.quic_socket().is_some())
        {
            self.send_relay_command(Command::Route(self.known_locations(locations), Vec::new(), true));
        }
    }

    fn has_relay_backlog(&self) -> bool {
        !self.is_disconnected && !self.relay_backlog.is_empty()
    }

    fn is_starting_relay(&self) -> bool {
        let is_queued =
            self.relay_backlog.iter().any(|command| matches!(command, Command::Order(Order::Relay(_))));
        is_queued || self.last_report.done < self.last_relay_start
    }

    /// Returns whether this node could hold the VIPs as a last resort. That is also true of a healthy node.
    fn is_degraded(&self) -> bool {
        !self.is_disconnected && !self.is_stalled(STALL_TIMEOUT) && self.last_report.able
    }

    /// Marks the list of relayed connections as complete.
    fn complete_relay_list(&mut self) {
        self.send_relay_command(Command::Order(Order::Settle));
    }

    fn stop_relay(&mut self, locations: &[VipLocation]) {
        // The agent needs only the distinct MAC addresses.
        let mut macs = BTreeSet::new();
        let locations =
            locations.iter().filter(|location| macs.insert(location.mac)).take(MAX_VIPS).copied().collect();
        self.send_relay_command(Command::Order(Order::RelayNoMore(locations)));
    }

    /// Reads the agent's reports, sends queued relay commands, and returns the current status.
    fn status(&mut self) -> VipStatus {
        self.receive_reports();
        self.flush_relay_backlog();
        let must_announce = self.last_report.stirred != self.announcement_requests;
        self.announcement_requests = self.last_report.stirred;

        VipStatus {
            guarded: self.is_guarded(),
            settled: self.is_settled(),
            fit: !self.is_disconnected
                && !self.is_stalled(ACK_TIMEOUT)
                && self.last_report.able
                && self.last_report.carrier,
            stirred: must_announce,
            claims: self.last_report.claims,
            fenced: self.last_report.fenced,
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::super::pair;
    use super::*;
    use lb_harness::wait;
    use tokio::time::advance;

    const TICK: Duration = Duration::from_millis(1);

    #[tokio::test(start_paused = true)]
    async fn guard_counts_as_built_until_the_agent_reports() {
        let (mut remote, agent) = pair().unwrap();
        assert!(!remote.status().guarded && !remote.status().fit);
        remote.close_guard();
        remote.rebuild_guard();
        remote.open_guard(now() + Duration::from_secs(60));
        assert!(remote.status().guarded);
        let send_report = |report: Report| {
            crate::agent::serve::channel(&agent).send(&report).unwrap();
        };
        // The agent sends this report before it executes `rebuild`, so it shows no VIP packet filter. The
        // client must still assume that `rebuild` will install the filter.
        send_report(Report { done: 1, carrier: true, able: true, ..Report::default() });
        assert!(remote.status().guarded && remote.status().fit);
        send_report(Report { done: 2, ..Report::default() });
        assert!(!remote.status().guarded && !remote.status().fit);
        send_report(Report { done: 3, guarded: true, stirred: 1, ..Report::default() });
        assert!(remote.status().guarded && remote.status().settled);
        remote.close_guard();
        assert!(!remote.status().settled);
        drop(agent);
        // A child process of a concurrent test shares the socket until it executes its program.
        wait::until("the agent's exit is detected", || !remote.status().guarded);
    }

    /// A dead agent cannot confirm that the VIPs are released. The client must wait for the lease to expire,
    /// when the kernel blocks VIP traffic by itself.
    #[tokio::test(start_paused = true)]
    async fn dead_agent_is_settled_once_its_lease_expires() {
        let (mut remote, agent) = pair().unwrap();
        let until = now() + Duration::from_secs(1);
        remote.open_guard(until);
        drop(agent);
        remote.close_guard();
        assert!(!remote.status().fit);
        advance(until + MAX_GUARD_DELAY - TICK - now()).await;
        assert!(!remote.status().settled);
        advance(TICK).await;
        assert!(remote.status().settled);
    }

    #[tokio::test(start_paused = true)]
    async fn unresponsive_agent_makes_the_node_unhealthy() {
        let (mut remote, agent) = pair().unwrap();
        let send_report = |done| {
            let report = Report { done, able: true, carrier: true, ..Report::default() };
            crate::agent::serve::channel(&agent).send(&report).unwrap();
        };
        send_report(0);
        remote.add_addresses();
        advance(ACK_TIMEOUT - TICK).await;
        assert!(remote.status().fit);
        advance(TICK).await;
        assert!(!remote.status().fit);
        send_report(1);
        assert!(remote.status().fit);
    }

    #[test]
    fn renewals_do_not_break_the_channel_to_a_stalled_agent() {
        let (mut remote, _stalled_agent) = pair().unwrap();
        for _ in 0..10_000 {
            remote.open_guard(now());
        }
        remote.close_guard();
        assert!(!remote.is_disconnected);
    }

    #[test]
    fn reannounce_request_is_reported_once() {
        let (mut remote, agent) = pair().unwrap();
        let report = Report { stirred: 2, ..Report::default() };
        crate::agent::serve::channel(&agent).send(&report).unwrap();
        assert!(remote.status().stirred && !remote.status().stirred);
    }

    #[test]
    fn long_connection_list_leaves_room_for_lease_renewals() -> std::io::Result<()> {
        let (mut remote, _stalled_agent) = crate::agent::pair()?;
        let end = std::net::SocketAddr::from(([0xfd00; 8], 443));
        remote.update_relayed(&[], &vec![Connection { client: end, address: end }; 100_000], &[]);
        remote.open_guard(now());
        assert!(!remote.is_disconnected && remote.sent == RELAY_WINDOW + 1);
        Ok(())
    }
}

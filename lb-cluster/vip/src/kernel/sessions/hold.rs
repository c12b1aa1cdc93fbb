//! An nftables table that intercepts the packets of another node's sessions until their sockets are rebuilt here.
//!
//! Without a socket, the kernel would answer such a packet with a reset. The table *holds* it instead: it drops the
//! packet, and copies its headers to the session agent through NFLOG. The agent learns the peers' sequence numbers from
//! them. The table exists only while sessions are being recovered.

use super::mute;
use super::recovery::MAX_CLIENT_ABSENCE;
use super::segment::Segment;
use crate::kernel::Connection;
use crate::kernel::netlink::{MessageBuffer, Socket};
use crate::kernel::nftables::{
    DROP, ELEMENTS_PER_MESSAGE, ElementChange, FIRST_WORD_REGISTER, IpFamily, Set, expression, lookup,
    match_time_within, verdict,
};
use crate::kernel::relay::encoding::{
    INPUT, LATE, PREROUTING, change_inet_table, delete_inet_table, ip_chain, load_key, match_family,
    match_tcp, replace_inet_table,
};
use crate::kernel::relay::{FAMILIES, connection_type, key};
use crate::kernel::stranded::{COMMAND, find};
use nix::sys::socket::{SockProtocol, setsockopt, sockopt::RcvBufForce};
use std::io;
use std::ops::Range;
use std::os::fd::{AsFd, BorrowedFd};
use std::time::Duration;

/// Hook priority after defragmentation and before connection tracking.
const BEFORE_TRACKING: u32 = -350_i32 as u32;
/// Time after which the rules have no effect, even if the agent has died or a saved ruleset restores them. Peers must
/// answer sooner.
const LIFETIME: Duration = MAX_CLIENT_ABSENCE.saturating_add(Duration::from_secs(10));
const ARRIVING: &str = "arriving";
const TRANSLATED: &str = "translated";
/// The NFLOG groups, of which each agent takes the first free one.
const LOG_GROUPS: Range<u16> = 27_746..28_002;
/// Bytes logged of each packet: the longest IP and TCP headers, and some data.
const LOGGED_SIZE: u32 = 128;
const RECEIVE_BUFFER: usize = 32 << 20;
const MAX_SEGMENTS_PER_POLL: usize = 1024;

pub(super) struct PacketHold {
    /// Name of the VIP group.
    group: String,
    table: String,
    /// The netlink socket that changes the table.
    filter: Socket,
    /// The netlink socket that receives the headers of held packets.
    log: Socket,
    log_group: Option<u16>,
    is_installed: bool,
}

impl PacketHold {
    pub(super) fn open(group: String) -> io::Result<Self> {
        let open = || Socket::open(SockProtocol::NetlinkNetFilter, 0);
        let table = format!("lb_{group}_hold");
        Ok(Self { group, table, filter: open()?, log: open()?, log_group: None, is_installed: false })
    }

    /// Binds a free NFLOG group on the first call, and returns its number. Fails if the kernel lacks `nfnetlink_log`.
    pub(super) fn subscribe(&mut self) -> io::Result<u16> {
        const CONFIGURE: u16 = 4 << 8 | 1;
        const BIND: u8 = 1;
        const COPY_PACKET: u8 = 2;
        if let Some(group) = self.log_group {
            return Ok(group);
        }

        // A smaller buffer only loses more packets in a burst.
        let _ = setsockopt(&self.log, RcvBufForce, &RECEIVE_BUFFER);
        let mode = [&LOGGED_SIZE.to_be_bytes()[..], &[COPY_PACKET, 0]].concat();
        for group in LOG_GROUPS {
            let mut request = MessageBuffer::default();
            request.message(CONFIGURE, COMMAND, |body| {
                body.0.extend(u32::from(group).to_be_bytes());
                // The command, the copy mode, and the number of packets per datagram.
                body.put(1, &[BIND]).put(2, &mode).number(5, 1);
            });
            match self.log.execute(&request.0).map_err(|error| error.raw_os_error()) {
                Ok(()) => return Ok(*self.log_group.insert(group)),
                // Another socket has the group.
                Err(Some(libc::EPERM | libc::EBUSY)) => {}
                Err(_) => break,
            }
        }
        Err(io::Error::other("the kernel module nfnetlink_log is not available"))
    }

    fn install(&mut self) -> io::Result<()> {
        self.is_installed = true;
        self.filter.execute(&replace_inet_table(&self.table, |table, batch| {
            ip_chain(table, batch, ARRIVING, PREROUTING, BEFORE_TRACKING);
            // The packets of this node's containers have the recorded source only after NAT.
            ip_chain(table, batch, TRANSLATED, INPUT, LATE);
            for family in FAMILIES {
                let name = &set_name(family);
                let id = u32::from(family.version());
                let key = connection_type(family);
                table.set(batch, Set { name, id, flags: 0, key, value: None, size: 0, lifetime: None });
            }
        }))
    }

    /// Replaces the rules, which restarts their [`LIFETIME`]. Fails if the table has been deleted.
    fn renew_rules(&mut self) -> io::Result<()> {
        const NFTA_LOG_GROUP: u16 = 1;
        let log_group = self.subscribe()?;
        self.filter.execute(&change_inet_table(&self.table, |table, batch| {
            for chain in [ARRIVING, TRANSLATED] {
                table.flush_chain(batch, chain);
                for family in FAMILIES {
                    table.rule(batch, chain, |list| {
                        match_family(list, family);
                        match_tcp(list);
                        load_key(list, family);
                        lookup(list, FIRST_WORD_REGISTER, &set_name(family), true);
                        match_time_within(list, LIFETIME);
                        expression(list, "log", |data| {
                            data.put(NFTA_LOG_GROUP, &log_group.to_be_bytes());
                        });
                        verdict(list, DROP);
                    });
                }
            }
        }))
    }

    pub(super) fn add(&mut self, connections: &[Connection]) -> io::Result<()> {
        if connections.is_empty() {
            return Ok(());
        }
        if !self.is_installed || self.renew_rules().is_err() {
            self.install()?;
            self.renew_rules()?;
        }
        self.change(connections, &[ElementChange::Add])
    }

    pub(super) fn release(&mut self, connections: &[Connection]) {
        // Deleting a missing element would fail the whole batch. Any other failure means that the table is gone.
        let _ = self.change(connections, &[ElementChange::Add, ElementChange::Delete]);
    }

    /// Applies `changes` in small transactions. The kernel runs one at a time, so a large one would delay those that
    /// open and close the VIPs' guard.
    fn change(&mut self, connections: &[Connection], changes: &[ElementChange]) -> io::Result<()> {
        for chunk in connections.chunks(ELEMENTS_PER_MESSAGE) {
            self.filter.execute(&change_inet_table(&self.table, |table, batch| {
                for family in FAMILIES {
                    for change in changes {
                        let keys = chunk.iter().filter_map(|connection| key(family, connection));
                        table.elements(batch, *change, &set_name(family), keys, None);
                    }
                }
            }))?;
        }
        Ok(())
    }

    pub(super) fn uninstall(&mut self) {
        if std::mem::take(&mut self.is_installed) {
            // After a failure, the rules expire.
            let _ = self.filter.execute(&delete_inet_table(&self.table));
        }
    }

    /// Deletes the [`mute`] table, so that the kernel resets unknown connections again. If that fails, it expires.
    pub(super) fn unmute(&mut self) {
        let _ = self.filter.execute(&mute::uninstall(&self.group));
    }

    /// Returns held segments. An overflow of the queue counts as packet loss.
    pub(super) fn take_segments(&mut self) -> Vec<Segment> {
        const PAYLOAD: u16 = 9;
        let mut segments = Vec::new();
        for _ in 0..MAX_SEGMENTS_PER_POLL {
            let read = self.log.read(|message| {
                let packet = message.body.get(4..).and_then(|body| find(body, PAYLOAD));
                if let Some(segment) = packet.and_then(Segment::parse) {
                    segments.push(segment);
                }
            });
            if !read.unwrap_or(false) {
                break;
            }
        }
        segments
    }
}

impl AsFd for PacketHold {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.log.as_fd()
    }
}

fn set_name(family: IpFamily) -> String {
    format!("held{}", family.version())
}

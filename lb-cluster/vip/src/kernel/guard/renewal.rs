//! Renews the guard's timers without an nftables transaction.
//!
//! A timer is a set whose elements expire (see [the guard](super)), and the lease renews one many times per second.
//! Each transaction changes the ruleset's generation, after which `nft` and `iptables` start reading the ruleset again.
//! With a large one they would never finish. But a rule can update a set without a transaction. So lb sends special
//! frames to the loopback interface, where rules copy their fields into the sets.
//!
//! - The timeout that a rule sets is a constant. There is therefore one rule for each *step* of a [`Scale`], and a byte
//!   in the frame selects it.
//! - A rule cannot compare the clock with a variable deadline. The wall clock is therefore divided into *slots*, of
//!   about 4 ms for a lease of 225 ms. The frames add all slots up to the deadline to a set, and VIP traffic passes
//!   only if the current slot is in it. A delayed frame or a restored ruleset has only past slots, and so admits
//!   nothing.
//! - The rules require a random packet mark. Before Linux 5.17, setting a mark needs `CAP_NET_ADMIN`. Later kernels
//!   also accept `CAP_NET_RAW`, but at their egress hook the rules check the socket's owner too.
//! - Each frame has a serial number, its *receipt*, which the last rule adds to a set. lb then looks the receipt up to
//!   confirm that the frame was applied, and otherwise falls back on a transaction.

use super::rules::LOOPBACK_INDEX;
use super::scale::{MAX_SLOTS, Scale};
use super::shortcut::{self, SPANS, Shortcut};
use super::{GATED, LEASE, PROTOCOLS, timer_set};
use crate::Moment;
use crate::kernel::clock;
use crate::kernel::frames::{ARP, checksum};
use crate::kernel::netlink::{MessageBuffer, Socket};
use crate::kernel::nftables::{
    ARP_FAMILY, AT_LEAST, DROP, DYNAMIC, DataType, FIRST_WORD_REGISTER, Hook, INET, IPV4, MARK_TYPE, NETDEV,
    NETWORK_HEADER, PROTOCOL, REGISTER, Set, TIME, TIME_TYPE, TIMEOUT, TRANSPORT, Table, compare, equals,
    expression, jump, lookup, meta, nfta, payload, set_bits, verdict,
};
use nix::errno::Errno;
use nix::sys::socket::{MsgFlags, sendto};
use socket2::{Domain, Type};
use std::io;
use std::os::fd::AsRawFd;
use std::time::Duration;

/// Base chain that recognises the frames.
const BASE_CHAIN: &str = "loopback";
/// Chain that applies a frame and drops it.
const RENEW: &str = "renew";
const RECEIPTS: &str = "receipts";
/// Priority of [`BASE_CHAIN`], ahead of the operator's chains.
const PRIORITY: u32 = -i32::MAX as u32;
/// Capacity of the sets of slots and receipts. Expired elements count until the kernel collects them.
const SET_SIZE: u32 = 4096;
/// ID of the first of those sets, above the IDs of the guard's other sets.
const FIRST_SET_ID: u32 = 1 << 16;
/// Number of the set of spans among them. The receipts have 0, and the slots have the IDs of their timers.
const SPANS_NUMBER: u8 = u8::MAX;

/// EtherType for local experiments (IEEE 802).
const LOCAL_ETHER_TYPE: u16 = 0x88b5;
/// IP protocol for experiments (RFC 3692).
const LOCAL_IP_PROTOCOL: u8 = 253;

// Meta keys.
const MARK: u32 = 3;
const INPUT_INTERFACE: u32 = 4;
const SOCKET_OWNER: u32 = 10;

// Offsets of a frame's fields: the timer's ID, the step, the EtherType whose element is renewed, the receipt, a
// span of the shortcut, and the slots. They start after the longest network header, because `nft` would otherwise print
// them as header fields.
const TIMER_OFFSET: u32 = 40;
const STEP_OFFSET: u32 = 41;
const TIMER_ELEMENT: Field = Field { offset: 42, length: 2, shown_as: PROTOCOL };
const RECEIPT: Field = Field { offset: 44, length: 4, shown_as: MARK };
const SPAN: Field = Field { offset: 48, length: 8, shown_as: TIME };
const SLOTS_OFFSET: u32 = 56;
/// A timer has one element per EtherType, and a renewal sends one frame for each. The slots are divided among these
/// frames, because older kernels limit payload offsets to 255.
const SLOTS_PER_FRAME: usize = MAX_SLOTS.div_ceil(PROTOCOLS.len());
const FRAME_SIZE: usize = SLOTS_OFFSET as usize + 8 * SLOTS_PER_FRAME;

/// A timer that frames can renew.
#[derive(Clone, Copy, Debug)]
pub(super) struct Renewable {
    pub(super) name: &'static str,
    /// Number by which a frame selects the timer.
    pub(super) id: u8,
    pub(super) scale: Scale,
}

impl Renewable {
    /// Appends a match that requires a frame to have listed the current slot.
    pub(super) fn require_slot(&self, list: &mut MessageBuffer) {
        meta(list, TIME);
        // Round the time up to the end of its slot. `nft` prints the mask inexactly, so a restored rule may set other
        // bits. That is safe: setting bits never gives an earlier time, and thus never matches a past slot.
        set_bits(list, self.scale.slot_mask());
        lookup(list, REGISTER, &self.slot_set(), true);
    }

    /// Returns the timer's shortcut. Only the lease has one, because every packet of the holder passes its gate.
    pub(super) fn shortcut(&self) -> Option<Shortcut> {
        if self.name == LEASE { Shortcut::new(self.scale) } else { None }
    }

    fn slot_set(&self) -> String {
        format!("{}_slots", self.name)
    }

    /// Appends the rules that copy a frame's slots, restart this timer with the frame's step, and store the receipt.
    fn write(&self, table: &Table<'_>, batch: &mut MessageBuffer) {
        let chain = format!("{RENEW}_{}", self.name);
        let timer = timer_set(self.name);
        let slots = self.slot_set();
        let longest = self.scale.longest_millis();
        let is_gated = GATED.contains(&self.name);
        if is_gated {
            table.set(batch, dynamic_set(&slots, self.id, TIME_TYPE));
        }

        table.regular_chain(batch, &chain);
        table.rule(batch, RENEW, |list| {
            require_byte(list, TIMER_OFFSET, self.id);
            if is_gated {
                for offset in (SLOTS_OFFSET..).step_by(8).take(SLOTS_PER_FRAME) {
                    Field { offset, length: 8, shown_as: TIME }.store(list, &slots, longest);
                }
            }
            // Create a missing element with the longest timeout. Later updates change only its remaining time, and
            // `nft -f` rejects a saved element whose remaining time exceeds its timeout.
            TIMER_ELEMENT.store(list, &timer, longest);
            jump(list, &chain);
        });

        for step in self.scale.steps() {
            table.rule(batch, &chain, |list| {
                require_byte(list, STEP_OFFSET, step);
                TIMER_ELEMENT.store(list, &timer, self.scale.millis(step));
            });
        }
        if let Some(shortcut) = self.shortcut() {
            table.set(batch, dynamic_set(SPANS, SPANS_NUMBER, TIME_TYPE));
            table.rule(batch, &chain, |list| {
                payload(list, REGISTER, NETWORK_HEADER, STEP_OFFSET, 1);
                compare(list, REGISTER, AT_LEAST, &[shortcut::STEP]);
                SPAN.store(list, SPANS, shortcut.timeout_millis());
            });
        }
        table.rule(batch, &chain, |list| RECEIPT.store(list, RECEIPTS, longest));
    }
}

/// The frames that a guard accepts.
#[derive(Clone, Debug, Default)]
pub(super) struct Renewals {
    pub(super) mark: u32,
    pub(super) timers: Vec<Renewable>,
}

impl Renewals {
    pub(super) fn timer(&self, name: &str) -> Option<&Renewable> {
        self.timers.iter().find(|timer| timer.name == name)
    }

    /// Appends the sets and chains that apply the frames to a table of `family`.
    pub(super) fn write(&self, table: &Table<'_>, batch: &mut MessageBuffer, family: u8, has_egress: bool) {
        if self.timers.is_empty() {
            return;
        }
        table.set(batch, dynamic_set(RECEIPTS, 0, MARK_TYPE));
        table.regular_chain(batch, RENEW);
        for timer in &self.timers {
            timer.write(table, batch);
        }
        table.rule(batch, RENEW, |list| verdict(list, DROP));

        let hook = if has_egress { Hook::Egress } else { Hook::Ingress };
        if family == NETDEV {
            table.chain(batch, BASE_CHAIN, hook.number(), PRIORITY, "lo");
        } else {
            // The number of the ingress hook means `prerouting` for `inet`, and `input` for `arp`.
            table.output_chain(batch, BASE_CHAIN, hook, PRIORITY);
        }
        table.rule(batch, BASE_CHAIN, |list| {
            require_meta(list, MARK, &self.mark.to_ne_bytes());
            if has_egress {
                require_meta(list, SOCKET_OWNER, &nix::unistd::geteuid().as_raw().to_ne_bytes());
            } else {
                require_meta(list, INPUT_INTERFACE, &LOOPBACK_INDEX.to_ne_bytes());
            }
            match family {
                NETDEV => require_meta(list, PROTOCOL, &LOCAL_ETHER_TYPE.to_be_bytes()),
                INET => require_meta(list, TRANSPORT, &[LOCAL_IP_PROTOCOL]),
                _ => {}
            }
            jump(list, RENEW);
        });
    }
}

fn dynamic_set(name: &str, number: u8, key: DataType) -> Set<'_> {
    let id = FIRST_SET_ID + u32::from(number);
    Set { name, id, flags: TIMEOUT | DYNAMIC, key, value: None, size: SET_SIZE, lifetime: None }
}

fn require_meta(list: &mut MessageBuffer, key: u32, value: &[u8]) {
    meta(list, key);
    equals(list, value);
}

fn require_byte(list: &mut MessageBuffer, offset: u32, value: u8) {
    payload(list, REGISTER, NETWORK_HEADER, offset, 1);
    equals(list, &[value]);
}

/// A field of a frame that becomes the key of a set element.
struct Field {
    offset: u32,
    length: u32,
    /// Meta key of the set's type, which `nft` prints in place of the field.
    shown_as: u32,
}

impl Field {
    /// Appends expressions that keep the field in `set` for `millis`.
    ///
    /// `nft` 1.1 would reject a saved ruleset that adds raw payload to a typed set. The rule therefore loads a meta
    /// key, and overwrites it with a load that starts one register earlier, which `nft` does not print.
    fn store(&self, list: &mut MessageBuffer, set: &str, millis: u64) {
        const KEY_REGISTER: u32 = FIRST_WORD_REGISTER + 1;
        const REGISTER_SIZE: u32 = 4;
        const UPDATE: u32 = 1;

        expression(list, "meta", |data| {
            data.number(nfta::META_DREG, KEY_REGISTER).number(nfta::META_KEY, self.shown_as);
        });
        let start = self.offset - REGISTER_SIZE;
        payload(list, FIRST_WORD_REGISTER, NETWORK_HEADER, start, REGISTER_SIZE + self.length);
        expression(list, "dynset", |data| {
            data.text(nfta::DYNSET_SET_NAME, set)
                .number(nfta::DYNSET_OP, UPDATE)
                .number(nfta::DYNSET_SREG_KEY, KEY_REGISTER)
                .put(nfta::DYNSET_TIMEOUT, &millis.to_be_bytes());
        });
    }
}

/// A request to run `timer` for `time` from `now`, which counts from the Unix epoch.
pub(super) struct Renewal {
    pub(super) timer: Renewable,
    pub(super) now: Duration,
    pub(super) time: Duration,
}

impl Renewal {
    /// Appends the span and the slots of the frame at position `number` in the renewal.
    fn append_times(&self, frame: &mut Vec<u8>, number: usize) {
        let deadline = self.now + self.time;
        let span = self.timer.shortcut().map_or(0, |shortcut| shortcut.span(self.now, deadline, number));
        frame.extend_from_slice(&span.to_ne_bytes());
        for index in number * SLOTS_PER_FRAME..(number + 1) * SLOTS_PER_FRAME {
            frame.extend_from_slice(&self.timer.scale.slot(self.now, deadline, index).to_ne_bytes());
        }
    }
}

/// The packet socket that sends the frames.
pub(in crate::kernel) struct Renewer {
    socket: socket2::Socket,
    pub(super) mark: u32,
    last_receipt: u32,
    /// Time by which the spans of all frames so far have expired.
    spans_expire_at: Moment,
}

impl Renewer {
    pub(in crate::kernel) fn open() -> io::Result<Self> {
        // The highest bit keeps the mark apart from 0 and from the small marks of operators.
        let mark = getrandom::u32().map_err(|error| io::Error::other(error.to_string()))? | (1 << 31);
        let socket = socket2::Socket::new(Domain::PACKET, Type::DGRAM, None)?;
        socket.set_mark(mark)?;
        Ok(Self { socket, mark, last_receipt: 0, spans_expire_at: Moment::ZERO })
    }

    /// Applies `renewal` to one table, and checks the receipts through `filter`.
    pub(super) fn renew(
        &mut self,
        filter: &mut Socket,
        table: &Table<'_>,
        family: u8,
        renewal: &Renewal,
    ) -> io::Result<()> {
        let step = renewal.timer.scale.step(renewal.time).ok_or(Errno::ERANGE)?;
        let shortcut = renewal.timer.shortcut();
        // A frame cannot remove the spans of earlier frames, which would outlast this lease.
        if shortcut.is_some() && clock() + renewal.time < self.spans_expire_at {
            return Err(Errno::ERANGE.into());
        }

        let mut queries = Vec::new();
        for (number, key) in PROTOCOLS.into_iter().enumerate() {
            self.last_receipt = self.last_receipt.wrapping_add(1);
            let receipt = self.last_receipt.to_ne_bytes();

            let (protocol, mut frame) = network_header(family);
            frame.resize(TIMER_OFFSET as usize, 0);
            frame.extend_from_slice(&[renewal.timer.id, step]);
            frame.extend_from_slice(&key.to_be_bytes());
            frame.extend_from_slice(&receipt);
            renewal.append_times(&mut frame, number);

            self.send(protocol, &frame)?;
            queries.extend(table.element_query(family, RECEIPTS, &receipt));
        }

        let receipts = filter.query_each(&queries, PROTOCOLS.len(), |_| ());
        if let Some(shortcut) = shortcut
            && step >= shortcut::STEP
        {
            self.spans_expire_at = clock() + Duration::from_millis(shortcut.timeout_millis());
        }
        receipts?.into_iter().collect()
    }

    fn send(&self, protocol: u16, frame: &[u8]) -> io::Result<()> {
        let loopback = crate::sys::link_address(LOOPBACK_INDEX, protocol).ok_or(Errno::ENODEV)?;
        match sendto(self.socket.as_raw_fd(), frame, &loopback, MsgFlags::MSG_DONTWAIT) {
            // The egress hook reports that it has dropped the frame.
            Ok(_) | Err(Errno::ENOBUFS) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }
}

/// Returns the EtherType and the start of a header with which a frame reaches a table of `family`. The addresses are
/// zero, so the kernel ignores the frame if that table is missing.
fn network_header(family: u8) -> (u16, Vec<u8>) {
    match family {
        // The types and lengths of Ethernet and IPv4 addresses.
        ARP_FAMILY => (ARP, vec![0, 1, 8, 0, 6, 4]),
        INET => {
            // An IPv4 header without options and with a TTL of 1, up to its checksum.
            let [high, low] = (FRAME_SIZE as u16).to_be_bytes();
            let mut header = vec![0x45, 0, high, low, 0, 0, 0, 0, 1, LOCAL_IP_PROTOCOL];
            let sum = checksum(&header);
            header.extend_from_slice(&sum.to_be_bytes());
            (IPV4, header)
        }
        _ => (LOCAL_ETHER_TYPE, Vec::new()),
    }
}

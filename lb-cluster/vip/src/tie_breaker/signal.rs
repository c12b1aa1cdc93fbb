//! The broadcast frames that two nodes exchange while they cannot use the cluster port, or to test a LAN. No I/O.
//!
//! A signal is a [`frames::tagged`] ARP frame, whose tag is a hash of its kind and the lowest VIP. Its padding
//! carries:
//!
//! - a number and its complement, which distinguishes it from padding that a network card has added;
//! - the tags of two more VIPs, so that nodes still recognise each other while their lists differ.

use super::topology::Mac;
use crate::kernel::frames;
use crate::pair::{Probe, ProbeEvent};
use std::collections::HashMap;
use std::net::IpAddr;
use xxhash_rust::xxh3::xxh3_64;

const ARP_FRAME_LENGTH: usize = 42;

/// Offsets of a frame's tags.
const TAG_OFFSETS: [usize; 3] = [32, ARP_FRAME_LENGTH + 16, ARP_FRAME_LENGTH + 22];

#[derive(Clone, Copy, Debug)]
pub(super) enum Kind {
    /// The sender is about to acquire the VIPs.
    Intent,
    /// The sender holds the VIPs. The number is its term.
    Holder,
    /// The sender could take over. The number is its health rank.
    Offer,
    /// Requests a `Reply` from every peer on the LAN.
    Query,
    Reply,
}

const KINDS: [Kind; 5] = [Kind::Intent, Kind::Holder, Kind::Offer, Kind::Query, Kind::Reply];

fn tag(kind: Kind, vip: IpAddr) -> Mac {
    let name = match kind {
        Kind::Intent => "intent",
        Kind::Holder => "holder",
        Kind::Offer => "offer",
        Kind::Query => "query",
        Kind::Reply => "reply",
    };
    let [tag @ .., _, _] = xxh3_64(format!("{name} {vip}").as_bytes()).to_be_bytes();
    tag
}

/// Encodes and recognises one VIP group's signals.
#[derive(Debug, Default)]
pub(super) struct Signals {
    /// The VIPs, sorted.
    vips: Vec<IpAddr>,
    /// A VIP that the last reload has kept, or else the first in the file. The peer is likely to have it too.
    likely_shared_vip: Option<IpAddr>,
    kinds: HashMap<Mac, Kind>,
}

impl Signals {
    pub(super) fn set_vips(&mut self, mut vips: Vec<IpAddr>) {
        self.likely_shared_vip =
            vips.iter().find(|vip| self.vips.binary_search(vip).is_ok()).or(vips.first()).copied();
        let tags = |vip: &IpAddr| KINDS.map(|kind| (tag(kind, *vip), kind));
        self.kinds = vips.iter().flat_map(tags).collect();
        vips.sort_unstable();
        self.vips = vips;
    }

    pub(super) fn encode(&self, mac: Mac, probe: Probe) -> impl Iterator<Item = Vec<u8>> {
        let mut signals = Vec::new();
        if probe.intent {
            signals.push((Kind::Intent, 0));
        }
        if probe.holds {
            signals.push((Kind::Holder, probe.term));
        }
        if let Some(rank) = probe.offer {
            signals.push((Kind::Offer, u64::from(rank)));
        }
        signals.into_iter().filter_map(move |(kind, number)| self.frame(kind, mac, number))
    }

    /// Returns a broadcast signal from `mac`, or `None` if no address identifies the group.
    pub(super) fn frame(&self, kind: Kind, mac: Mac, number: u64) -> Option<Vec<u8>> {
        let vips = [*self.vips.first()?, self.likely_shared_vip?, *self.vips.last()?];
        let [lowest, more @ ..] = vips.map(|vip| tag(kind, vip));
        let numbers = [number, !number].map(u64::to_be_bytes);
        Some([&frames::tagged(mac, lowest)[..], numbers.as_flattened(), more.as_flattened()].concat())
    }

    /// Returns the kind of `frame` if it is a signal of this group.
    pub(super) fn kind_of(&self, frame: &[u8]) -> Option<Kind> {
        let tags = TAG_OFFSETS.map(|at| frame.get(at..)?.first_chunk::<6>());
        if !frames::has_tag(frame, *tags[0]?) {
            return None;
        }
        tags.into_iter().flatten().find_map(|tag| self.kinds.get(tag)).copied()
    }

    pub(super) fn decode(&self, frame: &[u8]) -> Vec<ProbeEvent> {
        let u64_at = |at: usize| Some(u64::from_be_bytes(*frame.get(at..)?.first_chunk()?));
        let number = u64_at(ARP_FRAME_LENGTH).filter(|number| u64_at(ARP_FRAME_LENGTH + 8) == Some(!number));
        match (self.kind_of(frame), number) {
            (Some(Kind::Holder), Some(term)) => vec![ProbeEvent::Conflict, ProbeEvent::Term(term)],
            (Some(Kind::Holder), None) => vec![ProbeEvent::Conflict],
            (Some(Kind::Offer), Some(rank @ 0..=255)) => vec![ProbeEvent::Offer(rank as u8)],
            (Some(Kind::Intent), _) => vec![ProbeEvent::Intent],
            _ => Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the signals of a node that has loaded these lists of VIPs in turn.
    fn loaded(lists: &[&[u8]]) -> Signals {
        let mut signals = Signals::default();
        for list in lists {
            signals.set_vips(list.iter().map(|host| [10, 0, 0, *host].into()).collect());
        }
        signals
    }

    #[test]
    fn nodes_recognise_each_other_when_only_one_has_reloaded() {
        let old = loaded(&[&[5]]);
        let new = loaded(&[&[5], &[1, 5, 9]]);
        let probe = Probe { intent: true, ..Probe::default() };
        for (from, to) in [(&old, &new), (&new, &old)] {
            assert!(from.encode([2; 6], probe).any(|frame| to.decode(&frame) == [ProbeEvent::Intent]));
        }
    }

    #[test]
    fn signals_round_trip_and_padding_is_no_number() {
        use ProbeEvent::{Conflict, Intent, Offer, Term};
        let signals = loaded(&[&[1]]);
        let probe = Probe { intent: true, holds: true, term: 7, offer: Some(4), ..Probe::default() };
        let events = signals.encode([2; 6], probe).flat_map(|frame| signals.decode(&frame));
        assert_eq!(events.collect::<Vec<_>>(), [Intent, Conflict, Term(7), Offer(4)]);
        let mut padded = frames::tagged([2; 6], tag(Kind::Holder, [10, 0, 0, 1].into()));
        padded.resize(60, 0xaa);
        assert_eq!(signals.decode(&padded), [Conflict]);
        assert_eq!(loaded(&[&[2]]).decode(&padded), []);
    }
}

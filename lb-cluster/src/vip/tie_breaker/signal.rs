//! The broadcast frames that two nodes exchange while they cannot use the cluster port. No I/O.
//!
//! A signal is a [`frames::tagged`] ARP frame. Its padding, which lb 0.3 ignores, may carry a number and
//! that number's complement. The complement distinguishes it from padding that a network card has added.

use super::topology::Mac;
use crate::vip::kernel::frames;
use crate::vip::pair::{Probe, ProbeEvent};
use std::net::IpAddr;
use xxhash_rust::xxh3::xxh3_64;

const ARP_FRAME_LENGTH: usize = 42;

/// The tags of one VIP group's signals.
#[derive(Debug)]
pub(super) struct Signals {
    intent: Mac,
    holder: Mac,
    offer: Mac,
}

impl Signals {
    pub(super) fn new(lowest_vip: Option<IpAddr>) -> Self {
        let lowest = lowest_vip.map(|ip| ip.to_string()).unwrap_or_default();
        let [intent, holder, offer] = ["intent", "holder", "offer"].map(|kind| {
            let [tag @ .., _, _] = xxh3_64(format!("{kind} {lowest}").as_bytes()).to_be_bytes();
            tag
        });
        Self { intent, holder, offer }
    }

    pub(super) fn encode(&self, mac: Mac, probe: Probe) -> impl Iterator<Item = Vec<u8>> {
        let signals = [
            probe.intent.then_some((self.intent, 0)),
            probe.holds.then_some((self.holder, probe.term)),
            probe.offer.map(|rank| (self.offer, u64::from(rank))),
        ];
        signals.into_iter().flatten().map(move |(tag, number)| {
            [&frames::tagged(mac, tag)[..], &number.to_be_bytes(), &(!number).to_be_bytes()].concat()
        })
    }

    pub(super) fn decode(&self, frame: &[u8]) -> [Option<ProbeEvent>; 2] {
        let word = |at: usize| Some(u64::from_be_bytes(*frame.get(at..)?.first_chunk()?));
        let number = word(ARP_FRAME_LENGTH).filter(|number| word(ARP_FRAME_LENGTH + 8) == Some(!number));
        if frames::has_tag(frame, self.holder) {
            [Some(ProbeEvent::Conflict), number.map(ProbeEvent::Term)]
        } else if frames::has_tag(frame, self.offer) {
            [number.and_then(|rank| rank.try_into().ok()).map(ProbeEvent::Offer), None]
        } else {
            [frames::has_tag(frame, self.intent).then_some(ProbeEvent::Intent), None]
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signals_round_trip_and_padding_is_no_number() {
        use ProbeEvent::{Conflict, Intent, Offer, Term};
        let signals = Signals::new(Some([10, 0, 0, 1].into()));
        let probe = Probe { intent: true, holds: true, term: 7, offer: Some(4), ..Probe::default() };
        let events = signals.encode([2; 6], probe).flat_map(|frame| signals.decode(&frame));
        assert_eq!(events.flatten().collect::<Vec<_>>(), [Intent, Conflict, Term(7), Offer(4)]);
        let mut padded = frames::tagged([2; 6], signals.holder);
        padded.resize(60, 0xaa);
        assert_eq!(signals.decode(&padded), [Some(Conflict), None]);
        assert_eq!(Signals::new(None).decode(&padded), [None, None]);
    }
}

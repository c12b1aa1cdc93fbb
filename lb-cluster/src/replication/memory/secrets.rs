//! The secrets that the nodes of a cluster share: those of TLS session tickets, and the key of QUIC's stateless resets.
//!
//! Each node offers its own at its start, and the oldest offer wins, so that tickets which have been issued stay valid.
//! It also offers its certificates from ACME, of which the newest wins, in case another node has missed a renewal.

use crate::runtime::{wall_millis, wall_seconds};
use lb_overrides::{Key, Owner, Secret, Stamp, Value, Version, Written};
use lb_proxy::compile::Plan;
use lb_tls::Seeds;
use serde::Serialize;

/// Rotation period of the ticket secrets, in seconds. Three secrets are kept, of which one encrypts new tickets.
const TICKET_ROTATION_SECS: i64 = 8 * 3600;

/// The stamp of an offer at the Unix epoch. Later offers have lower ones, and all are below the stamp of a rotation.
pub(super) const OLDEST_OFFER: Stamp = u32::MAX as u64 * 1000;

/// Offers the secrets that this node has yet to receive. `version` identifies its process.
pub(crate) fn offer(owner: &mut Owner, plan: &Plan, version: Version) {
    let random_seeds = || Some([lb_tls::secret()?, lb_tls::secret()?, lb_tls::secret()?]);
    let seeds = plan.store.derived_ticket_keys.seeds().or_else(random_seeds);
    let offers = [
        (Secret::TicketSeeds, seeds.map(|seeds| encode(&(seeds, wall_seconds())))),
        (Secret::ResetKey, lb_tls::secret().map(|key| encode(&key))),
    ];

    let version = Version { stamp: OLDEST_OFFER.saturating_sub(wall_millis()).max(1), ..version };
    for (secret, value) in offers {
        if let Some(value) = value {
            offer_value(owner, plan, Key::Secret(secret), value, version);
        }
    }

    for (copy, start) in plan.store.acme_copies() {
        let stamp = start.min(wall_seconds()).max(1).unsigned_abs().saturating_mul(1_000_000);
        offer_value(owner, plan, Key::Tls(copy.key()), encode(&copy), Version { stamp, ..version });
    }
}

fn offer_value(owner: &mut Owner, plan: &Plan, key: Key, value: Value, version: Version) {
    if owner.written(&key).is_none() {
        owner.merge(plan, vec![(key.clone(), Written { version, value, is_created: false }, None)]);
        owner.resend(key);
    }
}

/// On the leader, rotates the ticket secrets if they are due.
pub(crate) fn rotate(owner: &mut Owner, plan: &Plan, version: Version) {
    let key = Key::Secret(Secret::TicketSeeds);
    let Some(Written { value: Value::File(bytes), .. }) = owner.written(&key) else { return };
    let Ok(([_, second, last], created)) = postcard::from_bytes::<(Seeds, i64)>(bytes) else { return };
    let now = wall_seconds();
    if (now - created).abs() < TICKET_ROTATION_SECS {
        return;
    }

    // The new secret encrypts nothing until the next rotation, so that all nodes receive it first.
    let Some(next) = lb_tls::secret() else { return };
    let seeds: Seeds = [second, last, next];
    plan.store.seed(&seeds);
    owner.record_write(plan, key, encode(&(seeds, now)), false, version);
}

pub(crate) fn encode(content: &impl Serialize) -> Value {
    // Secrets and TLS files can always be encoded.
    Value::File(postcard::to_allocvec(content).unwrap_or_default())
}

//! Replication of what stays in memory: the writes of rules, scripts, agents and DNS, and all that may have a secret, such
//! as certificates, ticket keys and the keys of dynamic cookies.
//!
//! The owner of the overrides keeps the newest write of each key. The writes travel as attachments in the stream of the
//! stick tables, and so share its batches, full syncs and confirmations. A starting node receives them from its peers.
//! Storing secrets encrypted in the Raft log would need keys that survive the renewal of the nodes' own certificates.
//!
//! The functions that take the active plan may block.

pub(crate) mod older;
pub(crate) mod purges;
pub(crate) mod secrets;
#[cfg(test)]
mod tests;

use crate::events::Events;
use lb_overrides::{Digest, Key, MAX_WRITE_SIZE, MAX_WRITTEN_SIZE, Owner, Value, Version, Written};
use lb_proxy::base::problems::codes;
use lb_proxy::base::table::Absences;
use lb_proxy::change::ActivePlan;
use serde::{Deserialize, Serialize};
use std::ops::Bound;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

/// Size in bytes at which a message is full.
const MESSAGE_SIZE: usize = 32 << 10;

/// Starts the messages of a node that knows that no node of lb 0.8 is left. A receiver that has just started may have
/// yet to learn that from the log. No key has this tag.
const UPGRADED: &[u8] = &[127];

/// Starts the messages that list writes which have ended, as pairs of a key and a version. No key has this tag.
const ENDED: &[u8] = &[126];

pub(crate) struct Writes {
    absences: Absences,
    /// Whether no node of lb 0.8 is left, which knows fewer keys, and whose hashes of the files mean something else.
    is_upgraded: AtomicBool,
    events: Events,
}

/// A write in a message, which is a series of these in postcard's encoding.
#[derive(Serialize, Deserialize)]
struct Sent {
    key: Key,
    written: Written,
    /// The digest of what the sender's files set for the key. It is valid only after [`UPGRADED`].
    configured: Digest,
}

/// The progress of a full sync.
#[derive(Debug, Default)]
pub(crate) enum Cursor {
    #[default]
    Start,
    AfterWrite(Key),
    /// All writes have been sent, and those that have ended follow.
    Ended(Bound<Key>),
    End,
}

impl Writes {
    pub(crate) fn new(events: Events) -> Self {
        Self { absences: Absences::default(), is_upgraded: AtomicBool::new(false), events }
    }

    /// Records that the cluster has a table of overrides.
    pub(crate) fn set_upgraded(&self) {
        self.is_upgraded.store(true, Relaxed);
        lb_proxy::model::written::set_upgraded();
    }

    /// Records that this node and `peer` had each other's writes at `time`. Takes no lock.
    pub(crate) fn record_in_sync(&self, peer: u64, time: u64) {
        self.absences.record_in_sync(peer, time);
    }

    /// Withdraws the problem that writes were lost, after a reload.
    pub(crate) fn resolve_overflow(&self) {
        self.events.resolve(codes::WRITES_NOT_SHARED.name, "");
    }

    /// Encodes this node's writes since the previous call.
    pub(crate) fn encode_batch(&self, active_plan: &ActivePlan) -> Vec<Vec<u8>> {
        let writes = active_plan.with_owner(|owner, _| {
            self.check_limits(active_plan, owner);
            owner.take_unsent()
        });

        let mut messages = Vec::new();
        let mut message = Vec::new();
        for (key, written, configured) in writes {
            self.append(&mut message, Sent { key, written, configured });
            if message.len() >= MESSAGE_SIZE {
                messages.push(std::mem::take(&mut message));
            }
        }
        if !message.is_empty() {
            messages.push(message);
        }
        messages
    }

    /// Returns the next message of a full sync, or `None` once it is complete.
    pub(crate) fn encode_sync(&self, active_plan: &ActivePlan, cursor: &mut Cursor) -> Option<Vec<u8>> {
        let mut message = Vec::new();
        while message.is_empty() {
            *cursor = match cursor {
                Cursor::Start => self.append_writes(active_plan, Bound::Unbounded, &mut message),
                Cursor::AfterWrite(key) => {
                    self.append_writes(active_plan, Bound::Excluded(key), &mut message)
                }
                Cursor::Ended(start) => append_ended(active_plan, start.as_ref(), &mut message),
                Cursor::End => return None,
            };
        }
        Some(message)
    }

    /// Fills `message` with the writes from `start` on, and returns where the sync continues.
    fn append_writes(&self, active_plan: &ActivePlan, start: Bound<&Key>, message: &mut Vec<u8>) -> Cursor {
        active_plan.owner(|owner| {
            for (key, written, configured) in owner.writes_from(start) {
                self.append(message, Sent { key: key.clone(), written: written.clone(), configured });
                if message.len() >= MESSAGE_SIZE {
                    return Cursor::AfterWrite(key.clone());
                }
            }
            if self.is_upgraded.load(Relaxed) { Cursor::Ended(Bound::Unbounded) } else { Cursor::End }
        })
    }

    /// Applies the newer writes in a message from the node `sender`. Returns `None` at the first malformed one.
    pub(crate) fn merge(&self, active_plan: &ActivePlan, sender: u64, mut message: &[u8]) -> Option<()> {
        if let Some(ended) = message.strip_prefix(ENDED) {
            return merge_ended(active_plan, ended);
        }

        let has_digests = message.starts_with(UPGRADED);
        message = message.strip_prefix(UPGRADED).unwrap_or(message);
        active_plan.with_owner(|owner, plan| {
            let mut writes = Vec::new();
            while let Ok((Sent { key, written, configured }, rest)) = postcard::take_from_bytes(message) {
                message = rest;
                let (key, mut written, revealed) = older::reveal(key, written);
                let configured = if has_digests { Some(configured) } else { revealed };
                // This node may have forgotten that the key was deleted while the sender was away.
                if written.is_created
                    && owner.written(&key).is_none()
                    && let Some(stamp) = self.absences.assumed_deletion(sender, written.version.stamp)
                {
                    written = Written {
                        version: Version { stamp, ..written.version },
                        value: Value::Absent,
                        ..written
                    };
                    owner.resend(key.clone());
                }
                writes.push((key, written, configured.filter(|digest| *digest != 0)));
            }
            owner.merge(plan, writes);
            self.check_limits(active_plan, owner);
        });
        if message.is_empty() { Some(()) } else { None }
    }

    fn check_limits(&self, active_plan: &ActivePlan, owner: &mut Owner) {
        if let Some(stamp) = owner.take_forgotten() {
            self.absences.record_dropped_tombstone(stamp);
        }
        if owner.take_overflow() | active_plan.take_lost_marks() {
            let text = format!(
                "rules or scripts have written more than {} MiB, or over {} KiB at once, so a failover can lose some of it.",
                MAX_WRITTEN_SIZE >> 20,
                MAX_WRITE_SIZE >> 10
            );
            self.events.raise(codes::WRITES_NOT_SHARED.name, "", text);
        }
    }

    fn append(&self, message: &mut Vec<u8>, mut sent: Sent) {
        if !self.is_upgraded.load(Relaxed) {
            let (key, written) = older::disguise(sent.key, sent.written, sent.configured);
            sent = Sent { key, written, configured: 0 };
        } else if message.is_empty() {
            message.extend(UPGRADED);
        }
        // The owner has only writes that can be encoded.
        message.extend(postcard::to_allocvec(&sent).unwrap_or_default());
    }
}

/// Fills `message` with the ended writes from `start` on, and returns where the sync continues.
fn append_ended(active_plan: &ActivePlan, start: Bound<&Key>, message: &mut Vec<u8>) -> Cursor {
    active_plan.owner(|owner| {
        for (key, version) in owner.ended_from(start) {
            if message.is_empty() {
                message.extend(ENDED);
            }
            message.extend(postcard::to_allocvec(&(key, version)).unwrap_or_default());
            if message.len() >= MESSAGE_SIZE {
                return Cursor::Ended(Bound::Excluded(key.clone()));
            }
        }
        Cursor::End
    })
}

/// Ends the writes that `message` lists. Returns `None` if it is malformed.
fn merge_ended(active_plan: &ActivePlan, mut message: &[u8]) -> Option<()> {
    let mut ended = Vec::new();
    while !message.is_empty() {
        let (write, rest) = postcard::take_from_bytes(message).ok()?;
        ended.push(write);
        message = rest;
    }
    active_plan.with_owner(|owner, plan| owner.end_writes(plan, ended));
    Some(())
}

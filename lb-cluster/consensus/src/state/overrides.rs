//! The replicated table of overrides, and the log entries that update it.
//!
//! An update can be larger than a log entry, as for a CRL or a whole map. It is therefore sent in parts, and takes effect
//! with the last.

use super::requests::Requests;
use super::{Decision, NodeId, Outcome, RequestId};
use lb_overrides::{MAX_TABLE_SIZE, Refusal, Table, Update};
use lb_wire::change::Requester;
use serde::de::{SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use std::collections::BTreeMap;
use std::fmt;

/// Maximum number of bytes in one part, which must fit in a log entry.
const PART_SIZE: usize = 60 << 10;

/// The events of one request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Submission {
    pub update: Update,
    pub by: Requester,
    /// The lines for the audit history.
    pub descriptions: Vec<String>,
    /// Whether the table now has all changes of the [`Journal`](super::Journal), which is then emptied.
    pub ends_journal: bool,
}

/// A piece of an encoded [`Submission`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Part {
    pub(super) id: RequestId,
    /// The sender will not retry its requests with lower numbers.
    floor: u64,
    offset: usize,
    bytes: Vec<u8>,
    is_last: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Overrides {
    pub(super) table: Table,
    /// The log index of the table's last update.
    pub(super) last_index: u64,
    /// The submissions whose last part has yet to arrive.
    incomplete: BTreeMap<RequestId, Vec<u8>>,
    requests: Requests,
}

/// The result of applying a [`Part`] to a copy of the [`Overrides`].
pub(crate) struct Updated {
    pub(super) overrides: Overrides,
    pub(super) outcome: Outcome,
    /// The submission that has taken effect, without its events, and its sender.
    pub(super) done: Option<(NodeId, Submission)>,
}

impl Submission {
    /// Returns the log entries that must be committed in order. `floor` is the lowest number of a request that the sender
    /// may still retry.
    pub fn decisions(&self, id: RequestId, floor: u64) -> Vec<Decision> {
        // These types can always be encoded.
        let bytes = postcard::to_allocvec(self).unwrap_or_default();
        let part = |(number, chunk): (usize, &[u8])| {
            let offset = number * PART_SIZE;
            let is_last = offset + chunk.len() == bytes.len();
            Decision::Overrides(Box::new(Part { id, floor, offset, bytes: chunk.to_vec(), is_last }))
        };
        bytes.chunks(PART_SIZE).enumerate().map(part).collect()
    }
}

impl Overrides {
    /// Returns a measure of the work that `part` can cause, in bytes.
    pub(crate) fn cost_of(&self, part: &Part) -> usize {
        self.table.size() + part.offset
    }

    pub(crate) fn set_members(&mut self, members: &[NodeId]) {
        self.table.set_members(members.iter().map(|member| member.0).collect());
    }

    /// Applies the log entry at `index`. A duplicate request returns its original outcome.
    pub(crate) fn apply(mut self, index: u64, part: &Part) -> Updated {
        let mut done = None;
        let outcome = if let Some((_, outcome)) = self.requests.known(part.id) {
            outcome.clone()
        } else if self.requests.is_over(part.id) {
            Outcome::Refused("This request has already completed.".to_owned())
        } else {
            match self.assemble(part) {
                Err(outcome) => outcome,
                Ok(None) => Outcome::Done,
                Ok(Some(mut submission)) => {
                    let outcome = match self.table.commit(&submission.update) {
                        Ok(()) => Outcome::Done,
                        Err(Refusal::Conflict) => Outcome::Conflict,
                        Err(refusal) => Outcome::Refused(refusal.to_string()),
                    };
                    self.requests.note(index, part.id, part.floor, &outcome);
                    if outcome == Outcome::Done {
                        self.last_index = index;
                        submission.update.events = Vec::new();
                        done = Some((part.id.node, submission));
                    }
                    outcome
                }
            }
        };
        Updated { overrides: self, outcome, done }
    }

    /// Adds `part` to its submission, and returns that once it is complete.
    fn assemble(&mut self, part: &Part) -> Result<Option<Submission>, Outcome> {
        let is_abandoned =
            |id: &RequestId| id.node == part.id.node && (id.life != part.id.life || id.number < part.floor);
        let members = self.table.members();
        self.incomplete.retain(|id, _| !is_abandoned(id) && members.contains(&id.node.0));

        let mut bytes = self.incomplete.remove(&part.id).unwrap_or_default();
        if part.offset > bytes.len() {
            return Err(Outcome::Refused("A part of the change was lost, repeat the command.".to_owned()));
        }
        if part.offset + self.incomplete.values().map(Vec::len).sum::<usize>() > MAX_TABLE_SIZE {
            return Err(Outcome::Refused(Refusal::Full.to_string()));
        }
        // An earlier offset is that of a retry.
        if part.offset == bytes.len() {
            bytes.extend_from_slice(&part.bytes);
        }
        if !part.is_last {
            self.incomplete.insert(part.id, bytes);
            return Ok(None);
        }
        postcard::from_bytes(&bytes).map(Some).map_err(|error| Outcome::Refused(error.to_string()))
    }
}

/// Reads the last field of a snapshot. One of lb 0.8 ends before it, and a present one starts with the byte of `Some`.
pub(super) fn deserialize_trailing<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<Overrides>, D::Error> {
    struct Trailing;

    impl<'de> Visitor<'de> for Trailing {
        type Value = Option<Overrides>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("the overrides, or the end of the snapshot")
        }

        fn visit_seq<A: SeqAccess<'de>>(self, mut fields: A) -> Result<Self::Value, A::Error> {
            // Reading one byte fails only at the end.
            if fields.next_element::<u8>().is_err() { Ok(None) } else { fields.next_element() }
        }
    }

    deserializer.deserialize_tuple(2, Trailing)
}

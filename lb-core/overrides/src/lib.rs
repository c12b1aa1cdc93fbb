//! Decides which value is in force for each setting and list entry: **the newest write wins, and an edit is a write.**
//! No I/O, and no clock of its own.
//!
//! An *override* is a value that a command, a timer or a rule has put over the files. An *edit* is a change of a key's
//! value in the files. It is dated when the first node loads it, and ends the older overrides of that key on each node
//! whose files have that value. What is in force is thus a function of a node's files and of the table, so nodes with the
//! same files agree.
//!
//! # Code map
//!
//! - [`Key`] and [`Value`] name what can be overridden.
//! - `record` has the rules for one key, and [`Table`] has all records. A cluster replicates the table with Raft.
//! - [`Owner`] is one node's part. It turns commands and loads into [`Event`]s, and makes the running proxy, its
//!   [`Site`], follow the table. On a single machine, it commits the events to its own table.
//! - `order` says where each entry of a map belongs.
//! - `queue` has the events that are in force on one node, and have yet to be committed.
//! - `written` has what stays in memory: what rules write, and secrets.
//! - `simulation` tests all of that against a model, on random histories.
//!
//! # Invariants
//!
//! - **An event carries its own date**, so its effect does not depend on when it is committed.
//! - **The table has no key that only a file names**, unless the members' files differ in a key that has been written. It
//!   identifies configured values by their digests, and dates them by their *source*: a section or a whole file.
//! - **A node reports wherever the table is wrong about its files.** A new record can therefore assume that all members
//!   have the writer's value.
//! - **A table is cheap to copy**, and so is finding the differences between a table and its copy.
//! - **All serialised types are stored or sent with postcard.** Only append variants, and change no field.

mod key;
mod order;
mod owner;
mod queue;
mod record;
#[cfg(test)]
mod simulation;
mod table;
mod value;
mod written;

pub use key::{Key, Limit, Secret, ServerField};
pub use order::{Order, arrange};
pub use owner::{Assignment, Command, EntryChange, Failure, Load, LoadKind, Owner, Site, Temporary};
pub use owner::{Inherited, Stored};
pub use queue::{Queued, Ticket};
pub use record::{Event, Override};
pub use table::{MAX_TABLE_SIZE, Refusal, Table, Update};
pub use value::{DnsSlot, Value};
pub use written::{MAX_WRITE_SIZE, MAX_WRITTEN_SIZE, Version, Written};

/// Microseconds since the Unix epoch, on a clock that never falls behind a stamp that its node has seen.
pub type Stamp = u64;

/// The hash of what a node's files set for a key.
pub type Digest = u64;

/// The ID of a node.
pub type Member = u64;

/// The digest of a key whose list, proxy or server does not exist.
pub const ABSENT: Digest = 0;

/// The digest of a key whose list or proxy exists, and for which the files set nothing.
pub const UNSET: Digest = 1;

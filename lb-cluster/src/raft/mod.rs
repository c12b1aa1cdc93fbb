//! The lifecycle of a Raft node: prepares the nodes of lb-consensus, and connects them to this crate's services.

mod group;
mod prepared;
mod services;

pub use group::Group;
pub(crate) use group::PreparedGroup;
pub use lb_consensus::raft::{
    Changes, Error, Line, MIN_ELECTION, Replica, Role, Seat, Status, Types, Undecided,
};
pub use prepared::{Prepared, Settings};

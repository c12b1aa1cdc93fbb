//! Binds listening sockets and accepts connections on them.

mod accept;
mod admission;
mod bind;
mod handover;
mod inventory;
mod lease_binding;
mod options;
mod probe;
mod reachability;
mod reload;
mod reverse;
mod socket_file;
mod spread;
mod stats_socket;
mod steering;
mod succession;

pub use crate::hold::ClientHold;
pub(crate) use accept::Acceptors;
pub(crate) use accept::is_accepting;
pub use bind::{BindError, Sockets, bind, bind_new};
pub use handover::{Offered, take as take_over};
pub(crate) use inventory::SocketOwners;
pub(crate) use probe::{ListenerProber, ProbeTarget, probe_targets};
pub(crate) use reachability::Reachability;
pub use reload::addresses;
pub(crate) use reload::hand_over;
pub use socket_file::SocketFiles;
pub(crate) use spread::Spreader;
pub(crate) use stats_socket::{
    ForwardedSession, has_new_sessions, has_sessions, hold_stats_sockets, serve_forwarded,
};
pub(crate) use succession::{offer, reclaim};

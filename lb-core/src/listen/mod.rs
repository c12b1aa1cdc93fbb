//! Binds listening sockets and accepts connections on them.

mod accept;
mod admission;
mod bind;
mod calls;
mod guest;
mod handover;
mod probe;
mod succession;

pub use crate::arrival::{Arrival, Counted, admit};
pub use crate::permit::{Covered, Entrance, Gate, Permit, Probe, Tenure};
pub use accept::Acceptors;
pub use bind::{BindError, Sockets, bind, bind_new};
pub(crate) use guest::{Visitor, receive};
pub use handover::{Offered, take as take_over};
pub(crate) use probe::{Watched, Watcher, watched};
pub use succession::{addresses, hand_over};

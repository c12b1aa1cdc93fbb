//! The kinds of VIP.

use crate::kernel::GuardKind;

/// The way in which a VIP reaches its holder, and in which its traffic stops when the lease expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VipKind {
    /// The holder adds the address to an interface.
    Interface(GuardKind),
    /// The holder announces a route to the address, and withdraws it.
    Routed,
    /// The holder only listens on the address.
    BindOnly,
}

impl VipKind {
    /// Returns the name used in the configuration and in status output.
    pub fn name(self) -> &'static str {
        match self {
            Self::Interface(guard) => guard.name(),
            Self::Routed => "routed",
            Self::BindOnly => "bind-only",
        }
    }
}

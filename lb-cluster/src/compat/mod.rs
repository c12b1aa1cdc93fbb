//! Deprecated aliases that keep the old names of renamed public items working.
//!
//! Each submodule is glob-imported by the module of the same name, so the old paths stay valid. Enums,
//! traits and functions need a re-export, because a type alias cannot fully replace them. The compiler
//! ignores `#[deprecated]` on a re-export, so their old names cause no warning.

mod methods;

pub(crate) mod root {
    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `command_replication`")]
    pub mod authority {
        pub use crate::command_replication::*;
    }

    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `table_replication`")]
    pub mod shares {
        pub use crate::table_replication::*;
    }

    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `status`")]
    pub mod seen {
        pub use crate::status::*;
    }
}

pub(crate) mod command_replication {
    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `CommandReplicator`")]
    pub type Sharing = crate::command_replication::CommandReplicator;

    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `Applier`")]
    pub type Maker = crate::command_replication::Applier;
}

pub(crate) mod files {
    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `writer`")]
    pub mod clerk {
        pub use crate::files::writer::*;
    }

    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `config_file`")]
    pub mod shelf {
        pub use crate::files::config_file::*;
    }
}

pub(crate) mod files_config_file {
    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `ConfigFile`")]
    pub type Shelf = crate::files::config_file::ConfigFile;
}

pub(crate) mod files_writer {
    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `ConfigWriter`")]
    pub type Clerk = crate::files::writer::ConfigWriter;
}

pub(crate) mod state {
    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `LeaseTerm`")]
    pub type Tenure = crate::state::LeaseTerm;

    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `ChangeRecord`")]
    pub type Told = crate::state::ChangeRecord;
}

pub(crate) mod table_replication {
    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `TableReplicator`")]
    pub type Shares = crate::table_replication::TableReplicator;

    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `TableUpdates`")]
    pub type Parcel = crate::table_replication::TableUpdates;

    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `TableUpdatesWithAck`")]
    pub type Tally = crate::table_replication::TableUpdatesWithAck;
}

pub(crate) mod transport {
    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `ServiceRegistry`")]
    pub type Doors<H> = crate::transport::ServiceRegistry<H>;
}

pub(crate) mod vip {
    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `VipBackend`")]
    pub use crate::vip::VipBackend as Hands;

    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `VipStatus`")]
    pub type Sense = crate::vip::VipStatus;

    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `DefaultVipBackend`")]
    pub type Grip = crate::vip::DefaultVipBackend;

    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `Inputs`")]
    pub type Sight = crate::vip::Inputs;

    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `agent`")]
    pub mod keeper {
        pub use crate::vip::agent::*;
    }
}

pub(crate) mod vip_agent {
    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `VipAgent`")]
    pub type Keeper<K> = crate::vip::agent::VipAgent<K>;
}

pub(crate) mod vip_kernel {
    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `KernelEvents`")]
    pub type Told = crate::vip::kernel::KernelEvents;

    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `InterfaceAddress`")]
    pub type Placed = crate::vip::kernel::InterfaceAddress;

    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `MAX_RELAYED_CONNECTIONS`")]
    pub use crate::vip::kernel::MAX_RELAYED_CONNECTIONS as MOST;

    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `VipLocation`")]
    pub type Place = crate::vip::kernel::VipLocation;
}

//! What a load takes from its machine besides the files and host names that the configuration names.

use super::cluster::host;
use super::passphrase;
use haproxy_cfg_parser::{World, raw};
use serde::{Deserialize, Serialize};
use std::ffi::OsString;
use std::io;

/// All inputs of a load. A worker receives them from its monitor, as a snapshot.
pub(crate) trait Machine: World {
    /// Returns the encoded value of `fact`.
    fn fact(&self, fact: &Fact) -> io::Result<Vec<u8>>;

    /// Returns whether the load is a refresh (see `load::refresh`).
    fn is_refresh(&self) -> bool {
        false
    }
}

/// An input that only the privileged process can obtain.
///
/// These are kept apart from ordinary file reads. Otherwise a push under `shared-config restricted`, which may read
/// any file that an earlier load has read, would gain access to them.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Fact {
    /// The interfaces, addresses and routes, as JSON.
    Network,
    /// The copy of the `cluster` section that belongs to a configuration file.
    KeptSection { file: OsString },
    /// The addresses and interfaces that a node has stored.
    Discovered { data_dir: String },
    /// The first line that `ssl-passphrase-cmd` prints.
    Passphrase { program: String, args: Vec<String> },
}

impl Fact {
    /// Obtains the value from this machine.
    pub(super) fn obtain(&self) -> io::Result<Vec<u8>> {
        match self {
            Self::Network => host::network(),
            Self::KeptSection { file } => host::kept_section(file.as_ref()),
            Self::Discovered { data_dir } => host::discovered(&raw::path(data_dir)),
            Self::Passphrase { program, args } => passphrase::run(program, args),
        }
    }
}

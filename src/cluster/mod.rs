//! Cluster support in the binary: the `lb cluster` subcommands and the handling of the `cluster`
//! section.

mod changes;
mod import;
pub(crate) mod keygen;
pub(crate) mod push;
mod section;

pub(crate) use changes::changed;
pub(crate) use section::{Membership, credentials, guarded, has_itself, held, is_witness};

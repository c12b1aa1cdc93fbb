//! Cluster support in the binary: the `lb cluster` subcommands and the handling of the `cluster`
//! section.

mod changes;
mod import;
pub(crate) mod keygen;
pub(crate) mod push;
mod scripts;
mod section;

pub(crate) use changes::{changed, changed_options};
pub(crate) use section::{
    Membership, credentials, first_group_vips, held_vips, is_witness, lists_local_node, vip_guards,
};

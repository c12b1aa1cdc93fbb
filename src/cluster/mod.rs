//! Cluster support in the binary: the `lb cluster` subcommands and the handling of the `cluster`
//! section.

mod changes;
pub(crate) mod command;
pub(crate) mod enrollment;
mod import;
mod init;
mod join;
mod keygen;
mod push;
mod scripts;
mod section;
mod start;
mod status;

pub(crate) use changes::{changed, changed_options};
pub(crate) use section::{
    Membership, credentials, first_group_vips, held_vips, is_witness, lists_local_node, vip_guards,
};

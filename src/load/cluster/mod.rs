//! The `cluster` section: a node's settings, and how they may change on a reload.

mod changes;
mod discovery;
pub(crate) mod enrollment;
mod external;
pub(crate) mod host;
pub(crate) mod kept;
mod local;
mod network;
mod port;
pub(crate) mod private_socket;
mod scripts;
mod section;

pub(crate) use changes::{changed, changes_only_vips};
pub(crate) use discovery::{Discovered, Purpose};
pub(crate) use local::{LocalState, node_name};
pub(crate) use network::Network;
pub(crate) use port::port_collisions;
pub(crate) use scripts::Program;
pub(crate) use section::{
    Membership, all_vips, credentials, first_group_vips, has_unguarded_vips, is_witness, listed_members,
    lists_local_node, vip_kinds,
};

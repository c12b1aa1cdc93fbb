//! The files in the data directory that record a machine's membership of a cluster.
//!
//! `node.json` has the name and key of a node under `membership invited`. The empty file `removed` marks a node
//! that the cluster has removed.

use crate::sys::reason;
use haproxy_cfg_parser::model::{Config, Node};
use haproxy_cfg_parser::{World, raw};
use lb_consensus::transport::join::Enrollment;
use lb_push::disk::tree::write_private;
use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;

pub(crate) fn path(data_dir: &str) -> PathBuf {
    raw::path(data_dir).join("node.json")
}

pub(crate) fn read(data_dir: &str, world: &dyn World) -> Result<Enrollment, String> {
    let path = path(data_dir);
    let parsed = world
        .read(&path)
        .map_err(|error| reason(&error))
        .and_then(|text| serde_json::from_slice(&text).map_err(|error| error.to_string()));
    parsed.map_err(|cause| {
        format!(
            "cannot read '{}': {cause}. `lb cluster init` and `lb cluster join` create it.",
            path.display()
        )
    })
}

/// Returns whether a node has run with this directory.
pub(crate) fn has_run(data_dir: &str) -> bool {
    raw::path(data_dir).join("lock").exists()
}

/// Fails if the directory already has a node's state. Overwriting it could let that node vote twice in one election.
pub(crate) fn require_vacant(data_dir: &str) -> Result<(), String> {
    if path(data_dir).exists() || has_run(data_dir) {
        return Err(format!(
            "{data_dir} has the state of a cluster node. To start again, stop lb and delete that directory."
        ));
    }
    Ok(())
}

pub(crate) fn create_directory(data_dir: &str) -> Result<(), String> {
    let created = DirBuilder::new().recursive(true).mode(0o700).create(raw::path(data_dir));
    created.map_err(|error| format!("{data_dir}: {}.", reason(&error)))
}

pub(crate) fn write(data_dir: &str, enrollment: &Enrollment) -> Result<(), String> {
    require_vacant(data_dir)?;
    create_directory(data_dir)?;
    write_private(&path(data_dir), &serde_json::to_vec(enrollment).unwrap_or_default())
}

/// Vacates the directory of a stopped node, by moving its contents to the subdirectory `before-join`.
pub(crate) fn set_aside(data_dir: &str) -> io::Result<()> {
    let directory = raw::path(data_dir);
    let backup = directory.join("before-join");
    if backup.exists() {
        fs::remove_dir_all(&backup)?;
    }
    DirBuilder::new().mode(0o700).create(&backup)?;

    // The key goes first, so that an interruption leaves no node that could start with a part of its state.
    fs::rename(path(data_dir), backup.join("node.json"))?;
    for entry in fs::read_dir(&directory)?.collect::<io::Result<Vec<_>>>()? {
        if entry.path() != backup {
            fs::rename(entry.path(), backup.join(entry.file_name()))?;
        }
    }
    Ok(())
}

fn removal_path(data_dir: &str) -> PathBuf {
    raw::path(data_dir).join("removed")
}

/// Returns whether the node has learnt that the cluster has removed it.
pub(crate) fn is_removed(data_dir: &str, world: &dyn World) -> bool {
    world.read(&removal_path(data_dir)).is_ok()
}

pub(crate) fn set_removed(data_dir: &str, is_removed: bool) -> Result<(), String> {
    let path = removal_path(data_dir);
    match (is_removed, path.exists()) {
        (true, false) => write_private(&path, b""),
        (false, true) => fs::remove_file(&path).map_err(|error| format!("{}: {error}", path.display())),
        _ => Ok(()),
    }
}

/// Sets the configuration's local node. `Membership::read` reports a missing file.
pub(super) fn complete(config: &mut Config, world: &dyn World) {
    if let Some(cluster) = &mut config.cluster
        && cluster.is_invited
        && let Ok(Enrollment { me, .. }) = read(&cluster.data_dir, world)
    {
        cluster.local_node = Some(Node {
            name: me.name,
            address: me.address,
            host: None,
            witness: me.witness,
            place: cluster.place.clone(),
        });
    }
}

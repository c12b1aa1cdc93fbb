//! Finds the stick tables and disks that are full.

use haproxy_cfg_parser::model::Config;
use haproxy_cfg_parser::raw;
use lb_proxy::base::problems::{Problem, codes};
use lb_proxy::compile::Plan;
use nix::sys::statvfs::{FsFlags, statvfs};
use std::path::Path;

/// Free space that the largest push needs. A small file system only needs a hundredth of its size.
const MIN_FREE_BYTES: u64 = 8 << 20;

pub(super) fn full_tables(plan: &Plan) -> Vec<Problem> {
    let mut found = Vec::new();
    for table in plan.tables.all().iter().filter(|table| table.is_overflowing()) {
        let name = &table.spec.name;
        let text = format!(
            "Stick table {name} is full, so new clients get no persistence, and rules that read their counters refuse them."
        );
        found.push(Problem::warning(codes::TABLE_FULL, name, text));
    }
    found
}

/// Checks the file systems of the configuration and of the `data-dir`. This can block.
pub(super) fn full_disks(config: &Config) -> Vec<Problem> {
    // The paths have another meaning inside a `chroot`.
    if config.global.chroot.is_some() {
        return Vec::new();
    }
    let file = config.proxies.first().map(|proxy| &*proxy.place.file);
    let data_dir = config.cluster.as_ref().map(|cluster| cluster.data_dir.as_str());

    let mut found = Vec::new();
    for path in file.into_iter().chain(data_dir).filter(|path| is_full(&raw::path(path))) {
        found.push(Problem::warning(codes::DISK_FULL, path, format!("The disk that holds {path} is full.")));
    }
    found
}

fn is_full(path: &Path) -> bool {
    let Ok(disk) = statvfs(path) else { return false };
    if disk.flags().contains(FsFlags::ST_RDONLY) {
        return false;
    }
    let size = disk.blocks().saturating_mul(disk.fragment_size());
    let free = disk.blocks_available().saturating_mul(disk.fragment_size());
    let lacks_inodes = disk.files() > 0 && disk.files_available() == 0;
    lacks_inodes || free < MIN_FREE_BYTES.min(size / 100)
}

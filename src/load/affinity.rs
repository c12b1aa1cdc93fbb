//! CPU affinity of the traffic threads (`cpu-set` and `cpu-map`, HAProxy manual section 3.1).

use haproxy_cfg_parser::model::{CpuMap, Global};
use haproxy_cfg_parser::setting;
use nix::sched::{CpuSet, sched_getaffinity, sched_setaffinity};
use nix::unistd::Pid;

/// Returns the number of CPUs that this process may use, capped at
/// [`lb_wire::thread::MAX_THREADS`]. This is the default for `nbthread`.
pub(crate) fn usable_cpus() -> usize {
    allowed_cpus().len().clamp(1, lb_wire::thread::MAX_THREADS)
}

/// Lists the CPUs that this process may use, or none if the kernel does not report them.
pub(super) fn allowed_cpus() -> Vec<u32> {
    let Ok(set) = sched_getaffinity(Pid::from_raw(0)) else { return Vec::new() };
    (0_u32..).take(CpuSet::count()).filter(|&cpu| set.is_set(cpu as usize) == Ok(true)).collect()
}

/// Restricts the process to the CPUs that the `cpu-set` lines leave.
pub(super) fn restrict(global: &Global) -> nix::Result<()> {
    let mut words = global.all(setting::CPU_SET).flatten().map(|word| word.display()).peekable();
    if words.peek().is_none() {
        return Ok(());
    }

    let inherited = sched_getaffinity(Pid::from_raw(0))?;
    let is_reset = global.all(setting::CPU_SET).flatten().any(|word| word == "reset");
    let mut cpus: Vec<usize> =
        (0..CpuSet::count()).filter(|cpu| is_reset || inherited.is_set(*cpu) == Ok(true)).collect();

    // Directives come in pairs such as `only-core 0-3` or `drop-node 1`.
    while let Some(word) = words.next() {
        let Some((verb, level)) = word.split_once('-') else { continue };
        let listed = parse_ranges(words.next().unwrap_or_default());
        let keeps_listed = verb == "only";
        let ids = topology(level);
        cpus.retain(|cpu| ids.get(*cpu).is_some_and(|id| listed.contains(id) == keeps_listed));
    }

    let mut set = CpuSet::new();
    for cpu in cpus {
        set.set(cpu)?;
    }
    sched_setaffinity(Pid::from_raw(0), &set)
}

/// Expands a list such as `0,2-3,8-`.
fn parse_ranges(list: &str) -> Vec<usize> {
    let mut numbers = Vec::new();
    for range in list.trim().split(',') {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        let Ok(first) = first.parse::<usize>() else { continue };
        let last = last.parse().unwrap_or(usize::MAX).min(CpuSet::count());
        numbers.extend(first..=last);
    }
    numbers
}

/// Returns, for each CPU, its number at a `level` of the topology: `node`, `cluster`, `core`, `thread` or `cpu`.
fn topology(level: &str) -> Vec<usize> {
    const SAME_CACHE: &str = "cache/index3/shared_cpu_list";
    const SAME_CORE: &str = "topology/thread_siblings_list";

    // Cores and clusters are numbered in the order of their first CPU.
    let mut groups = Vec::new();
    let mut ids = Vec::new();
    for cpu in 0..CpuSet::count() {
        let id = match level {
            "node" => numa_node(cpu).unwrap_or(0),
            "cluster" => find_or_insert(&mut groups, siblings(cpu, SAME_CACHE)),
            "core" => find_or_insert(&mut groups, siblings(cpu, SAME_CORE)),
            "thread" => siblings(cpu, SAME_CORE).iter().position(|sibling| *sibling == cpu).unwrap_or(0),
            _ => cpu,
        };
        ids.push(id);
    }
    ids
}

fn sysfs_directory(cpu: usize) -> std::path::PathBuf {
    format!("/sys/devices/system/cpu/cpu{cpu}").into()
}

/// Reads the list of CPUs in one of the sysfs files of `cpu`.
fn siblings(cpu: usize, file: &str) -> Vec<usize> {
    let list = std::fs::read_to_string(sysfs_directory(cpu).join(file)).unwrap_or_default();
    parse_ranges(&list)
}

fn numa_node(cpu: usize) -> Option<usize> {
    let mut entries = sysfs_directory(cpu).read_dir().ok()?.flatten();
    entries.find_map(|entry| entry.file_name().to_str()?.strip_prefix("node")?.parse().ok())
}

/// Returns the index of `group`, after appending it if it is new.
fn find_or_insert(groups: &mut Vec<Vec<usize>>, group: Vec<usize>) -> usize {
    if let Some(index) = groups.iter().position(|known| *known == group) {
        return index;
    }
    groups.push(group);
    groups.len() - 1
}

/// Binds the calling thread to the CPUs of traffic thread `thread`, numbered from 0.
///
/// # Errors
/// Fails if none of the CPUs exists.
pub(crate) fn bind(maps: &[CpuMap], thread: usize) -> nix::Result<()> {
    let Some(cpus) = u32::try_from(thread).ok().and_then(|thread| CpuMap::cpus_of(maps, thread + 1)) else {
        return Ok(());
    };
    let mut set = CpuSet::new();
    for &cpu in cpus {
        let _ = set.set(cpu as usize); // a CPU beyond the set's capacity is ignored, like any absent CPU
    }
    sched_setaffinity(Pid::from_raw(0), &set)
}

#[cfg(test)]
mod tests {
    use super::*;
    use haproxy_cfg_parser::model::Place;

    fn map(auto: bool, first: u32, last: u32, cpus: &[u32]) -> CpuMap {
        CpuMap { auto, first, last, cpus: cpus.to_vec(), place: Place { file: "f".into(), line: 1 } }
    }

    #[test]
    fn a_set_is_shared_unless_auto() {
        let maps = [map(false, 1, 4, &[0, 1])];
        assert_eq!(CpuMap::cpus_of(&maps, 3), Some(&[0, 1][..]));
        assert_eq!(CpuMap::cpus_of(&maps, 5), None);
        let maps = [map(true, 2, 4, &[5, 6])];
        assert_eq!(CpuMap::cpus_of(&maps, 3), Some(&[6][..]));
        assert_eq!(CpuMap::cpus_of(&maps, 4), None);
    }

    #[test]
    fn later_lines_override_earlier_ones() {
        let maps = [map(false, 1, 4, &[0]), map(false, 2, 2, &[7])];
        assert_eq!(CpuMap::cpus_of(&maps, 2), Some(&[7][..]));
        assert_eq!(CpuMap::cpus_of(&maps, 1), Some(&[0][..]));
    }
}

//! CPU affinity of the traffic threads (`cpu-map`, HAProxy manual section 3.1).

use haproxy_cfg_parser::model::CpuMap;
use nix::sched::{CpuSet, sched_getaffinity, sched_setaffinity};
use nix::unistd::Pid;

/// Returns the number of CPUs that this process may use, capped at
/// [`lb_core::thread::MAX_THREADS`]. This is the default for `nbthread`.
pub(crate) fn usable_cpus() -> usize {
    let count = sched_getaffinity(Pid::from_raw(0))
        .map(|set| (0..CpuSet::count()).filter(|&cpu| set.is_set(cpu).unwrap_or(false)).count())
        .unwrap_or(1);
    count.clamp(1, lb_core::thread::MAX_THREADS)
}

/// Returns the CPUs that `cpu-map` assigns to `thread`. Threads are numbered from 1. Later lines override
/// earlier ones.
fn cpus(maps: &[CpuMap], thread: u32) -> Option<&[u32]> {
    let map = maps.iter().rev().find(|map| (map.first..=map.last).contains(&thread))?;
    if map.auto {
        let index = (thread - map.first) as usize;
        map.cpus.get(index..=index)
    } else {
        Some(&map.cpus)
    }
}

/// Binds the calling thread to the CPUs of traffic thread `thread`, numbered from 0.
///
/// # Errors
/// Fails if none of the CPUs exists.
pub(crate) fn bind(maps: &[CpuMap], thread: usize) -> nix::Result<()> {
    let Some(cpus) = u32::try_from(thread).ok().and_then(|thread| cpus(maps, thread + 1)) else {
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
        assert_eq!(cpus(&maps, 3), Some(&[0, 1][..]));
        assert_eq!(cpus(&maps, 5), None);
        let maps = [map(true, 2, 4, &[5, 6])];
        assert_eq!(cpus(&maps, 3), Some(&[6][..]));
        assert_eq!(cpus(&maps, 4), None);
    }

    #[test]
    fn later_lines_override_earlier_ones() {
        let maps = [map(false, 1, 4, &[0]), map(false, 2, 2, &[7])];
        assert_eq!(cpus(&maps, 2), Some(&[7][..]));
        assert_eq!(cpus(&maps, 1), Some(&[0][..]));
    }
}

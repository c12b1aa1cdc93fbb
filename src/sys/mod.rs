//! System call wrappers. This is the only module of the package that may contain `unsafe`.
#![allow(unsafe_code)]

pub(crate) mod memory;
pub(crate) mod memory_file;
pub(crate) mod objects;
pub(crate) mod signals;

use haproxy_cfg_parser::raw;
pub(crate) use lb_wire::sys::descriptors::duplicate as inherited;
use nix::sched::{CloneFlags, unshare};
use nix::unistd::ForkResult;
use std::ffi::{CStr, CString, OsStr};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// Forks the process, which must be single-threaded: the child inherits only the calling thread, so
/// locks held by other threads would never be released.
///
/// # Errors
/// Fails if `fork` fails or the process has more than one thread.
pub(crate) fn fork() -> io::Result<ForkResult> {
    require_one_thread("fork")?;
    // SAFETY: the process is single-threaded, so all locks and the allocator are in a consistent
    // state in the child.
    Ok(unsafe { nix::unistd::fork() }?)
}

/// Returns whether a file name matches a shell pattern. As in glob(3), a wildcard does not match the leading dot of a
/// hidden file.
pub(crate) fn matches_file_name(pattern: &str, name: &OsStr) -> bool {
    let (Ok(pattern), Ok(name)) = (CString::new(pattern), CString::new(name.as_bytes())) else {
        return false;
    };
    // SAFETY: both strings end with a NUL byte and outlive the call.
    unsafe { libc::fnmatch(pattern.as_ptr(), name.as_ptr(), libc::FNM_PERIOD) == 0 }
}

/// Replaces the whole environment with `variables`.
///
/// # Errors
/// Fails if the process has more than one thread.
pub(crate) fn replace_environment(variables: &[(String, String)]) -> io::Result<()> {
    require_one_thread("change the environment")?;
    for (name, _) in std::env::vars_os() {
        if !variables.iter().any(|(known, _)| OsStr::new(known) == name) {
            // SAFETY: the process is single-threaded, so nothing reads the environment
            // concurrently.
            unsafe { std::env::remove_var(&name) };
        }
    }
    for (name, value) in variables {
        // SAFETY: the process is single-threaded.
        unsafe { set_variable(name, OsStr::from_bytes(&raw::bytes(value))) };
    }
    Ok(())
}

/// Sets environment variables.
///
/// # Errors
/// Fails if the process has more than one thread.
pub(crate) fn add_environment(added: &[(&str, String)]) -> io::Result<()> {
    require_one_thread("change the environment")?;
    for (name, value) in added {
        // SAFETY: the process is single-threaded.
        unsafe { set_variable(name, OsStr::new(value)) };
    }
    Ok(())
}

/// Reduces memory use by releasing resident pages that contain only zeros. Huge pages make many such pages
/// resident even though they were never written.
///
/// # Errors
/// Fails on an OS error or if the process has more than one thread.
pub(crate) fn release_zero_pages() -> io::Result<()> {
    require_one_thread("release memory")?;
    let page_size = nix::unistd::sysconf(nix::unistd::SysconfVar::PAGE_SIZE)?.unwrap_or(4096);
    let page_size = usize::try_from(page_size).map_err(io::Error::other)?;

    for line in std::fs::read_to_string("/proc/self/maps")?.lines() {
        let Some((from, to)) = anonymous_mapping(line) else { continue };
        for batch in (from..to).step_by(page_size * MINCORE_BATCH_PAGES) {
            // SAFETY: the mapping is anonymous, private and readable, and no other thread exists.
            unsafe { release_zero_pages_in(batch, to, page_size) };
        }
    }
    Ok(())
}

/// Returns the start and end of a line of `/proc/self/maps`, if it is anonymous, private and writable.
fn anonymous_mapping(line: &str) -> Option<(usize, usize)> {
    // File-backed and kernel mappings have a name in a sixth column.
    let mut columns = line.split_whitespace();
    if columns.clone().count() != 5 {
        return None;
    }

    let (from, to) = columns.next()?.split_once('-')?;
    if columns.next()? != "rw-p" {
        return None;
    }
    Some((usize::from_str_radix(from, 16).ok()?, usize::from_str_radix(to, 16).ok()?))
}

/// Number of pages queried per `mincore` call.
const MINCORE_BATCH_PAGES: usize = 512;

/// Releases the all-zero pages among up to `MINCORE_BATCH_PAGES` pages starting at `from`.
///
/// # Safety
/// `page_size` must be the page size, and `from..to` readable, anonymous, private memory that no other thread changes.
unsafe fn release_zero_pages_in(from: usize, to: usize, page_size: usize) {
    let mut residency = [0_u8; MINCORE_BATCH_PAGES];
    let length = (to - from).min(page_size * MINCORE_BATCH_PAGES);
    let start = std::ptr::with_exposed_provenance_mut::<libc::c_void>(from);
    // SAFETY: the kernel writes one byte per page, and `length` spans at most `residency.len()`
    // pages.
    if unsafe { libc::mincore(start, length, residency.as_mut_ptr()) } != 0 {
        return;
    }

    for at in (0..length / page_size).filter(|at| residency[*at] & 1 == 1) {
        let words = std::ptr::with_exposed_provenance_mut::<u64>(from + at * page_size);
        // SAFETY: the callers have checked that the page is mapped and readable, and no other
        // thread can write to it.
        let is_zero =
            (0..page_size / size_of::<u64>()).all(|word| unsafe { words.add(word).read_volatile() } == 0);
        if is_zero {
            // SAFETY: anonymous private memory reads as zeros after `MADV_DONTNEED`, so the page's
            // contents do not change.
            unsafe { libc::madvise(words.cast(), page_size, libc::MADV_DONTNEED) };
        }
    }
}

/// Sets an environment variable, ignoring invalid names and values.
///
/// # Safety
/// The process must be single-threaded.
unsafe fn set_variable(name: &str, value: &OsStr) {
    let valid = !name.is_empty() && !name.contains(['=', '\0']) && !value.as_encoded_bytes().contains(&0);
    if valid {
        // SAFETY: the callers have checked that the process is single-threaded, so nothing reads
        // the environment concurrently. The name and value were validated above.
        unsafe { std::env::set_var(name, value) };
    }
}

/// Returns the nice value of the calling thread.
pub(crate) fn nice() -> i32 {
    // SAFETY: `getpriority` takes only integers, and cannot fail for the calling thread.
    unsafe { libc::getpriority(libc::PRIO_PROCESS, 0) }
}

/// Sets the nice value of the calling thread.
pub(crate) fn set_nice(nice: i32) -> io::Result<()> {
    // SAFETY: `setpriority` takes only integers.
    if unsafe { libc::setpriority(libc::PRIO_PROCESS, 0, nice) } == 0 {
        Ok(())
    } else {
        Err(io::Error::last_os_error())
    }
}

/// Reduces the calling thread's capabilities to those in `mask`, and makes them effective (capset(2)). Returns
/// false if the thread lacks some of them.
pub(crate) fn set_capabilities(mask: u32) -> io::Result<bool> {
    const VERSION_3: u32 = 0x2008_0522;
    let call = |number: libc::c_long, data: &mut [u32; 6]| {
        let mut version_and_thread = [VERSION_3, 0];
        // SAFETY: both arrays have the layout that version 3 of the calls specifies, and outlive the call.
        let result = unsafe { libc::syscall(number, version_and_thread.as_mut_ptr(), data.as_mut_ptr()) };
        if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
    };
    // The effective, permitted and inheritable bits 0-31, and then the same for 32-63.
    let mut current = [0; 6];
    call(libc::SYS_capget, &mut current)?;
    let [_effective, permitted, ..] = current;
    let kept = mask & permitted;
    call(libc::SYS_capset, &mut [kept, kept, 0, 0, 0, 0])?;
    Ok(kept == mask)
}

/// Makes the child of `command` start with no blocked signals and only the standard file descriptors, and receive
/// SIGTERM if the calling thread dies.
pub(crate) fn isolate_child(command: &mut std::process::Command) {
    use nix::sys::signal::{SigSet, Signal};
    let prepare = || {
        // lb's own descriptors are close-on-exec, but those inherited for `fd@` addresses are not.
        // SAFETY: the call takes only integers. It fails harmlessly before Linux 5.11.
        unsafe { libc::syscall(libc::SYS_close_range, 3, libc::c_uint::MAX, libc::CLOSE_RANGE_CLOEXEC) };
        SigSet::empty().thread_set_mask()?;
        nix::sys::prctl::set_pdeathsig(Signal::SIGTERM)?;
        Ok(())
    };
    // SAFETY: between `fork` and `exec` the closure only makes system calls, and neither allocates nor locks.
    unsafe { std::os::unix::process::CommandExt::pre_exec(command, prepare) };
}

/// Makes the child of `command` inherit the descriptor `channel`, start with the given CPUs and soft and hard
/// descriptor limits, and be killed if the calling thread dies. Signals wait until it unblocks them.
pub(crate) fn prepare_successor(
    command: &mut std::process::Command,
    channel: std::os::fd::RawFd,
    cpus: Option<nix::sched::CpuSet>,
    descriptors: Option<(u64, u64)>,
) {
    use nix::sys::resource::{Resource, setrlimit};
    use nix::sys::signal::{SigSet, Signal};
    let prepare = move || {
        // SAFETY: the call takes only integers.
        nix::Error::result(unsafe { libc::fcntl(channel, libc::F_SETFD, 0) })?;
        // These fail if an administrator has restricted the process since its start. That restriction then stays.
        if let Some(cpus) = &cpus {
            let _ = nix::sched::sched_setaffinity(nix::unistd::Pid::from_raw(0), cpus);
        }
        if let Some((soft, hard)) = descriptors {
            let _ = setrlimit(Resource::RLIMIT_NOFILE, soft, hard);
        }
        SigSet::all().thread_block()?;
        Ok(nix::sys::prctl::set_pdeathsig(Signal::SIGKILL)?)
    };
    // SAFETY: between `fork` and `exec` the closure only makes system calls, and neither allocates nor locks.
    unsafe { std::os::unix::process::CommandExt::pre_exec(command, prepare) };
}

/// Shortens the calling thread's time slice to 0.1 ms, so that it yields quickly to waking threads. Its share of a
/// busy CPU stays the same.
pub(crate) fn shorten_time_slice() {
    // Linux 6.12 and later uses `sched_runtime` as the time slice of a non-real-time thread;
    // earlier kernels ignore it. The default slice is several milliseconds at any priority.
    let attributes = libc::sched_attr {
        size: size_of::<libc::sched_attr>() as u32,
        sched_policy: libc::SCHED_OTHER as u32,
        sched_flags: 0,
        sched_nice: nice(),
        sched_priority: 0,
        sched_runtime: 100_000,
        sched_deadline: 0,
        sched_period: 0,
    };
    // SAFETY: the kernel only reads `attributes`, whose `size` field is correct, during the call.
    // Failure is harmless and ignored.
    unsafe { libc::syscall(libc::SYS_sched_setattr, 0, &raw const attributes, 0) };
}

/// Returns `num_threads` of proc_pid_stat(5), which some versions of qemu-user report as 0. `/proc/self/task` would
/// include the emulator's own threads.
fn thread_count() -> Option<usize> {
    // The position among the fields that follow the parenthesised name.
    const NUM_THREADS_FIELD: usize = 17;
    let stat = std::fs::read("/proc/self/stat").ok()?;
    let after_name = stat.rsplit(|byte| *byte == b')').next()?;
    std::str::from_utf8(after_name).ok()?.split_whitespace().nth(NUM_THREADS_FIELD)?.parse().ok()
}

fn require_one_thread(operation: &str) -> io::Result<()> {
    let is_alone = match thread_count() {
        Some(threads) => threads <= 1,
        // This call changes nothing, and fails with EINVAL if there are other threads. It is the second choice
        // because containers often forbid it.
        None => match unshare(CloneFlags::CLONE_THREAD) {
            Ok(()) => true,
            Err(nix::errno::Errno::EINVAL) => false,
            Err(error) => {
                let text = format!("cannot {operation}: cannot count the threads ({error}); mount /proc");
                return Err(io::Error::other(text));
            }
        },
    };
    if !is_alone {
        return Err(io::Error::other(format!("cannot {operation} while multiple threads are running")));
    }
    Ok(())
}

/// Returns the system's description of a signal, such as `Killed`.
pub(crate) fn signal_name(signal: i32) -> String {
    // SAFETY: `strsignal` accepts any number. Its result stays valid until this thread's next call
    // and is copied immediately.
    let name = unsafe {
        let name = libc::strsignal(signal);
        if name.is_null() { None } else { Some(CStr::from_ptr(name).to_string_lossy().into_owned()) }
    };
    name.unwrap_or_else(|| format!("signal {signal}"))
}

/// Returns the OS error text without Rust's `(os error N)` suffix.
pub(crate) fn reason(error: &io::Error) -> String {
    match error.raw_os_error() {
        Some(number) => nix::errno::Errno::from_raw(number).desc().to_owned(),
        None => error.to_string(),
    }
}

/// Device and inode. A running binary cannot be overwritten, so an upgrade changes them.
pub(crate) type FileId = (u64, u64);

pub(crate) fn file_id(path: &Path) -> Option<FileId> {
    path.metadata().ok().map(|file| (file.dev(), file.ino()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signals_have_the_names_of_the_system() {
        assert_eq!(signal_name(libc::SIGKILL), "Killed");
        assert_eq!(signal_name(libc::SIGINT), "Interrupt");
        assert_eq!(signal_name(libc::SIGSEGV), "Segmentation fault");
    }

    #[test]
    fn releasing_zero_pages_preserves_memory_contents() {
        let page =
            nix::unistd::sysconf(nix::unistd::SysconfVar::PAGE_SIZE).ok().flatten().unwrap_or(4096) as usize;
        let mut memory = vec![0_u8; page * 8];
        memory[page * 3] = 7;
        let from = memory.as_ptr().expose_provenance().next_multiple_of(page);
        // SAFETY: the pages lie within `memory`, which only this thread uses.
        unsafe { release_zero_pages_in(from, from + page * 7, page) };
        assert_eq!(memory.iter().map(|byte| usize::from(*byte)).sum::<usize>(), 7);
        assert_eq!(memory[page * 3], 7);
    }

    #[test]
    fn fork_fails_with_multiple_threads() {
        let (stop, wait) = std::sync::mpsc::channel::<()>();
        let other = std::thread::spawn(move || wait.recv());
        assert!(fork().is_err());
        drop(stop);
        assert!(other.join().is_ok());
    }
}

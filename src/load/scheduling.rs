//! The number of traffic threads and their scheduling priority.

use super::{affinity, thread_warnings};
use crate::cli::message::{Messages, cannot, in_main};
use crate::sys;
use haproxy_cfg_parser::model::Global;
use haproxy_cfg_parser::setting;
use std::sync::OnceLock;

/// The nice value with which the process was started, if `tune.renice.startup` has changed it. It is static
/// because it describes the process, and both sides of the fork restore it.
static ORIGINAL_NICE: OnceLock<i32> = OnceLock::new();

/// Returns `nbthread` or else the number of usable CPUs, limited by `thread-hard-limit`. Warns if the threads
/// do not fit the CPUs.
pub(super) fn thread_count(global: &Global, messages: &Messages) -> usize {
    let requested = global.nbthread.map_or_else(affinity::usable_cpus, |count| count as usize);
    let limit = global.nonzero(setting::THREAD_HARD_LIMIT).map_or(requested, |limit| limit as usize);
    if global.nbthread.is_some() && requested > limit {
        messages.warning(&format!(
            "config : nbthread forced to a higher value ({requested}) than the configured thread-hard-limit ({limit}), \
             enforcing the limit. Please fix either value to remove this warning."
        ));
    }

    let threads = requested.min(limit);
    let pinning = global.thread_groups.pinning(threads);
    for text in thread_warnings::find(&pinning, threads, &affinity::allowed_cpus()) {
        messages.advisory(&text);
    }
    threads
}

/// Applies `tune.renice.startup`, before the configuration is compiled.
pub(super) fn renice_for_startup(global: &Global, messages: &Messages) {
    if let Some(nice) = global.get(setting::RENICE_STARTUP) {
        ORIGINAL_NICE.get_or_init(sys::nice);
        renice(nice, messages);
    }
}

/// Applies `tune.renice.runtime`, or undoes `tune.renice.startup`. Threads that start later inherit the value.
pub(crate) fn renice_for_runtime(global: &Global, messages: &Messages) {
    if let Some(nice) = global.get(setting::RENICE_RUNTIME).or(ORIGINAL_NICE.get().copied()) {
        renice(nice, messages);
    }
}

/// Undoes `tune.renice.startup` in the monitor, whose threads and programs would inherit it.
pub(crate) fn undo_startup_renice(messages: &Messages) {
    if let Some(nice) = ORIGINAL_NICE.get() {
        renice(*nice, messages);
    }
}

fn renice(nice: i32, messages: &Messages) {
    if let Err(error) = sys::set_nice(nice) {
        let text = cannot(&format!("set the nice value to {nice}"), &error);
        messages.warning(&in_main(&text));
    }
}

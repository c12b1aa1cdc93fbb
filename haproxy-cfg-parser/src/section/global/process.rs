//! Parsers for global process settings, such as user, directories, threads and node name.

use crate::Severity;
use crate::context::{Args, Cx};
use crate::model::thread_groups::GroupCpuMap;
use crate::model::{CpuMap, MasterWorker};
use crate::value::{self, TimeError};
use std::time::Duration;

pub(crate) fn daemon(cx: &mut Cx<'_>, _: &mut (), args: &Args<'_>) {
    if !cx.reject_extra_args(args, 0) {
        cx.config.global.daemon = true;
    }
}

pub(crate) fn master_worker(cx: &mut Cx<'_>, _: &mut (), args: &Args<'_>) {
    let no_exit_on_failure = match args.get(1) {
        "" => false,
        "no-exit-on-failure" => true,
        _ => {
            cx.error(args, 1, "'master-worker' only supports 'no-exit-on-failure' option.");
            return;
        }
    };
    cx.config.global.master_worker = Some(MasterWorker { no_exit_on_failure });
}

pub(crate) fn user(cx: &mut Cx<'_>, _: &mut (), args: &Args<'_>) {
    if args.get(1).is_empty() {
        cx.error(args, 0, "cannot find user id for '' (0:Success)");
    } else if !cx.reject_extra_args(args, 1) {
        cx.config.global.user = Some(args.get(1).into());
    }
}

pub(crate) fn group(cx: &mut Cx<'_>, _: &mut (), args: &Args<'_>) {
    if args.get(1).is_empty() {
        cx.error(args, 0, "cannot find group id for '' (0:Success)");
    } else if !cx.reject_extra_args(args, 1) {
        cx.config.global.group = Some(args.get(1).into());
    }
}

/// Parses the number after `uid` or `gid`. `name_keyword` is the keyword that takes a name instead.
fn id(cx: &mut Cx<'_>, args: &Args<'_>, name_keyword: &str) -> Option<u32> {
    let word = args.get(0);
    let text = args.get(1);
    if text.is_empty() {
        cx.error(args, 0, format!("'{word}' expects an integer argument."));
        return None;
    }
    if cx.reject_extra_args(args, 1) {
        return None;
    }
    let id = text.parse().ok();
    if id.is_none() {
        cx.warn(args, 1, format!(" {word}: string '{text}' is not a number.\n   | You might want to use the '{name_keyword}' parameter to use a system {name_keyword} name."));
    }
    id
}

pub(crate) fn uid(cx: &mut Cx<'_>, _: &mut (), args: &Args<'_>) {
    if let Some(id) = id(cx, args, "user") {
        cx.config.global.uid = Some(id);
    }
}

pub(crate) fn gid(cx: &mut Cx<'_>, _: &mut (), args: &Args<'_>) {
    if let Some(id) = id(cx, args, "group") {
        cx.config.global.gid = Some(id);
    }
}

fn text(cx: &mut Cx<'_>, args: &Args<'_>, description: &str) -> Option<String> {
    if args.get(1).is_empty() {
        cx.error(args, 0, format!("'{}' expects a {description} as an argument.", args.get(0)));
        return None;
    }
    if cx.reject_extra_args(args, 1) {
        return None;
    }
    Some(args.get(1).to_owned())
}

pub(crate) fn chroot(cx: &mut Cx<'_>, _: &mut (), args: &Args<'_>) {
    if let Some(text) = text(cx, args, "directory") {
        cx.config.global.chroot = Some(text.into());
    }
}

pub(crate) fn pidfile(cx: &mut Cx<'_>, _: &mut (), args: &Args<'_>) {
    if let Some(text) = text(cx, args, "file name") {
        cx.config.global.pidfile = Some(text.into());
    }
}

pub(crate) fn localpeer(cx: &mut Cx<'_>, _: &mut (), args: &Args<'_>) {
    if let Some(text) = text(cx, args, "name") {
        cx.env.set("HAPROXY_LOCALPEER", &text);
        cx.config.global.localpeer = Some(text);
    }
}

pub(crate) fn worker_id(cx: &mut Cx<'_>, _: &mut (), args: &Args<'_>) {
    const MAX_LENGTH: usize = 127;
    let Some(id) = text(cx, args, "name") else { return };
    if id.len() > MAX_LENGTH || !id.chars().all(|c| c.is_ascii_alphanumeric() || "_-.:".contains(c)) {
        let text = format!("'worker-id' expects up to {MAX_LENGTH} letters, digits, '.', ':', '-' and '_'.");
        cx.error(args, 1, text);
        return;
    }
    cx.env.set("HAPROXY_WORKER_ID", &id);
}

pub(crate) fn node(cx: &mut Cx<'_>, _: &mut (), args: &Args<'_>) {
    let name = args.get(1);
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_');
    if cx.reject_extra_args(args, 1) {
        return;
    }
    if name.is_empty() || !name.chars().all(is_allowed) {
        let here = cx.location_prefix();
        cx.alert_word(args, 0, format!("{here}: 'node' requires valid node name - non-empty string with digits(0-9), letters(A-Z, a-z), dot(.), hyphen(-) or underscode(_)."));
        return;
    }
    cx.config.global.node = Some(name.into());
}

pub(crate) fn description(cx: &mut Cx<'_>, _: &mut (), args: &Args<'_>) {
    if args.get(1).is_empty() {
        let here = cx.location_prefix();
        cx.alert_word(args, 0, format!("{here}: 'description' expects a string argument."));
        return;
    }
    cx.config.global.description = Some(args.rest(1).join(" "));
}

fn parse_number(cx: &mut Cx<'_>, args: &Args<'_>) -> Option<u64> {
    if args.get(1).is_empty() {
        cx.error(args, 0, format!("'{}' expects an integer argument.", args.get(0)));
        return None;
    }
    if cx.reject_extra_args(args, 1) {
        return None;
    }
    Some(value::lenient_integer(args.get(1)).max(0) as u64)
}

pub(crate) fn ulimit_n(cx: &mut Cx<'_>, _: &mut (), args: &Args<'_>) {
    if let Some(count) = parse_number(cx, args) {
        cx.config.global.ulimit_n = Some(count);
    }
}

pub(crate) fn fd_hard_limit(cx: &mut Cx<'_>, _: &mut (), args: &Args<'_>) {
    if let Some(count) = parse_number(cx, args) {
        cx.config.global.fd_hard_limit = Some(count);
    }
}

/// Maximum number of threads in one of HAProxy's thread groups. lb runs no more than that in total.
const MAX_THREADS_PER_GROUP: u32 = 64;

/// Parses a count from 1 to `max`, as in `nbthread 4`. Reports an error if any section other than `global`
/// precedes the line.
fn parse_thread_setting(cx: &mut Cx<'_>, args: &Args<'_>, description: &str, max: u32) -> Option<u32> {
    let word = args.get(0);
    let text = args.get(1);
    if cx.after_global {
        cx.error(args, 0, format!("'{word}' not allowed if a non-global section was previously defined. This parameter must be declared in the first global section"));
        return None;
    }

    let Ok(count) = text.parse::<i64>() else {
        cx.error(args, 1, format!("'{word}' passed a missing or unparsable integer value in '{text}'"));
        return None;
    };
    if !(1..=i64::from(max)).contains(&count) {
        cx.error(args, 1, format!("'{word}' {description} must be between 1 and {max} (was {count})"));
        return None;
    }
    Some(count as u32)
}

pub(crate) fn nbthread(cx: &mut Cx<'_>, _: &mut (), args: &Args<'_>) {
    if !cx.reject_extra_args(args, 1)
        && let Some(count) = parse_thread_setting(cx, args, "value", 1024)
    {
        if count > MAX_THREADS_PER_GROUP {
            // A warning would fail `zero-warning` files that earlier releases loaded.
            let location = cx.location_prefix();
            let message = format!("{location} : 'nbthread' is limited to {MAX_THREADS_PER_GROUP}.");
            cx.report(Severity::Notice, args.span(1), message);
        }
        cx.config.global.nbthread = Some(count.min(MAX_THREADS_PER_GROUP));
    }
}

const MAX_THREAD_GROUPS: u32 = 32;

/// Parses `thread-groups COUNT`.
pub(crate) fn thread_groups(cx: &mut Cx<'_>, _: &mut (), args: &Args<'_>) {
    if let Some(count) = parse_thread_setting(cx, args, "value", MAX_THREAD_GROUPS) {
        cx.config.global.thread_groups.count = Some(count);
    }
}

/// Parses `thread-group NUMBER THREADS...`. Ignores malformed ranges, because earlier releases of lb accepted them.
pub(crate) fn thread_group(cx: &mut Cx<'_>, _: &mut (), args: &Args<'_>) {
    let Some(group) = parse_thread_setting(cx, args, "thread-group number", MAX_THREAD_GROUPS) else {
        return;
    };
    for index in 2..args.len() {
        let word = args.get(index);
        let (first, last) = word.split_once('-').unwrap_or((word, word));
        if let Ok(first) = first.parse::<u32>()
            && let Ok(last) = last.parse::<u32>()
        {
            cx.config.global.thread_groups.assigned.push((group, first..=last));
        }
    }
}

/// Translates the removed `nbproc N` to `nbthread N`.
pub(crate) fn nbproc(cx: &mut Cx<'_>, args: &Args<'_>) {
    let text = "nbproc is not supported any more since HAProxy 2.5. Threads will automatically be used on multi-processor machines if available.";
    match args.get(1).parse::<u32>() {
        Ok(1) if !args.has(2) => {
            cx.comment_out_line();
            cx.warn(args, 0, format!("{text} Please remove the line."));
        }
        Ok(count @ 2..=64) if !args.has(2) => {
            cx.outdated(args, 2, text.trim_end_matches('.'), &format!("nbthread {count}"));
            cx.config.global.nbthread.get_or_insert(count);
            cx.config.global.thread_groups.count.get_or_insert(count);
            cx.processes = count;
        }
        _ => {
            cx.error(args, 0, text);
            cx.help("write `nbthread N` instead".into());
        }
    }
}

/// Warns about the removed `debug` keyword, which is replaced by the `-d` option.
pub(crate) fn debug(cx: &mut Cx<'_>, args: &Args<'_>) {
    cx.comment_out_line();
    cx.warn(
        args,
        0,
        "the 'debug' keyword is not supported any more; please remove the line and start with '-d'.",
    );
}

fn parse_time(cx: &mut Cx<'_>, args: &Args<'_>) -> Option<Duration> {
    let word = args.get(0);
    if args.get(1).is_empty() {
        cx.error(args, 0, format!("'{word}' expects <time> as argument."));
        return None;
    }

    match value::time(args.get(1), "ms") {
        Ok(time) => return Some(time),
        Err(TimeError::Unexpected(c)) => {
            cx.error(args, 1, format!("unexpected character '{c}' in argument to <{word}>."));
        }
        Err(TimeError::Overflow) => {
            cx.error(args, 1, format!("timer overflow in argument '{}' to <{word}> (maximum value is 2147483647 ms or ~24.8 days).", args.get(1)));
        }
    }
    None
}

pub(crate) fn hard_stop_after(cx: &mut Cx<'_>, _: &mut (), args: &Args<'_>) {
    if let Some(time) = parse_time(cx, args) {
        cx.config.global.hard_stop_after = Some(time);
    }
}

pub(crate) fn grace(cx: &mut Cx<'_>, _: &mut (), args: &Args<'_>) {
    if let Some(time) = parse_time(cx, args) {
        cx.config.global.grace = Some(time);
    }
}

pub(crate) fn strict_limits(cx: &mut Cx<'_>, _: &mut (), args: &Args<'_>) {
    if !cx.reject_extra_args(args, 0) {
        cx.config.global.strict_limits = Some(true);
    }
}

/// Parses `nosplice`, which disables kernel splicing.
pub(crate) fn nosplice(cx: &mut Cx<'_>, _: &mut (), args: &Args<'_>) {
    if !cx.reject_extra_args(args, 0) {
        cx.config.global.nosplice = true;
    }
}

pub(crate) fn quiet(cx: &mut Cx<'_>, _: &mut (), args: &Args<'_>) {
    if !cx.reject_extra_args(args, 0) {
        cx.config.global.quiet = true;
    }
}

pub(crate) fn zero_warning(cx: &mut Cx<'_>, _: &mut (), args: &Args<'_>) {
    if !cx.reject_extra_args(args, 0) {
        cx.config.global.zero_warning = true;
    }
}

pub(crate) fn max_spread_checks(cx: &mut Cx<'_>, _: &mut (), args: &Args<'_>) {
    if args.get(1).is_empty() {
        let here = cx.location_prefix();
        cx.alert_word(args, 0, format!("{here}: 'max-spread-checks' expects an integer argument (0..50)."));
    } else if let Some(time) = cx.time(args, 1, "ms", "'max-spread-checks'") {
        cx.config.global.max_spread_checks = Some(time);
    }
}

pub(crate) fn external_check(cx: &mut Cx<'_>, _: &mut (), args: &Args<'_>) {
    match args.get(1) {
        "" => cx.config.global.external_check = Some(false),
        "preserve-env" => {
            if !cx.reject_extra_args(args, 1) {
                cx.config.global.external_check = Some(true);
            }
        }
        other => {
            let text =
                format!("'external-check' only supports 'preserve-env' as an argument, found '{other}'.");
            cx.error(args, 1, text);
        }
    }
}

pub(crate) fn insecure_fork(cx: &mut Cx<'_>, _: &mut (), args: &Args<'_>) {
    cx.config.global.insecure_fork = !cx.reject_extra_args(args, 0);
}

pub(crate) fn spread_checks(cx: &mut Cx<'_>, _: &mut (), args: &Args<'_>) {
    let here = cx.location_prefix();
    if args.get(1).is_empty() {
        cx.alert_word(args, 0, format!("{here}: 'spread-checks' expects an integer argument (0..50)."));
        return;
    }
    match value::lenient_integer(args.get(1)) {
        percent @ 0..=50 => cx.config.global.spread_checks = Some(percent as u32),
        _ => {
            cx.alert_word(args, 1, format!("{here}: 'spread-checks' needs a positive value in range 0..50."))
        }
    }
}

/// Parses `unix-bind [prefix P] [mode M] [user U] [uid N] [group G] [gid N]`.
pub(crate) fn unix_bind(cx: &mut Cx<'_>, _: &mut (), args: &Args<'_>) {
    for index in (1..args.len()).step_by(2) {
        if !matches!(args.get(index), "prefix" | "mode" | "uid" | "gid" | "user" | "group") {
            cx.error(
                args,
                index,
                "'unix-bind' only supports the 'prefix', 'mode', 'uid', 'gid', 'user' and 'group' options.",
            );
            return;
        }

        let name = args.get(index);
        let value = args.get(index + 1);
        let is_valid = match name {
            "mode" => u32::from_str_radix(value, 8).is_ok_and(|mode| mode <= 0o7777),
            "uid" | "gid" => value.parse::<u32>().is_ok(),
            _ => !value.is_empty(),
        };
        if !is_valid {
            cx.error(args, index, format!("'unix-bind' : missing or invalid value for '{name}'."));
            return;
        }
        cx.config.global.unix_bind.push((name.to_owned(), value.to_owned()));
    }
}

/// Parses `default-path current|config|parent|origin PATH`.
pub(crate) fn default_path(cx: &mut Cx<'_>, _: &mut (), args: &Args<'_>) {
    match args.get(1) {
        "origin" if !args.has(2) => {
            cx.error(args, 1, "'default-path origin' expects a directory as an argument.")
        }
        mode @ ("current" | "config" | "parent" | "origin") => {
            cx.default_path = Some((mode.to_owned(), args.get(2).to_owned()));
            cx.apply_default_path();
        }
        mode => {
            let problem = if mode.is_empty() { "missing" } else { "unsupported" };
            cx.error(args, 1, format!("{problem} default-path mode '{mode}' for 'default-path', supported modes include 'current', 'config', 'parent', and 'origin'."));
        }
    }
}

/// Parses `cpu-map [auto:][GROUP/]THREADS CPUS...`.
pub(crate) fn cpu_map(cx: &mut Cx<'_>, _: &mut (), args: &Args<'_>) {
    if args.get(2).is_empty() {
        cx.error(args, 0, "cpu-map expects a thread group number  ('all', 'odd', 'even', a number from 1 to 64 or a range),  followed by a list of CPU ranges with numbers from 0 to 63.");
        return;
    }

    let text = args.get(1);
    let (auto, range) = match text.strip_prefix("auto:") {
        Some(range) => (true, range),
        None => (false, text),
    };

    // In `cpu-map`, `1/1-4` selects threads 1 to 4 of thread group 1. Without a slash, the range selects
    // thread groups.
    let (groups, threads) = match range.split_once('/') {
        Some((groups, threads)) => (groups, Some(threads)),
        None => (range, None),
    };
    let (first, last) = match selected_range(groups, threads) {
        Ok(bounds) => bounds,
        Err(message) => {
            cx.error(args, 1, message);
            return;
        }
    };
    let Some(mut cpus) = cpu_list(cx, args) else { return };

    // With `auto:`, each thread gets a CPU of its own, so the counts must match. If they do not, retry without the
    // CPUs that are listed twice.
    let is_alternating = matches!(threads, Some("odd" | "even"));
    let thread_count = if is_alternating { MAX_THREADS / 2 } else { last - first + 1 };
    let has_one_cpu_per_thread =
        |cpus: &[u32]| cpus.len() == thread_count as usize || cpus.len() == (last - first) as usize + 1;
    if auto && !has_one_cpu_per_thread(&cpus) {
        cpus.sort_unstable();
        cpus.dedup();
    }
    // HAProxy also accepts `auto:` with a single CPU, and then binds only the first thread.
    if auto && !has_one_cpu_per_thread(&cpus) && cpus.len() != 1 {
        let text =
            "cpu-map : PROC/THREAD range and CPU sets must have the same size to be automatically bound";
        cx.error(args, 1, text);
        return;
    }

    if is_alternating {
        let first_thread = if threads == Some("odd") { 1 } else { 2 };
        for (index, thread) in (first_thread..=MAX_THREADS).step_by(2).enumerate() {
            let cpus = match cpus.get(index) {
                Some(cpu) if auto => vec![*cpu],
                _ => cpus.clone(),
            };
            let place = cx.place.clone();
            add_cpu_map(cx, range, CpuMap { auto, first: thread, last: thread, cpus, place });
        }
        return;
    }

    // Without a `/THREADS` part, as in `cpu-map 1 0-3`, the line applies to all threads.
    let (first, last) = if threads.is_some() { (first, last) } else { (1, MAX_THREADS) };
    let place = cx.place.clone();
    add_cpu_map(cx, range, CpuMap { auto, first, last, cpus, place });
}

/// Validates `GROUPS[/THREADS]`. Returns the bounds of `THREADS`, or those of `GROUPS` if there is no thread part.
fn selected_range(groups: &str, threads: Option<&str>) -> Result<(u32, u32), String> {
    let parse = |text: &str| {
        thread_range(text).map_err(|hint| format!("cpu-map : '{text}' is not a valid number/range.{hint}"))
    };
    let group_range = parse(groups)?;
    match threads {
        Some(threads) => parse(threads),
        None => Ok(group_range),
    }
}

/// Parses the CPU ranges of a `cpu-map` line. Returns `None` after reporting an error.
fn cpu_list(cx: &mut Cx<'_>, args: &Args<'_>) -> Option<Vec<u32>> {
    let mut cpus = Vec::new();
    for index in 2..args.len() {
        let word = args.get(index);
        for part in word.split_terminator(',') {
            let Some(range) = cpu_range(part) else {
                cx.error(args, index, format!("cpu-map : '{word}' is not a CPU range."));
                return None;
            };
            if *range.end() >= MAX_CPUS {
                cx.error(args, index, format!("cpu-map : supports CPU numbers from 0 to {}.", MAX_CPUS - 1));
                return None;
            }
            cpus.extend(range);
        }
    }
    Some(cpus)
}

/// Parses `N`, `N-M` or `N-`. The bounds may be in either order.
fn cpu_range(text: &str) -> Option<std::ops::RangeInclusive<u32>> {
    let (from, to) = text.split_once('-').unwrap_or((text, text));
    let from: u32 = from.parse().ok()?;
    let to = if to.is_empty() { MAX_CPUS - 1 } else { to.parse().ok()? };
    Some(from.min(to)..=from.max(to))
}

/// Stores `map` for the groups of `selector`, which is a valid `GROUPS[/THREADS]`.
fn add_cpu_map(cx: &mut Cx<'_>, selector: &str, map: CpuMap) {
    let text = selector.split_once('/').map_or(selector, |(groups, _)| groups);
    let Ok((first, last)) = thread_range(text) else { return };
    let groups: Vec<u32> = match text {
        "odd" => (1..=last).step_by(2).collect(),
        "even" => (2..=last).step_by(2).collect(),
        _ => (first..=last).collect(),
    };
    let advances_by_group = map.auto && !selector.contains('/');

    let global = &mut cx.config.global;
    global.cpu_map.push(map.clone());
    global.thread_groups.cpu_maps.push(GroupCpuMap { groups, advances_by_group, map });
}

/// Highest thread or group number that `cpu-map` accepts.
const MAX_THREADS: u32 = 64;
/// Number of CPUs that a CPU set can hold.
const MAX_CPUS: u32 = 1024;

/// Parses a range of threads or thread groups: `N`, `N-M`, `N-`, `all`, `odd` or `even`. The bounds may be in
/// either order. If a number is out of range, the error is a sentence that states the limits. For a syntax
/// error, it is an empty string.
fn thread_range(text: &str) -> Result<(u32, u32), String> {
    if matches!(text, "all" | "odd" | "even") {
        return Ok((1, MAX_THREADS));
    }
    let number = |text: &str| text.parse::<u32>().map_err(|_| String::new());
    let (from, to) = match text.split_once('-') {
        Some((from, "")) => (number(from)?, MAX_THREADS),
        Some((from, to)) => (number(from)?, number(to)?),
        None => (number(text)?, number(text)?),
    };
    let low = from.min(to);
    let high = from.max(to);
    if low == 0 || high > MAX_THREADS {
        return Err(format!(" It supports numbers from 1 to {MAX_THREADS}."));
    }
    Ok((low, high))
}

#[cfg(test)]
mod tests {
    use crate::{Source, SystemWorld, parse};

    #[test]
    fn a_reduced_thread_count_is_reported() {
        for (text, expected) in [("global\n nbthread 64\n", false), ("global\n nbthread 65\n", true)] {
            let (_, diagnostics) = parse(&[Source::new("haproxy.cfg", text)], &SystemWorld::default());
            let is_reported = diagnostics.iter().any(|found| found.message.contains("limited to 64"));
            assert_eq!(is_reported, expected, "{text}");
        }
    }
}

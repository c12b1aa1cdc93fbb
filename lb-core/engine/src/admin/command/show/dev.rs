//! Commands for developers: `show dev`, `show libs`, `show tasks` and `show schema json`.

use super::{Call, Command, Outcome};
use crate::activity::{ThreadActivity, thread_activity};
use haproxy_cfg_parser::model::Level;
use std::fmt::Write;

pub(in super::super) const DEV: Command = Command {
    words: &["show", "dev"],
    usage: "show dev",
    doc: "show debug info for developers",
    level: Level::User,
    run: dev,
};

pub(in super::super) const LIBS: Command = Command {
    words: &["show", "libs"],
    usage: "show libs",
    doc: "show loaded object files and libraries",
    level: Level::Operator,
    run: |_| libs().into(),
};

pub(in super::super) const SCHEMA: Command = Command {
    words: &["show", "schema", "json"],
    usage: "show schema json",
    doc: "report schema used for stats",
    level: Level::User,
    run: |_| Outcome::Info(crate::stats::JSON_SCHEMA.into()),
};

pub(in super::super) const TASKS: Command = Command {
    words: &["show", "tasks"],
    usage: "show tasks",
    doc: "show running tasks",
    level: Level::User,
    run: tasks,
};

fn dev(call: &Call<'_>) -> Outcome {
    let process = &call.context.process;
    let plan = call.plan;
    let read = |path: &str| std::fs::read(path).unwrap_or_default();
    let system = String::from_utf8_lossy(&read("/proc/version")).trim().to_owned();
    let words = read("/proc/self/cmdline");
    let words: Vec<_> = words.split(|byte| *byte == 0).map(String::from_utf8_lossy).collect();
    let backends = plan.backends.load();
    let servers: usize = backends.iter().map(|backend| backend.servers.load().len()).sum();
    let plans = (call.context.plans)();

    Outcome::Dump(format!(
        "Product: {}\nVersion: {}\nSystem: {system}\nCommand line: {}\nPid: {}\nThreads: {}\n\
         Configuration: {} frontends, {} backends, {servers} servers, {} pattern lists\n\
         Reloads: {}\nConfigurations in use: {}\n",
        process.product,
        process.version,
        words.join(" ").trim_end(),
        process.pid,
        plan.threads,
        plan.frontends.len(),
        backends.len(),
        plan.references.len(),
        plan.generation,
        plans.len(),
    ))
}

/// The procfs file that lists this process's memory mappings.
const MAPS: &str = "/proc/self/maps";

fn libs() -> Result<Outcome, String> {
    let maps = std::fs::read_to_string(MAPS).map_err(|error| format!("Cannot read {MAPS}: {error}."))?;
    Ok(Outcome::Dump(libraries(&maps)))
}

/// A range of memory that is mapped from a file.
struct Mapping<'a> {
    path: &'a str,
    start: u64,
    end: u64,
    is_executable: bool,
}

/// Parses a line of `/proc/self/maps`. Returns `None` for an anonymous mapping.
fn parse_mapping(line: &str) -> Option<Mapping<'_>> {
    let words: Vec<&str> = line.split_ascii_whitespace().collect();
    let [range, permissions, _offset, _device, _inode, path, ..] = words[..] else { return None };
    let (start, end) = range.split_once('-')?;
    Some(Mapping {
        path,
        start: u64::from_str_radix(start, 16).ok()?,
        end: u64::from_str_radix(end, 16).ok()?,
        is_executable: permissions.contains('x'),
    })
}

/// Lists the mapped files that contain executable code, merging each file's adjacent mappings into
/// one range.
fn libraries(maps: &str) -> String {
    let mut files: Vec<Mapping<'_>> = Vec::new();
    for mapping in maps.lines().filter_map(parse_mapping) {
        if let Some(last) = files.last_mut()
            && last.path == mapping.path
        {
            last.end = mapping.end;
            last.is_executable |= mapping.is_executable;
        } else {
            files.push(mapping);
        }
    }

    let mut out = String::new();
    for Mapping { path, start, end, is_executable } in files {
        if is_executable && path.starts_with('/') {
            let _ = writeln!(out, "{start:#014x}-{:#014x} ({:#09x}) {path}", end - 1, end - start);
        }
    }
    out
}

fn tasks(call: &Call<'_>) -> Outcome {
    let replies = call.context.mailboxes.query_all(thread_activity);
    Outcome::Deferred(Box::pin(async move {
        let activities = replies.await;
        let total: u64 = activities.iter().flatten().map(|activity| activity.tasks).sum();
        let mut out = format!("Running tasks: {total} ({} threads)\n", activities.len());
        let mut row = |[thread, tasks, sessions, connections]: [&str; 4]| {
            // Writing to a string cannot fail.
            let _ = writeln!(out, "  {thread:<10}{tasks:>10}{sessions:>10}{connections:>14}");
        };
        row(["thread", "tasks", "sessions", "connections"]);
        for (index, activity) in activities.iter().enumerate() {
            let number = |read: fn(&ThreadActivity) -> u64| {
                activity.as_ref().map_or("-".to_owned(), |thread| read(thread).to_string())
            };
            let tasks = number(|thread| thread.tasks);
            let sessions = number(|thread| thread.sessions);
            row([&(index + 1).to_string(), &tasks, &sessions, &number(|thread| thread.woken)]);
        }
        Ok(out)
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_with_code_are_libraries() {
        let maps = "55d0-55e0 r--p 00000000 08:01 12 /usr/sbin/lb\n55e0-5600 r-xp 00010000 08:01 12 /usr/sbin/lb\n\
                    7000-7001 rw-p 00000000 00:00 0 \n7100-7200 r--p 00000000 08:01 13 /a/data\n\
                    7300-7400 r-xp 00000000 00:00 0 [vdso]\nnonsense\n";
        assert_eq!(libraries(maps), "0x0000000055d0-0x0000000055ff (0x0000030) /usr/sbin/lb\n");
    }
}

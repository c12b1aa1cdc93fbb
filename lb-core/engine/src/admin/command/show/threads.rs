//! The `show activity`, `show threads` and `show pools` commands. Their fields are specific to lb.

use super::{Call, Command, Outcome};
use crate::activity::{ThreadActivity, thread_activity};
use haproxy_cfg_parser::model::Level;
use lb_proxy::serve::http::work::LARGE_BUFFER;
use lb_wire::thread;
use std::fmt::Write;
use std::time::{SystemTime, UNIX_EPOCH};

pub(in super::super) const ACTIVITY: Command = Command {
    words: &["show", "activity"],
    usage: "show activity [-1|0|thread_num]",
    doc: "show per-thread activity stats (for support/developers)",
    level: Level::Operator,
    run: |call| activity(call).into(),
};

pub(in super::super) const POOLS: Command = Command {
    words: &["show", "pools"],
    usage: "show pools",
    doc: "report information about the memory pools usage",
    level: Level::User,
    run: pools,
};

pub(in super::super) const THREADS: Command = Command {
    words: &["show", "threads"],
    usage: "show threads",
    doc: "show some threads debugging information",
    level: Level::User,
    run: threads,
};

type Read = fn(&ThreadActivity) -> u64;

/// The lines of `show activity`, each with its name and accessor.
const LINES: &[(&str, Read)] = &[
    ("tasks", |thread| thread.tasks),
    ("conns_and_listeners", |thread| thread.woken),
    ("sessions", |thread| thread.sessions),
    ("idle_servers", |thread| thread.idle_servers),
    ("cpu_us", |thread| u64::try_from(thread.cpu.as_micros()).unwrap_or(u64::MAX)),
    ("waits", |thread| thread.waits),
    ("preempted", |thread| thread.preempted),
];

/// Implements `show activity`. The argument selects the output: -1 (the default) for totals and per-thread
/// values, 0 for totals only, or a thread number for that thread's values.
fn activity(call: &Call<'_>) -> Result<Outcome, String> {
    let selection: i64 = match call.arg(0) {
        "" => -1,
        word => word.parse().map_err(|_| "Expects a thread number, 0 or -1.".to_owned())?,
    };
    let replies = call.context.mailboxes.query_all(thread_activity);
    let current_thread = thread::index() + 1;

    Ok(Outcome::Deferred(Box::pin(async move {
        let activities = replies.await;
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let seconds = now.as_secs();
        let micros = now.subsec_micros();
        let mut out = format!(
            "thread_id: {current_thread} (1..{})\ndate_now: {seconds}.{micros:06}\n",
            activities.len()
        );
        for (name, read) in LINES {
            let per_thread: Vec<u64> =
                activities.iter().map(|thread| thread.as_ref().map_or(0, read)).collect();
            let sum: u64 = per_thread.iter().sum();
            let selected = usize::try_from(selection - 1).ok().and_then(|index| per_thread.get(index));
            // Writing to a string cannot fail.
            let _ = match (selection, selected) {
                (_, Some(selected)) => writeln!(out, "{name}: {selected}"),
                (0, _) => writeln!(out, "{name}: {sum}"),
                _ => {
                    let per_thread: Vec<String> = per_thread.iter().map(u64::to_string).collect();
                    writeln!(out, "{name}: {sum} [ {} ]", per_thread.join(" "))
                }
            };
        }
        Ok(out)
    })))
}

fn threads(call: &Call<'_>) -> Outcome {
    let replies = call.context.mailboxes.query_all(thread_activity);
    let current_thread = thread::index();
    Outcome::Deferred(Box::pin(async move {
        let mut out = String::new();
        for (index, thread) in replies.await.into_iter().enumerate() {
            let mark = if index == current_thread { '*' } else { ' ' };
            let _ = write!(out, "{mark} Thread {} : ", index + 1);
            let _ = match thread {
                Some(ThreadActivity { tasks, sessions, cpu, .. }) => {
                    writeln!(out, "stuck=0 tasks={tasks} sessions={sessions} cpu_ms={}", cpu.as_millis())
                }
                None => writeln!(out, "stuck=1 (the thread did not respond in time)"),
            };
        }
        Ok(out)
    }))
}

fn pools(call: &Call<'_>) -> Outcome {
    let replies = call.context.mailboxes.query_all(thread_activity);
    let size = call.plan.bufsize;
    Outcome::Deferred(Box::pin(async move {
        let activities: Vec<ThreadActivity> = replies.await.into_iter().flatten().collect();
        let sum = |read: Read| -> u64 { activities.iter().map(read).sum() };
        let pools = [
            ("exchange buffers", 2 * size as u64, sum(|thread| thread.sets)),
            ("body buffers", LARGE_BUFFER as u64, sum(|thread| thread.large)),
        ];

        let mut out = String::from(
            "Dumping pools usage. The listed buffers are idle and are freed if they stay unused.\n",
        );
        let mut total = 0;
        for (name, size, count) in pools {
            total += size * count;
            let _ = writeln!(out, "  - Pool {name} ({size} bytes) : {count} kept ({} bytes)", size * count);
        }
        let _ = writeln!(out, "Total: {} pools, {total} bytes kept.", pools.len());
        Ok(out)
    }))
}

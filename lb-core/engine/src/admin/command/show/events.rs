//! The `show events` command, which lists log sinks and dumps ring buffers.

use super::{Call, Command, Outcome};
use haproxy_cfg_parser::model::Level;
use lb_proxy::base::log::ring::Ring;
use std::fmt::Write;
use std::sync::Arc;

pub(in super::super) const EVENTS: Command = Command {
    words: &["show", "events"],
    usage: "show events [<sink>] [-w] [-n] [-0]",
    doc: "show event sink state",
    level: Level::User,
    run: events,
};

/// A session's subscription to a ring: the messages from a given position, followed by new ones.
#[derive(Debug)]
pub(in crate::admin) struct RingSubscription {
    ring: Arc<Ring>,
    position: u64,
    /// Whether messages end with a NUL byte instead of a newline (`-0`).
    is_nul_terminated: bool,
}

impl RingSubscription {
    /// Waits for new messages and returns them formatted for output.
    pub(in crate::admin) async fn next(&mut self) -> Vec<u8> {
        self.ring.arrival(self.position).await;
        let (messages, end) = read(&self.ring, self.position, self.is_nul_terminated);
        self.position = end;
        messages
    }
}

/// Sinks that do not buffer messages.
const STREAMS: [(&str, &str); 2] =
    [("stdout", "standard output (fd#1)"), ("stderr", "standard output (fd#2)")];

fn events(call: &Call<'_>) -> Outcome {
    let name = call.arg(0);
    if name.is_empty() {
        return Outcome::Warning(sinks(&call.plan.rings).trim_end_matches('\n').to_owned());
    }
    if call.level < Level::Operator {
        return Outcome::Error("Permission denied".into());
    }
    if STREAMS.iter().any(|(known, _)| *known == name) {
        return Outcome::Notice("Nothing to report for this sink".into());
    }
    let Some(ring) = call.plan.rings.iter().find(|ring| ring.name == name) else {
        return Outcome::Error("No such event sink".into());
    };

    let letters =
        call.args.iter().skip(1).map(|word| word.strip_prefix('-').unwrap_or("?")).collect::<String>();
    if letters.contains(|letter| !matches!(letter, 'w' | 'n' | '0')) {
        return Outcome::Error("unknown option".into());
    }
    let position = if letters.contains('n') { ring.end() } else { 0 };
    let ring = Arc::clone(ring);
    let is_nul_terminated = letters.contains('0');
    if letters.contains('w') {
        return Outcome::Watch(RingSubscription { ring, position, is_nul_terminated });
    }
    Outcome::Dump(String::from_utf8_lossy(&read(&ring, position, is_nul_terminated).0).into_owned())
}

/// Returns the ring's messages from the given position on, and the position after the last one.
fn read(ring: &Ring, position: u64, is_nul_terminated: bool) -> (Vec<u8>, u64) {
    if is_nul_terminated { ring.messages(position) } else { ring.from(position) }
}

fn sinks(rings: &[Arc<Ring>]) -> String {
    let mut out = String::from(
        "Supported events sinks are listed below. Add -0(zero), -w(wait), -n(new). Any key to stop.\n",
    );
    // Writing to a string cannot fail.
    for (name, description) in STREAMS {
        let _ = writeln!(out, "    {name:<10} : type=fd, 0 dropped, {description}");
    }
    for ring in rings {
        // A full ring overwrites its oldest messages instead of dropping new ones, so the drop count is
        // always 0.
        let _ = writeln!(out, "    {:<10} : type=buffer, 0 dropped, {}", ring.name, ring.description);
    }
    out
}

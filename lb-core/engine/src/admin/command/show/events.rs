//! The `show events` command, which lists log sinks and dumps ring buffers.

use super::{Call, Command, Outcome};
use crate::admin::command::jobs::Job;
use haproxy_cfg_parser::model::Level;
use lb_proxy::base::log::ring::Ring;
use std::fmt::Write;
use std::sync::Arc;

pub(in super::super) const EVENTS: Command = Command {
    words: &["show", "events"],
    usage: "show events [-0nrsuw] [<sink>]",
    doc: "show event sink state",
    level: Level::User,
    run: events,
};

/// The options of `show events`.
#[derive(Clone, Copy, Debug, Default)]
struct Options {
    /// `-0`: messages end with a NUL byte instead of a newline.
    is_nul_terminated: bool,
    /// `-s`: only printable ASCII is sent.
    is_sanitized: bool,
    /// `-n`
    skips_old: bool,
    /// `-w`
    waits: bool,
    /// `-u`: like `-w`, and the wait continues after the client's half-close.
    is_uninterruptible: bool,
}

/// A session's subscription to a ring: the messages from a given position, followed by new ones.
#[derive(Debug)]
pub(in crate::admin) struct RingSubscription {
    ring: Arc<Ring>,
    position: u64,
    options: Options,
    /// Set with `-u`.
    pub(in crate::admin) job: Option<Job>,
}

impl RingSubscription {
    /// Waits for new messages and returns them formatted for output.
    pub(in crate::admin) async fn next(&mut self) -> Vec<u8> {
        self.ring.arrival(self.position).await;
        let (messages, end) = read(&self.ring, self.position, self.options);
        self.position = end;
        messages
    }
}

/// Sinks that do not buffer messages.
const STREAMS: [(&str, &str); 2] =
    [("stdout", "standard output (fd#1)"), ("stderr", "standard output (fd#2)")];

/// Returns the name of the sink, which is empty if the sinks are to be listed, and the options.
fn parse(args: &[String]) -> Result<(&str, Options), &'static str> {
    let mut name = "";
    let mut options = Options::default();
    for word in args {
        let Some(letters) = word.strip_prefix('-') else {
            if !name.is_empty() {
                return Err("only one sink name may be specified.");
            }
            name = word.as_str();
            continue;
        };
        for letter in letters.chars() {
            match letter {
                '0' => options.is_nul_terminated = true,
                'h' => return Ok(("", options)),
                'n' => options.skips_old = true,
                'r' => options.is_sanitized = false,
                's' => options.is_sanitized = true,
                'u' => options.is_uninterruptible = true,
                'w' => options.waits = true,
                _ => return Err("unknown option"),
            }
        }
    }
    Ok((name, options))
}

fn events(call: &Call<'_>) -> Outcome {
    let (name, options) = match parse(call.args) {
        Ok(parsed) => parsed,
        Err(reason) => return Outcome::Error(reason.into()),
    };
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

    let position = if options.skips_old { ring.end() } else { 0 };
    if options.waits || options.is_uninterruptible {
        let job = if options.is_uninterruptible { Job::start(call.context) } else { None };
        if options.is_uninterruptible && job.is_none() {
            return Outcome::Error("Cannot start a new uninterruptible job".into());
        }
        return Outcome::Watch(RingSubscription { ring: Arc::clone(ring), position, options, job });
    }
    Outcome::Dump(String::from_utf8_lossy(&read(ring, position, options).0).into_owned())
}

/// Returns the ring's messages from the given position on, and the position after the last one.
fn read(ring: &Ring, position: u64, options: Options) -> (Vec<u8>, u64) {
    let (mut messages, end) = ring.messages(position);
    for byte in &mut messages {
        match *byte {
            0 if options.is_nul_terminated => {}
            0 => *byte = b'\n',
            b'\t' if options.is_sanitized => *byte = b' ',
            1..=0x1f | 0x7f.. if options.is_sanitized => *byte = b'?',
            _ => {}
        }
    }
    (messages, end)
}

fn sinks(rings: &[Arc<Ring>]) -> String {
    let mut out = String::from(
        "Supported events sinks are listed below. Add combinations of -0(zero), -w(wait), -u(ninterruptible), \
         -n(new), -r(raw), -s(anitize). Any key to stop.\n",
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

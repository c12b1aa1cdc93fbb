//! The rules of RFC 9113, each broken once by a client or a server, and clients that flood: lb's verdicts are HAProxy's.

mod answers;
mod floods;
mod frame;
mod play;
mod rules;

use answers::Farm;
use lb_harness::debian;
use play::Stage;
use std::error::Error;
use std::io;
use std::path::Path;

type Done = Result<(), Box<dyn Error>>;

/// What lb takes otherwise than HAProxy, by the RFC.
const APART: &[(&str, &str)] = &[
    // What nobody knows is passed over.
    ("4.1 an unknown frame of an idle stream", "1 200"),
    // It may have been on its way when the stream was reset.
    ("5.1 data behind a refusal", "1 reset PROTOCOL_ERROR, glitch 1, error"),
    ("5.1 headers behind a refusal", "1 reset PROTOCOL_ERROR, glitch 1, error"),
    ("6.5 an acknowledgement with settings", "end FRAME_SIZE_ERROR, glitch 1"),
    ("6.9.2 windows too large by a setting", "end FLOW_CONTROL_ERROR, glitch 1"),
    // No part of an answer that breaks its word is passed on where that is known in time.
    ("8.1.1 nothing of what was announced, by a server", "502, reset PROTOCOL_ERROR"),
];

/// Everything that a program was asked and what it was to say, where it has said something else.
struct Differing {
    is_lb: bool,
    all: Vec<String>,
}

impl Differing {
    fn see(&mut self, what: &str, verdict: io::Result<String>, haproxy: &str) {
        let apart = APART.iter().find(|(name, _)| self.is_lb && *name == what);
        let wanted = apart.map_or(haproxy, |(_, own)| own);
        let verdict = verdict.unwrap_or_else(|error| error.to_string());
        if verdict != wanted {
            self.all.push(format!("{what}: {verdict}"));
        }
    }
}

fn hold(program: &Path, is_lb: bool) -> Done {
    let mut differing = Differing { is_lb, all: Vec::new() };
    let mut stage = Stage::new(program, "tune.h2.fe.max-concurrent-streams 4", "20s")?;
    for rule in rules::all() {
        let what = format!("{} {}", rule.section, rule.what);
        differing.see(&what, stage.verdict(&rule.bytes), rule.verdict);
    }
    let farm = Farm::new(program)?;
    for answer in answers::all() {
        let what = format!("{} {}, by a server", answer.section, answer.what);
        differing.see(&what, farm.verdict(&answer.bytes), answer.verdict);
    }
    let mut stage = floods::stage(program)?;
    for (what, bytes, verdict) in floods::all() {
        differing.see(what, stage.verdict(&bytes), verdict);
    }
    differing.see("an answer that is not taken", floods::untaken(program), "end NO_ERROR, logged 200 LR");
    if differing.all.is_empty() { Ok(()) } else { Err(format!("\n{}", differing.all.join("\n")).into()) }
}

#[test]
fn what_haproxy_makes_of_them() -> Done {
    debian::HAPROXY.require().map_or(Ok(()), |haproxy| hold(&haproxy, false))
}

#[test]
fn what_lb_makes_of_them() -> Done {
    hold(Path::new(crate::lb()), true)
}

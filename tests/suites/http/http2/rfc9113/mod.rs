//! RFC 9113 conformance: a client or server violates each rule once, or floods the connection, and
//! lb must react as HAProxy does.

mod client;
mod floods;
pub(crate) mod frame;
mod responses;
mod rules;

use client::ClientFixture;
use lb_harness::debian;
use responses::ServerFixture;
use std::error::Error;
use std::io;
use std::path::Path;

type TestResult = Result<(), Box<dyn Error>>;

/// Test cases in which lb follows the RFC and HAProxy does not. Each entry holds the case's name and lb's
/// expected reaction.
const LB_DIFFERENCES: &[(&str, &str)] = &[
    // Frames of unknown type must be ignored.
    ("4.1 unknown frame on an idle stream", "1 200"),
    // A frame on a stream that lb has reset is tolerated, because it may already have been in flight.
    ("5.1 DATA after a stream error", "1 reset PROTOCOL_ERROR, glitch 1, error"),
    ("5.1 HEADERS after a stream error", "1 reset PROTOCOL_ERROR, glitch 1, error"),
    ("6.5 SETTINGS ACK with a payload", "end FRAME_SIZE_ERROR, glitch 1"),
    ("6.9.2 SETTINGS overflows a stream window", "end FLOW_CONTROL_ERROR, glitch 1"),
    // The response announces a body but has none. lb detects this before it forwards the headers, so the
    // client gets a 502. HAProxy forwards the 200.
    ("8.1.1 content-length without a body, from a server", "502, reset PROTOCOL_ERROR"),
];

/// Collects the test cases in which the proxy's reaction differs from the expected one.
struct Mismatches {
    is_lb: bool,
    all: Vec<String>,
}

impl Mismatches {
    fn check(&mut self, case: &str, verdict: io::Result<String>, haproxy: &str) {
        let deviation = LB_DIFFERENCES.iter().find(|(name, _)| self.is_lb && *name == case);
        let expected = deviation.map_or(haproxy, |(_, own)| own);
        let verdict = verdict.unwrap_or_else(|error| error.to_string());
        if verdict != expected {
            self.all.push(format!("{case}: {verdict}"));
        }
    }
}

fn run_cases(program: &Path, is_lb: bool) -> TestResult {
    let mut differing = Mismatches { is_lb, all: Vec::new() };
    let mut client = ClientFixture::new(program, "tune.h2.fe.max-concurrent-streams 4", "20s")?;
    for rule in rules::all() {
        let case = format!("{} {}", rule.section, rule.description);
        differing.check(&case, client.verdict(&rule.bytes), rule.verdict);
    }

    let server = ServerFixture::new(program)?;
    for response in responses::all() {
        let case = format!("{} {}, from a server", response.section, response.description);
        differing.check(&case, server.verdict(&response.bytes), response.verdict);
    }

    let mut client = floods::start_proxy(program)?;
    for (case, bytes, verdict) in floods::all() {
        differing.check(case, client.verdict(&bytes), verdict);
    }
    differing.check("unread response", floods::unread_response(program), "end NO_ERROR, logged 200 LR");
    if differing.all.is_empty() { Ok(()) } else { Err(format!("\n{}", differing.all.join("\n")).into()) }
}

#[test]
#[ignore = "tests HAProxy itself; runs with .ci/haproxy"]
fn haproxy_gives_the_expected_verdicts() -> TestResult {
    debian::HAPROXY.require().map_or(Ok(()), |haproxy| run_cases(&haproxy, false))
}

#[test]
fn lb_gives_the_expected_verdicts() -> TestResult {
    run_cases(Path::new(crate::lb()), true)
}

//! Compares the parser's diagnostics with those of HAProxy 3.2, using one invalid file per kind of
//! error.
//!
//! The `.txt` files in this directory hold the cases:
//!
//! ```text
//! === a title
//! configuration lines; PRELUDE is prepended unless they include a `defaults` section
//! --- haproxy
//! HAProxy's output, without the version, PID and closing lines
//! --- lb: why it differs
//! the parser's output, if it differs
//! ```
//!
//! `.ci/haproxy` compares the recorded output with the real binary.
//!
//! With `--include-ignored`, `LB_MESSAGES_RECORD=1` re-records the outputs and keeps the reasons. A new
//! difference gets the reason `?`, which fails the test.

mod oracle;

use haproxy_cfg_parser::{Severity, Source, SystemWorld, World, WorldWrapper, parse, render};
use std::collections::HashMap;
use std::fmt::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs, io};

/// A `defaults` section with timeouts, so that the cases need not set them.
const PRELUDE: &str =
    "defaults\n    mode http\n    timeout client 5s\n    timeout connect 5s\n    timeout server 5s\n";

struct Case {
    title: String,
    text: String,
    haproxy: String,
    /// Reason for the difference and the parser's output, if it differs from HAProxy's.
    lb: Option<(String, String)>,
}

impl Case {
    fn read(text: &str) -> Self {
        let (title, rest) = text.split_once('\n').unwrap();
        let (text, answers) = rest.split_once("--- haproxy\n").unwrap_or((rest, ""));
        let (haproxy, lb) = match answers.split_once("--- lb: ") {
            Some((haproxy, lb)) => (haproxy, lb.split_once('\n')),
            None => (answers, None),
        };
        let lb = lb.map(|(reason, text)| (reason.to_owned(), text.to_owned()));
        Self { title: title.to_owned(), text: text.to_owned(), haproxy: haproxy.to_owned(), lb }
    }

    fn write(&self, out: &mut String) {
        write!(out, "=== {}\n{}--- haproxy\n{}", self.title, self.text, self.haproxy).unwrap();
        if let Some((reason, text)) = &self.lb {
            write!(out, "--- lb: {reason}\n{text}").unwrap();
        }
    }

    fn file(&self) -> String {
        let own = self.text.starts_with(' ') || self.text.lines().any(|line| line == "defaults");
        if own { self.text.clone() } else { format!("{PRELUDE}{}", self.text) }
    }
}

fn files() -> Vec<PathBuf> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/messages");
    let mut files: Vec<_> = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).collect();
    files.retain(|path| path.extension().is_some_and(|extension| extension == "txt"));
    files.sort();
    files
}

fn cases(path: &Path) -> Vec<Case> {
    let text = fs::read_to_string(path).unwrap();
    text.split("=== ").skip(1).map(Case::read).collect()
}

/// A `World` with a fixed environment in which no host name resolves.
struct FixedWorld(SystemWorld);

impl WorldWrapper for FixedWorld {
    fn inner(&self) -> &dyn World {
        &self.0
    }

    fn env(&self) -> Vec<(String, String)> {
        vec![("HOME".into(), "/root".into())]
    }

    fn resolves(&self, _: &str) -> bool {
        false
    }

    fn addresses(&self, _: &str) -> io::Result<Vec<std::net::IpAddr>> {
        Err(io::ErrorKind::NotFound.into())
    }
}

fn by_parser(case: &Case) -> String {
    let (_, found) = parse(&[Source::new("a.cfg", case.file())], &FixedWorld(SystemWorld::default()));
    let shown = found.iter().filter(|diagnostic| diagnostic.severity > Severity::Diag);
    shown.map(|diagnostic| without_pid(&render(diagnostic, 0)) + "\n").collect()
}

fn by_haproxy(program: &Path, folder: &Path, case: &Case) -> String {
    fs::write(folder.join("a.cfg"), case.file()).unwrap();
    let done = Command::new(program)
        .args(["-c", "-f", "a.cfg"])
        .current_dir(folder)
        .env_clear()
        .env("HOME", "/root")
        .output()
        .unwrap();
    let closing =
        ["Error(s) found in configuration file", "Fatal errors found in", " version is ", "path to exec"];
    let output = String::from_utf8_lossy(&done.stderr).into_owned();
    // Drop HAProxy's version and closing lines, and the empty line that ends some of its messages.
    let lines =
        output.lines().filter(|line| !line.is_empty() && !closing.iter().any(|part| line.contains(part)));
    lines.map(|line| without_pid(line) + "\n").collect()
}

fn without_pid(line: &str) -> String {
    match line.split_once(") : ") {
        Some((label, rest)) if line.starts_with('[') => {
            format!("{} {rest}", label.split(' ').next().unwrap_or_default())
        }
        _ => line.to_owned(),
    }
}

fn haproxy() -> Option<PathBuf> {
    let program = oracle::program();
    if program.is_none() {
        lb_harness::skip::missing_tool("not installed: haproxy (tests/oracle)");
    }
    program
}

fn recording() -> bool {
    env::var_os("LB_MESSAGES_RECORD").is_some()
}

#[test]
fn parser_output_matches_the_recording() {
    if recording() {
        return lb_harness::skip::because("the record is being rewritten");
    }
    let mut wrong = String::new();
    let mut count = 0;
    for path in files() {
        for case in cases(&path) {
            count += 1;
            let (reason, wanted) = match &case.lb {
                Some((reason, text)) => (reason.as_str(), text),
                None => ("", &case.haproxy),
            };
            let output = by_parser(&case);
            // Matching HAProxy's output always passes, even if the case lists a known difference. The next
            // run with `LB_MESSAGES_RECORD=1` removes that outdated difference.
            let equal = output == *wanted || output == case.haproxy;
            if reason == "?" || !equal {
                writeln!(wrong, "{}: {}\n{wanted}instead\n{output}", path.display(), case.title).unwrap();
            }
        }
    }
    assert!(count >= 150);
    assert!(wrong.is_empty(), "{wrong}");
}

#[test]
#[ignore = "tests HAProxy itself; runs with .ci/haproxy"]
fn haproxy_output_matches_the_recording() {
    let Some(program) = haproxy() else { return };
    let folder = tempfile::tempdir().unwrap();
    let mut wrong = String::new();
    for path in files() {
        let mut text = String::new();
        for mut case in cases(&path) {
            let output = by_haproxy(&program, folder.path(), &case);
            if output != case.haproxy {
                writeln!(wrong, "{}: {}\n{}now\n{output}", path.display(), case.title, case.haproxy).unwrap();
            }
            case.haproxy = output;
            let ours = by_parser(&case);
            let reason = case.lb.map_or_else(|| "?".to_owned(), |lb| lb.0);
            case.lb = (ours != case.haproxy).then_some((reason, ours));
            case.write(&mut text);
        }
        if recording() {
            fs::write(&path, text).unwrap();
        }
    }
    assert!(recording() || wrong.is_empty(), "{wrong}");
}

#[test]
fn titles_are_unique() {
    for path in files() {
        let mut seen = HashMap::new();
        for case in cases(&path) {
            assert!(seen.insert(case.title.clone(), ()).is_none(), "{}: {}", path.display(), case.title);
        }
    }
}

//! Pushes a broken configuration, to show the cluster's rollback.
//!
//! A push replaces the file that a node runs, so each node runs a private copy in the data directory.

use crate::{sys, tier};
use std::fs;
use std::io;
use std::path::Path;
use std::process::{Command, Output};
use std::thread::{self, JoinHandle};
use std::time::Duration;

/// Lines that the broken configuration lacks. It remains valid, so only the traffic reveals the mistake.
const ROUTES: [&str; 2] = ["use_backend api ", "default_backend pages"];
/// Length of the broken configuration's trial.
const TRIAL_SECONDS: &str = "20";
/// Maximum number of attempts, a second apart, to replace a broken configuration that was not rolled back.
const MAX_REPAIR_ATTEMPTS: usize = 300;
/// Exit code of `lb cluster push` for a version that was rejected or rolled back.
const EXIT_REFUSED: i32 = 1;
const BROKEN_FILE: &str = "broken.cfg";
const WORKING_FILE: &str = "working.cfg";

/// Replaces the private configuration of `node` with a copy of `source`, and returns the copy's path.
///
/// # Errors
/// Fails if the file cannot be copied.
pub fn install(source: &Path, node: &str) -> io::Result<String> {
    let text = fs::read(source)?;
    let directory = format!("{node}.config");
    let _ = fs::remove_dir_all(&directory); // files of the previous run
    fs::create_dir(&directory)?;
    fs::write(installed(node), text)?;
    Ok(installed(node))
}

fn installed(node: &str) -> String {
    format!("{node}.config/haproxy.cfg")
}

/// Starts a push through `node`. The thread returns a description of the outcome.
///
/// # Errors
/// Fails if the node's configuration has no route to remove, or a file cannot be written.
pub fn start(node: &str) -> io::Result<JoinHandle<String>> {
    let working = fs::read_to_string(installed(node))?;
    let is_kept = |line: &&str| !ROUTES.iter().any(|route| line.trim_start().starts_with(route));
    let broken: String = working.split_inclusive('\n').filter(is_kept).collect();
    if broken == working {
        return Err(io::Error::other("the site's routes are already missing; restart the demo"));
    }

    fs::write(BROKEN_FILE, broken)?;
    fs::write(WORKING_FILE, working)?;
    let node = node.to_owned();
    thread::Builder::new().name("push".into()).spawn(move || run(&node))
}

fn run(node: &str) -> String {
    match push(node, BROKEN_FILE, &["--watch", TRIAL_SECONDS]) {
        Err(error) => format!("Cannot run lb cluster push: {error}."),
        Ok(output) if output.status.code() == Some(EXIT_REFUSED) => {
            let text = String::from_utf8_lossy(&output.stderr);
            let lines = text.lines().filter(|line| !line.contains("waiting for the nodes"));
            lines.collect::<Vec<_>>().join(" ")
        }
        Ok(output) if output.status.success() => {
            format!("lb accepted the file, because too few requests succeeded before it. {}", repair())
        }
        Ok(_) => format!("The connection to {node} was lost during the trial. {}", repair()),
    }
}

/// Pushes the working configuration through any node. This changes nothing if the nodes already run it.
fn repair() -> &'static str {
    for node in tier::NODES.iter().cycle().take(MAX_REPAIR_ATTEMPTS) {
        // A push whose connection was lost has left no record, so lb would take this file for a stale copy.
        let result = push(node, WORKING_FILE, &["--force", "--watch", "1", "--min-up", "0"]);
        if result.is_ok_and(|output| output.status.success()) {
            return "The nodes run the working configuration again.";
        }
        thread::sleep(Duration::from_secs(1));
    }
    "Restart the demo to restore the working configuration."
}

fn push(node: &str, file: &str, options: &[&str]) -> io::Result<Output> {
    let mut command = Command::new(std::env::current_exe()?.with_file_name("lb"));
    let socket = format!("./{}", tier::socket_of(node));
    command.args(["cluster", "push", "--no-files", "--socket", &socket]).args(options).arg(file);
    sys::kill_on_parent_exit(&mut command);
    command.output()
}

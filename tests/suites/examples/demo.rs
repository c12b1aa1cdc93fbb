//! Tests of the demo's command line. `tests/suites/project/demo` tests the running demo.

use std::process::{Command, Output};

fn run(arguments: &[&str]) -> Output {
    Command::new(crate::built("lb-example-demo")).args(arguments).output().unwrap()
}

#[test]
fn help_succeeds_and_unknown_option_fails() {
    let help = run(&["--help"]);
    assert!(help.status.success() && String::from_utf8_lossy(&help.stdout).contains("--kill NAME"));
    let unknown = run(&["--unknown"]);
    assert_eq!(unknown.status.code(), Some(2));
}

#[test]
fn kill_fails_without_a_running_demo() {
    let output = run(&["--data", "/proc/self", "--kill", "web1"]);
    assert_eq!(output.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&output.stderr).contains("no demo is running in /proc/self"));
}

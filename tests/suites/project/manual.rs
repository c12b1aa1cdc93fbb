//! Checks that the packaged man pages and shell completions match the output of `lb --print`.

use lb_harness::debian::Tool;
use lb_harness::manual::check_or_update;
use std::path::Path;
use std::process::{Command, Stdio};

/// Name and directory of each generated file.
const GENERATED_FILES: &[(&str, &str)] = &[
    ("lb.1", "packaging/shipped/manual"),
    ("haproxy.cfg.5", "packaging/shipped/manual"),
    ("lb.bash", "packaging/shipped/completions"),
    ("_lb", "packaging/shipped/completions"),
    ("lb.fish", "packaging/shipped/completions"),
];

fn printed(name: &str) -> String {
    let done = Command::new(crate::lb()).args(["--print", name]).output().unwrap();
    assert!(done.status.success(), "{name}: {}", String::from_utf8_lossy(&done.stderr));
    String::from_utf8(done.stdout).unwrap()
}

#[test]
#[cfg_attr(not(feature = "aws-lc"), ignore = "lists the keywords of the build with AWS-LC")]
fn man_pages_and_completions_are_up_to_date() {
    for (name, folder) in GENERATED_FILES {
        check_or_update(&format!("{folder}/{name}"), &printed(name));
    }
}

#[test]
fn completions_have_valid_shell_syntax() {
    for (shell, name) in [("bash", "lb.bash"), ("zsh", "_lb"), ("fish", "lb.fish")] {
        let file = Path::new(env!("LB_ROOT")).join("packaging/shipped/completions").join(name);
        let Some(shell) = (Tool { program: shell, package: shell }).require() else { continue };
        let read = Command::new(shell).arg("-n").arg(&file).stderr(Stdio::piped()).output().unwrap();
        assert!(read.status.success(), "{name}: {}", String::from_utf8_lossy(&read.stderr));
    }
}

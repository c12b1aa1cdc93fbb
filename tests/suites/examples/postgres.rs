//! Tests of the `lb-example-postgres` command line.

use std::process::{Command, Output};

fn run(arguments: &[&str]) -> Output {
    Command::new(crate::built("lb-example-postgres")).args(arguments).output().unwrap()
}

#[test]
fn invalid_arguments_print_an_error_and_the_usage() {
    let help = run(&["--help"]);
    assert!(help.status.success() && help.stdout.starts_with(b"usage: lb-example-postgres --name NAME"));
    for (arguments, reason) in [
        (&[][..], "--name and --peer are required"),
        (&["--name", "DB1"], "a name must consist of lowercase letters and digits"),
        (&["--backup", "a", "--restore", "b"], "mutually exclusive"),
    ] {
        let refused = run(arguments);
        let stderr = String::from_utf8(refused.stderr).unwrap();
        assert!(refused.status.code() == Some(2) && stderr.contains(reason), "{arguments:?}: {stderr}");
    }
}

//! Checks with real applications that a refusing rule holds for other spellings of its request, and lets harmless
//! requests pass. See `tests/campaigns/spellings/README.md`.

use lb_harness::debian::{self, Tool};
use std::process::Command;

const RUN: &str = concat!(env!("LB_ROOT"), "/tests/campaigns/spellings/run");
const APACHE: Tool = Tool { program: "apache2", package: "apache2-bin" };
const NODE: Tool = Tool { program: "node", package: "nodejs" };

/// Plays the campaign's default seeds, which are one of each protection.
#[test]
#[ignore = "runs with ./tests/run --all"]
fn rules_close_what_applications_would_serve() {
    let tools = [debian::H2_PYTHON, debian::HAPROXY, debian::NGINX, APACHE, debian::PHP_FPM, NODE];
    let Some([python, haproxy, ..]) = debian::require_all(tools) else { return };

    let mut command = Command::new(python);
    command.arg(RUN).args(["--lb", crate::lb(), "--haproxy"]).arg(haproxy);
    command.args(["--applications", "nginx", "apache", "node-url"]);
    let output = command.output().unwrap();
    println!("{}", String::from_utf8_lossy(&output.stdout));
    assert!(output.status.success(), "{command:?} failed\n{}", String::from_utf8_lossy(&output.stderr));
}

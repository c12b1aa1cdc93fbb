//! Runs `compare`, which checks responses, log lines and counters against HAProxy's.

use crate::support::site::Site;
use lb_harness::debian::{self, Tool};
use lb_harness::host::Need;
use lb_harness::skip;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

const DIRECTORY: &str = concat!(env!("LB_ROOT"), "/tests/campaigns/real_configurations");

#[track_caller]
fn expect(lb: &Path, corpus: &Path, status: i32, texts: &[&str]) {
    let tools = [Tool { program: "python3", package: "python3" }, debian::HAPROXY, debian::NGINX, debian::IP];
    let Some([python, haproxy, ..]) = debian::require_all(tools) else { return };
    if !skip::unless(&[Need::Namespaces]) {
        return;
    }
    let mut command = Command::new(python);
    command.arg(format!("{DIRECTORY}/compare")).args([lb, corpus]).arg("--haproxy").arg(haproxy);
    let output = command.output().unwrap();
    let report = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(
        output.status.code() == Some(status) && texts.iter().all(|text| report.contains(text)),
        "{report}"
    );
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn responses_logs_and_counters_match_haproxy() {
    expect(Path::new(crate::lb()), Path::new(DIRECTORY), 0, &["site: equal", "inspection: equal,"]);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn differences_and_omissions_are_reported() {
    let site = Site::new();
    site.write("cases/invalid/haproxy.cfg", "frontend f\n bind :80\n nonsense\n");
    site.write("cases/empty/haproxy.cfg", "backend b\n");
    expect(Path::new(crate::lb()), site.directory(), 2, &["invalid: not compared", "empty: not compared"]);

    site.write(
        "cases/site/haproxy.cfg",
        "frontend f\n mode http\n bind :80\n bind /a\n http-request return\n",
    );
    site.write(
        "faulty",
        format!(
            "#!/bin/sh\nsed -i s/return/deny/ live.cfg\nexec '{}' \"$@\"\n",
            Path::new(crate::lb()).display()
        ),
    );
    std::fs::set_permissions(site.path("faulty"), std::fs::Permissions::from_mode(0o755)).unwrap();
    let texts = ["lb sends 403", "only lb logs", "dreq of f/FRONTEND", "not compared: 1 of 2 bind lines"];
    expect(&site.path("faulty"), site.directory(), 1, &texts);
}

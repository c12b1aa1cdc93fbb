//! Third-party programs: a client of the Data Plane API, and a fuzzer that reads the OpenAPI document.

use super::{Client, start};
use crate::support::site::Site;
use lb_harness::debian;
use std::fs::File;
use std::process::Command;

/// Runs a program with `site` as its home, confirms its questions, and returns its output.
fn run(site: &Site, command: &mut Command) -> String {
    site.write("answers", "y\ny\n");
    command.current_dir(site.directory()).env("HOME", site.directory()).env("no_proxy", "*");
    let output = command.stdin(File::open(site.path("answers")).unwrap()).output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success(), "{text}{}", String::from_utf8_lossy(&output.stderr));
    text
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn proxy_aiops_lists_and_drains_servers() {
    let Some(program) = debian::PROXY_AIOPS.require() else { return };
    let (site, _) = start();
    let target =
        format!("name: lb, platform: haproxy, username: operator, base_url: 'http://{}'", site.at[0]);
    site.write(".proxy-aiops/config.yaml", format!("targets: [{{{target}}}]\n"));
    let client = |line: &str| {
        run(&site, Command::new(&program).args(line.split(' ')).env("PROXY_LB_SECRET", "SECRET"))
    };
    let overview = client("overview");
    assert!(
        overview.contains(r#""upstreamsTotal": 1"#) && overview.contains(r#""errors": []"#),
        "{overview}"
    );
    client("server state app_pool one drain");
    assert_eq!(site.stat("app_pool", "one", "status"), "DRAIN");
    assert!(client("services upstreams").contains(r#""status": "drain""#));
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn responses_match_the_openapi_document() {
    let Some(program) = debian::SCHEMATHESIS.require() else { return };
    let (site, _) = start();
    site.write("schemathesis.toml", include_str!("schemathesis.toml"));
    let document = format!("http://{}/lb/v1/openapi.json", site.at[0]);
    let options = "--phases fuzzing --max-examples 1 --seed 1 --no-shrink";
    run(
        &site,
        Command::new(program).args(["run", &document, "--auth", "admin:SECRET"]).args(options.split(' ')),
    );
    assert_eq!(Client::new(&site, "viewer").get("/v3/health")["haproxy"], "up");
    assert!(!site.messages().contains("panicked"));
}

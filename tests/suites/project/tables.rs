//! Generates the manual's tables of lint checks and API routes.

use crate::support::{client::get, site::Site};
use lb_harness::manual::{check_or_update, row, table_page};
use serde_json::Value;
use std::process::Command;

fn text(value: &Value) -> &str {
    value.as_str().unwrap()
}

#[test]
fn lint_checks_are_up_to_date() {
    let site = Site::new();
    site.write("a.cfg", "listen web\n bind :80\n server s 10.0.0.1:80\n");
    let output = Command::new(crate::lb())
        .args(["lint", "--sarif", "a.cfg"])
        .current_dir(site.directory())
        .output()
        .unwrap();
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();

    let mut rows = Vec::new();
    for check in report["runs"][0]["tool"]["driver"]["rules"].as_array().unwrap() {
        let finding = text(&check["shortDescription"]["text"]);
        rows.push(row(text(&check["id"]), &[finding, text(&check["help"]["text"])]));
    }
    let introduction = "[`lb lint`](testing.md#find-mistakes) runs these checks.";
    let columns = ["Check", "Finding", "Fix"];
    check_or_update("docs/lint-checks.md", &table_page("Lint checks", introduction, &columns, &rows));
}

#[test]
fn routes_are_up_to_date() {
    let mut site = Site::new();
    site.start(
        "listen api
             mode http
             bind <0>
             http-request use-service api
         userlist api
             group viewer
             user ann insecure-password secret groups viewer",
    );
    let response = get(site.at[0], "/lb/v1/openapi.json", &[("authorization", "Basic YW5uOnNlY3JldA==")]);
    let document: Value = serde_json::from_str(&response.text()).unwrap();

    let mut rows = Vec::new();
    for (path, operations) in document["paths"].as_object().unwrap() {
        for (method, operation) in operations.as_object().unwrap() {
            let method = method.to_uppercase();
            let role =
                text(&operation["description"]).trim_start_matches("Needs the role ").trim_end_matches('.');
            rows.push(row(path, &[method.as_str(), role, text(&operation["summary"])]));
        }
    }
    rows.sort();
    let introduction = "The [HTTP API](console-and-api.md) has these operations. `/lb/v1/openapi.json` describes their fields.";
    let columns = ["Path", "Method", "Role", "Operation"];
    check_or_update("docs/routes.md", &table_page("API routes", introduction, &columns, &rows));
}

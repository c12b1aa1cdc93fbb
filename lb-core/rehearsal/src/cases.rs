//! `lb test`: requests with their expected outcomes.

use crate::explanation::Explanation;
use crate::request::value_of;
use crate::simulate::Detail;
use crate::{Report, Request, Subject};
use lb_proxy::trace::rule_lines;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use std::collections::HashSet;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    case: Vec<Case>,
}

#[derive(Deserialize)]
struct Case {
    name: Option<String>,
    expect: Expectation,
    /// Converted separately, because a flattened struct would accept misspelt keys.
    #[serde(flatten)]
    request: Map<String, Value>,
}

#[derive(Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Expectation {
    frontend: Option<String>,
    certificate: Option<String>,
    backend: Option<String>,
    server: Option<String>,
    service: Option<String>,
    status: Option<u16>,
    rejected: Option<bool>,
    /// The path and query that the server receives.
    path: Option<String>,
    request_headers: Vec<String>,
    response_headers: Vec<String>,
    body_contains: Option<String>,
}

#[derive(Serialize)]
struct Verdict {
    name: String,
    failures: Vec<String>,
    assumptions: Vec<String>,
    /// The arguments of `lb explain`.
    arguments: String,
}

impl Expectation {
    fn check(&self, result: &Explanation) -> Vec<String> {
        let trace = &result.trace;
        // A case must not pass by the luck of a balancing algorithm.
        let servers: Vec<&str> =
            result.servers.iter().filter_map(|server| server.split(' ').next()).collect();
        let values = [
            ("frontend", self.frontend.clone(), Some(trace.frontend.clone())),
            ("certificate", self.certificate.clone(), result.certificate.clone()),
            ("backend", self.backend.clone(), trace.backend.clone()),
            ("server", self.server.clone(), Some(servers.join(" or "))),
            ("service", self.service.clone(), trace.service.clone()),
            ("status", self.status.map(|code| code.to_string()), trace.status.map(|code| code.to_string())),
            ("rejected", self.rejected.map(|flag| flag.to_string()), Some(trace.is_rejected().to_string())),
            (
                "path",
                self.path.clone(),
                trace.forwarded.first().and_then(|line| Some(line.split_once(' ')?.1.into())),
            ),
        ];
        let mut failures = Vec::new();
        for (name, expected, actual) in values {
            let actual = actual.unwrap_or_default();
            failures.extend(
                expected
                    .filter(|expected| *expected != actual)
                    .map(|expected| format!("{name} is '{actual}', not '{expected}'")),
            );
        }
        let heads = [
            ("request", &self.request_headers, &trace.forwarded, !trace.forwarded.is_empty()),
            ("response", &self.response_headers, &result.response_headers, trace.status.is_some()),
        ];
        for (side, expected, actual, is_sent) in heads {
            for line in expected {
                let (name, value) = line
                    .split_once(':')
                    .map_or((line.as_str(), None), |(name, value)| (name, Some(value.trim())));
                let found: Vec<&str> = actual.iter().filter_map(|line| value_of(line, name)).collect();
                let is_met = match value {
                    None => !found.is_empty(),
                    Some("") => found.is_empty(),
                    Some(value) => found.contains(&value),
                };
                failures.extend((!is_sent).then(|| format!("no {side} is sent")).or(
                    (!is_met).then(|| format!("the {side} header {name} is {found:?}, expected '{line}'")),
                ));
            }
        }
        failures.extend(
            self.body_contains
                .iter()
                .filter(|text| !result.response_body.contains(*text))
                .map(|text| format!("the body lacks '{text}'")),
        );
        failures.extend(result.unused.iter().map(|name| format!("no rule reads the assumed '{name}'")));
        if !failures.is_empty() {
            failures.push(format!("result: {}. {}", trace.summary(), trace.reason));
        }
        failures
    }
}

/// Runs the cases in a TOML text. The JSON has the JUnit document as `junit`.
///
/// # Errors
/// Fails if a case is malformed.
pub fn test(subject: &Subject, text: &str) -> Result<Report, String> {
    let file: File = toml::from_str(text).map_err(|error| error.to_string())?;
    let (mut verdicts, mut reached, mut errors) = (Vec::new(), HashSet::new(), String::new());
    for (number, Case { name, expect, request }) in (1..).zip(file.case) {
        let run = || {
            let request: Request =
                serde_json::from_value(request.into()).map_err(|error| error.to_string())?;
            if expect == Expectation::default() {
                return Err("'expect' is empty".to_owned());
            }
            let result = subject.run_checked(&request, Detail::Matches)?;
            reached
                .extend(result.trace.steps.iter().filter(|step| step.matched).map(|step| step.place.clone()));
            let assumptions = result
                .assumptions
                .iter()
                .filter(|one| !one.is_about_servers())
                .map(ToString::to_string)
                .collect();
            Ok(Verdict {
                name: name.unwrap_or_else(|| request.arguments()),
                failures: expect.check(&result),
                assumptions,
                arguments: request.arguments(),
            })
        };
        match run() {
            Ok(verdict) => verdicts.push(verdict),
            Err(why) => errors += &format!("case {number}: {why}\n"),
        }
    }
    if verdicts.is_empty() || !errors.is_empty() {
        return Err(if errors.is_empty() { "There is no [[case]].".into() } else { errors });
    }
    let mut places: Vec<_> = rule_lines(&subject.config)
        .into_iter()
        .map(|line| line.place)
        .filter(|place| reached.insert((*place).clone()))
        .collect();
    places.sort();
    let unreached: Vec<String> =
        places.into_iter().map(|place| format!("{place}  {}", subject.line(place))).collect();
    let failed = verdicts.iter().filter(|verdict| !verdict.failures.is_empty()).count();
    let json = json!({ "passed": verdicts.len() - failed, "failed": failed, "cases": verdicts, "unreached": unreached, "junit": junit(&verdicts, failed) });
    Ok(Report { has_findings: failed > 0, text: summary(&verdicts, &unreached, failed), json })
}

fn summary(verdicts: &[Verdict], unreached: &[String], failed: usize) -> String {
    let mut text = String::new();
    for Verdict { name, failures, assumptions, arguments } in verdicts {
        text += &format!("{} {name}\n", if failures.is_empty() { "ok  " } else { "FAIL" });
        text.extend(failures.iter().map(|failure| format!("       {failure}\n")));
        text.extend(failures.first().map(|_| format!("       details: lb explain {arguments}\n")));
        text.extend(assumptions.iter().map(|assumption| format!("       assumed: {assumption}\n")));
    }
    text.extend(unreached.first().map(|_| "Rules that no case matched:\n"));
    text.extend(unreached.iter().map(|line| format!("  {line}\n")));
    text + &format!("{} passed, {failed} failed\n", verdicts.len() - failed)
}

fn junit(verdicts: &[Verdict], failed: usize) -> String {
    let escape = |text: &str| {
        text.replace('&', "&amp;")
            .replace('<', "&lt;")
            .replace('>', "&gt;")
            .replace('"', "&quot;")
            .replace(|c: char| c.is_control() && c != '\n', "?")
    };
    let mut xml = format!(
        "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<testsuite name=\"lb test\" tests=\"{}\" failures=\"{failed}\" errors=\"0\">\n",
        verdicts.len()
    );
    for Verdict { name, failures, .. } in verdicts {
        let failure = failures.first().map(|first| {
            format!("<failure message=\"{}\">{}</failure>", escape(first), escape(&failures.join("\n")))
        });
        xml += &format!(
            "  <testcase classname=\"lb\" name=\"{}\">{}</testcase>\n",
            escape(name),
            failure.unwrap_or_default()
        );
    }
    xml + "</testsuite>\n"
}

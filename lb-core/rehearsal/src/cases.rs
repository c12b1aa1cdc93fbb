//! `lb test`: runs the test cases of a TOML file, each of which is a request and its expected outcome.
//!
//! A case passes only if it also holds in the variations that a real client can cause, such as another HTTP version, a
//! late body or a filled cache. A case that depends on something unavailable, such as a missing file, is *unknown*.

use crate::client::CONNECTION_HEADERS;
use crate::explanation::Explanation;
use crate::request::{check_header, header_value, meets_expectation};
use crate::secrets::Secrets;
use crate::simulate::Detail;
use crate::{Report, Request, Subject};
use haproxy_cfg_parser::model::Place;
use lb_proxy::serve::trace::rule_lines;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use std::collections::{BTreeSet, HashSet};

/// A variation of a case's request.
struct Variation {
    description: String,
    request: Request,
    /// Whether any refusal satisfies the case.
    may_be_refused: bool,
}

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
    /// Whether the result depends on something unavailable, such as a missing file. `failures` then names the cause.
    is_unknown: bool,
    assumptions: Vec<String>,
    /// The arguments of `lb explain`.
    arguments: String,
    /// The counters whose value the case assumes, but which its request does not increase. Each comes with the rules
    /// through which other requests could increase it.
    #[serde(skip)]
    counted_by: Vec<(String, Vec<Place>)>,
    /// The lines that have tracked the request, or increased a counter for it.
    #[serde(skip)]
    tracked_by: Vec<Place>,
}

impl Verdict {
    /// Marks a passed case as unknown if it assumes a high counter, but no case shows that any request increases it.
    /// `counting_lines` has the lines that have counted a request in any case.
    fn check_counters(&mut self, counting_lines: &HashSet<Place>) {
        for (name, rules) in &self.counted_by {
            if let Some(first) = rules.first()
                && self.failures.is_empty()
                && !rules.iter().any(|rule| counting_lines.contains(rule))
            {
                self.is_unknown = true;
                self.failures.push(format!(
                    "the result is unknown, because no case counts in {name}; add one that {first} counts"
                ));
            }
        }
    }
}

impl Expectation {
    /// Lists the absent files and variables on which the verdict about `result` depends.
    fn unknown(&self, result: &Explanation) -> BTreeSet<String> {
        let mut causes = result.unknown.clone();
        let reads_page = self.body_contains.is_some() || !self.response_headers.is_empty();
        if reads_page && let Some(page) = &result.unknown_page {
            causes.insert(page.clone());
        }
        if self.certificate.is_some() {
            causes.extend(result.hops().filter_map(|hop| hop.unknown_certificate.clone()));
        }
        causes
    }

    /// Lists the expectations that `result` fails. For a variation, headers such as `Connection` are not checked,
    /// because they legitimately differ between HTTP versions.
    fn check(&self, result: &Explanation, is_variation: bool) -> Vec<String> {
        let mut failures = self.check_values(result);
        failures.extend(self.check_headers(result, is_variation));
        if let Some(text) = &self.body_contains
            && !result.response_body.contains(text)
        {
            failures.push(format!("the body lacks '{text}'"));
        }
        if !is_variation {
            failures.extend(result.unused.iter().map(|name| format!("no rule reads the assumed '{name}'")));
        }

        if !failures.is_empty() {
            let last = &result.last().trace;
            failures.push(format!("result: {}. {}", last.summary(), last.reason));
            failures.extend(
                last.normal_form
                    .as_ref()
                    .map(|value| format!("a rule has tested the normal form \"{value}\"")),
            );
        }
        failures
    }

    fn check_values(&self, result: &Explanation) -> Vec<String> {
        let trace = &result.trace;
        let last = &result.last().trace;
        // In a chain of listeners, a name may be that of any hop. An empty name means "none", and refers to the last
        // hop.
        let name_in_any_hop = |name, expected: &Option<String>, read: fn(&Explanation) -> Option<String>| {
            let found =
                result.hops().map(read).find(|actual| actual == expected && actual.as_deref() != Some(""));
            (name, expected.clone(), found.unwrap_or_else(|| read(result.last())))
        };
        let values = [
            name_in_any_hop("frontend", &self.frontend, |hop| Some(hop.trace.frontend.clone())),
            name_in_any_hop("certificate", &self.certificate, |hop| hop.certificate.clone()),
            name_in_any_hop("backend", &self.backend, |hop| hop.trace.backend.clone()),
            // List all candidate servers, so that a case cannot pass just because load balancing happened to select
            // one.
            name_in_any_hop("server", &self.server, |hop| {
                Some(
                    Vec::from_iter(hop.servers.iter().filter_map(|server| server.split(' ').next()))
                        .join(" or "),
                )
            }),
            name_in_any_hop("service", &self.service, |hop| hop.trace.service.clone()),
            ("status", self.status.map(|code| code.to_string()), trace.status.map(|code| code.to_string())),
            ("rejected", self.rejected.map(|flag| flag.to_string()), Some(result.is_rejected().to_string())),
            (
                "path",
                self.path.clone(),
                last.forwarded.first().and_then(|line| Some(line.split_once(' ')?.1.into())),
            ),
        ];

        let mut failures = Vec::new();
        for (name, expected, actual) in values {
            let actual = actual.unwrap_or_default();
            if let Some(expected) = expected
                && expected != actual
            {
                failures.push(format!("{name} is '{actual}', not '{expected}'"));
            }
        }
        failures
    }

    fn check_headers(&self, result: &Explanation, is_variation: bool) -> Vec<String> {
        let trace = &result.trace;
        let last = &result.last().trace;
        let heads = [
            ("request", &self.request_headers, &last.forwarded, !last.forwarded.is_empty()),
            ("response", &self.response_headers, &result.response_headers, trace.status.is_some()),
        ];

        let mut failures = Vec::new();
        for (side, expected, actual, is_sent) in heads {
            for line in expected {
                let name = line.split(':').next().unwrap_or_default();
                if is_variation && CONNECTION_HEADERS.iter().any(|known| name.eq_ignore_ascii_case(known)) {
                    continue;
                }
                if !is_sent {
                    failures.push(format!("no {side} is sent"));
                } else if !meets_expectation(actual, line) {
                    let found: Vec<&str> =
                        actual.iter().filter_map(|line| header_value(line, name)).collect();
                    failures.push(format!("the {side} header {name} is {found:?}, expected '{line}'"));
                }
            }
        }
        failures
    }

    /// Rejects an empty expectation, and a malformed header unless the expected status shows that it is deliberate.
    fn validate(&self, request: &Request) -> Result<(), String> {
        if *self == Self::default() {
            return Err("'expect' is empty".to_owned());
        }
        if self.status != Some(400) {
            for line in &request.headers {
                check_header(line, true)?;
            }
        }
        if self.status != Some(502) {
            for line in &request.response.headers {
                check_header(line, true)?;
            }
        }
        for line in self.request_headers.iter().chain(&self.response_headers) {
            check_header(line, false)?;
        }
        Ok(())
    }
}

/// Lists the other circumstances in which a case must hold.
fn list_variations(subject: &Subject, request: &Request, result: &Explanation) -> Vec<Variation> {
    let mut all = Vec::from_iter(result.variants.iter().map(|variant| Variation {
        description: variant.to_string(),
        request: variant.apply(request),
        may_be_refused: false,
    }));

    // A refused body must also be refused when it is chunked. An admitted body need not be admitted, because refusing
    // chunked bodies is a common way to limit their size.
    let is_framed = request.headers.iter().any(|line| {
        header_value(line, "content-length").or(header_value(line, "transfer-encoding")).is_some()
    });
    if request.body.is_some() && !is_framed && !result.is_admitted() {
        let headers = [&request.headers[..], &["Transfer-Encoding: chunked".into()]].concat();
        all.push(Variation {
            description: "with a chunked body".into(),
            request: Request { headers, ..request.clone() },
            may_be_refused: true,
        });
    }

    // The case must also hold for the highest value of each `rand(N)`.
    for key in result.assumptions.iter().flat_map(|assumption| &assumption.name) {
        if let Some(range) =
            key.strip_prefix("rand(").and_then(|rest| rest.trim_end_matches(')').parse::<u64>().ok())
        {
            let mut other = request.clone();
            other.assume.insert(key.clone(), range.saturating_sub(1).to_string());
            all.push(Variation {
                description: format!("with another value of {key}"),
                request: other,
                may_be_refused: false,
            });
        }
    }

    // If a counter stops growing below its assumed value, the case must hold at the value that it can really reach.
    for counter in result.hops().flat_map(|hop| &hop.stalled) {
        if let Some(other) = subject.with_highest_reachable_value(request, counter) {
            all.push(Variation {
                description: format!("where {} stops counting in {}", counter.tracker, counter.name),
                request: other,
                may_be_refused: false,
            });
        }
    }
    all
}

impl Case {
    fn run(self, subject: &Subject, matched_rules: &mut HashSet<Place>) -> Result<Verdict, String> {
        let Self { name, expect, request } = self;
        let request: Request = serde_json::from_value(request.into()).map_err(|error| error.to_string())?;
        expect.validate(&request)?;

        let result = subject.run_checked(&request, Detail::Matches)?;
        matched_rules.extend(result.matches().map(|step| step.place.clone()));
        let mut verdict = Verdict {
            name: name.unwrap_or_else(|| request.arguments()),
            failures: expect.check(&result, false),
            is_unknown: false,
            tracked_by: subject.counting_lines(&result),
            counted_by: result.hops().flat_map(|hop| hop.counted_by.clone()).collect(),
            assumptions: result
                .assumptions
                .iter()
                .filter(|assumption| !assumption.is_about_servers())
                .map(ToString::to_string)
                .collect(),
            arguments: request.arguments(),
        };

        // Fail a request that reaches no rule, unless the case expects that. Otherwise a mistyped port or method would
        // pass every case that expects a refusal.
        let is_malformed = result.trace.status == Some(400) && result.trace.request.is_empty();
        let misses_listener = result.bind.is_none() && expect.rejected.is_none() && expect.frontend.is_none();
        let is_mistyped = misses_listener || (is_malformed && expect.status != Some(400));
        if verdict.failures.is_empty() && is_mistyped {
            verdict.failures.push(format!("no rule has seen the request. {}", result.trace.reason));
        }
        if result.bind.is_none() {
            verdict.assumptions.push(result.trace.reason.clone());
        }

        let mut unknown = expect.unknown(&result);
        let variations = if is_malformed { Vec::new() } else { list_variations(subject, &request, &result) };
        for Variation { description, request, may_be_refused } in variations {
            let other = subject.run(&request, Detail::Matches)?;
            matched_rules.extend(other.matches().map(|step| step.place.clone()));
            unknown.extend(expect.unknown(&other));
            let failures = expect.check(&other, true);
            if verdict.failures.is_empty() && !failures.is_empty() && (!may_be_refused || other.is_admitted())
            {
                verdict.failures =
                    failures.iter().map(|failure| format!("{description}: {failure}")).collect();
                verdict.arguments = request.arguments();
            }
        }

        if verdict.failures.is_empty()
            && let Some(hit) = subject.with_filled_cache(&request, &result, &expect.response_headers)
        {
            let failures = expect.check(&hit.result, true);
            if !failures.is_empty() {
                verdict.assumptions.push(format!("the request arrives {}", hit.condition()));
            }
            verdict.failures.extend(failures.iter().map(|failure| format!("with a filled cache: {failure}")));
        }
        if !unknown.is_empty() {
            verdict.is_unknown = true;
            verdict.failures = unknown
                .iter()
                .map(|cause| format!("the result is unknown, because it depends on {cause}"))
                .collect();
        }
        Ok(verdict)
    }
}

/// Runs the cases in a TOML text. The JSON has the JUnit document as `junit`.
///
/// # Errors
/// Fails if a case is malformed.
pub fn test(subject: &Subject, text: &str) -> Result<Report, String> {
    let file: File = toml::from_str(text).map_err(|error| error.to_string())?;
    let mut verdicts = Vec::new();
    let mut matched_rules = HashSet::new();
    let mut errors = String::new();
    for (number, case) in (1..).zip(file.case) {
        match case.run(subject, &mut matched_rules) {
            Ok(verdict) => verdicts.push(verdict),
            Err(error) => errors += &format!("case {number}: {error}\n"),
        }
    }
    if !errors.is_empty() {
        return Err(errors);
    }
    if verdicts.is_empty() {
        return Err("There is no [[case]].".into());
    }

    let counting_lines: HashSet<Place> =
        verdicts.iter().flat_map(|verdict| verdict.tracked_by.clone()).collect();
    for verdict in &mut verdicts {
        verdict.check_counters(&counting_lines);
    }

    let mut places: BTreeSet<&Place> = rule_lines(&subject.config).iter().map(|line| line.place).collect();
    places.retain(|place| !matched_rules.contains(*place));
    let unreached: Vec<String> =
        places.into_iter().map(|place| format!("{place}  {}", subject.line(place))).collect();

    let failed = verdicts.iter().filter(|verdict| !verdict.failures.is_empty()).count();
    let json = json!({
        "passed": verdicts.len() - failed,
        "failed": failed,
        "stand_ins": subject.stand_ins,
        "cases": verdicts,
        "unreached": unreached,
        "junit": junit(&verdicts, failed, &subject.secrets),
    });
    let text = subject.stand_in_text() + &summary(&verdicts, &unreached, failed);
    subject.secrets.mask(Report { has_findings: failed > 0, text, json })
}

fn summary(verdicts: &[Verdict], unreached: &[String], failed: usize) -> String {
    let mut text = String::new();
    for Verdict { name, failures, is_unknown, assumptions, arguments, .. } in verdicts {
        let label = if failures.is_empty() {
            "ok  "
        } else if *is_unknown {
            "UNKNOWN"
        } else {
            "FAIL"
        };
        text += &format!("{label} {name}\n");
        text.extend(failures.iter().map(|failure| format!("       {failure}\n")));
        if !failures.is_empty() {
            text += &format!("       details: lb explain {arguments}\n");
        }
        text.extend(assumptions.iter().map(|assumption| format!("       assumed: {assumption}\n")));
    }

    if !unreached.is_empty() {
        text += "Rules that no case matched:\n";
    }
    text.extend(unreached.iter().map(|line| format!("  {line}\n")));
    let unknown = verdicts.iter().filter(|verdict| verdict.is_unknown).count();
    text += &format!("{} passed, {} failed", verdicts.len() - failed, failed - unknown);
    if unknown > 0 {
        text += &format!(", {unknown} unknown");
    }
    text + "\n"
}

fn junit(verdicts: &[Verdict], failed: usize, secrets: &Secrets) -> String {
    let escape = |text: &str| {
        secrets
            .mask_text(text)
            .replace('&', "&amp;")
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

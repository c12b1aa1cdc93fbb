//! Finds HTTP health checks that fail even if the server is healthy.

use super::Inspector;
use crate::lint::checks;
use haproxy_cfg_parser::model::{CheckAction, CheckKind, CheckPattern, CheckRequest, Proxy};

impl Inspector<'_> {
    /// Reports the HTTP checks that a correct server cannot pass.
    pub(super) fn check_http_check(&self, proxy: &Proxy) {
        let CheckKind::Http(first) = &proxy.checks.kind else { return };
        // The request of `option httpchk`, followed by those of the `http-check send` lines so far.
        let mut requests: Vec<&CheckRequest> = first.as_deref().into_iter().collect();
        // The inclusive ranges of the previous `expect status` for the same response.
        let mut expected_statuses: Option<&Vec<(u16, u16)>> = None;
        for step in &proxy.checks.http {
            let expect = match &step.action {
                CheckAction::Expect(expect) if !expect.inverse => expect,
                CheckAction::Request(request) => {
                    requests.push(request);
                    expected_statuses = None;
                    continue;
                }
                _ => {
                    expected_statuses = None;
                    continue;
                }
            };

            let method = requests.iter().rev().find_map(|request| request.method.as_ref());
            match &expect.pattern {
                CheckPattern::Text(_) | CheckPattern::Regex(_)
                    if method.is_some_and(|method| method == "HEAD") =>
                {
                    self.report(
                        checks::FAILING_CHECK,
                        &step.place,
                        "The response to HEAD has no body to search.",
                    );
                }
                CheckPattern::Status(ranges) => {
                    let overlaps =
                        |other: &(u16, u16)| ranges.iter().any(|own| own.0 <= other.1 && other.0 <= own.1);
                    let previous = expected_statuses.replace(ranges);
                    if previous.is_some_and(|earlier| !earlier.iter().any(overlaps)) {
                        self.report(
                            checks::FAILING_CHECK,
                            &step.place,
                            "Every 'expect' must match. List alternatives as in 'status 200,302'.",
                        );
                    }
                }
                _ => {}
            }
        }

        self.check_host_header(proxy, &requests);
    }

    /// Reports a health check that uses HTTP/1.1, although none of its `requests` has a `Host` header.
    fn check_host_header(&self, proxy: &Proxy, requests: &[&CheckRequest]) {
        let line =
            self.layout.line(proxy, "http-check send").or_else(|| self.layout.line(proxy, "option httpchk"));
        let Some(line) = line else { return };
        let needs_host = requests
            .iter()
            .any(|request| request.version.as_ref().is_some_and(|version| version == "HTTP/1.1"));
        let has_host = requests
            .iter()
            .flat_map(|request| &request.headers)
            .any(|(name, _)| name.eq_ignore_ascii_case(b"host"));
        if needs_host && !has_host {
            let reason = "An HTTP/1.1 request without a Host header gets status 400 (RFC 9112, 3.2). Add \
                          'http-check send hdr Host NAME'.";
            self.report(checks::FAILING_CHECK, &line.place, reason);
        }
    }
}

//! The result of a rehearsal.

use crate::simulate::Detail;
use crate::stand_in::Assumption;
use crate::{Report, Request, Subject};
use lb_proxy::recorder::printable;
use lb_proxy::trace::Trace;
use serde::Serialize;
use std::fmt;

#[derive(Default, Serialize)]
pub(crate) struct Explanation {
    /// The place of the `bind` line.
    pub(crate) bind: Option<String>,
    pub(crate) certificate: Option<String>,
    #[serde(flatten)]
    pub(crate) trace: Trace,
    /// The name and address of each server that could get the request.
    pub(crate) servers: Vec<String>,
    /// The headers that the client receives.
    pub(crate) response_headers: Vec<String>,
    pub(crate) response_body: String,
    pub(crate) assumptions: Vec<Assumption>,
    /// The supplied values that nothing has read.
    pub(crate) unused: Vec<String>,
    /// The error about a supplied value of the wrong type.
    #[serde(skip)]
    pub(crate) error: Option<String>,
}

/// # Errors
/// Fails if the URL is invalid.
pub fn explain(subject: &Subject, request: &Request) -> Result<Report, String> {
    let explanation = subject.run_checked(request, Detail::Values)?;
    Ok(Report { has_findings: false, text: explanation.to_string(), json: serde_json::json!(explanation) })
}

impl Explanation {
    /// Adds the trace, and the bytes that the client has received.
    pub(crate) fn complete(&mut self, trace: Trace, output: &[u8]) {
        self.trace = trace;
        let Some(status) = self.trace.status.take() else { return };
        let mut rest = output;
        while let Some((head, body)) = split(rest, b"\r\n\r\n") {
            if status == 101 || !head.starts_with(b"HTTP/1.1 1") {
                self.trace.status = head.get(9..12).and_then(|code| printable(code).parse().ok());
                self.response_headers = header_lines(head);
                let is_chunked = self
                    .response_headers
                    .iter()
                    .any(|line| line.eq_ignore_ascii_case("transfer-encoding: chunked"));
                let body = if is_chunked { unchunked(body) } else { body.to_vec() };
                return self.response_body = String::from_utf8_lossy(&body).into_owned();
            }
            rest = body;
        }
    }
}

fn split<'a>(bytes: &'a [u8], separator: &[u8]) -> Option<(&'a [u8], &'a [u8])> {
    let position = bytes.windows(separator.len()).position(|window| window == separator)?;
    Some((&bytes[..position], &bytes[position + separator.len()..]))
}

pub(crate) fn header_lines(message: &[u8]) -> Vec<String> {
    let lines = message.split(|byte| *byte == b'\n').skip(1).map(<[u8]>::trim_ascii_end);
    lines.take_while(|line| !line.is_empty()).map(printable).collect()
}

fn unchunked(mut body: &[u8]) -> Vec<u8> {
    let mut content = Vec::new();
    while let Some((size, rest)) = split(body.trim_ascii_start(), b"\r\n")
        && let Ok(size @ 1..) = usize::from_str_radix(&printable(size), 16)
        && let Some((chunk, rest)) = rest.split_at_checked(size)
    {
        content.extend_from_slice(chunk);
        body = rest;
    }
    content
}

impl fmt::Display for Assumption {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}  ", self.place)?;
        self.name.iter().try_for_each(|name| write!(f, "{name} "))?;
        f.write_str(&self.text)
    }
}

impl fmt::Display for Explanation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(place) = &self.bind {
            let certificate = self.certificate.as_ref().map(|name| format!(", certificate {name}"));
            writeln!(f, "Listener {place}{}", certificate.unwrap_or_default())?;
        }
        write!(f, "{}", self.trace)?;
        let status = self.trace.status.map(|status| status.to_string());
        let sections = [
            ("The server receives:", "> ", self.trace.forwarded.clone()),
            ("The client receives:", "< ", status.iter().chain(&self.response_headers).cloned().collect()),
            (
                "Assumed (change a value with --assume NAME=VALUE):",
                "",
                self.assumptions.iter().map(ToString::to_string).collect(),
            ),
            ("Supplied, but read by no rule:", "", self.unused.clone()),
        ];
        for (title, mark, lines) in sections.iter().filter(|(.., lines)| !lines.is_empty()) {
            writeln!(f, "{title}")?;
            lines.iter().try_for_each(|line| writeln!(f, "  {mark}{line}"))?;
        }
        Ok(())
    }
}

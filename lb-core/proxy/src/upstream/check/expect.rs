//! Evaluates `expect` steps as a pure function of the bytes received so far.

use super::response::Answer;
use crate::base::check::{Report, Status};
use crate::base::pattern::{MatchError, Pattern};
use crate::base::sample::Type;
use crate::model::check::Script;
use crate::model::check::script::{Code, Expect, ExpectInput, ExpectPattern, Match, Step, Text, Verdict};
use memchr::memmem;

/// Details of a failed expectation.
struct Mismatch {
    status: Status,
    /// Text to report for this failure. `None` selects the default text.
    info: Option<Vec<u8>>,
    /// Whether the step failed because a negated pattern was found.
    matched_unwanted: bool,
}

impl Mismatch {
    fn new(status: Status, info: &str) -> Self {
        Self { status, info: Some(info.as_bytes().to_vec()), matched_unwanted: false }
    }
}

impl Script {
    /// Evaluates an `expect` step against raw response bytes.
    pub fn evaluate(&self, step: &Step, expect: &Expect, received: &ExpectInput<'_>) -> Verdict {
        if let ExpectPattern::Protocol(parse) = &expect.pattern {
            if !received.is_complete && received.input.len() < expect.min_recv.unwrap_or(1) {
                return Verdict::Wait;
            }
            return parse(received, self.is_last(step));
        }
        match self.search(expect, received) {
            Ok(None) => Verdict::Wait,
            Ok(Some(found)) if found != expect.inverse => Verdict::Pass,
            Ok(Some(matched_unwanted)) => {
                let status = expect.error.unwrap_or(Status::L7Response);
                self.fail(step, expect, received, Mismatch { status, info: None, matched_unwanted })
            }
            Err(mismatch) => self.fail(step, expect, received, mismatch),
        }
    }

    /// Returns whether `step` is the last step of the script.
    fn is_last(&self, step: &Step) -> bool {
        self.steps.last().is_some_and(|last| std::ptr::eq(last, step))
    }

    /// Returns whether the input matches the pattern, or `None` if more bytes are needed.
    fn search(&self, expect: &Expect, received: &ExpectInput<'_>) -> Result<Option<bool>, Mismatch> {
        let input = received.input;
        let is_complete = received.is_complete;
        if input.is_empty() && is_complete {
            return Ok(Some(false));
        }
        if !is_complete {
            let shortest = match &expect.pattern {
                ExpectPattern::Text(text) | ExpectPattern::Binary(text) => text.len(),
                _ => 0,
            };
            if input.len() < shortest.max(expect.min_recv.unwrap_or(0)) {
                return Ok(None);
            }
        }

        let found = match &expect.pattern {
            ExpectPattern::Text(text) | ExpectPattern::Binary(text) => contains(input, text),
            ExpectPattern::Regex(regex) => regex.is_match(input)?,
            ExpectPattern::BinaryRegex(regex) => regex.is_match(hex::encode_upper(input).as_bytes())?,
            ExpectPattern::Format(format) | ExpectPattern::BinaryFormat(format) => {
                let mut text = match received.exchange {
                    Some(exchange) => format.text(exchange),
                    None => format.constant().unwrap_or_default(),
                };
                if text.is_empty() {
                    return Err(Mismatch::new(
                        Status::L7Response,
                        "log-format string evaluated to an empty string",
                    ));
                }
                if matches!(expect.pattern, ExpectPattern::BinaryFormat(_)) {
                    text = hex::decode(&text).map_err(|_| {
                        Mismatch::new(
                            Status::L7Response,
                            "Failed to parse hexastring resulting of eval of a log-format string",
                        )
                    })?;
                }
                if input.len() < text.len() && !is_complete {
                    return Ok(None);
                }
                contains(input, &text)
            }
            ExpectPattern::Status(_)
            | ExpectPattern::StatusRegex(_)
            | ExpectPattern::Header { .. }
            | ExpectPattern::Protocol(_) => false,
        };
        // If nothing matched yet and more data may arrive, return `None` to wait for it. With `min-recv`, do
        // not wait: the required number of bytes has already arrived.
        Ok(if !found && !is_complete && expect.min_recv.is_none() { None } else { Some(found) })
    }

    /// Evaluates an `expect` step against an HTTP response. `was_up` is whether the server was up before this
    /// check; `disable-on-404` applies only in that case.
    pub fn evaluate_http(
        &self,
        step: &Step,
        expect: &Expect,
        response: &Answer<'_>,
        was_up: bool,
        received: &ExpectInput<'_>,
    ) -> Verdict {
        let status = response.head.status;
        if self.disable_on_404 && was_up && status == 404 {
            return Verdict::Pass;
        }

        let found = match &expect.pattern {
            ExpectPattern::Status(ranges) => {
                ranges.iter().any(|(low, high)| (*low..=*high).contains(&status))
            }
            ExpectPattern::StatusRegex(regex) => {
                match regex.is_match(itoa::Buffer::new().format(status).as_bytes()) {
                    Ok(found) => found,
                    Err(error) => return self.fail(step, expect, received, error.into()),
                }
            }
            ExpectPattern::Header { full, name, value } => {
                match header_matches(*full, name, value.as_ref(), response, received) {
                    Ok(found) => found,
                    Err(mismatch) => return self.fail(step, expect, received, mismatch),
                }
            }
            _ => return self.evaluate_body(step, expect, response, received),
        };
        if found != expect.inverse {
            return Verdict::Pass;
        }

        let status = expect.error.unwrap_or(Status::L7Status);
        let info = expect.on_error.is_none().then(|| response.head.reason().to_vec());
        self.fail(step, expect, received, Mismatch { status, info, matched_unwanted: false })
    }

    fn evaluate_body(
        &self,
        step: &Step,
        expect: &Expect,
        response: &Answer<'_>,
        received: &ExpectInput<'_>,
    ) -> Verdict {
        let mismatch = |info: &str| {
            let status = expect.error.unwrap_or(Status::L7Response);
            let info = expect.on_error.is_none().then(|| info.as_bytes().to_vec());
            Mismatch { status, info, matched_unwanted: false }
        };
        let body = ExpectInput {
            input: response.body,
            is_complete: response.done,
            code: received.code,
            exchange: received.exchange,
        };
        if response.body.is_empty() {
            if !response.done {
                return Verdict::Wait;
            }
            return self.fail(
                step,
                expect,
                received,
                mismatch("HTTP content check could not find a response body"),
            );
        }

        match self.search(expect, &body) {
            Ok(None) => Verdict::Wait,
            Ok(Some(found)) if found != expect.inverse => Verdict::Pass,
            Ok(Some(_)) => {
                let text = if expect.inverse {
                    "HTTP check matched unwanted content"
                } else {
                    "HTTP content check did not match"
                };
                self.fail(step, expect, received, mismatch(text))
            }
            Err(mismatch) => self.fail(step, expect, received, mismatch),
        }
    }

    /// Returns the failure for an HTTP response with a malformed body.
    pub fn bad_body(&self, step: &Step, expect: &Expect, received: &ExpectInput<'_>) -> Verdict {
        self.fail(
            step,
            expect,
            received,
            Mismatch { status: Status::L7Response, info: None, matched_unwanted: false },
        )
    }

    /// Builds the failure report for a response that did not meet the expectation.
    fn fail(&self, step: &Step, expect: &Expect, received: &ExpectInput<'_>, mismatch: Mismatch) -> Verdict {
        let mut info = match (mismatch.info.filter(|info| !info.is_empty()), &expect.on_error) {
            (Some(info), _) => info,
            (None, Some(text)) => text.render(received),
            (None, None) if received.input.is_empty() => {
                format!("TCPCHK got an empty response at step {}", step.number).into_bytes()
            }
            (None, None) if !self.is_tcp_check && !self.http => Vec::new(),
            (None, None) => describe_mismatch(step, &expect.pattern, mismatch.matched_unwanted),
        };

        if let Some(comment) = &step.comment {
            info.extend_from_slice(b" comment: ");
            info.extend_from_slice(comment.as_bytes());
        }
        let code = expect.code(received).unwrap_or(received.code);
        Verdict::Done(Report::new(mismatch.status, info).with_code(code))
    }

    /// Builds the success report for a script that ends with an `expect` step.
    pub fn passed(&self, expect: &Expect, received: &ExpectInput<'_>) -> Report {
        let info = match &expect.on_success {
            Some(text) => text.render(received),
            None if self.is_tcp_check => b"(tcp-check)".to_vec(),
            None => Vec::new(),
        };
        let code = expect.code(received).unwrap_or(received.code);
        Report::new(expect.ok.unwrap_or(Status::L7Ok), info).with_code(code)
    }
}

/// Returns HAProxy's default message for a failed `expect` step.
fn describe_mismatch(step: &Step, pattern: &ExpectPattern, matched_unwanted: bool) -> Vec<u8> {
    let summary =
        if matched_unwanted { "TCPCHK matched unwanted content" } else { "TCPCHK did not match content" };
    let detail: &[u8] = match pattern {
        ExpectPattern::Text(text) => &[b" '".as_slice(), text, b"'"].concat(),
        ExpectPattern::Binary(_) => b" (binary)",
        ExpectPattern::Regex(_) => b" (regex)",
        ExpectPattern::BinaryRegex(_) => b" (binary regex)",
        ExpectPattern::Format(_) => b" (log-format string)",
        ExpectPattern::BinaryFormat(_) => b" (log-format binary)",
        ExpectPattern::Status(_) => b"(status codes)",
        ExpectPattern::StatusRegex(_) => b" (regex)",
        ExpectPattern::Header { .. } => b" (header pattern)",
        ExpectPattern::Protocol(_) => b" (custom function)",
    };
    let position = format!(" at step {}", step.number);
    [summary.as_bytes(), detail, position.as_bytes()].concat()
}

impl Expect {
    /// Evaluates the rule's `status-code` expression, which gives the code to report in the check result.
    fn code(&self, received: &ExpectInput<'_>) -> Option<i32> {
        match self.code.as_ref()? {
            Code::Expr(expr) => {
                let sample = expr.eval(received.exchange?)?.cast(Type::Int)?;
                match sample {
                    crate::base::sample::Sample::Int(number) => i32::try_from(number).ok(),
                    _ => None,
                }
            }
            Code::Digits(count) => {
                let digits = received.input.get(..*count)?.iter().take_while(|byte| byte.is_ascii_digit());
                Some(digits.fold(0, |number, digit| number * 10 + i32::from(digit - b'0')))
            }
        }
    }

    /// Describes the pattern for a timeout message.
    pub(super) fn describe(&self) -> Vec<u8> {
        let quoted = |kind: &str, text: &[u8]| [b" (expect ", kind.as_bytes(), b" '", text, b"')"].concat();
        match &self.pattern {
            ExpectPattern::Text(text) => quoted("string", text),
            ExpectPattern::Binary(text) => quoted("binary", hex::encode_upper(text).as_bytes()),
            ExpectPattern::Regex(_) => b" (expect regex)".to_vec(),
            ExpectPattern::BinaryRegex(_) => b" (expect binary regex)".to_vec(),
            ExpectPattern::Format(_) => b" (expect log-format string)".to_vec(),
            ExpectPattern::BinaryFormat(_) => b" (expect log-format binary)".to_vec(),
            ExpectPattern::Status(_) => b" (expect HTTP status codes)".to_vec(),
            ExpectPattern::StatusRegex(_) => b" (expect HTTP status regex)".to_vec(),
            ExpectPattern::Header { .. } => b" (expect HTTP header pattern)".to_vec(),
            ExpectPattern::Protocol(_) => b" (expect custom function)".to_vec(),
        }
    }
}

impl Text {
    fn render(&self, received: &ExpectInput<'_>) -> Vec<u8> {
        match self {
            Self::Fixed(text) => text.as_bytes().to_vec(),
            Self::Format(format) => match received.exchange {
                Some(exchange) => format.text(exchange),
                None => format.constant().unwrap_or_default(),
            },
            Self::Line(skip) => {
                let rest = received.input.get(*skip..).unwrap_or_default();
                let line = rest.split(|byte| matches!(byte, b'\r' | b'\n')).next().unwrap_or_default();
                if *skip > 0 { line.trim_ascii_start().to_vec() } else { line.to_vec() }
            }
            Self::Rest(skip) => received.input.get(*skip..).unwrap_or_default().to_vec(),
        }
    }
}

/// Returns whether any response header matches. If `full` is set, each header value is matched as a whole;
/// otherwise each element of its comma-separated list is matched.
fn header_matches(
    full: bool,
    name: &Match,
    value: Option<&Match>,
    response: &Answer<'_>,
    received: &ExpectInput<'_>,
) -> Result<bool, Mismatch> {
    let name = name.prepare(received, true)?;
    let value = value.map(|value| value.prepare(received, false)).transpose()?;
    for (header_name, text) in response.head.headers.iter() {
        if !name.matches(header_name)? {
            continue;
        }
        let Some(value) = &value else { return Ok(true) };
        if full {
            if value.matches(text)? {
                return Ok(true);
            }
            continue;
        }
        for element in lb_wire::http::header::list_elements(text) {
            if value.matches(element)? {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// A header pattern of an `expect` rule, with any log format in it already evaluated.
enum HeaderMatcher<'a> {
    Exact(Vec<u8>),
    Prefix(Vec<u8>),
    Suffix(Vec<u8>),
    Contains(Vec<u8>),
    Regex(&'a Pattern),
}

impl Match {
    fn prepare(&self, received: &ExpectInput<'_>, is_name: bool) -> Result<HeaderMatcher<'_>, Mismatch> {
        let text = |template: &crate::model::check::script::Template| {
            let text = template.text(received.exchange);
            if text.is_empty() {
                return Err(Mismatch::new(
                    Status::L7Response,
                    "log-format string evaluated to an empty string",
                ));
            }
            // Header names are case-insensitive.
            Ok(if is_name { text.to_ascii_lowercase() } else { text })
        };
        Ok(match self {
            Self::Exact(template) => HeaderMatcher::Exact(text(template)?),
            Self::Prefix(template) => HeaderMatcher::Prefix(text(template)?),
            Self::Suffix(template) => HeaderMatcher::Suffix(text(template)?),
            Self::Contains(template) => HeaderMatcher::Contains(text(template)?),
            Self::Regex(regex) => HeaderMatcher::Regex(regex),
        })
    }
}

impl HeaderMatcher<'_> {
    fn matches(&self, text: &[u8]) -> Result<bool, MatchError> {
        Ok(match self {
            Self::Exact(pattern) => text == pattern,
            Self::Prefix(pattern) => text.starts_with(pattern),
            Self::Suffix(pattern) => text.ends_with(pattern),
            Self::Contains(pattern) => contains(text, pattern),
            Self::Regex(regex) => regex.is_match(text)?,
        })
    }
}

impl From<MatchError> for Mismatch {
    fn from(error: MatchError) -> Self {
        Self::new(Status::L7Response, &error.to_string())
    }
}

fn contains(text: &[u8], part: &[u8]) -> bool {
    memmem::find(text, part).is_some()
}

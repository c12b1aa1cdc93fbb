//! Check results with their codes, descriptions and numeric values (management guide 9.1
//! "check_status").

use haproxy_cfg_parser::model;

/// Effect of a check result on the server. The numeric values are those that `show servers state` prints.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum Outcome {
    /// No result yet.
    #[default]
    Unknown = 0,
    /// The check finished without affecting the server's health.
    Neutral = 1,
    /// The server is unhealthy.
    Failed = 2,
    /// The server is healthy.
    Passed = 3,
    /// The server is healthy but accepts no new sessions.
    Conditional = 4,
}

/// Detailed result of a check. The numeric values are those that `show servers state` prints.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum Status {
    Unknown = 0,
    #[default]
    Init = 1,
    Checked = 3,
    Observed = 4,
    SocketError = 5,
    L4Ok = 6,
    L4Timeout = 7,
    L4Connect = 8,
    L6Ok = 9,
    L6Timeout = 10,
    L6Response = 11,
    L7Timeout = 12,
    L7Response = 13,
    L7Ok = 15,
    L7OkConditional = 16,
    L7Status = 17,
    ProgramError = 18,
    ProgramTimeout = 19,
    ProgramOk = 20,
}

/// The effect and the names of a [`Status`].
struct Properties {
    outcome: Outcome,
    code: &'static str,
    text: &'static str,
}

impl Status {
    const fn properties(self) -> Properties {
        use Outcome::{Conditional, Failed, Neutral, Passed, Unknown};
        let (outcome, code, text) = match self {
            Self::Unknown => (Unknown, "UNK", "Unknown"),
            Self::Init => (Unknown, "INI", "Initializing"),
            Self::Checked => (Neutral, "CHECKED", "No status change"),
            Self::Observed => (Failed, "HANA", "Health analyze"),
            Self::SocketError => (Failed, "SOCKERR", "Socket error"),
            Self::L4Ok => (Passed, "L4OK", "Layer4 check passed"),
            Self::L4Timeout => (Failed, "L4TOUT", "Layer4 timeout"),
            Self::L4Connect => (Failed, "L4CON", "Layer4 connection problem"),
            Self::L6Ok => (Passed, "L6OK", "Layer6 check passed"),
            Self::L6Timeout => (Failed, "L6TOUT", "Layer6 timeout"),
            Self::L6Response => (Failed, "L6RSP", "Layer6 invalid response"),
            Self::L7Timeout => (Failed, "L7TOUT", "Layer7 timeout"),
            Self::L7Response => (Failed, "L7RSP", "Layer7 invalid response"),
            Self::L7Ok => (Passed, "L7OK", "Layer7 check passed"),
            Self::L7OkConditional => (Conditional, "L7OKC", "Layer7 check conditionally passed"),
            Self::L7Status => (Failed, "L7STS", "Layer7 wrong status"),
            Self::ProgramError => (Failed, "PROCERR", "External check error"),
            Self::ProgramTimeout => (Failed, "PROCTOUT", "External check timeout"),
            Self::ProgramOk => (Passed, "PROCOK", "External check passed"),
        };
        Properties { outcome, code, text }
    }

    /// Returns this status's effect on the server.
    pub const fn outcome(self) -> Outcome {
        self.properties().outcome
    }

    /// Returns the short name, such as `L4OK`.
    pub const fn code(self) -> &'static str {
        self.properties().code
    }

    /// Returns the description, such as `Layer4 check passed`.
    pub const fn text(self) -> &'static str {
        self.properties().text
    }

    /// Returns whether a result with this status includes a numeric code, such as an HTTP status.
    pub fn has_code(self) -> bool {
        self > Self::L7Response
    }

    /// Returns whether this status is the result of a finished check.
    pub fn is_result(self) -> bool {
        self >= Self::Checked
    }

    /// Converts a `show servers state` number to a status.
    pub fn of(number: u8) -> Option<Self> {
        use Status::*;
        const ALL: [Status; 19] = [
            Unknown,
            Init,
            Checked,
            Observed,
            SocketError,
            L4Ok,
            L4Timeout,
            L4Connect,
            L6Ok,
            L6Timeout,
            L6Response,
            L7Timeout,
            L7Response,
            L7Ok,
            L7OkConditional,
            L7Status,
            ProgramError,
            ProgramTimeout,
            ProgramOk,
        ];
        ALL.into_iter().find(|status| *status as u8 == number)
    }

    /// Parses a status name as used in the configuration, such as `L7OK`.
    pub(crate) fn named(name: &str) -> Option<Self> {
        const NAMED: [Status; 11] = [
            Status::L4Ok,
            Status::L4Timeout,
            Status::L4Connect,
            Status::L6Ok,
            Status::L6Timeout,
            Status::L6Response,
            Status::L7Timeout,
            Status::L7Response,
            Status::L7Ok,
            Status::L7OkConditional,
            Status::L7Status,
        ];
        NAMED.into_iter().find(|status| status.code() == name)
    }
}

/// The result of a finished check.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// The check's status.
    pub status: Status,
    /// Protocol code, such as an HTTP status or an exit code.
    pub code: i32,
    /// Description of the result, truncated to `MAX_INFO_LEN` bytes.
    pub info: Vec<u8>,
    /// What the server had sent when a built-in check timed out. HAProxy's texts omit it, so only the summary has it.
    pub response: Vec<u8>,
    /// Duration of the check in milliseconds; `None` for results from `observe`.
    pub duration: Option<u64>,
    /// Whether this is an extra, on-demand check that counts towards neither `rise` nor `fall`. An on-demand
    /// check is extra if it confirms the previous outcome before the next scheduled check is due.
    pub early: bool,
}

/// Maximum length of a report's description, in bytes.
const MAX_INFO_LEN: usize = 127;

impl Report {
    /// Creates a report without a protocol code.
    pub fn new(status: Status, info: impl Into<Vec<u8>>) -> Self {
        let mut info = info.into();
        let nul_position = info.iter().position(|byte| *byte == 0).unwrap_or(info.len());
        info.truncate(nul_position.min(MAX_INFO_LEN));
        Self { status, info, ..Self::default() }
    }

    /// Sets the report's protocol code.
    pub fn with_code(self, code: i32) -> Self {
        Self { code, ..self }
    }

    /// Sets the report's response to the first line of `received`, limited like the description.
    pub(crate) fn with_response(self, received: &[u8]) -> Self {
        let line = received.iter().take_while(|byte| !matches!(byte, b'\r' | b'\n'));
        Self { response: line.take(MAX_INFO_LEN).copied().collect(), ..self }
    }

    /// Describes the result for `lb status`, as in `Layer6 invalid response: SSL handshake failure`.
    pub fn summary(&self) -> String {
        let code = if self.status.has_code() { format!(", {}", self.code) } else { String::new() };
        let info = if self.info.is_empty() { String::new() } else { format!(": {}", escaped(&self.info)) };
        let mut text = format!("{}{code}{info}", self.status.text());
        if !self.response.is_empty() {
            text += &format!(", after the response \"{}\"", escaped(&self.response));
        }
        text
    }

    /// Formats the report for logs: `, reason: TEXT, code: N, info: "TEXT", check duration: Nms`.
    pub(crate) fn describe(&self) -> String {
        use std::fmt::Write;
        let mut out = format!(", reason: {}", self.status.text());
        if self.status.has_code() {
            // Writing to a string cannot fail.
            let _ = write!(out, ", code: {}", self.code);
        }
        if !self.info.is_empty() {
            let _ = write!(out, ", info: \"{}\"", escaped(&self.info));
        }
        if let Some(duration) = self.duration {
            let _ = write!(out, ", check duration: {duration}ms");
        }
        out
    }
}

/// Escapes non-printable bytes, quotes and angle brackets as `<HEX>`.
fn escaped(text: &[u8]) -> String {
    let mut out = String::with_capacity(text.len());
    for byte in text {
        match byte {
            b'<' | b'>' | b'"' => out.push_str(&format!("<{byte:02X}>")),
            b' ' => out.push(' '),
            byte if byte.is_ascii_graphic() => out.push(char::from(*byte)),
            byte => out.push_str(&format!("<{byte:02X}>")),
        }
    }
    out
}

impl From<model::OnError> for super::observe::Reaction {
    fn from(word: model::OnError) -> Self {
        match word {
            model::OnError::FastInter => Self::CheckSoon,
            model::OnError::FailCheck => Self::FailCheck,
            model::OnError::SuddenDeath => Self::SuddenDeath,
            model::OnError::MarkDown => Self::MarkDown,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn report_format_matches_haproxy() {
        let report =
            Report { duration: Some(3), ..Report::new(Status::L7Status, "a \"b\" <\r\u{e9}").with_code(503) };
        assert_eq!(
            report.describe(),
            ", reason: Layer7 wrong status, code: 503, info: \"a <22>b<22> <3C><0D><C3><A9>\", check duration: 3ms"
        );
        assert_eq!(Report::new(Status::L4Timeout, "").describe(), ", reason: Layer4 timeout");
        assert_eq!(Report::new(Status::L4Ok, [b'x'; 300]).info.len(), MAX_INFO_LEN);
    }

    #[test]
    fn status_names_are_parsed() {
        for name in [
            "L4OK", "L4TOUT", "L4CON", "L6OK", "L6TOUT", "L6RSP", "L7TOUT", "L7RSP", "L7OK", "L7OKC", "L7STS",
        ] {
            assert_eq!(Status::named(name).map(Status::code), Some(name));
        }
        assert_eq!(Status::named("HANA"), None);
    }

    #[test]
    fn status_numbers_round_trip() {
        let known: Vec<_> = (0..=u8::MAX).filter_map(Status::of).collect();
        assert_eq!(known.len(), 19);
        assert!(known.iter().all(|status| Status::of(*status as u8) == Some(*status)));
    }
}

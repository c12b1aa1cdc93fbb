//! Check scripts made of connect, send and expect steps (manual 4.2 "tcp-check", "http-check").
//! Built-in protocol checks are scripts too.

pub(crate) mod request;

use crate::base::check::{Report, Status};
use crate::base::pattern::Pattern;
use crate::model::exchange::Exchange;
use crate::model::log::Format;
use crate::model::rule::Ruleset;
use crate::model::sample::Expr;
use lb_tls::Protocols;
use lb_wire::net::ServerAddress;
use request::Request;

/// A compiled check script.
#[derive(Debug)]
pub struct Script {
    pub steps: Vec<Step>,
    /// Whether responses are parsed as HTTP.
    pub http: bool,
    /// Whether this is a configured `tcp-check`, whose messages include step numbers.
    pub(crate) is_tcp_check: bool,
    /// Whether the steps exchange datagrams (`option udp-check`).
    pub is_udp: bool,
    /// Whether the script has expressions or formats to evaluate on each run.
    pub(crate) is_dynamic: bool,
    /// The backend's `unique-id-format`, from which each run gets an ID.
    pub unique_id: Option<Format>,
    /// `http-check disable-on-404`.
    pub disable_on_404: bool,
}

impl Script {
    /// Returns whether the script has expressions or formats to evaluate on each run.
    pub fn is_dynamic(&self) -> bool {
        self.is_dynamic
    }

    /// Returns whether the step after `index` sends data, or there is no further step.
    pub fn sends_or_ends_after(&self, index: usize) -> bool {
        let next = self.steps.iter().skip(index + 1).find(|step| !matches!(step.action, Action::Variable(_)));
        next.is_none_or(|next| matches!(next.action, Action::Send(_) | Action::Request(_)))
    }
}

/// One line of a check script.
#[derive(Debug)]
pub struct Step {
    pub action: Action,
    pub(crate) comment: Option<String>,
    /// One-based step number for messages; 0 for the implicit initial connection.
    pub number: usize,
}

#[derive(Debug)]
pub enum Action {
    Connect(Connect),
    Send(Send),
    Request(Box<Request>),
    Expect(Box<Expect>),
    /// A `set-var` or `unset-var` step.
    Variable(Ruleset),
}

/// The options of a `connect` step.
#[derive(Debug, Default)]
pub struct Connect {
    pub address: Option<ServerAddress>,
    pub port: Option<u16>,
    pub port_expr: Option<Expr>,
    /// Close gracefully instead of with a reset.
    pub linger: bool,
    /// Set for the initial connection added when the script has no leading `connect`.
    pub implicit: bool,
    /// `default`: use the check settings of the `server` line.
    pub default: bool,
    /// Send a PROXY protocol header first.
    pub send_proxy: bool,
    /// The check goes through the server's SOCKS4 proxy.
    pub via_socks4: bool,
    /// Use TLS.
    pub ssl: bool,
    /// Server name to send in SNI.
    pub sni: Option<String>,
    /// Protocols to offer in ALPN.
    pub protocols: Option<Protocols>,
    /// `proto`: `true` for HTTP/2, `false` for HTTP/1.
    pub h2: Option<bool>,
    /// Whether the step has `proto fcgi`.
    pub is_fastcgi: bool,
}

/// The data of a `send` step.
#[derive(Debug)]
pub enum Send {
    Bytes(Vec<u8>),
    Format(Format),
    /// A log format that yields hexadecimal digits.
    Binary(Format),
    /// An SSLv3 ClientHello, built at send time because it includes a timestamp.
    Hello,
    /// A reply that the function builds from the received bytes, which remain for the next `expect` step.
    Reply(fn(&[u8]) -> Vec<u8>),
}

/// The options of an `expect` step.
#[derive(Debug)]
pub struct Expect {
    /// Whether the pattern is negated with `!`.
    pub(crate) inverse: bool,
    pub(crate) pattern: ExpectPattern,
    /// `min-recv`: bytes to wait for. Without it, reading continues until the pattern matches.
    pub(crate) min_recv: Option<usize>,
    /// `ok-status`: the status to report if the step succeeds.
    pub(crate) ok: Option<Status>,
    /// `error-status`: the status to report if the step fails.
    pub(crate) error: Option<Status>,
    /// `tout-status`: the status to report if the step times out.
    pub(crate) timeout: Option<Status>,
    pub(crate) on_success: Option<Text>,
    pub(crate) on_error: Option<Text>,
    pub(crate) code: Option<Code>,
    /// Index of the step from which to re-evaluate the response when more data arrives. Usually this step
    /// itself. In a series of `expect` steps, it is the first earlier negated (`!`) step, if there is one.
    pub restart_at: usize,
}

/// Specifies the text that describes a check result in logs and statistics.
#[derive(Debug)]
pub(crate) enum Text {
    Fixed(&'static str),
    Format(Format),
    /// The first line of the server's response. Skips this many leading bytes, and any whitespace after them.
    Line(usize),
    /// The server's whole response, except for this many leading bytes.
    Rest(usize),
}

/// Specifies how to obtain the numeric code in a check result, such as an SMTP reply code.
#[derive(Debug)]
pub(crate) enum Code {
    Expr(Expr),
    /// The number at the start of the server's response, with at most this many digits.
    Digits(usize),
}

#[derive(Debug)]
pub(crate) enum ExpectPattern {
    Text(Vec<u8>),
    Binary(Vec<u8>),
    Regex(Pattern),
    BinaryRegex(Pattern),
    Format(Format),
    BinaryFormat(Format),
    /// Inclusive ranges of HTTP statuses.
    Status(Vec<(u16, u16)>),
    StatusRegex(Pattern),
    Header {
        /// Whether the whole header value is matched (`fhdr`) instead of each comma-separated element (`hdr`).
        full: bool,
        name: Match,
        value: Option<Match>,
    },
    /// A protocol-specific function that evaluates the response.
    Protocol(ResponseParser),
}

/// Matching method for a header name or value.
#[derive(Debug)]
pub(crate) enum Match {
    Exact(Template),
    Prefix(Template),
    Suffix(Template),
    Contains(Template),
    Regex(Pattern),
}

/// Data of a check step: either literal bytes or a log-format string evaluated on each run.
#[derive(Debug)]
pub(crate) enum Template {
    Bytes(Vec<u8>),
    Format(Format),
}

/// A function that evaluates a server's response to a health check. The `bool` argument is `true` if this is
/// the check's last step.
pub(crate) type ResponseParser = fn(&ExpectInput<'_>, bool) -> Verdict;

/// Result of evaluating an `expect` step.
#[derive(Debug, PartialEq, Eq)]
pub enum Verdict {
    /// More bytes are needed.
    Wait,
    /// The expectation holds; continue with the next step.
    Pass,
    /// The check is finished, with this result.
    Done(Report),
}

/// The received data and the context for evaluating an `expect` step.
pub struct ExpectInput<'a> {
    /// The bytes received so far.
    pub input: &'a [u8],
    /// Whether the response is complete, so that no more bytes will arrive.
    pub is_complete: bool,
    /// Status code, for an HTTP response.
    pub code: i32,
    /// The exchange against which log formats and sample expressions are evaluated. `None` if the check
    /// script uses neither.
    pub exchange: Option<&'a Exchange>,
}

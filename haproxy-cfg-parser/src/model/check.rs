//! Health checks of a proxy and of its servers (manual 4.2 "http-check", "tcp-check", 5.2 "check").

use super::{Action, Address, Expr, LogFormat, Place};
use crate::ByteString;
use std::time::Duration;

/// Health check protocol of a proxy. If several check options are given, the last one wins.
#[derive(Clone, Debug, Default)]
pub enum CheckKind {
    /// No check option: a successful connection counts as healthy.
    #[default]
    Connect,
    /// `option tcp-check`: run the `tcp-check` rules.
    Tcp,
    /// `option httpchk`, with the request from that line. The request is `None` in two cases:
    ///
    /// - It was merged into an `http-check send` rule.
    /// - The proxy inherits the option from `defaults` but has its own `http-check` rules.
    Http(Option<Box<CheckRequest>>),
    /// `option ssl-hello-chk`: send an SSLv3 ClientHello.
    SslHello,
    /// `option smtpchk`, with the hello command to send.
    Smtp(ByteString),
    /// `option ldap-check`: send an anonymous LDAPv3 bind request.
    Ldap,
    /// `option mysql-check`, with the user name and whether `pre-41` is set.
    MySql(Option<(ByteString, bool)>),
    /// `option pgsql-check`, with the user name.
    PgSql(ByteString),
    /// `option redis-check`: send a Redis `PING`.
    Redis,
    /// `option spop-check`: perform an SPOP HELLO handshake.
    Spop,
    /// `option external-check`: run an external command.
    External,
    /// `option mysql-check` with `post-80`, and the user name.
    MySql8(ByteString),
    /// `option mysql-check` with `post-80-sha2`, and the user name.
    MySql8Sha2(ByteString),
}

/// Health check settings of a proxy.
#[derive(Clone, Debug, Default)]
pub struct Checks {
    /// Protocol used for the checks.
    pub kind: CheckKind,
    /// `http-check` rules in order, `comment` lines included.
    pub http: Vec<CheckStep>,
    /// `tcp-check` rules in order, `comment` lines included.
    pub tcp: Vec<CheckStep>,
    /// `http-check disable-on-404`: drain a server that responds with 404.
    pub disable_on_404: bool,
    /// `http-check send-state`: send the server's state in a request header.
    pub send_state: bool,
    /// `option log-health-checks`: log changes in check results.
    pub log: bool,
    /// `external-check command`: executable run for external checks.
    pub command: Option<ByteString>,
    /// `external-check path`: value of `PATH` for external checks.
    pub path: Option<ByteString>,
}

/// One `http-check` or `tcp-check` rule.
#[derive(Clone, Debug)]
pub struct CheckStep {
    /// Action of the rule.
    pub action: CheckAction,
    /// Text of the rule's `comment` option.
    pub comment: Option<String>,
    /// Location of the rule.
    pub place: Place,
}

/// Action of an `http-check` or `tcp-check` rule.
#[derive(Clone, Debug)]
pub enum CheckAction {
    /// `comment`: text reported if a subsequent rule fails.
    Comment(String),
    /// `connect`: open a new connection.
    Connect(Box<CheckConnect>),
    /// `send` or `send-binary`, with the bytes to send.
    Send(Vec<u8>),
    /// `send-lf` or `send-binary-lf`. The flag is true for `send-binary-lf`, whose text is hex-decoded before
    /// it is sent.
    SendFormat(LogFormat, bool),
    /// `http-check send`: send an HTTP request.
    Request(Box<CheckRequest>),
    /// `expect`: match the response against a pattern.
    Expect(Box<CheckExpect>),
    /// `set-var`, `set-var-fmt` or `unset-var`.
    Variable(Action),
}

/// Options of an `http-check connect` or `tcp-check connect` rule.
#[derive(Clone, Debug, Default)]
pub struct CheckConnect {
    /// `default`: use the check options of the `server` line.
    pub default: bool,
    /// `addr`: address to connect to.
    pub address: Option<Address>,
    /// `port`, if given as a number.
    pub port: Option<u16>,
    /// `port`, if given as a sample expression.
    pub port_expr: Option<Expr>,
    /// `send-proxy`: send a PROXY protocol header.
    pub send_proxy: bool,
    /// `via-socks4`: connect through the server's SOCKS4 proxy.
    pub via_socks4: bool,
    /// `linger`: close the connection cleanly instead of with a reset.
    pub linger: bool,
    /// `ssl`: use TLS.
    pub ssl: bool,
    /// `sni`: server name for the TLS handshake.
    pub sni: Option<String>,
    /// `alpn`: comma-separated protocols to advertise.
    pub alpn: Option<String>,
    /// `proto`: multiplexer protocol, e.g. `h2`.
    pub proto: Option<String>,
}

/// HTTP request sent by a health check. Unset fields take their defaults.
#[derive(Clone, Debug, Default)]
pub struct CheckRequest {
    /// `meth`: request method; defaults to `OPTIONS`.
    pub method: Option<ByteString>,
    /// `uri` or `uri-lf`: request target; defaults to `/`.
    pub uri: Option<CheckText>,
    /// `ver`: HTTP version; defaults to `HTTP/1.0`.
    pub version: Option<ByteString>,
    /// `hdr` options, as (name, value).
    pub headers: Vec<(ByteString, LogFormat)>,
    /// `body` or `body-lf`: request body.
    pub body: Option<CheckText>,
}

impl CheckRequest {
    /// Overwrites the fields that are set in `other`.
    pub(crate) fn overwrite(&mut self, other: Self) {
        let Self { method, uri, version, headers, body } = other;
        self.method = method.or(self.method.take());
        self.uri = uri.or(self.uri.take());
        self.version = version.or(self.version.take());
        self.body = body.or(self.body.take());
        if !headers.is_empty() {
            self.headers = headers;
        }
    }
}

/// A string in a check rule, either literal or a log format.
#[derive(Clone, Debug)]
pub enum CheckText {
    /// A literal string.
    Plain(ByteString),
    /// A log format, evaluated for each check.
    Format(LogFormat),
}

/// An `http-check expect` or `tcp-check expect` rule.
#[derive(Clone, Debug)]
pub struct CheckExpect {
    /// Whether the match is negated with `!`.
    pub inverse: bool,
    /// Pattern that the response is matched against.
    pub pattern: CheckPattern,
    /// `min-recv`: minimum number of bytes to receive before matching.
    pub min_recv: Option<u32>,
    /// `ok-status`: check status on success (`L7OK`, `L7OKC`, `L6OK` or `L4OK`).
    pub ok_status: Option<&'static str>,
    /// `error-status`: check status on failure (`L7OKC`, `L7RSP`, `L7STS`, `L6RSP` or `L4CON`).
    pub error_status: Option<&'static str>,
    /// `tout-status`: check status on timeout (`L7TOUT`, `L6TOUT` or `L4TOUT`).
    pub timeout_status: Option<&'static str>,
    /// `on-success`: message reported if the rule succeeds.
    pub on_success: Option<LogFormat>,
    /// `on-error`: message reported if the rule fails.
    pub on_error: Option<LogFormat>,
    /// `status-code`: expression for the status code that is reported.
    pub status_code: Option<Expr>,
}

/// Pattern of an `expect` rule.
#[derive(Clone, Debug)]
pub enum CheckPattern {
    /// `string`: a substring of the response (TCP) or of its body (HTTP).
    Text(ByteString),
    /// `rstring`: a regular expression.
    Regex(ByteString),
    /// `string-lf`: a substring given as a log format.
    Format(LogFormat),
    /// `binary`: a byte sequence.
    Binary(Vec<u8>),
    /// `rbinary`: a regular expression matched against the hex-encoded response.
    BinaryRegex(ByteString),
    /// `binary-lf`: a log format that produces a hex-encoded byte sequence.
    BinaryFormat(LogFormat),
    /// `status`: inclusive ranges of HTTP status codes.
    Status(Vec<(u16, u16)>),
    /// `rstatus`: a regular expression matched against the HTTP status code.
    StatusRegex(ByteString),
    /// `hdr` or `fhdr`: a response header.
    Header {
        /// True for `fhdr`, which does not split the value at commas.
        full: bool,
        /// Pattern for the header name.
        name: CheckMatch,
        /// Pattern for the header value, if any.
        value: Option<CheckMatch>,
    },
}

/// A header pattern with its match method (`-m`).
#[derive(Clone, Debug)]
pub struct CheckMatch {
    /// Match method: `str`, `beg`, `end`, `sub` or `reg`.
    pub method: &'static str,
    /// Pattern to compare against.
    pub text: CheckText,
}

/// Health check options of a server.
#[derive(Clone, Debug, Default)]
pub struct CheckOptions {
    /// `check`: enable health checks.
    pub enabled: bool,
    /// `inter`: interval between checks.
    pub inter: Option<Duration>,
    /// `fastinter`: interval while the server is in transition between up and down.
    pub fastinter: Option<Duration>,
    /// `downinter`: interval while the server is down.
    pub downinter: Option<Duration>,
    /// `rise`: consecutive successes needed to mark the server up.
    pub rise: Option<u32>,
    /// `fall`: consecutive failures needed to mark the server down.
    pub fall: Option<u32>,
    /// `port`: port to check instead of the server's.
    pub port: Option<u16>,
    /// `addr`: address to check instead of the server's.
    pub addr: Option<Address>,
    /// `track [BACKEND/]SERVER`: server whose state this one follows.
    pub track: Option<String>,
    /// `observe`: layer at which live traffic is monitored for errors.
    pub observe: Option<Observe>,
    /// `error-limit`: consecutive errors that trigger the `on-error` action.
    pub error_limit: Option<u32>,
    /// `on-error`: action taken when `error-limit` is reached.
    pub on_error: Option<OnError>,
    /// Whether `on-marked-down shutdown-sessions` is set.
    pub shutdown_sessions: bool,
    /// Whether `on-marked-up shutdown-backup-sessions` is set.
    pub shutdown_backup_sessions: bool,
    /// `init-state`: state of the server before its first check.
    pub initial: InitState,
    /// `agent-check` and its parameters.
    pub agent: AgentOptions,
}

/// `agent-check` and its parameters.
#[derive(Clone, Debug, Default)]
pub struct AgentOptions {
    /// `agent-check`: enable the agent check.
    pub enabled: bool,
    /// `agent-addr`: address of the agent, if not the server's.
    pub addr: Option<Address>,
    /// `agent-port`: TCP port of the agent.
    pub port: Option<u16>,
    /// `agent-inter`: interval between agent checks.
    pub inter: Option<Duration>,
    /// `agent-send`: string sent to the agent after connecting.
    pub send: Option<ByteString>,
}

/// Layer at which `observe` monitors live traffic for errors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Observe {
    /// `layer4`: connection errors.
    Layer4,
    /// `layer7`: HTTP response errors.
    Layer7,
}

/// State of a server before its first health check (manual 5.2 "init-state").
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum InitState {
    /// The server is initially up, and is marked down after `fall` consecutive failed checks.
    FullyUp,
    /// The server is initially up, and is marked down after one failed check.
    Up,
    /// The line has no `init-state`. The server is like one that is `Up`, but its requests wait for the first check.
    #[default]
    Unset,
    /// The server is initially down, and is marked up after one successful check.
    Down,
    /// The server is initially down, and is marked up after `rise` consecutive successful checks.
    FullyDown,
}

/// Action taken when observed traffic reaches `error-limit` consecutive errors.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OnError {
    /// `fastinter`: switch to the fast check interval.
    FastInter,
    /// `fail-check` (the default): count one failed health check.
    #[default]
    FailCheck,
    /// `sudden-death`: mark the server down on the next failed check.
    SuddenDeath,
    /// `mark-down`: mark the server down immediately.
    MarkDown,
}

/// A `mailers` section (manual 3.6).
#[derive(Clone, Debug, Default)]
pub struct Mailers {
    /// Name of the section.
    pub name: String,
    /// `timeout mail`: time allowed for sending one message; defaults to 10 s.
    pub timeout: Option<Duration>,
    /// `mailer` lines, as (name, address, location).
    pub servers: Vec<(String, Address, Place)>,
    /// Location of the section header.
    pub place: Place,
}

/// `email-alert` lines of a proxy.
#[derive(Clone, Debug, Default)]
pub struct EmailAlert {
    /// Name of the `mailers` section and the location of the line that references it.
    pub mailers: Option<(String, Place)>,
    /// Sender address.
    pub from: Option<ByteString>,
    /// Recipient address.
    pub to: Option<ByteString>,
    /// `myhostname`: host name announced to the mailer; defaults to the system's.
    pub myhostname: Option<ByteString>,
    /// Least severe log level that triggers an email, from 0 (emerg) to 7 (debug); defaults to
    /// alert.
    pub level: Option<u8>,
}

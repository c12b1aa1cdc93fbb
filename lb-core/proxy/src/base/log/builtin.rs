//! Built-in log formats such as `option httplog`, defined by their format strings (HAProxy manual
//! 8.2.1 to 8.2.4).

use haproxy_cfg_parser::model::{Call, Expr, FormatFlags, FormatPart, LogFormat, Place};
use haproxy_cfg_parser::tables::format;

/// A built-in format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Builtin {
    /// Format of `option httplog`.
    Http,
    /// Format of `option httpslog`.
    Https,
    /// Format of `option httplog clf`.
    Clf,
    /// Format of `option tcplog`.
    Tcp,
    /// Format of `option tcplog clf`.
    TcpClf,
    /// Default format in `mode http`.
    DefaultHttp,
    /// Default format in `mode tcp`.
    DefaultTcp,
    /// Prefix of the log line for a connection that failed before becoming a session.
    Refusal,
}

impl Builtin {
    /// Returns the format string.
    fn text(self) -> &'static str {
        match self {
            Self::Http => named("HAPROXY_HTTP_LOG_FMT"),
            Self::Https => named("HAPROXY_HTTPS_LOG_FMT"),
            Self::Clf => named("HAPROXY_HTTP_CLF_LOG_FMT"),
            Self::Tcp => named("HAPROXY_TCP_LOG_FMT"),
            Self::TcpClf => named("HAPROXY_TCP_CLF_LOG_FMT"),
            Self::DefaultHttp => "Connect from %ci:%cp to %fi:%fp (%f/HTTP)",
            Self::DefaultTcp => "Connect from %ci:%cp to %fi:%fp (%f/TCP)",
            Self::Refusal => "%ci:%cp [%t] %f/",
        }
    }

    /// Returns the parsed format.
    pub(crate) fn format(self) -> LogFormat {
        LogFormat { parts: parts(self.text()), text: self.text().to_owned() }
    }
}

/// Returns the built-in log format that configurations can reference through the environment variable
/// `variable`.
fn named(variable: &str) -> &'static str {
    format::DEFAULTS.iter().find(|(name, _)| *name == variable).map_or("", |(_, text)| text)
}

/// Parses a built-in log format string. Supports only aliases such as `%ci`, the `Q` flag and sample
/// expressions without arguments.
fn parts(text: &'static str) -> Vec<FormatPart> {
    let mut parts = Vec::new();
    let mut default_quote = false;
    for (index, piece) in text.split('%').enumerate() {
        if index == 0 {
            parts.push(FormatPart::Text(piece.into()));
            continue;
        }

        let (quote, rest) = match piece.strip_prefix("{+Q}") {
            Some(rest) => (true, rest),
            None => piece.strip_prefix("{-Q}").map_or((default_quote, piece), |rest| (false, rest)),
        };
        let flags = FormatFlags { quote, ..FormatFlags::default() };

        if let Some((expr, literal)) = rest.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            parts.push(FormatPart::Expr { expr: expression(expr), flags });
            parts.push(FormatPart::Text(literal.into()));
            continue;
        }

        let end = rest.find(|c: char| !c.is_ascii_alphabetic()).unwrap_or(rest.len());
        let (name, literal) = rest.split_at(end);
        if name == "o" {
            default_quote = quote;
        } else {
            parts.push(FormatPart::Alias { name: name.to_owned(), flags, arg: None });
        }
        parts.push(FormatPart::Text(literal.into()));
    }
    parts
}

/// Parses a comma-separated fetch and converters, none of which take arguments.
fn expression(text: &'static str) -> Expr {
    let mut calls = text.split(',').map(|name| Call { name, args: Vec::new() });
    let fetch = calls.next().unwrap_or(Call { name: "", args: Vec::new() });
    Expr { fetch, converters: calls.collect(), text: text.to_owned(), place: Place::default() }
}

//! The request of a rehearsal, with the circumstances under which it arrives.

use haproxy_cfg_parser::raw;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Request {
    /// With the scheme `http`, `https`, `tcp` or `tls`.
    pub url: String,
    pub method: Option<String>,
    /// Lines such as `Accept: */*`. As with curl, `Host:` removes that header.
    pub headers: Vec<String>,
    pub body: Option<String>,
    pub source: Option<IpAddr>,
    pub destination: Option<IpAddr>,
    pub frontend: Option<String>,
    /// Replaces the URL's host in the TLS handshake. Empty for none.
    pub sni: Option<String>,
    /// The HTTP version. With `None`, each version that the listener offers is tried.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<Version>,
    /// Whether the body, or a TCP client's first bytes, arrive after the rules have started. `None` tries both cases.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub late: Option<bool>,
    /// The sender of the PROXY header.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub via: Option<IpAddr>,
    #[serde(skip)]
    pub(crate) experiment: Option<Experiment>,
    pub response: Response,
    /// Values of the fetches, converters and actions that depend on live state.
    #[serde(deserialize_with = "texts")]
    pub assume: BTreeMap<String, String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Version {
    #[serde(rename = "1.1")]
    Http1,
    #[serde(rename = "2")]
    Http2,
    #[serde(rename = "3")]
    Http3,
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Http1 => "1.1",
            Self::Http2 => "2",
            Self::Http3 => "3",
        })
    }
}

/// A departure from an ordinary rehearsal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Experiment {
    /// No rule refuses the request, which shows what the rules protect.
    Unguarded,
    /// The caches keep their entries for later requests.
    Cached,
}

/// Another way in which a client can send the same request.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Variant {
    /// With another HTTP version.
    Over(Version),
    /// With a body or TCP payload that arrives after the rules have started.
    Late,
}

impl Variant {
    pub(crate) fn apply(self, request: &Request) -> Request {
        match self {
            Self::Over(version) => Request { version: Some(version), ..request.clone() },
            Self::Late => Request { late: Some(true), ..request.clone() },
        }
    }
}

impl fmt::Display for Variant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Over(version) => write!(f, "over HTTP/{version}"),
            Self::Late => f.write_str("if the data arrives late"),
        }
    }
}

/// Checks the name of a header line, so that a typing error cannot turn a request into a malformed one.
pub(crate) fn check_header(line: &str, needs_colon: bool) -> Result<(), String> {
    let name = match line.split_once(':') {
        Some((name, _)) => Some(name),
        // As with curl, `Name;` is a header with an empty value.
        None if needs_colon => line.strip_suffix(';'),
        None => Some(line),
    };
    let is_valid =
        name.is_some_and(|name| http::HeaderName::try_from(name).is_ok()) && !line.contains(['\r', '\n']);
    if !is_valid {
        return Err(format!("'{}' is not a header such as 'Name: value'", line.escape_debug()));
    }
    Ok(())
}

/// Returns whether `headers` satisfy `Name: value`, `Name` for any value, or `Name:` for none.
pub(crate) fn meets_expectation(headers: &[String], expectation: &str) -> bool {
    let Some((name, expected)) = expectation.split_once(':') else {
        return headers.iter().any(|line| header_value(line, expectation).is_some());
    };
    let mut values = headers.iter().filter_map(|line| header_value(line, name));
    match expected.trim() {
        "" => values.next().is_none(),
        expected => values.any(|value| value == expected),
    }
}

/// The response of the simulated server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Response {
    pub status: Option<u16>,
    pub headers: Vec<String>,
    pub body: String,
    /// Whether the server closes the connection instead.
    #[serde(skip)]
    pub(crate) is_missing: bool,
}

/// Accepts numbers and booleans as text.
fn texts<'de, D: serde::Deserializer<'de>>(input: D) -> Result<BTreeMap<String, String>, D::Error> {
    let values = BTreeMap::<String, serde_json::Value>::deserialize(input)?;
    Ok(values
        .into_iter()
        .map(|(name, value)| (name, value.as_str().map_or_else(|| value.to_string(), str::to_owned)))
        .collect())
}

/// The parts of a URL, as written: normalising the path would hide what the rules see.
#[derive(Clone)]
pub(crate) struct Url {
    pub(crate) scheme: &'static str,
    pub(crate) user: Option<String>,
    pub(crate) host: String,
    pub(crate) port: u16,
    pub(crate) target: String,
}

impl Url {
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        Self::split(text).ok_or_else(|| {
            format!(
                "'{}' is not a URL such as https://example.com/path or tcp://example.com:5432.",
                text.escape_debug()
            )
        })
    }

    fn split(text: &str) -> Option<Self> {
        let (scheme, rest) = match text.split_once("://") {
            Some((scheme, rest)) if !scheme.contains(['/', '?']) => (scheme, rest),
            _ => ("http", text),
        };
        let scheme =
            ["http", "https", "tcp", "tls"].into_iter().find(|known| scheme.eq_ignore_ascii_case(known))?;
        let rest = rest.split('#').next()?;
        let (authority, target) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));

        let (user, address) = match authority.rsplit_once('@') {
            Some((user, address)) => (Some(user.into()), address),
            None => (None, authority),
        };
        let (host, port) = match address.rsplit_once(':') {
            Some((host, port)) if !address.ends_with(']') => (host, port.parse().ok()?),
            _ => (address, default_port(scheme)?),
        };
        if host.is_empty() {
            return None;
        }

        let target = format!("/{}", target.strip_prefix('/').unwrap_or(target));
        Some(Self { scheme, user, host: host.into(), port, target })
    }

    pub(crate) fn is_tls(&self) -> bool {
        matches!(self.scheme, "https" | "tls")
    }

    pub(crate) fn is_http(&self) -> bool {
        self.scheme.starts_with("http")
    }

    pub(crate) fn ip(&self) -> Option<IpAddr> {
        self.host.trim_matches(['[', ']']).parse().ok()
    }

    pub(crate) fn authority(&self) -> String {
        if default_port(self.scheme) == Some(self.port) {
            self.host.clone()
        } else {
            format!("{}:{}", self.host, self.port)
        }
    }
}

fn default_port(scheme: &str) -> Option<u16> {
    match scheme {
        "http" => Some(80),
        "https" | "tls" => Some(443),
        _ => None,
    }
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}{}", self.scheme, self.authority(), if self.is_http() { &self.target } else { "" })
    }
}

/// Returns the value of `line` if it is the header `name`.
pub(crate) fn header_value<'a>(line: &'a str, name: &str) -> Option<&'a str> {
    line.split_once(':').filter(|(own, _)| own.eq_ignore_ascii_case(name)).map(|(_, value)| value.trim())
}

/// Returns the value of an `Authorization` header.
pub fn basic(credentials: &str) -> String {
    format!("Basic {}", base64::Engine::encode(&base64::prelude::BASE64_STANDARD, raw::bytes(credentials)))
}

/// Serialises an HTTP/1.1 message. Each header of `defaults` is added unless `headers` has one of that name.
fn http1_message(
    start: &str,
    defaults: &[(&str, Option<String>)],
    headers: &[String],
    body: Option<&str>,
) -> Vec<u8> {
    let find = |name| headers.iter().find_map(|line| header_value(line, name));
    let is_chunked = find("transfer-encoding").is_some_and(|value| value.eq_ignore_ascii_case("chunked"));
    let length = if is_chunked { None } else { body.map(|body| raw::bytes(body).len().to_string()) };

    let mut text = format!("{start}\r\n");
    for (name, value) in defaults.iter().chain([&("content-length", length)]) {
        if let Some(value) = value
            && find(name).is_none()
        {
            text += &format!("{name}: {value}\r\n");
        }
    }
    for line in headers {
        // As with curl, `Name:` omits the header, and `Name;` sends it with an empty value.
        match line.split_once(':') {
            Some((_, value)) if value.trim().is_empty() => {}
            None if line.ends_with(';') => text.extend([line.trim_end_matches(';'), ":\r\n"]),
            _ => text.extend([line, "\r\n"]),
        }
    }

    let message = match (body.unwrap_or_default(), is_chunked) {
        (body, false) => format!("{text}\r\n{body}"),
        ("", true) => format!("{text}\r\n0\r\n\r\n"),
        (body, true) => format!("{text}\r\n{:x}\r\n{body}\r\n0\r\n\r\n", raw::bytes(body).len()),
    };
    raw::bytes(&message).into_owned()
}

fn quote_for_shell(word: &str) -> String {
    /// Length above which a generated value is shown as the command that prints it.
    const MAX_PADDING: usize = 4096;
    if word.len() > MAX_PADDING && word.bytes().all(|byte| byte == b'x') {
        return format!("\"$(printf %{}s | tr ' ' x)\"", word.len());
    }

    let is_plain =
        !word.is_empty() && word.chars().all(|c| c.is_ascii_alphanumeric() || "%+,-./:=@_".contains(c));
    if is_plain { word.to_owned() } else { format!("'{}'", word.replace('\'', r"'\''")) }
}

impl Request {
    /// Adds the headers that follow from `url`, unless `headers` has them.
    pub(crate) fn with_url_headers(headers: &[String], url: &Url) -> Vec<String> {
        let implied = [("host", Some(url.authority())), ("authorization", url.user.as_deref().map(basic))];
        let lacking = implied
            .into_iter()
            .filter(|(name, _)| headers.iter().all(|line| header_value(line, name).is_none()));
        lacking
            .filter_map(|(name, value)| Some(format!("{name}: {}", value?)))
            .chain(headers.iter().cloned())
            .collect()
    }

    pub(crate) fn server_name<'a>(&'a self, url: &'a Url) -> Option<&'a str> {
        self.sni
            .as_deref()
            .or(url.ip().is_none().then_some(&url.host))
            .filter(|name| (1..256).contains(&name.len()))
    }

    /// Returns what the client sends, inside any TLS session.
    pub(crate) fn bytes(&self, url: &Url) -> Vec<u8> {
        let body = self.body.as_deref();
        if !url.is_http() {
            return raw::bytes(body.unwrap_or_default()).into_owned();
        }
        let method = self.method.as_deref().unwrap_or(body.map_or("GET", |_| "POST"));
        let defaults = [
            ("host", Some(url.authority())),
            ("authorization", url.user.as_deref().map(basic)),
            ("content-type", body.map(|_| "application/x-www-form-urlencoded".into())),
        ];
        http1_message(&format!("{method} {} HTTP/1.1", url.target), &defaults, &self.headers, body)
    }

    /// Returns the arguments of `lb explain` for this request, quoted for a shell.
    pub(crate) fn arguments(&self) -> String {
        let mut text = String::new();
        let mut add = |flag: &str, value: Option<String>| {
            if let Some(value) = value {
                text += &format!("{flag} {} ", quote_for_shell(&value));
            }
        };
        add("--frontend", self.frontend.clone());
        add("--dst", self.destination.map(|ip| ip.to_string()));
        add("--src", self.source.map(|ip| ip.to_string()));
        add("--via", self.via.map(|ip| ip.to_string()));
        add("--sni", self.sni.clone());
        add("-X", self.method.clone());
        for header in &self.headers {
            add("-H", Some(header.clone()));
        }
        add("-d", self.body.clone());

        add("--status", self.response.status.map(|status| status.to_string()));
        for header in &self.response.headers {
            add("--response-header", Some(header.clone()));
        }
        if !self.response.body.is_empty() {
            add("--response-body", Some(self.response.body.clone()));
        }
        for (name, value) in &self.assume {
            add("--assume", Some(format!("{name}={value}")));
        }

        if let Some(version) = self.version {
            text += &format!("--http{version} ");
        }
        if self.late == Some(true) {
            text += "--late ";
        }
        text + &quote_for_shell(&self.url)
    }
}

impl Response {
    pub(crate) fn bytes(&self) -> Vec<u8> {
        if self.is_missing {
            return Vec::new();
        }
        let status = self.status.unwrap_or(200);
        http1_message(
            &format!("HTTP/1.1 {status} OK"),
            &[],
            &self.headers,
            (!matches!(status, ..200 | 204 | 304)).then_some(&self.body),
        )
    }
}

/// Builds the ClientHello of a TLS 1.3 client (RFC 8446 4.1.2), for a listener that passes TLS through.
pub(crate) fn client_hello(name: Option<&str>, version: Option<Version>) -> Vec<u8> {
    const SERVER_NAME: &[u8] = &[0, 0];
    const SUPPORTED_GROUPS: &[u8] = &[0, 10];
    const ALPN: &[u8] = &[0, 16];
    const SUPPORTED_VERSIONS: &[u8] = &[0, 43];
    const HANDSHAKE_RECORD: &[u8] = &[22, 3, 1];
    /// The message type, and the first byte of its 24-bit length.
    const CLIENT_HELLO: &[u8] = &[1, 0];
    // Concatenates `prefix`, the 16-bit length of `content`, and `content`.
    let with_length =
        |prefix: &[u8], content: &[u8]| [prefix, &(content.len() as u16).to_be_bytes(), content].concat();

    let mut extensions = Vec::new();
    if let Some(name) = name {
        extensions.extend(with_length(SERVER_NAME, &with_length(&[], &with_length(&[0], name.as_bytes()))));
    }
    if let Some(version) = version {
        let protocols: &[u8] =
            if version == Version::Http1 { b"\x08http/1.1" } else { b"\x02h2\x08http/1.1" };
        extensions.extend(with_length(ALPN, &with_length(&[], protocols)));
    }
    // X25519 and P-256, and TLS 1.3.
    extensions.extend(with_length(SUPPORTED_GROUPS, &[0, 4, 0, 29, 0, 23]));
    extensions.extend(with_length(SUPPORTED_VERSIONS, &[2, 3, 4]));

    // The version, the random value, no session ID, one cipher suite and no compression.
    let start = [&[3, 3][..], &[0; 32], &[0], &[0, 2, 0x13, 1], &[1, 0]].concat();
    with_length(HANDSHAKE_RECORD, &with_length(CLIENT_HELLO, &with_length(&start, &extensions)))
}

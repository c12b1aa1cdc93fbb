//! Builds the CGI parameters of a request (RFC 3875, section 4.1).

use crate::gateway::Application;
use crate::record::put_pair;
use crate::script::{self, Script};
use lb_wire::http::message::path_start;
use lb_wire::http::{HeaderId, Request};
use std::net::SocketAddr;

/// Request headers that the application only receives with `pass-header`.
const HIDDEN_HEADERS: [&[u8]; 10] = [
    b"authorization",
    b"connection",
    b"keep-alive",
    // Applications take `HTTP_PROXY` for the address of their outgoing proxy (CVE-2016-5385).
    b"proxy",
    b"proxy-authenticate",
    b"proxy-authorization",
    b"te",
    b"trailers",
    b"transfer-encoding",
    b"upgrade",
];

/// The parameters from which an application finds the file to run.
const PATH_PARAMETERS: [&[u8]; 5] =
    [b"DOCUMENT_ROOT", b"SCRIPT_NAME", b"SCRIPT_FILENAME", b"PATH_INFO", b"PATH_TRANSLATED"];

/// The parts of the parameters that do not come from the request head.
#[derive(Debug, Default)]
pub(crate) struct Environment {
    pub(crate) client: Option<SocketAddr>,
    pub(crate) destination: Option<SocketAddr>,
    pub(crate) is_tls: bool,
    /// Results of the `set-param` lines, each name once.
    pub(crate) overrides: Vec<(Vec<u8>, Vec<u8>)>,
    /// Lower-case names from the `pass-header` lines that apply.
    pub(crate) passed_headers: Vec<Vec<u8>>,
}

/// Converts a header's or a `set-param` line's name to that of a parameter.
pub(crate) fn parameter_name(name: &[u8]) -> impl Iterator<Item = u8> {
    name.iter().map(|byte| if byte.is_ascii_alphanumeric() { byte.to_ascii_uppercase() } else { b'_' })
}

/// Appends a path to the document root, with a separator if neither has one.
fn join_to_root(root: &[u8], path: &[u8]) -> Vec<u8> {
    let separator: &[u8] = if root.ends_with(b"/") || path.starts_with(b"/") { b"" } else { b"/" };
    [root, separator, path].concat()
}

/// Returns whether the request has differing `Content-Type` headers. PHP would use the last, and a firewall the first.
fn has_ambiguous_type(request: &Request) -> bool {
    let mut types = request.headers.iter().filter(|(name, _)| *name == b"content-type");
    let Some((_, first)) = types.next() else { return false };
    types.any(|(_, other)| other != first)
}

impl Environment {
    pub(crate) fn overridden(&self, name: &[u8]) -> Option<&[u8]> {
        self.overrides.iter().find(|(known, _)| known == name).map(|(_, value)| &value[..])
    }

    /// Encodes all parameters except `CONTENT_LENGTH`. Returns `None` if the request is not acceptable.
    pub(crate) fn encode(&self, application: &Application, request: &Request) -> Option<Vec<u8>> {
        let uri =
            self.overridden(b"REQUEST_URI").map_or(request.path_and_query(), |uri| &uri[path_start(uri)..]);
        let (path, query) = match memchr::memchr(b'?', uri) {
            Some(at) => (&uri[..at], &uri[at + 1..]),
            None => (uri, &[][..]),
        };
        let script = match self.overridden(b"SCRIPT_NAME") {
            Some(name) => Script { name: name.to_vec(), path_info: Vec::new() },
            None => script::split(path, application.path_info.as_ref(), &application.index)?,
        };

        // `set-param` can build paths from the client's request, so overridden paths must be validated too.
        let mut paths = PATH_PARAMETERS.iter().filter_map(|name| self.overridden(name));
        if has_ambiguous_type(request) || paths.any(|path| !script::is_confined(path) || path.contains(&0)) {
            return None;
        }

        let mut out = Vec::with_capacity(1024);
        let mut put = |name: &[u8], value: &[u8]| {
            if self.overridden(name).is_none() {
                put_pair(name, value, &mut out);
            }
        };
        self.put_headers(application, request, &mut put);

        let root = self.overridden(b"DOCUMENT_ROOT").unwrap_or(&application.docroot);
        let path_info = self.overridden(b"PATH_INFO").unwrap_or(&script.path_info);
        let address =
            |address: Option<SocketAddr>| address.map(|address| address.ip().to_string()).unwrap_or_default();
        // A port must be a number, also for a Unix socket (RFC 3875 4.1.15).
        let port = |address: Option<SocketAddr>| address.map_or(0, |address| address.port()).to_string();
        put(b"GATEWAY_INTERFACE", b"CGI/1.1");
        put(b"DOCUMENT_ROOT", root);
        put(b"SCRIPT_NAME", &script.name);
        put(b"SCRIPT_FILENAME", &join_to_root(root, &script.name));
        if !path_info.is_empty() {
            put(b"PATH_INFO", path_info);
            put(b"PATH_TRANSLATED", &join_to_root(root, path_info));
        }

        put(b"REQUEST_URI", uri);
        put(b"REQUEST_METHOD", request.method_text());
        put(b"QUERY_STRING", query);
        match request.headers.first_of(HeaderId::Host).filter(|host| !host.is_empty()) {
            Some(host) => put(b"SERVER_NAME", host),
            None => put(b"SERVER_NAME", address(self.destination).as_bytes()),
        }
        put(b"SERVER_PORT", port(self.destination).as_bytes());
        put(b"SERVER_PROTOCOL", request.protocol());
        put(b"SERVER_SOFTWARE", application.software.as_bytes());
        put(b"REMOTE_ADDR", address(self.client).as_bytes());
        put(b"REMOTE_PORT", port(self.client).as_bytes());
        if self.is_tls {
            put(b"HTTPS", b"on");
        }

        for (name, value) in &self.overrides {
            put_pair(name, value, &mut out);
        }
        Some(out)
    }

    fn put_headers(&self, application: &Application, request: &Request, put: &mut impl FnMut(&[u8], &[u8])) {
        let mut parameter = Vec::new();
        for (name, value) in request.headers.iter() {
            // `X_User` would reach the application under the same name as `X-User`.
            let is_ambiguous = !name.iter().all(|byte| byte.is_ascii_alphanumeric() || *byte == b'-');
            let is_hidden =
                HIDDEN_HEADERS.contains(&name) && !self.passed_headers.iter().any(|passed| passed == name);
            match name {
                b"content-length" => {}
                b"content-type" => put(b"CONTENT_TYPE", value),
                _ if is_hidden || (is_ambiguous && !application.preserves_names) => {}
                _ => {
                    parameter.clear();
                    parameter.extend(b"HTTP_".iter().copied().chain(parameter_name(name)));
                    put(&parameter, value);
                }
            }
        }
    }
}

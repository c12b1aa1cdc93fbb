//! The options of curl that shape a request, so that `lb explain` accepts a pasted command.

use crate::cli::Fallible;
use crate::commands::input;
use haproxy_cfg_parser::raw;
use lb_rehearsal::{Request, Version, basic};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

/// Options without a value that have no effect on the first request.
const IGNORED_FLAGS: &str = "-# -4 -6 -L -N -O -S -f -g -i -k -s -v --fail --fail-with-body --globoff --haproxy-protocol --include \
     --insecure --location --no-buffer --no-progress-meter --show-error --silent --verbose";
/// Options with a value that have no effect on the first request.
const IGNORED_OPTIONS: &str = "-D -c -m -o -w --cacert --connect-timeout --cookie-jar --dump-header --key --max-redirs --max-time \
     --noproxy --output --retry --write-out";
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

#[derive(Default)]
pub(super) struct Curl {
    pub(super) request: Request,
    /// The headers that options imply, unless `-H` names them. If a name repeats, its last value applies.
    implied: Vec<(&'static str, String)>,
    has_data_in_query: bool,
    keeps_path: bool,
}

impl Curl {
    /// Reads one option, and returns whether it is known.
    pub(super) fn option(
        &mut self,
        name: &str,
        value: &mut dyn FnMut() -> Fallible<String>,
    ) -> Fallible<bool> {
        let Self { request, implied, .. } = self;
        match name {
            "-X" | "--request" => request.method = Some(value()?),
            "-I" | "--head" => {
                request.method.get_or_insert("HEAD".into());
            }
            "-G" | "--get" => self.has_data_in_query = true,
            "-H" | "--header" => request.headers.push(value()?),
            "-A" | "--user-agent" => implied.push(("User-Agent", value()?)),
            "-e" | "--referer" => implied.push(("Referer", value()?)),
            "-r" | "--range" => implied.push(("Range", format!("bytes={}", value()?))),
            "-b" | "--cookie" => {
                let cookie = value()?;
                if !cookie.contains('=') {
                    return Err("expected NAME=VALUE, not a file".into());
                }
                match implied.iter_mut().find(|(header, _)| *header == "Cookie") {
                    Some((_, cookies)) => *cookies += &format!("; {cookie}"),
                    None => implied.push(("Cookie", cookie)),
                }
            }
            "-u" | "--user" => implied.push(("Authorization", basic(&value()?))),
            "--oauth2-bearer" => implied.push(("Authorization", format!("Bearer {}", value()?))),
            "--compressed" => implied.push(("Accept-Encoding", "deflate, gzip, br, zstd".into())),
            "-d" | "--data" | "--data-ascii" | "--data-binary" | "--data-raw" | "--data-urlencode"
            | "--json" => {
                if name == "--json" {
                    implied.push(("Content-Type", "application/json".into()));
                    implied.push(("Accept", "application/json".into()));
                }
                let part = body_part(name, value()?)?;
                let separator = if name == "--json" { "" } else { "&" };
                match &mut request.body {
                    Some(body) => *body += &format!("{separator}{part}"),
                    None => request.body = Some(part),
                }
            }
            "--http1.1" => request.version = Some(Version::Http1),
            "--http2" | "--http2-prior-knowledge" => request.version = Some(Version::Http2),
            "--http3" | "--http3-only" => request.version = Some(Version::Http3),
            "--resolve" => {
                let text = value()?;
                let ip = text.splitn(3, ':').nth(2).ok_or("expected HOST:PORT:IP")?;
                request.destination = Some(ip.trim_matches(['[', ']']).parse()?);
            }
            "--interface" | "--haproxy-clientip" => request.source = Some(value()?.parse()?),
            "-E" | "--cert" => {
                value()?; // only the presence of a certificate matters
                request.assume.extend([("ssl_c_used".into(), "1".into())]);
            }
            "--path-as-is" => self.keeps_path = true,
            _ if IGNORED_OPTIONS.split(' ').any(|known| known == name) => {
                value()?;
            }
            _ => return Ok(IGNORED_FLAGS.split(' ').any(|known| known == name)),
        }
        Ok(true)
    }

    /// Returns the request for `url`. `is_curl_command` means that the user gave a whole `curl` command. The request
    /// then also gets curl's default headers, and its path is normalised as curl would do.
    pub(super) fn finish(self, url: &str, is_curl_command: bool) -> Request {
        let Self { mut request, implied, .. } = self;
        request.url =
            if is_curl_command && !self.keeps_path { without_dot_segments(url) } else { url.into() };
        if self.has_data_in_query
            && let Some(data) = request.body.take()
        {
            request.url.push(if url.contains('?') { '&' } else { '?' });
            request.url.push_str(&data);
        }

        let mut headers: Vec<(&str, String)> = Vec::new();
        for (name, value) in implied {
            headers.retain(|(earlier, _)| *earlier != name);
            headers.push((name, value));
        }
        if is_curl_command {
            headers.extend([("User-Agent", "curl/8".into()), ("Accept", "*/*".into())]);
        }
        for (name, value) in headers {
            let mut names = request.headers.iter().filter_map(|line| line.split([':', ';']).next());
            if !names.any(|explicit| explicit.eq_ignore_ascii_case(name)) {
                request.headers.push(format!("{name}: {value}"));
            }
        }
        request
    }
}

/// Returns what a `--data` option with the argument `text` adds to the body.
fn body_part(option: &str, text: String) -> Fallible<String> {
    // curl sends a file's bytes, whatever their encoding.
    let read = |name: &str| input::read(name, |bytes| Ok(raw::text(bytes).into_owned()));
    Ok(match (option, text.strip_prefix('@')) {
        ("--data-urlencode", _) if text.contains('@') && !text.contains('=') => {
            return Err("expected NAME=VALUE, not a file".into());
        }
        ("--data-urlencode", _) => {
            let (name, value) = text.split_at(text.find('=').map_or(0, |at| at + 1));
            name.trim_start_matches('=').to_owned()
                + &utf8_percent_encode(value, RESERVED).to_string().replace("%20", "+")
        }
        ("--data-raw", _) | (_, None) => text,
        ("--data-binary" | "--json", Some(file)) => read(file)?,
        (_, Some(file)) => read(file)?.replace(['\r', '\n'], ""),
    })
}

/// Resolves `.` and `..` in the path (RFC 3986, section 5.2.4).
fn without_dot_segments(url: &str) -> String {
    let (start, query) = url.split_at(url.find(['?', '#']).unwrap_or(url.len()));
    // The segments up to the host, which `..` cannot remove.
    let fixed = if start.contains("://") { 3 } else { 1 };
    let mut segments = Vec::new();
    for segment in start.split('/') {
        match segment {
            "." => {}
            ".." => segments.truncate(segments.len().saturating_sub(1).max(fixed)),
            _ => segments.push(segment),
        }
    }
    if start.ends_with("/.") || start.ends_with("/..") {
        segments.push("");
    }
    segments.join("/") + query
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn repeated_options_combine_as_in_curl() {
        let options =
            [("-b", "a=1"), ("-A", "x"), ("-b", "b=2"), ("-A", "y"), ("--json", "[1"), ("--json", "]")];
        let mut curl = Curl::default();
        for (name, text) in options {
            let mut value = || -> Fallible<String> { Ok(text.to_owned()) };
            let is_known = curl.option(name, &mut value).unwrap();
            assert!(is_known, "{name}");
        }

        let request = curl.finish("a.test", true);
        assert_eq!(
            request.headers,
            [
                "Cookie: a=1; b=2",
                "User-Agent: y",
                "Content-Type: application/json",
                "Accept: application/json"
            ]
        );
        assert_eq!(request.body.as_deref(), Some("[1]"));
    }
}

//! Generates random HTTP test conversations. Each combines proxy rules that affect message framing with
//! unusual but valid requests and responses.

use crate::conformance::conversations::message::{
    Body, Conversation, Exchange, Frame, Header, Request, Response,
};
use lb_harness::Rng;

/// Header names and values for generated rules and messages. All but the last two have a special meaning to
/// a proxy.
const HEADERS: [(&str, &[&str]); 13] = [
    ("Content-Length", &["0", "3", "5", "100"]),
    ("Transfer-Encoding", &["chunked", "gzip, chunked", "identity"]),
    ("Connection", &["close", "keep-alive", "upgrade", "x-one", "close, x-one"]),
    ("Upgrade", &["websocket", "h2c", "other/1"]),
    ("Host", &["other.example", "other.example:8080", "OTHER.example:80"]),
    ("Keep-Alive", &["timeout=5"]),
    ("Expect", &["100-continue"]),
    ("Proxy-Connection", &["close", "keep-alive"]),
    ("TE", &["trailers"]),
    ("Trailer", &["X-Tail"]),
    ("Date", &["Thu, 01 Jan 2026 00:00:00 GMT"]),
    ("X-One", &["1", "", "a, b"]),
    ("X-Two", &["2", "a;b=\"c, d\""]),
];

fn header(name: &str, value: &str) -> Header {
    (name.into(), value.into())
}

/// Generates the options and rules of one proxy.
pub(crate) fn rules(rng: &mut Rng) -> Vec<String> {
    let mut lines = Vec::new();
    for option in
        ["option http-server-close", "option httpclose", "option http-buffer-request", "option forwardfor"]
    {
        if rng.one_in(12) {
            lines.push(option.into());
        }
    }
    for _ in 0..rng.below(4) {
        lines.push(rule(rng));
    }
    lines
}

fn rule(rng: &mut Rng) -> String {
    let ruleset = rng.choose(&[
        "http-request",
        "http-request",
        "http-response",
        "http-response",
        "http-after-response",
    ]);
    let action = match (rng.below(12), ruleset) {
        (0 | 1, "http-request") => {
            format!(
                "set-method {}",
                rng.choose(&["GET", "HEAD", "POST", "PUT", "OPTIONS", "DELETE", "CONNECT"])
            )
        }
        (2, "http-request" | "http-response") => {
            let status = rng.choose(&["200", "204", "304", "404", "503"]);
            match rng.below(3) {
                0 if !matches!(status, "204" | "304") => {
                    format!("return status {status} content-type text/plain string hello")
                }
                0 | 1 => format!("return status {status}"),
                _ => format!("deny deny_status {status}").replace("204", "403").replace("304", "429"),
            }
        }
        (3, "http-request") => rng
            .choose(&["redirect location /else", "redirect prefix http://a.example code 303", "deny"])
            .into(),
        (4, "http-request") => "wait-for-body time 500ms".into(),
        (0..=3, "http-response" | "http-after-response") => {
            format!("set-status {}", rng.choose(&["200", "204", "304", "404", "500", "205"]))
        }
        _ => header_action(rng),
    };

    let condition = match (rng.below(8), ruleset) {
        (0, _) => " if { var(txn.mark) -m end .0 }",
        (1, "http-request") => " if METH_POST",
        (2, "http-request") => " if { req.body_len gt 0 }",
        (1 | 2, "http-response") => " if { status 200 }",
        _ => "",
    };
    format!("{ruleset} {action}{condition}")
}

fn header_action(rng: &mut Rng) -> String {
    let (name, values) = if rng.one_in(4) { rng.choose(&HEADERS) } else { rng.choose(&HEADERS[..5]) };
    // Avoid an empty header value, because the configuration parser treats `""` as the end of the line.
    let value = Some(rng.choose(values)).filter(|value| !value.is_empty()).unwrap_or("none");
    match rng.below(6) {
        0 => format!("add-header {name} \"{}\"", value.replace('"', "\\\"")),
        1 | 2 => format!("del-header {name}"),
        3 => format!("replace-header {name} .* \"{}\"", value.replace('"', "\\\"")),
        _ => format!("set-header {name} \"{}\"", value.replace('"', "\\\"")),
    }
}

/// Generates one client's conversation with a proxy that uses `rules`.
pub(crate) fn conversation(rng: &mut Rng, rules: &[String]) -> Conversation {
    let exchanges = (0..=rng.below(3)).map(|_| exchange(rng)).collect();
    Conversation { rules: rules.to_vec(), exchanges, pipelined: rng.one_in(2) }
}

fn exchange(rng: &mut Rng) -> Exchange {
    let request = request(rng);
    let mut answer = response(rng);
    if request.headers.iter().any(|(name, _)| name == "Upgrade") && rng.one_in(2) {
        answer.status = "101 Switching Protocols".into();
        answer.body = Body::default();
        answer.headers = vec![header("Connection", "upgrade"), header("Upgrade", "other/1")];
    }
    Exchange { request, response: answer }
}

fn request(rng: &mut Rng) -> Request {
    let method = match rng.below(12) {
        0..=4 => "GET",
        5 | 6 => "POST",
        _ => rng.choose(&[
            "HEAD", "HEAD", "PUT", "DELETE", "OPTIONS", "PATCH", "TRACE", "CONNECT", "SEARCH", "get",
        ]),
    };
    let version = if rng.one_in(6) { "HTTP/1.0" } else { "HTTP/1.1" };
    let host = rng.choose(&[
        "a.example",
        "a.example",
        "a.example",
        "a.example:80",
        "A.Example:8080",
        "[::1]:80",
        "127.0.0.1",
    ]);
    let target = match (rng.below(12), method) {
        (_, "CONNECT") => "a.example:443".to_owned(),
        (0, "OPTIONS") => "*".into(),
        (0, _) => format!("http://{host}/absolute?x=1"),
        (1, _) => format!("http://{host}"),
        (2, _) => "//two//slashes/../up".into(),
        (3, _) => "/%7e%2F?a=b&c=%26".into(),
        _ => "/".into(),
    };

    let host = if method == "CONNECT" { "a.example:443" } else { host };
    let mut headers = Vec::new();
    if version == "HTTP/1.1" || !rng.one_in(3) {
        headers.push(header("Host", host));
    }
    match rng.below(10) {
        0 => headers.push(header("Connection", "close")),
        1 | 2 => headers.push(header("Connection", "keep-alive")),
        3 => headers.extend([header("Connection", "X-One, keep-alive"), header("X-One", "1")]),
        4 => headers.extend(upgrade(rng)),
        _ => {}
    }
    other_headers(rng, &mut headers);

    let frame = match (rng.below(8), method) {
        (_, "CONNECT" | "TRACE") => Frame::None,
        (0..=4, "POST" | "PUT" | "PATCH") | (0, _) => Frame::Length,
        (5..=6, "POST" | "PUT" | "PATCH") | (1, _) if version == "HTTP/1.1" => Frame::Chunked,
        _ => Frame::None,
    };
    let body = body(rng, frame);
    if frame != Frame::None && version == "HTTP/1.1" && rng.one_in(6) {
        headers.push(header("Expect", "100-continue"));
    }
    Request { method: method.into(), target, version: version.into(), headers, body }
}

fn upgrade(rng: &mut Rng) -> Vec<Header> {
    match rng.below(4) {
        0 => vec![
            header("Connection", "Upgrade"),
            header("Upgrade", "websocket"),
            header("Sec-WebSocket-Key", "dGhlIHNhbXBsZSBub25jZQ=="),
            header("Sec-WebSocket-Version", "13"),
        ],
        1 => vec![
            header("Connection", "Upgrade, HTTP2-Settings"),
            header("Upgrade", "h2c"),
            header("HTTP2-Settings", "AAMAAABkAARAAAAAAAIAAAAA"),
        ],
        2 => vec![header("Connection", "upgrade"), header("Upgrade", "other/1, another/2")],
        _ => vec![header("Upgrade", "other/1")],
    }
}

fn other_headers(rng: &mut Rng, headers: &mut Vec<Header>) {
    while rng.one_in(3) {
        let (name, values) = rng.choose(&HEADERS[5..]);
        if name != "Expect" {
            headers.push(header(name, rng.choose(values)));
        }
    }
}

fn body(rng: &mut Rng, frame: Frame) -> Body {
    let mut body = Body { frame, ..Body::default() };
    if frame == Frame::None {
        return body;
    }
    for _ in 0..rng.below(4) {
        body.pieces.push(rng.choose(&["hello", "a", "GET / HTTP/1.1\r\n\r\n", "0\r\n\r\n", "line\n"]).into());
    }

    if frame == Frame::Chunked {
        body.extension = rng.choose(&["", "", "", ";a", ";a=b", "; a=\"b;c\"", " "]).into();
        if rng.one_in(3) {
            body.trailers.push(header("X-Tail", "end"));
        }
        if rng.one_in(12) {
            let (name, values) = rng.choose(&HEADERS);
            body.trailers.push(header(name, rng.choose(values)));
        }
    }

    if rng.one_in(8) {
        let spellings: &[&str] =
            if frame == Frame::Chunked { &["Chunked", "CHUNKED", "gzip, chunked"] } else { &["0#", "#, #"] };
        body.spelling = (frame != Frame::Close).then(|| rng.choose(spellings).into());
    }
    body
}

fn response(rng: &mut Rng) -> Response {
    let version = if rng.one_in(8) { "HTTP/1.0" } else { "HTTP/1.1" };
    let status = match rng.below(12) {
        0..=5 => "200 OK",
        _ => rng.choose(&[
            "204 No Content",
            "304 Not Modified",
            "201 Created",
            "205 Reset Content",
            "206 Partial Content",
            "301 Moved",
            "401 Unauthorized",
            "404 Not Found",
            "500 Error",
            "503 Busy",
            "200 ",
            "299 Mine",
            "407 Proxy",
        ]),
    };

    let mut headers = Vec::new();
    match rng.below(10) {
        0 => headers.push(header("Connection", "close")),
        1 => headers.push(header("Connection", "keep-alive")),
        2 => headers.extend([header("Connection", "X-One"), header("X-One", "1")]),
        _ => {}
    }
    let closes = version == "HTTP/1.0" && !headers.iter().any(|(_, value)| value == "keep-alive")
        || headers.iter().any(|(_, value)| value == "close");
    other_headers(rng, &mut headers);

    let frame = match rng.below(8) {
        0..=3 => Frame::Length,
        4 | 5 if version == "HTTP/1.1" => Frame::Chunked,
        4..=6 => Frame::Close,
        _ => Frame::Length,
    };

    let mut interim = Vec::new();
    while version == "HTTP/1.1" && rng.one_in(8) {
        let head = rng.choose(&[
            "100 Continue",
            "102 Processing",
            "103 Early Hints\r\nLink: </b.css>",
            "199 Odd\r\nX-One: 1",
        ]);
        interim.push(format!("{version} {head}"));
    }
    Response {
        interim,
        version: version.into(),
        status: status.into(),
        headers,
        body: body(rng, frame),
        closes,
    }
}

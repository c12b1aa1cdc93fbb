//! The bytes that `core.httpclient` sends and accepts.

use super::start;
use crate::support::compare::{on_both, read_until};
use crate::support::{client::get, origin::Origin, site::Site};
use std::io::Write;
use std::net::TcpListener;

/// Returns a Lua expression's value. In it, `send(request)` returns a response, and `url` is a server that echoes the
/// target and the header `x` in hexadecimal. That server also listens on local sockets called `name`.
fn evaluate(site: &mut Site, expression: &str) -> String {
    let name = format!("lua-{}", site.at[1]).replace(':', "-");
    let script = format!(
        r#"local url, name = "http://{}", "{name}"
        local function send(request) return core.httpclient():get(request) end
        local function echo(request)
          return (send(request).body:gsub("%x%x", function(pair) return string.char(tonumber(pair, 16)) end))
        end
        core.register_action("evaluate", {{ "http-req" }}, function(txn)
          txn:done({{ status = 200, body = tostring(select(2, pcall(function() return {expression} end))) }})
        end)"#,
        site.at[1]
    );
    let proxies = format!(
        "frontend f
             bind <0>
             http-request lua.evaluate
         frontend echo
             bind <1>,abns@{name},abnsz@{name}z,unix@{name}
             option accept-unsafe-violations-in-http-request
             http-request return content-type text/plain lf-string %[url,hex]|%[req.fhdr(x),hex]"
    );
    start(site, &script, &proxies);
    get(site.at[0], "/", &[]).body.escape_ascii().to_string()
}

#[test]
fn targets_and_headers_arrive_unchanged() {
    on_both(|mut site| {
        let request =
            r#"echo({ url = url .. '/<`\xe9?q={"a">5}#b', headers = { x = { "K\xf6ln\1\x7f." } } })"#;
        assert_eq!(evaluate(&mut site, request), r#"/<`\xe9?q={\"a\">5}#b|K\xf6ln\x01\x7f."#);
    });
}

#[test]
fn responses_are_parsed_like_those_in_traffic() {
    let origin = Origin::start(|_| {
        b"HTTP/1.1 200 Tr\xe8s bien\r\nx: a\x01\xe9\r\ntransfer-encoding: chunked\r\n\r\n1\r\nb\r\n0\r\n\r\n"
            .to_vec()
    });
    on_both(|mut site| {
        let parts = "(function(r) return r.reason .. r.headers.x[0] .. r.headers['transfer-encoding'][0] .. r.body end)";
        let seen = evaluate(&mut site, &format!("{parts}(send({{ url = 'http://{}/' }}))", origin.address));
        assert_eq!(seen, r"Tr\xe8s biena\x01\xe9chunkedb");
    });
}

#[test]
fn any_stream_address_is_a_destination() {
    on_both(|mut site| {
        let requests =
            ["'abns@' .. name", "'abnsz@' .. name .. 'z'", "'unix@' .. name", "'ipv4@' .. url:sub(8)"]
                .map(|address| format!("send({{ url = 'http://127.0.0.1:1/', dst = {address} }}).status"));
        assert_eq!(evaluate(&mut site, &requests.join(" .. ' ' .. ")), "200 200 200 200");
    });
}

#[test]
fn a_script_cannot_split_a_request() {
    let mut site = Site::new();
    for (expression, expected) in [
        (r"echo({ url = url .. '/ HTTP/1.1' })", "generate the HTTP request"),
        (r"echo({ url = url .. '/\nx:1' })", "generate the HTTP request"),
        (r"echo({ url = url .. '\r\nx:1/' })", "generate the HTTP request"),
        (r"echo({ url = url .. '@127.0.0.1:1/' })", "generate the HTTP request"),
        (r"send({ url = url, headers = { ['a: 1\r\nx'] = { '1' } } }).status", "503"),
        (r"echo({ url = url, headers = { x = { '1\r\nx: 2' } } })", "/|1%0D%0Ax: 2"),
        (
            r"echo({ url = url .. '?a', body = 'b', headers = { ['Content-Length'] = { '0' }, ['Transfer-Encoding'] = { 'x' } } })",
            "/?a|",
        ),
    ] {
        let seen = evaluate(&mut site, expression);
        assert!(seen.contains(expected), "{expression}: {seen}");
    }
}

#[test]
fn a_refusal_ends_an_upload_that_the_server_does_not_read() {
    let mut site = Site::new();
    let listener = TcpListener::bind(site.at[2]).unwrap();
    // The thread returns its connection, which therefore stays open.
    let server = std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        read_until(&mut stream, "\r\n\r\n");
        stream.write_all(b"HTTP/1.1 413 Content Too Large\r\ncontent-length: 0\r\n\r\n").unwrap();
        stream
    });
    let request = format!("{{ url = 'http://{}/', body = string.rep('a', 12000000) }}", site.at[2]);
    assert_eq!(evaluate(&mut site, &format!("core.httpclient():post({request}).status")), "413");
    server.join().unwrap();
}

//! Sends every combination of feature, client protocol, origin and body through HAProxy and lb, on four threads.

use crate::modules::quic::{Bridge, certify};
use crate::modules::{fastcgi, spoe};
use crate::support::client::{Connection, Tls};
use crate::support::message::{Message, response};
use crate::support::{LATE, origin::Origin, site::NATIVE, site::Site};
use lb_harness::{debian, loopback, wait};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Mutex;

/// Frontend lines whose result is only defined for a body that arrives with its head. Each shows its effect in
/// the response or in `txn.seen`.
const IMMEDIATE: &[&str] = &[
    "http-request deny if { req.body -m sub evil }",
    "http-request set-var-fmt(txn.seen) %[req.body_len]/%[req.body_size]/%[req.body_param(a)]",
    "filter spoe engine waf config spoe.conf\n http-request send-spoe-group waf request\n \
     http-request set-var(txn.seen) var(txn.waf.size)",
    "http-response deny if { res.body -m sub evil }",
    "http-after-response set-var(txn.seen) str(evil) if { res.body -m sub evil }",
];

/// Frontend lines that give the same result whenever a body arrives.
const WAITING: &[&str] = &[
    "option http-buffer-request\n http-request deny if { req.body_param(a) -m str evil }",
    "http-request wait-for-body time 60s\n http-request set-var(txn.seen) req.body",
    "tcp-request inspect-delay 60s\n tcp-request content set-var(txn.seen) str(evil) if { req.body -m sub evil }",
    "http-request lua.request_body",
    "http-response lua.response_body",
    "http-response wait-for-body time 60s\n http-response deny if { res.body -m sub evil }",
    "filter spoe engine waf config spoe.conf\n http-response wait-for-body time 60s\n \
     http-response send-spoe-group waf response\n http-response set-var(txn.seen) var(txn.waf.trail)",
    "capture response header content-type len 6\n http-after-response set-var(txn.seen) capture.res.hdr(0)",
    "http-after-response set-var-fmt(txn.seen) %[var(txn.content)]/%[server_status]",
    "http-request set-var(req.a) str(a)\n http-after-response set-var(txn.seen) var(req.a)",
    "http-response set-status 299",
    "http-response return status 200 content-type text/plain string replaced",
    "compression algo gzip",
    "filter lua.upper",
    "filter bwlim-out out default-limit 1m default-period 1s\n http-response set-bandwidth-limit out",
];

const ORIGINS: [&str; 11] = [
    "http1", "http2", "pingora1", "pingora2", "fastcgi", "cache", "service", "stream", "stats", "reply",
    "down",
];

const PINGORA: &str = ".if feature(PINGORA)\n engine pingora\n .endif\n";

/// The word in both bodies, and whether they arrive late. Without a word, there are no bodies.
const BODIES: [(&str, bool); 5] =
    [("", false), ("fine", false), ("evil", false), ("fine", true), ("evil", true)];

const SCRIPT: &str = r#"
core.register_action("request_body", { "http-req" }, function(txn)
  for _ = 1, 1000 do
    if txn.f:req_body_len() >= txn.f:req_body_size() then break end
    core.msleep(10)
  end
  txn:set_var("txn.seen", txn.sf:req_body())
end)
core.register_action("response_body", { "http-res" }, function(txn)
  for _ = 1, 1000 do
    if txn:get_var("txn.word") == "" or txn.f:res_body_len() ~= 0 then break end
    core.msleep(10)
  end
  txn:set_var("txn.seen", txn.sf:res_body())
end)
core.register_service("echo", "http", function(applet)
  local body = applet.length > 0 and applet:receive() or ""
  applet:add_header("content-type", "text/plain")
  if applet.path == "/service" or body == "" then applet:add_header("content-length", #body) end
  applet:start_response()
  if applet.headers["x-late"] then core.msleep(40) end
  applet:send(body)
end)
local Upper = { id = "upper", flags = filter.FLT_CFG_FL_HTX }
Upper.__index = Upper
function Upper:new() return setmetatable({}, Upper) end
function Upper:start_analyze(txn, channel) filter.register_data_filter(self, channel) end
function Upper:http_payload(txn, message)
  local data = message:body()
  if data and #data > 0 then message:set(message:is_resp() and data:upper() or (data:gsub("evil", "good"))) end
end
core.register_filter("upper", Upper, function(class) return class end)
"#;

const PHP: &str = "<?php $body = file_get_contents('php://input');
header('Content-Type: text/plain'); header('Content-Length: ' . strlen($body));
if (isset($_SERVER['HTTP_X_LATE'])) { flush(); usleep(40000); }
echo $body;";

const ENGINE: &str = "\
[waf]
spoe-agent a
    groups request response
    option var-prefix waf
    timeout processing 60s
    use-backend agents
spoe-message body
    args data=req.body
spoe-group request
    messages body
spoe-message step0
    args trail=res.body,hex
spoe-group response
    messages step0
";

fn configuration(site: &Site, server: SocketAddr, frontends: &[(&str, SocketAddr)]) -> String {
    let www = site.path("www").display().to_string();
    let mut text = format!(
        "global
             tune.lua.bool-sample-conversion normal
             lua-load site.lua
         cache pages
             total-max-size 1
             max-age 600
         backend agents
             mode spop
             server a <2>
         fcgi-app php
             docroot {www}
             set-param SCRIPT_FILENAME {www}/echo.php
             no option keep-conn
         frontend priming
             bind <0> ssl crt site.test.pem
             default_backend cache\n"
    );

    for origin in ORIGINS {
        let lines = match origin {
            "http1" => format!("server s {server}"),
            "http2" => format!("server s {server} proto h2"),
            "pingora1" => format!("{PINGORA} server s {server}"),
            "pingora2" => format!("{PINGORA} server s {server} proto h2"),
            "fastcgi" => format!("{NATIVE} use-fcgi-app php\n server s <3> proto fcgi"),
            "cache" => format!(
                "http-request set-uri %[pathq]\n http-request cache-use pages\n http-response cache-store pages\n server s {server}"
            ),
            "service" | "stream" => "http-request use-service lua.echo".into(),
            "stats" => "stats uri /\n stats scope .".into(),
            "reply" => "http-request return content-type text/plain lf-string is-%[var(txn.word)]".into(),
            _ => String::new(),
        };
        text += &format!("backend {origin}\n tcp-response content set-var(txn.content) str(ran)\n {lines}\n");
    }

    for (number, (feature, address)) in frontends.iter().enumerate() {
        text += &format!(
            "frontend f{number}
                 bind {address} ssl crt site.test.pem alpn h2,http/1.1
                 bind quic4@{address} ssl crt site.test.pem alpn h3
                 {feature}
                 http-request set-var-fmt(txn.word) %[urlp(word)]
                 http-after-response set-header x-seen [%[var(txn.seen)]]%[res.cache_hit]
                 use_backend %[path,word(1,/)]\n"
        );
    }
    text
}

fn echo(request: &Message) -> Vec<u8> {
    let late = if request.header(LATE.0).is_some() { "x-late: 1\n" } else { "" };
    let body = request.target.strip_prefix("/cache?word=").map_or_else(|| request.text(), str::to_owned);
    response(200, &format!("Content-Type: text/plain\nCache-Control: max-age=600\n{late}"), &body)
}

fn summary(origin: &str, response: Option<Message>) -> String {
    let Some(response) = response else { return "no response".into() };
    let mut text = response.text();
    // The statistics pages differ, except for the letter case that a filter may change.
    if origin == "stats" {
        text = text.bytes().any(|byte| byte.is_ascii_lowercase()).to_string();
    }
    format!(
        "{} {:?} {:?} {text:.40}",
        response.status,
        response.header("x-seen"),
        response.header("content-encoding")
    )
}

/// Returns the result of each cell. Returns `None` if a counterpart is not installed.
fn play(program: PathBuf, version: u8, bridge: &Bridge) -> Option<BTreeMap<String, String>> {
    let mut site = Site::new();
    let server = Origin::start(echo);
    site.program = program;
    site.threads = 4;
    certify(&site);
    for (name, content) in [("site.lua", SCRIPT), ("spoe.conf", ENGINE), ("www/echo.php", PHP)] {
        site.write(name, content);
    }
    let _counterparts = (spoe::agent(site.at[2])?, fastcgi::php(&site)?);
    let frontends: Vec<_> =
        IMMEDIATE.iter().chain(WAITING).map(|lines| (*lines, loopback::free_port().unwrap())).collect();
    site.start(&configuration(&site, server.address, &frontends));

    for (word, _) in BODIES {
        wait::until("a cache hit", || {
            let mut client = Connection::open(site.at[0], false, Some(&Tls::new(None))).unwrap();
            client.get(&format!("/cache?word={word}"), &[]).unwrap().header("age").is_some()
        });
    }

    let results = Mutex::new(BTreeMap::new());
    lb_harness::in_threads(&frontends, |(feature, address)| {
        let tls = Tls::new(None);
        let bridged = address.to_string();
        let mut kept = None;
        let cells = ORIGINS.into_iter().flat_map(|origin| BODIES.map(|body| (origin, body)));
        for (origin, (word, is_late)) in cells {
            if is_late && !WAITING.contains(feature) {
                continue;
            }

            let mut headers = vec![("accept-encoding", "gzip")];
            if is_late {
                headers.push(LATE);
            }
            if version == 3 {
                headers.push(("x-bridge", bridged.as_str()));
            }

            let open = || match version {
                3 => Connection::open(bridge.address, false, None),
                _ => Connection::open(*address, version == 2, Some(&tls)),
            };
            let mut connection = kept.take().or_else(open).unwrap();
            let body = if word.is_empty() { String::new() } else { format!("a=first&a={word}") };
            let method = if word.is_empty() || matches!(origin, "cache" | "stats") { "GET" } else { "POST" };
            let response = connection.send(method, &format!("/{origin}?word={word}"), &headers, &body);
            // A proxy may close an HTTP/1 connection after it has responded early.
            if version > 1 && response.is_some() {
                kept = Some(connection);
            } else {
                drop(connection);
            }

            let cell = format!("{feature:?} {origin} {word:?}{}", if is_late { " late" } else { "" });
            results.lock().unwrap().insert(cell, summary(origin, response));
        }
    });
    print!("{}", site.messages());
    results.into_inner().ok()
}

/// Compares lb over HTTP/`version` with HAProxy. HAProxy's HTTP/2 results also stand for HTTP/3, over which it
/// loses a service's late body.
fn compare(version: u8) -> Option<()> {
    let bridge = Bridge::start()?;
    let expected = play(debian::HAPROXY.require()?, version.min(2), &bridge)?;
    let actual = play(crate::lb().into(), version, &bridge)?;

    let differences: Vec<String> = (expected.iter().filter(|(cell, result)| actual[*cell] != **result))
        .map(|(cell, result)| format!("{cell}\n  HAProxy: {result}\n  lb:      {}", actual[cell]))
        .collect();
    assert!(
        differences.is_empty(),
        "{}\n{} of {} cells differ",
        differences.join("\n"),
        differences.len(),
        actual.len()
    );
    for status in ["200", "299", "403", "502", "503"] {
        assert!(actual.values().any(|result| result.starts_with(status)), "no cell gave {status}");
    }
    Some(())
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn http1_clients() {
    compare(1);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn http2_clients() {
    compare(2);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn http3_clients() {
    compare(3);
}

//! HTTP edge cases: isolation of server connections between clients, the effect of rules on
//! messages, and responses and logs when an exchange ends early.

use crate::support::site::Site;
use lb_harness::{Client, Exchange, Launch, Proxy, Script, Server, Step, loopback, wait};
use std::error::Error;
use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(10);
const DEFAULTS: &str = "\
global
    log stdout format raw local0
defaults
    mode http
    log global
    retries 0
    http-reuse always
    timeout connect 5s
    timeout client 10s
    timeout server 10s
";
const OK: &[u8] = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok";

type TestResult = Result<(), Box<dyn Error>>;

/// Starts lb with a `listen` section that contains `lines` and a single server.
fn lb(lines: &str, server: &Server, options: &str) -> Result<(Proxy, SocketAddr), Box<dyn Error>> {
    let front = loopback::free_port()?;
    let at = server.addr();
    let config = format!("{DEFAULTS}listen l\n bind {front}\n {lines}\n server s {at} {options}\n");
    let proxy = Launch::new(crate::lb()).config(&config).listening_on(front).start()?;
    Ok((proxy, front))
}

/// Sends `request`, waits until the bytes `end` arrive, and returns the response.
fn send_request(client: &Client, request: &str, end: &[u8]) -> Result<String, Box<dyn Error>> {
    let from = client.received().bytes.len();
    client.send(request.replace('\n', "\r\n").as_bytes())?;
    let to = client.wait_bytes(from, end, TIMEOUT);
    let all = client.received().bytes;
    let text = String::from_utf8_lossy(all.get(from..).unwrap_or_default()).into_owned();
    match to {
        Some(_) => Ok(text),
        None => Err(format!("no {:?} in {text:?}", String::from_utf8_lossy(end)).into()),
    }
}

/// Returns the data that the server received on each connection.
fn received(server: &Server) -> Vec<String> {
    server
        .received()
        .iter()
        .map(|connection| String::from_utf8_lossy(&connection.bytes).into_owned())
        .collect()
}

#[test]
fn negotiate_auth_makes_the_server_connection_private() -> TestResult {
    let refusal = b"HTTP/1.1 401 Unauthorized\r\nWWW-Authenticate: Negotiate\r\nContent-Length: 2\r\n\r\nno";
    let exchange = |answer: &[u8]| Exchange { steps: vec![Step::Request, Step::Send(answer.to_vec())] };
    let server = Server::start(Script { exchanges: vec![exchange(refusal), exchange(OK)] })?;
    let (_proxy, front) = lb("", &server, "")?;
    let first = Client::connect(front)?;
    let second = Client::connect(front)?;

    send_request(&first, "GET /1 HTTP/1.1\nHost: a\n\n", b"no")?;
    send_request(&first, "GET /2 HTTP/1.1\nHost: a\nAuthorization: Negotiate x\n\n", b"ok")?;
    send_request(&second, "GET /3 HTTP/1.1\nHost: a\n\n", b"ok")?;
    send_request(&first, "GET /4 HTTP/1.1\nHost: a\n\n", b"ok")?;
    let paths: Vec<Vec<char>> = received(&server)
        .iter()
        .map(|text| text.match_indices("GET /").filter_map(|(at, _)| text[at + 5..].chars().next()).collect())
        .collect();
    assert_eq!(paths, [vec!['1', '2', '4'], vec!['3']]);
    Ok(())
}

#[test]
fn send_proxy_connection_is_reused_only_for_the_same_source() -> TestResult {
    let server = Server::start(Script::answer(OK))?;
    let (_proxy, front) = lb("http-request set-src hdr(x-from)", &server, "send-proxy")?;
    let client = Client::connect(front)?;
    for from in ["192.0.2.1", "192.0.2.2", "192.0.2.2"] {
        send_request(&client, &format!("GET / HTTP/1.1\nHost: a\nX-From: {from}\n\n"), b"ok")?;
    }
    let named: Vec<String> = received(&server)
        .iter()
        .map(|text| {
            format!("{} {}", text.split(' ').nth(2).unwrap_or_default(), text.matches("GET /").count())
        })
        .collect();
    assert_eq!(named, ["192.0.2.1 1", "192.0.2.2 2"]);
    Ok(())
}

#[test]
fn h2c_upgrade_is_never_forwarded() -> TestResult {
    let server = Server::start(Script::answer(OK))?;
    let (_proxy, front) = lb("", &server, "")?;
    let client = Client::connect(front)?;
    for (sent, kept) in [
        ("Upgrade: h2c\nConnection: Upgrade, HTTP2-Settings\nHTTP2-Settings: AAA", None),
        ("Upgrade: H2\nUpgrade: h2c\nConnection: upgrade", None),
        ("Upgrade: h2c, mine/1\nConnection: upgrade", Some("upgrade: mine/1\r\n")),
        ("Upgrade: mine/1", None),
        ("Connection: upgrade", None),
    ] {
        send_request(&client, &format!("GET / HTTP/1.1\nHost: a\n{sent}\n\n"), b"ok")?;
        let all = received(&server).concat().to_lowercase();
        let last = all.rsplit("get / ").next().unwrap_or_default();
        match kept {
            Some(line) => assert!(last.contains(line), "{sent}: {last}"),
            None => assert!(!last.contains("upgrade"), "{sent}: {last}"),
        }
    }
    Ok(())
}

#[test]
fn waiting_for_the_body_sends_100_continue() -> TestResult {
    let server = Server::start(Script::answer(OK))?;
    for lines in ["option http-buffer-request", "http-request wait-for-body time 5s"] {
        let (_proxy, front) = lb(lines, &server, "")?;
        let client = Client::connect(front)?;
        let head = "POST / HTTP/1.1\nHost: a\nContent-Length: 3\nExpect: 100-continue\n\n";
        assert_eq!(send_request(&client, head, b"\r\n\r\n")?, "HTTP/1.1 100 Continue\r\n\r\n");
        assert!(send_request(&client, "abc", b"ok")?.starts_with("HTTP/1.1 200 OK\r\n"));
    }
    assert!(!received(&server).concat().to_lowercase().contains("expect"));
    Ok(())
}

#[test]
fn client_disconnect_closes_the_server_connection() -> TestResult {
    let stream = [&b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\n"[..], b"abc"].concat();
    for steps in [vec![Step::Request, Step::End], vec![Step::Request, Step::Send(stream), Step::End]] {
        // Without `option abortonclose`, only a reset counts: a client that closes may still await its response.
        for resets in [true, false] {
            let server = Server::start(Script::steps(steps.clone()))?;
            let option = if resets { "" } else { "option abortonclose" };
            let lines = format!("timeout client 1h\n timeout server 1h\n {option}");
            let (_proxy, front) = lb(&lines, &server, "")?;
            let client = Client::connect(front)?;
            client.send(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n")?;
            wait::until("the request", || {
                server.received().iter().any(|connection| !connection.bytes.is_empty())
            });
            if steps.len() > 2 {
                assert!(client.wait_bytes(0, b"abc", TIMEOUT).is_some());
            }

            if resets {
                client.reset();
            } else {
                drop(client);
            }
            wait::until("the end of the server connection", || {
                server.received().iter().all(|connection| connection.end != lb_harness::End::Open)
            });
        }
    }
    Ok(())
}

/// Sends one request to a frontend that has the configuration `lines` and no backend. Returns the response
/// and the log line.
fn response_and_log(lines: &str, request: &str) -> Result<(String, String), Box<dyn Error>> {
    let front = loopback::free_port()?;
    let config = format!("{DEFAULTS}frontend f\n bind {front}\n {lines}\n");
    let proxy = Launch::new(crate::lb()).config(&config).listening_on(front).start()?;
    let client = Client::connect(front)?;
    client.send(request.replace('\n', "\r\n").as_bytes())?;
    let answer = String::from_utf8_lossy(&client.wait_end(TIMEOUT).bytes).into_owned();
    wait::until("the log line", || !proxy.stdout().is_empty());
    Ok((answer, proxy.stdout().trim_end().to_owned()))
}

#[test]
fn errorfile_does_not_change_the_logged_status() -> TestResult {
    let folder = tempfile::tempdir()?;
    let page = folder.path().join("page.http");
    std::fs::write(&page, "HTTP/1.1 200 Fine\r\nContent-Length: 4\r\n\r\npage")?;
    let page = page.display();
    let request = "GET / HTTP/1.1\nHost: a\nConnection: close\n\n";
    let (answer, log) =
        response_and_log(&format!("errorfile 403 {page}\n log-format %ST\n http-request deny"), request)?;
    assert_eq!((answer.lines().next(), &*log), (Some("HTTP/1.1 200 Fine"), "403"));

    // A malformed request also gets its error page.
    let (answer, log) =
        response_and_log(&format!("errorfile 400 {page}\n log-format %ST"), "GET / HTTP/1.1\nHost a\n\n")?;
    assert_eq!((answer.lines().next(), &*log), (Some("HTTP/1.1 200 Fine"), "400"));
    Ok(())
}

#[test]
fn oversized_request_head_gets_414_or_431() -> TestResult {
    let long = "x".repeat(17_000);
    for (request, status) in
        [(format!("GET /{long} HTTP/1.1\n"), "414"), (format!("GET / HTTP/1.1\nHost: a\nX: {long}\n"), "431")]
    {
        let (answer, log) = response_and_log("log-format %ST", &request)?;
        assert_eq!((answer.get(9..12), &*log), (Some(status), status));
    }
    Ok(())
}

#[test]
fn oversized_request_head_that_arrives_slowly_gets_431() -> TestResult {
    let server = Server::start(Script { exchanges: Vec::new() })?;
    let (_proxy, front) = lb("", &server, "")?;
    let client = Client::connect(front)?;

    // After many reads, lb no longer parses an incomplete head on each of them.
    client.send(b"GET / HTTP/1.1\r\nHost: a\r\nX: ")?;
    client.send_bytewise(&[b'x'; 100], Duration::from_millis(3))?;
    client.send("x".repeat(17_000).as_bytes())?;

    let response = String::from_utf8_lossy(&client.wait_end(TIMEOUT).bytes).into_owned();
    assert_eq!(response.get(9..12), Some("431"), "{response}");
    Ok(())
}

#[test]
fn logs_can_be_encoded_as_json_and_cbor() -> TestResult {
    let request = "GET /a?b HTTP/1.1\nHost: a\nUser-Agent: A \"b\" \\c\nConnection: close\n\n";
    let lines = |format: &str| {
        format!(
            "capture request header User-Agent len 30\n log-format \"{format}\"\n http-request return status 200"
        )
    };
    let format = "%{+json}o %(status)ST text %(path)HP %ci %(agent)[capture.req.hdr(0)] %(s:str)ST %(none)hs %(all)hrl";
    let (_, log) = response_and_log(&lines(format), request)?;
    let line = r#"{"status": 200, "path": "/a", "agent": "A \"b\" \\c", "s": "200", "none": null, "all": ["A #22b#22 \\c"]}"#;
    assert_eq!(log, line);
    let (_, log) = response_and_log(&lines("%{+cbor}o %(a)ST %(b)HM"), request)?;
    assert_eq!(log, "BF616118C8616263474554FF");
    let (_, log) = response_and_log(&lines("%{+cbor}o %(a)[bin(ff0041)] %(b:str)[bin(41)]"), request)?;
    assert_eq!(log, "BF61615F43FF0041FF61626141FF");
    let (_, log) = response_and_log(&lines("%{+cbor}[str(abc),bytes(0,2)]"), request)?;
    assert_eq!(log, "626162");
    let (_, log) = response_and_log(&lines("%{+E}hr %{+json}[int(3)]"), request)?;
    assert_eq!(log, r"{A #22b#22 \\c} 3");
    Ok(())
}

#[test]
fn packaged_startup_options_work_and_truncated_config_fails() -> TestResult {
    let front = loopback::free_port()?;
    let lines = format!(
        "\u{feff}global\n thread-groups 1\n tune.idle-pool.shared off\n server-state-file /nowhere/state\n\
         defaults\n mode http\n load-server-state-from-file global\n timeout client 1s\n timeout connect 1s\n timeout server 1s\n\
         frontend f\n bind {front}\n"
    );
    let start = |config: &str| Launch::new(crate::lb()).config(config);
    start(&lines).arg("-dW").arg("-m").arg("64").listening_on(front).start()?;
    let (_, output) = start(&format!("{lines}# cut")).run_to_exit()?;
    assert!(
        output.contains("Missing LF on last line, file might have been truncated at position 6."),
        "{output}"
    );
    Ok(())
}

#[test]
fn unreachable_log_target_is_reported_once() -> TestResult {
    let front = loopback::free_port()?;
    let config = format!(
        "global
             log /nowhere/log local0
         defaults
             mode http
             log global
             timeout client 5s
         frontend f
             bind {front}
             http-request return status 204\n"
    );
    let proxy = Launch::new(crate::lb()).config(&config).listening_on(front).start()?;

    let client = Client::connect(front)?;
    for _ in 0..3 {
        send_request(&client, "GET / HTTP/1.1\nHost: a\n\n", b"\r\n\r\n")?;
    }
    let message = "sendmsg()/writev() failed in logger #1: No such file or directory (errno=2)";
    wait::for_text(message, || proxy.stderr());
    assert_eq!(proxy.stderr().matches(message).count(), 1);
    Ok(())
}

#[test]
fn half_closed_client_receives_the_server_banner() -> TestResult {
    let greeting = Exchange { steps: vec![Step::Send(b"220 hello\r\n".to_vec()), Step::End] };
    let server = Server::start(Script { exchanges: vec![greeting; 20] })?;
    let front = loopback::free_port()?;
    let config = format!(
        "defaults
             mode tcp
             timeout connect 5s
             timeout client 5s
             timeout server 5s
         listen l
             bind {front}
             server s {}\n",
        server.addr()
    );
    let _proxy = Launch::new(crate::lb()).config(&config).listening_on(front).start()?;

    for _ in 0..20 {
        let client = Client::connect(front)?;
        client.half_close()?;
        assert_eq!(client.wait_end(TIMEOUT).bytes, b"220 hello\r\n");
    }
    Ok(())
}

#[test]
fn plain_forwardfor_overrides_if_none() -> TestResult {
    for (frontend_option, backend_option, headers) in [
        ("option forwardfor", "option forwardfor if-none", 2),
        ("option forwardfor if-none", "option forwardfor", 2),
        ("option forwardfor if-none", "option forwardfor if-none", 1),
    ] {
        let server = Server::start(Script::answer(OK))?;
        let front = loopback::free_port()?;
        let at = server.addr();
        let config = format!(
            "{DEFAULTS}
             frontend f
                 bind {front}
                 {frontend_option}
                 default_backend b
             backend b
                 {backend_option}
                 server s {at}\n"
        );
        let _proxy = Launch::new(crate::lb()).config(&config).listening_on(front).start()?;
        send_request(
            &Client::connect(front)?,
            "GET / HTTP/1.1\nHost: a\nX-Forwarded-For: 192.0.2.1\n\n",
            b"ok",
        )?;
        let seen = received(&server).concat().to_lowercase().matches("x-forwarded-for: ").count();
        assert_eq!(seen, headers, "{frontend_option}, {backend_option}");
    }
    Ok(())
}

#[test]
fn frontend_set_retries_is_reset_by_a_backend_switch() -> TestResult {
    let front = loopback::free_port()?;
    let config = format!(
        "{DEFAULTS}
             log-format %rc
         listen l
             bind {front}
             http-request set-retries 1
             use_backend other if {{ path /other }}
             server s unix@/nowhere/s
         backend other
             retries 3
             server s unix@/nowhere/s\n"
    );
    let proxy = Launch::new(crate::lb()).config(&config).listening_on(front).start()?;

    for (path, lines) in [("own", "1\n"), ("other", "1\n3\n")] {
        send_request(&Client::connect(front)?, &format!("GET /{path} HTTP/1.1\nHost: a\n\n"), b"</html>\n")?;
        // The log line is written after the response, possibly by another thread.
        wait::for_value(lines, || proxy.stdout());
    }
    Ok(())
}

#[test]
fn oversized_maxrewrite_leaves_room_for_the_request_head() -> TestResult {
    let front = loopback::free_port()?;
    let config = format!(
        "global
             tune.bufsize 1024
             tune.maxrewrite 16384
         {DEFAULTS}
         frontend f
             bind {front}
             http-request return status 200\n"
    );
    let _proxy = Launch::new(crate::lb()).config(&config).listening_on(front).start()?;
    let answer = send_request(&Client::connect(front)?, "GET / HTTP/1.1\nHost: a\n\n", b"\r\n\r\n")?;
    assert!(answer.starts_with("HTTP/1.1 200 "), "{answer}");
    Ok(())
}

#[test]
fn body_arriving_after_the_response_is_discarded() -> TestResult {
    let front = loopback::free_port()?;
    let config = format!(
        "{DEFAULTS}frontend f\n bind {front}\n http-request deny if {{ method POST }}\n http-request return status 204\n"
    );
    let _proxy = Launch::new(crate::lb()).config(&config).listening_on(front).start()?;
    let client = Client::connect(front)?;
    let refused = send_request(&client, "POST / HTTP/1.1\nHost: a\nContent-Length: 5\n\n", b"</html>\n")?;
    assert!(refused.starts_with("HTTP/1.1 403 ") && !refused.contains("connection: close"), "{refused}");
    let next = send_request(&client, "helloGET / HTTP/1.1\nHost: a\n\n", b"\r\n\r\n")?;
    assert!(next.starts_with("HTTP/1.1 204 "), "{next}");
    Ok(())
}

#[test]
fn tcp_rules_distinguish_http_from_other_protocols() -> TestResult {
    let server = Server::start(Script::answer(OK))?;
    let rules = "mode tcp\n tcp-request inspect-delay 5s\n tcp-request content accept if HTTP\n tcp-request content reject";
    let (_proxy, front) = lb(rules, &server, "")?;
    send_request(&Client::connect(front)?, "GET / HTTP/1.1\nHost: a\n\n", b"ok")?;
    let client = Client::connect(front)?;
    client.send(b"SSH-2.0-x\r\n\r\n")?;
    assert!(client.wait_end(TIMEOUT).end != lb_harness::End::Open);
    assert!(!received(&server).concat().contains("SSH"));
    Ok(())
}

#[test]
fn early_response_reaches_a_client_that_is_still_sending() -> TestResult {
    let server = Server::start(Script::answer(OK))?;
    let (_proxy, front) = lb("http-request deny", &server, "")?;
    let client = Client::connect(front)?;
    let body = vec![b'a'; 500_000];
    client.send(
        format!(
            "POST / HTTP/1.1\r\nHost: a\r\nConnection: close\r\nContent-Length: {}\r\n\r\n",
            3 * body.len()
        )
        .as_bytes(),
    )?;
    assert!(client.wait_bytes(0, b"</html>", TIMEOUT).is_some());

    for _ in 0..3 {
        std::thread::sleep(Duration::from_millis(150));
        client.send(&body)?;
    }
    assert!(client.wait_end(TIMEOUT).end != lb_harness::End::Open);
    Ok(())
}

/// Reads a message that has no body yet, and returns its first line.
fn read_start_line(stream: &TcpStream) -> String {
    stream.set_read_timeout(Some(wait::TIMEOUT)).unwrap();
    let mut lines = BufReader::new(stream).lines().map(Result::unwrap);
    let first = lines.next().expect("the connection was closed");
    assert!(lines.any(|line| line.is_empty()));
    first
}

#[test]
fn client_of_an_answered_upload_outlives_a_server_that_stops_reading() -> TestResult {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    // The short timeout starts only when the response has arrived.
    let site = Site::running(&format!(
        "listen l
            bind <0>
            timeout connect 1h
            timeout client 1h
            timeout server 1h
            http-request return status 202 if {{ path /next }}
            http-response set-timeout server 100ms
            server s {}",
        listener.local_addr()?
    ));
    // The body exceeds the socket buffers.
    let body = vec![0_u8; 16_000_000];
    let head = format!("POST / HTTP/1.1\r\nHost: a\r\nContent-Length: {}\r\n\r\n", body.len());
    let mut client = TcpStream::connect(site.at[0])?;
    client.write_all(head.as_bytes())?;

    let (mut server, _) = listener.accept()?;
    assert_eq!(read_start_line(&server), "POST / HTTP/1.1");
    server.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")?;
    assert_eq!(read_start_line(&client), "HTTP/1.1 200 OK");

    client.write_all(&body)?;
    client.write_all(b"GET /next HTTP/1.1\r\nHost: a\r\n\r\n")?;
    assert_eq!(read_start_line(&client), "HTTP/1.1 202 Accepted");
    Ok(())
}

#[test]
fn queued_requests_get_503_when_the_last_server_goes_down() -> TestResult {
    // This server never responds to the first request.
    let server = Server::start(Script::steps(vec![Step::Request, Step::End]))?;
    let (proxy, front) =
        lb("timeout queue 1m\n stats enable\n stats uri /stats\n stats admin if TRUE", &server, "maxconn 1")?;
    let first = Client::connect(front)?;
    let second = Client::connect(front)?;

    let get = b"GET / HTTP/1.1\r\nHost: a\r\n\r\n";
    first.send(get)?;
    wait::until("the request", || server.received().iter().any(|connection| !connection.bytes.is_empty()));
    second.send(get)?;
    let waits =
        || send_request(&Client::connect(front)?, "GET /stats;csv HTTP/1.1\nHost: a\n\n", b"0\r\n\r\n");
    wait::until("a queued request", || waits().is_ok_and(|page| page.contains("l,BACKEND,1,")));

    let form = "s=s&action=maint&b=l";
    let post = format!("POST /stats HTTP/1.1\nHost: a\nContent-Length: {}\n\n{form}", form.len());
    send_request(&Client::connect(front)?, &post, b"\r\n\r\n")?;
    assert!(second.wait_bytes(0, b"503 Service Unavailable", TIMEOUT).is_some());
    drop(proxy);
    Ok(())
}

#[test]
fn http_response_rules_apply_to_service_responses() -> TestResult {
    let server = Server::start(Script::answer(OK))?;
    let rules = "http-response set-header X-R %[status]\n http-request use-service prometheus-exporter if { path /metrics }";
    let (_proxy, front) = lb(rules, &server, "")?;
    let head = send_request(&Client::connect(front)?, "GET /metrics HTTP/1.1\nHost: a\n\n", b"0\r\n\r\n")?;
    assert!(head.contains("\r\nx-r: 200\r\n"), "{}", head.get(..300).unwrap_or(&head));
    Ok(())
}

//! HTTP/3 to servers, which are aioquic, HAProxy and lb.

use super::{BIND, certify, reload, script, start};
use crate::support::client::{Connection, get};
use crate::support::compare::{EXPORTER, connect, metric, on_both, read_until};
use crate::support::message::response;
use crate::support::require_http3;
use crate::support::{origin::Origin, pki::Ca, program::Program, site::Site};
use lb_harness::{loopback, wait};
use nix::sys::signal::Signal;
use std::io::Write;
use std::net::{SocketAddr, UdpSocket};

/// A process that runs `server.py`.
struct Aioquic {
    address: SocketAddr,
    program: Program,
}

impl Aioquic {
    fn start() -> Option<Self> {
        let files = Site::new();
        let address = loopback::free_port().unwrap();
        certify(&files);
        let mut command = script("server")?;
        command.arg(address.to_string()).arg(files.path("site.test.pem"));
        Some(Self { program: Program::start(&mut command, address), address })
    }

    /// Returns a proxy at `<0>` with further `lines`, and this server with further `options`.
    fn proxy(&self, lines: &str, options: &str) -> String {
        format!(
            "{EXPORTER}\nlisten l\n bind <0>\n {lines}\n server s quic4@{} ssl verify none pool-purge-delay 1h {options}\n",
            self.address
        )
    }
}

fn client(site: &Site) -> Connection {
    Connection::open(site.at[0], false, None).unwrap()
}

fn events(site: &Site, event: &str) -> u64 {
    metric(site, &format!("lb_quic_server_events_total{{event=\"{event}\"}}"))
}

/// Sends `request` on a new connection, and returns the response up to `end`.
fn raw(site: &Site, request: &str, end: &str) -> String {
    let mut stream = connect(site.at[0]);
    stream.write_all(request.as_bytes()).unwrap();
    read_until(&mut stream, end)
}

#[test]
fn all_parts_of_messages_are_translated() {
    let Some(server) = Aioquic::start() else { return };
    let rule = "http-response set-header x-seen '%[res.ver] %[bc_http_major] %[ssl_bc_alpn] %[bc_dst_port]'";
    let site = start(2, &server.proxy(rule, "sni str(site.test)"));
    let body: String = (0..60_000).map(|number| format!("{number} ")).collect();
    for is_http2 in [false, true] {
        let mut client = Connection::open(site.at[0], is_http2, None).unwrap();
        let echo = client.send("POST", "/a?b", &[], &body).unwrap();
        assert!(echo.text() == body);
        assert_eq!((echo.header("x-path"), echo.header("x-host")), (Some("/a?b"), None));
        assert_eq!(echo.header("x-seen").unwrap(), format!("3.0 3 h3 {}", server.address.port()));
        assert_eq!(client.request("HEAD", "/", &[]).unwrap().status, 200);
    }

    assert!(raw(&site, "GET / HTTP/1.0\r\n\r\n", "\r\n\r\n").contains("x-authority: site.test\r\n"));
    let chunked = "POST /extras HTTP/1.1\r\nhost: a\r\ntransfer-encoding: chunked\r\n\r\n2\r\nhi\r\n0\r\nsum: 1\r\n\r\n";
    let text = raw(&site, chunked, "last: word\r\n\r\n");
    assert!(text.starts_with("HTTP/1.1 103") && text.contains("x-sum: 1\r\n"), "{text}");
    let unfinished = "POST /early HTTP/1.1\r\nhost: a\r\ncontent-length: 99999\r\n\r\nabc";
    assert!(raw(&site, unfinished, "\r\n\r\n").starts_with("HTTP/1.1 413"));

    let mut tunnel = connect(site.at[0]);
    tunnel.write_all(b"CONNECT a:1 HTTP/1.1\r\nhost: a:1\r\n\r\n").unwrap();
    assert!(read_until(&mut tunnel, "\r\n\r\n").starts_with("HTTP/1.1 200"));
    tunnel.write_all(b"hello.").unwrap();
    assert_eq!(read_until(&mut tunnel, "."), "HELLO.");
}

#[test]
fn invalid_and_truncated_responses_are_never_delivered() {
    let Some(server) = Aioquic::start() else { return };
    let site = start(1, &server.proxy("http-reuse never", ""));
    for path in
        "/no-status /switch /newline /chunked /many /data-first /settings /odd-goaway /max-push-id".split(' ')
    {
        assert_eq!(get(site.at[0], path, &[]).status, 502, "{path}");
    }
    assert_eq!([events(&site, "stream_error"), events(&site, "connection_error")], [5, 4]);
    for path in ["/short", "/long", "/cut"] {
        let response = client(&site).get(path, &[]).filter(|response| response.status != 502);
        assert!(
            response.is_none_or(|cut| cut.header("content-length") == Some("5") && cut.body.len() < 5),
            "{path}"
        );
    }
}

#[test]
fn only_unprocessed_requests_are_retried_by_default() {
    let Some(server) = Aioquic::start() else { return };
    let lines = "option http-buffer-request\n http-reuse never\n retries 2";
    let site = start(1, &server.proxy(lines, ""));
    let post = |path: &str| client(&site).send("POST", path, &[], "body").unwrap();
    assert_eq!([post("/reject").text(), post("/goaway").text()], ["body", "body"]);
    assert_eq!((post("/reset").status, events(&site, "rejected")), (502, 2));

    reload(&site, &server.proxy(&format!("{lines}\n retry-on empty-response"), ""));
    assert_eq!(post("/reset-again").text(), "body");

    let closed = "balance roundrobin\n option redispatch 1\n server closed quic4@<1> ssl verify none";
    reload(&site, &server.proxy(&format!("{lines}\n {closed}"), ""));
    assert_eq!([post("/").status, post("/").status], [200, 200]);
    assert!(events(&site, "handshake_failed") > 0);
}

#[test]
fn connections_are_shared_only_where_that_is_allowed() {
    let Some(server) = Aioquic::start() else { return };
    let config = server.proxy("http-reuse always", "sni req.hdr(name)");
    let site = start(1, &config);
    let on = |client: &mut Connection, headers: &[(&str, &str)]| {
        client.get("/", headers).unwrap().header("x-connection").unwrap().parse::<u32>().unwrap()
    };
    let fresh = |headers: &[(&str, &str)]| on(&mut client(&site), headers);
    let shared = fresh(&[]);
    assert_ne!(fresh(&[("name", "other.test")]), shared);
    let mut user = client(&site);
    let private = on(&mut user, &[("authorization", "NTLM abc")]);
    assert_ne!(private, shared);
    assert_eq!([fresh(&[]), on(&mut user, &[])], [shared, private]);
    wait::until("three idle connections", || site.stat("l", "s", "srv_icur") == "3");
    assert_eq!(site.cli("show quic").matches(" l/s ESTAB ").count(), 3);

    for (lines, options, serves_others) in
        [("http-reuse never", "", false), ("http-reuse always", "max-reuse 2", true)]
    {
        reload(&site, &server.proxy(lines, options));
        let mut user = client(&site);
        let first = on(&mut user, &[]);
        assert_eq!(on(&mut user, &[]), first);
        reload(&site, &server.proxy(lines, options));
        assert_eq!(fresh(&[]) == first, serves_others);
        assert_ne!(fresh(&[]), first);
    }
    for options in ["pool-max-conn 0", "pool-purge-delay 20ms"] {
        let site = start(1, &server.proxy("", options));
        assert_eq!(get(site.at[0], "/", &[]).status, 200);
        wait::until("the end of the connection", || metric(&site, "lb_quic_server_connections") == 0);
    }
}

#[test]
fn concurrent_requests_share_handshakes_up_to_the_stream_limit() {
    let Some(server) = Aioquic::start() else { return };
    let site = start(1, &format!("global\n tune.quic.be.stream.max-concurrent 10\n{}", server.proxy("", "")));
    let mut client = Connection::open(site.at[0], true, None).unwrap();

    // A request that arrived just after a handshake could take the stream of one that has waited for it.
    server.program.signal(Signal::SIGSTOP);
    let _pending: Vec<_> = (0..30).map(|_| client.start("GET", "/never", &[])).collect();
    wait::for_value("30", || site.stat("l", "s", "connect"));
    server.program.signal(Signal::SIGCONT);

    wait::until("three full connections", || {
        site.cli("show quic").lines().filter(|line| line.split(' ').nth(6) == Some("10")).count() == 3
    });
    assert_eq!(events(&site, "established"), 3);
}

#[test]
fn a_second_retry_opens_a_connection() {
    let Some(server) = Aioquic::start() else { return };
    let site = start(1, &server.proxy("retries 2", ""));
    // Each first request leaves an idle connection.
    let mut users = [(); 4].map(|()| client(&site));
    for user in &mut users {
        assert_eq!(user.get("/", &[]).unwrap().status, 200);
    }
    assert_eq!(users[0].get("/first-stream", &[]).unwrap().status, 200);
}

#[test]
fn a_retry_on_a_pooled_connection_reports_no_connection_error() {
    let Some(server) = Aioquic::start() else { return };
    let lines = "\
        http-reuse always
        balance roundrobin
        retries 1
        option redispatch 1
        http-response set-header x-error %[bc_err]
        server closed quic4@<1> ssl verify none";
    let site = start(1, &server.proxy(lines, ""));
    for _ in 0..4 {
        assert_eq!(get(site.at[0], "/", &[]).header("x-error"), Some("0"));
    }
}

#[test]
fn a_declined_upload_that_the_server_leaves_unread_blocks_nothing() {
    let Some(server) = Aioquic::start() else { return };
    let site = start(1, &server.proxy("http-reuse always", ""));
    let mut user = client(&site);
    assert_eq!(user.send("POST", "/unread", &[], &"x".repeat(140_000)).unwrap().status, 413);
    wait::until("the end of the connection", || metric(&site, "lb_quic_server_connections") == 0);
    assert_eq!(user.get("/", &[]).unwrap().status, 200);
}

#[test]
fn connections_that_may_lack_credit_are_replaced() {
    let Some(server) = Aioquic::start() else { return };
    let lines = "http-reuse always\n http-request set-timeout server 1s if { path /padded }";
    let site = start(1, &server.proxy(lines, ""));
    assert_eq!(client(&site).send("POST", "/reset", &[], &"x".repeat(140_000)).unwrap().status, 502);
    wait::until("the end of the connection", || metric(&site, "lb_quic_server_connections") == 0);

    assert_eq!(get(site.at[0], "/no-credit", &[]).status, 200);
    let padding = "x".repeat(2_000);
    wait::until("a blocked request", || {
        get(site.at[0], "/padded", &[("padding", padding.as_str()); 4]).status == 504
    });
    assert_eq!(get(site.at[0], "/", &[]).status, 200);
}

#[test]
fn an_inherited_socket_serves_quic() {
    if !require_http3() {
        return;
    }
    let mut files = Site::new();
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    certify(&files);
    files.threads = 4;
    files.configure(&format!(
        "listen l\n bind <0>\n server s quic+{} ssl verify none\n\
         frontend f\n bind quic+fd@9 ssl crt site.test.pem\n http-request return status 204",
        socket.local_addr().unwrap()
    ));
    // Only the standard descriptors can be passed safely, so a shell moves the socket.
    let mut command = std::process::Command::new("sh");
    command.args(["-c", "exec \"$0\" -f haproxy.cfg 9<&2 2>&1"]).arg(&files.program);
    command.current_dir(files.directory()).stderr(std::os::fd::OwnedFd::from(socket));
    let _program = Program::start(&mut command, files.at[0]);
    assert_eq!([(); 4].map(|()| get(files.at[0], "/", &[]).status), [204; 4]);
}

#[test]
fn certificates_are_verified_in_both_directions() {
    if !require_http3() {
        return;
    }
    on_both(|mut server| {
        certify(&server);
        Ca::new(server.directory(), "other.crt");
        server.start(&format!(
            "listen l\n {BIND} ca-file ca.crt verify required\n \
             http-request return status 200 hdr x-seen '%[ssl_fc_sni] %[ssl_c_s_dn(cn)]'"
        ));

        let cases = [
            ("ca-file ca.crt crt alice.pem sni str(site.test)", "200 0 site.test alice"),
            ("ca-file ca.crt crt bob.pem verifyhost site.test", "200 0 bob"),
            ("ca-file ca.crt crt bob.pem sni str(other.test)", "503 33"),
            ("ca-file ca.crt crt bob.pem sni str(.test)", "503 33"),
            ("ca-file ca.crt crt bob.pem verifyhost other.test", "503 32"),
            ("ca-file ca.crt crt alice.pem", "200 0 site.test alice"),
            ("ca-file ca.crt crt alice.pem no-sni-auto", "200 0 alice"),
            ("ca-file other.crt crt bob.pem sni str(site.test)", "503 34"),
            ("ca-file ca.crt sni str(site.test)", "50"),
        ];

        let mut config = format!(
            "global
                 ca-base {0}
                 crt-base {0}
             listen l
                 bind <0>
                 retries 0
                 http-request set-header host site.test:443
                 use-server %[req.hdr(case)] if TRUE
                 http-after-response set-header x-result '%[status] %[bc_err] %[res.fhdr(x-seen)]'\n",
            server.directory().display()
        );
        for (number, (options, _)) in cases.iter().enumerate() {
            config += &format!(" server s{number} quic4@{} ssl {options}\n", server.at[0]);
        }
        let site = Site::running(&config);

        for (number, (options, expected)) in cases.iter().enumerate() {
            let response = get(site.at[0], "/", &[("case", &format!("s{number}"))]);
            let result = response.header("x-result").unwrap();
            assert!(result.starts_with(expected), "{options}: {result}");
        }
    });
}

#[test]
fn checks_report_the_layer_that_fails() {
    if !require_http3() {
        return;
    }
    let origin = Origin::start(|_| response(200, "", ""));
    let silent = UdpSocket::bind("127.0.0.1:0").unwrap();
    let server = start(
        1,
        &format!(
            "listen l\n {BIND}\n http-request deny if {{ path /bad }} !{{ ssl_fc_sni site.test }}\n \
             http-request return status 200"
        ),
    );

    let live = server.at[0];
    let silent = silent.local_addr().unwrap();
    let over_tcp = format!("quic4@<1> addr {} port {}", origin.address.ip(), origin.address.port());
    let cases = [
        ("", format!("quic4@{live}"), "L6OK"),
        ("option httpchk", format!("quic+{live}"), "L7OK"),
        ("option httpchk GET /bad", format!("quic4@{live}"), "L7STS"),
        ("option httpchk", format!("quic4@<1> addr quic4@{live}"), "L7OK"),
        ("option httpchk\n http-check send uri /bad hdr host site.test:443", format!("quic4@{live}"), "L7OK"),
        ("option httpchk", over_tcp, "L7OK"),
        ("", format!("quic4@{live} verify required ca-file ca.crt"), "L6RSP"),
        ("", "quic4@<1>".to_owned(), "L4CON"),
        ("", format!("quic4@{silent}"), "L4TOUT"),
    ];

    let mut config = "frontend f\n bind <0>\n".to_owned();
    for (number, (option, server, _)) in cases.iter().enumerate() {
        config += &format!(
            "backend b{number}\n {option}\n default-server ssl verify none check inter 1s\n server s {server}\n"
        );
    }
    let site = start(1, &config);

    for (number, (_, server, status)) in cases.iter().enumerate() {
        wait::until(server, || site.stat(&format!("b{number}"), "s", "check_status").ends_with(status));
    }
}

#[test]
fn checks_resume_no_session() {
    if !require_http3() {
        return;
    }
    let site = start(
        1,
        &format!(
            "frontend f
                 {BIND}
                 http-request set-var(proc.resumed) str(resumed) if {{ ssl_fc_is_resumed }}
                 http-request set-var(proc.checks) var(proc.checks,0),add(1)
                 http-request set-var(proc.progress) str(enough) if {{ var(proc.checks) -m int ge 5 }}
                 http-request return status 200
             backend b
                 option httpchk
                 timeout check 5s
                 server s quic4@<0> ssl verify none check inter 200"
        ),
    );
    wait::until("five checks", || site.cli("get var proc.progress").contains("<enough>"));
    assert!(!site.cli("get var proc.resumed").contains("<resumed>"));
}

#[test]
fn waiting_requests_end_with_their_server() {
    let Some(server) = Aioquic::start() else { return };
    let site = start(1, &server.proxy("timeout server 1h\n retries 0", "on-marked-down shutdown-sessions"));
    let mut client = Connection::open(site.at[0], true, None).unwrap();
    let mut wait = |count: u64| {
        let pending = client.start("GET", "/never", &[]);
        wait::until("the handshake", || {
            events(&site, "established") == count && site.stat("l", "s", "scur") == "1"
        });
        pending
    };

    let pending = wait(1);
    site.cli("set server l/s state maint");
    assert!(pending.wait().is_none_or(|response| response.status >= 500));

    site.cli("set server l/s state ready");
    let pending = wait(2);
    drop(server);
    assert_eq!(pending.wait().unwrap().status, 502);
    assert_eq!(events(&site, "lost"), 1);
}

#[test]
fn options_that_need_tcp_are_rejected() {
    if !require_http3() {
        return;
    }
    let site = Site::new();
    for (lines, message) in [
        ("mode tcp\n server s quic4@<1>", "require a backend with 'mode http'"),
        ("server s quic4@<1> send-proxy tfo", "the PROXY protocol and 'tfo' cannot be used with QUIC"),
        ("server s quic4@<1> alpn h2", "'alpn' without 'h3'"),
        ("server s quic4@<1> proto h2", "a 'proto' other than 'quic'"),
        ("server s quic+/socket", "an address other than IP"),
        ("server s quic4@<1> quic-cc-algo fast", "'quic-cc-algo' expects"),
        ("option redis-check\n server s quic4@<1> check", "only HTTP checks can run over QUIC"),
        ("server s <1> proto quic", "'proto quic' requires a server address"),
        ("bind quic+/socket", "QUIC requires an IP address or 'fd@'"),
    ] {
        let errors = site
            .check(&format!("listen l\n bind <0>\n default-server ssl verify none\n {lines}"))
            .unwrap_err();
        assert!(errors.contains(message), "{lines}: {errors}");
    }

    let errors = site.check("listen l\n bind <0>\n server s quic4@<1>").unwrap_err();
    assert!(errors.contains("enabling ssl") && errors.contains("no CA file specified"), "{errors}");
}

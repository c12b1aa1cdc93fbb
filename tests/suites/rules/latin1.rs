//! Bytes of the configuration that are not UTF-8 are sent and matched as they are.
//!
//! The tests write them as `é`, and convert all text to and from Latin-1.

use crate::support::TIMEOUT;
use crate::support::compare::{connect, on_both, read_until_closed};
use crate::support::pki::Ca;
use crate::support::site::Site;
use std::ffi::OsString;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;
use std::process::Command;

fn encode(text: &str) -> Vec<u8> {
    text.chars().map(|c| u8::try_from(c).unwrap()).collect()
}

fn decode(bytes: &[u8]) -> String {
    bytes.iter().copied().map(char::from).collect()
}

fn start(site: &mut Site, config: &str) {
    site.configure(config);
    let text = std::fs::read_to_string(site.path("haproxy.cfg")).unwrap();
    site.write("haproxy.cfg", encode(&text));
    site.start_as_written(|launch| launch);
}

fn path_in(site: &Site, name: &str) -> PathBuf {
    site.directory().join(OsString::from_vec(encode(name)))
}

/// Runs lb with the words of `arguments`, and returns its standard output.
#[track_caller]
fn lb(site: &Site, arguments: &str) -> String {
    let words = arguments.split(' ').map(|word| OsString::from_vec(encode(word)));
    let output = Command::new(&site.program).args(words).current_dir(site.directory()).output().unwrap();
    assert!(output.status.success(), "{arguments}: {}", decode(&output.stderr));
    decode(&output.stdout)
}

/// Returns the whole response to a GET request. Each line of `headers` ends with CRLF.
fn get(to: SocketAddr, target: &str, headers: &str) -> String {
    let mut stream = connect(to);
    let request = format!("GET {target} HTTP/1.1\r\nhost: a\r\nconnection: close\r\n{headers}\r\n");
    stream.write_all(&encode(&request)).unwrap();
    decode(&read_until_closed(&mut stream))
}

#[track_caller]
fn assert_contains(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in {text:?}");
}

fn accept(listener: &TcpListener) -> TcpStream {
    let (stream, _) = listener.accept().unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    stream
}

/// Reads until the received bytes contain `part`.
#[track_caller]
fn expect(stream: &mut TcpStream, part: &str) {
    let mut received = String::new();
    while !received.contains(part) {
        let mut buffer = [0; 1024];
        let length = stream.read(&mut buffer).unwrap_or(0);
        assert!(length > 0, "{part:?} is not in {received:?}");
        received += &decode(&buffer[..length]);
    }
}

#[test]
fn pages_and_redirects() {
    on_both(|mut site| {
        site.write("page.html", encode("fermé pour %[path]"));
        start(
            &mut site,
            "listen pages
                 bind <0>
                 errorloc 503 /fermé
                 http-request return content-type text/é lf-file page.html if { path /file }
                 http-request return status 200 content-type text/plain string thé if { path /string }
                 http-request redirect location /là set-cookie clé=é if { path /away }
                 http-request auth realm Accès if { path /auth }
                 http-after-response set-status 200 reason Réussi if { status 200 }
             listen redirecting
                 bind <1>
                 server s 127.0.0.1:1 redir /là",
        );
        for (target, part) in [
            ("/", "location: /fermé\r\n"),
            ("/file", "\r\n\r\nfermé pour /file"),
            ("/file", "content-type: text/é\r\n"),
            ("/string", "\r\n\r\nthé"),
            ("/string", " 200 Réussi\r\n"),
            ("/away", "location: /là\r\n"),
            ("/away", "set-cookie: clé=é;"),
            ("/auth", "realm=\"Accès\""),
        ] {
            assert_contains(&get(site.at[0], target, ""), part);
        }
        assert_contains(&get(site.at[1], "/a", ""), "location: /là/a\r\n");
    });
}

#[test]
fn statistics_pages_and_logins() {
    on_both(|mut site| {
        start(
            &mut site,
            "    option accept-unsafe-violations-in-http-request
             userlist people
                 user rené insecure-password clé
             listen statistics
                 bind <0>
                 monitor-uri /santé
                 stats uri /état
                 stats realm Accès
                 stats show-desc Été
                 stats auth rené:clé
             frontend members
                 bind <1>
                 http-request deny unless { http_auth(people) }
                 http-request return",
        );
        let login = "authorization: Basic cmVu6TpjbOk=\r\n";
        assert_contains(&get(site.at[0], "/santé", ""), "HTTP/1.1 200");
        assert_contains(&get(site.at[0], "/état", ""), "realm=\"Accès\"");
        assert_contains(&get(site.at[0], "/état;csv", login), "# pxname");
        assert_contains(&get(site.at[0], "/état", login), ": Été");
        assert_contains(&get(site.at[1], "/", login), "HTTP/1.1 200");
    });
}

#[test]
fn persistence_cookies() {
    on_both(|mut site| {
        start(
            &mut site,
            "listen fixed
                 bind <0>
                 cookie clé insert attr thé=é
                 server one <2> cookie un
                 server two <2> cookie café weight 0
                 http-response set-header x-server %s
             listen dynamic
                 bind <1>
                 cookie c insert dynamic
                 dynamic-cookie-key clé
                 server one 127.0.0.1:1
             frontend origin
                 bind <2>
                 http-request return",
        );
        assert_contains(&get(site.at[0], "/", ""), "set-cookie: clé=un; path=/; thé=é\r\n");
        assert_contains(&get(site.at[0], "/", "cookie: clé=café\r\n"), "x-server: two\r\n");
        let statistics = decode(&site.cli_bytes(b"show stat"));
        for value in [",f33eb37009abf05c,", ",clé,", ",café,"] {
            assert_contains(&statistics, value);
        }
    });
}

#[test]
fn arguments_of_fetches_and_converters() {
    let cases = [
        ("str(thé)", "thé"),
        ("str(a),concat(é)", "aé"),
        ("str(aéb),field(2,é)", "b"),
        ("str(thé),regsub(é,è)", "thè"),
        ("str(x),language(fr,é)", "é"),
        ("int(0),utime(é%Y)", "é1970"),
        ("var(txn.none,é)", "é"),
        ("req.cook(clé)", "1"),
        // The token's signature uses the secret `clé`.
        (
            "str(eyJhbGciOiJIUzI1NiJ9.e30.iXm-yDBzca3WNHXUiPC0NLW0lng0Mi2KQOf8YcGZEYs),jwt_verify(HS256,clé)",
            "1",
        ),
    ];
    let rules = cases.map(|(expression, _)| format!("%[{expression}]")).join("|");
    on_both(|mut site| {
        start(
            &mut site,
            &format!(
                "frontend web
                     bind <0>
                     http-request return content-type text/plain lf-string '<{rules}>'"
            ),
        );
        let expected = cases.map(|(_, value)| value).join("|");
        assert_contains(&get(site.at[0], "/", "cookie: clé=1\r\n"), &format!("<{expected}>"));
    });
}

#[test]
fn log_headers() {
    on_both(|mut site| {
        let collector = UdpSocket::bind(site.at[1]).unwrap();
        collector.set_read_timeout(Some(TIMEOUT)).unwrap();
        start(
            &mut site,
            "global
                 log-send-hostname hôte
             frontend web
                 bind <0>
                 log <1> local0 info info
                 log-tag thé
                 log-format reçu
                 http-request return",
        );
        get(site.at[0], "/", "");
        let mut buffer = [0; 1024];
        let length = collector.recv(&mut buffer).unwrap();
        assert_contains(&decode(&buffer[..length]), " hôte thé[");
        assert_contains(&decode(&buffer[..length]), "]: reçu");
    });
}

#[test]
fn metrics_stay_utf8() {
    let mut site = Site::new();
    start(
        &mut site,
        "frontend web
             bind <0>
             metric counter hits_total label drink thé help café
             http-request use-service prometheus-exporter",
    );
    let scrape = || get(site.at[0], "/metrics?metrics=hits_total", "");
    lb_harness::wait::until("the series", || scrape().contains("hits_total{"));
    let text = String::from_utf8(encode(&scrape())).unwrap();
    assert_contains(&text, "# HELP hits_total caf\u{fffd}\n");
}

#[test]
fn health_checks() {
    let mysql_greeting = "\x01\0\0\0\x0a";
    // Each case has the check's line, the server's options, its greeting, and a part of what it must receive.
    let cases = [
        ("option httpchk GET /santé", "check", "", "GET /santé "),
        ("option smtpchk HELO hôte", "check", "220 ready\r\n", "HELO hôte\r\n"),
        ("option pgsql-check user rené", "check", "", "user\0rené\0"),
        ("option mysql-check user rené", "check", mysql_greeting, "rené\0"),
        ("", "agent-check agent-send ça-va", "", "ça-va"),
    ];
    on_both(|mut site| {
        let listeners = cases.map(|_| TcpListener::bind("127.0.0.1:0").unwrap());
        let mut config = "global\n max-spread-checks 1\nfrontend web\n bind <0>\n".to_owned();
        for (listener, (line, options, ..)) in listeners.iter().zip(cases) {
            let port = listener.local_addr().unwrap().port();
            config += &format!(
                "backend b{port}
                     {line}
                     server s 127.0.0.1:{port} {options} agent-port {port}\n"
            );
        }
        start(&mut site, &config);
        for (listener, (.., greeting, part)) in listeners.iter().zip(cases) {
            let mut stream = accept(listener);
            stream.write_all(greeting.as_bytes()).unwrap();
            expect(&mut stream, part);
        }
    });
}

#[test]
fn email_alerts() {
    on_both(|mut site| {
        let listener = TcpListener::bind(site.at[1]).unwrap();
        start(
            &mut site,
            "mailers post
                 mailer one <1>
             listen web
                 bind <0>
                 email-alert mailers post
                 email-alert myhostname hôte
                 email-alert from rené@a.test
                 email-alert to zoé@a.test
                 server s 127.0.0.1:1 check",
        );
        let mut stream = accept(&listener);
        for (reply, command) in [("220 a\r\n", "hôte"), ("250 a\r\n", "<rené@"), ("250 a\r\n", "<zoé@")] {
            stream.write_all(reply.as_bytes()).unwrap();
            expect(&mut stream, command);
        }
    });
}

#[test]
fn names_of_files_and_sockets() {
    on_both(|mut site| {
        let directory = site.directory().to_owned();
        let path = |name: &str| directory.join(OsString::from_vec(encode(name)));
        std::fs::write(path("fermé.html"), "closed").unwrap();
        std::fs::write(path("accès.list"), "/a\n").unwrap();
        std::fs::write(path("thé.map"), "/a green\n").unwrap();
        start(
            &mut site,
            "global
                 pidfile numéro.pid
             listen outer
                 bind <0>
                 server s unix@entrée.sock
             frontend inner
                 bind unix@entrée.sock
                 http-request return content-type text/plain file fermé.html if { path -f accès.list }
                 http-after-response set-header x-tea %[str(/a),map(thé.map)]",
        );
        let response = get(site.at[0], "/a", "");
        assert_contains(&response, "x-tea: green\r\n");
        assert_contains(&response, "\r\n\r\nclosed");
        assert!(path("entrée.sock").exists() && path("numéro.pid").exists());
    });
}

#[test]
fn names_of_certificates_and_of_files_in_directories() {
    on_both(|mut site| {
        Ca::new(site.directory(), "ca.crt").issue("site", 2);
        std::fs::create_dir(path_in(&site, "clés")).unwrap();
        std::fs::create_dir(site.path("conf.d")).unwrap();
        std::fs::rename(site.path("site.pem"), path_in(&site, "clés/été.pem")).unwrap();
        std::fs::rename(site.path("ca.crt"), path_in(&site, "autorité.crt")).unwrap();
        std::fs::write(path_in(&site, "listé"), encode("clés/été.pem\n")).unwrap();
        let secure = format!(
            "frontend secure
                 bind {} ssl crt clés ca-file autorité.crt verify optional
                 bind {} ssl crt-list listé
                 ssl-f-use crt clés/été.pem
             backend origin
                 server s 127.0.0.1:1 ssl crt clés/été.pem ca-file autorité.crt\n",
            site.at[1], site.at[2]
        );
        std::fs::write(path_in(&site, "conf.d/sûr.cfg"), encode(&secure)).unwrap();

        site.start_with("frontend plain\n bind <0>", |launch| launch.arg("-f").arg("conf.d"));
        assert_contains(&decode(&site.cli_bytes(b"show ssl cert")), "clés/été.pem");
    });
}

#[test]
fn a_push_names_the_path_that_it_cannot_handle() {
    let mut site = Site::new();
    site.configure(
        "global
             shared-config restricted
             stats socket unix@push.sock level admin cluster-write
         frontend f
             bind <0>",
    );
    let directory = path_in(&site, "réglé");
    std::fs::create_dir(&directory).unwrap();
    std::fs::copy(site.path("haproxy.cfg"), directory.join("haproxy.cfg")).unwrap();
    site.start_as_written(|launch| launch.arg("-C").arg(&directory));

    let mut push = Command::new(&site.program);
    push.args(["cluster", "push", "--socket", "push.sock", "haproxy.cfg"]).current_dir(&directory);
    assert_contains(&decode(&push.output().unwrap().stderr), "the path is not UTF-8");
}

#[test]
fn arguments_of_commands() {
    let mut site = Site::new();
    start(
        &mut site,
        "frontend f
             bind <0>
             http-request deny if { req.fhdr(x) -f virt@bans } || { req.fhdr(x) café }
             http-request return",
    );
    std::fs::copy(site.path("haproxy.cfg"), path_in(&site, "réglé.cfg")).unwrap();
    std::fs::write(path_in(&site, "ajouté"), "tea\n").unwrap();
    lb(&site, "-c -f réglé.cfg");

    lb(&site, "ctl -f réglé.cfg add acl virt@bans thé");
    lb(&site, "ctl -f réglé.cfg --payload ajouté add acl virt@bans");
    for header in ["x: thé\r\n", "x: tea\r\n"] {
        assert_contains(&get(site.at[0], "/", header), "HTTP/1.1 403");
    }
    let report = lb(&site, &format!("explain -f réglé.cfg -H x:café http://{}/", site.at[0]));
    assert_contains(&report, "status 403");
    assert_contains(&report, "{ req.fhdr(x) café }");
    assert_contains(&lb(&site, "-c -dC -f réglé.cfg"), "{ req.fhdr(x) café }");
}

#[test]
fn files_open_under_the_names_that_version_0_7_gave_them() {
    let mut site = Site::new();
    // That version wrote the byte 0xE9 as this character.
    site.write("cl\u{10FFE9}.pem", crate::support::pki::self_signed("site.test", 7));
    site.write("r\u{10FFE9}cent", "earlier line\n");
    std::fs::create_dir(site.path("donn\u{10FFE9}es")).unwrap();
    site.write("secret", "0123456789abcdef0123456789abcdef");
    start(
        &mut site,
        "global
             localpeer lb1
         frontend plain
             bind <0>
         frontend secure
             bind <1> ssl crt clé.pem
         ring recent
             size 16384
             backing-file récent
         cluster edge
             node lb1 <2>
             node lb2 127.0.0.1:1
             node lb3 127.0.0.1:2
             virtual-ip 192.0.2.1 bind-only
             secret-file secret
             data-dir données",
    );

    assert_contains(&decode(&site.cli_bytes(&encode("@local show ssl cert clé.pem"))), "Serial: 07");
    let backup = path_in(&site, "récent.bak");
    lb_harness::wait::until("the ring's backup", || {
        std::fs::read(&backup).is_ok_and(|text| text == b"earlier line\n")
    });
    assert!(site.path("donn\u{10FFE9}es/lock").exists() && !path_in(&site, "données").exists());
}

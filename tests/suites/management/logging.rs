//! Log forwarding, log backends, log profiles and logging steps.

use crate::support::client::{Tls, get};
use crate::support::compare::{Collector, connect, exchange, on_both, on_newer, read_until};
use crate::support::{TIMEOUT, message::response, origin::Origin, pki::Ca, site::Site};
use lb_harness::host::Need;
use lb_harness::wait;
use std::io::Write;
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::os::unix::net::UnixDatagram;

fn send_datagram(to: SocketAddr, message: &str) {
    UdpSocket::bind("127.0.0.1:0").unwrap().send_to(message.as_bytes(), to).unwrap();
}

fn accept(listener: &TcpListener) -> TcpStream {
    let (stream, _) = listener.accept().unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    stream
}

#[test]
fn relayed_messages_are_converted_to_the_format_of_each_target() {
    const OLD: &str = "<14>Jan  2 03:04:05 host app[7]: text";
    const NEW: &str = "<165>1 2026-03-04T05:06:07.8Z host app 7 id [a b=\"\\]\"] text";
    let cases = [
        ("", OLD, OLD),
        ("", NEW, NEW),
        ("format raw", NEW, "text"),
        ("format short", OLD, "<6>text"),
        ("format priority", NEW, "<165>text"),
        ("format priority", "plain", "<128>plain"),
        ("format local", OLD, "<14>Jan  2 03:04:05 app[7]: text"),
        ("format rfc3164", NEW, "<165>Mar  4 05:06:07 host app[7]: text"),
        ("format rfc5424", "<14>1 - - - - - - text", "<14>1 - 127.0.0.1 - - - - text"),
        ("format iso", NEW, "2026-03-04T05:06:07.8Z text"),
        ("format timed", NEW, "<5>2026-03-04T05:06:07.8Z text"),
        ("local0\n option dont-parse-log\n#", OLD, OLD),
        ("format raw local0\n option dont-parse-log\n#", OLD, OLD),
        ("local0\n option host replace\n#", OLD, "<14>Jan  2 03:04:05 127.0.0.1 app[7]: text"),
        ("local0\n option host append\n#", OLD, "<14>Jan  2 03:04:05 host,127.0.0.1 app[7]: text"),
        ("local0\n option host keep\n#", "<14>text", "<14>text"),
        ("format short local0 debug notice\n#", "<8>text", "<5>text"),
    ];

    on_both(|mut site| {
        let inputs = cases.map(|_| lb_harness::loopback::free_port().unwrap());
        let section = |((format, ..), at): (&(&str, _, _), &SocketAddr)| {
            format!("log-forward r{}\n dgram-bind {at}\n log <1> {format} local0\n", at.port())
        };
        let collector = Collector::on(site.at[1]);
        site.start(&cases.iter().zip(&inputs).map(section).collect::<String>());
        for ((format, received, sent), at) in cases.into_iter().zip(inputs) {
            send_datagram(at, received);
            assert_eq!(collector.next(), sent, "{format}");
        }
        assert!(site.cli("show info").contains(&format!("CumRecvLogs: {}\n", cases.len())));
    });
}

#[test]
fn tcp_and_tls_input_is_relayed_to_a_tcp_target() {
    on_both(|mut site| {
        let pem = Ca::new(site.directory(), "ca.crt").issue("a.test", 2);
        let server = TcpListener::bind(site.at[2]).unwrap();
        site.start(&format!(
            "log-forward r
                 timeout client 1m
                 bind <0>
                 bind <1> ssl crt {}
                 log tcp@<2> format raw local0 notice",
            pem.display()
        ));

        let mut plain = connect(site.at[0]);
        plain.write_all(b"<13>one\n<14>filtered\n7 <13>two<13>thr").unwrap();
        let mut received = accept(&server);
        assert_eq!(read_until(&mut received, "two\n"), "one\ntwo\n");
        plain.write_all(b"ee\n").unwrap();
        assert_eq!(read_until(&mut received, "\n"), "three\n");

        let mut encrypted = Tls::new(None).handshake(site.at[1], |_| ()).unwrap();
        encrypted.write_all(b"<13>four\n").unwrap();
        assert_eq!(read_until(&mut received, "\n"), "four\n");

        plain.write_all(b"garbage\n").unwrap();
        assert_eq!(read_until(&mut plain, "\n"), "");
    });
}

#[test]
fn relay_follows_a_reload_and_applies_new_certificate_checks() {
    let mut site = Site::new();
    let pem = Ca::new(site.directory(), "ca.crt").issue("a.test", 2);
    let first = Collector::on(site.at[2]);
    let second = Collector::on(site.at[3]);
    let config = |target: &str, verify: &str| {
        let tls = format!("bind <1> ssl crt {} {verify}", pem.display());
        format!("log-forward r\n bind <0>\n dgram-bind <0>\n {tls}\n log {target} format raw local0")
    };

    site.start(&config("<2>", ""));
    let mut plain = connect(site.at[0]);
    let mut anonymous = Tls::new(None).handshake(site.at[1], |_| ()).unwrap();
    anonymous.write_all(b"<13>before\n").unwrap();
    assert_eq!(first.next(), "before");

    site.reload(&config("<3>", "verify required ca-file ca.crt"));
    plain.write_all(b"<13>stream\n").unwrap();
    assert_eq!(second.next(), "stream");
    send_datagram(site.at[0], "<13>datagram");
    assert_eq!(second.next(), "datagram");
    assert_eq!(read_until(&mut anonymous, "\n"), "", "the client without a certificate is disconnected");

    // A message that cannot fit in the buffer ends its connection.
    let _ = plain.write_all(&[b'<'; 20_000]);
    assert_eq!(read_until(&mut plain, "\n"), "");
}

#[test]
fn log_backend_skips_servers_that_are_down_and_hashes_messages() {
    on_both(|mut site| {
        let servers = [Collector::on(site.at[2]), Collector::on(site.at[3])];
        let backend = |name: &str, balance: &str| {
            format!("backend {name}\n mode log\n {balance}\n server a udp@<2>\n server b udp@<3>\n")
        };
        site.start(&format!(
            "log-forward r
                 dgram-bind <0>
                 log backend@sticky format raw local0
             log-forward h
                 dgram-bind <1>
                 log backend@hashed format raw local0
             {}{}",
            backend("sticky", "balance sticky"),
            backend("hashed", "balance log-hash field(1,-)\n hash-type map-based none"),
        ));

        for (command, server) in [("echo", 0), ("disable server sticky/a", 1), ("enable server sticky/a", 1)]
        {
            site.cli(command);
            send_datagram(site.at[0], &format!("<13>{command}"));
            assert_eq!(servers[server].next(), command);
        }

        for (message, server) in [("0-x", 0), ("0-y", 0), ("1-x", 1), ("1-y", 1)] {
            send_datagram(site.at[1], &format!("<13>{message}"));
            assert_eq!(servers[server].next(), message);
        }
    });
}

#[test]
fn log_backend_buffers_messages_until_its_tcp_server_is_reachable() {
    on_both(|mut site| {
        let config = "\
            frontend f
                bind <0>
                log backend@logs format raw local0
                log-format %HP
                http-request deny
            backend logs
                mode log
                server a <1> log-proto octet-count log-bufsize 32768";
        site.start(config);
        assert_eq!(get(site.at[0], "/early", &[]).status, 403);
        if site.is_lb() {
            // The changed line replaces the server, which must keep its queue.
            site.reload(&format!("{config} weight 2"));
        }
        let server = TcpListener::bind(site.at[1]).unwrap();
        assert_eq!(read_until(&mut accept(&server), "early"), "6 /early");
    });
}

#[test]
fn steps_and_profiles_select_the_lines_of_each_target() {
    on_both(|mut site| {
        let plain = Collector::on(site.at[2]);
        let profiled = Collector::on(site.at[3]);
        let origin = Origin::start(|_| response(200, "", ""));
        site.start(&format!(
            "log-profile p
                 log-tag tag
                 on error format failed
                 on connect drop
                 on http-req format \"rule %HP\"
                 on any sd [x@1]
             frontend f
                 bind <0>
                 log <2> format raw local0
                 log <3> format rfc5424 profile p local0
                 log-format %OG
                 log-steps accept,request,connect,response
                 tcp-request connection do-log
                 http-request deny if {{ path /no }}
                 http-request do-log
                 http-after-response do-log if {{ status 403 }}
                 default_backend b
             backend b
                 server s {}",
            origin.address
        ));

        // Returns the tag, the structured data and the text of an RFC 5424 message.
        let parts = || {
            let line = profiled.next();
            let fields: Vec<&str> = line.splitn(7, ' ').collect();
            format!("{} {}", fields[3], fields[6])
        };

        get(site.at[0], "/a", &[]);
        get(site.at[0], "/no", &[]);
        exchange(&mut connect(site.at[0]), "bad\r\n\r\n");
        let start = "tcp-req-conn txn_accept txn_request";
        let steps = format!(
            "{start} http-req txn_connect txn_response {start} http-after-res tcp-req-conn sess_error"
        );
        for step in steps.split(' ') {
            assert_eq!(plain.next(), step);
            match step {
                "txn_connect" => {}
                "http-req" => assert_eq!(parts(), "tag - rule /a"),
                "sess_error" => assert_eq!(parts(), "tag - failed"),
                _ => assert_eq!(parts(), format!("tag [x@1] {step}")),
            }
        }
    });
}

#[test]
fn do_log_can_name_its_own_profile() {
    on_newer(|mut site| {
        let collector = Collector::on(site.at[1]);
        site.start(
            "log-profile p
                 on any format own
             frontend f
                 bind <0>
                 log <1> format raw local0
                 log-format usual
                 http-request do-log profile p
                 http-request deny",
        );
        get(site.at[0], "/", &[]);
        assert_eq!([collector.next(), collector.next()], ["own", "usual"]);
    });
}

#[test]
fn descriptors_get_a_syslog_header_by_default() {
    on_both(|mut site| {
        site.start("frontend f\n bind <0>\n log stderr local0\n log-format marker\n http-request deny");
        get(site.at[0], "/", &[]);
        wait::until("the line", || site.messages().contains("marker"));
        assert!(site.messages().lines().any(|line| line.starts_with("<134>") && line.ends_with("]: marker")));
    });
}

#[test]
fn the_default_length_applies_only_to_datagrams() {
    let mut site = Site::new();
    let collector = Collector::on(site.at[1]);
    let server = TcpListener::bind(site.at[2]).unwrap();
    site.start(
        "frontend f
             bind <0>
             log <1> format raw local0
             log tcp@<2> format raw local0
             log stderr format raw local0
             log stderr len 100 format raw local0
             log-format %[var(txn.x)]
             http-request set-var(txn.x) req.hdr(x)
             http-request return",
    );
    let value = "x".repeat(5000);
    get(site.at[0], "/", &[("x", value.as_str())]);

    assert_eq!(collector.next().len(), 1023);
    assert_eq!(read_until(&mut accept(&server), "\n"), format!("{value}\n"));
    wait::until("the lines", || site.messages().contains(&format!("{value}\n{}\n", &value[..99])));
}

#[test]
fn lines_wait_for_a_reader_that_pauses() {
    log_to_a_pausing_reader("unix@log.sock");
}

#[test]
fn lines_wait_for_a_datagram_server_that_pauses() {
    log_to_a_pausing_reader("backend@logs");
}

fn log_to_a_pausing_reader(target: &str) {
    // The kernel queues far fewer datagrams.
    const COUNT: usize = 1500;
    let mut site = Site::new();
    let reader = UnixDatagram::bind(site.path("log.sock")).unwrap();
    reader.set_read_timeout(Some(TIMEOUT)).unwrap();
    let config = format!(
        "backend logs
             mode log
             server s uxdg@log.sock
         frontend f
             bind <0>
             log {target} format raw local0 info
             log-format %HP
             http-request return"
    );
    site.start(&config);
    for number in 0..COUNT {
        if number == COUNT / 2 {
            site.reload(&format!("{config} status 200"));
        }
        get(site.at[0], &format!("/{number}"), &[]);
    }

    let mut buffer = [0; 1024];
    let mut number = 0;
    while number < COUNT {
        let length = reader.recv(&mut buffer).unwrap();
        if buffer.starts_with(b"/") {
            assert_eq!(String::from_utf8_lossy(&buffer[..length]), format!("/{number}\n"));
            number += 1;
        }
    }
    assert!(site.cli("show info").contains("DroppedLogs: 0\n"));
}

#[test]
fn backing_file_keeps_the_ring_and_the_previous_run() {
    let mut site = Site::new();
    std::fs::create_dir(site.path("jail")).unwrap();
    let jail = if Need::Root.is_met() { "global\n chroot jail\n user nobody\n" } else { "" };
    let config = format!(
        "{jail}ring r
             size 32k
             backing-file ring.log
         frontend f
             bind <0>
             log ring@r local0
             log-format %HP
             http-request deny"
    );

    let content = |site: &Site, name: &str| std::fs::read_to_string(site.path(name)).unwrap_or_default();
    for path in ["/first", "/second"] {
        site.start(&config);
        get(site.at[0], path, &[]);
        wait::until("the file", || content(&site, "ring.log") == format!("{path}\n"));
    }
    assert_eq!(content(&site, "ring.log.bak"), "/first\n");
}

#[test]
fn wrong_references_are_reported() {
    let site = Site::new();
    for (config, error) in [
        ("frontend f\n bind <0>\n log backend@b local0", "unknown log backend 'b'"),
        ("listen f\n bind <0>\n log backend@f local0", "incompatible log backend 'f'"),
        ("frontend f\n bind <0>\n log stdout profile p local0", "unknown log-profile 'p'"),
        ("frontend f\n bind <0>\n http-request do-log profile p", "profile 'p' is invalid"),
        ("frontend f\n bind <0>\n log-steps never", "invalid log step name (never)"),
        ("frontend f\n mode log\n bind <0>", "only applicable on proxies with backend capability"),
        ("backend b\n mode log\n balance leastconn", "only supports 'roundrobin'"),
    ] {
        let message = site.check(config).unwrap_err();
        assert!(message.contains(error), "{message}");
    }
}

#[test]
fn hash_of_a_log_backend_may_itself_log() {
    let mut site = Site::new();
    let collector = Collector::on(site.at[1]);
    site.start(
        "frontend f
             bind <0>
             log backend@b format raw local0
             log-format %HP
             http-request return
         backend b
             mode log
             balance log-hash debug(key)
             server s udp@<1>
             server t udp@<1>",
    );
    get(site.at[0], "/a", &[]);
    assert_eq!(collector.next(), "/a");
    assert!(site.cli("show events buf0").contains("[debug] key: type=str </a>"));
}

#[test]
fn proxies_share_the_descriptors_of_their_log_targets() {
    const BACKENDS: usize = 200;
    let backends: Vec<String> = (0..BACKENDS).map(|n| format!("backend b{n}\n log global\n")).collect();
    let site = Site::running(&format!(
        "global
             log stdout local0
             log <1> local0
             log unix@log.sock local0
         frontend f
             bind <0>
         {}",
        backends.concat()
    ));

    let info = site.cli("show info");
    let pid = info.lines().find_map(|line| line.strip_prefix("Pid: ")).unwrap();
    let descriptors = std::fs::read_dir(format!("/proc/{pid}/fd")).unwrap().count();
    assert!(descriptors < BACKENDS, "{descriptors}");
}

#[test]
fn log_global_adds_its_targets_once() {
    let cases = [
        ("log global", "log global", 1),
        ("", "log global\n log global", 1),
        ("log global\ndefaults derived from base\n log global", "", 1),
        ("log global", "no log\n log global", 1),
        ("log global", "log <1> format raw local0\n log global", 2),
        ("log <1> format raw local0", "log <1> format raw local0", 2),
    ];

    on_both(|mut site| {
        for (inherited, own, copies) in cases {
            site.start(&format!(
                "global
                     log <1> format raw local0
                 log-forward relay
                     dgram-bind <2>
                     log global
                     log global
                 defaults base
                     mode http
                     {inherited}
                 frontend f
                     bind <0>
                     {own}
                     log-format %HP
                     http-request return"
            ));

            let collector = Collector::on(site.at[1]);
            for text in ["/first", "/second"] {
                get(site.at[0], text, &[]);
                for _ in 0..copies {
                    assert_eq!(collector.next(), text, "{inherited}, {own}");
                }
                send_datagram(site.at[2], "<14>relayed");
                assert_eq!(collector.next(), "relayed", "{inherited}, {own}");
            }
        }
    });
}

#[test]
fn cookie_flags_are_logged_without_a_response_from_a_server() {
    on_both(|mut site| {
        let collector = Collector::on(site.at[1]);
        site.start(
            "listen l
                 bind <0>
                 log <1> format raw local0
                 log-format '%tsc %B'
                 cookie id insert
                 retries 0
                 http-request deny if { path /deny }
                 use_backend passive if { path /passive }
                 server s <2> cookie s
             backend passive
                 cookie id",
        );

        for (path, cookie, state) in [
            ("/", "a=b", "SCNN"),
            ("/", "id=s", "SCVN"),
            ("/deny", "a=b", "PRNN"),
            ("/deny", "id=s", "PRVN"),
            ("/passive", "a=b", "SC--"),
        ] {
            get(site.at[0], path, &[("cookie", cookie)]);
            assert_eq!(&collector.next()[..4], state);
        }
    });
}

#[test]
fn dontlog_normal_keeps_the_default_line() {
    let origin = Origin::start(|_| response(200, "", ""));
    on_both(|mut site| {
        for mode in ["http", "tcp"] {
            site.start(&format!(
                "listen l
                     mode {mode}
                     bind <0>
                     log <1> format raw local0
                     option dontlog-normal
                     server s {}",
                origin.address
            ));
            let collector = Collector::on(site.at[1]);
            get(site.at[0], "/", &[]);
            assert!(collector.next().starts_with("Connect from"));
        }
    });
}

#[test]
fn log_send_hostname_does_not_affect_format_local() {
    on_both(|mut site| {
        for (format, has_hostname) in [("", true), ("format rfc3164", true), ("format local", false)] {
            let collector = Collector::on(site.at[1]);
            site.start(&format!(
                "global
                     log-send-hostname edge1
                 frontend f
                     bind <0>
                     log <1> {format} local0 info
                     log-format %HP
                     http-request return status 200"
            ));
            get(site.at[0], "/page", &[]);

            // Skip what the previous process has logged while it stopped.
            let mut messages = std::iter::repeat_with(|| collector.next());
            let message = messages.find(|message| message.ends_with("/page")).unwrap();
            assert_eq!(message.contains(" edge1 "), has_hostname, "{message}");
        }
    });
}

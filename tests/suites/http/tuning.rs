//! `global` settings that change how connections and messages are handled.

use crate::servers::sockets::{PREFACE, SS, read_frame, sockets};
use crate::support::client::{Tls, get};
use crate::support::compare::{Collector, GET, connect, exchange, on_both, on_newer, read_until};
use crate::support::{TIMEOUT, message::response, origin::Origin, pki::Ca, site::Site};
use lb_harness::{host::Need, skip, wait};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener};

#[test]
fn protocol_workarounds_relax_the_defaults() {
    on_both(|mut site| {
        let origin = Origin::start(|_| response(200, "", ""));
        let all = "h1-accept-payload-with-any-method\n h1-do-not-close-on-insecure-transfer-encoding\n \
                   h2-workaround-bogus-websocket-clients";
        for (settings, is_on) in [("", false), (all, true)] {
            site.start(&format!("global\n {settings}\nlisten l\n bind <0>\n server s {}", origin.address));
            let head = exchange(&mut connect(site.at[0]), "GET / HTTP/1.0\r\ncontent-length: 1\r\n\r\nx");
            // HAProxy 3.2.26 closes the connection without sending its 413.
            assert!(head.contains(if is_on { " 200" } else { " 413" }) || !(is_on || site.is_lb()), "{head}");

            let both = "POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 9\r\ntransfer-encoding: chunked\r\n\r\n0\r\n\r\n";
            assert_eq!(exchange(&mut connect(site.at[0]), both).contains("connection: close"), !is_on);

            let mut client = connect(site.at[0]);
            client.write_all(PREFACE).unwrap();
            let announces_websocket =
                read_frame(&mut client, 4).unwrap().chunks(6).any(|one| one == [0, 8, 0, 0, 0, 1]);
            assert_eq!(announces_websocket, !is_on);
        }

        let posts = origin.requests("/").into_iter().filter(|request| request.method == "POST");
        assert_eq!(posts.map(|post| post.header("content-length").is_some()).collect::<Vec<_>>(), [false; 2]);
    });
}

#[test]
fn logged_uris_and_cookies_have_configurable_limits() {
    on_both(|mut site| {
        let collector = Collector::on(site.at[1]);
        site.start(
            "global
                 tune.http.logurilen 2048
                 tune.http.cookielen 80
             frontend f
                 bind <0>
                 log <1> len 4096 format raw local0
                 capture cookie c len 200
                 log-format \"%r|%CC\"
                 default_backend b
             backend b",
        );
        get(site.at[0], &"/a".repeat(2000), &[("cookie", &format!("c={}", "v".repeat(200)))]);
        assert_eq!(collector.next().split('|').map(str::len).collect::<Vec<_>>(), [2048, 80]);
    });
}

#[test]
fn socket_buffers_have_the_configured_sizes() {
    let Some(_) = SS.require() else { return };
    on_both(|mut site| {
        let origin = Origin::start(|_| response(200, "", ""));
        site.start(&format!(
            "global
                 tune.rcvbuf.client 10000
                 tune.sndbuf.client 11000
                 tune.rcvbuf.server 12000
                 tune.sndbuf.server 13000
                 tune.rcvbuf.frontend 14000
                 tune.sndbuf.frontend 15000
             listen l
                 bind <0>
                 server s {}
             log-forward r
                 dgram-bind <1>
                 log <2> local0",
            origin.address
        ));

        let mut client = connect(site.at[0]);
        exchange(&mut client, GET);
        // The kernel reports twice the requested size.
        for (options, filter, expected) in [
            ("-tm", format!("src {}", site.at[0]), ["rb20000", "tb22000"]),
            ("-tm", format!("dst {}", origin.address), ["rb24000", "tb26000"]),
            ("-ulm", format!("src {}", site.at[1]), ["rb28000", "tb30000"]),
        ] {
            let report = sockets(options, &filter);
            assert!(expected.iter().all(|size| report.contains(size)), "{report}");
        }
    });
}

#[test]
fn notsent_lowat_limits_the_unsent_data_of_a_slow_client() {
    const BODY_SIZE: usize = 8 << 20;

    let Some(_) = SS.require() else { return };
    on_both(|mut site| {
        let origin = Origin::start(|_| response(200, "", &"x".repeat(BODY_SIZE)));
        site.start(&format!(
            "global\n tune.notsent-lowat.client 16384\nlisten l\n bind <0>\n server s {}",
            origin.address
        ));

        let mut client = connect(site.at[0]);
        exchange(&mut client, GET);
        let unsent = || {
            let report = sockets("-ti", &format!("src {}", site.at[0]));
            report
                .split_once("notsent:")
                .and_then(|(_, rest)| rest.split_whitespace().next()?.parse::<u32>().ok())
        };
        wait::until("a full window", || unsent().is_some());
        std::thread::sleep(std::time::Duration::from_millis(200));
        // The queue can be empty for a moment, if the proxy is waiting for a CPU.
        let queued = wait::for_some("unsent data", unsent);
        assert!(queued < 200_000, "{queued} bytes are unsent");

        // A proxy that had abandoned the response would also queue little.
        client.read_exact(&mut vec![0; BODY_SIZE]).unwrap();
    });
}

/// Downloads 200 KB over TLS and returns the length of each record.
fn record_lengths(from: SocketAddr) -> Vec<usize> {
    let mut stream = Tls::new(None).handshake(from, |_| ()).unwrap();
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n").unwrap();
    // Each read returns the content of one record.
    std::iter::from_fn(|| stream.read(&mut [0; 20_000]).ok().filter(|length| *length > 0)).collect()
}

#[test]
fn tls_records_stay_within_their_limits() {
    on_both(|mut site| {
        let pem = Ca::new(site.directory(), "ca.crt").issue("a.test", 2);
        let origin = Origin::start(|_| response(200, "", &"x".repeat(200_000)));
        site.start(&format!(
            "global
                 tune.ssl.maxrecord 1400
                 tune.ssl.hard-maxrecord 4000
             listen l
                 bind <0> ssl crt {}
                 server s {}",
            pem.display(),
            origin.address
        ));
        let lengths = record_lengths(site.at[0]);
        assert!(lengths.iter().sum::<usize>() > 200_000);
        assert!(lengths[0] <= 1400 && lengths.iter().all(|length| *length <= 4000), "{lengths:?}");
        assert!(!site.is_lb() || lengths.contains(&4000));
    });
}

#[test]
fn a_variable_that_exceeds_its_scopes_limit_fails_the_request() {
    let site = Site::running(
        "global
             tune.vars.txn-max-size 500
         frontend f
             bind <0>
             http-request set-var(txn.a) hdr(action)
             http-request set-var(sess.a) hdr(session)
             http-request deny if { hdr(converter),set-var(txn.b) -m str x }
             http-request deny if { var(txn.a) -m beg v } || { var(txn.b) -m beg v } || { var(sess.a) -m beg v }
             http-request return",
    );
    let statuses = |size| {
        ["action", "converter", "session"]
            .map(|name| get(site.at[0], "/", &[(name, &"v".repeat(size))]).status)
    };
    assert_eq!(statuses(100), [403, 403, 403]);
    assert_eq!(statuses(900), [500, 500, 403]);
}

#[test]
fn tolerated_violations_end_a_connection_at_the_threshold() {
    let mut site = Site::new();
    let origin = Origin::start(|_| response(200, "bad\x7fname: 1\n", ""));
    site.start(&format!(
        "global
             tune.h1.fe.glitches-threshold 4
             tune.h1.be.glitches-threshold 1
         listen l
             bind <0>
             engine native
             option accept-unsafe-violations-in-http-request
             option accept-unsafe-violations-in-http-response
             server s {}",
        origin.address
    ));

    let mut client = connect(site.at[0]);
    let closes = [(); 3].map(|()| {
        exchange(&mut client, "GET /\u{e9} HTTP/1.1\r\nhost: a\r\n\r\n").contains("connection: close")
    });
    assert_eq!((closes, origin.connections().len()), ([false, false, true], 3));
}

#[test]
fn health_checks_can_avoid_the_local_command() {
    on_both(|mut site| {
        // The version and command byte of a PROXY protocol v2 header.
        const LOCAL: u8 = 0x20;
        const PROXY: u8 = 0x21;
        for (setting, command, address) in
            [("", LOCAL, site.at[1]), ("pp2-never-send-local", PROXY, site.at[2])]
        {
            let server = TcpListener::bind(address).unwrap();
            site.start(&format!(
                "global\n {setting}\nbackend b\n server s {} check send-proxy-v2",
                server.local_addr().unwrap()
            ));

            let (mut check, _) = server.accept().unwrap();
            let mut header = [0; 13];
            check.set_read_timeout(Some(TIMEOUT)).unwrap();
            check.read_exact(&mut header).unwrap();
            assert_eq!(header[12], command);
        }
    });
}

#[test]
fn privileged_source_ports_can_be_rejected() {
    if !skip::unless(&[Need::Root]) {
        return;
    }
    on_both(|mut site| {
        site.start(
            "global\n harden.reject-privileged-ports.tcp on\nfrontend f\n bind <0>\n http-request return",
        );
        let socket = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).unwrap();
        (900..1024)
            .find(|port| socket.bind(&SocketAddr::new(site.at[0].ip(), *port).into()).is_ok())
            .unwrap();
        // The reset may arrive before `connect` returns.
        let _ = socket.connect(&site.at[0].into());
        assert_eq!(exchange(&mut std::net::TcpStream::from(socket), GET), "");
        assert_eq!(get(site.at[0], "/", &[]).status, 200);
    });
}

#[test]
fn payload_of_a_command_may_exceed_the_buffer_size() {
    on_newer(|mut site| {
        site.start(
            "global\n tune.cli.max-payload-size 65536\nfrontend f\n bind <0>\n http-request return hdr x %[path,map(virt@m)]",
        );
        let add = |count: usize| {
            let mut socket = std::os::unix::net::UnixStream::connect(site.path("admin.sock")).unwrap();
            let entries: String = (0..count).map(|n| format!("/{n:06} {count}\n")).collect();
            let _ = socket.write_all(format!("add map virt@m <<\n{entries}\n").as_bytes());
            read_until(&mut socket, "\n")
        };
        assert_eq!(add(4000), "\n");
        // HAProxy 3.4.7 stops adding entries after its first buffer.
        let last = if site.is_lb() { "/003999" } else { "/000999" };
        assert_eq!(get(site.at[0], last, &[]).header("x"), Some("4000"));
        assert!(add(8000) != "\n" || !site.is_lb());
    });
}

#[test]
fn pipes_have_the_configured_size() {
    let origin = Origin::start(|_| response(200, "", &"x".repeat(1 << 20)));
    let config = format!(
        "global
             tune.pipesize 131072
         listen l
             mode tcp
             option splice-response
             bind <0>
             server s {}",
        origin.address
    );
    let site = Site::running(&config);
    assert_eq!(get(site.at[0], "/", &[]).text().len(), 1 << 20);
    let descriptors = std::fs::read_dir(format!("/proc/{}/fd", site.pid_of("worker"))).unwrap().flatten();
    let mut pipes = descriptors
        .filter(|fd| std::fs::read_link(fd.path()).is_ok_and(|to| to.to_string_lossy().starts_with("pipe:")));
    let size = |file: std::fs::File| nix::fcntl::fcntl(file, nix::fcntl::FcntlArg::F_GETPIPE_SZ).unwrap();
    assert!(pipes.any(|fd| std::fs::File::open(fd.path()).map(size).is_ok_and(|size| size == 131_072)));
}

#[test]
fn larger_http2_frames_can_be_announced_and_received() {
    on_both(|mut site| {
        site.start(
            "global
                 tune.bufsize 32768
                 tune.h2.max-frame-size 20000
             frontend f
                 bind <0>
                 http-request return",
        );
        let mut client = connect(site.at[0]);
        client.write_all(PREFACE).unwrap();
        assert!(read_frame(&mut client, 4).unwrap().chunks(6).any(|one| one == [0, 5, 0, 0, 0x4e, 0x20]));
        // A frame of an unknown type arrives in two parts, and a request follows it.
        client.write_all(&[&[0, 0x4e, 0x20, 0xee, 0, 0, 0, 0, 0][..], &[0; 19_000]].concat()).unwrap();
        assert_eq!(get(site.at[0], "/", &[]).status, 200);
        client
            .write_all(&[&[0; 1000][..], b"\0\0\x06\x01\x05\0\0\0\x01\x82\x86\x84\x41\x01a"].concat())
            .unwrap();
        assert!(read_frame(&mut client, 1).is_some());
    });
}

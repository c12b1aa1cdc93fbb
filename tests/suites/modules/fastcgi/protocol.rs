//! FastCGI against an application whose records the test chooses.

use super::read_request;
use crate::support::client::Connection;
use crate::support::compare::{Collector, GET, connect, on_both, read_until};
use crate::support::{TIMEOUT, site::Site};
use lb_harness::wait;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::net::UnixStream;

const END_REQUEST: u8 = 3;
const STDOUT: u8 = 6;
const STDERR: u8 = 7;

/// Starts the proxy with further lines for the `fcgi-app` section and after the `server` line.
fn start(site: &mut Site, section: &str, rest: &str) -> TcpListener {
    let listener = TcpListener::bind(site.at[3]).unwrap();
    site.start(&format!(
        "fcgi-app a
             docroot /srv
             {section}
         listen l
             bind <0>
             http-reuse always
             use-fcgi-app a
             server s <3> proto fcgi pool-purge-delay 1h {rest}"
    ));
    listener
}

fn accept(listener: &TcpListener) -> TcpStream {
    let (stream, _) = listener.accept().unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    stream
}

fn record(kind: u8, id: [u8; 2], content: &str) -> Vec<u8> {
    [&[1, kind, id[0], id[1], 0, content.len() as u8, 0, 0], content.as_bytes()].concat()
}

fn send(stream: &mut TcpStream, kind: u8, id: [u8; 2], content: &str) {
    stream.write_all(&record(kind, id, content)).unwrap();
}

fn end(stream: &mut TcpStream, id: [u8; 2]) {
    send(stream, END_REQUEST, id, &"\0".repeat(8));
}

#[test]
fn a_complete_response_does_not_wait_for_its_script() {
    let mut site = Site::new();
    let log = Collector::on(site.at[2]);
    let listener = start(&mut site, "log-stderr <2> local0", "");
    let mut kept = None;
    for (method, records, body) in [
        ("GET", &["Content-Length: 2\r\n\r\nok"][..], "ok"),
        ("GET", &["Transfer-Encoding: chunked\r\n\r\n2\r\nok\r\n0\r\n\r\n"], "ok"),
        ("GET", &["a: b\r\n\r\nok", ""], "ok"),
        ("GET", &["Status: 204\r\n\r\n"], ""),
        ("HEAD", &["Content-Length: 2\r\n\r\n"], ""),
    ] {
        let mut client = Connection::open(site.at[0], true, None).unwrap();
        let pending = client.start(method, "/", &[]);
        let stream = kept.get_or_insert_with(|| accept(&listener));
        let (id, _) = read_request(stream, b"/");
        for content in records {
            send(stream, STDOUT, id, content);
        }
        assert_eq!(pending.wait().unwrap().text(), body);

        send(stream, STDERR, id, "afterwards");
        end(stream, id);
        assert!(log.next().contains("afterwards"));
        wait::until("the release", || is_idle(&site));
    }
}

fn is_idle(site: &Site) -> bool {
    ["idle_conn_cur", "safe_conn_cur"].into_iter().any(|field| site.stat("l", "s", field) == "1")
}

#[test]
fn a_waiting_request_or_check_frees_another_backends_process() {
    for is_check in [false, true] {
        let mut site = Site::new();
        let other = "\nlisten other\n bind <1>\n use-fcgi-app a\n option httpchk\n timeout check 60s\n server s <3> proto fcgi";
        let options = if is_check { " check inter 1s disabled" } else { "" };
        let listener = start(&mut site, "", &format!("{other}{options}"));

        let mut clients = [connect(site.at[0]), connect(site.at[1])];
        clients[0].write_all(GET.as_bytes()).unwrap();
        let mut stream = accept(&listener);
        let (id, _) = read_request(&mut stream, b"/");
        send(&mut stream, STDOUT, id, "\r\n");
        end(&mut stream, id);
        wait::until("the release", || is_idle(&site));

        if is_check {
            site.cli("enable server other/s");
        } else {
            clients[1].write_all(GET.as_bytes()).unwrap();
        }
        assert_eq!(stream.read(&mut [0]).unwrap_err().kind(), std::io::ErrorKind::ConnectionReset);
    }
}

#[test]
fn unusual_responses_are_converted_as_by_haproxy() {
    on_both(|mut site| {
        let listener = start(&mut site, "", "pool-max-conn 0");
        for (output, expected) in [
            ("Status: 200\r\nStatus: 403\r\n\r\n", "HTTP/1.1 403"),
            ("Status: \r\n\r\n", "HTTP/1.1 200"),
            ("Transfer-Encoding: chunked\r\n\r\nplain", "HTTP/1.1 502"),
            ("bad name: 1\r\ngood: 2\r\n\r\n", "200 OK\r\ngood: 2"),
            ("Transfer-Encoding: chunked\r\n\r\n1\r\nx\r\n0\r\nsum: 1\r\n\r\n", "0\r\nsum: 1\r\n\r\n"),
        ] {
            let mut client = connect(site.at[0]);
            let mut reply = String::new();
            client.write_all(b"GET / HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n").unwrap();
            let mut stream = accept(&listener);
            let (id, _) = read_request(&mut stream, b"/");
            // One write, because the proxy may close the connection as soon as it has read the output.
            let records = [record(STDOUT, id, output), record(END_REQUEST, id, &"\0".repeat(8))];
            stream.write_all(&records.concat()).unwrap();
            client.read_to_string(&mut reply).unwrap();
            assert!(reply.contains(expected), "{reply}");
        }
    });
}

#[test]
fn parameters_follow_those_that_the_section_sets() {
    on_both(|mut site| {
        let section = "\
            path-info ^(/.+\\.php)(/.*)?$
            set-param REQUEST_URI /o.php/z?k if { path /uri }
            set-param SCRIPT_NAME /x.php if { path_beg /name }
            set-param a.b 1
            pass-header proxy";
        let listener = start(&mut site, section, "");
        for (path, pair, is_sent) in [
            ("/uri", "SCRIPT_FILENAME/srv/o.php", true),
            ("/uri", "QUERY_STRINGk", true),
            ("/name.php/a", "PATH_INFO", false),
            ("/", "A_B1", true),
            ("/", "HTTP_PROXYp", true),
        ] {
            let mut client = connect(site.at[0]);
            client
                .write_all(format!("GET {path} HTTP/1.1\r\nhost: a\r\nproxy: p\r\n\r\n").as_bytes())
                .unwrap();
            assert_eq!(read_request(&mut accept(&listener), pair.as_bytes()).1, is_sent, "{pair}");
            read_until(&mut client, "\r\n");
        }

        site.check(
            "fcgi-app a\n docroot /srv\nlisten l\n bind <1>\n filter fcgi-app a\n server s <3> proto fcgi",
        )
        .unwrap();
    });
}

#[test]
fn the_first_request_of_each_connection_has_the_id_1() {
    on_both(|mut site| {
        let listener = start(&mut site, "no option keep-conn", "");
        let mut open = Vec::new();
        for _ in 0..2 {
            let mut client = connect(site.at[0]);
            client.write_all(b"GET /a.php HTTP/1.1\r\nhost: a\r\n\r\n").unwrap();
            let mut application = accept(&listener);
            assert_eq!(read_request(&mut application, b"a.php").0, [0, 1]);
            open.push((client, application));
        }
    });
}

#[test]
fn a_unix_socket_has_the_port_zero() {
    on_both(|mut site| {
        let listener = start(&mut site, "", "\n bind unix@front.sock");
        let mut client = UnixStream::connect(site.path("front.sock")).unwrap();
        client.write_all(b"GET /a.php HTTP/1.1\r\nhost: a\r\n\r\n").unwrap();
        assert!(read_request(&mut accept(&listener), b"SERVER_PORT0").1);
    });
}

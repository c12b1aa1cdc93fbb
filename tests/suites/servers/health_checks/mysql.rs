//! The login of `option mysql-check` with MySQL 8, whose server may request another authentication plugin.

use crate::support::{TIMEOUT, site::Site};
use lb_harness::wait;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};

const OK: &[u8] = b"\0\0\0\x02\0\0\0";
const DENIED: &[u8] = b"\xff\x15\x04#28000Access denied";
const QUIT: &[u8] = b"\x01";

/// The server's side of a check.
struct Login {
    site: Site,
    stream: TcpStream,
}

impl Login {
    /// Starts a check with the argument `mode`, and expects its login to name `plugin`.
    fn start(mode: &str, plugin: &str) -> Self {
        let mut site = Site::new();
        let listener = TcpListener::bind(site.at[1]).unwrap();
        site.start(&format!(
            "listen l
                 bind <0>
                 option mysql-check user u {mode}
                 server s <1> check inter 1h"
        ));
        let (stream, _) = listener.accept().unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();

        let mut login = Self { site, stream };
        login.send(0, b"\x0a8.4.0\0");
        assert!(login.receive(1).ends_with(format!("u\0\0{plugin}\0").as_bytes()));
        login
    }

    fn send(&mut self, sequence: u8, payload: &[u8]) {
        let header = [u8::try_from(payload.len()).unwrap(), 0, 0, sequence];
        self.stream.write_all(&[&header[..], payload].concat()).unwrap();
    }

    fn receive(&mut self, sequence: u8) -> Vec<u8> {
        let mut header = [0_u8; 4];
        self.stream.read_exact(&mut header).unwrap();
        assert_eq!(header[3], sequence);
        let mut payload = vec![0; usize::from(header[0])];
        self.stream.read_exact(&mut payload).unwrap();
        payload
    }

    fn expect_result(self, status: &str) {
        let Self { site, stream } = self;
        drop(stream);
        wait::for_text(status, || site.stat("l", "s", "check_status"));
    }
}

#[test]
fn a_login_with_the_users_plugin_ends_with_quit() {
    let mut login = Login::start("post-80-sha2", "caching_sha2_password");
    login.send(2, b"\x01\x03");
    login.send(3, OK);
    assert_eq!(login.receive(0), QUIT);
    login.expect_result("L7OK");
}

#[test]
fn the_result_after_a_change_of_the_plugin_decides() {
    for (result, status) in [(OK, "L7OK"), (DENIED, "L7STS"), (&b"\x01\x04"[..], "L7RSP")] {
        let mut login = Login::start("post-80", "mysql_native_password");
        login.send(2, b"\xfecaching_sha2_password\0salt\0");
        assert_eq!(login.receive(3), b"\0");
        assert_eq!(login.receive(0), QUIT);
        login.send(4, result);
        login.expect_result(status);
    }
}

#[test]
fn an_unknown_plugin_fails_the_check() {
    let mut login = Login::start("post-80", "mysql_native_password");
    login.send(2, b"\xfeauth_gssapi_client\0");
    login.expect_result("L7RSP");
}

#[test]
fn a_malformed_response_fails_the_check() {
    let cases: [(&[u8], &str); 3] = [
        (b"", "Invalid MySQL authentication method switch request"),
        (b"\xfemysql_native_password", "Invalid MySQL authentication method switch request"),
        (b"\xff\x15", "Invalid MySQL error packet"),
    ];
    for (payload, text) in cases {
        let mut login = Login::start("post-80", "mysql_native_password");
        login.send(2, payload);
        wait::for_text(text, || login.site.stat("l", "s", "last_chk"));
    }
}

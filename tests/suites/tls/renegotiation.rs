//! A server that requests lb's certificate only after it has read a request, as IIS and Apache do in TLS 1.2.

use super::library::issue;
use crate::support::client::get;
use crate::support::compare::on_both;
use crate::support::site::Site;
use lb_harness::wait;
use std::fs::{self, File};
use std::io::Write;
use std::process::{Child, Command, Stdio};

/// `openssl s_server`, which renegotiates after the input `R`, and sends any other input to its client.
struct Server(Child);

impl Server {
    fn start(site: &Site) -> Self {
        let log = File::create(site.path("server.log")).unwrap();
        let child = Command::new("openssl")
            .args(["s_server", "-tls1_2", "-state", "-cert", "a.test.pem", "-CAfile", "ca.crt", "-accept"])
            .arg(site.at[1].to_string())
            .current_dir(site.directory())
            .stdin(Stdio::piped())
            .stdout(log.try_clone().unwrap())
            .stderr(log)
            .spawn()
            .unwrap();
        Self(child)
    }

    fn send(&mut self, input: &str) {
        self.0.stdin.as_mut().unwrap().write_all(input.as_bytes()).unwrap();
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Returns the status of a request during which the server renegotiates.
fn status(site: &mut Site, options: &str) -> u16 {
    site.start(&format!(
        "listen l
            bind <0>
            retries 0
            server s <1> ssl verify required ca-file ca.crt crt a.test.pem sni str(a.test) {options}"
    ));
    let mut server = Server::start(site);
    let log = || fs::read_to_string(site.path("server.log")).unwrap();
    wait::for_text("ACCEPT", log);

    let address = site.at[0];
    let client = std::thread::spawn(move || get(address, "/private", &[]).status);
    wait::for_text("GET /private", log);
    server.send("R\n");
    wait::until("the renegotiation", || client.is_finished() || log().matches("read finished").count() == 2);
    server.send("HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n");
    client.join().unwrap()
}

#[test]
fn a_server_may_renegotiate() {
    on_both(|mut site| {
        issue(&site);
        assert_eq!(status(&mut site, ""), 200);
    });
}

/// HAProxy 3.2 lacks these options, and 3.5.0 renegotiates despite a line's `no-renegotiate`.
#[test]
fn a_line_can_forbid_renegotiation() {
    let mut site = Site::new();
    issue(&site);
    assert_eq!(status(&mut site, "no-renegotiate"), 502);
    assert_eq!(status(&mut site, "no-renegotiate renegotiate"), 200);
}

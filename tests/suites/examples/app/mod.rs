//! Black-box tests of the application binary, against the example database and against Debian's
//! PostgreSQL.

mod database;
mod notebook;
mod outage;
mod repeats;

use lb_harness::{HttpResponse, Launch, Proxy, http_request, loopback};
use serde_json::Value;
use std::net::SocketAddr;

/// A running `lb-example-app` process.
struct App {
    program: Proxy,
    addr: SocketAddr,
}

impl App {
    fn start(url: &str, options: &[&str]) -> Self {
        let addr = loopback::free_port().unwrap();
        let mut launch = Launch::server(crate::built("lb-example-app"))
            .env("DB_PASSWORD", database::PASSWORD)
            .arg("--listen")
            .arg(addr.to_string())
            .arg("--database")
            .arg(url)
            .arg("--drain")
            .arg("0")
            .listening_on(addr);
        for option in options {
            launch = launch.arg(option);
        }
        Self { program: launch.start().unwrap(), addr }
    }

    /// Returns whether the application has reached its database and migrated it.
    fn is_ready(&self) -> bool {
        self.request("GET /api/notes", "").status == 200
    }

    fn request(&self, request: &str, body: &str) -> HttpResponse {
        http_request(self.addr, request, &["Content-Type: application/json"], body).unwrap()
    }
}

impl Drop for App {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", self.program.stderr());
        }
    }
}

fn json(response: &HttpResponse) -> Value {
    serde_json::from_slice(&response.body).unwrap_or_else(|_| panic!("no JSON: {}", response.text()))
}

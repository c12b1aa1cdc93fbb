//! Access rules judge a request by the worse of its sent form and its normal form.
//!
//! Most tests are tables of rules, each followed by its requests. A line of requests starts with their outcome: a status,
//! `closed`, or the name of the server that responds. Each request is a target, optionally after a host and `|`.

mod counters;
mod ordinary_sites;
mod protocols;
mod reports;
mod routes;
mod spellings;
mod variables;

use crate::support::compare::connect;
use crate::support::message::{Message, response};
use crate::support::origin::Origin;
use crate::support::site::Site;
use std::io::{BufReader, Write};
use std::net::SocketAddr;

/// Starts a server that responds with `name`, and reports the target and host that it has received in headers.
fn echo(name: &'static str) -> Origin {
    Origin::start(move |request| {
        let host = request.header("host").unwrap_or_default();
        response(200, &format!("x-target: {}\nx-host: {host}\n", request.target), name)
    })
}

/// Sends one HTTP/1.1 request exactly as written. Returns `None` if the connection closes instead.
fn send(to: SocketAddr, host: &str, target: &str) -> Option<Message> {
    let mut stream = connect(to);
    stream.write_all(format!("GET {target} HTTP/1.1\r\nhost: {host}\r\n\r\n").as_bytes()).unwrap();
    Message::read(&mut BufReader::new(stream), false)
}

/// Describes a response as in the tables. A server that has received another target or host is `rewritten`.
fn outcome(reply: Option<&Message>, host: &str, target: &str) -> String {
    let Some(reply) = reply else { return "closed".into() };
    match reply.header("x-target") {
        Some(seen) if seen == target && reply.header("x-host") == Some(host) => reply.text(),
        Some(_) => "rewritten".into(),
        None => reply.status.to_string(),
    }
}

/// Sends the requests of `table` in order, and describes those with an unexpected outcome.
fn mismatches(to: SocketAddr, table: &str) -> Vec<String> {
    let mut all = Vec::new();
    for line in table.lines() {
        let mut words = line.split_whitespace();
        let Some(expected) = words.next() else { continue };
        for request in words {
            let (host, target) = request.split_once('|').unwrap_or(("site.test", request));
            let actual = outcome(send(to, host, target).as_ref(), host, target);
            if actual != expected {
                all.push(format!("{request}: {actual} instead of {expected}"));
            }
        }
    }
    all
}

#[track_caller]
fn expect(site: &Site, table: &str) {
    let wrong = mismatches(site.at[0], table);
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// Runs each pair of rules and requests on a new proxy in the directory of `site`.
///
/// The rules continue a frontend whose default backend, `app`, has the server of that name. They may add sections, in
/// which `APP` and `OTHER` are the addresses of the servers `app` and `other`.
#[track_caller]
fn check_in(site: &mut Site, cases: &[(&str, &str)]) {
    let app = echo("app");
    let other = echo("other");
    let mut failures = Vec::new();
    for (rules, table) in cases {
        let config = format!(
            "backend app
                 server s APP
             frontend web
                 bind <0>
                 default_backend app
                 {rules}"
        );
        let config = config.replace("APP", &app.address.to_string());
        site.start(&config.replace("OTHER", &other.address.to_string()));

        let wrong = mismatches(site.at[0], table);
        if !wrong.is_empty() {
            failures.push(format!("{rules}\n=> {}", wrong.join("\n=> ")));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n\n"));
}

#[track_caller]
fn check(cases: &[(&str, &str)]) {
    check_in(&mut Site::new(), cases);
}

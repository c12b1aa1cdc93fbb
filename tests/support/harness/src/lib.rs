//! Shared harness for the integration tests.
//!
//! The tests in `tests/` treat the proxy as a black box: they start the real binary, send it raw
//! bytes and act as its backend server. This crate provides the building blocks:
//!
//! - [`Launch`] and [`Proxy`]: run lb or HAProxy in the foreground with a given configuration, and
//!   stop it by PID on drop;
//! - [`loopback`]: addresses and ports that no other test uses;
//! - [`host`]: probes what this machine permits, and [`skip`]: reports a test that cannot run on it;
//! - [`wait`]: waits for a condition;
//! - [`Client`]: sends raw bytes and records the reply and how the connection ends;
//! - [`http_request`]: sends one HTTP request and returns the [`HttpResponse`];
//! - [`command`]: sends one runtime API command and returns the response;
//! - [`OkServer`]: a server that responds `ok` to every request;
//! - [`Server`]: accepts connections, records their data and responds according to a [`Script`];
//! - [`NameServer`]: a DNS server with correct, delayed, invalid or missing responses;
//! - [`Syslog`]: a UDP log target that stores its messages, and [`HttpLog`]: a parser for
//!   `option httplog` lines;
//! - [`escape`]: converts between bytes and readable text;
//! - [`manual`]: checks the manual's generated files;
//! - [`layers`]: finds modules that depend on a higher layer.
//!
//! Every wait has a timeout and nothing asserts an absolute time: waiting means polling a condition
//! until a [`Duration`](std::time::Duration) has elapsed.
//!
//! ```no_run
//! use lb_harness::{Client, Launch, Script, Server, loopback};
//! use std::time::Duration;
//!
//! # fn main() -> std::io::Result<()> {
//! let server = Server::start(Script::answer(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"))?;
//! let front = loopback::free_port()?;
//! let config = format!(
//!     "defaults\n mode http\n timeout client 5s\n timeout connect 5s\n timeout server 5s\n\
//!      listen web\n bind {front}\n server s {}\n",
//!     server.addr()
//! );
//! let mut proxy = Launch::new("target/oracle/bin/haproxy").config(&config).listening_on(front).start()?;
//! let client = Client::connect(front)?;
//! client.send(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n")?;
//! assert!(client.wait_for(|received| received.bytes.ends_with(b"ok"), Duration::from_secs(5)));
//! assert!(proxy.is_running());
//! # Ok(())
//! # }
//! ```

pub mod cpu;
pub mod debian;
pub mod escape;
pub mod framing;
pub mod host;
pub mod layers;
pub mod leftovers;
pub mod listing;
pub mod loopback;
pub mod manual;
pub mod oracle;
pub mod regtest;
pub mod skip;
pub mod suite;
pub mod vtest;
pub mod wait;

mod client;
mod command;
mod connection;
mod http_client;
mod httplog;
mod launch;
mod nameserver;
mod ok_server;
mod output;
mod recorder;
mod rng;
mod server;
mod syslog;
#[cfg(test)]
mod tests;
mod threads;

pub use client::Client;
pub use command::{command, command_bytes};
pub use http_client::{HttpResponse, http_request, try_get, try_get_on};
pub use httplog::HttpLog;
pub use launch::{Launch, Proxy, wait_until_idle};
pub use nameserver::{DnsReply, NameServer};
pub use ok_server::OkServer;
pub use output::Output;
pub use recorder::{End, Received};
pub use rng::Rng;
pub use server::{Exchange, Script, Server, Step};
pub use syslog::Syslog;
pub use threads::{in_threads, spawn_detached};
pub use wait::eventually;

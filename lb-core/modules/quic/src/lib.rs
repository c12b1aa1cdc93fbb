//! HTTP/3 for clients (`bind quic4@`) and, in `upstream`, to servers.
//!
//! quinn-proto implements QUIC without I/O, lb-tls performs the handshake, and lb-wire has the HTTP/3 codec. One task
//! per listener and traffic thread owns a socket and drives its connections. Each request runs in a task of its own,
//! which reaches its stream through the connection's lock and leaves all sending to the socket's task.
//!
//! After the handshake, lb-proxy's `http::carried` admits the connection, and each request becomes a stream whose
//! `Carrier` is HTTP/3. After a reload that starts a new worker, `succession` forwards packets back to the old one.
//!
//! This crate is internal to lb, and its items may change in any release.

mod accept;
mod connection;
mod crypto;
mod endpoint;
mod outbox;
mod report;
mod routing;
mod send_buffer;
mod settings;
mod succession;
mod unstarted;
mod upstream;

use crypto::set_cluster_key;

use haproxy_cfg_parser::model::Mode;
use lb_proxy::base::sample::{Needs, Sample, Type};
use lb_proxy::model::module::{LinkHooks, Module};
use lb_proxy::model::sample::fetch::{fetch, plain};

/// The HTTP/3 module.
pub static MODULE: Module = Module {
    name: "quic",
    keywords: &[
        ("global", settings::KEYWORDS),
        ("global", upstream::settings::KEYWORDS),
        ("server", &["quic-cc-algo"]),
        ("proxy", &["quic-initial"]),
        ("bind", &["quic-cc-algo", "quic-force-retry"]),
    ],
    fetches: &[fetch("quic_enabled", Type::Bool, Needs::Nothing, |_, context| {
        let is_enabled = lb_tls::quic::is_available() && !context.config.global.disables_quic();
        plain(move |_| Some(Sample::Bool(is_enabled)))
    })],
    commands: &[report::SHOW_QUIC],
    compile: Some(settings::check),
    metrics: Some(report::metrics),
    datagrams: Some((Mode::Http, endpoint::spawn)),
    dialer: Some(upstream::build),
    links: Some(LinkHooks { offer: succession::offer, inherit: succession::inherit }),
    set_cluster_key: Some(set_cluster_key),
    ..Module::EMPTY
};

//! The syslog relay (`log-forward`, HAProxy manual 3.10) and the files of rings (`backing-file`).
//!
//! A `log-forward` section is compiled into a frontend, so its listeners have the same limits, TLS, reloads and
//! VIP leases as any other.

mod datagram;
mod framing;
mod header;
mod message;
mod ring_file;
mod stream;
#[cfg(test)]
mod tests;

pub(crate) use stream::spawn as spawn_stream;

use haproxy_cfg_parser::model::{LogForward, Mode};
use lb_proxy::model::module::Module;
use lb_proxy::model::proxy::Frontend;
use lb_wire::process;
use message::Message;
use std::net::IpAddr;
use std::sync::atomic::Ordering::Relaxed;

pub(crate) static MODULE: Module = Module {
    name: "syslog",
    sections: &["log-forward"],
    keywords: &[
        ("log-forward", &["backlog", "bind", "dgram-bind", "log", "maxconn", "option", "timeout"]),
        ("ring", &["backing-file"]),
    ],
    datagrams: Some((Mode::LOG, datagram::spawn)),
    task: Some(ring_file::TASK),
    grants: Some(ring_file::grants),
    ..Module::EMPTY
};

/// Returns the `log-forward` section from which `frontend` was compiled.
fn section(frontend: &Frontend) -> Option<&LogForward> {
    frontend.extras.as_ref()?.log_forward.as_deref()
}

/// Sends a message that arrived from `sender` to the log targets of `frontend`.
fn forward(frontend: &Frontend, received: &[u8], sender: Option<IpAddr>) {
    process::live().received_logs.fetch_add(1, Relaxed);
    let Some(section) = section(frontend) else { return };
    let Some(logger) = &frontend.log.logger else { return };

    let line = message::as_one_line(received);
    let mut message = if section.dont_parse_log { Message::unparsed(&line) } else { Message::parse(&line) };
    if !section.dont_parse_log
        && let Some(sender) = sender
    {
        message.apply_host_option(section.host.as_deref().unwrap_or("fill"), sender);
    }
    // A message without a priority passes every level filter.
    let level = message.priority.map_or(0, |priority| priority & 7);
    logger.relay(level, message.text, |settings, out| header::write(&message, settings, out));
}

//! Log messages for changes of a server's address, host name or state, with HAProxy's wording.

use super::Server;
use crate::model::log::LEVEL_NOTICE;
use crate::model::proxy::Backend;
use lb_wire::net::ServerAddress;
use std::net::SocketAddr;

fn emit(backend: &Backend, level: u8, line: &str) {
    if let Some(logger) = &backend.logger {
        logger.send(level, line.as_bytes());
    }
    tracing::info!(backend = backend.name, "{line}");
}

/// Logs a change of the server's address or port.
pub fn address_changed(backend: &Backend, server: &Server, from: &ServerAddress, to: SocketAddr, by: &str) {
    let mut changes = Vec::new();
    if from.ip() != Some(to.ip()) {
        let from = from.ip().map_or_else(|| "(none)".to_owned(), |ip| ip.to_string());
        changes.push(format!("IP changed from '{from}' to '{}'", to.ip()));
    }
    if from.port() != to.port() {
        // A server configured without a port uses the port that the client connected to. The log shows that
        // as port `+0`.
        let relative = if from.port() == 0 { "+" } else { "" };
        changes.push(format!("port changed from '{relative}{}' to '{}'", from.port(), to.port()));
    }
    let line = format!("{}/{}: {} by '{by}'.", backend.name, server.name, changes.join(", "));
    emit(backend, LEVEL_NOTICE, &line);
}

/// Logs a change of the server's host name.
pub fn renamed(backend: &Backend, server: &Server, from: &str, to: &str, by: &str) {
    let line = format!("{}/{} changed its FQDN from {from} to {to} by {by}", backend.name, server.name);
    emit(backend, LEVEL_NOTICE, &line);
}

/// Logs that the server's name resolves again.
pub fn resolves_again(backend: &Backend, server: &Server) {
    let title = format!("Server {}/{}", backend.name, server.name);
    emit(backend, LEVEL_NOTICE, &format!("{title} administratively READY thanks to valid DNS answer."));
}

//! Servers that receive a ring's lines over TCP, TLS or UNIX sockets (HAProxy manual 3.9, `ring`
//! and `server`).

use crate::base::log::ring::Ring;
use crate::model::connect::TransportOptions;
use crate::model::plan::{Context, server_address};
use haproxy_cfg_parser::pinned;
use haproxy_cfg_parser::{model, setting};
use lb_wire::net::ServerAddress;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

/// A `server` of a `ring` section. Each log line is sent to it once. Lines logged while it was unreachable
/// are sent first when it reconnects.
#[derive(Debug)]
pub struct Outlet {
    /// Qualified name, as `<ring>/<server>`.
    pub name: String,
    pub ring: Arc<Ring>,
    pub address: ServerAddress,
    /// The options with which connections are opened.
    pub transport: TransportOptions,
    /// TLS server name (`sni`).
    pub sni: Option<String>,
    /// Fingerprint of the `server` line's connection options.
    options_fingerprint: u64,
    /// Whether to use `log-proto octet-count` (RFC 6587 3.4.1) instead of newline framing (3.4.2).
    pub octet_count: bool,
    pub connect_timeout: Option<Duration>,
    pub server_timeout: Option<Duration>,
    /// Ring offset of the first byte not yet sent to this server.
    pub offset: Arc<AtomicU64>,
}

/// Callback that compiles a ring server's transport options and SNI name.
pub(crate) type TransportCompiler<'a> =
    &'a dyn Fn(&model::ServerLine, &mut Context<'_>) -> Result<(TransportOptions, Option<String>), String>;

impl Outlet {
    /// Compiles the servers of all rings, reusing each previous server whose settings are
    /// unchanged.
    pub(crate) fn all(
        sections: &[model::Ring],
        rings: &[Arc<Ring>],
        previous: &[Arc<Self>],
        compile_transport: TransportCompiler<'_>,
        context: &mut Context<'_>,
    ) -> Vec<Arc<Self>> {
        let mut outlets = Vec::new();
        for section in sections {
            let Some(ring) = rings.iter().find(|ring| ring.name == section.name) else { continue };
            for line in &section.servers {
                let name = format!("{}/{}", section.name, line.name);
                match Self::new(name.clone(), ring, section, line, previous, compile_transport, context) {
                    Ok(outlet) => {
                        let unchanged = previous.iter().find(|old| old.has_same_settings(&outlet));
                        outlets.push(unchanged.map_or_else(|| Arc::new(outlet), Arc::clone));
                    }
                    Err(reason) => context.error(&line.place, format!("'server {name}' : {reason}.")),
                }
            }
        }
        outlets
    }

    fn new(
        name: String,
        ring: &Arc<Ring>,
        section: &model::Ring,
        line: &model::ServerLine,
        previous: &[Arc<Self>],
        compile_transport: TransportCompiler<'_>,
        context: &mut Context<'_>,
    ) -> Result<Self, String> {
        let (transport, sni) = compile_transport(line, context)?;
        let protocol = line.words(setting::LOG_PROTO);
        let octet_count = match protocol.and_then(<[_]>::first).map(|word| word.display()) {
            None | Some("legacy") => false,
            Some("octet-count") => true,
            Some(other) => {
                return Err(format!(
                    "'log-proto' expects one of 'legacy' or 'octet-count' but got '{other}'"
                ));
            }
        };

        // A new server on an existing ring only receives lines logged from now on.
        let predecessor = previous.iter().find(|old| old.name == name && Arc::ptr_eq(&old.ring, ring));
        let offset = match predecessor {
            Some(predecessor) => Arc::clone(&predecessor.offset),
            None => Arc::new(AtomicU64::new(ring.end())),
        };
        let address = server_address(&line.address, context)?;
        let options = line.pinned_settings();
        let settings = pinned::hash(&(&line.source, &line.socks4, line.tcp_user_timeout, options));

        Ok(Self {
            name,
            ring: Arc::clone(ring),
            address,
            transport,
            sni,
            options_fingerprint: settings,
            octet_count,
            connect_timeout: section.connect,
            server_timeout: section.server,
            offset,
        })
    }

    fn has_same_settings(&self, other: &Self) -> bool {
        let settings = |outlet: &Self| {
            (outlet.octet_count, outlet.connect_timeout, outlet.server_timeout, outlet.options_fingerprint)
        };
        // A ring server that uses TLS always counts as changed on reload, because its certificate files may
        // have changed.
        let encrypted = |outlet: &Self| outlet.transport.encryption().is_some();
        self.name == other.name
            && !encrypted(self)
            && !encrypted(other)
            && Arc::ptr_eq(&self.ring, &other.ring)
            && self.address == other.address
            && settings(self) == settings(other)
    }
}

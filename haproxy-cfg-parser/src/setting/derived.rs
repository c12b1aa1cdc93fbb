//! Properties of a configuration that are derived from one or more settings.

use crate::ByteString;
use crate::model::{Address, BindOptions, Config, Global, Place, Proxy, ServerLine, Violations};
use crate::setting::{self, Adds, Key, Kind, Text};

impl Global {
    /// Returns whether `no-quic` or `tune.quic.listen off` disables the QUIC listeners.
    pub fn disables_quic(&self) -> bool {
        self.has(setting::NO_QUIC) || self.get(setting::QUIC_LISTEN) == Some(false)
    }

    /// Returns the set that the lines of `acceptable-http-request-violations` or its counterpart leave.
    pub fn acceptable_violations(&self, key: Key<Self, Text, Adds>) -> Violations {
        let lists = self.all(key).flatten();
        // The parser has reported an invalid list.
        lists.fold(Violations::ALL, |set, list| {
            set.edited(key.name, list.display()).unwrap_or(Violations::NONE)
        })
    }

    /// Returns whether a `setcap` line lists the capability `name`.
    pub fn keeps_capability(&self, name: &str) -> bool {
        self.items(setting::SETCAP).any(|kept| kept == name)
    }
}

impl Proxy {
    /// Returns whether the health checks use UDP (`option udp-check`).
    pub fn checks_over_udp(&self) -> bool {
        self.options.has(setting::OPTION_UDP_CHECK)
    }

    /// Returns the name, arguments and location of each `filter` line, in order.
    pub fn filter_lines(&self) -> Vec<(&'static str, &[ByteString], &Place)> {
        let mut lines = Vec::new();
        for (key, args, place) in self.lines() {
            if let Some(name) = key.filter_name() {
                lines.push((name, args, place));
            }
        }
        for filter in &self.otel {
            lines.push(("opentelemetry", &[], &filter.place));
        }
        lines.sort_by_key(|(.., place)| place.line);
        lines
    }
}

impl BindOptions {
    /// Returns whether `address` is a TCP port range so large that a socket per port and thread could exhaust the
    /// file descriptors.
    pub fn has_one_socket_per_port(&self, address: &Address) -> bool {
        const MAX_SHARED_PORTS: u64 = 256;
        address.port_count() > MAX_SHARED_PORTS && !self.has(setting::DGRAM)
    }

    /// Returns whether the line's addresses are `quic4@` or `quic6@`.
    pub fn is_quic(&self) -> bool {
        self.get(setting::DGRAM) == Some(setting::Datagrams::Quic)
    }
}

impl ServerLine {
    /// Returns whether the server's address selects QUIC.
    pub fn is_quic(&self) -> bool {
        self.get(setting::DGRAM) == Some(setting::Datagrams::Quic)
    }

    /// Returns whether the default connection of a health check uses QUIC. As in HAProxy, `addr` and `port` select
    /// TCP.
    pub fn is_checked_over_quic(&self) -> bool {
        let follows_traffic = self.check.addr.is_none() && self.check.port.is_none();
        self.is_quic() && self.get(setting::CHECK_PROTO).map_or(follows_traffic, |name| name == "quic")
    }
}

impl Config {
    /// Returns whether clients may use HTTP/2 (`tune.h2.fe.enabled`).
    pub fn serves_http2(&self) -> bool {
        self.global.get(super::H2_FE_ENABLED) != Some(false)
    }

    /// Returns whether a socket accepts runtime API commands. Every cluster node has one.
    pub fn has_runtime_socket(&self) -> bool {
        !self.global.stats_sockets.is_empty() || self.cluster.is_some()
    }

    /// Returns who may replace the configuration. A `cluster` section that allows pushes overrides `global`.
    /// Without a line in either, a cluster accepts restricted pushes, and a single machine none.
    pub fn shared_config(&self) -> setting::SharedConfig {
        let in_global = self.global.get(setting::SHARED_CONFIG);
        match &self.cluster {
            Some(cluster) if cluster.is_restricted => setting::SharedConfig::Restricted,
            Some(cluster) if cluster.shared_config => setting::SharedConfig::On,
            Some(cluster) if !cluster.refuses_pushes => {
                in_global.unwrap_or(setting::SharedConfig::Restricted)
            }
            _ => in_global.unwrap_or(setting::SharedConfig::Off),
        }
    }

    /// Returns the argument of `rollback-on`. A line in the `cluster` section overrides one in `global`.
    pub fn rollback_on(&self) -> Option<setting::RollbackLevel> {
        let in_cluster = self.cluster.as_ref().and_then(|cluster| cluster.rollback_on.as_deref());
        in_cluster.and_then(setting::RollbackLevel::parse).or(self.global.get(setting::ROLLBACK_ON))
    }

    /// Returns the section that defines the health check of `server`: its `healthcheck`, or else `backend`. Returns
    /// `None` if the named section does not exist.
    pub fn check_section<'a>(&'a self, server: &ServerLine, backend: &'a Proxy) -> Option<&'a Proxy> {
        match server.get(setting::HEALTHCHECK) {
            Some(name) => self.healthchecks.iter().find(|section| section.name == name),
            None => Some(backend),
        }
    }
}

//! TCP keep-alive (`option tcpka`, `option clitcpka`, `option srvtcpka`).

use super::Io;
use haproxy_cfg_parser::model::TcpProbes;
use socket2::{SockRef, TcpKeepalive};

/// TCP keep-alive settings, which make the kernel probe the peer of an idle connection (RFC 1122,
/// 4.2.3.6).
#[derive(Clone, Debug)]
pub struct Probes(TcpKeepalive);

impl Probes {
    /// Creates the settings from a proxy's configuration. Unset values keep the kernel's defaults.
    pub fn new(probes: &TcpProbes) -> Self {
        let mut settings = TcpKeepalive::new();
        if let Some(idle) = probes.idle {
            settings = settings.with_time(idle);
        }
        if let Some(interval) = probes.interval {
            settings = settings.with_interval(interval);
        }
        if let Some(count) = probes.count {
            settings = settings.with_retries(count);
        }
        Self(settings)
    }

    /// Enables keep-alive on a connection. Has no effect on Unix sockets, and values that the
    /// kernel rejects are ignored.
    pub fn apply(&self, io: &Io) {
        let fd = io.fd();
        let socket = SockRef::from(&fd);
        if socket.set_keepalive(true).is_ok() {
            let _ = socket.set_tcp_keepalive(&self.0);
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use std::time::Duration;
    use tokio::net::{TcpListener, TcpStream};

    #[test]
    fn keepalive_settings_are_applied() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build().unwrap();
        runtime.block_on(async {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let io = Io::Tcp(TcpStream::connect(listener.local_addr().unwrap()).await.unwrap());
            let fd = io.fd();
            let socket = SockRef::from(&fd);
            assert!(!socket.keepalive().unwrap());
            let usual = socket.tcp_keepalive_interval().unwrap();
            let idle = Some(Duration::from_secs(7));
            Probes::new(&TcpProbes { count: Some(3), idle, interval: None }).apply(&io);
            assert!(socket.keepalive().unwrap());
            assert_eq!(socket.tcp_keepalive_time().ok(), idle);
            assert_eq!(socket.tcp_keepalive_retries().unwrap(), 3);
            assert_eq!(socket.tcp_keepalive_interval().unwrap(), usual);
        });
    }
}

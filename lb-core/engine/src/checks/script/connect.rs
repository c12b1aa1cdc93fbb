//! Runs the `connect` step of a health check: selects the address, TLS and protocol, and opens the connection.
//!
//! A step is *implicit* if lb added it because the rules do not start with one. It then uses the check options of the
//! `server` line. `server.transport` holds the server's transport settings, and `way.http_versions` its HTTP versions. With
//! `check-reuse-pool`, a check can *borrow* an idle traffic connection instead of opening its own.

use super::{CheckTarget, RunningCheck, response_buffer};
use crate::checks::h2::{H2Check, uses_h2};
use crate::checks::udp::UdpCheck;
use lb_proxy::base::check::Report;
use lb_proxy::base::sample::{Sample, Type};
use lb_proxy::model::check::script::{Connect, Step};
use lb_proxy::model::connect::{Dialer, Gateway, OpenError};
use lb_proxy::upstream::borrowed::{Borrowed, borrow};
use lb_proxy::upstream::opening::{CheckDialOptions, ConnectParams, Header, TlsParams};
use lb_proxy::upstream::quic::dial_check;
use lb_tls::Connector;
use lb_wire::http::h2::Stream;
use lb_wire::net::ServerAddress;
use lb_wire::proxy_protocol::Style;
use std::sync::Arc;
use std::time::Instant;

impl RunningCheck<'_> {
    /// Opens the check's connection. `delays_ack` delays the final ACK of the TCP handshake, to save a packet. It
    /// is set if the check sends data or ends right after connecting.
    pub(super) async fn connect(
        &mut self,
        step: &Step,
        connect: &Connect,
        delays_ack: bool,
    ) -> Result<(), Report> {
        self.close();
        response_buffer(&mut self.input, &mut self.target.exchange).clear();
        self.is_eof = false;
        self.must_read = true;
        self.linger = connect.linger;

        let timeouts = self.target.timeouts;
        let check_timeout = timeouts.check.filter(|limit| !limit.is_zero());
        // As in HAProxy, `timeout connect` applies to a check only if `timeout check` is set too.
        let limit = timeouts.connect.filter(|limit| check_timeout.is_some() && !limit.is_zero());
        let now = Instant::now();
        let connect_deadline = now + limit.map_or(self.target.inter, |limit| limit.min(self.target.inter));
        self.deadline.set(Some(connect_deadline));

        let borrowed =
            if self.may_borrow(connect) { borrow(self.target.server, self.target.reuse) } else { None };
        match borrowed {
            Some(Borrowed::Http1(io, loan)) => {
                self.io = Some(io);
                self.loan = Some(loan);
            }
            Some(Borrowed::Http2(stream)) => self.h2 = Some(Box::new(H2Check::borrowed(stream))),
            None => self.dial(step, connect, delays_ack).await?,
        }

        if let Some(limit) = check_timeout {
            self.deadline.set(Instant::now().checked_add(limit));
        }
        Ok(())
    }

    /// Returns whether the check would connect exactly as traffic does, so that a pooled connection is equivalent.
    fn may_borrow(&self, connect: &Connect) -> bool {
        let CheckTarget { server, address, port, is_health_check, proxy_header, .. } = &self.target;
        let has_own_target = address.is_some() || port.is_some() || proxy_header.is_some();
        let has_same_tls = self.tls_connector(connect).is_some() == server.transport.encryption().is_some();
        server.transport.http_versions.gateway.is_none()
            && *is_health_check
            && self.script.http
            && connect.implicit
            && !has_own_target
            && has_same_tls
    }

    /// Opens a dedicated connection.
    async fn dial(&mut self, step: &Step, connect: &Connect, delays_ack: bool) -> Result<(), Report> {
        let address = self.address(connect);
        let transport = &self.target.server.transport;
        if self.script.is_udp {
            let opened = UdpCheck::open(&transport.check_route(address, false));
            self.udp = Some(Box::new(opened.map_err(|error| self.script.not_connected(step, error))?));
            return Ok(());
        }

        let via_socks =
            connect.via_socks4 || (self.inherits_server_options(connect) && transport.checks_via_socks);
        let tls = self.tls_connector(connect);
        if let Some(dialer) = self.dialer(connect) {
            let sni = connect.sni.clone().or_else(|| tls.as_ref()?.check_name.clone());
            let opened = dial_check(&*dialer, self.target.server, address, sni, &mut self.deadline).await;
            let stream = opened.map_err(|error| self.open_failure_report(step, error))?;
            self.h2 = Some(Box::new(H2Check::borrowed(stream)));
            return Ok(());
        }

        let params = ConnectParams {
            route: transport.check_route(address, via_socks),
            header: self.proxy_header(connect).map_or(Header::None, Header::WithoutClient),
            tls: tls.as_deref().map(|tls| TlsParams {
                connector: tls,
                name: connect.sni.clone().or_else(|| tls.check_name.clone()),
                protocols: connect.protocols.as_ref().or(tls.check_protocols.as_ref()),
                allow_early_data: false,
            }),
            health_check: Some(CheckDialOptions { delays_ack }),
            has_data: false,
            local_address: None,
        };

        let configured_h2 = self.configured_h2(connect);
        let gateway = self.gateway(connect);
        let early_data =
            if configured_h2 == Some(true) || gateway.is_some() { None } else { self.unsent.as_deref() };
        let opened = params.connect(early_data.unwrap_or_default(), &mut self.deadline).await;
        let (io, sent) = opened.map_err(|error| self.open_failure_report(step, error))?;
        if let Some(exchange) = &mut self.target.exchange {
            exchange.server_ends = (io.local_address(), io.peer_address());
        }

        if let Some(gateway) = gateway {
            let stream = Stream::carried_by(gateway.open(io, self.target.server, None));
            self.h2 = Some(Box::new(H2Check::borrowed(stream)));
        } else if self.script.http && uses_h2(&io, configured_h2) {
            self.h2 = Some(Box::new(H2Check::new(io, self.target.server.transport.http_versions.limits)));
        } else {
            if let Some(unsent) = &mut self.unsent {
                unsent.drain(..sent);
            }
            self.io = Some(io);
        }
        Ok(())
    }

    fn open_failure_report(&self, step: &Step, error: OpenError) -> Report {
        match error {
            OpenError::Connection(error) => self.script.not_connected(step, error),
            OpenError::Tls(failure) => self.script.handshake_failed(step, &failure.why),
        }
    }

    /// Returns whether a `connect` step uses the check options of the `server` line. Agent checks never do.
    fn inherits_server_options(&self, connect: &Connect) -> bool {
        (connect.implicit || connect.default) && self.target.is_health_check
    }

    /// Returns the server's QUIC transport if this connection uses it.
    fn dialer(&self, connect: &Connect) -> Option<Arc<dyn Dialer>> {
        let server = self.target.server;
        let inherits = self.inherits_server_options(connect) && connect.h2.is_none();
        if !inherits || !server.config.is_checked_over_quic() {
            return None;
        }
        server.transport.http_versions.quic.clone()
    }

    /// Returns whether the check is configured to use HTTP/2, or `None` if that is unspecified. The `connect`
    /// step's setting overrides the `server` line's.
    fn configured_h2(&self, connect: &Connect) -> Option<bool> {
        if connect.h2.is_none() && self.script.http && self.inherits_server_options(connect) {
            return self.target.server.transport.http_versions.checks;
        }
        connect.h2
    }

    /// Returns the protocol that replaces HTTP for a connection, such as FastCGI.
    fn gateway(&self, connect: &Connect) -> Option<Arc<dyn Gateway>> {
        let versions = &self.target.server.transport.http_versions;
        if !self.script.http {
            None
        } else if connect.is_fastcgi {
            versions.gateway.clone()
        } else if self.inherits_server_options(connect) && connect.h2.is_none() {
            versions.check_gateway.clone()
        } else {
            None
        }
    }

    /// Returns the TLS connector for this connection, or `None` for a plaintext check.
    pub(super) fn tls_connector(&self, connect: &Connect) -> Option<Arc<Connector>> {
        let tls = self.target.server.transport.tls.as_ref()?;
        let inherits = self.inherits_server_options(connect) && tls.for_checks;
        (connect.ssl || inherits || self.dialer(connect).is_some()).then(|| Arc::clone(tls))
    }

    /// Returns the PROXY protocol header required by the `connect` step, or else by the `server`
    /// line.
    fn proxy_header(&self, connect: &Connect) -> Option<Style> {
        if connect.send_proxy {
            Some(Style::of(&self.target.server.config).unwrap_or(Style { version: 1, ..Style::default() }))
        } else if connect.implicit || connect.default {
            self.target.proxy_header
        } else {
            None
        }
    }

    /// Returns the check's target: the step's address, else the server's check address, else its
    /// current address.
    fn address(&self, connect: &Connect) -> ServerAddress {
        let target = &self.target;
        let current = target.server.address();
        let base = connect.address.as_ref().or(target.address).unwrap_or(&current);
        let ServerAddress::Inet(base) = base else { return base.clone() };

        let computed = connect.port_expr.as_ref().and_then(|expr| {
            match expr.eval(target.exchange.as_deref()?)?.cast(Type::Int)? {
                Sample::Int(number) => u16::try_from(number).ok(),
                _ => None,
            }
        });
        let port_of = |address: &ServerAddress| match address {
            ServerAddress::Inet(address) => Some(address.port()),
            _ => None,
        };
        // The first non-zero port in this order applies.
        let port = [connect.port, computed, target.port, target.address.and_then(port_of), port_of(&current)];
        let mut address = *base;
        address.set_port(port.into_iter().flatten().find(|port| *port != 0).unwrap_or(0));
        ServerAddress::Inet(address)
    }
}

//! Releases the server connection at the end of a response, and keeps it for reuse where that is safe.
//!
//! A reusable connection goes to the thread's shared pool, or to the client's *private* pool if it carries that
//! client's identity. Any other connection is closed by dropping it.
//!
//! A server link is either an HTTP/1 socket that the exchange owns, or a stream. A stream belongs to an HTTP/2
//! connection or to a *carrier*: a module that implements the server's protocol, such as FastCGI or `engine pingora`.

use super::{Forwarded, Peer, Source};
use crate::base::http::connection_auth;
use crate::model::exchange::Cause;
use crate::model::proxy::Backend;
use crate::model::server::Server;
use crate::serve::http::exchange::Run;
use crate::serve::http::exchange::buffering::drain_buffered;
use crate::upstream::connection::{Private, Upstream};
use crate::upstream::{abandoned, pool, shared};
use haproxy_cfg_parser::model::HttpReuse;
use lb_wire::clock;
use lb_wire::http::Link;
use lb_wire::http::h1::{Body, Connection};
use lb_wire::http::message::Framing;
use lb_wire::net::Closing;
use std::sync::Arc;
use std::task::{Context, Waker};

/// Makes an HTTP/1 server connection close with a FIN instead of the usual reset.
pub(super) fn close_with_fin(server: &mut Link) {
    if let Link::Own(io) = server {
        io.set_closing(Closing::Brief);
    }
}

impl Run<'_> {
    /// Discards a response that a local reply replaces. As in HAProxy, a server's discarded bytes are counted as
    /// sent to the client.
    pub(crate) fn discard_response(&mut self, source: &mut Source) {
        if let Some(upload) = source.upload() {
            self.record_upload(upload);
        }
        if let Source::Server(_) = source {
            self.exchange.bytes_out += self.exchange.response.head_size() + self.arrived_body_size();
            self.discard_body(source, self.exchange.response.framing);
        }
    }

    /// Releases a server without forwarding the response body, whose head declared `framing`.
    pub(super) fn discard_body(&mut self, source: &mut Source, framing: Framing) {
        let is_complete = drain_buffered(&mut Body::new(framing), &mut self.work.server);
        self.release_server(source, is_complete);
    }

    /// Releases an HTTP/1 connection whose response has triggered a retry. The connection is kept for reuse if that
    /// response has arrived completely.
    #[cold]
    pub(super) fn release_for_retry(
        &mut self,
        backend: &Backend,
        upstream: Upstream,
        connection: Connection,
    ) {
        let response = &self.exchange.response;
        self.has_connection_auth |= connection_auth::is_used(&self.exchange.request, response);
        let is_complete = drain_buffered(&mut Body::new(response.framing), &mut self.work.server);
        if is_complete && !(connection.close || connection.upgrade || self.connection.doubtful) {
            self.keep_for_reuse(backend, upstream);
        }
    }

    /// Closes the server connection, or keeps it if the request was sent and the response `is_complete`.
    #[inline]
    pub(crate) fn release_server(&mut self, source: &mut Source, is_complete: bool) {
        let released = std::mem::take(source);
        let Source::Server(Forwarded { backend, mut upstream, ref upload, connection, framing }) = released
        else {
            return;
        };
        if upstream.io.is_multiplexed() && is_complete && upstream.io.is_http1() {
            // This is `engine pingora`, which presents an HTTP/1 connection as a stream and removes the last chunk.
            // HAProxy counts that chunk as one byte, so add it, unless the relay has done so for a filtered body.
            let is_unfiltered = self.exchange.server_connection.response_growth == 0;
            if self.exchange.response.framing == Framing::Chunked && is_unfiltered {
                self.exchange.bytes_out += 1;
            }
        }

        // Reuse requires that both messages have ended, and that the request's length was not ambiguous (`doubtful`).
        if is_complete
            && (upload.is_done() || upstream.io.has_declined_body(&mut Context::from_waker(Waker::noop())))
            && !(connection.close || connection.upgrade || self.connection.doubtful)
        {
            self.keep_for_reuse(&backend, *upstream);
        } else if self.exchange.termination.cause == Cause::Client {
            // The client has disconnected, but the server may still be working on the request.
            abandoned::release(upstream, &self.exchange, clock::now(), false);
        } else if matches!(self.exchange.termination.cause, Cause::Server | Cause::ClientTimeout)
            || (is_complete && framing == Framing::UntilClose)
        {
            close_with_fin(&mut upstream.io);
        }
    }

    /// Returns whether a connection to `server` is reserved for this client because it carries the client's identity,
    /// in a PROXY header or its source address. `http-reuse always` overrides that.
    ///
    /// HTTP/2 clients are an exception, because they would exceed the limit on reserved connections. Their
    /// server connections go to the shared pool, under a key that includes the client's identity.
    #[inline]
    pub(super) fn reserves_connection(&self, backend: &Backend, server: &Server) -> bool {
        server.receives_client_identity()
            && backend.http_reuse != HttpReuse::Always
            && !self.client.link.is_multiplexed()
    }

    /// Keeps the server connection for reuse if the configuration allows it.
    ///
    /// The connection of a stream is already in a pool, so this only records which clients may use it. If a carrier
    /// returns its socket, that socket is pooled like an HTTP/1 connection.
    fn keep_for_reuse(&mut self, backend: &Backend, mut upstream: Upstream) {
        if let Link::Stream(stream) = &upstream.io
            && let Some(server) = &self.exchange.server
        {
            // A connection that only this client may use must close when the client disconnects.
            if self.has_connection_auth
                || backend.http_reuse == HttpReuse::Never
                || (server.receives_client_identity() && backend.http_reuse != HttpReuse::Always)
            {
                self.client.private.get_or_insert_default().bind(
                    self.exchange.session.number,
                    server,
                    stream,
                );
            }
            let Some(carrier) = stream.carrier() else {
                // This HTTP/2 connection has now completed a request, which `http-reuse` takes into account.
                shared::mark_proven(server, stream, self.has_connection_auth);
                return;
            };
            if !(self.server_closes && upstream.io.is_http1()) {
                carrier.allow_reuse(self.has_connection_auth);
            }
            let Some(io) = carrier.release() else { return };
            upstream.io = Link::Own(io);
        }

        // Bytes after the body belong to no request, so the connection is unsafe to reuse.
        if self.server_closes || !self.work.server.is_empty() {
            return;
        }
        let Upstream { io: Link::Own(io), in_use, slot, reused, .. } = upstream else { return };
        // Before a retry, the slot has been detached and no longer names the server.
        let Some(server) = slot.server().or(self.exchange.server.as_ref()) else { return };
        // `slot` is released only after the connection is in the pool, so that `strict-maxconn` always counts it.
        if server.is_single_use() || self.exchange.server_marking.is_set() {
            return;
        }

        let is_private = self.reserves_connection(backend, server);
        let reuse_key = self.reuse_key.take();
        if self.has_connection_auth || backend.http_reuse == HttpReuse::Never || is_private {
            let must_preserve_auth = self.has_connection_auth && server.http_versions().gateway.is_none();
            // Other threads cannot close a private connection to make room under `strict-maxconn`.
            if server.transport().has_strict_maxconn && !must_preserve_auth {
                return;
            }
            let limit =
                self.exchange.frontend.extras.as_ref().and_then(|extras| extras.max_private_connections);
            let connection =
                Private { server: Arc::clone(server), io, address_changes: in_use.address_changes() };
            let private = self.client.private.get_or_insert_default();
            private.put(connection, self.has_connection_auth, reuse_key.unwrap_or_default(), limit);
        } else {
            pool::give_with_key(server, in_use, io, reused, clock::now(), reuse_key);
        }
    }
}

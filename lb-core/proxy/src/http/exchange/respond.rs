//! Processing of a server's response: rules, the persistence cookie, body transfer, and reuse of
//! both connections.

use super::buffering::drain_buffered;
use super::forward::{aborts_on_close, unix_seconds};
use super::wait_for_body::Interrupted;
use super::{After, Run};
use crate::clock;
use crate::connect::{Private, Upstream, pool, shared};
use crate::exchange::{Cause, Phase};
use crate::filter::{Checkpoint, Event, Pipeline, ServerOutcome};
use crate::http::h1::{Body, Connection};
use crate::http::message::{Framing, Method, Version};
use crate::http::relay::{FilteredBody, Pump, PumpError, Waiting};
use crate::http::{Link, PeerState, connection_auth};
use crate::proxy::{Backend, Persist};
use crate::rule::{Kind, Reply, Room, Ruleset, Verdict, error_reply};
use crate::server::persistence;
use crate::sessions::Stage;
use haproxy_cfg_parser::model::HttpReuse;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;

impl Run<'_> {
    /// Forwards the response, then keeps or closes each connection.
    pub(super) async fn respond(
        &mut self,
        backend: &Arc<Backend>,
        mut upstream: Box<Upstream>,
        upload: &mut Pump,
        mut connection: Connection,
    ) -> After {
        let frontend = Arc::clone(self.frontend());
        let connection_seen = &mut self.exchange.server_connection;
        upstream.io.with_io(|io| frontend.log.record_server_info(io, connection_seen));
        self.count_response();
        backend.store_sticky_server(&mut self.exchange);
        self.has_connection_auth |= connection_auth::is_used(&self.exchange.request, &self.exchange.response);
        self.exchange.vars.end_request();
        if self.client.plan.shows_answers {
            self.expose_response_body(&upstream);
        }
        let content = &backend.rules.tcp_response_content;
        let has_checkpoints = self.exchange.has_checkpoints();
        if !content.is_empty() || has_checkpoints {
            let verdict = match Box::pin(self.response_content_rules(content)).await {
                Ok(verdict) => verdict,
                Err(after) => return after,
            };
            if let Verdict::Reject | Verdict::SilentDrop { .. } | Verdict::Reply(_) = verdict {
                // Release the server connection before logging, so that the logged connection counts
                // exclude this exchange.
                drop(upstream);
                return self.reject_response(&verdict);
            }
            // A `close` action gives up the server connection, including any data not yet received.
            connection.close |= matches!(verdict, Verdict::Close);
        }
        if self.exchange.filters.is_some() {
            self.exchange.server_connection.is_authenticated = self.has_connection_auth
                || matches!((&upstream.io, &self.exchange.server), (Link::Stream(stream), Some(server))
                    if shared::is_authenticated(server, stream));
            let (framing, is_final) = (self.exchange.response.framing, !connection.upgrade);
            if let Some(response) = self.exchange.filter_outcome(ServerOutcome::Response) {
                if is_final {
                    self.release_server(backend, *upstream, upload, connection, framing);
                }
                return Box::pin(self.send_local(response)).await;
            }
        }
        self.capture_response();
        let (plan, head) =
            (&self.client.plan, usize::try_from(self.exchange.response.weight).unwrap_or(usize::MAX));
        self.exchange.response_room = Room::new(plan.bufsize, plan.maxrewrite, head, self.work.server.len());
        if upload.is_done() {
            self.exchange.fire(&[Event::HttpEndRequest]);
        }
        let events = [Event::HttpWaitResponse, Event::ProcessStoreRulesResponse, Event::HttpResponse];
        self.exchange.fire(&events);
        let mut verdict = Ok(Verdict::Continue);
        if has_checkpoints {
            verdict = Box::pin(self.checkpoint(Checkpoint::HttpResponse)).await.map_err(Interrupted::Done);
        }
        for rules in [&backend.rules.http_response, &frontend.rules.http_response] {
            // An `allow` action in the backend's rules ends only that ruleset; the frontend's rules still
            // run.
            if !rules.is_empty() && matches!(verdict, Ok(Verdict::Continue | Verdict::Accept)) {
                verdict = self.response_rules(rules, &mut upstream, upload).await;
            }
        }
        if has_checkpoints && matches!(verdict, Ok(Verdict::Continue | Verdict::Accept)) {
            verdict = Box::pin(self.checkpoint(Checkpoint::ResponseHead)).await.map_err(Interrupted::Done);
        }
        let verdict = match verdict {
            Ok(verdict) => verdict,
            Err(Interrupted::Done(after)) => return after,
            Err(Interrupted::Unusable(cause, status)) => {
                self.discard_response(backend, *upstream, upload, connection);
                return self.respond_to_unusable(cause, status).await;
            }
        };
        match verdict {
            Verdict::Reply(reply) | Verdict::Tarpit(reply) => {
                self.discard_response(backend, *upstream, upload, connection);
                return self.respond_with_reply(&reply).await;
            }
            Verdict::Reject | Verdict::SilentDrop { .. } => {
                drop(upstream);
                return self.reject_response(&verdict);
            }
            _ => {}
        }
        self.capture_set_cookie();
        let checks_cache = super::extras::needs_cache_check(backend, &self.exchange);
        self.set_cookie(backend);
        if checks_cache && super::extras::leaks_cookie(backend, &self.exchange) {
            self.discard_response(backend, *upstream, upload, connection);
            let reply = Reply::denied(error_reply(&self.exchange, 502), Kind::HttpResponse);
            return self.respond_with_reply(&reply).await;
        }
        backend.rules.http_after_response.run(&mut self.exchange);
        frontend.rules.http_after_response.run(&mut self.exchange);
        self.exchange.fire(&[Event::HttpHeadersResponse]);
        let (response, max_size) = (&self.exchange.response, self.client.plan.bufsize);
        if response.headers.stored() > max_size && response.counted_size() > max_size as u64 {
            // Rules made the response head larger than `tune.bufsize`.
            self.discard_response(backend, *upstream, upload, connection);
            self.terminate(Cause::Proxy, Phase::Headers);
            return self.respond_with_status(500).await;
        }
        if connection.upgrade {
            let response = &mut self.exchange.response;
            let agreed = self.original_method == Method::Connect && (200..300).contains(&response.status);
            if response.status == 101 || agreed {
                self.switched = Some(upstream);
                return After::Close;
            }
            // The server switched protocols, but rules changed the response status, so forward the data
            // that follows as a close-delimited body.
            response.framing = Framing::UntilClose;
        }
        self.download(backend, upstream, upload, connection).await
    }

    /// Runs the filters that wait for the `tcp-response content` rules, and then those rules.
    async fn response_content_rules(&mut self, rules: &Ruleset) -> Result<Verdict, After> {
        match self.checkpoint(Checkpoint::ContentResponse).await? {
            Verdict::Continue => self.run_rules(rules).await,
            verdict => Ok(verdict),
        }
    }

    /// Closes both connections without sending anything, because a content rule rejected the
    /// response.
    pub(super) fn reject_response(&mut self, verdict: &Verdict) -> After {
        if let Verdict::SilentDrop { ttl } = verdict {
            self.client.link.vanish(*ttl);
        }
        self.exchange.times.response = None;
        self.exchange.bytes_out += self.exchange.response.weight + self.work.server.len() as u64;
        self.terminate(Cause::Proxy, Phase::Data);
        self.count_denied(Phase::Headers);
        self.finish();
        self.close = true;
        After::Close
    }

    /// Discards a server response that a rule has replaced. The server connection is reused if the whole
    /// response has already been received. As in HAProxy, the discarded bytes are counted as sent to the
    /// client.
    fn discard_response(
        &mut self,
        backend: &Backend,
        upstream: Upstream,
        upload: &Pump,
        connection: Connection,
    ) {
        let (framing, head) = (self.exchange.response.framing, self.exchange.response.weight);
        self.exchange.bytes_out += head + self.release_server(backend, upstream, upload, connection, framing);
    }

    /// Gives up the server connection without forwarding the response body, whose framing is `framing`.
    /// Returns the number of body bytes that had arrived.
    fn release_server(
        &mut self,
        backend: &Backend,
        upstream: Upstream,
        upload: &Pump,
        connection: Connection,
        framing: Framing,
    ) -> u64 {
        let waiting = self.work.server.len();
        let is_whole = drain_buffered(&mut Body::new(framing), &mut self.work.server);
        let body = waiting - if is_whole { self.work.server.len() } else { 0 };
        if is_whole && upload.is_done() && !connection.close && !self.connection.doubtful {
            self.keep_server(backend, upstream);
        }
        body as u64
    }

    /// Applies the persistence cookie to the response.
    fn set_cookie(&mut self, backend: &Backend) {
        let (Some(cookie), Some(persistence)) = (&backend.cookie, &self.persistence) else { return };
        let Some(server) = &self.exchange.server else { return };
        if self.exchange.persist == Persist::Ignored {
            let is_logged = cookie.mode.is_some() || cookie.indirect;
            self.exchange.termination.response_cookie = if is_logged { b'N' } else { b'-' };
            return;
        }
        let direct = persistence.direct.as_ref().is_some_and(|direct| Arc::ptr_eq(direct, server));
        self.exchange.termination.response_cookie = persistence::on_response(
            cookie,
            &persistence.found,
            server,
            direct,
            self.exchange.request.method,
            &mut self.exchange.response,
            unix_seconds(std::time::SystemTime::now()),
        );
    }

    /// Sends the response head and body to the client, while forwarding the rest of the request
    /// body.
    async fn download(
        &mut self,
        backend: &Arc<Backend>,
        mut upstream: Box<Upstream>,
        upload: &mut Pump,
        connection: Connection,
    ) -> After {
        let framing = upstream.io.read_framing(self.exchange.response.framing);
        // Chunked encoding in HTTP/1.0 is unreliable, so do not reuse the connection.
        self.close |= connection.doubtful && self.exchange.response.version == Version::Http10;
        let pipeline = if self.exchange.filters.is_some() { self.filter_response_head() } else { None };
        let sent = self.write_response_head();
        let is_rewritten = pipeline.as_ref().is_some_and(Pipeline::rewrites);
        // True if the server sent a body but the client expects none, which happens when rules changed the
        // request method or the response status.
        let is_unexpected_body = sent == Framing::None && framing != Framing::None;
        let head = std::mem::take(&mut self.work.out);
        if self.exchange.frontend.options.logasap {
            self.log_early();
        }
        let mut download = Pump::new(framing, self.client.link.needs_chunks(sent), head, clock::now());
        if let Some(pipeline) = pipeline {
            download.set_filters(FilteredBody::new(framing, pipeline, self.client.plan.bufsize));
        }
        download.drops_trailers =
            self.exchange.frontend.extras.as_ref().is_some_and(|one| one.drops_trailers);
        if is_unexpected_body {
            download.skip_data();
        }
        self.set_stage(Stage::Data);
        let ended = self.pump_both(backend, &mut upstream, upload, &mut download).await;
        self.exchange.bytes_out += self.exchange.response.weight + download.counted_size;
        if self.exchange.filters.is_some() {
            let connection = &mut self.exchange.server_connection;
            (connection.request_growth, connection.response_growth) = (upload.growth(), download.growth());
        }
        let whole = ended.is_ok() && download.is_done();
        // The client must be able to tell that the body is incomplete. A normal close could hide this if a
        // filter aborted the body, or rewrote it and so removed `Content-Length`.
        let was_aborted =
            matches!(ended, Err(Abort::Stopped(PumpError::Aborted) | Abort::Client(PumpError::Aborted)));
        let needs_reset = (was_aborted || is_rewritten) && !download.is_done();
        if let Err(stop) = ended {
            self.close = true;
            self.record_abort(stop);
        }
        let request_done = upload.is_done();
        self.close |= !request_done;
        if whole && request_done && !connection.close && !self.connection.doubtful {
            self.keep_server(backend, *upstream);
        } else {
            drop(upstream);
        }
        self.work.out = download.into_head();
        if needs_reset {
            return self.abort_response(sent);
        }
        self.finish();
        if self.close {
            if !self.work.client.is_empty() || !request_done {
                self.linger().await;
            }
            return After::Close;
        }
        if self.client_ended && self.work.client.is_empty() {
            return After::Close;
        }
        After::KeepAlive
    }

    /// Relays the request body and the response body concurrently until both are complete, since a server
    /// may respond before reading the whole request.
    async fn pump_both(
        &mut self,
        backend: &Backend,
        upstream: &mut Upstream,
        upload: &mut Pump,
        download: &mut Pump,
    ) -> Result<(), Abort> {
        let client_timeout = self.exchange.client_timeout();
        let server_timeout = self.exchange.server_timeout(backend);
        let (client, work) = (&mut *self.client, &mut *self.work);
        let (mut upload_over, mut download_over) = (upload.is_done(), false);
        let (abort, client_ended, exchange) =
            (aborts_on_close(backend), &mut self.client_ended, &mut self.exchange);
        let (bufsize, meter) = (client.plan.bufsize, &mut self.meter);
        poll_fn(|cx| {
            work.ensure_buffers(bufsize);
            if !download_over {
                match download.relay(cx, exchange, &mut upstream.io, &mut work.server, &mut client.link) {
                    Poll::Ready(Ok(())) => download_over = true,
                    Poll::Ready(Err(stop)) => return Poll::Ready(Err(Abort::Stopped(stop))),
                    Poll::Pending => {}
                }
            }
            while !upload_over {
                match upload.relay(cx, exchange, &mut client.link, &mut work.client, &mut upstream.io) {
                    Poll::Ready(Ok(())) => upload_over = true,
                    // The server stopped reading the request body. Read and discard the rest, so that the
                    // client can finish sending it.
                    Poll::Ready(Err(PumpError::WriteFailed)) => upload.discard(),
                    Poll::Ready(Err(stop)) if download_over || matches!(stop, PumpError::Aborted) => {
                        return Poll::Ready(Err(Abort::Client(stop)));
                    }
                    // Keep relaying the response even if the upload failed.
                    Poll::Ready(Err(_)) => upload_over = true,
                    Poll::Pending => break,
                }
            }
            if download_over && upload_over {
                return Poll::Ready(Ok(()));
            }
            // While the server sends nothing, lb writes nothing to the client, so no write error can reveal
            // a disconnect. Poll the client connection instead.
            if abort
                && upload_over
                && download.waiting == Waiting::Read
                && client.link.watch_peer(cx, &mut work.client, client_ended) != PeerState::Connected
            {
                return Poll::Ready(Err(Abort::ClientClosed));
            }
            let (waiting, since) = match (download_over, upload_over) {
                (true, _) => (Waiting::Write, upload.last_progress),
                (false, true) => (download.waiting, download.last_progress),
                (false, false) => (download.waiting, download.last_progress.max(upload.last_progress)),
            };
            let timeout = if waiting == Waiting::Read { server_timeout } else { client_timeout };
            let is_throttled = download.is_throttled() || (!upload_over && upload.is_throttled());
            client.deadline.after(since, timeout.filter(|_| !is_throttled));
            if client.deadline.poll(cx) {
                let killed = client.deadline.was_cut();
                return Poll::Ready(Err(if killed { Abort::Killed } else { Abort::TimedOut(waiting) }));
            }
            work.release_idle_buffers(bufsize);
            meter.update(
                exchange,
                exchange.bytes_in + upload.taken,
                exchange.bytes_out + download.counted_size,
            );
            exchange.poll_filters(cx, download.last_progress.max(upload.last_progress));
            Poll::Pending
        })
        .await
    }

    /// Keeps the server connection for reuse if the configuration allows it.
    fn keep_server(&mut self, backend: &Backend, mut upstream: Upstream) {
        if let (Link::Stream(stream), Some(server)) = (&upstream.io, &self.exchange.server) {
            let Some(carrier) = stream.carrier() else {
                return shared::mark_proven(server, stream, self.has_connection_auth);
            };
            let Some(io) = carrier.release() else { return };
            upstream.io = Link::Own(io);
        }
        // Bytes after the body belong to no request, so the connection is unsafe to reuse.
        if self.server_closes || !self.work.server.is_empty() {
            return;
        }
        let Upstream { tie, io: Link::Own(io), in_use, slot, reused } = upstream else { return };
        drop(tie);
        let Some(server) = slot.server().cloned() else { return };
        // `slot` is released only after the connection is in the pool, so that `strict-maxconn` always counts it.
        if server.is_single_use() || self.exchange.server_marking.is_set() {
            return;
        }
        // A server connection that carries the client's identity, in a PROXY header or its source address, is
        // reserved for that client unless `http-reuse always` is set.
        //
        // HTTP/2 clients are an exception, because they would exceed the limit on reserved connections. Their
        // server connections go to the shared pool, under a key that includes the client's identity.
        let is_private = server.presents_client()
            && backend.http_reuse != HttpReuse::Always
            && !self.client.link.is_multiplexed();
        let name = self.reuse_key.take();
        if self.has_connection_auth || backend.http_reuse == HttpReuse::Never || is_private {
            if server.way.has_strict_maxconn && !self.has_connection_auth {
                return;
            }
            let limit =
                self.exchange.frontend.extras.as_ref().and_then(|extras| extras.max_private_connections);
            let connection = Private { server, io, moves: in_use.moves() };
            let private = self.client.private.get_or_insert_default();
            private.put(connection, self.has_connection_auth, name.unwrap_or_default(), limit);
        } else {
            pool::release_named(&server, in_use, io, reused, clock::now(), name);
        }
    }

    /// Sets the termination state and counters for an aborted response.
    fn record_abort(&mut self, ended: Abort) {
        let stats = Arc::clone(&self.exchange.frontend.stats);
        let backend = self.exchange.backend.clone();
        let server = self.exchange.server.clone();
        let both = |count: &dyn Fn(&crate::proxy::ProxyCounters)| {
            count(stats.counters.mine());
            if let Some(backend) = &backend {
                count(backend.stats.counters.mine());
            }
            if let Some(server) = &server {
                count(server.counters.mine());
            }
        };
        let phase = if matches!(ended, Abort::Client(_)) { Phase::Last } else { Phase::Data };
        let blamed = matches!(
            ended,
            Abort::Stopped(PumpError::Truncated | PumpError::ReadFailed | PumpError::Malformed)
        );
        let cause = match ended {
            Abort::Stopped(PumpError::Truncated | PumpError::ReadFailed) => Cause::Server,
            Abort::Stopped(PumpError::Malformed | PumpError::Aborted) => Cause::Proxy,
            Abort::Stopped(PumpError::WriteFailed) | Abort::ClientClosed => Cause::Client,
            Abort::Client(PumpError::Malformed | PumpError::Aborted) => Cause::Proxy,
            Abort::Client(_) => Cause::Client,
            Abort::Killed => Cause::Killed,
            Abort::TimedOut(Waiting::Read) => Cause::ServerTimeout,
            Abort::TimedOut(Waiting::Write) => Cause::ClientTimeout,
        };
        match cause {
            Cause::Client | Cause::ClientTimeout => both(&|counters| counters.cli_abrt.inc()),
            _ => both(&|counters| counters.srv_abrt.inc()),
        }
        if let (true, Some(backend)) = (blamed, &backend) {
            backend.stats.counters.mine().eresp.inc();
            if let Some(server) = &server {
                server.counters.mine().eresp.inc();
            }
        }
        self.terminate(cause, phase);
    }
}

/// Reason why a body transfer ended early.
enum Abort {
    /// The response transfer failed.
    Stopped(PumpError),
    /// Forwarding the rest of the request body failed after the response was complete.
    Client(PumpError),
    /// The client disconnected while the server was sending nothing.
    ClientClosed,
    TimedOut(Waiting),
    /// The exchange was killed from outside its task, for example by `shutdown session`.
    Killed,
}

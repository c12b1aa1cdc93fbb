//! Locally generated responses: errors, replies from rules, and `monitor-uri`.

use super::{After, RequestBody, Run};
use crate::clock;
use crate::exchange::{Cause, Phase};
use crate::filter::Event;
use crate::http::End;
use crate::http::h1::{Body, ConnectionHeader, FramingHeader, Progress, write_framed, write_response};
use crate::http::message::{Framing, Method, Version};
use crate::net::Fail;
use crate::rule::{Message, Replies, Reply, error_reply};
use std::sync::Arc;
use std::time::Duration;

impl Run<'_> {
    /// Rejects an invalid request, with the frontend's error page if it has one, and closes the
    /// connection.
    pub(super) async fn refuse(&mut self, status: u16, log: bool) {
        self.close = true;
        self.exchange.response.status = status;
        self.count_bad_request();
        self.work.out.clear();
        if self.client.link.is_multiplexed() {
            return self.refuse_stream(status).await;
        }
        match self.exchange.frontend.replies.custom(status, &self.exchange) {
            Some(page) if page.silent => {}
            Some(page) => {
                let response = &mut self.exchange.response;
                page.write(response);
                write_response(response, ConnectionHeader::None, &mut self.work.out);
                self.work.out.extend_from_slice(&page.body);
                // Clear the error page's headers from the response, so that only its status is logged.
                response.clear();
                response.status = status;
            }
            None => write_refusal(&Replies::builtin(status), &mut self.work.out),
        }
        // Ignore write errors: the connection closes anyway.
        let _ = self.send_out().await;
        if log {
            self.log();
        }
        self.linger().await;
    }

    /// Rejects an invalid request on an HTTP/2 stream, using a regular error response.
    async fn refuse_stream(&mut self, status: u16) {
        let message = error_reply(&self.exchange, status);
        if !message.silent {
            message.write(&mut self.exchange.response);
            self.put_head(FramingHeader::Length(message.body.len() as u64), ConnectionHeader::None, false);
            self.work.out.extend_from_slice(&message.body);
            // Ignore write errors: the stream ends anyway.
            let _ = self.send_out().await;
            self.client.link.finish(b"");
        }
        self.exchange.response.clear();
        self.exchange.response.status = status;
        self.log();
    }

    /// Sends the error page for `status`, honouring `errorfile`.
    pub(super) async fn respond_with_status(&mut self, status: u16) -> After {
        let message = error_reply(&self.exchange, status);
        self.send_message(&message).await
    }

    /// Sends the response that a rule produced, such as `http-request deny` or `return`.
    pub(super) async fn respond_with_reply(&mut self, reply: &Reply) -> After {
        if reply.denied {
            self.capture_cookie();
            self.count_denied(reply.phase);
        } else {
            self.exchange.frontend.stats.counters.mine().intercepted.inc();
        }
        self.terminate(reply.cause, reply.phase);
        self.send_message(&reply.message).await
    }

    /// Returns whether the request targets `monitor-uri`.
    pub(super) fn is_monitor(&self) -> bool {
        let request = &self.exchange.request;
        let monitored = |uri: &[u8]| request.target() == uri || request.path_and_query() == uri;
        self.exchange.frontend.monitor_uri.as_deref().is_some_and(monitored)
    }

    /// Responds to a `monitor-uri` request with 200, or 503 if a `monitor fail` condition matches.
    pub(super) async fn respond_to_monitor(&mut self) -> After {
        let frontend = Arc::clone(self.frontend());
        let failed = frontend.monitor_fail.iter().any(|condition| condition.holds(&self.exchange));
        self.terminate(Cause::Local, Phase::Request);
        self.exchange.log_level = Some(None);
        self.decide_keep_alive();
        frontend.stats.counters.mine().intercepted.inc();
        self.respond_with_status(if failed { 503 } else { 200 }).await
    }

    /// Sends a local response. Applies `http-after-response` and keeps the connection alive if
    /// possible.
    pub(super) async fn send_message(&mut self, message: &Message) -> After {
        if message.silent {
            message.write(&mut self.exchange.response);
            self.close = true;
            self.finish();
            return After::Close;
        }
        message.write(&mut self.exchange.response);
        self.begin_message();
        self.exchange.bytes_out += close_header_size(message);
        self.send_whole(&message.body).await
    }

    /// Sends the head stored in `exchange.response` and the complete `body` in one write.
    pub(super) async fn send_whole(&mut self, body: &[u8]) -> After {
        self.exchange.bytes_out += self.exchange.response.counted_size();
        let framing = self.write_response_head();
        let body = if framing == Framing::None { &[] } else { body };
        self.exchange.bytes_out += body.len() as u64;
        // Copying a small body is cheaper than a vectored write.
        let sent = if body.len() < 2048 {
            self.work.out.extend_from_slice(body);
            self.send_out().await
        } else {
            self.client.deadline.after(clock::now(), self.exchange.client_timeout());
            self.client.link.write_both(&self.work.out, body, &mut self.client.deadline).await
        };
        if sent.is_err() {
            return self.abort_response(framing);
        }
        self.end_message().await
    }

    /// Closes the client connection after an incomplete response. If the body is close-delimited, the
    /// connection is reset so that the body does not appear complete.
    pub(super) fn abort_response(&mut self, framing: Framing) -> After {
        if framing == Framing::UntilClose {
            self.client.link.reset_on_close();
        }
        self.close = true;
        self.finish();
        After::Close
    }

    /// Writes the response head for the client and returns the framing of its body.
    pub(super) fn write_response_head(&mut self) -> Framing {
        let is_leaving = self.is_draining();
        let response = &mut self.exchange.response;
        let (mut frame, mut body) = FramingHeader::of_response(response, self.original_method);
        if frame == FramingHeader::Chunked
            && response.version == Version::Http2
            && self.exchange.request.version == Version::Http10
        {
            (frame, body) = (FramingHeader::Silent, Framing::UntilClose);
        }
        // A rule can close the client connection by setting `Connection: close`.
        self.close |= response.headers.take_close();
        // Close the connection if rules changed the final response's status to 1xx, because the client
        // would otherwise wait forever for a final response.
        self.close |= (body == Framing::UntilClose && !self.client.link.is_multiplexed())
            || response.status < 200
            || is_leaving;
        // After a 2xx response to CONNECT, the client treats the connection as a tunnel.
        self.close |= self.original_method == Method::Connect && (200..300).contains(&response.status);
        let header = self.client_header();
        self.put_head(frame, header, body == Framing::None);
        body
    }

    /// Sends the response head on an HTTP/2 stream, or buffers it in `out` for HTTP/1. `ends` means
    /// that no body follows.
    pub(super) fn put_head(&mut self, frame: FramingHeader, header: ConnectionHeader, ends: bool) {
        self.work.out.clear();
        match self.client.link.stream() {
            Some(stream) => stream.send_head(&self.exchange.response, frame, ends),
            None => {
                write_framed(&self.exchange.response, frame, header, &mut self.work.out);
                if let Some(cases) = &self.exchange.frontend.cases {
                    cases.apply(&mut self.work.out);
                }
            }
        }
    }

    /// Prepares a local response: runs `http-after-response` rules and checks for an unread request
    /// body.
    pub(super) fn begin_message(&mut self) {
        let exchange = &mut self.exchange;
        if exchange.service.is_none() {
            exchange.fire(&[Event::HttpReply]);
        }
        if let Some(backend) =
            exchange.backend.as_ref().filter(|one| !one.rules.http_after_response.is_empty())
        {
            Arc::clone(backend).rules.http_after_response.run(exchange);
        }
        if !exchange.frontend.rules.http_after_response.is_empty() {
            Arc::clone(&exchange.frontend).rules.http_after_response.run(exchange);
        }
        exchange.fire(&[Event::HttpHeadersResponse]);
        if self.request_framing() == Framing::None || self.body == RequestBody::Read {
            return;
        }
        if self.body == RequestBody::Partial {
            self.close = true;
            self.body = RequestBody::MustDrain;
        } else if !self.discard_buffered_body() {
            // A client that is waiting for `100 Continue` may never send its body, so close the connection
            // instead of waiting for it.
            self.close |= self.connection.expect_continue;
            self.body = RequestBody::MustDrain;
        }
    }

    /// Finishes the exchange after the last byte of a local response.
    pub(super) async fn end_message(&mut self) -> After {
        self.finish();
        if self.client.link.is_multiplexed() {
            self.client.link.finish(b"");
            return After::Close;
        }
        // Drain the request body. Closing with unread data would cause a TCP reset, which could prevent a
        // client that is still sending from reading the response.
        let read = self.body != RequestBody::MustDrain
            || (!self.connection.expect_continue && self.skip_body().await);
        if self.close || !read {
            self.linger().await;
            return After::Close;
        }
        After::KeepAlive
    }

    /// Reads and discards the rest of the request body. Returns `false` if its end cannot be
    /// reached.
    async fn skip_body(&mut self) -> bool {
        let mut body = Body::new(self.request_framing());
        loop {
            match body.step(self.work.client.filled()) {
                Ok(Progress::Skip(n) | Progress::Data(n)) => self.work.client.consume(n),
                Ok(Progress::End(lines, blank)) => {
                    self.work.client.consume(lines + blank);
                    return true;
                }
                Ok(Progress::More) if !self.work.client.is_full() => {
                    self.client.deadline.after(clock::now(), self.exchange.client_timeout());
                    match self.client.link.read(&mut self.work.client, &mut self.client.deadline).await {
                        Ok(n) if n > 0 => {}
                        _ => return false,
                    }
                }
                Ok(Progress::More) | Err(_) => return false,
            }
            if body.is_done() {
                return true;
            }
        }
    }

    /// Discards the request body if it is completely buffered, and returns whether it was.
    fn discard_buffered_body(&mut self) -> bool {
        let mut body = Body::new(self.request_framing());
        super::buffering::drain_buffered(&mut body, &mut self.work.client)
    }

    /// Sends the contents of `out` to the client.
    pub(super) async fn send_out(&mut self) -> Result<(), Fail> {
        self.client.deadline.after(clock::now(), self.exchange.client_timeout());
        self.client.link.write_all(&self.work.out, &mut self.client.deadline).await
    }

    /// Shuts down the write side and briefly keeps reading. Otherwise data still in flight would
    /// turn the close into a reset, and the client could lose the response (RFC 9112 9.6).
    pub(super) async fn linger(&mut self) {
        let link = &mut self.client.link;
        if link.is_multiplexed() || std::future::poll_fn(|cx| link.poll_shutdown(cx)).await.is_err() {
            return;
        }
        self.client.deadline.set(clock::now().checked_add(Duration::from_millis(200)));
        for _ in 0..64 {
            self.work.client.clear();
            match self.client.link.read(&mut self.work.client, &mut self.client.deadline).await {
                Ok(n) if n > 0 => {}
                _ => break,
            }
        }
        self.work.client.clear();
    }
}

/// Writes the built-in response to an invalid request, in the format of HAProxy's HTTP/1
/// multiplexer.
fn write_refusal(message: &Message, out: &mut Vec<u8>) {
    out.extend_from_slice(format!("HTTP/1.1 {} ", message.status).as_bytes());
    out.extend_from_slice(&message.reason);
    // HAProxy sends `Connection: close` only in its 400 and 408 pages, although it closes the connection
    // after every invalid request.
    let close = if matches!(message.status, 400 | 408) { "Connection: close\r\n" } else { "" };
    let head = format!(
        "\r\nContent-length: {}\r\nCache-Control: no-cache\r\n{close}Content-Type: text/html\r\n\r\n",
        message.body.len()
    );
    out.extend_from_slice(head.as_bytes());
    out.extend_from_slice(&message.body);
}

/// Returns how many bytes the `Connection: close` header of an error page adds to `bytes_out`. Only the 400
/// and 408 pages have this header. As in HAProxy, only its name and value are counted.
fn close_header_size(message: &Message) -> u64 {
    if matches!(message.status, 400 | 408) { "connectionclose".len() as u64 } else { 0 }
}

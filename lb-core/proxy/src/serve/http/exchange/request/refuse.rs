//! Responses to invalid requests, which reach no rule or filter.

use crate::base::http::message::Message;
use crate::model::rule::{Replies, error_reply};
use crate::serve::http::exchange::Run;
use lb_wire::http::End;
use lb_wire::http::h1::{ConnectionHeader, FramingHeader, write_response};

impl Run<'_> {
    /// Rejects an invalid request, with the frontend's error page if it has one, and closes the
    /// connection.
    pub(super) async fn refuse(&mut self, status: u16, log: bool) {
        self.close = true;
        self.exchange.response.status = status;
        self.count_bad_request();
        self.work.out.clear();
        if self.client.link.is_multiplexed() {
            self.refuse_stream(status).await;
            return;
        }

        let adjusts_case = self.exchange.frontend.cases.is_some();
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
            None => write_refusal(&Replies::builtin(status), adjusts_case, &mut self.work.out),
        }
        if let Some(cases) = &self.exchange.frontend.cases {
            cases.apply(&mut self.work.out);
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
}

/// Writes the built-in response to an invalid request, in the format of HAProxy's HTTP/1
/// multiplexer. With `adjusts_case`, the header names are in lower case, which `h1-case-adjust` requires.
fn write_refusal(message: &Message, adjusts_case: bool, out: &mut Vec<u8>) {
    out.extend_from_slice(format!("HTTP/1.1 {} ", message.status).as_bytes());
    out.extend_from_slice(&message.reason);
    // HAProxy sends `Connection: close` only in its 400 and 408 pages, although it closes the connection
    // after every invalid request.
    let close = if matches!(message.status, 400 | 408) { "Connection: close\r\n" } else { "" };
    let mut head = format!(
        "\r\nContent-length: {}\r\nCache-Control: no-cache\r\n{close}Content-Type: text/html\r\n\r\n",
        message.body.len()
    );
    if adjusts_case {
        head.make_ascii_lowercase();
    }
    out.extend_from_slice(head.as_bytes());
    out.extend_from_slice(&message.body);
}

//! Runs a check script against a server until it produces a result or times out.
//!
//! A *script* is the list of connect, send and expect steps that a check's options and its `tcp-check` or `http-check`
//! rules compile to. The `connect` module opens the connections, and this file sends and receives on them. With
//! `check-reuse-pool`, a check can *borrow* an idle traffic connection instead of opening its own.

mod connect;

use super::h2::H2Check;
use super::udp::UdpCheck;
use haproxy_cfg_parser::model::{Hardening, HttpReuse, Timeouts};
use lb_proxy::base::check::{Report, Status};
use lb_proxy::base::peeked::Peeked;
use lb_proxy::model::check::script::{Action, Expect, ExpectInput, Script, Send, Step, Verdict};
use lb_proxy::model::exchange::Exchange;
use lb_proxy::model::server::{Operational, Server};
use lb_proxy::upstream::check::builtin;
use lb_proxy::upstream::check::response::{Answer, ParseOutcome, leaves_connection_reusable, read};
use lb_proxy::upstream::pool::Loan;
use lb_wire::http::Method;
use lb_wire::net::{Buffer, Deadline, Fail, Io, ServerAddress};
use lb_wire::proxy_protocol::Style;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Target and limits of one check.
pub(crate) struct CheckTarget<'a> {
    pub(super) server: &'a Arc<Server>,
    /// Address to check instead of the server's address.
    pub(super) address: Option<&'a ServerAddress>,
    /// Port to check instead of the server's port.
    pub(super) port: Option<u16>,
    /// PROXY protocol header configured on the `server` line.
    pub(super) proxy_header: Option<Style>,
    /// Whether this is a health check rather than an agent check.
    pub(super) is_health_check: bool,
    /// The backend's timeouts.
    pub(super) timeouts: &'a Timeouts,
    /// The backend's `http-reuse` policy.
    pub(crate) reuse: HttpReuse,
    /// The check interval, which also limits the connect time.
    pub(super) inter: Duration,
    /// Maximum number of response bytes to buffer.
    pub(super) bufsize: usize,
    /// Maximum number of headers in an HTTP response (`tune.http.maxhdr`).
    pub(super) max_headers: usize,
    /// `option accept-unsafe-violations-in-http-response`.
    pub(super) accepts_violations: bool,
    /// The checks of the server's `http-hardening` profile.
    pub(super) hardening: Hardening,
    /// Context for evaluating expressions.
    pub(super) exchange: Option<Box<Exchange>>,
}

/// State of a check in progress.
struct RunningCheck<'a> {
    script: &'a Script,
    target: CheckTarget<'a>,
    deadline: Deadline,
    /// The connection, if it is a plain byte stream. Other connections are in `h2` or `udp`.
    io: Option<Io>,
    /// Set if `io` belongs to a connection pool.
    loan: Option<Loan>,
    /// Number of requests written completely to `io`.
    requests_sent: usize,
    /// The connection, if it uses HTTP/2. QUIC and FastCGI use this field too, because they provide the same streams.
    h2: Option<Box<H2Check>>,
    udp: Option<Box<UdpCheck>>,
    /// Data that the next `send` step still has to write. Part of its payload may already have been sent
    /// while connecting.
    unsent: Option<Vec<u8>>,
    /// Whether to close the connection cleanly (`linger`) instead of with a reset.
    linger: bool,
    input: Buffer,
    /// Whether the server has closed its side of the connection.
    is_eof: bool,
    /// Whether to read before evaluating the next `expect` step.
    must_read: bool,
    /// The method of the last HTTP request, which determines whether the response has a body.
    method: Method,
}

/// Runs one health check. The callback `on_report` receives the result before the connection is closed, and
/// returns the result to report.
pub(super) async fn run(
    script: &Script,
    mut target: CheckTarget<'_>,
    on_report: impl FnOnce(Report) -> Report,
) -> Report {
    let started = Instant::now();
    // A TCP check with expressions buffers its response in the exchange, where sample fetches can read it.
    if !script.http
        && let Some(exchange) = &mut target.exchange
    {
        exchange.peeked = Some(Box::new(Peeked::new(Buffer::none())));
    }

    let mut run = RunningCheck {
        script,
        target,
        deadline: Deadline::default(),
        io: None,
        loan: None,
        requests_sent: 0,
        h2: None,
        udp: None,
        unsent: None,
        linger: false,
        input: Buffer::new(0),
        is_eof: false,
        must_read: true,
        method: Method::Options,
    };

    let report = match run.run_steps().await {
        Ok(report) | Err(report) => report,
    };
    let report =
        on_report(Report { duration: Some(lb_wire::clock::whole_millis(started.elapsed())), ..report });
    run.close();
    report
}

impl RunningCheck<'_> {
    /// Runs all steps in order. `Err` carries the result of a step that ended the check early.
    async fn run_steps(&mut self) -> Result<Report, Report> {
        let script = self.script;
        let mut index = 0;
        let mut last_step = None;
        // The HTTP status that the last step has received, or 0 if there is none.
        let mut code = 0;
        while let Some(step) = script.steps.get(index) {
            code = 0;
            match &step.action {
                Action::Variable(rules) => {
                    if let Some(exchange) = &mut self.target.exchange {
                        rules.run(exchange);
                    }
                    index += 1;
                    continue;
                }
                Action::Connect(connect) => {
                    // Prepare the next step's data so that it can be sent while connecting. This is possible
                    // only if the check script has no sample expressions to evaluate.
                    let next =
                        if self.target.exchange.is_none() { script.steps.get(index + 1) } else { None };
                    self.unsent = next.and_then(|next| self.step_payload(next)?.ok());
                    self.connect(step, connect, script.sends_or_ends_after(index)).await?;
                }
                Action::Send(_) | Action::Request(_) => {
                    if let Action::Request(request) = &step.action {
                        self.method = request.method();
                    }
                    let bytes = match self.unsent.take() {
                        Some(bytes) => bytes,
                        None => self.step_payload(step).unwrap_or_else(|| Ok(Vec::new()))?,
                    };
                    self.send(step, &bytes).await?;
                }
                Action::Expect(expect) => {
                    if let Some(status_code) = self.expect(step, expect).await? {
                        code = status_code;
                    } else {
                        // More data was read, so the response must be evaluated again.
                        index = expect.restart_at;
                        continue;
                    }
                }
            }
            last_step = Some(step);
            index += 1;
        }

        // UDP has no handshake, so a script that ends without `expect` needs a probe to detect a closed port.
        if let (Some(udp), Some(step)) = (&mut self.udp, last_step)
            && !matches!(step.action, Action::Expect(_))
        {
            udp.probe(&mut self.deadline).await.map_err(|error| script.not_connected(step, error))?;
            return Ok(Report::new(Status::L4Ok, ""));
        }
        Ok(self.success_report(last_step, code))
    }

    /// Builds the success report after the last step.
    fn success_report(&self, last_step: Option<&Step>, code: i32) -> Report {
        match last_step.map(|step| &step.action) {
            Some(Action::Expect(_)) if self.script.disable_on_404 && code == 404 && self.was_up() => {
                Report::new(Status::L7OkConditional, "").with_code(code)
            }
            Some(Action::Expect(expect)) => self.script.passed(expect, &self.expect_input(code)),
            Some(Action::Connect(connect)) => {
                let status = if self.tls_connector(connect).is_some() { Status::L6Ok } else { Status::L4Ok };
                Report::new(status, if connect.implicit { "" } else { "(tcp-check)" })
            }
            _ => Report::new(Status::L7Ok, "(tcp-check)"),
        }
    }

    fn expect_input(&self, code: i32) -> ExpectInput<'_> {
        ExpectInput {
            input: self.received().filled(),
            is_complete: self.is_eof || self.received().is_full(),
            code,
            exchange: self.target.exchange.as_deref(),
        }
    }

    /// Returns the buffer that holds the server's response.
    fn received(&self) -> &Buffer {
        let peeked = self.target.exchange.as_ref().and_then(|exchange| exchange.peeked.as_ref());
        peeked.map_or(&self.input, |peeked| &peeked.response)
    }

    /// Returns true unless the server is down. `disable-on-404` does not apply to a server that is down.
    fn was_up(&self) -> bool {
        self.target.server.state() != Operational::Stopped
    }

    /// Returns the payload of a send step, or `None` for other steps.
    fn step_payload(&self, step: &Step) -> Option<Result<Vec<u8>, Report>> {
        match &step.action {
            Action::Send(send) => Some(self.send_payload(step, send)),
            Action::Request(request) => {
                Some(Ok(request.write(self.target.server, self.target.exchange.as_deref())))
            }
            _ => None,
        }
    }

    fn send_payload(&self, step: &Step, send: &Send) -> Result<Vec<u8>, Report> {
        let exchange = self.target.exchange.as_deref();
        let text = |format: &lb_proxy::model::log::Format| match exchange {
            Some(exchange) => format.text(exchange),
            None => format.constant().unwrap_or_default(),
        };
        match send {
            Send::Bytes(bytes) => Ok(bytes.clone()),
            Send::Format(format) => Ok(text(format)),
            Send::Binary(format) => hex::decode(text(format)).map_err(|_| {
                let text =
                    format!("tcp-check send : failed to build log-format string at step {}", step.number);
                Report::new(Status::L7Response, text)
            }),
            Send::Reply(build) => Ok(build(self.received().filled())),
            Send::Hello => {
                let now = lb_wire::clock::unix_seconds();
                Ok(builtin::ssl_hello(u32::try_from(now).unwrap_or(u32::MAX)))
            }
        }
    }

    async fn send(&mut self, step: &Step, bytes: &[u8]) -> Result<(), Report> {
        if !matches!(step.action, Action::Send(Send::Reply(_))) {
            response_buffer(&mut self.input, &mut self.target.exchange).clear();
            self.must_read = true;
        }
        let sent = match (&mut self.h2, &mut self.io) {
            (Some(h2), _) => h2.send(bytes, &mut self.deadline).await,
            (None, Some(io)) if self.loan.is_some() => {
                io.write_all(&without_connection_close(bytes), &mut self.deadline).await
            }
            (None, Some(io)) => io.write_all(bytes, &mut self.deadline).await,
            (None, None) => {
                let Some(udp) = &mut self.udp else { return Ok(()) };
                self.is_eof = false;
                udp.send(bytes).await
            }
        };

        match sent {
            Ok(()) => {
                self.requests_sent += 1;
                Ok(())
            }
            Err(Fail::Timeout) => Err(self.script.timed_out(step, None, &[])),
            Err(Fail::Io(error)) => Err(self.script.io_failed(step, &error)),
        }
    }

    /// Reads from the server and evaluates an `expect` step of a health check. Returns the response code if
    /// the step passes, or `None` if more data had to be read and the step must be evaluated again.
    async fn expect(&mut self, step: &Step, expect: &Expect) -> Result<Option<i32>, Report> {
        if self.must_read {
            self.must_read = false;
            let has_data = self.read(step, expect).await?;
            if !has_data && let Some(report) = self.script.empty_response(step, expect) {
                return Err(report);
            }
        }

        let (verdict, code) = if self.script.http {
            self.evaluate_http(step, expect)
        } else {
            (self.script.evaluate(step, expect, &self.expect_input(0)), 0)
        };
        match verdict {
            Verdict::Pass => Ok(Some(code)),
            Verdict::Done(report) => Err(report),
            Verdict::Wait => {
                // Evaluate the step again even if this read returns no data, because the end of the input
                // can also decide the match.
                self.read(step, expect).await?;
                Ok(None)
            }
        }
    }

    /// Parses the buffered response and tests it against `expect`. Also returns its status, or 0 if there is none.
    fn evaluate_http(&mut self, step: &Step, expect: &Expect) -> (Verdict, i32) {
        let expect_input = self.expect_input(0);
        match read(
            expect_input.input,
            expect_input.is_complete,
            self.method,
            self.target.max_headers,
            self.target.accepts_violations,
            self.target.hardening,
        ) {
            ParseOutcome::More => (Verdict::Wait, 0),
            ParseOutcome::Invalid => (Verdict::Done(Report::new(Status::SocketError, "")), 0),
            ParseOutcome::BadBody => (self.script.bad_body(step, expect, &expect_input), 0),
            ParseOutcome::Answer(mut answer) => {
                // Make the response available to expressions.
                if let Some(exchange) = &mut self.target.exchange {
                    std::mem::swap(&mut *exchange.response, &mut answer.response);
                    exchange.response_body.clone_from(&answer.body);
                }
                let head =
                    self.target.exchange.as_ref().map_or(&answer.response, |exchange| &exchange.response);
                let code = i32::from(head.status);
                let response = Answer { head, body: &answer.body, done: answer.done };
                (
                    self.script.evaluate_http(
                        step,
                        expect,
                        &response,
                        self.was_up(),
                        &self.expect_input(code),
                    ),
                    code,
                )
            }
        }
    }

    /// Reads once. Returns `false` if the server closed the connection without sending anything.
    async fn read(&mut self, step: &Step, expect: &Expect) -> Result<bool, Report> {
        let input = response_buffer(&mut self.input, &mut self.target.exchange);
        if input.capacity() < self.target.bufsize {
            *input = Buffer::new(self.target.bufsize);
        }
        if self.is_eof || input.is_full() {
            return Ok(!input.is_empty());
        }

        let read = match (&mut self.h2, &mut self.io) {
            (Some(h2), _) => h2.read(input, &mut self.deadline).await,
            (None, Some(io)) => io.read(input, &mut self.deadline).await,
            (None, None) => {
                let Some(udp) = &self.udp else { return Ok(false) };
                // A datagram is a complete response, like a stream that has ended.
                udp.receive(input, &mut self.deadline).await.map(|()| 0)
            }
        };

        match read {
            Ok(0) => self.is_eof = true,
            Ok(_) => {}
            Err(Fail::Timeout) => return Err(self.script.timed_out(step, Some(expect), input.filled())),
            // A read error fails the check only if no data has arrived. Otherwise it counts as a normal
            // close.
            Err(Fail::Io(error)) if input.is_empty() => return Err(self.script.io_failed(step, &error)),
            Err(Fail::Io(_)) => self.is_eof = true,
        }
        Ok(!self.received().is_empty())
    }

    /// Closes the connection, if there is one. A borrowed one returns to its pool after a single complete exchange.
    fn close(&mut self) {
        let is_single_exchange = self.requests_sent == 1 && !self.is_eof;
        self.requests_sent = 0;
        if let Some(loan) = self.loan.take()
            && is_single_exchange
            && leaves_connection_reusable(self.received().filled(), self.method, self.target.max_headers)
            && let Some(io) = self.io.take()
        {
            loan.give_back(self.target.server, io);
        }

        if let Some(h2) = self.h2.take()
            && !self.linger
        {
            h2.abandon();
        }
        if let Some(io) = self.io.take()
            && !self.linger
        {
            io.abandon();
        }
    }
}

/// Removes the `Connection: close` that ends the head of a check's `request`.
fn without_connection_close(request: &[u8]) -> Vec<u8> {
    let head_len = memchr::memmem::find(request, b"\r\n\r\n").unwrap_or(0);
    let (head, rest) = request.split_at(head_len);
    [head.strip_suffix(b"\r\nconnection: close").unwrap_or(head), rest].concat()
}

/// Returns the buffer for the server's response. This is normally `own`. A check with sample expressions uses
/// the buffer in `exchange`, where the expressions can read it.
fn response_buffer<'a>(own: &'a mut Buffer, exchange: &'a mut Option<Box<Exchange>>) -> &'a mut Buffer {
    let peeked = exchange.as_mut().and_then(|exchange| exchange.peeked.as_mut());
    peeked.map_or(own, |peeked| &mut peeked.response)
}

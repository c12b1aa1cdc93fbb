//! Runs a service that streams the request and response bodies ([`Applet`]).
//!
//! An applet, such as a Lua service, has no task or socket of its own. The exchange's task polls it, and passes data
//! through the buffers of an [`AppletIo`]. [`RunningApplet`] presents those buffers to the body relay as if they were
//! a server connection.

use super::Local;
use crate::model::exchange::{Cause, Exchange, Phase};
use crate::model::service::{Applet, AppletIo};
use crate::serve::http::exchange::{Run, Stop};
use crate::serve::http::relay::{Pump, PumpError, Waiting};
use bytes::Bytes;
use lb_wire::clock;
use lb_wire::http::message::{Framing, Method};
use lb_wire::http::{End, HeaderId};
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::task::{Context, Poll};
use std::time::Duration;

/// Maximum number of bytes that are added to an applet's input at a time.
const MAX_INPUT: usize = 16_384;
/// Maximum time for which an applet's output is discarded when the response has no body, as for `HEAD`. The limit is
/// needed because an applet may stream without end.
const MAX_DISCARD_TIME: Duration = Duration::from_millis(500);

/// An applet and the progress of its two bodies.
pub(super) struct RunningApplet {
    applet: Box<dyn Applet>,
    io: AppletIo,
    /// Whether the applet succeeded, once it has finished.
    has_succeeded: Option<bool>,
    /// Number of response bytes that `Content-Length` still promises.
    remaining: Option<u64>,
}

impl RunningApplet {
    /// Polls the applet. Returns whether it has produced something, finished, or started to wait for input.
    pub(super) fn step(&mut self, cx: &mut Context<'_>, exchange: &mut Exchange) -> bool {
        if self.has_succeeded.is_some() {
            return false;
        }
        let wanted_input = std::mem::take(&mut self.io.wants_input);
        if let Poll::Ready(succeeded) = self.applet.poll(cx, &mut self.io, exchange) {
            self.has_succeeded = Some(succeeded);
        }
        self.has_succeeded.is_some() || !self.io.output.is_empty() || (self.io.wants_input && !wanted_input)
    }

    pub(super) fn timeout(&self) -> Option<Duration> {
        self.io.timeout
    }

    /// Takes the output. Output beyond `Content-Length` fails the applet instead.
    pub(super) fn take_output(&mut self) -> Bytes {
        let output = std::mem::take(&mut self.io.output);
        if let Some(remaining) = &mut self.remaining {
            let Some(rest) = remaining.checked_sub(output.len() as u64) else {
                self.has_succeeded = Some(false);
                return Bytes::new();
            };
            *remaining = rest;
        }
        output.into()
    }

    /// Returns whether the applet has finished with a body of the promised length.
    pub(super) fn is_complete(&self) -> bool {
        self.has_succeeded == Some(true) && self.remaining.is_none_or(|remaining| remaining == 0)
    }
}

/// Makes the applet an endpoint of the body relay. `Pending` registers no waker, because the applet runs in the
/// caller's task: [`RunningApplet::step`] reports when to try again.
impl End for RunningApplet {
    /// Reports only EOF or failure. The body's bytes come from [`RunningApplet::take_output`].
    fn poll_read(&mut self, _: &mut Context<'_>, _: &mut [u8]) -> Poll<io::Result<usize>> {
        match self.has_succeeded {
            None => Poll::Pending,
            Some(_) if self.is_complete() => Poll::Ready(Ok(0)),
            Some(_) => Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into())),
        }
    }

    fn poll_write(&mut self, _: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        if self.has_succeeded.is_some() {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        if !std::mem::take(&mut self.io.wants_input) {
            return Poll::Pending;
        }
        let bytes = bytes.get(..MAX_INPUT).unwrap_or(bytes);
        self.io.input.extend_from_slice(bytes);
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_write_vectored(
        &mut self,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.poll_write(cx, parts.iter().find(|part| !part.is_empty()).map_or(&[], |part| part))
    }

    /// Does nothing, because there is no TCP connection on which to send an ACK.
    fn acknowledge(&self) {}

    /// Returns a copy of the trailers, so it may be called repeatedly.
    fn take_trailers(&mut self) -> Vec<u8> {
        self.io.trailers.clone()
    }

    fn finish(&mut self, _: &[u8]) {
        self.io.has_input_ended = true;
    }
}

impl Run<'_> {
    /// Runs an applet until it has produced a response head.
    pub(super) async fn open_applet(
        &mut self,
        name: &'static str,
        applet: Box<dyn Applet>,
    ) -> Result<Local, Stop> {
        self.intercept(name);
        if self.exchange.filters.is_some() {
            self.filter_request();
        }
        let framing = self.request_framing();
        if framing != Framing::None && self.connection.expect_continue && self.send_continue().await.is_err()
        {
            return Err(self.finish_aborted(Phase::Request));
        }
        let mut upload = self.start_applet_upload(framing);

        let has_input_ended = upload.as_ref().is_none_or(|upload| upload.is_done());
        let io = AppletIo { has_input_ended, ..AppletIo::default() };
        let mut running = Box::new(RunningApplet { applet, io, has_succeeded: None, remaining: None });
        self.run_applet(&mut running, upload.as_deref_mut()).await?;
        self.exchange.times.response = Some(clock::now());
        if running.has_succeeded == Some(false) {
            running.io.head = None;
        }
        let Some(head) = running.io.head.take() else {
            // As in HAProxy, the error page of a failed applet is logged as its response.
            return Err(self.fail(Cause::Local, Phase::Request, 500));
        };

        head.write(&mut self.exchange.response);
        let length = self.exchange.response.headers.first_of(HeaderId::ContentLength);
        running.remaining = length.and_then(|text| str::from_utf8(text).ok()?.parse().ok());
        match running.remaining {
            None => self.frame_unknown_length(),
            Some(0) => {}
            Some(length) => self.exchange.response.framing = Framing::Length(length),
        }

        let has_body = self.original_method != Method::Head
            && !matches!(head.status, ..200 | 204 | 304)
            && running.remaining != Some(0);
        // Without a body, nothing would poll the applet after the head, so let it finish first.
        if !has_body {
            self.run_applet(&mut running, upload.as_deref_mut()).await?;
            let rest = self.discard_output(&mut running, upload.as_deref_mut());
            // Reaching the time limit is not an error.
            Box::pin(tokio::time::timeout(MAX_DISCARD_TIME, rest)).await.unwrap_or(Ok(()))?;
        }
        Ok(Local::applet(running, upload))
    }

    /// Creates the transfer of the request body, if there is one.
    fn start_applet_upload(&mut self, framing: Framing) -> Option<Box<Pump>> {
        if framing == Framing::None {
            return None;
        }
        let mut pump = Box::new(Pump::new(framing, false, Vec::new(), clock::now()).keeping_surplus());
        if let Some(upload) = &mut self.upload
            && let Some(filters) = upload.body.take()
        {
            pump.set_filters(filters);
        }
        Some(pump)
    }

    /// Runs the applet to its end.
    async fn discard_output(
        &mut self,
        running: &mut RunningApplet,
        mut upload: Option<&mut Pump>,
    ) -> Result<(), Stop> {
        while running.has_succeeded.is_none() {
            running.take_output();
            tokio::task::yield_now().await;
            self.run_applet(running, upload.as_deref_mut()).await?;
        }
        Ok(())
    }

    /// Polls the applet, and feeds it the request body, until it has a head or output, or has finished.
    async fn run_applet(
        &mut self,
        running: &mut RunningApplet,
        mut upload: Option<&mut Pump>,
    ) -> Result<(), Stop> {
        let started = clock::now();
        let result = poll_fn(|cx| self.poll_applet(cx, running, upload.as_deref_mut(), started)).await;
        if let Some(upload) = upload {
            self.record_upload(upload);
        }

        let Err(cause) = result else { return Ok(()) };
        self.exchange.times.response = None;
        self.exchange.termination = Default::default();
        self.apply_abort_verdict()?;
        self.close = true;
        Err(match cause {
            Cause::Killed => self.finish_killed(),
            Cause::Client => self.finish_aborted(Phase::Headers),
            Cause::ClientTimeout => self.fail(cause, Phase::Headers, 408),
            Cause::ServerTimeout => self.fail(cause, Phase::Headers, 504),
            _ => self.fail(cause, Phase::Headers, 400),
        })
    }

    fn poll_applet(
        &mut self,
        cx: &mut Context<'_>,
        running: &mut RunningApplet,
        mut upload: Option<&mut Pump>,
        started: std::time::Instant,
    ) -> Poll<Result<(), Cause>> {
        // A client that has only closed its sending side still reads the response.
        let is_gone = self.poll_client_gone(cx, false);
        let client = &mut *self.client;
        let exchange = &mut self.exchange;
        loop {
            if let Some(upload) = &mut upload {
                match upload.poll_upload(cx, exchange, &mut client.link, &mut self.work.client, running) {
                    Poll::Ready(Err(error @ (PumpError::Malformed | PumpError::Aborted))) => {
                        exchange.error_reason = Some(error.upload_reason());
                        return Poll::Ready(Err(Cause::Proxy));
                    }
                    Poll::Ready(Err(_)) => return Poll::Ready(Err(Cause::Client)),
                    _ => {}
                }
            }
            if running.has_succeeded.is_some() || running.io.head.is_some() || !running.io.output.is_empty() {
                return Poll::Ready(Ok(()));
            }
            if !running.step(cx, exchange) && running.io.head.is_none() {
                break;
            }
        }

        // The applet is blocked. Apply the client's timeout if more of the request is awaited, or else the server's.
        let since = upload.as_ref().map_or(started, |upload| upload.last_progress.max(started));
        let (timeout, cause) = if let Some(upload) = upload
            && !upload.is_done()
            && upload.waiting == Waiting::Read
        {
            let timeout = if upload.is_throttled() { None } else { exchange.client_timeout() };
            (timeout, Cause::ClientTimeout)
        } else if let Some(backend) = &exchange.backend {
            (exchange.server_timeout(backend), Cause::ServerTimeout)
        } else {
            (running.timeout(), Cause::ServerTimeout)
        };
        client.deadline.after(since, timeout);
        if client.deadline.poll(cx) {
            return Poll::Ready(Err(if client.deadline.was_killed() { Cause::Killed } else { cause }));
        }
        if is_gone { Poll::Ready(Err(Cause::Client)) } else { Poll::Pending }
    }
}

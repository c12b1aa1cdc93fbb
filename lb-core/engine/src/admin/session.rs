//! A connection to a `stats socket`.

pub(super) mod detached;
mod execute;
mod nodes;
mod script;

use super::command::jobs::{Job, KILLED};
use super::command::{Action, Outcome, RestrictedMode, RingSubscription, Severity};
use super::{Context, line};
use crate::extension::LONGEST_PAYLOAD;
use haproxy_cfg_parser::model::Level;
use haproxy_cfg_parser::raw;
use lb_proxy::model::plan::Plan;
use lb_proxy::model::service::{PIECE, Pieces};
use lb_wire::change::Requester;
use std::io;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// Command that a new process sends to take over the listening sockets. It must be alone on its
/// line and is not listed by `help`.
const GET_SOCKETS: &str = "_getsocks";

/// The behaviour of a session after it has processed a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    /// Non-interactive mode: the session ends after one command line.
    Once,
    /// The session waits for another command.
    Interactive,
    /// The session waits for another command and shows a prompt.
    Prompt,
}

/// The reason why a session ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum End {
    /// The session finished normally.
    Over,
    /// The client requested the listening sockets (`_getsocks`). No further output may be sent.
    Sockets,
}

/// The identity and privileges of a runtime API client.
#[derive(Clone, Debug, Default)]
pub(crate) struct ClientInfo {
    /// The privilege level, which determines the permitted commands.
    pub(crate) level: Level,
    /// Whether the client may run the commands that manage the cluster itself (`cluster-write`).
    pub(crate) may_write_cluster: bool,
    /// The socket and peer that identify the client.
    pub(crate) by: Requester,
}

/// Error for a line that does not fit in the buffer.
const TOO_BIG: &str = "The command line is too big for the buffer size. Please change tune.bufsize in the \
                       configuration to use a bigger command.\n";
const PAYLOAD_TOO_BIG: &str = "The payload is too big. Please change 'tune.cli.max-payload-size' in the \
                               configuration to use a bigger payload.";
/// Default of `tune.cli.max-payload-size`.
const DEFAULT_MAX_PAYLOAD: usize = 128 << 10;
/// Error for a client whose privilege level is too low.
const DENIED: &str = "Permission denied";
const NEEDS_CLUSTER_WRITE: &str =
    "This command manages the cluster, which requires 'cluster-write' on the 'stats socket' line.";
/// How long to keep discarding client input after the last response.
const LINGER: Duration = Duration::from_secs(1);

/// The syslog severity of a message.
#[derive(Clone, Copy, PartialEq, Eq)]
enum MessageLevel {
    Error = 3,
    Warning = 4,
    Notice = 5,
    Info = 6,
}

impl MessageLevel {
    fn name(self) -> &'static str {
        match self {
            Self::Error => "err",
            Self::Warning => "warning",
            Self::Notice => "notice",
            Self::Info => "info",
        }
    }
}

struct Session<'a> {
    context: &'a Context,
    level: Level,
    cluster_write: bool,
    by: Requester,
    /// Generation of the configuration that was active when the client connected.
    generation_at_connect: u64,
    /// The hashes of that configuration's `stats socket` lines, to detect a reload that changes them.
    socket_line_hashes: Vec<u64>,
    mode: Mode,
    /// Whether the prompt shows the uptime.
    shows_uptime: bool,
    severity: Severity,
    timeout: Duration,
    experimental: bool,
    expert: bool,
    /// Ring subscription of `show events -w`. Once set, no further commands are processed.
    watch: Option<RingSubscription>,
    /// The input that follows the running line, which a script's command may read.
    unread: Vec<u8>,
    /// Whether a command has failed.
    has_failed: bool,
    /// Set by [`REPORT_STATUS`].
    reports_status: bool,
    /// The other nodes' statistics, during a command with `@sum`.
    totals: Option<std::sync::Arc<crate::stats::totals::Totals>>,
}

/// A pseudo-command with which `lb ctl` starts a line, in order to tell failure from success.
///
/// The remaining commands of the line then stop at the first failure. A NUL byte precedes the failed command's message,
/// and another one marks the end of the output.
pub const REPORT_STATUS: &str = "_status";

/// Serves one connection: a single line, or any number of lines in interactive mode. `received` is what the caller has
/// already read.
///
/// # Errors
/// Fails on an I/O error. End of stream, an oversized line and an idle timeout are not errors.
pub(crate) async fn resume<S>(
    stream: S,
    client: ClientInfo,
    context: &Context,
    received: Vec<u8>,
) -> io::Result<End>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    Session::new(client, context).run(stream, received).await
}

/// Returns the hashes of the `stats socket` lines.
fn socket_line_hashes(plan: &Plan) -> Vec<u64> {
    plan.config.global.stats_sockets.iter().map(|socket| haproxy_cfg_parser::pinned::hash(socket)).collect()
}

/// A command line and its payload, processed as one unit.
struct Input {
    line: String,
    payload: Option<String>,
    /// Number of buffer bytes consumed.
    consumed: usize,
}

impl<'a> Session<'a> {
    fn new(client: ClientInfo, context: &'a Context) -> Self {
        Self {
            context,
            level: client.level,
            cluster_write: client.may_write_cluster,
            by: client.by,
            generation_at_connect: context.active_plan.plan().generation,
            socket_line_hashes: socket_line_hashes(&context.active_plan.plan()),
            mode: Mode::Once,
            shows_uptime: false,
            severity: Severity::None,
            timeout: context.timeout,
            experimental: false,
            expert: false,
            watch: None,
            unread: Vec::new(),
            has_failed: false,
            reports_status: false,
            totals: None,
        }
    }

    async fn run(
        mut self,
        mut stream: impl AsyncRead + AsyncWrite + Unpin,
        mut buffer: Vec<u8>,
    ) -> io::Result<End> {
        loop {
            // Process every complete line in the buffer before reading again.
            while let Some(input) = self.parse_input(&buffer) {
                // Check the size of complete input too, because a single read can both complete the payload and take it
                // beyond `tune.cli.max-payload-size`.
                if input.consumed > self.context.max_line()
                    && let Some(text) = self.oversize_error(&buffer[..input.consumed])
                {
                    stream.write_all(text.as_bytes()).await?;
                    return close_session(stream, true).await;
                }

                buffer.drain(..input.consumed);
                if self.may_have_lost_rights() {
                    return close_session(stream, true).await;
                }
                if input.line.trim() == GET_SOCKETS {
                    return Ok(End::Sockets);
                }

                self.unread = buffer;
                let should_close = self.run_line(&input.line, input.payload.as_deref(), &mut stream).await?;
                buffer = std::mem::take(&mut self.unread);
                if let Some(mut watch) = self.watch.take() {
                    match watch.job.take() {
                        Some(job) => follow_as_job(stream, watch, job, self.timeout).await?,
                        None => follow(stream, watch).await?,
                    }
                    return Ok(End::Over);
                }
                // Only interactive sessions accept more than one line.
                if should_close || self.mode == Mode::Once || self.reports_status {
                    return close_session(stream, !buffer.is_empty()).await;
                }
            }

            if self.mode == Mode::Prompt && in_payload(&buffer) {
                stream.write_all(b"+ ").await?;
            }
            stream.flush().await?;
            if buffer.len() >= self.context.max_line()
                && let Some(text) = self.oversize_error(&buffer)
            {
                stream.write_all(text.as_bytes()).await?;
                return close_session(stream, true).await;
            }

            match tokio::time::timeout(self.timeout, stream.read_buf(&mut buffer)).await {
                Err(_) | Ok(Ok(0)) => return Ok(End::Over),
                Ok(Err(error)) => return Err(error),
                Ok(Ok(_)) => {}
            }
        }
    }

    /// Returns whether a reload has changed or removed a `stats socket` line, and with it perhaps the client's rights.
    fn may_have_lost_rights(&self) -> bool {
        let plan = self.context.active_plan.plan();
        if plan.generation == self.generation_at_connect {
            return false;
        }
        let lines = socket_line_hashes(&plan);
        self.socket_line_hashes.iter().any(|line| !lines.contains(line))
    }

    /// Parses the first line of the buffer. Returns `None` until the line and its payload are
    /// complete.
    fn parse_input(&self, buffer: &[u8]) -> Option<Input> {
        let end = memchr::memchr(b'\n', buffer)?;
        // Bytes that are not UTF-8 are encoded as in the configuration, so that a command matches a list in Latin-1.
        let text = raw::text(buffer.get(..end)?);
        let text = text.trim_end_matches('\r');
        let Some((command, terminator)) = line::payload(text) else {
            return Some(Input { line: text.to_owned(), payload: None, consumed: end + 1 });
        };

        let payload_start = end + 1;
        let mut start = payload_start;
        loop {
            let rest = buffer.get(start..)?;
            let end = memchr::memchr(b'\n', rest)?;
            let text = rest.get(..end)?;
            start += end + 1;
            if text.strip_suffix(b"\r").unwrap_or(text) == terminator.as_bytes() {
                let lines = buffer.get(payload_start..start - end - 1)?;
                let payload = Some(raw::text(lines).into_owned());
                return Some(Input { line: command.to_owned(), payload, consumed: start });
            }
        }
    }

    /// Checks a command whose input has reached `tune.bufsize`. Returns the error to send, or `None` to keep
    /// reading. An ordinary command's payload may grow to `tune.cli.max-payload-size`. Extension commands that modify
    /// cluster state may be larger still, if the client is authorised to run them.
    fn oversize_error(&self, buffer: &[u8]) -> Option<String> {
        let reports_status = buffer.starts_with(REPORT_STATUS.as_bytes());
        let frame_error = |text: String| if reports_status { format!("\0{text}\0") } else { text };

        let first = memchr::memchr(b'\n', buffer).and_then(|end| buffer.get(..end));
        let text = String::from_utf8_lossy(first.unwrap_or_default());
        let command_line =
            line::payload(text.trim_end_matches('\r')).map_or("", |(command_line, _)| command_line);
        let words = line::commands(command_line).pop().map(line::words).unwrap_or_default();

        let max_payload = lb_wire::tuning::current().cli_max_payload.unwrap_or(DEFAULT_MAX_PAYLOAD);
        let text = match self.context.extension.command(&words).filter(|command| command.writes) {
            None if command_line.is_empty() => return Some(frame_error(TOO_BIG.to_owned())),
            None if buffer.len() <= text.len() + max_payload => return None,
            None => PAYLOAD_TOO_BIG.to_owned(),
            Some(command) if command.level > self.level => DENIED.to_owned(),
            Some(_) if !self.cluster_write => NEEDS_CLUSTER_WRITE.to_owned(),
            Some(_) if buffer.len() < LONGEST_PAYLOAD => return None,
            Some(_) => format!("The command and its payload are longer than {LONGEST_PAYLOAD} bytes."),
        };
        Some(frame_error(text + "\n"))
    }

    /// Runs all commands of a line and sends their output. Returns true if the session ends.
    async fn run_line(
        &mut self,
        line: &str,
        payload: Option<&str>,
        stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    ) -> io::Result<bool> {
        let mut out = String::new();
        let commands = line::commands(line);
        let last = commands.len() - 1;
        for (index, command) in commands.into_iter().enumerate() {
            let words = line::words(command);
            if words == [REPORT_STATUS] {
                self.reports_status = true;
                continue;
            }

            // The payload belongs to the last command, which precedes the `<<` marker.
            let payload = if index == last { payload } else { None };
            let is_over = self.execute(&words, payload, &mut out, stream).await?;
            if is_over {
                if self.reports_status && self.watch.is_none() {
                    out.push('\0');
                }
                self.send(&mut out, stream).await?;
                return Ok(true);
            }

            if out.len() >= PIECE {
                self.send(&mut out, stream).await?;
            }
            if self.reports_status && self.has_failed {
                break;
            }
            if !is_silent(&words) && !self.reports_status {
                out.push('\n');
            }
            if self.mode == Mode::Prompt {
                out.push_str(&self.prompt());
            }
        }

        if self.reports_status {
            out.push('\0');
        }
        self.send(&mut out, stream).await?;
        Ok(false)
    }

    /// Sends and clears `out`. A client that stops reading is dropped after the session's timeout.
    async fn send(&self, out: &mut String, stream: &mut (impl AsyncWrite + Unpin)) -> io::Result<()> {
        for piece in raw::bytes(out).chunks(PIECE) {
            tokio::time::timeout(self.timeout, stream.write_all(piece)).await??;
        }
        out.clear();
        Ok(())
    }

    /// Sends a dump in chunks, yielding to this thread's traffic between them.
    async fn send_pieces(
        &self,
        mut pieces: Box<dyn Pieces>,
        out: &mut String,
        stream: &mut (impl AsyncWrite + Unpin),
    ) -> io::Result<()> {
        self.send(out, stream).await?;
        while pieces.next(out) {
            self.send(out, stream).await?;
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    /// Sends each of `texts` as it arrives.
    async fn send_stream(
        &self,
        mut texts: tokio::sync::mpsc::Receiver<String>,
        out: &mut String,
        stream: &mut (impl AsyncWrite + Unpin),
    ) -> io::Result<()> {
        loop {
            match tokio::time::timeout(Duration::from_secs(1), texts.recv()).await {
                Ok(Some(text)) => {
                    out.push_str(&text);
                    self.send(out, stream).await?;
                }
                Ok(None) => return Ok(()),
                // On a Unix socket, an empty write fails once the client has left.
                Err(_) => _ = tokio::time::timeout(self.timeout, stream.write(&[])).await??,
            }
        }
    }

    /// Writes the outcome of a command. Returns true if the session reads no further commands.
    async fn print(
        &mut self,
        outcome: Outcome,
        out: &mut String,
        stream: &mut (impl AsyncWrite + Unpin),
    ) -> io::Result<bool> {
        match outcome {
            Outcome::Dump(text) => out.push_str(&text),
            Outcome::Info(text) => self.message(MessageLevel::Info, &text, out),
            Outcome::Notice(text) => self.message(MessageLevel::Notice, &text, out),
            Outcome::Warning(text) => self.message(MessageLevel::Warning, &text, out),
            Outcome::Error(text) => self.message(MessageLevel::Error, &text, out),
            Outcome::Deferred(future) => match future.await {
                Ok(text) => out.push_str(&text),
                Err(text) => self.message(MessageLevel::Error, &text, out),
            },
            Outcome::DeferredInfo(future) => match future.await {
                Ok(text) => self.message(MessageLevel::Info, &text, out),
                Err(text) => self.message(MessageLevel::Error, &text, out),
            },
            Outcome::Stream(future) => match future.await {
                Ok(texts) => self.send_stream(texts, out, stream).await?,
                Err(text) => self.message(MessageLevel::Error, &text, out),
            },
            Outcome::Watch(watch) => {
                self.watch = Some(watch);
                return Ok(true);
            }
            Outcome::Session(action) => return Ok(self.apply_action(action, out)),
            Outcome::Chunks(pieces) => self.send_pieces(pieces, out, stream).await?,
            Outcome::DeferredChunks(future) => match future.await {
                Ok(pieces) => self.send_pieces(pieces, out, stream).await?,
                Err(text) => self.message(MessageLevel::Error, &text, out),
            },
            // Nothing to do here: `run_command` has already applied these state changes.
            Outcome::Change(_)
            | Outcome::ChangeWithMessage(..)
            | Outcome::ChangeWithOutput(..)
            | Outcome::Changes(..)
            | Outcome::Purge(..) => {}
        }
        Ok(false)
    }

    /// Applies `action` to this session. Returns true if the session ends.
    fn apply_action(&mut self, action: Action, out: &mut String) -> bool {
        match action {
            Action::RestrictedMode(RestrictedMode::Experimental, Some(on)) => self.experimental = on,
            Action::RestrictedMode(RestrictedMode::Expert, Some(on)) => self.expert = on,
            Action::RestrictedMode(mode, None) => {
                let (name, on) = match mode {
                    RestrictedMode::Experimental => ("experimental-mode", self.experimental),
                    RestrictedMode::Expert => ("expert-mode", self.expert),
                };
                self.message(
                    MessageLevel::Info,
                    &format!("{name} is {}", if on { "ON" } else { "OFF" }),
                    out,
                );
            }
            Action::Lower(level) => self.level = level,
            Action::Timeout(timeout) => self.timeout = timeout,
            Action::Severity(severity) => self.severity = severity,
            Action::Quit => return true,
            Action::Prompt(words) if words.is_empty() => {
                self.mode = if self.mode == Mode::Prompt { Mode::Once } else { Mode::Prompt };
            }
            Action::Prompt(words) => {
                for word in words {
                    match word.as_str() {
                        "n" => self.mode = Mode::Once,
                        "i" => self.mode = Mode::Interactive,
                        "p" => self.mode = Mode::Prompt,
                        // The remaining argument is `timed`.
                        _ => {
                            self.shows_uptime = !self.shows_uptime;
                            self.mode = Mode::Prompt;
                        }
                    }
                }
            }
        }
        false
    }

    /// Writes a message, prefixed with its severity if `set severity-output` is enabled.
    fn message(&mut self, level: MessageLevel, text: &str, out: &mut String) {
        if level == MessageLevel::Error {
            self.mark_failed(out);
        }
        match self.severity {
            Severity::None => {}
            Severity::Number => out.push_str(&format!("[{}]: ", level as u8)),
            Severity::Word => out.push_str(&format!("[{}]: ", level.name())),
        }
        out.push_str(text);
        out.push('\n');
    }

    fn mark_failed(&mut self, out: &mut String) {
        if self.reports_status && !self.has_failed {
            out.push('\0');
        }
        self.has_failed = true;
    }

    fn prompt(&self) -> String {
        if !self.shows_uptime {
            return "> ".into();
        }
        let up = self.context.process.started.elapsed().unwrap_or_default().as_secs();
        let days = up / 86400;
        let hours = up / 3600 % 24;
        let minutes = up / 60 % 60;
        format!("[{days}:{hours:02}:{minutes:02}:{:02}]> ", up % 60)
    }
}

/// Returns true for session settings with a trailing `-`, such as `expert-mode on -`, which suppresses their
/// output. The master CLI sends them to pass on its client's settings.
fn is_silent(words: &[String]) -> bool {
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    matches!(
        words.as_slice(),
        ["expert-mode" | "experimental-mode", _, "-"]
            | ["set", "severity-output", _, "-"]
            | ["operator" | "user", "-"]
    )
}

/// Closes a session. If the client may still be sending (`drain_input`), discards its input for a while:
/// closing with unread data resets the connection, which could lose the response.
async fn close_session(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    drain_input: bool,
) -> io::Result<End> {
    stream.flush().await?;
    stream.shutdown().await?;
    if drain_input {
        let mut dropped = vec![0; 4096];
        let drain = async { while stream.read(&mut dropped).await.is_ok_and(|read| read > 0) {} };
        // A client that keeps sending is cut off.
        let _ = tokio::time::timeout(LINGER, drain).await;
    }
    Ok(End::Over)
}

/// Streams ring messages until the client sends any input or closes the connection.
async fn follow(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    mut watch: RingSubscription,
) -> io::Result<()> {
    let mut input = [0];
    loop {
        tokio::select! {
            read = stream.read(&mut input) => return read.map(drop),
            lines = watch.next() => stream.write_all(&lines).await?,
        }
        stream.flush().await?;
    }
}

/// Like [`follow`], but continues after the client's half-close. Ends if there is no message for `timeout`, because only
/// a write reveals that the client has left.
async fn follow_as_job(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    mut watch: RingSubscription,
    mut job: Job,
    timeout: Duration,
) -> io::Result<()> {
    let mut input = [0];
    let mut is_input_open = true;
    loop {
        tokio::select! {
            read = stream.read(&mut input), if is_input_open => {
                if read? > 0 {
                    return Ok(());
                }
                is_input_open = false;
            }
            lines = watch.next() => tokio::time::timeout(timeout, stream.write_all(&lines)).await??,
            () = job.killed() => {
                let text = format!("{KILLED}\n");
                return tokio::time::timeout(timeout, stream.write_all(text.as_bytes())).await?;
            }
            () = tokio::time::sleep(timeout) => return Ok(()),
        }
        stream.flush().await?;
    }
}

/// Returns true if the buffer starts with a command whose payload is still incomplete.
fn in_payload(buffer: &[u8]) -> bool {
    let first = memchr::memchr(b'\n', buffer).and_then(|end| buffer.get(..end));
    first.is_some_and(|text| line::payload(String::from_utf8_lossy(text).trim_end_matches('\r')).is_some())
}

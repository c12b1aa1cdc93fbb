//! The master CLI (`-S`, management guide section 9.4): commands for the monitor and, through it,
//! the worker.
//!
//! It runs on the monitor's main thread between signals, so no socket I/O here blocks. Output that
//! a client has not read is buffered, and no more input is read from that client until the buffer
//! is empty.

mod address;
mod command;
mod session;

use crate::version::VERSION;
pub(crate) use address::OpenError;
use lb_core::admin::Level;
use nix::poll::PollFlags;
use session::{Reply, Session};
use socket2::Socket;
use std::io::{self, ErrorKind, Read, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::time::{Duration, Instant};

use super::signals::Source;

/// Maximum number of concurrent connections, as in HAProxy.
const MAX_CLIENTS: usize = 10;
/// Maximum length of a command line including its payload, matching HAProxy's buffer size.
const MAX_LINE: usize = 16 * 1024;
/// Buffered output per client, in bytes, at which reading from the worker pauses.
const MAX_OUTPUT: usize = 64 * 1024;

/// The master CLI's listening socket and client connections.
pub(crate) struct MasterSocket {
    listener: Socket,
    description: String,
    level: Level,
    clients: Vec<Client>,
    started: Instant,
    reloads: ReloadStats,
}

/// Reload counters and logs for `show proc` and `show startup-logs`.
#[derive(Debug, Default)]
struct ReloadStats {
    /// Number of successful reloads.
    done: u32,
    /// Number of failed reloads since the last successful one.
    failed: u32,
    /// Messages logged by the last reload.
    logs: String,
}

impl ReloadStats {
    fn count(&mut self, outcome: &ReloadOutcome) {
        if outcome.success {
            self.done += 1;
            self.failed = 0;
        } else {
            self.failed += 1;
        }
        self.logs.clone_from(&outcome.logs);
    }
}

struct Client {
    socket: Socket,
    input: Vec<u8>,
    /// Output not yet sent to the client.
    output: Vec<u8>,
    session: Session,
    /// Socket on which the worker's response to the current command arrives.
    worker: Option<Socket>,
    /// Whether the client has closed its sending side.
    eof: bool,
}

/// Outcome of a reload.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ReloadOutcome {
    /// `true` if the new configuration is running, `false` if the previous one is still running.
    pub(crate) success: bool,
    /// Messages logged during the reload.
    pub(crate) logs: String,
}

/// Operations of the monitor that master CLI commands use.
pub(crate) trait Master {
    /// Returns the worker's PID.
    fn worker(&self) -> i32;
    /// Returns the PID, name and uptime of each running `program`.
    fn programs(&self) -> Vec<(u32, String, Duration)> {
        Vec::new()
    }
    /// Reloads the configuration. With `hard`, sessions on the previous configuration are closed
    /// immediately.
    fn reload(&mut self, hard: bool) -> ReloadOutcome;
    /// Hands a runtime API session on `socket` over to the worker, with the input already read.
    ///
    /// # Errors
    /// Fails if the session cannot be sent to the worker.
    fn pass(&mut self, socket: OwnedFd, level: Level, input: Vec<u8>) -> io::Result<()>;
}

/// Gives a master CLI command access to the master process: its version, PID, uptime and reloads.
struct CommandContext<'a> {
    version: &'static str,
    /// The address and level of the master socket, as `show cli sockets` prints them.
    socket: &'a str,
    monitor: i32,
    uptime: Duration,
    reloads: ReloadStats,
    master: &'a mut dyn Master,
}

impl MasterSocket {
    /// Binds the master socket from the `-S` argument: an address followed by comma-separated
    /// options.
    ///
    /// # Errors
    /// Fails if an option is invalid or the address cannot be bound.
    pub(crate) fn open(words: &str) -> Result<Self, OpenError> {
        let (listener, level) = address::open(words)?;
        let (clients, started) = (Vec::new(), Instant::now());
        let address = words.split(',').next().unwrap_or_default();
        let family = if address.starts_with('/') { "unix@" } else { "" };
        let description = format!("{family}{address} {}", command::level_name(level));
        Ok(Self { listener, description, level, clients, started, reloads: ReloadStats::default() })
    }

    /// Records a reload that was not triggered through the master CLI.
    pub(crate) fn record_reload(&mut self, outcome: &ReloadOutcome) {
        self.reloads.count(outcome);
    }

    /// Returns the descriptors and events to poll.
    pub(crate) fn sources(&self) -> impl Iterator<Item = Source<'_>> {
        let listener = (self.clients.len() < MAX_CLIENTS).then(|| (self.listener.as_fd(), PollFlags::POLLIN));
        listener.into_iter().chain(self.clients.iter().flat_map(Client::sources))
    }

    /// Accepts pending connections and serves all clients without blocking.
    pub(crate) fn serve(&mut self, master: &mut dyn Master) {
        while self.clients.len() < MAX_CLIENTS
            && let Ok((socket, _)) = self.listener.accept()
        {
            if socket.set_nonblocking(true).is_ok() {
                self.clients.push(Client::new(socket, self.level));
            }
        }
        let mut clients = std::mem::take(&mut self.clients);
        clients.retain_mut(|client| {
            let mut context = CommandContext {
                version: VERSION,
                socket: &self.description,
                monitor: i32::try_from(std::process::id()).unwrap_or(0),
                uptime: self.started.elapsed(),
                reloads: std::mem::take(&mut self.reloads),
                master: &mut *master,
            };
            let stays = client.serve(&mut context);
            self.reloads = context.reloads;
            stays
        });
        self.clients = clients;
    }
}

impl Client {
    fn new(socket: Socket, level: Level) -> Self {
        let (input, output) = (Vec::new(), Vec::new());
        Self { socket, input, output, session: Session::new(level), worker: None, eof: false }
    }

    fn sources(&self) -> impl Iterator<Item = Source<'_>> {
        let mut flags = PollFlags::empty();
        if !self.output.is_empty() {
            flags |= PollFlags::POLLOUT;
        } else if self.worker.is_none() {
            flags |= PollFlags::POLLIN;
        }
        let own = (!flags.is_empty()).then(|| (self.socket.as_fd(), flags));
        let worker = self.worker.as_ref().filter(|_| self.output.len() < MAX_OUTPUT);
        own.into_iter().chain(worker.map(|worker| (worker.as_fd(), PollFlags::POLLIN)))
    }

    /// Serves the client until it would block. Returns `false` when the connection is finished.
    fn serve(&mut self, context: &mut CommandContext<'_>) -> bool {
        self.process(context).unwrap_or(false)
    }

    fn process(&mut self, context: &mut CommandContext<'_>) -> io::Result<bool> {
        loop {
            if !self.flush()? {
                return Ok(true);
            }
            if let Some(mut worker) = self.worker.take() {
                match read(&mut worker, &mut self.output)? {
                    Some(0) => self.output.extend(self.session.prompt(context).into_bytes()),
                    Some(_) => self.worker = Some(worker),
                    None => {
                        self.worker = Some(worker);
                        return Ok(true);
                    }
                }
                continue;
            }
            match self.session.next(&mut self.input, context) {
                Some(Reply::Text(text)) => self.output.extend(text.into_bytes()),
                Some(Reply::Worker { level, request: input }) => {
                    self.forward_to_worker(level, input, context)?
                }
                Some(Reply::HandOver { level, request: mut input }) => {
                    input.append(&mut self.input);
                    context.master.pass(self.socket.try_clone()?.into(), level, input)?;
                    return Ok(false);
                }
                Some(Reply::Close) => return Ok(false),
                None if self.eof || self.input.len() > MAX_LINE => return Ok(false),
                None => match read(&mut self.socket, &mut self.input)? {
                    Some(0) => self.eof = true,
                    Some(_) => {}
                    None => return Ok(true),
                },
            }
        }
    }

    /// Writes the buffered output. Returns `false` if some remains.
    fn flush(&mut self) -> io::Result<bool> {
        while !self.output.is_empty() {
            match self.socket.write(&self.output) {
                Ok(length) => drop(self.output.drain(..length)),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(false),
                Err(error) => return Err(error),
            }
        }
        Ok(true)
    }

    fn forward_to_worker(
        &mut self,
        level: Level,
        input: Vec<u8>,
        context: &mut CommandContext<'_>,
    ) -> io::Result<()> {
        let (near, far) = Socket::pair(socket2::Domain::UNIX, socket2::Type::STREAM, None)?;
        near.set_nonblocking(true)?;
        // Shut down the sending side, so that the worker ends the session after its response.
        near.shutdown(std::net::Shutdown::Write)?;
        context.master.pass(far.into(), level, input)?;
        self.worker = Some(near);
        Ok(())
    }
}

/// Appends available bytes to `into` and returns their number, or `None` if the read would block.
fn read(socket: &mut Socket, into: &mut Vec<u8>) -> io::Result<Option<usize>> {
    let mut buffer = [0; 4096];
    loop {
        return match socket.read(&mut buffer) {
            Ok(length) => {
                into.extend_from_slice(buffer.get(..length).unwrap_or_default());
                Ok(Some(length))
            }
            Err(error) if error.kind() == ErrorKind::Interrupted => continue,
            Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(None),
            Err(error) => Err(error),
        };
    }
}

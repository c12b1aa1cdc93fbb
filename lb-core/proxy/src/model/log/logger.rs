//! Loggers, which send a proxy's messages to its log targets.

use super::backlog::{Backlog, Dropped};
use super::batch;
use super::framing;
use super::step::Profile;
use super::target::Target;
use crate::model::plan::{Context, Plan};
use haproxy_cfg_parser::ByteString;
use haproxy_cfg_parser::Severity;
use haproxy_cfg_parser::model::{Address, Config, Global, LogFraming, LogTarget, Proxy};
use lb_wire::process;
use parking_lot::Mutex;
use std::cell::RefCell;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

/// Default maximum length (`len`) of a datagram, including the trailing newline (RFC 3164 4.1).
const DEFAULT_DATAGRAM_LENGTH: usize = 1024;
/// Default maximum length of other messages, which is the highest `len`.
const DEFAULT_STREAM_LENGTH: usize = 65_535;

/// Sender fields of the syslog header.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// Program name, set by `log-tag`.
    pub tag: ByteString,
    /// Host name, set by `log-send-hostname`.
    pub hostname: Option<ByteString>,
}

impl Identity {
    /// Returns the tag and host name that identify a proxy's log messages. The tag is the proxy's
    /// `log-tag`, else the global one, else `haproxy`.
    pub fn of(proxy: Option<&Proxy>, global: &Global) -> Self {
        let proxy_tag = proxy.and_then(|proxy| proxy.log_tag.clone());
        Self {
            tag: proxy_tag.or_else(|| global.log_tag.clone()).unwrap_or_else(|| "haproxy".into()),
            hostname: global
                .log_send_hostname
                .as_ref()
                .map(|name| name.clone().unwrap_or_else(|| process::hostname().into())),
        }
    }

    /// Returns the format of a target without `format`. The two differ only in the host name.
    fn default_framing(&self) -> LogFraming {
        if self.hostname.is_some() { LogFraming::Rfc3164 } else { LogFraming::Local }
    }
}

/// Returns a proxy's log targets in order, expanding `log global` to the global targets.
pub fn resolve(proxy: &Proxy, global: &Global) -> Vec<LogTarget> {
    resolve_targets(&proxy.logs, global)
}

/// Replaces the first `log global` among `logs` with the targets of the `global` section, and skips later
/// ones. As in HAProxy, a repeated address remains a separate target.
pub fn resolve_targets(logs: &[LogTarget], global: &Global) -> Vec<LogTarget> {
    let mut targets = Vec::new();
    let mut has_globals = false;
    for log in logs {
        // An entry without an address stands for `log global`.
        if log.address.is_some() {
            targets.push(log.clone());
        } else if !has_globals {
            targets.extend_from_slice(&global.logs);
            has_globals = true;
        }
    }
    targets
}

/// Builds the process-wide logger from the targets in the `global` section.
pub fn process_logger(plan: &Plan) -> Option<Logger> {
    let mut context = Context::new(&plan.config, None);
    context.rings.clone_from(&plan.rings);
    context.directory = std::sync::Arc::clone(&plan.directory);
    let identity = Identity::of(None, &plan.config.global);
    Logger::compile(&plan.config.global.logs, identity, &mut context)
}

/// Returns the maximum length of a message for a `log` line without `len`.
fn default_length(target: &Target, address: &Address, config: &Config) -> usize {
    let is_stream = match (target, address) {
        (Target::Stream(_) | Target::Ring(_), _) => true,
        (Target::Backend(_), Address::Other(_, name)) => {
            let mut backends = config.proxies.iter().filter(|proxy| proxy.name == *name);
            backends.any(|proxy| {
                !proxy.servers.is_empty() && proxy.servers.iter().all(|server| !server.is_datagram())
            })
        }
        _ => false,
    };
    if is_stream { DEFAULT_STREAM_LENGTH } else { DEFAULT_DATAGRAM_LENGTH }
}

/// A set of open log targets, each with its format and filters.
#[derive(Debug)]
pub struct Logger {
    outputs: Box<[Output]>,
}

/// The settings of a log target that determine the header of a message relayed by `log-forward`.
#[derive(Clone, Copy, Debug)]
pub struct RelayedHeader {
    /// The configured `format`. With `None`, the message keeps its own.
    pub framing: Option<LogFraming>,
    /// The target's facility, for messages that have none.
    pub facility: u8,
    /// The level to write, after applying the target's minimum.
    pub level: u8,
}

/// One `log` line.
#[derive(Debug)]
pub(super) struct Output {
    destination: Arc<Destination>,
    identity: Identity,
    profile: Option<Profile>,
    /// The syslog format, such as RFC 5424, if one is configured.
    framing: Option<LogFraming>,
    facility: u8,
    /// The least severe level that is sent. Higher numbers are less severe.
    level: u8,
    /// The most severe level that is written. A more severe message is sent with this level instead.
    min_level: u8,
    /// Maximum message length, including the trailing newline.
    length: usize,
    sample: Option<Sampling>,
}

/// The target of one `log` line, with the state for reporting its failures.
#[derive(Debug)]
pub(super) struct Destination {
    /// Position among the logger's targets, starting at 1.
    number: usize,
    pub(super) target: Arc<Target>,
    backlog: Arc<Backlog>,
    /// Whether sending to the target is currently failing.
    failing: AtomicBool,
    /// Address of the log target. Several proxies may log to the same address, but each has its own `Destination`.
    address: Address,
}

/// Addresses of log targets whose failure has already been reported, so that loggers sharing a target do
/// not repeat the alert. An address is removed when any logger sends to it successfully again.
///
/// The list is per process, so that a reload does not repeat the alert either.
static REPORTED: Mutex<Vec<Address>> = Mutex::new(Vec::new());

impl Output {
    pub(super) fn profile(&self) -> Option<&Profile> {
        self.profile.as_ref()
    }

    /// Returns whether the target takes the next message at `level`. Advances the `sample` counter.
    #[inline]
    pub(super) fn accepts(&self, level: u8) -> bool {
        if level > self.level {
            return false;
        }
        match &self.sample {
            Some(sampling) => sampling.takes_next(),
            None => true,
        }
    }

    /// Sends one of lb's own messages. `structured_data` only applies to the RFC 5424 format.
    #[inline]
    pub(super) fn send(&self, level: u8, structured_data: &[u8], message: &[u8]) {
        self.write(message, |buffer| {
            let framing = self.framing.unwrap_or(self.identity.default_framing());
            framing::header(framing, self.facility, level.max(self.min_level), &self.identity, buffer);
            if !structured_data.is_empty() && framing == LogFraming::Rfc5424 {
                // Replace the header's last field, `- `, which stands for no structured data.
                buffer.truncate(buffer.len().saturating_sub(2));
                buffer.extend_from_slice(structured_data);
                buffer.push(b' ');
            }
        });
    }

    #[inline]
    fn write(&self, message: &[u8], write_header: impl FnOnce(&mut Vec<u8>)) {
        BUFFER.with(|shared| {
            // A `debug` converter in `balance log-hash` logs while the shared buffer is in use.
            let mut shared = shared.try_borrow_mut();
            let mut spare = Vec::new();
            let buffer = shared.as_deref_mut().unwrap_or(&mut spare);

            buffer.clear();
            write_header(buffer);
            buffer.extend_from_slice(message);
            // The length limit includes the newline.
            buffer.truncate(self.length.saturating_sub(1));
            buffer.push(b'\n');

            if !batch::try_add(&self.destination, buffer) {
                self.destination.send(buffer, message);
            }
        });
    }
}

impl Destination {
    pub(super) fn new(number: usize, target: Arc<Target>, address: Address) -> Arc<Self> {
        let backlog = Backlog::of(&address);
        Arc::new(Self { number, target, backlog, failing: AtomicBool::new(false), address })
    }

    /// Sends one message, whose text without the header is `text`, or several lines if the target is a stream.
    #[inline]
    pub(super) fn send(&self, message: &[u8], text: &[u8]) {
        let result = match &*self.target {
            Target::Ring(ring) => {
                ring.push(message);
                Ok(())
            }
            Target::Backend(backend) => {
                backend.send(message, text).map_err(|error| Dropped { count: 1, error })
            }
            Target::Stream(_) => self.backlog.send(&self.target, message),
            Target::Udp(..) | Target::Unix(..) | Target::Datagrams(_) => {
                self.backlog.send_datagram(&self.target, message)
            }
        };
        match result {
            Ok(()) if self.failing.load(Ordering::Relaxed) => self.mark_recovered(),
            Ok(()) => {}
            Err(Dropped { count, error }) => self.record_drops(count, &error),
        }
    }

    /// Counts dropped log messages. If the log target is unreachable, also reports an alert, only once
    /// even if several proxies use that target. A target that is merely slow causes no alert.
    #[cold]
    fn record_drops(&self, count: usize, error: &io::Error) {
        process::live().dropped_logs.fetch_add(count as u64, Ordering::Relaxed);
        if error.kind() == io::ErrorKind::WouldBlock {
            return;
        }
        let was_failing = self.failing.swap(true, Ordering::Relaxed);
        if was_failing {
            return;
        }

        {
            let mut reported = REPORTED.lock();
            if reported.contains(&self.address) {
                return;
            }
            reported.push(self.address.clone());
        }

        let reason = error.to_string();
        let reason = reason.split(" (os error").next().unwrap_or_default();
        let code = error.raw_os_error().unwrap_or_default();
        let number = self.number;
        let text = format!("sendmsg()/writev() failed in logger #{number}: {reason} (errno={code})");
        process::report(Severity::Alert, &text);
    }

    /// Marks the target as working again, so that its next failure is reported.
    #[cold]
    fn mark_recovered(&self) {
        self.failing.store(false, Ordering::Relaxed);
        REPORTED.lock().retain(|address| *address != self.address);
    }
}

/// The `sample` option of a `log` line. For example, `sample 1-3:10` logs the first three of every ten
/// messages.
#[derive(Debug)]
struct Sampling {
    /// Positions of the messages to log within each group of `size` messages, as 1-based inclusive ranges.
    ranges: Box<[(u32, u32)]>,
    size: u32,
    next: AtomicU32,
}

impl Sampling {
    fn takes_next(&self) -> bool {
        let index = self.next.fetch_add(1, Ordering::Relaxed) % self.size + 1;
        self.ranges.iter().any(|(first, last)| (*first..=*last).contains(&index))
    }
}

thread_local! {
    /// The message being sent, kept per thread so that logging does not allocate.
    static BUFFER: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

impl Logger {
    /// Creates a logger by opening the log `targets`, as returned by [`resolve`]. Records errors in
    /// `context`, and returns `None` if no target was opened.
    pub fn compile(targets: &[LogTarget], identity: Identity, context: &mut Context<'_>) -> Option<Self> {
        let mut outputs = Vec::with_capacity(targets.len());
        for log in targets {
            let Some(address) = &log.address else { continue };
            let config = context.config;
            let section =
                config.log_profiles.iter().find(|profile| Some(&profile.name) == log.profile.as_ref());
            let tag = section.and_then(|profile| profile.log_tag.as_ref()).unwrap_or(&identity.tag);
            // Only frontends render log formats.
            let is_frontend = context.proxy.is_some_and(|proxy| proxy.kind.is_frontend());
            let profile = match section {
                Some(section) if is_frontend => Profile::compile(&section.name, context),
                _ => None,
            };

            let target = match context.directory.log_targets.get_or_open(address, context) {
                Ok(target) => target,
                Err(reason) => {
                    context.error(&log.place, format!("'log' : {reason}"));
                    continue;
                }
            };
            // A ring's own `format` overrides that of the `log` directive.
            let framing = match &*target {
                Target::Ring(ring) => ring.framing.or(log.format),
                _ => log.format,
            };
            let length = log.max_len.unwrap_or_else(|| default_length(&target, address, config));
            let sample = log.sample.as_ref().map(|(ranges, size)| Sampling {
                ranges: ranges.clone().into(),
                size: (*size).max(1),
                next: AtomicU32::new(0),
            });

            outputs.push(Output {
                destination: Destination::new(outputs.len() + 1, target, address.clone()),
                identity: Identity { tag: tag.clone(), hostname: identity.hostname.clone() },
                profile,
                framing,
                facility: log.facility,
                level: log.level,
                min_level: log.min_level,
                length,
                sample,
            });
        }
        (!outputs.is_empty()).then(|| Self { outputs: outputs.into() })
    }

    /// Sends a message at `level` (0 = emerg to 7 = debug) to every target whose filters accept it.
    /// A message that can be neither sent nor queued is dropped and counted in
    /// [`process::Live::dropped_logs`].
    #[inline]
    pub fn send(&self, level: u8, message: &[u8]) {
        for output in &self.outputs {
            if output.accepts(level) {
                output.send(level, b"", message);
            }
        }
    }

    /// Sends a message that a `log-forward` section received. `write_header` writes its header for each target.
    pub fn relay(&self, level: u8, message: &[u8], write_header: impl Fn(RelayedHeader, &mut Vec<u8>)) {
        for output in &self.outputs {
            if !output.accepts(level) {
                continue;
            }
            let level = level.max(output.min_level);
            let header = RelayedHeader { framing: output.framing, facility: output.facility, level };
            output.write(message, |buffer| write_header(header, buffer));
        }
    }

    pub(super) fn outputs(&self) -> &[Output] {
        &self.outputs
    }
}

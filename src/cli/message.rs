//! Messages to the user on stderr, in HAProxy's format: `[ALERT]    (pid) : text`.
//!
//! Each message is a `tracing` event, from [`Messages`] in this crate and from [`process::report`] in any other.
//! [`Printer`] is the layer that formats and delivers them.

use super::trace::{self, Trace};
use super::transcript::Transcript;
use super::version;
use haproxy_cfg_parser::{Diagnostic, DiagnosticKind, Severity, raw};
use lb_wire::operation;
use lb_wire::process::{self, MESSAGE_TARGET};
use nix::sys::stat::fstat;
use std::fs::File;
use std::io::{Seek, Write};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock, Mutex};
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::layer::{Context, Layer};

/// A function that returns a message without its secrets.
pub(crate) type Mask = Box<dyn Fn(&str) -> String + Send + Sync>;

/// Prints messages, counts warnings and optionally records the output.
///
/// Until [`Messages::started`] is called, the first warning or alert is preceded by two notices
/// with the version and the path of the executable.
#[derive(Default)]
pub(crate) struct Messages {
    /// Set by `-q`.
    quiet: bool,
    /// Set by the `quiet` keyword.
    quiet_by_config: AtomicBool,
    show_diag: bool,
    /// Whether the global subscriber delivers its events to this instance.
    is_installed: AtomicBool,
    banner_printed: AtomicBool,
    warnings: AtomicUsize,
    /// Messages captured during [`Messages::record`]; `None` when not recording.
    record: Mutex<Option<Transcript>>,
    /// A file that also receives the messages during startup; see [`Messages::copy_until_started`].
    startup_log: Mutex<Option<File>>,
    /// Set during a load, whose messages quote the configuration and often end up in the log of a pipeline.
    mask: Mutex<Option<Mask>>,
}

impl std::fmt::Debug for Messages {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Messages").field("warnings", &self.warnings).finish_non_exhaustive()
    }
}

impl Messages {
    /// Creates the messages of this process, and installs the `tracing` subscriber that delivers them. `quiet`
    /// suppresses their output; `show_diag` enables `[DIAG]` messages (`-dD`).
    pub(crate) fn install(quiet: bool, show_diag: bool, trace: Option<Trace>) -> Arc<Self> {
        let messages = Arc::new(Self { quiet, show_diag, ..Self::default() });
        let level = if show_diag { Level::DEBUG } else { Level::INFO };
        let is_installed = trace::install(Printer(Arc::clone(&messages)), level, trace);
        messages.is_installed.store(is_installed, Ordering::Relaxed);
        messages
    }

    /// Creates a collector for the diagnostics of a trial load. They are that load's result, so only
    /// [`Self::record`] receives them.
    pub(crate) fn silent() -> Self {
        Self { quiet: true, ..Self::default() }
    }

    /// Applies `mask` to this instance's messages until [`Self::end_record`] ends the start or reload.
    pub(crate) fn set_mask(&self, mask: Mask) {
        if let Ok(mut current) = self.mask.lock() {
            *current = Some(mask);
        }
    }

    /// Returns `text` after the mask, if there is one.
    pub(crate) fn masked(&self, text: &str) -> String {
        match self.mask.lock().as_deref() {
            Ok(Some(mask)) => mask(text),
            _ => text.to_owned(),
        }
    }

    /// Prints an `[ALERT]`, for an error that prevents the requested operation.
    pub(crate) fn alert(&self, text: &str) {
        self.emit(Severity::Alert, text);
    }

    /// Prints and counts a `[WARNING]`.
    pub(crate) fn warning(&self, text: &str) {
        self.emit(Severity::Warning, text);
    }

    /// Prints a `[WARNING]` that `zero-warning` tolerates.
    pub(crate) fn advisory(&self, text: &str) {
        self.emit_uncounted(Severity::Warning, &Diagnostic::advisory(None, text).message);
    }

    /// Prints an informational `[NOTICE]`.
    pub(crate) fn notice(&self, text: &str) {
        self.emit(Severity::Notice, text);
    }

    /// Prints a configuration diagnostic at its own severity, followed by its remedy.
    pub(crate) fn diagnostic(&self, diagnostic: &Diagnostic) {
        let mut text = diagnostic.message.clone();
        if let Some(help) = &diagnostic.help {
            let help = help.replace('`', "'");
            let is_redundant =
                diagnostic.kind == DiagnosticKind::Misspelling || text.replace('`', "'").contains(&help);
            if !is_redundant {
                text = format!("{} (hint: {help})", text.trim_end());
            }
        }
        let text = raw::shown(&text);
        if diagnostic.kind == DiagnosticKind::Advisory {
            self.emit_uncounted(diagnostic.severity, &text);
        } else {
            self.emit(diagnostic.severity, &text);
        }
    }

    /// Prints a message with the given severity. A warning is also counted.
    fn emit(&self, severity: Severity, text: &str) {
        if severity == Severity::Warning {
            self.warnings.fetch_add(1, Ordering::Relaxed);
        }
        self.emit_uncounted(severity, text);
    }

    /// Like [`Self::emit`], but does not add to [`Self::warnings`].
    fn emit_uncounted(&self, severity: Severity, text: &str) {
        self.send(severity, &self.masked(text), None);
    }

    /// Prints a step of a reload, for which HAProxy has no message. The line on stderr has the reload's number. The
    /// recorded one does not, because it goes to whoever requested that reload.
    pub(crate) fn progress(&self, severity: Severity, text: &str) {
        let text = self.masked(text);
        self.send(severity, &text, Some(&operation::label(&text)));
    }

    fn send(&self, severity: Severity, text: &str, labelled: Option<&str>) {
        if self.is_installed.load(Ordering::Relaxed) {
            process::emit(severity, text, labelled);
        } else {
            // This is a silent collector, or a user's build has installed a subscriber, which must not hide an alert.
            self.deliver(severity, text, labelled);
        }
    }

    fn deliver(&self, severity: Severity, text: &str, labelled: Option<&str>) {
        if severity == Severity::Diag && !self.show_diag {
            return;
        }

        let message = Transcript::from_message(severity, text);
        self.capture(&message);
        match labelled {
            Some(text) => self.log(severity, &Transcript::from_message(severity, text)),
            None => self.log(severity, &message),
        }
    }

    fn capture(&self, message: &Transcript) {
        self.add_to_record(message);
        if let Ok(mut startup_log) = self.startup_log.lock()
            && let Some(file) = &mut *startup_log
            && file.stream_position().is_ok_and(|length| length < MAX_RECORD_BYTES as u64)
        {
            let _ = file.write_all(message.text.as_bytes()); // the message still goes to stderr
        }
    }

    fn log(&self, severity: Severity, message: &Transcript) {
        if self.is_quiet() {
            return;
        }
        if severity >= Severity::Warning {
            self.print_banner_once();
        }
        write_with_priority(severity, &message.text);
    }

    fn print_banner_once(&self) {
        let was_printed = self.banner_printed.swap(true, Ordering::Relaxed);
        if was_printed {
            return;
        }

        let path = std::env::current_exe().unwrap_or_default();
        let lines = [
            format!("haproxy version is {}", version::VERSION),
            format!("path to executable is {}", path.display()),
        ];
        for line in lines {
            write_with_priority(Severity::Notice, &Transcript::from_message(Severity::Notice, &line).text);
        }
    }

    /// Runs `operation` and returns its result together with the messages that it logged. Messages are captured
    /// even in quiet mode, up to about `MAX_RECORD_BYTES` bytes.
    pub(crate) fn record<T>(&self, operation: impl FnOnce() -> T) -> (T, Transcript) {
        self.begin_record();
        let result = operation();
        (result, self.end_record())
    }

    /// Starts capturing messages, and discards those captured before.
    pub(crate) fn begin_record(&self) {
        if let Ok(mut record) = self.record.lock() {
            *record = Some(Transcript::default());
        }
    }

    /// Stops capturing and masking, and returns the messages since [`Self::begin_record`].
    pub(crate) fn end_record(&self) -> Transcript {
        if let Ok(mut mask) = self.mask.lock() {
            *mask = None;
        }
        self.record.lock().ok().and_then(|mut record| record.take()).unwrap_or_default()
    }

    /// Adds messages, such as those of another process, to what [`Self::record`] is capturing.
    pub(crate) fn add_to_record(&self, messages: &Transcript) {
        if let Ok(mut record) = self.record.lock()
            && let Some(record) = &mut *record
            && record.text.len() < MAX_RECORD_BYTES
        {
            record.append(messages);
        }
    }

    /// Also writes the messages to `file`, even in quiet mode, until [`Self::started`] is called.
    pub(crate) fn copy_until_started(&self, file: File) {
        if let Ok(mut startup_log) = self.startup_log.lock() {
            *startup_log = Some(file);
        }
    }

    /// Resets the warning count before another configuration is loaded.
    pub(crate) fn reset_warnings(&self) {
        self.warnings.store(0, Ordering::Relaxed);
    }

    /// Prints a line to stdout (used by `-c`), unless quiet.
    pub(crate) fn print(&self, text: &str) {
        if !self.is_quiet() {
            let _ = writeln!(std::io::stdout().lock(), "{text}"); // a write error cannot be reported anywhere
        }
    }

    /// Writes unprefixed text to stderr. In quiet mode the text is not even built.
    pub(crate) fn write_raw(&self, text: impl FnOnce() -> String) {
        if !self.is_quiet() {
            write_stderr(&text());
        }
    }

    /// Marks startup as complete. During startup, lb prints its version and path before the first warning
    /// or alert; this call turns that off.
    pub(crate) fn started(&self) {
        self.banner_printed.store(true, Ordering::Relaxed);
        if let Ok(mut startup_log) = self.startup_log.lock() {
            *startup_log = None;
        }
    }

    /// Suppresses all further output if `quiet` is set (the `quiet` keyword of the `global`
    /// section).
    pub(crate) fn set_quiet(&self, quiet: bool) {
        self.quiet_by_config.store(quiet, Ordering::Relaxed);
    }

    fn is_quiet(&self) -> bool {
        self.quiet || self.quiet_by_config.load(Ordering::Relaxed)
    }

    /// Returns the number of warnings so far, including suppressed ones but not advisory ones.
    pub(crate) fn warnings(&self) -> usize {
        self.warnings.load(Ordering::Relaxed)
    }
}

/// The layer that delivers the events of [`process::emit`] to stderr and to the records of a start or reload.
struct Printer(Arc<Messages>);

impl<S: Subscriber> Layer<S> for Printer {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let metadata = event.metadata();
        if metadata.target() != MESSAGE_TARGET {
            return;
        }

        let severity = match *metadata.level() {
            Level::ERROR => Severity::Alert,
            Level::WARN => Severity::Warning,
            Level::INFO => Severity::Notice,
            _ => Severity::Diag,
        };
        let mut fields = MessageFields::default();
        event.record(&mut fields);
        self.0.deliver(severity, &fields.message, fields.labelled.as_deref());
    }
}

/// The fields of an event of [`process::emit`].
#[derive(Default)]
struct MessageFields {
    message: String,
    labelled: Option<String>,
}

impl Visit for MessageFields {
    fn record_str(&mut self, field: &Field, value: &str) {
        match field.name() {
            "message" => self.message = value.to_owned(),
            "labelled" => self.labelled = Some(value.to_owned()),
            _ => {}
        }
    }

    fn record_debug(&mut self, field: &Field, value: &dyn std::fmt::Debug) {
        self.record_str(field, &format!("{value:?}"));
    }
}

/// Size in bytes at which [`Messages::record`] stops capturing.
const MAX_RECORD_BYTES: usize = 64 * 1024;

/// Whether stderr is connected to the systemd journal, according to `JOURNAL_STREAM`
/// (systemd.exec(5)).
static TO_JOURNAL: LazyLock<bool> = LazyLock::new(|| {
    let Ok(stderr) = fstat(std::io::stderr()) else { return false };
    std::env::var("JOURNAL_STREAM")
        .is_ok_and(|journal| journal == format!("{}:{}", stderr.st_dev, stderr.st_ino))
});

/// Writes a message to stderr. If stderr is the systemd journal, each line is prefixed with its priority.
/// The journal can then tell these messages from request logs, both for `journalctl -p warning` and when it
/// drops excess lines.
fn write_with_priority(severity: Severity, message: &str) {
    if !*TO_JOURNAL {
        write_stderr(message);
        return;
    }
    // Priority prefixes from sd-daemon(3).
    let level = match severity {
        Severity::Alert => "<3>",
        Severity::Warning => "<4>",
        Severity::Notice => "<5>",
        Severity::Diag => "<7>",
    };
    write_stderr(&message.lines().map(|line| format!("{level}{line}\n")).collect::<String>());
}

/// Writes with a single system call, so that the output of several processes does not interleave.
fn write_stderr(text: &str) {
    let _ = std::io::stderr().lock().write_all(text.as_bytes()); // a write error cannot be reported anywhere
}

/// Writes to standard output.
pub(crate) fn show(text: &str) {
    write_stdout(text.as_bytes());
}

/// Writes text that quotes the configuration to standard output, with the original bytes of its words.
pub(crate) fn show_raw(text: &str) {
    write_stdout(&raw::bytes(text));
}

fn write_stdout(bytes: &[u8]) {
    let _ = std::io::stdout().lock().write_all(bytes); // a write error cannot be reported anywhere
}

/// Writes a line to standard error.
pub(crate) fn note(text: &str) {
    write_stderr(&format!("{}\n", raw::shown(text)));
}

/// Prints an error, and returns `code`.
pub(crate) fn fail(error: impl ToString, code: u8) -> u8 {
    note(error.to_string().trim_end());
    code
}

/// Adds HAProxy's `[<argv0>.main()]` prefix to a startup error.
pub(crate) fn in_main(text: &str) -> String {
    let name = std::env::args_os().next().unwrap_or_default();
    format!("[{}.main()] {text}", name.to_string_lossy())
}

/// Returns the message for a failed system operation.
pub(crate) fn cannot(operation: &str, error: &std::io::Error) -> String {
    format!("Cannot {operation}: {}.", crate::sys::reason(error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quiet_warning_still_counts() {
        let messages = Messages::silent();
        messages.warning("x");
        messages.notice("y");
        assert_eq!(messages.warnings(), 1);
    }

    #[test]
    fn the_kind_decides_whether_a_warning_counts() {
        let messages = Messages::silent();
        let advisory = Diagnostic::advisory(None, "x");
        messages.diagnostic(&advisory);
        assert_eq!(messages.warnings(), 0);
        messages.diagnostic(&Diagnostic::new(Severity::Warning, None, advisory.message));
        assert_eq!(messages.warnings(), 1);
    }
}

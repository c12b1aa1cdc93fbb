//! Parses HAProxy's command-line flags (management guide, section 3) into [`Options`].
//!
//! HAProxy matches flags by prefix (`-vfoo` is `-v`, `-dM0x50` is `-dM`), and some flags consume
//! the following arguments. [`table`] has one entry per flag.

pub(crate) mod message;
pub(crate) mod suggest;
mod table;
#[cfg(test)]
mod tests;
pub(crate) mod trace;
pub(crate) mod transcript;
pub(crate) mod version;

use haproxy_cfg_parser::raw;
use std::path::PathBuf;
use trace::Trace;

pub(crate) use table::{FLAGS, Flag, FlagAction, long_flags, usage};

/// Parsed command-line options.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Options {
    pub(crate) action: Action,
    /// Configuration files and directories, in command-line order.
    pub(crate) files: Vec<PathBuf>,
    /// `-d`: stay in the foreground and print debug output.
    pub(crate) debug: bool,
    /// `-db`: stay in the foreground.
    pub(crate) foreground: bool,
    /// `-D`: run as a daemon.
    pub(crate) daemon: bool,
    /// `-W`: master-worker mode, with a monitor process and a worker process.
    pub(crate) worker: bool,
    /// `-Ws`: like `-W`, with systemd notifications.
    pub(crate) notify: bool,
    /// `-q`: suppress all messages.
    pub(crate) quiet: bool,
    /// `-V`: verbose output; overrides `-q`.
    pub(crate) verbose: bool,
    /// `--trace`: write lb's internal events to stderr.
    pub(crate) trace: Option<Trace>,
    /// `--report`, `--json`: print the compatibility report even for a valid configuration.
    pub(crate) report: Option<ReportFormat>,
    /// `-dW`: treat warnings as errors.
    pub(crate) zero_warning: bool,
    /// `-dD`: show diagnostics of the lowest severity too.
    pub(crate) diagnostic: bool,
    /// `-dL`: list the loaded object files.
    pub(crate) list_objects: bool,
    /// `-dK`: comma-separated keyword classes to list.
    pub(crate) keywords: Option<String>,
    /// Features that command-line flags have disabled, such as `SPLICE`. The names are those of the
    /// `enabled()` condition (HAProxy manual, section 2.4).
    pub(crate) disabled: Vec<&'static str>,
    /// `-dr`: start even if server names do not resolve; those servers wait for an address.
    pub(crate) allow_unresolved: bool,
    /// Whether DNS resolvers accept only IPv4 addresses (`-4`).
    pub(crate) is_ipv4_only: bool,
    /// Whether server certificates are not verified by default (`-dV`).
    pub(crate) skips_verification: bool,
    /// Whether external checks may fork (`-dI`).
    pub(crate) allows_fork: bool,
    /// The text after `-dC`, which prints the configuration. A nonzero number is the key for anonymising it.
    pub(crate) dump_key: Option<String>,
    /// `-n`: global `maxconn`, overriding the configuration.
    pub(crate) maxconn: Option<u64>,
    /// `-N`: default `maxconn` for frontends that set none.
    pub(crate) proxy_maxconn: Option<u64>,
    /// `-m`: memory limit, in MiB.
    pub(crate) memory_mib: Option<u64>,
    /// `-L`: local peer name of this node.
    pub(crate) local_peer: Option<String>,
    /// `-C`: directory to change to before reading the configuration.
    pub(crate) directory: Option<PathBuf>,
    /// `-p`: path of the PID file.
    pub(crate) pidfile: Option<PathBuf>,
    /// `-S`: bind addresses of the master CLI, each with its options.
    pub(crate) master_sockets: Vec<String>,
    /// `-x`: stats socket of the old process from which to take over the listening sockets.
    pub(crate) old_socket: Option<PathBuf>,
    /// `-sf` and `-st`: old processes to stop once this one is ready.
    pub(crate) predecessors: Option<Predecessors>,
}

/// Action selected on the command line.
#[derive(Debug, Default, PartialEq)]
pub(crate) enum Action {
    /// Run the proxy.
    #[default]
    Run,
    /// `-c`: check the configuration.
    Check,
    /// `-cc`: evaluate a condition.
    Condition(String),
    /// `--modernise`: print the configuration with current keywords.
    Modernise,
    /// `--print`: print a man page or a shell completion script.
    Print(Page),
    /// `--reload`: reload the master process with this PID.
    Reload(i32),
    /// `-v` and its variants.
    Version(VersionForm),
    /// `-dMhelp`: explain that memory debugging options have no effect.
    MemoryHelp,
}

/// Output format selected by `-v` and its variants.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum VersionForm {
    /// `-v`: version, status and operating system.
    Plain,
    /// `-vv`: version and full build information.
    Build,
    /// `-vq`: only the version string.
    Quiet,
    /// `-vqs`: only the numeric part of the version.
    Short,
    /// `-vqb`: only the release branch.
    Branch,
}

/// Output format of the HAProxy compatibility report. Selecting a format on the command line makes lb print
/// the report even for a valid configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReportFormat {
    /// Human-readable text (`--report`).
    Text,
    /// JSON on stdout (`--json`).
    Json,
}

/// A file that `--print` generates.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Page {
    Program,
    Configuration,
    Bash,
    Zsh,
    Fish,
}

impl Page {
    const ALL: [(&str, Self); 5] = [
        ("lb.1", Self::Program),
        ("haproxy.cfg.5", Self::Configuration),
        ("lb.bash", Self::Bash),
        ("_lb", Self::Zsh),
        ("lb.fish", Self::Fish),
    ];

    fn find(name: &str) -> Option<Self> {
        Self::ALL.iter().find(|(known, _)| *known == name).map(|(_, page)| *page)
    }

    fn names() -> String {
        Self::ALL.map(|(name, _)| name).join(", ")
    }
}

/// The result of a subcommand.
pub(crate) type Fallible<T> = Result<T, Box<dyn std::error::Error>>;

/// Old processes that this one replaces.
#[derive(Debug, PartialEq)]
pub(crate) struct Predecessors {
    /// Whether to stop the old processes gracefully (`-sf`) rather than immediately (`-st`).
    pub(crate) graceful: bool,
    pub(crate) pids: Vec<i32>,
}

/// Reason why a command line was rejected.
#[derive(Debug, PartialEq)]
pub(crate) enum CliError {
    /// Unrecognised or incomplete arguments; the caller prints the usage.
    Usage,
    /// An invalid value or an unsupported flag, with the error message.
    Invalid(String),
}

impl Options {
    /// Returns whether `-q` is in effect; `-d` and `-V` override it.
    pub(crate) fn is_quiet(&self) -> bool {
        self.quiet && !self.verbose && !self.debug
    }
}

/// Returns the error for an unknown flag. Only a misspelling of one of lb's long flags gets a short message, because
/// HAProxy prints its usage.
fn unknown_flag(word: &str) -> CliError {
    match suggest::closest(word, &long_flags()) {
        Some(name) if word.starts_with("--") => {
            CliError::Invalid(format!("Unknown option '{word}'. Did you mean '-{name}'?"))
        }
        _ => CliError::Usage,
    }
}

/// Parses the arguments that follow the program name.
///
/// # Errors
/// A [`CliError`]; the exit code is then 1.
pub(crate) fn parse(words: impl IntoIterator<Item = String>) -> Result<Options, CliError> {
    let mut options = Options::default();
    let mut words = words.into_iter().peekable();
    while let Some(word) = words.next() {
        let Some(flag) = word.strip_prefix('-') else { return Err(CliError::Usage) };
        // All arguments after `--` are configuration files.
        if flag == "-" {
            options.files.extend(words.by_ref().map(|word| raw::path(&word)));
            break;
        }

        let (row, rest) = table::find(flag).ok_or_else(|| unknown_flag(&word))?;
        match row.action {
            table::FlagAction::Switch(set) => set(&mut options, rest),
            table::FlagAction::Value(set) => {
                let value = words.next().ok_or(CliError::Usage)?;
                set(&mut options, value)?;
            }
            table::FlagAction::Refuse(advice) => {
                return Err(CliError::Invalid(format!("'-{}' is not supported by lb; {advice}.", row.name)));
            }
            table::FlagAction::Pids { graceful } => {
                let predecessors =
                    options.predecessors.get_or_insert(Predecessors { graceful, pids: Vec::new() });
                predecessors.graceful = graceful;
                while let Some(list) = words.next_if(|word| !word.starts_with('-')) {
                    predecessors.pids.extend(table::pids(flag, &list)?);
                }
            }
        }

        if matches!(options.action, Action::Version(_) | Action::MemoryHelp | Action::Print(_)) {
            return Ok(options);
        }
    }

    if options.files.is_empty() && !matches!(options.action, Action::Condition(_) | Action::Reload(_)) {
        return Err(CliError::Usage);
    }
    Ok(options)
}

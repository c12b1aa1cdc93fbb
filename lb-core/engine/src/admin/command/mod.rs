//! The table of runtime API commands.

mod backend;
mod certificate;
mod check_target;
mod checks;
mod counters;
mod debug;
mod dump;
mod dynamic;
mod frontend;
mod http_client;
mod ids;
pub(super) mod jobs;
mod limits;
mod pattern;
mod problems;
mod publish;
mod purge;
pub(super) mod rename;
mod replicated;
mod server;
mod session;
pub(super) mod show;
mod shutdown;
mod table;
mod tap;
mod unsupported;
mod variable;
pub(super) mod wait;

pub(super) use replicated::{is_shared, warns_if_stale};

use super::{Context, matches_command};
use haproxy_cfg_parser::model::Level;
use lb_proxy::compile::Plan;
use lb_proxy::model::service::Pieces;
use lb_wire::change::Change;
pub(super) use show::events::RingSubscription;
use std::future::Future;
use std::pin::Pin;
use std::time::Duration;

/// A runtime API command: its name, help text and handler.
pub(super) struct Command {
    /// The keywords that form the command name.
    pub(super) words: &'static [&'static str],
    /// The syntax shown by `help`.
    pub(super) usage: &'static str,
    /// The one-line description shown by `help`.
    pub(super) doc: &'static str,
    /// The minimum privilege level required to run the command.
    pub(super) level: Level,
    /// The handler that executes the command.
    pub(super) run: fn(&Call<'_>) -> Outcome,
}

impl Command {
    /// Defines a command that modifies state and requires level `admin`.
    const fn admin(
        words: &'static [&'static str],
        usage: &'static str,
        doc: &'static str,
        run: fn(&Call<'_>) -> Outcome,
    ) -> Self {
        Self { words, usage, doc, level: Level::Admin, run }
    }

    /// Defines a command that requires level `operator`.
    const fn operator(
        words: &'static [&'static str],
        usage: &'static str,
        doc: &'static str,
        run: fn(&Call<'_>) -> Outcome,
    ) -> Self {
        Self { words, usage, doc, level: Level::Operator, run }
    }

    /// Defines a read-only command available at level `user`.
    const fn user(
        words: &'static [&'static str],
        usage: &'static str,
        doc: &'static str,
        run: fn(&Call<'_>) -> Outcome,
    ) -> Self {
        Self { words, usage, doc, level: Level::User, run }
    }
}

/// One invocation of a command.
pub(super) struct Call<'a> {
    /// The state shared by all runtime API sessions.
    pub(super) context: &'a Context,
    /// The compiled configuration that was active when the command started.
    pub(super) plan: &'a Plan,
    /// The session's privilege level.
    pub(super) level: Level,
    /// Whether changes apply cluster-wide, in which case another node may already have made the
    /// same change.
    pub(super) shared: bool,
    /// Generation of the configuration that was active when the client connected.
    pub(super) generation_at_connect: u64,
    /// The arguments after the command name.
    pub(super) args: &'a [String],
    /// The payload that followed the command (`<<`), if any.
    pub(super) payload: Option<&'a str>,
    /// The other nodes' statistics, after `@sum`.
    pub(super) totals: Option<&'a std::sync::Arc<crate::stats::totals::Totals>>,
}

impl Call<'_> {
    /// Returns the argument at `index`, or an empty string if it is missing.
    pub(super) fn arg(&self, index: usize) -> &str {
        self.args.get(index).map_or("", String::as_str)
    }

    /// Returns the numeric ID of the proxy that `word`, a name or `#ID`, denotes.
    fn proxy_id(&self, word: &str) -> Option<u32> {
        let frontend = self.plan.frontend_named(&ids::frontend_name(self.plan, word));
        let backend =
            || self.plan.backends.find(&ids::backend_name(self.plan, word)).map(|backend| backend.id);
        frontend.map(|frontend| frontend.id).or_else(backend)
    }
}

/// A future that yields a command's output or error message.
pub(super) type Deferred<T = String> = Pin<Box<dyn Future<Output = Result<T, String>> + Send>>;

/// The result of running a command.
pub(super) enum Outcome {
    /// Output that is printed verbatim.
    Dump(String),
    /// A dump of unbounded size, generated while it is sent.
    Chunks(Box<dyn Pieces>),
    /// A large dump that is prepared asynchronously and then sent in chunks. Preparing it may fail with an
    /// error message.
    DeferredChunks(Deferred<Box<dyn Pieces>>),
    /// An informational message, prefixed according to `set severity-output`.
    Info(String),
    /// A message with the severity `notice`.
    Notice(String),
    /// A message with the severity `warning`, which clients do not treat as a failure.
    Warning(String),
    /// An error message.
    Error(String),
    /// A state change to apply, on this node or cluster-wide, with no output on success.
    Change(Change),
    /// A state change to apply, on this node or cluster-wide, and the message to print once it is applied.
    ChangeWithMessage(Change, String),
    /// Like `ChangeWithMessage`, for output other than an informational message.
    ChangeWithOutput(Change, Box<Outcome>),
    /// State changes to apply in order until one fails, and the message to print once all are applied.
    Changes(Vec<Change>, String),
    /// Deletions that wait for the connections to end, and the message, which is computed once they are committed.
    Purge(Vec<Change>, Deferred),
    /// Verbatim output, or an error, that is produced asynchronously.
    Deferred(Deferred),
    /// An informational message, or an error, that is produced asynchronously.
    DeferredInfo(Deferred),
    /// A subscription that streams a ring's messages until the client sends input.
    Watch(RingSubscription),
    /// Output that is sent as it arrives.
    Stream(Deferred<tokio::sync::mpsc::Receiver<String>>),
    /// An action on the session itself.
    Session(Action),
}

impl From<Result<Outcome, String>> for Outcome {
    fn from(result: Result<Outcome, String>) -> Self {
        result.unwrap_or_else(Self::Error)
    }
}

/// An action that a command performs on its own session.
pub(super) enum Action {
    /// Lowers the session's privilege level.
    Lower(Level),
    /// Changes the interactive mode according to the arguments of `prompt`.
    Prompt(Vec<String>),
    /// Ends the session.
    Quit,
    /// Sets the session's idle timeout.
    Timeout(Duration),
    /// Sets how messages are prefixed with their severity.
    Severity(Severity),
    /// Turns experimental or expert mode on or off. `None` reports the current setting.
    RestrictedMode(RestrictedMode, Option<bool>),
}

/// A session mode that must be enabled to unlock a class of commands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RestrictedMode {
    /// The mode enabled by `experimental-mode on`.
    Experimental,
    /// The mode enabled by `expert-mode on`.
    Expert,
}

/// The format of the severity prefix on messages (`set severity-output`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Severity {
    #[default]
    None,
    Number,
    Word,
}

/// The built-in commands that `help` lists. They are sorted by name, except that `help`, `prompt` and `quit`
/// come last.
pub(super) static COMMANDS: &[Command] = &[
    certificate::ABORT_CA_FILE,
    certificate::ABORT,
    certificate::ABORT_CRL_FILE,
    pattern::ADD_ACL,
    backend::ADD,
    pattern::ADD_MAP,
    dynamic::ADD,
    certificate::ADD_CA_FILE,
    certificate::ADD_CRT_LIST,
    certificate::ADD_JWT,
    pattern::CLEAR_ACL,
    counters::CLEAR,
    pattern::CLEAR_MAP,
    table::CLEAR,
    pattern::COMMIT_ACL,
    pattern::COMMIT_MAP,
    certificate::COMMIT_CA_FILE,
    certificate::COMMIT,
    certificate::COMMIT_CRL_FILE,
    pattern::DEL_ACL,
    backend::DELETE,
    pattern::DEL_MAP,
    dynamic::DELETE,
    certificate::DELETE_CA_FILE,
    certificate::DELETE,
    certificate::DELETE_CRL_FILE,
    certificate::DELETE_CRT_LIST,
    certificate::DELETE_JWT,
    checks::DISABLE_AGENT,
    frontend::DISABLE,
    checks::DISABLE_HEALTH,
    server::DISABLE,
    certificate::DUMP,
    dump::STATS_FILE,
    session::ECHO,
    checks::ENABLE_AGENT,
    frontend::ENABLE,
    checks::ENABLE_HEALTH,
    server::ENABLE,
    pattern::GET_ACL,
    pattern::GET_MAP,
    variable::GET,
    server::GET_WEIGHT,
    jobs::KILL,
    certificate::NEW_CA_FILE,
    certificate::NEW,
    certificate::NEW_CRL_FILE,
    session::OPERATOR,
    pattern::PREPARE_ACL,
    pattern::PREPARE_MAP,
    publish::PUBLISH,
    purge::ALL_SERVERS,
    purge::BACKEND,
    purge::SERVER,
    pattern::SET_MAP,
    limits::FRONTEND,
    limits::GLOBAL,
    server::SET_MAXCONN,
    limits::RATE,
    server::SET,
    session::SEVERITY,
    certificate::SET_CA_FILE,
    certificate::SET,
    certificate::SET_CRL_FILE,
    certificate::SET_OCSP_RESPONSE,
    certificate::SET_TICKET,
    table::SET,
    session::TIMEOUT,
    server::SET_WEIGHT,
    pattern::SHOW_ACL,
    show::threads::ACTIVITY,
    show::backend::BACKEND,
    show::changes::CHANGES,
    show::cli::LEVEL,
    show::cli::SOCKETS,
    show::defaults::DEFAULT_SERVERS,
    show::defaults::DEFAULTS,
    show::dev::DEV,
    show::env::ENV,
    show::errors::ERRORS,
    show::events::EVENTS,
    show::fd::FD,
    show::info::INFO,
    show::dev::LIBS,
    pattern::SHOW_MAP,
    show::peers::PEERS,
    show::threads::POOLS,
    problems::SHOW,
    show::resolvers::RESOLVERS,
    show::dev::SCHEMA,
    show::servers::CONN,
    show::servers::STATE,
    show::sess::SESS,
    show::certificate::CA_FILES,
    show::certificate::CERTIFICATES,
    show::certificate::CRL_FILES,
    show::certificate::CRT_LISTS,
    show::certificate::JWT,
    show::certificate::OCSP_RESPONSES,
    show::certificate::OCSP_UPDATES,
    show::certificate::PROVIDERS,
    show::certificate::SNI,
    show::info::STARTUP_LOGS,
    show::stat::STAT,
    table::SHOW,
    show::dev::TASKS,
    show::threads::THREADS,
    show::certificate::TICKETS,
    show::info::VERSION,
    frontend::SHUTDOWN,
    shutdown::SESSION,
    shutdown::SERVER,
    tap::TAP,
    publish::UNPUBLISH,
    certificate::UPDATE_OCSP_RESPONSE,
    session::USER,
    wait::WAIT,
    session::HELP,
    session::PROMPT,
    session::QUIT,
];

/// Commands that `help` omits, as in HAProxy.
static UNLISTED: &[Command] = &[session::EXPERIMENTAL, session::EXPERT];

/// Commands that require `experimental-mode`.
static EXPERIMENTAL: &[Command] = &[variable::SET];

/// Number of entries at the end of `COMMANDS` that every help listing includes.
pub(super) const ALWAYS_SHOWN: usize = 3;

/// Finds the command that the input `words` invokes. Any words after the command's name are ignored.
pub(super) fn find(words: &[String]) -> Option<&'static Command> {
    COMMANDS
        .iter()
        .chain(UNLISTED)
        .chain(EXPERIMENTAL)
        .chain(EXPERT)
        .chain(unsupported::UNSUPPORTED)
        .find(|command| matches_command(command.words, words))
}

/// Returns true if the command only explains why it is not supported.
pub(super) fn is_unsupported(command: &Command) -> bool {
    unsupported::UNSUPPORTED.as_ptr_range().contains(&std::ptr::from_ref(command))
}

/// Commands that require `expert-mode`. `help` omits them.
static EXPERT: &[Command] = &[debug::LOG, http_client::REQUEST];

/// Returns true if the command requires `expert-mode`.
pub(super) fn is_expert(words: &[String]) -> bool {
    EXPERT.iter().any(|command| matches_command(command.words, words))
}

/// Returns true if the command requires `experimental-mode`.
pub(super) fn is_experimental(words: &[String]) -> bool {
    EXPERIMENTAL.iter().any(|command| matches_command(command.words, words))
}

//! Extension points for the program that embeds `lb-core`: extra runtime API commands, metrics and sections
//! of the statistics page.
//!
//! This module only defines the data. The runtime API, the Prometheus exporter and the statistics page
//! render it.

use crate::admin;
use haproxy_cfg_parser::model::Level;
use lb_proxy::model::module::Metric;
use std::fmt;
use std::pin::Pin;

/// The commands, metrics and statistics panels added by the program. Empty by default.
#[derive(Default)]
pub struct Extension {
    /// Additional runtime API commands. If several match a command line, the longest name wins.
    pub commands: Vec<Command>,
    /// Callback that collects additional metrics on each scrape.
    pub metrics: Option<Box<dyn Fn() -> Vec<Metric> + Send + Sync>>,
    /// Callback that builds additional sections of the statistics page.
    pub panels: Option<Box<dyn Fn() -> Vec<Panel> + Send + Sync>>,
}

impl fmt::Debug for Extension {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Extension").field("commands", &self.commands).finish_non_exhaustive()
    }
}

impl Extension {
    /// Returns the command whose name is the longest prefix of `words`.
    pub fn command(&self, words: &[String]) -> Option<&Command> {
        let named = |command: &&Command| admin::matches_command(command.words, words);
        self.commands.iter().filter(named).max_by_key(|command| command.words.len())
    }
}

/// Maximum size in bytes of a command plus its payload, for commands that modify cluster state. All
/// other commands must fit in `tune.bufsize`.
pub(crate) const LONGEST_PAYLOAD: usize = 4 << 20;

/// The output of a command, or its error message.
pub type CommandResult = Result<String, String>;
/// A command handler. It receives the arguments after the command name, followed by the payload, if
/// any, as one extra argument.
pub type Run = Box<dyn Fn(Vec<String>) -> Pin<Box<dyn Future<Output = CommandResult> + Send>> + Send + Sync>;

/// A runtime API command added by the program.
pub struct Command {
    /// The keywords that form the command name.
    pub words: &'static [&'static str],
    /// The syntax shown by `help`.
    pub usage: &'static str,
    /// The one-line description shown by `help`.
    pub doc: &'static str,
    /// The minimum privilege level required to run the command.
    pub level: Level,
    /// Whether the command manages the cluster. Such a command needs a stats socket with `cluster-write`.
    /// It cannot be limited to one node with the `@local` prefix.
    pub writes: bool,
    /// The handler that executes the command.
    pub run: Run,
}

impl fmt::Debug for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.usage)
    }
}

/// An additional section of the statistics page.
#[derive(Clone, Debug, Default)]
pub struct Panel {
    /// The section heading.
    pub title: String,
    /// A one-line summary shown below the heading.
    pub summary: String,
    /// The column headers of the table.
    pub head: Vec<&'static str>,
    /// The table rows, each with its status and cells.
    pub rows: Vec<(RowStatus, Vec<String>)>,
}

impl Panel {
    /// Header of a first column that holds `BACKEND/SERVER`. The page shows only the rows within its scope, and
    /// limits their number.
    pub const SERVER_COLUMN: &'static str = "Backend/server";
}

/// The status of a panel row, which determines its colour.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RowStatus {
    /// The item that this table row describes is healthy.
    Good,
    /// The item that this table row describes is down.
    Bad,
    /// The state of the item that this table row describes is unknown.
    Unknown,
}

//! Runtime API commands of modules.

use crate::model::plan::Plan;
use crate::model::service::Pieces;
use haproxy_cfg_parser::model::Level;
use std::pin::Pin;

/// Definition of a runtime API command.
pub struct CommandSpec {
    /// The keywords that form the command name.
    pub words: &'static [&'static str],
    /// The syntax shown by `help`.
    pub usage: &'static str,
    /// The one-line description shown by `help`.
    pub doc: &'static str,
    /// The minimum privilege level required to run the command.
    pub level: Level,
    /// Whether the command also runs on the other cluster nodes after it succeeds on this one. The `@local`
    /// prefix limits it to this node.
    ///
    /// A node that is out of reach does not run the command later, but empties its caches when it returns.
    pub is_broadcast: bool,
    /// Executes the command with the arguments that follow its name.
    pub run: fn(&Plan, &[String]) -> CommandOutput,
}

/// The result of a command.
#[non_exhaustive]
pub enum CommandOutput {
    /// Output that is printed verbatim.
    Dump(String),
    /// Output of unbounded size, generated while it is sent.
    Chunks(Box<dyn Pieces>),
    /// A one-line message, prefixed according to `set severity-output`.
    Info(String),
    /// An error message.
    Error(String),
    /// A message or an error that is produced asynchronously.
    Deferred(Pin<Box<dyn Future<Output = Result<String, String>> + Send>>),
}

impl CommandSpec {
    /// Finds the module command that `words` starts with, preferring the longest name. Returns the command
    /// and the remaining words, which are its arguments.
    #[doc(hidden)]
    pub fn find(words: &[String]) -> Option<(&'static Self, &[String])> {
        let matches = |spec: &&Self| words.get(..spec.words.len()).is_some_and(|name| name == spec.words);
        let spec =
            super::rows(|module| module.commands).filter(matches).max_by_key(|spec| spec.words.len())?;
        Some((spec, words.get(spec.words.len()..)?))
    }

    /// Runs a command that another node of the cluster has broadcast.
    ///
    /// # Errors
    /// Fails if the command is unknown on this node, is not marked `is_broadcast`, or returns an error.
    #[doc(hidden)]
    pub async fn run_broadcast(plan: &Plan, words: &[String]) -> Result<(), String> {
        let found = Self::find(words).filter(|(spec, _)| spec.is_broadcast);
        let (spec, args) = found.ok_or("Unknown command.")?;
        match (spec.run)(plan, args) {
            CommandOutput::Error(text) => Err(text),
            CommandOutput::Deferred(result) => result.await.map(drop),
            CommandOutput::Dump(_) | CommandOutput::Chunks(_) | CommandOutput::Info(_) => Ok(()),
        }
    }
}

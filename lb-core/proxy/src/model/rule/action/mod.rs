//! The interface of rule actions, and their lookup by name.

mod location;
mod payload;

use super::{Kind, Verdict};
use crate::base::sample::Place;
use crate::base::table::{Key, Table, of_sample};
use crate::model::exchange::Exchange;
use crate::model::log::{Format, Style};
use crate::model::plan::Context;
use crate::model::sample::{Expr, VarKey};
use haproxy_cfg_parser::ByteString;
use haproxy_cfg_parser::model::{self, ActionArg};
pub(crate) use location::LocationStart;
pub(crate) use payload::Payload;
use std::cell::Cell;
use std::sync::Arc;

/// A compiled action.
pub trait Action: Send + Sync {
    /// Executes the action. Any verdict other than [`Verdict::Continue`] stops the ruleset.
    fn run(&self, exchange: &mut Exchange) -> Verdict;

    /// Returns the *safeguard*: the part of this action that must take effect even if a condition or an earlier rule
    /// skips the action. The safeguard may also run after the action itself, and must return [`Verdict::Continue`].
    fn safeguard(&self) -> Option<Box<dyn Action>> {
        None
    }

    /// Returns what the action tracks, if it is `track-sc`.
    #[doc(hidden)]
    fn tracking(&self) -> Option<&Tracking> {
        None
    }
}

/// The arguments of a `track-sc` rule.
pub struct Tracking {
    pub(crate) counter: usize,
    pub(crate) expr: Expr,
    pub(crate) table: Arc<Table>,
}

impl Tracking {
    /// Returns whether no earlier rule has taken the sticky counter for good.
    #[inline]
    pub(crate) fn is_available(&self, exchange: &Exchange) -> bool {
        exchange.tracker(self.counter).is_none_or(|tracker| {
            tracker.yields_to(&self.table) || exchange.tracked.is_provisional(self.counter)
        })
    }

    #[inline]
    pub(crate) fn key(&self, exchange: &Exchange) -> Option<Key> {
        of_sample(&self.table.spec, self.expr.eval(exchange)?.into_owned())
    }
}

/// Error from compiling an action.
pub enum Error {
    /// The error has already been added to the configuration diagnostics.
    Reported,
    /// An error message that has not been reported yet. The caller adds the action's name, file and line.
    Text(String),
}

impl From<String> for Error {
    fn from(text: String) -> Self {
        Self::Text(text)
    }
}

impl From<&str> for Error {
    fn from(text: &str) -> Self {
        Self::Text(text.to_owned())
    }
}

/// Result of compiling an action.
pub type BuildResult = Result<Box<dyn Action>, Error>;

/// Definition of an implemented action.
pub struct ActionSpec {
    /// Action name, without the ruleset keyword.
    pub name: &'static str,
    /// Rulesets in which the action is allowed, such as `http-request`.
    pub kinds: &'static [Kind],
    pub(super) build: fn(&mut ActionBuilder<'_, '_>) -> BuildResult,
}

/// Iterates over all implemented actions.
fn rows() -> impl Iterator<Item = &'static ActionSpec> {
    crate::model::module::catalogue::rows(|catalogue| catalogue.actions)
        .chain(crate::model::module::rows(|module| module.actions))
}

/// Name prefixes of the actions that modify neither the HTTP message nor the connection's addresses, so
/// that samples fetched before such an action stay valid.
const SAMPLE_PRESERVING_PREFIXES: &[&str] =
    &["capture", "sc-", "set-log-level", "set-var", "track-sc", "unset-var"];

/// Returns whether the action `name` modifies neither the HTTP message nor the connection's addresses, so
/// that samples already fetched from them stay valid.
pub(super) fn preserves_samples(name: &str) -> bool {
    SAMPLE_PRESERVING_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

/// Finds an action by name and ruleset. The linear search only runs while loading the
/// configuration.
pub(super) fn row(name: &str, kind: Kind) -> Option<&'static ActionSpec> {
    rows().find(|row| row.name == name && row.kinds.contains(&kind))
}

/// Defines an action that is allowed in the rulesets `kinds`. `build` compiles one rule.
pub const fn action(
    name: &'static str,
    kinds: &'static [Kind],
    build: fn(&mut ActionBuilder<'_, '_>) -> BuildResult,
) -> ActionSpec {
    ActionSpec { name, kinds, build }
}

/// Arguments and context for compiling an action.
#[non_exhaustive]
pub struct ActionBuilder<'b, 'c> {
    /// The action's parsed arguments.
    pub args: &'b [ActionArg],
    /// The ruleset that contains the rule.
    pub kind: Kind,
    /// The processing stage at which the action's expressions will be evaluated.
    pub place: Place,
    /// Compilation context, which holds the current proxy section and collects errors.
    pub context: &'b mut Context<'c>,
    /// Set by an action that only writes this variable or capture, and that defers a failure to its readers.
    pub(crate) deferred_key: Option<VarKey>,
}

impl<'b> ActionBuilder<'b, '_> {
    /// Returns the argument at `index` as text.
    ///
    /// # Errors
    /// Fails if the argument is missing, is not a word, or is not UTF-8.
    pub fn text(&self, index: usize) -> Result<&'b str, Error> {
        self.bytes(index)?.to_str().ok_or_else(|| Error::Text(format!("argument {} is not UTF-8", index + 1)))
    }

    /// Returns the argument at `index`, which may contain any byte.
    ///
    /// # Errors
    /// Fails if the argument is missing or is not a word.
    pub fn bytes(&self, index: usize) -> Result<&'b ByteString, Error> {
        match self.args.get(index) {
            Some(ActionArg::Str(text) | ActionArg::Regex(text)) => Ok(text),
            _ => Err(Error::Text(format!("argument {} must be text", index + 1))),
        }
    }

    pub(crate) fn format(&mut self, index: usize) -> Result<Format, Error> {
        match self.args.get(index) {
            Some(ActionArg::Format(format)) => self.compile_format(format),
            _ => Err(Error::Text(format!("argument {} must be a format", index + 1))),
        }
    }

    /// Compiles an argument as a format string whose values are inserted verbatim, without percent-encoding.
    pub(crate) fn plain_format(&mut self, index: usize) -> Result<Format, Error> {
        match self.args.get(index) {
            Some(ActionArg::Format(format)) => {
                Format::styled(format, self.context, self.place, Style::Plain).ok_or(Error::Reported)
            }
            _ => Err(Error::Text(format!("argument {} must be a format", index + 1))),
        }
    }

    pub(crate) fn compile_format(&mut self, format: &model::LogFormat) -> Result<Format, Error> {
        Format::compile(format, self.context, self.place).ok_or(Error::Reported)
    }

    /// Compiles the format of a message body, which may contain any byte.
    fn compile_body(&mut self, format: &model::LogFormat) -> Result<Format, Error> {
        Format::styled(format, self.context, self.place, Style::Plain).ok_or(Error::Reported)
    }

    pub fn expr(&mut self, index: usize) -> Result<Expr, Error> {
        match self.args.get(index) {
            Some(ActionArg::Expr(expr)) => {
                Expr::compile(expr, self.context, self.place).ok_or(Error::Reported)
            }
            _ => Err(Error::Text(format!("argument {} must be a sample expression", index + 1))),
        }
    }

    pub(crate) fn var(&self, index: usize) -> Result<VarKey, Error> {
        match self.args.get(index) {
            Some(ActionArg::Var(name)) => Ok(VarKey::new(name)),
            _ => Err(Error::Text(format!("argument {} must be a variable", index + 1))),
        }
    }

    /// Returns the value of a keyword argument, the last one if it is repeated.
    pub fn keyed(&self, key: &str) -> Option<&'b ActionArg> {
        ActionArg::find(self.args, key)
    }

    /// Returns the value of a keyword argument as a number.
    pub(crate) fn number(&self, key: &str) -> Option<i64> {
        match self.keyed(key)? {
            ActionArg::Int(value) => Some(*value),
            ActionArg::Time(value) => i64::try_from(*value).ok(),
            ActionArg::Str(text) => text.display().parse().ok(),
            _ => None,
        }
    }

    /// Returns whether the action's arguments include the keyword `key`, such as `keep-query`.
    pub fn has(&self, key: &str) -> bool {
        self.args.iter().any(|arg| matches!(arg, ActionArg::Keyed(name, _) if *name == key))
    }
}

/// Creates an action from precompiled data and a function that runs it.
pub fn act<T, F>(data: T, run: F) -> BuildResult
where
    T: Send + Sync + 'static,
    F: Fn(&T, &mut Exchange) -> Verdict + Send + Sync + 'static,
{
    struct FnAction<T, F> {
        data: T,
        run: F,
    }

    impl<T, F> Action for FnAction<T, F>
    where
        T: Send + Sync,
        F: Fn(&T, &mut Exchange) -> Verdict + Send + Sync,
    {
        #[inline]
        fn run(&self, exchange: &mut Exchange) -> Verdict {
            (self.run)(&self.data, exchange)
        }
    }

    Ok(Box::new(FnAction { data, run }))
}

thread_local! {
    /// The buffer of [`with_text`], per thread so that it needs no lock.
    static SCRATCH: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// Renders the format string and passes the resulting text to `consume`. A thread-local buffer is reused to
/// avoid an allocation.
#[inline]
pub(crate) fn with_text<R>(
    format: &Format,
    exchange: &mut Exchange,
    consume: impl FnOnce(&[u8], &mut Exchange) -> R,
) -> R {
    let mut buffer = SCRATCH.take();
    buffer.clear();
    format.render_at(exchange, None, &mut buffer);
    let result = consume(&buffer, exchange);
    SCRATCH.set(buffer);
    result
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::HashSet;

    #[test]
    fn names_are_unique_in_each_ruleset() {
        let mut seen = HashSet::new();
        for row in rows() {
            for kind in row.kinds {
                assert!(seen.insert((row.name, kind)), "two rows for {} {}", kind.keyword(), row.name);
            }
        }
    }
}

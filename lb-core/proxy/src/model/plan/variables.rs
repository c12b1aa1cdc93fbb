//! The `set-var` and `set-var-fmt` lines of the `global` section, which set variables before the
//! first connection.

use super::inputs::base_name;
use super::{Context, keeps_changes};
use crate::base::sample::{Place, Sample};
use crate::model::check::Settings;
use crate::model::exchange::Exchange;
use crate::model::log::{Format, Style};
use crate::model::sample::{Expr, VarKey, stage_process_variables};
use haproxy_cfg_parser::model::{self, ActionArg, Config};
use haproxy_cfg_parser::{Diagnostic, World, pinned};
use std::collections::BTreeSet;
use std::sync::OnceLock;

/// Process variables with their new values.
type Assignments = Vec<(VarKey, Option<Sample<'static>>)>;

/// Process variable assignments in configuration order. Later lines can read the values of earlier
/// ones.
#[derive(Debug, Default)]
pub struct Variables {
    /// Hash of the `set-var` lines and their inputs, used to detect changes on reload.
    pub(crate) config_hash: u64,
    values: Vec<(VarKey, Value)>,
    /// The base name and the content hash of each map that the lines read.
    maps: Vec<(String, u64)>,
    /// Results of an earlier evaluation of `values`, stored by [`Self::adopt`]. They replace a second evaluation.
    precomputed: OnceLock<Assignments>,
}

impl Variables {
    /// Compiles the `set-var` lines and returns any diagnostics.
    pub(crate) fn compile(config: &Config, world: &dyn World) -> (Self, Vec<Diagnostic>) {
        let lines = &config.global.set_vars;
        let mut context = Context::new(config, None);
        context.read = Some(world);
        let values = lines.iter().filter_map(|line| compile(&line.action, &mut context)).collect();

        let text = pinned::text(lines);
        let mut maps = Vec::new();
        for map in context.references.finish() {
            let (file, _, content_hash) = map.origin();
            maps.push((base_name(file.unwrap_or_default()).to_owned(), content_hash));
        }
        let map_hashes: Vec<u64> = maps.iter().map(|(_, hash)| *hash).collect();
        let config_hash = pinned::hash(&(named_environment(config, &text), &text, map_hashes));
        (Self { config_hash, values, maps, precomputed: OnceLock::new() }, context.take_diagnostics())
    }

    /// Returns a hash of what `config` sets the variable `name` from: its `set-var` lines, and the earlier lines,
    /// environment variables and maps that they read. Other lines are left out, because they may differ between nodes.
    pub(crate) fn hash_of(&self, config: &Config, name: &str) -> u64 {
        // The words of a line include the names of its variables, without their scope.
        let mut words = BTreeSet::from([name.strip_prefix("proc.").unwrap_or(name).to_owned()]);
        let mut text = String::new();
        for line in config.global.set_vars.iter().rev() {
            if let Some(ActionArg::Var(variable)) = line.action.args.first()
                && words.contains(&variable.name)
            {
                text.push_str(&pinned::text(line));
                words.extend(pinned::hash_and_words(line).1);
            }
        }

        let maps =
            self.maps.iter().filter(|(file, _)| words.iter().any(|word| base_name(word) == file.as_str()));
        let map_hashes: Vec<u64> = maps.map(|(_, hash)| *hash).collect();
        pinned::hash(&(named_environment(config, &text), &text, map_hashes))
    }

    /// Evaluates the `set-var` lines of `config`, and returns the resulting assignments without applying them.
    ///
    /// Scripts read the new values while they load. The reload can still fail at that point, so the real variables
    /// must not change yet. `previous` holds the lines of the running configuration.
    pub fn preview(
        config: &Config,
        world: &dyn World,
        previous: Option<&Self>,
        settings: &Settings,
    ) -> Assignments {
        let (variables, _) = Self::compile(config, world);
        stage_process_variables(|| match previous {
            Some(previous) => {
                variables.replace(previous, config, settings);
            }
            None => variables.set(settings),
        })
    }

    /// Updates the process variables for a reload to `config`.
    pub(crate) fn replace(&self, previous: &Self, config: &Config, settings: &Settings) {
        let obsolete = if !keeps_changes(config) {
            VarKey::process_keys()
        } else if previous.config_hash != self.config_hash {
            previous.values.iter().map(|(key, _)| *key).collect()
        } else {
            return;
        };

        let mut exchange = settings.exchange();
        for key in obsolete {
            exchange.set_var(key, None);
        }
        self.set(settings);
    }

    /// Returns whether a `set-var` line assigns to `key`.
    pub(crate) fn assigns(&self, key: VarKey) -> bool {
        self.values.iter().any(|(assigned, _)| *assigned == key)
    }

    /// Stores the result of [`Self::preview`] for the plan's activation. Evaluating an expression such as `rand()`
    /// again would give the variable another value than scripts have read.
    pub fn adopt(&self, assignments: Assignments) {
        self.precomputed.get_or_init(|| assignments);
    }

    /// Sets the process-wide variables of the `global` section. No request exists yet, so the expressions are
    /// evaluated against an empty placeholder request that `settings` creates.
    pub(crate) fn set(&self, settings: &Settings) {
        if self.values.is_empty() {
            return;
        }
        let mut exchange = settings.exchange();
        if let Some(assignments) = self.precomputed.get() {
            for (key, value) in assignments {
                exchange.set_var(*key, value.clone());
            }
            return;
        }

        for (key, value) in &self.values {
            let value = value.eval(&exchange);
            if value.is_some() {
                exchange.set_var(*key, value);
            }
        }
    }

    /// Returns the value of the first `set-var` line, if it yields one. The runtime API's `set var` uses this
    /// to evaluate its single expression.
    pub(crate) fn first(&self, exchange: &Exchange) -> Option<Sample<'static>> {
        self.values.first().and_then(|(_, value)| value.eval(exchange))
    }
}

/// Returns the environment variables whose names occur in `text`, which is the `pinned::text` encoding of some
/// configuration lines. These are the variables that the lines may read.
pub(super) fn named_environment<'a>(config: &'a Config, text: &str) -> Vec<&'a (String, String)> {
    let is_named = |name: &str| text.contains(&format!("env({name})")) || text.contains(&pinned::text(&name));
    let mut named: Vec<_> = config.environment.iter().filter(|(name, _)| is_named(name)).collect();
    named.sort_unstable();
    named
}

#[derive(Debug)]
enum Value {
    Expr(Expr),
    Format(Format),
}

impl Value {
    fn eval(&self, exchange: &Exchange) -> Option<Sample<'static>> {
        match self {
            Self::Expr(expr) => expr.eval(exchange).map(Sample::into_owned),
            Self::Format(format) => Some(Sample::owned(format.text(exchange))),
        }
    }
}

fn compile(action: &model::Action, context: &mut Context<'_>) -> Option<(VarKey, Value)> {
    let place = Place::Configuration;
    match &action.args[..] {
        [ActionArg::Var(name), ActionArg::Expr(expr), ..] => {
            Some((VarKey::new(name), Value::Expr(Expr::compile(expr, context, place)?)))
        }
        [ActionArg::Var(name), ActionArg::Format(format), ..] => {
            Some((VarKey::new(name), Value::Format(Format::styled(format, context, place, Style::Plain)?)))
        }
        _ => None,
    }
}

//! Variables whose names a script or an agent supplies at run time.
//!
//! The names in the configuration are *declared* in a process-wide table. A name that appears only at run time may come
//! from a client, and must not grow that table. It is therefore stored beside its value, within a size limit, and is
//! freed with it.

use super::{VARIABLE_OVERHEAD, Value, VarKey, process};
use crate::base::sample::Sample;
use crate::model::exchange::Exchange;
use crate::model::written::{self, Cause, Key};
use haproxy_cfg_parser::model::{Scope, VarName};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Maximum total [`cost`] of the undeclared names of a transaction, of a session and of the process.
const MAX_NAMES_SIZE: u64 = 16 << 20;

/// A variable name that may come from a request. Parsing one does not declare it, so a client cannot fill the table.
#[derive(Clone, Debug)]
pub struct RuntimeName {
    key: VarKey,
    /// The name without its scope, unless it is declared.
    undeclared: Option<Arc<str>>,
}

/// The reason why a variable was not set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VarError {
    /// Exchanges have no variables of this scope, or the value exceeds a `tune.vars.*` limit.
    Refused,
    /// The scope has no room for another undeclared name.
    TooManyNames,
}

impl RuntimeName {
    /// Parses `scope.name`.
    pub fn parse(text: &str) -> Option<Self> {
        let name = VarName::parse(text).ok()?;
        let key = VarKey::from_name(&name);
        Some(Self { key, undeclared: (!key.is_declared()).then(|| name.name.into()) })
    }

    /// Returns the key with which to read the variable.
    pub fn key(&self) -> VarKey {
        self.key
    }

    /// Returns whether the name is declared, or belongs to a `proc` variable that has a value.
    pub fn exists(&self) -> bool {
        self.undeclared.is_none() || self.key.process_value().is_some()
    }
}

impl Exchange {
    /// Sets a variable of any scope, or removes it with `None`.
    ///
    /// # Errors
    /// Returns why the variable has no value afterwards.
    #[doc(hidden)]
    pub fn set_named_var(&mut self, name: &RuntimeName, value: Value) -> Result<(), VarError> {
        if name.undeclared.is_some() || self.refuses(name.key, &value) {
            return self.set_named_var_later(name, value);
        }
        self.set_var(name.key, value);
        Ok(())
    }

    /// Like [`Self::set_named_var`], for a caller without mutable access to the exchange.
    ///
    /// # Errors
    /// Returns why the variable has no value afterwards.
    #[doc(hidden)]
    pub fn set_named_var_later(&self, name: &RuntimeName, value: Value) -> Result<(), VarError> {
        let key = name.key;
        if self.drops_write_to(key) {
            return Err(VarError::Refused);
        }
        if self.refuses(key, &value) {
            self.set_var_later(key, None);
            return Err(VarError::Refused);
        }
        let is_created = key.is_process() && !name.exists();
        let result = match (&name.undeclared, value) {
            (Some(name), Some(value)) if key.is_process() => process::set_undeclared(key, name, value),
            (Some(name), Some(value)) => self.vars_of(key).set_undeclared(key, name, value),
            (_, value) => {
                self.set_var_later(key, value);
                Ok(())
            }
        };

        if let Some(name) = &name.undeclared
            && key.is_process()
            && !self.session.listener.is_placeholder()
        {
            written::mark(Cause::Client, is_created, || Key::Variable(format!("proc.{name}")));
        }
        result
    }

    fn refuses(&self, key: VarKey, value: &Value) -> bool {
        key.is(Scope::Parent) || key.is(Scope::Check) || !self.check_limits(key, value)
    }
}

/// Variables with their names. This is a tree because one request can supply thousands.
#[derive(Clone, Debug, Default)]
pub(super) struct Undeclared {
    entries: BTreeMap<u64, (Arc<str>, Sample<'static>)>,
    /// The total [`cost`] of the names.
    size: u64,
}

fn cost(name: &str) -> u64 {
    VARIABLE_OVERHEAD + name.len() as u64
}

impl Undeclared {
    pub(super) fn get(&self, key: VarKey) -> Option<&Sample<'static>> {
        self.entries.get(&key.0).map(|(_, value)| value)
    }

    pub(super) fn name(&self, key: VarKey) -> Option<String> {
        self.entries.get(&key.0).map(|(name, _)| name.to_string())
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = VarKey> {
        self.entries.keys().copied().map(VarKey)
    }

    pub(super) fn insert(
        &mut self,
        key: VarKey,
        name: &Arc<str>,
        value: Sample<'static>,
    ) -> Result<(), VarError> {
        if let Some((_, current)) = self.entries.get_mut(&key.0) {
            *current = value;
            return Ok(());
        }
        if self.size + cost(name) > MAX_NAMES_SIZE {
            return Err(VarError::TooManyNames);
        }
        self.size += cost(name);
        self.entries.insert(key.0, (Arc::clone(name), value));
        Ok(())
    }

    pub(super) fn remove(&mut self, key: VarKey) {
        if let Some((name, _)) = self.entries.remove(&key.0) {
            self.size -= cost(&name);
        }
    }

    pub(super) fn remove_scope(&mut self, scope: Scope) {
        self.entries.retain(|key, _| !VarKey(*key).is(scope));
        self.size = self.entries.values().map(|(name, _)| cost(name)).sum();
    }
}

//! Variables (HAProxy manual 2.8), stored under interned keys.

mod parent;

use super::{Place, Sample};
use haproxy_cfg_parser::model::{Scope, VarName};
use lb_wire::tuning;
use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError, RwLock};

/// A variable's scope and name, interned as an integer at load time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct VarKey(u32);

static NAMES: LazyLock<Mutex<HashMap<String, u32>>> = LazyLock::new(Mutex::default);

/// Maximum number of distinct variable names, beyond which the runtime API refuses to create new ones.
/// Names in the configuration are accepted even above this limit.
const MAX_NAMES: usize = 100_000;

/// Maximum length of a variable name that a script or an agent creates.
const MAX_NAME_LEN: usize = 256;

impl VarKey {
    /// The location of the rule that is waiting, for `waiting_entity`.
    #[doc(hidden)]
    pub const WAITING_RULE: Self = Self::reserved(0);

    /// Returns a key in the `txn` scope that no name maps to, for lb's own use.
    const fn reserved(index: u32) -> Self {
        Self((1 << 28 | index) << 3 | scope_bits(Scope::Txn))
    }

    /// Returns the key under which converters store a capture.
    pub(crate) fn of_capture(is_response: bool, slot: u16) -> Self {
        Self::reserved(1 + 2 * u32::from(slot) + u32::from(is_response))
    }

    /// Interns a variable name. Names keep their number for the life of the process, so session
    /// variables survive a reload.
    pub fn new(name: &VarName) -> Self {
        let mut names = lock(&NAMES);
        let next = u32::try_from(names.len()).unwrap_or(u32::MAX);
        let number = *names.entry(name.name.clone()).or_insert(next);
        drop(names);
        let key = Self(number << 3 | scope_bits(name.scope));
        parent::declare(name, key);
        key
    }

    /// Parses and interns `scope.name`, as written in converter arguments. Returns `None` for an
    /// unknown scope or an empty name.
    pub fn parse(text: &str) -> Option<Self> {
        VarName::parse(text).ok().map(|name| Self::new(&name))
    }

    /// Like [`Self::parse`], but returns `None` instead of interning a new name.
    pub fn known(text: &str) -> Option<Self> {
        let VarName { scope, name } = VarName::parse(text).ok()?;
        let number = *lock(&NAMES).get(&name)?;
        Some(Self(number << 3 | scope_bits(scope)))
    }

    /// Like [`Self::parse`], for a name that a script or an agent supplies. Interns no new name if it is too
    /// long or there are too many.
    #[doc(hidden)]
    pub fn parse_bounded(text: &str) -> Option<Self> {
        Self::known(text)
            .or_else(|| Self::parse(Some(text).filter(|_| text.len() <= MAX_NAME_LEN && !Self::is_full())?))
    }

    /// Returns whether the runtime API may no longer add variable names.
    pub(crate) fn is_full() -> bool {
        lock(&NAMES).len() >= MAX_NAMES
    }

    /// Returns the value of a `proc` variable, or `None` for other scopes.
    #[doc(hidden)]
    pub fn process_value(self) -> Option<Sample<'static>> {
        if self.is_process() { process_get(self) } else { None }
    }

    /// Sets a `proc` variable. Does nothing for other scopes.
    pub(crate) fn set_process(self, value: Sample<'static>) {
        if self.is_process() {
            process_set(self, Some(value));
        }
    }

    fn is(self, scope: Scope) -> bool {
        self.0 & 7 == scope_bits(scope)
    }

    /// Returns whether the variable's scope is available at the processing stage `place`. Scope `res` is
    /// available only in response rules and logs. Scope `check` is never available.
    pub(crate) fn is_reachable(self, place: Place) -> bool {
        match self {
            key if key.is(Scope::Check) => false,
            key if key.is(Scope::Res) => place.is_response() || place == Place::Log,
            _ => true,
        }
    }

    /// Returns whether the variable has scope `proc` and lives as long as the process.
    pub fn is_process(self) -> bool {
        self.is(Scope::Proc)
    }

    /// Returns whether the variable has scope `sess` and lives as long as the client connection.
    pub fn is_session(self) -> bool {
        self.is(Scope::Sess)
    }
}

const fn scope_bits(scope: Scope) -> u32 {
    match scope {
        Scope::Proc => 0,
        Scope::Sess => 1,
        Scope::Txn => 2,
        Scope::Req => 3,
        Scope::Res => 4,
        Scope::Check => 5,
        Scope::Parent => 6,
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

type Value = Option<Sample<'static>>;

type Values = Vec<(VarKey, Value)>;

/// Variables of an exchange or a session.
///
/// The `set-var` converter only has a shared borrow of the exchange, so its writes go to a pending list.
/// Every read checks that list, and the next write through `&mut self` merges it into the stored values.
#[derive(Debug, Default)]
pub struct Vars {
    // Keep this struct small when empty, because every connection has one.
    values: Values,
    pending: Mutex<Option<Box<Values>>>,
    has_pending: AtomicBool,
    /// Storage that clones of this struct share, created by [`Self::share`]. If set, it holds all the
    /// variables and the other fields stay empty.
    shared: Option<Arc<Mutex<Values>>>,
}

impl Clone for Vars {
    fn clone(&self) -> Self {
        if self.shared.is_some() {
            return Self { shared: self.shared.clone(), ..Self::default() };
        }
        let waiting = lock(&self.pending).clone();
        let has_pending = AtomicBool::new(waiting.is_some());
        Self { values: self.values.clone(), pending: Mutex::new(waiting), has_pending, shared: None }
    }
}

impl Vars {
    /// Makes all later clones share these variables instead of copying them. The streams of an HTTP/2
    /// connection use this to share its session variables.
    pub(crate) fn share(&mut self) {
        self.merge_pending();
        let values = std::mem::take(&mut self.values);
        self.shared.get_or_insert_with(|| Arc::new(Mutex::new(values)));
    }

    /// Returns true if no variable was ever set.
    pub fn is_empty(&self) -> bool {
        self.values.is_empty()
            && !self.has_pending.load(Ordering::Relaxed)
            && self.shared.as_ref().is_none_or(|shared| lock(shared).is_empty())
    }

    /// Returns the value of a variable.
    pub fn get(&self, key: VarKey) -> Option<Sample<'_>> {
        if self.has_pending.load(Ordering::Relaxed)
            && let Some((_, value)) =
                lock(&self.pending).iter().flat_map(|all| all.iter().rev()).find(|(name, _)| *name == key)
        {
            return value.clone();
        }
        match self.values.iter().find(|(name, _)| *name == key) {
            Some((_, value)) => value.as_ref().map(Sample::borrow),
            None => lock(self.shared.as_ref()?).iter().find(|(name, _)| *name == key)?.1.clone(),
        }
    }

    /// Sets a variable, or removes it with `None`. Does nothing for scopes such as `ptxn`. In HAProxy those
    /// refer to a parent stream, and lb has no parent streams.
    pub fn set(&mut self, key: VarKey, value: Option<Sample<'static>>) {
        self.merge_pending();
        match &self.shared {
            Some(shared) => put(&mut lock(shared), key, value),
            None => put(&mut self.values, key, value),
        }
    }

    #[inline]
    fn merge_pending(&mut self) {
        if std::mem::take(self.has_pending.get_mut()) {
            let waiting = std::mem::take(self.pending.get_mut().unwrap_or_else(PoisonError::into_inner));
            for (key, value) in waiting.into_iter().flat_map(|all| *all) {
                put(&mut self.values, key, value);
            }
        }
    }

    /// Sets a variable, or removes it with `None`. This takes `&self` because the `set-var` converter has no
    /// mutable access to the variables.
    pub fn set_later(&self, key: VarKey, value: Option<Sample<'static>>) {
        if key.is(Scope::Parent) {
            return;
        }
        if let Some(shared) = &self.shared {
            return put(&mut lock(shared), key, value);
        }
        let mut waiting = lock(&self.pending);
        let waiting = waiting.get_or_insert_default();
        // Drop any earlier pending write to this variable. A session's list of pending writes lives as long
        // as the connection and would otherwise keep growing.
        waiting.retain(|(name, _)| *name != key);
        waiting.push((key, value));
        self.has_pending.store(true, Ordering::Relaxed);
    }

    /// Removes all variables.
    pub fn clear(&mut self) {
        self.values.clear();
        if self.shared.is_some() {
            self.shared = None;
        }
        self.has_pending = AtomicBool::new(false);
        *self.pending.get_mut().unwrap_or_else(PoisonError::into_inner) = None;
    }

    /// Removes the variables of scope `req`. Called when the response begins.
    pub fn end_request(&mut self) {
        self.values.retain(|(key, _)| !key.is(Scope::Req));
        if *self.has_pending.get_mut()
            && let Some(waiting) = self.pending.get_mut().unwrap_or_else(PoisonError::into_inner)
        {
            waiting.retain(|(key, _)| !key.is(Scope::Req));
        }
    }
}

fn put(values: &mut Values, key: VarKey, value: Value) {
    match values.iter_mut().find(|(name, _)| *name == key) {
        Some(slot) => slot.1 = value,
        None if value.is_some() && !key.is(Scope::Parent) => values.push((key, value)),
        None => {}
    }
}

static PROCESS: LazyLock<RwLock<HashMap<VarKey, Sample<'static>>>> = LazyLock::new(RwLock::default);

/// Returns the value of a `proc` variable.
pub(super) fn process_get(key: VarKey) -> Option<Sample<'static>> {
    PROCESS.read().unwrap_or_else(PoisonError::into_inner).get(&key).cloned()
}

/// Sets a `proc` variable, or removes it with `None`. No size check is needed here, because the number of
/// distinct variable names is already limited.
pub(super) fn process_set(key: VarKey, value: Option<Sample<'static>>) {
    let mut map = PROCESS.write().unwrap_or_else(PoisonError::into_inner);
    match value {
        Some(value) => map.insert(key, value),
        None => map.remove(&key),
    };
}

/// Memory that a variable is charged for in addition to its value, in bytes.
const VARIABLE_OVERHEAD: u64 = 64;

impl crate::exchange::Exchange {
    /// Returns the variables that are visible to this exchange.
    fn all_vars(&self, with_process: bool) -> Vec<(VarKey, Sample<'_>)> {
        let mut keys: Vec<VarKey> = Vec::new();
        if with_process {
            keys.extend(PROCESS.read().unwrap_or_else(PoisonError::into_inner).keys());
        }
        for vars in [&self.session.vars, &*self.vars] {
            let mut add = |values: &Values| keys.extend(values.iter().map(|(key, _)| *key));
            add(&vars.values);
            lock(&vars.pending).as_deref().into_iter().for_each(&mut add);
            vars.shared.iter().for_each(|shared| add(&lock(shared)));
        }
        keys.retain(|key| key.0 < VarKey::reserved(0).0);
        keys.sort_unstable_by_key(|key| key.0);
        keys.dedup();
        keys.into_iter().filter_map(|key| Some((key, self.var(key)?))).collect()
    }

    /// Returns the name, without its scope, and the value of each variable in `scope`.
    #[doc(hidden)]
    pub fn vars_in(&self, scope: Scope) -> Vec<(String, Sample<'_>)> {
        let vars: HashMap<u32, Sample<'_>> = self
            .all_vars(scope == Scope::Proc)
            .into_iter()
            .filter(|(key, _)| key.is(scope))
            .map(|(key, value)| (key.0 >> 3, value))
            .collect();
        let names = lock(&NAMES);
        names.iter().filter_map(|(name, number)| Some((name.clone(), vars.get(number)?.clone()))).collect()
    }

    /// Returns whether setting `key` to `value` stays within the `tune.vars.*` limits. The limit of a scope also
    /// covers the shorter-lived scopes.
    #[cold]
    fn has_room_for(&self, key: VarKey, value: &Sample<'_>) -> bool {
        let cost = |value: &Sample<'_>| VARIABLE_OVERHEAD + value.borrow().into_bytes().len() as u64;
        let others = self.all_vars(tuning::VARS_PROC_SIZE.is_set() || tuning::VARS_GLOBAL_SIZE.is_set());
        let limits = [
            (Scope::Req, &tuning::VARS_REQRES_SIZE),
            (Scope::Txn, &tuning::VARS_TXN_SIZE),
            (Scope::Sess, &tuning::VARS_SESS_SIZE),
            (Scope::Proc, &tuning::VARS_PROC_SIZE),
            (Scope::Proc, &tuning::VARS_GLOBAL_SIZE),
        ];
        limits.into_iter().all(|(scope, limit)| {
            let is_covered = |key: VarKey| key.0 & 7 >= scope_bits(scope);
            let covered = others.iter().filter(|(other, _)| *other != key && is_covered(*other));
            let total = || cost(value) + covered.map(|(_, value)| cost(value)).sum::<u64>();
            !is_covered(key) || limit.get().is_none_or(|limit| total() <= limit)
        })
    }

    /// Returns the value of a variable of any scope.
    pub fn var(&self, key: VarKey) -> Option<Sample<'_>> {
        if key.is_process() {
            process_get(key)
        } else if key.is_session() {
            self.session.vars.get(key)
        } else {
            self.vars.get(key)
        }
    }

    /// Sets a variable of any scope, or removes it with `None`.
    pub fn set_var(&mut self, key: VarKey, mut value: Option<Sample<'static>>) {
        if tuning::VARS_ARE_LIMITED.is_set() {
            value.take_if(|value| !self.has_room_for(key, value));
        }
        if key.is_process() {
            process_set(key, value);
        } else if key.is_session() {
            self.session.vars.set(key, value);
        } else {
            self.vars.set(key, value);
        }
    }

    /// Sets a variable of any scope, or removes it with `None`. This takes `&self` because converters have no
    /// mutable access to the exchange.
    pub fn set_var_later(&self, key: VarKey, mut value: Option<Sample<'static>>) {
        if tuning::VARS_ARE_LIMITED.is_set() {
            value.take_if(|value| !self.has_room_for(key, value));
        }
        if key.is_process() {
            process_set(key, value);
        } else if key.is_session() {
            self.session.vars.set_later(key, value);
        } else {
            self.vars.set_later(key, value);
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn pending_values_are_visible_and_merged() {
        let (a, b) = (VarKey::parse("txn.a").unwrap(), VarKey::parse("req.a").unwrap());
        let mut vars = Vars::default();
        vars.set(a, Some(Sample::Int(1)));
        vars.set_later(a, Some(Sample::Int(2)));
        assert_eq!(vars.get(a), Some(Sample::Int(2)));
        vars.set(b, Some(Sample::Int(3)));
        assert_eq!((vars.get(a), vars.get(b)), (Some(Sample::Int(2)), Some(Sample::Int(3))));
        vars.end_request();
        assert_eq!((vars.get(a), vars.get(b)), (Some(Sample::Int(2)), None));
        vars.set_later(a, None);
        assert_eq!(vars.get(a), None);
    }

    #[test]
    fn names_are_checked() {
        assert!(
            VarKey::parse("txn.").is_none()
                && VarKey::parse("foo.x").is_none()
                && VarKey::parse("x").is_none()
        );
        assert_ne!(VarKey::parse("txn.same"), VarKey::parse("sess.same"));
        let (mut vars, parent) = (Vars::default(), VarKey::parse("ptxn.a").unwrap());
        vars.set(parent, Some(Sample::Int(1)));
        vars.set_later(parent, Some(Sample::Int(1)));
        assert_eq!(vars.get(parent), None, "there is no parent stream");
        assert_eq!(VarKey::parse("txn.same"), VarKey::parse("txn.same"));
    }
}

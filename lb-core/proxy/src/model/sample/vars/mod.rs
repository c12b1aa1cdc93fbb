//! Variables (HAProxy manual 2.8), stored under the hashes of their names.
//!
//! The names in the configuration are *declared*: they are kept for the life of the process. Any other name, such
//! as one that a script builds from a request, is stored with its value and freed with it (`undeclared`).

mod alternatives;
mod process;
mod undeclared;

pub(crate) use process::{clear as clear_process_variables, stage as stage_process_variables};
pub use undeclared::{RuntimeName, VarError};

mod parent;

use crate::base::sample::{Place, Sample};
use crate::model::written::Cause;
use haproxy_cfg_parser::model::{Scope, VarName};
use lb_wire::tuning;
use parking_lot::Mutex;
use std::cell::Cell;
use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, LazyLock, OnceLock};
use undeclared::Undeclared;

/// A variable's scope and name, reduced to an integer at load time.
// From the highest bit: `NAMED`, 60 bits for the name's hash, and `SCOPE_WIDTH` bits for the scope.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct VarKey(u64);

/// The declared names, without their scope, by hash. They are per process, because variables outlive their plan.
static NAMES: LazyLock<Mutex<HashMap<u64, String>>> = LazyLock::new(Mutex::default);

/// Maximum number of declared names, beyond which the runtime API refuses to create new ones.
/// Names in the configuration are accepted even above this limit.
const MAX_NAMES: usize = 100_000;

/// The bit that distinguishes the key of a name from a reserved key.
const NAMED: u64 = 1 << 63;

const SCOPE_WIDTH: u32 = 3;
const SCOPE_MASK: u64 = (1 << SCOPE_WIDTH) - 1;

thread_local! {
    /// Cleared during [`VarKey::without_declaring`]. A thread-local, because [`VarKey::new`] takes no context.
    static DECLARES_NAMES: Cell<bool> = const { Cell::new(true) };
}

impl VarKey {
    /// The location of the rule that is waiting, for `waiting_entity`.
    pub const WAITING_RULE: Self = Self::reserved(0);

    /// Returns a key in the `txn` scope that no name maps to, for lb's own use.
    const fn reserved(index: u32) -> Self {
        Self((index as u64) << SCOPE_WIDTH | scope_bits(Scope::Txn))
    }

    /// Returns the key under which converters store a capture.
    pub(crate) fn for_capture(is_response: bool, slot: u16) -> Self {
        // After `WAITING_RULE`, request and response slots alternate.
        let first_index = if is_response { 2 } else { 1 };
        Self::reserved(first_index + 2 * u32::from(slot))
    }

    /// Declares a variable name. A name has the same key for the life of the process, so session variables
    /// survive a reload.
    pub fn new(name: &VarName) -> Self {
        let key = Self::from_name(name);
        if DECLARES_NAMES.get() {
            NAMES.lock().entry(key.name_hash()).or_insert_with(|| name.name.clone());
            parent::declare(name, key);
        }
        key
    }

    /// Hashes a name to 60 bits. The hash is keyed, so a client cannot construct a name that collides.
    fn from_name(name: &VarName) -> Self {
        // One key per process, so that a name has the same hash after a reload.
        static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);
        Self(NAMED | HASHER.hash_one(&name.name) << SCOPE_WIDTH | scope_bits(name.scope))
    }

    fn name_hash(self) -> u64 {
        self.0 >> SCOPE_WIDTH
    }

    fn is_declared(self) -> bool {
        NAMES.lock().contains_key(&self.name_hash())
    }

    /// Parses and declares `scope.name`, as written in converter arguments. Returns `None` for an
    /// unknown scope or an empty name.
    pub fn parse(text: &str) -> Option<Self> {
        VarName::parse(text).ok().map(|name| Self::new(&name))
    }

    /// Like [`Self::parse`], but returns `None` unless the name is already declared or belongs to a `proc`
    /// variable that has a value.
    pub fn known(text: &str) -> Option<Self> {
        RuntimeName::parse(text).filter(RuntimeName::exists).map(|name| name.key())
    }

    /// Calls `compile` without declaring the names that it uses, because they may come from a request.
    pub fn without_declaring<R>(compile: impl FnOnce() -> R) -> R {
        let previous = DECLARES_NAMES.replace(false);
        let result = compile();
        DECLARES_NAMES.set(previous);
        result
    }

    /// Returns whether the runtime API may no longer add variable names.
    pub(crate) fn is_full() -> bool {
        NAMES.lock().len() >= MAX_NAMES
    }

    /// Returns the value of a `proc` variable, or `None` for other scopes.
    pub fn process_value(self) -> Option<Sample<'static>> {
        if self.is_process() { process::get(self) } else { None }
    }

    /// Returns the name of a declared `proc` variable, with its scope.
    pub(crate) fn process_name(self) -> Option<String> {
        NAMES.lock().get(&self.name_hash()).map(|name| format!("proc.{name}"))
    }

    /// Returns the `proc` variables that have a value.
    pub(crate) fn process_keys() -> Vec<Self> {
        process::keys()
    }

    /// Returns the `proc` variables that clients' rules have written since the previous call.
    pub(crate) fn take_marked() -> Vec<Self> {
        process::take_marked()
    }

    /// Sets a `proc` variable. Does nothing for other scopes.
    pub(crate) fn set_process(self, value: Sample<'static>) {
        if self.is_process() {
            process::set(self, Some(value));
        }
    }

    fn is(self, scope: Scope) -> bool {
        self.0 & SCOPE_MASK == scope_bits(scope)
    }

    /// Returns whether the variable has `scope` or a shorter-lived one.
    fn is_within(self, scope: Scope) -> bool {
        self.0 & SCOPE_MASK >= scope_bits(scope)
    }

    /// Returns whether the variable's scope is available at the processing stage `place`. Scope `res` is
    /// available only in response rules and logs. Scope `check` is never available.
    pub(crate) fn is_reachable(self, place: Place) -> bool {
        if self.is(Scope::Res) {
            return place.is_response() || place == Place::Log;
        }
        !self.is(Scope::Check)
    }

    /// Returns whether the variable has scope `proc` and lives as long as the process.
    pub fn is_process(self) -> bool {
        self.is(Scope::Proc)
    }

    /// Returns whether the variable has scope `sess` and lives as long as the client connection.
    pub(crate) fn is_session(self) -> bool {
        self.is(Scope::Sess)
    }
}

/// Numbers the scopes, from the longest-lived to the shortest-lived.
const fn scope_bits(scope: Scope) -> u64 {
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

/// A variable's value, or `None` if it has been removed.
type Value = Option<Sample<'static>>;

type Values = Vec<(VarKey, Value)>;

/// The variables that can be written without `&mut` access to their [`Vars`]. A key is never in both `values` and
/// `undeclared`.
#[derive(Clone, Debug, Default)]
struct Locked {
    /// The pending writes or, if `is_shared`, all declared variables.
    values: Values,
    undeclared: Undeclared,
    /// Whether clones of the [`Vars`] use this same value.
    is_shared: bool,
}

impl Locked {
    fn move_values(&mut self, to: &mut Values) {
        for (key, value) in self.values.drain(..) {
            put(to, key, value);
        }
    }

    /// Returns `Some(None)` for a pending removal.
    fn get(&self, key: VarKey) -> Option<Value> {
        match self.values.iter().find(|(name, _)| *name == key) {
            Some((_, value)) => Some(value.clone()),
            None => self.undeclared.get(key).cloned().map(Some),
        }
    }

    fn set(&mut self, key: VarKey, value: Value) {
        self.undeclared.remove(key);
        put(&mut self.values, key, value);
    }

    fn keys(&self) -> impl Iterator<Item = VarKey> {
        self.values.iter().map(|(key, _)| *key).chain(self.undeclared.keys())
    }
}

/// Variables of an exchange or a session.
///
/// Variables normally live in a plain vector. A second store, behind a lock, is allocated only in three cases:
///
/// - The `set-var` converter has only a shared borrow of the exchange, so its writes are *pending* in that store.
///   Every read checks them first, and the next write through `&mut self` moves them to the vector.
/// - Variables whose names are not in the configuration always live there.
/// - The streams of an HTTP/2 connection share its session variables, which then all live there.
#[derive(Debug, Default)]
pub struct Vars {
    // Keep this struct small when empty, because every connection has one.
    values: Values,
    /// Undeclared variables, and pending writes that override `values`. After [`Self::share`], it holds all variables.
    locked: OnceLock<Arc<Mutex<Locked>>>,
    /// Only set for a request that has several readings.
    alternatives: Option<Box<alternatives::Alternatives>>,
    /// Set by [`Exchange::mark_authenticated`]. It passes to copies of a request like a variable, but has no size limit.
    pub(crate) is_authenticated: AtomicBool,
    /// Whether a userlist has accepted the request's password.
    pub(crate) has_verified_password: AtomicBool,
}

impl Clone for Vars {
    fn clone(&self) -> Self {
        let locked = match self.locked.get() {
            Some(original) => {
                let contents = original.lock();
                let copy = if contents.is_shared {
                    Arc::clone(original)
                } else {
                    Arc::new(Mutex::new(contents.clone()))
                };
                OnceLock::from(copy)
            }
            None => OnceLock::new(),
        };
        Self {
            values: self.values.clone(),
            locked,
            alternatives: self.alternatives.clone(),
            is_authenticated: AtomicBool::new(self.is_authenticated.load(Relaxed)),
            has_verified_password: AtomicBool::new(self.has_verified_password.load(Relaxed)),
        }
    }
}

impl Vars {
    /// Makes all later clones share these variables instead of copying them. The streams of an HTTP/2
    /// connection use this to share its session variables.
    pub(crate) fn share(&mut self) {
        let mut locked = self.locked.get_or_init(Arc::default).lock();
        // Apply the pending writes, then move all variables behind the lock.
        locked.move_values(&mut self.values);
        locked.values = std::mem::take(&mut self.values);
        locked.is_shared = true;
    }

    /// Returns the value of a variable.
    #[inline]
    pub(crate) fn get(&self, key: VarKey) -> Option<Sample<'_>> {
        #[cold]
        fn get_locked(locked: &Mutex<Locked>, key: VarKey) -> Option<Value> {
            locked.lock().get(key)
        }

        if let Some(value) = self.locked.get().and_then(|locked| get_locked(locked, key)) {
            return value;
        }
        let (_, value) = self.values.iter().find(|(name, _)| *name == key)?;
        value.as_ref().map(Sample::borrow)
    }

    /// Sets a variable, or removes it with `None`. Cannot create a variable in a scope such as `ptxn`, which holds
    /// copies of a parent exchange's variables.
    pub(crate) fn set(&mut self, key: VarKey, value: Option<Sample<'static>>) {
        if let Some(locked) = self.locked.get() {
            let mut locked = locked.lock();
            if locked.is_shared {
                locked.set(key, value);
                return;
            }
            locked.undeclared.remove(key);
            locked.move_values(&mut self.values);
        }
        put(&mut self.values, key, value);
    }

    /// Calls `read` with the shared or pending variables, if there are any.
    fn read_locked<R>(&self, read: impl FnOnce(&Locked) -> R) -> Option<R> {
        self.locked.get().map(|locked| read(&locked.lock()))
    }

    fn set_undeclared(&self, key: VarKey, name: &Arc<str>, value: Sample<'static>) -> Result<(), VarError> {
        let mut locked = self.locked.get_or_init(Arc::default).lock();
        locked.values.retain(|(name, _)| *name != key);
        locked.undeclared.insert(key, name, value)
    }

    /// Sets a variable, or removes it with `None`. This takes `&self` because the `set-var` converter has no
    /// mutable access to the variables.
    pub(crate) fn set_later(&self, key: VarKey, value: Option<Sample<'static>>) {
        if key.is(Scope::Parent) {
            return;
        }
        let mut pending = self.locked.get_or_init(Arc::default).lock();
        if pending.is_shared {
            pending.set(key, value);
            return;
        }

        // Drop any earlier pending write to this variable. A session's list of pending writes lives as long
        // as the connection and would otherwise keep growing.
        pending.values.retain(|(name, _)| *name != key);
        pending.undeclared.remove(key);
        if value.is_some() || self.values.iter().any(|(name, _)| *name == key) {
            pending.values.push((key, value));
        }
    }

    /// Removes all variables.
    pub(crate) fn clear(&mut self) {
        self.values.clear();
        if self.alternatives.is_some() {
            self.alternatives = None;
        }
        *self.is_authenticated.get_mut() = false;
        *self.has_verified_password.get_mut() = false;
        if self.locked.get().is_some() {
            self.locked = OnceLock::new();
        }
    }

    /// Removes the variables of scope `req`. Called when the response begins.
    #[inline(always)]
    pub(crate) fn end_request(&mut self) {
        self.values.retain(|(key, _)| !key.is(Scope::Req));
        let Some(locked) = self.locked.get() else { return };
        let mut pending = locked.lock();
        if !pending.is_shared {
            pending.values.retain(|(key, _)| !key.is(Scope::Req));
            pending.undeclared.remove_scope(Scope::Req);
        }
    }
}

/// Stores `value` under `key`. Never creates a variable of a parent scope, because those are only copied.
fn put(values: &mut Values, key: VarKey, value: Value) {
    match values.iter_mut().find(|(name, _)| *name == key) {
        Some((_, stored)) => *stored = value,
        None if value.is_some() && !key.is(Scope::Parent) => values.push((key, value)),
        None => {}
    }
}

/// Memory that a variable is charged for in addition to its value, in bytes.
const VARIABLE_OVERHEAD: u64 = 64;

impl crate::model::exchange::Exchange {
    /// Returns the variables that are visible to this exchange.
    fn all_vars(&self, with_process: bool) -> Vec<(VarKey, Sample<'_>)> {
        let mut keys: Vec<VarKey> = Vec::new();
        if with_process {
            keys.extend(process::keys());
        }
        for vars in [&self.session.vars, &*self.vars] {
            keys.extend(vars.values.iter().map(|(key, _)| *key));
            vars.read_locked(|locked| keys.extend(locked.keys()));
        }

        keys.retain(|key| key.0 & NAMED != 0);
        keys.sort_unstable_by_key(|key| key.0);
        keys.dedup();
        keys.into_iter().filter_map(|key| Some((key, self.var(key)?))).collect()
    }

    /// Returns the name, without its scope, and the value of each variable in `scope`.
    pub fn vars_in(&self, scope: Scope) -> Vec<(String, Sample<'_>)> {
        let vars = self.all_vars(scope == Scope::Proc).into_iter().filter(|(key, _)| key.is(scope));
        vars.filter_map(|(key, value)| Some((self.var_name(key)?, value))).collect()
    }

    /// Returns the name of a declared or undeclared variable, without its scope.
    fn var_name(&self, key: VarKey) -> Option<String> {
        if let Some(declared) = NAMES.lock().get(&key.name_hash()) {
            return Some(declared.clone());
        }
        if key.is_process() {
            return process::undeclared_name(key);
        }
        self.vars_of(key).read_locked(|locked| locked.undeclared.name(key)).flatten()
    }

    /// Returns the storage of a variable whose scope is not `proc`.
    fn vars_of(&self, key: VarKey) -> &Vars {
        if key.is_session() { &self.session.vars } else { &self.vars }
    }

    /// Returns whether setting `key` to `value` stays within the `tune.vars.*` limits. The limit of a scope also
    /// covers the shorter-lived scopes.
    #[cold]
    fn has_room_for(&self, key: VarKey, value: &Sample<'_>) -> bool {
        let cost = |value: &Sample<'_>| VARIABLE_OVERHEAD + value.borrow().into_bytes().len() as u64;
        let max = tuning::current().variables.unwrap_or_default();
        let others = self.all_vars(max.process.or(max.global).is_some());
        let limits = [
            (Scope::Req, max.message),
            (Scope::Txn, max.transaction),
            (Scope::Sess, max.session),
            (Scope::Proc, max.process),
            (Scope::Proc, max.global),
        ];

        for (scope, limit) in limits {
            let Some(limit) = limit else { continue };
            if !key.is_within(scope) {
                continue;
            }
            let covered = others.iter().filter(|(other, _)| *other != key && other.is_within(scope));
            let used: u64 = covered.map(|(_, value)| cost(value)).sum();
            if used + cost(value) > limit {
                return false;
            }
        }
        true
    }

    /// Returns whether `value` stays within the `tune.vars.*` limits. Fails the request otherwise, because later rules
    /// would take the missing variable for "no match".
    #[inline]
    fn check_limits(&self, key: VarKey, value: &Value) -> bool {
        let fits = tuning::current().variables.is_none()
            || value.as_ref().is_none_or(|value| self.has_room_for(key, value));
        if !fits {
            self.record_failure(None, "the variables exceed a 'tune.vars.*-max-size' limit");
        }
        fits
    }

    /// Returns whether a write to `key` must be dropped. After a failure, the value may derive from a missing sample, and
    /// later requests would trust it. Nothing takes the failure of an exchange without a client.
    #[inline]
    fn drops_write_to(&self, key: VarKey) -> bool {
        (key.is_process() || key.is_session())
            && self.has_failure()
            && !self.session.listener.is_placeholder()
    }

    /// Returns the value of a variable of any scope.
    pub fn var(&self, key: VarKey) -> Option<Sample<'_>> {
        if key.is_process() {
            process::get(key)
        } else if key.is_session() {
            self.session.vars.get(key)
        } else {
            self.require_known(key);
            self.vars.get(key)
        }
    }

    #[inline(never)]
    fn set_process_var(&self, key: VarKey, value: Value) {
        // Without a client, the value comes from the configuration, a health check or another node.
        if Cause::Client.is_shared() && !self.session.listener.is_placeholder() {
            process::set_and_mark(key, value);
        } else {
            process::set(key, value);
        }
    }

    /// Sets a variable of any scope, or removes it with `None`.
    pub fn set_var(&mut self, key: VarKey, mut value: Option<Sample<'static>>) {
        if self.drops_write_to(key) {
            return;
        }
        if !self.check_limits(key, &value) {
            value = None;
        }
        if key.is_process() {
            self.set_process_var(key, value);
        } else if key.is_session() {
            self.session.vars.set(key, value);
        } else {
            self.vars.set(key, value);
        }
    }

    /// Sets a variable of any scope, or removes it with `None`. This takes `&self` because converters have no
    /// mutable access to the exchange.
    pub(crate) fn set_var_later(&self, key: VarKey, mut value: Option<Sample<'static>>) {
        if self.is_in_other_reading() || self.drops_write_to(key) {
            return;
        }
        if !self.check_limits(key, &value) {
            value = None;
        }
        if key.is_process() {
            self.set_process_var(key, value);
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
        let a = VarKey::parse("txn.a").unwrap();
        let b = VarKey::parse("req.a").unwrap();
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
        for invalid in ["txn.", "foo.x", "x"] {
            assert_eq!(VarKey::parse(invalid), None);
        }
        assert_ne!(VarKey::parse("txn.same"), VarKey::parse("sess.same"));

        let mut vars = Vars::default();
        let parent = VarKey::parse("ptxn.a").unwrap();
        vars.set(parent, Some(Sample::Int(1)));
        vars.set_later(parent, Some(Sample::Int(1)));
        assert_eq!(vars.get(parent), None, "there is no parent stream");
        assert_eq!(VarKey::parse("txn.same"), VarKey::parse("txn.same"));
    }
}

//! The variables of scope `proc`.
//!
//! A variable is *declared* if the configuration names it, and *undeclared* if a script or agent supplies its name at
//! run time.

use super::undeclared::Undeclared;
use super::{Value, VarError, VarKey};
use crate::base::sample::Sample;
use crate::model::written::{self, MAX_MARKS};
use foldhash::{HashMap, HashSet};
use parking_lot::RwLock;
use std::cell::RefCell;
use std::sync::{Arc, LazyLock};

/// The values of declared and undeclared variables. No key has both kinds of value. The number of declared names bounds
/// `values`.
#[derive(Default)]
struct Store {
    values: HashMap<VarKey, Sample<'static>>,
    undeclared: Undeclared,
    /// The variables that a cluster has yet to copy.
    marked: HashSet<VarKey>,
}

impl Store {
    fn set(&mut self, key: VarKey, value: Value) {
        self.undeclared.remove(key);
        match value {
            Some(value) => self.values.insert(key, value),
            None => self.values.remove(&key),
        };
    }
}

/// By definition, the scope belongs to the process and not to a plan.
static STORE: LazyLock<RwLock<Store>> = LazyLock::new(RwLock::default);

thread_local! {
    /// The assignments made so far during [`stage`]. Per thread, so that running traffic does not see them.
    static STAGED: RefCell<Option<HashMap<VarKey, Value>>> = const { RefCell::new(None) };
}

/// Calls `assign`, and returns the assignments that it makes instead of applying them. While it runs, it reads its own
/// assignments back, but other threads do not see them.
pub(crate) fn stage(assign: impl FnOnce()) -> Vec<(VarKey, Value)> {
    STAGED.set(Some(HashMap::default()));
    assign();
    let assignments = STAGED.take().unwrap_or_default();
    assignments.into_iter().collect()
}

pub(super) fn get(key: VarKey) -> Value {
    // `try_with`, because a session may still be logged while its thread exits.
    if let Ok(Some(value)) = STAGED.try_with(|staged| staged.borrow().as_ref()?.get(&key).cloned()) {
        return value;
    }
    let store = STORE.read();
    store.values.get(&key).or_else(|| store.undeclared.get(key)).cloned()
}

/// Sets a variable, or removes it with `None`.
pub(super) fn set(key: VarKey, mut value: Value) {
    let was_staged = STAGED.try_with(|staged| {
        let mut staged = staged.borrow_mut();
        let Some(assignments) = staged.as_mut() else { return false };
        assignments.insert(key, value.take());
        true
    });
    if was_staged == Ok(true) {
        return;
    }

    STORE.write().set(key, value);
}

/// Like [`set`], for a client's rule in a cluster. Marks the variable under the same lock.
pub(super) fn set_and_mark(key: VarKey, value: Value) {
    let mut store = STORE.write();
    store.set(key, value);
    if store.marked.len() < MAX_MARKS {
        store.marked.insert(key);
    }
    drop(store);
    written::announce();
}

pub(super) fn take_marked() -> Vec<VarKey> {
    let marked = std::mem::take(&mut STORE.write().marked);
    marked.into_iter().collect()
}

pub(super) fn set_undeclared(key: VarKey, name: &Arc<str>, value: Sample<'static>) -> Result<(), VarError> {
    let mut store = STORE.write();
    store.values.remove(&key);
    store.undeclared.insert(key, name, value)
}

pub(super) fn keys() -> Vec<VarKey> {
    let store = STORE.read();
    store.values.keys().copied().chain(store.undeclared.keys()).collect()
}

pub(super) fn undeclared_name(key: VarKey) -> Option<String> {
    STORE.read().undeclared.name(key)
}

pub(crate) fn clear() {
    for key in keys() {
        set(key, None);
    }
}

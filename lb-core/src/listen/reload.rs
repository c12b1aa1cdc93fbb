//! Matches listening addresses across a reload to find those that are kept, added or removed.
//!
//! The socket of a kept address passes to the new configuration's listener. Existing connections switch to
//! that listener once the old one's `frontend` is cleared. For a removed address, the accept queue is
//! emptied before the socket closes.

use super::admission::Admission;
use crate::compile::{BindSpec, Plan};
use crate::proxy::Listener;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The difference between the listeners of two plans.
#[derive(Debug, Default)]
struct ListenerDiff<'a> {
    /// The (old, new) pairs of listeners whose address is kept.
    kept: Vec<(&'a BindSpec, &'a BindSpec)>,
    /// Listeners whose address was removed.
    gone: Vec<&'a Arc<Listener>>,
}

impl<'a> ListenerDiff<'a> {
    /// Compares the listeners of the running and the new configuration by address. If an address occurs
    /// several times, its old and new listeners are paired in order.
    fn between(running: &'a Plan, plan: &'a Plan) -> Self {
        let mut before: HashMap<String, Vec<&BindSpec>> = HashMap::new();
        for spec in running.binds.iter().rev() {
            before.entry(key(spec)).or_default().push(spec);
        }
        let mut all = Self::default();
        for spec in &plan.binds {
            if let Some(old) = before.get_mut(&key(spec)).and_then(Vec::pop) {
                all.kept.push((old, spec));
            }
        }
        all.gone = before.into_values().flatten().map(|spec| &spec.listener).collect();
        all
    }
}

/// Returns one key per listening address of the configuration `plan`. [`super::bind_new`] compares these
/// keys to find the addresses that a reload adds.
pub fn addresses(plan: &Plan) -> Vec<String> {
    plan.binds.iter().map(key).collect()
}

/// Returns the listeners of `plan` whose addresses are not in `known`.
pub(super) fn added_binds<'a>(known: &[String], plan: &'a Plan) -> Vec<&'a BindSpec> {
    let mut before: HashMap<&str, usize> = HashMap::new();
    for address in known {
        *before.entry(address).or_default() += 1;
    }
    let mut is_new = |spec: &&BindSpec| match before.get_mut(&*key(spec)) {
        Some(count) if *count > 0 => {
            *count -= 1;
            false
        }
        _ => true,
    };
    plan.binds.iter().filter(|spec| is_new(spec)).collect()
}

/// Returns a key that is equal for `bind` lines that can share a socket. A stats socket never
/// matches a frontend's.
fn key(spec: &BindSpec) -> String {
    let options = &spec.options;
    let family = (options.v6only, options.v4v6);
    let (level, peers) = (spec.listener.level.is_some(), spec.listener.peers.is_some());
    format!("{:?} {:?} {family:?} {level} {peers} {:?}", spec.address, options.interface, options.nbconn)
}

/// Links each listener of the `running` configuration to its replacement in the new configuration `plan`,
/// and retires listeners that have no replacement.
pub fn hand_over(running: &Plan, plan: &Plan) {
    let all = ListenerDiff::between(running, plan);
    let (admitted, admitting) = (Admission::of(running), Admission::of(plan));
    for (old, spec) in all.kept {
        let before = &old.listener;
        if !admitted.carries_over(old, &admitting, spec)
            && let Some(frontend) = before.frontend.load_full()
        {
            before.last_frontend.get_or_init(|| frontend);
            before.closing.store(true, Ordering::Release);
        }
        before.successor.store(Some(Arc::clone(&spec.listener)));
        // Unsetting the old listener's frontend makes its connections switch to the listener that replaces
        // it.
        before.frontend.store(None);
    }
    for gone in all.gone {
        gone.closing.store(true, Ordering::Release);
        gone.retired.store(true, Ordering::Release);
    }
}

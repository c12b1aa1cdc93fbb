//! Writes and reads variables in the table of overrides, on nodes that have no proxy.

use crate::state::{Decision, RequestId, State, Submission};
use lb_overrides::{Assignment, Digest, Failure, Key, Owner, Site, Stamp, Stored, Update, Value};
use lb_wire::change;

/// A proxy whose files set nothing, and whose clock stands still.
struct NoProxy(Stamp);

impl Site for NoProxy {
    fn now(&self) -> Stamp {
        self.0
    }

    fn wall_millis(&self) -> u64 {
        0
    }

    fn list_name(&self, _: &str) -> Option<String> {
        None
    }

    fn digest(&self, _: &Key) -> Digest {
        1
    }

    fn configured(&self, _: &Key) -> Option<Value> {
        None
    }

    fn read(&self, _: &Key) -> Option<Value> {
        None
    }

    fn holds(&self, _: &Key, _: &Value) -> bool {
        false
    }

    fn assign(&self, _: &[Assignment]) -> Vec<(Key, Failure)> {
        Vec::new()
    }
}

/// Returns the log entry that sets the variable `name`. The value also dates the write, so the highest one wins.
pub(crate) fn assignment(id: RequestId, name: &str, value: u32) -> Decision {
    let site = NoProxy(u64::from(value) + 1);
    let value = Value::Variable(change::Value::Int(value.into()));
    let write = Owner::new(0).draft_value(&site, Key::Variable(name.to_owned()), value, None);
    let update = Update { events: vec![write], ..Update::default() };
    Submission { update, ..Submission::default() }.decisions(id, 0).pop().unwrap()
}

/// The variables that a node has applied.
pub(crate) struct Variables(Owner);

impl Variables {
    pub(crate) fn of(state: &State) -> Self {
        Self(Owner::from_stored(0, state.overrides().cloned().unwrap_or_default(), Stored::default()))
    }

    pub(crate) fn get(&self, name: &str) -> Option<u32> {
        match self.0.value(&NoProxy(0), &Key::Variable(name.to_owned()))? {
            Value::Variable(change::Value::Int(value)) => u32::try_from(value).ok(),
            _ => None,
        }
    }
}

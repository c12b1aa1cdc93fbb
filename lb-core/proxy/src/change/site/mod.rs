//! A plan as the [`Site`] whose values the owner of the overrides reads and assigns.

mod assign;
mod configured;
mod running;

pub(super) use configured::{entries_digest, forced_state, initial_state, sources};

use super::find_list;
use crate::model::plan::Plan;
use lb_overrides::{Assignment, Digest, Failure, Key, Site, Stamp, Value};
use lb_wire::change::Timer;

impl Site for Plan {
    fn now(&self) -> Stamp {
        self.tables.clock_time().max(self.wall_millis().saturating_mul(1000))
    }

    fn wall_millis(&self) -> u64 {
        Timer::now()
    }

    fn list_name(&self, name: &str) -> Option<String> {
        find_list(self, name).ok().map(|list| self.key_name(list).to_owned())
    }

    fn digest(&self, key: &Key) -> Digest {
        configured::digest(self, key)
    }

    fn configured(&self, key: &Key) -> Option<Value> {
        configured::value(self, key)
    }

    fn read(&self, key: &Key) -> Option<Value> {
        running::read(self, key)
    }

    fn holds(&self, key: &Key, value: &Value) -> bool {
        running::holds(self, key, value)
    }

    fn assign(&self, assignments: &[Assignment]) -> Vec<(Key, Failure)> {
        assign::assign(self, assignments)
    }
}

//! Finds the checks of one server without searching those of its whole backend.

use super::Backend;
use crate::model::check::CheckSpec;
use crate::model::server::Server;
use parking_lot::Mutex;
use std::sync::{Arc, Weak};

/// An index of [`Backend::watches`]. The first lookup after a change builds it.
#[derive(Debug, Default)]
pub struct CheckIndex(Mutex<Positions>);

#[derive(Debug, Default)]
struct Positions {
    /// The list that is indexed. The reference keeps a later list from getting the same address.
    list: Weak<Vec<Arc<CheckSpec>>>,
    /// Sorted.
    slots: Vec<Slot>,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Slot {
    server_uid: usize,
    position: usize,
}

impl Backend {
    /// Returns the health check and the agent check of `server`, as far as it has them.
    pub fn checks_of(&self, server: &Server) -> Vec<Arc<CheckSpec>> {
        let checks = self.watches.load_full();
        let mut index = self.check_index.0.lock();
        if index.list.as_ptr() != Arc::as_ptr(&checks) {
            let mut slots = Vec::with_capacity(checks.len());
            for (position, check) in checks.iter().enumerate() {
                slots.push(Slot { server_uid: check.server.uid, position });
            }
            slots.sort_unstable();
            *index = Positions { list: Arc::downgrade(&checks), slots };
        }

        let first = index.slots.partition_point(|slot| slot.server_uid < server.uid);
        let own = index.slots.iter().skip(first).take_while(|slot| slot.server_uid == server.uid);
        own.filter_map(|slot| checks.get(slot.position).cloned()).collect()
    }
}

//! A backend's server list, including servers added and removed at run time.

use super::Server;
use arc_swap::{ArcSwap, ArcSwapOption, Guard};
use parking_lot::Mutex;
use std::sync::Arc;
use xxhash_rust::xxh3::xxh3_64;

/// The length up to which comparing every name is about as fast as an index.
const MAX_UNINDEXED: usize = 16;

/// A backend's servers, in order. Reads are lock-free.
#[derive(Debug, Default)]
pub struct ServerList {
    servers: ArcSwap<Vec<Arc<Server>>>,
    index: ArcSwapOption<Index>,
    write_lock: Mutex<()>,
}

/// Finds the servers of a long list by name or ID. The slots are sorted, so the first of several matches is found.
#[derive(Debug)]
struct Index {
    servers: Arc<Vec<Arc<Server>>>,
    by_name_hash: Vec<Slot>,
    by_id: Vec<Slot>,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Slot {
    key: u64,
    position: usize,
}

fn sorted_slots(servers: &[Arc<Server>], key_of: impl Fn(&Server) -> u64) -> Vec<Slot> {
    let mut slots = Vec::with_capacity(servers.len());
    for (position, server) in servers.iter().enumerate() {
        slots.push(Slot { key: key_of(server), position });
    }
    slots.sort_unstable();
    slots
}

impl Index {
    /// Returns `None` for a short list.
    fn build(servers: &Arc<Vec<Arc<Server>>>) -> Option<Arc<Self>> {
        if servers.len() <= MAX_UNINDEXED {
            return None;
        }
        Some(Arc::new(Self {
            servers: Arc::clone(servers),
            by_name_hash: sorted_slots(servers, |server| xxh3_64(server.name.as_bytes())),
            by_id: sorted_slots(servers, |server| u64::from(server.id)),
        }))
    }

    fn with_key<'a>(&'a self, slots: &'a [Slot], key: u64) -> impl Iterator<Item = &'a Arc<Server>> {
        let first = slots.partition_point(|slot| slot.key < key);
        let matches = slots.iter().skip(first).take_while(move |slot| slot.key == key);
        matches.filter_map(move |slot| self.servers.get(slot.position))
    }

    fn find(&self, name: &str) -> Option<&Arc<Server>> {
        self.with_key(&self.by_name_hash, xxh3_64(name.as_bytes())).find(|server| server.name == name)
    }
}

impl ServerList {
    /// Creates a list of `servers`.
    pub fn new(servers: Vec<Arc<Server>>) -> Self {
        let servers = Arc::new(servers);
        let index = ArcSwapOption::new(Index::build(&servers));
        Self { servers: ArcSwap::new(servers), index, write_lock: Mutex::new(()) }
    }

    /// Returns a snapshot of the current servers.
    #[inline]
    pub fn load(&self) -> Guard<Arc<Vec<Arc<Server>>>> {
        self.servers.load()
    }

    /// Finds a server by name.
    pub fn find(&self, name: &str) -> Option<Arc<Server>> {
        let servers = self.load();
        if servers.len() > MAX_UNINDEXED
            && let Some(index) = &*self.index.load()
        {
            return index.find(name).cloned();
        }
        servers.iter().find(|server| server.name == name).cloned()
    }

    /// Finds a server by its numeric ID.
    pub fn find_by_id(&self, id: u32) -> Option<Arc<Server>> {
        if let Some(index) = &*self.index.load() {
            return index.with_key(&index.by_id, u64::from(id)).next().cloned();
        }
        self.load().iter().find(|server| server.id == id).cloned()
    }

    /// Applies `change` to a copy of the list and publishes it. Edits are serialised.
    ///
    /// # Errors
    /// Returns the error of `change` and leaves the list unchanged.
    pub(crate) fn edit<T>(
        &self,
        change: impl FnOnce(&mut Vec<Arc<Server>>) -> Result<T, String>,
    ) -> Result<T, String> {
        let _editing = self.write_lock.lock();
        let mut servers = Vec::clone(&self.servers.load());
        let result = change(&mut servers)?;

        let servers = Arc::new(servers);
        self.index.store(Index::build(&servers));
        self.servers.store(servers);
        Ok(result)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::model::server::testing::servers;

    #[test]
    fn the_index_follows_edits() {
        let list = ServerList::new(servers(&[1; MAX_UNINDEXED + 2], |_| {}));
        assert!(list.index.load().is_some());

        // The list passes the length at which it loses its index.
        for _ in 0..4 {
            let removed = list.edit(|servers| Ok(servers.remove(0))).unwrap();
            assert!(list.find(&removed.name).is_none());
            assert!(list.find_by_id(removed.id).is_none());
            for server in list.load().iter() {
                assert!(Arc::ptr_eq(&list.find_by_id(server.id).unwrap(), server));
                assert!(Arc::ptr_eq(&list.find(&server.name).unwrap(), server));
            }
        }
        assert!(list.index.load().is_none());
    }

    #[test]
    fn the_first_server_with_a_name_is_found() {
        let list = ServerList::new(servers(&[1; MAX_UNINDEXED + 1], |line| line.name = "twin".into()));
        assert_eq!(list.find("twin").unwrap().id, 1);
    }
}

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
#[derive(Debug, Default)]
struct Index {
    servers: Arc<Vec<Arc<Server>>>,
    by_name_hash: Vec<Slot>,
    by_id: Vec<Slot>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Slot {
    key: u64,
    position: usize,
}

impl Index {
    /// Returns `None` for a short list. Reads only the servers that `previous` lacks or has in another order.
    fn build(servers: &Arc<Vec<Arc<Server>>>, previous: Option<&Self>) -> Option<Arc<Self>> {
        if servers.len() <= MAX_UNINDEXED {
            return None;
        }
        let empty = Self::default();
        let previous = previous.unwrap_or(&empty);

        let mut new_positions = Vec::with_capacity(previous.servers.len());
        let mut kept_count = 0;
        for old in previous.servers.iter() {
            let is_kept = servers.get(kept_count).is_some_and(|new| Arc::ptr_eq(old, new));
            new_positions.push(is_kept.then_some(kept_count));
            kept_count += usize::from(is_kept);
        }

        let update = |old_slots: &[Slot], key_of: fn(&Server) -> u64| {
            let mut slots: Vec<Slot> = Vec::with_capacity(servers.len());
            if kept_count == previous.servers.len() {
                slots.extend_from_slice(old_slots);
            } else {
                for slot in old_slots {
                    if let Some(&Some(position)) = new_positions.get(slot.position) {
                        slots.push(Slot { key: slot.key, position });
                    }
                }
            }

            // The kept slots are still sorted.
            match &servers[kept_count..] {
                [] => {}
                [server] => {
                    let added = Slot { key: key_of(server), position: kept_count };
                    let place = slots.partition_point(|slot| *slot < added);
                    slots.insert(place, added);
                }
                added => {
                    for (server, position) in added.iter().zip(kept_count..) {
                        slots.push(Slot { key: key_of(server), position });
                    }
                    // Unlike the unstable sort, this one only merges the new slots into the sorted ones.
                    slots.sort();
                }
            }
            slots
        };
        Some(Arc::new(Self {
            servers: Arc::clone(servers),
            by_name_hash: update(&previous.by_name_hash, |server| xxh3_64(server.name.as_bytes())),
            by_id: update(&previous.by_id, |server| u64::from(server.id)),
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

    fn first_free_id(&self, first: u32) -> u32 {
        let mut id = first;
        let skipped = self.by_id.partition_point(|slot| slot.key < u64::from(first));
        for slot in self.by_id.iter().skip(skipped) {
            if slot.key > u64::from(id) {
                break;
            }
            if slot.key == u64::from(id) {
                id = id.saturating_add(1);
            }
        }
        id
    }
}

impl ServerList {
    /// Creates a list of `servers`.
    pub fn new(servers: Vec<Arc<Server>>) -> Self {
        let servers = Arc::new(servers);
        let index = ArcSwapOption::new(Index::build(&servers, None));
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

    /// Returns the lowest ID from `first` that no server has.
    pub(crate) fn first_free_id(&self, first: u32) -> u32 {
        if let Some(index) = &*self.index.load() {
            return index.first_free_id(first);
        }
        (first..u32::MAX).find(|id| self.find_by_id(*id).is_none()).unwrap_or(u32::MAX)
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
        let previous = self.index.load_full();
        self.index.store(Index::build(&servers, previous.as_deref()));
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
    fn the_index_follows_additions_and_a_new_order() {
        let all = servers(&[1; MAX_UNINDEXED + 4], |_| {});
        let list = ServerList::new(all[2..].to_vec());
        let change = |edit: &dyn Fn(&mut Vec<Arc<Server>>)| {
            let edited = list.edit(|servers| {
                edit(servers);
                Ok(())
            });
            edited.unwrap();
            for server in &all {
                let is_listed = list.load().iter().any(|listed| Arc::ptr_eq(listed, server));
                let expected = is_listed.then_some(server.uid);
                assert_eq!(list.find(&server.name).map(|found| found.uid), expected);
                assert_eq!(list.find_by_id(server.id).map(|found| found.uid), expected);
            }
            list.first_free_id(1)
        };

        assert_eq!(change(&|servers| servers.push(Arc::clone(&all[0]))), 2);
        assert_eq!(change(&|servers| servers.insert(5, Arc::clone(&all[1]))), all.len() as u32 + 1);
        assert_eq!(change(&|servers| servers.retain(|server| server.id != 7)), 7);
        assert_eq!(change(&|servers| servers.reverse()), 7);
    }

    #[test]
    fn the_first_server_with_a_name_is_found() {
        let list = ServerList::new(servers(&[1; MAX_UNINDEXED + 1], |line| line.name = "twin".into()));
        assert_eq!(list.find("twin").unwrap().id, 1);
    }
}

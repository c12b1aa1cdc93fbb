//! Derives a backend's next [`Snapshot`] from the previous one and the servers that have changed.

use super::assignment::{Assignment, Mode, Seat, TableId};
use super::roster::Roster;
use super::snapshot::{Snapshot, Status};
use super::spill::GroupTable;
use super::table::{Edit, Table};
use super::{Algorithm, Balancer, Scope, random, sticky};
use crate::base::tiers::WHOLE;
use crate::model::server::Server;
use crate::model::server::census::Division;
use crate::model::server::tiers::{Capacity, GroupKey, Role};
use imbl::OrdMap;
use lb_wire::clock;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU32, AtomicU64};

/// Milliseconds after which the weights of servers in slow start are outdated. The control thread updates them every
/// second, so a request only does if that thread is late or absent.
const WEIGHT_LIFETIME: u64 = 2000;
/// Milliseconds for which those weights are not read again. The first server that the control thread visits thus
/// updates all of them at once.
const MIN_WEIGHT_AGE: u64 = 500;

/// The pending edits of each table.
type Edits = BTreeMap<TableId, Vec<Edit>>;

#[derive(Debug, Default)]
pub(super) struct Builder {
    roster: Roster,
    mode: Mode,
    /// The assignment of each server, by its index.
    assignments: Vec<Assignment>,
    /// The tables that have members.
    tables: BTreeMap<TableId, Table>,
    groups: BTreeMap<GroupKey, GroupState>,
    /// See [`Snapshot::expires_at`].
    expires_at: Option<u64>,
}

/// The state of a group that has servers, whether they are eligible or not.
#[derive(Debug)]
struct GroupState {
    servers: OrdMap<u32, Capacity>,
    cursor: Arc<AtomicU32>,
}

/// The result of [`Builder::update`].
pub(super) struct Update {
    pub(super) snapshot: Snapshot,
    /// The servers that have started to serve the backend's queue through a new role or table, most preferred first.
    pub(super) promoted: Vec<Arc<Server>>,
    /// The backup servers that have entered the rotation.
    pub(super) backups: Vec<Arc<Server>>,
}

impl Builder {
    /// Returns the number of indices that servers have had, including deleted servers.
    pub(super) fn index_count(&self) -> usize {
        self.assignments.len()
    }

    /// Reads the servers of `list` that are in `scope`. Returns `None` if the previous snapshot is still valid.
    pub(super) fn update(
        &mut self,
        balancer: &Balancer,
        list: &[Arc<Server>],
        scope: Scope<'_>,
        status: Status,
    ) -> Option<Update> {
        let mut indices = self.indices_in(scope, list, balancer)?;
        let has_changed = self.roster.read(&mut indices, balancer);
        if !has_changed && matches!(scope, Scope::Server(_)) {
            return None;
        }
        if self.roster.warming.is_empty() {
            self.expires_at = None;
        } else if self.expires_at.is_none() {
            self.expires_at = Some(clock::millis() + WEIGHT_LIFETIME);
        }

        let division = self.roster.census.divide(&balancer.policy);
        let mode = Mode::new(&self.roster, &division, &balancer.policy);
        if mode != self.mode {
            self.mode = mode;
            indices = self.roster.all_indices();
        }

        self.assignments.resize(self.roster.standings.len(), Assignment::default());
        let mut edits = Edits::new();
        let mut promoted = Vec::new();
        let mut backups = Vec::new();
        for index in indices {
            let previous = self.assign(index, &balancer.algorithm, &mut edits);
            backups.extend(self.entering_backup(index).cloned());
            let is_promoted = self.record_in_server(index, previous, status);
            if is_promoted {
                promoted.push(index);
            }
        }
        self.edit_tables(edits, balancer);
        if matches!(scope, Scope::Load) {
            for table in self.tables.values_mut() {
                table.restart(&balancer.algorithm);
            }
        }

        promoted.sort_by_key(|index| {
            self.roster.standings[*index as usize].capacity.map(|capacity| capacity.group)
        });
        let promoted = promoted.iter().filter_map(|index| self.roster.servers.get(*index)).cloned().collect();
        Some(Update { snapshot: self.snapshot(balancer, list, &division), promoted, backups })
    }

    /// Returns the sorted indices of the servers to read, or `None` if there is nothing to do.
    fn indices_in(
        &mut self,
        scope: Scope<'_>,
        list: &[Arc<Server>],
        balancer: &Balancer,
    ) -> Option<Vec<u32>> {
        match scope {
            Scope::Server(server) => Some(vec![self.roster.index_of(server)?]),
            Scope::List => Some(self.roster.follow(list, balancer)),
            Scope::SlowStarts => {
                if clock::millis() + WEIGHT_LIFETIME < self.expires_at? + MIN_WEIGHT_AGE {
                    return None;
                }
                self.expires_at = None;
                Some(self.roster.warming.iter().copied().collect())
            }
            Scope::All | Scope::Load => {
                self.expires_at = None;
                self.roster.follow(list, balancer);
                Some(self.roster.all_indices())
            }
        }
    }

    /// Assigns the server at `index`, and adds the differences to `edits`. Returns its previous seat.
    fn assign(&mut self, index: u32, algorithm: &Algorithm, edits: &mut Edits) -> Option<Seat> {
        let position = index as usize;
        let new = match self.roster.servers.get(index) {
            Some(server) => self.mode.assign(server, &self.roster.standings[position], algorithm),
            None => Assignment::default(),
        };
        let old = std::mem::replace(&mut self.assignments[position], new);
        move_seat(edits, index, old.seat, new.seat);
        move_seat(edits, index, old.home, new.home);
        if old.capacity != new.capacity {
            self.move_capacity(old.capacity, new.capacity);
        }
        old.seat
    }

    fn move_capacity(&mut self, old: Option<Capacity>, new: Option<Capacity>) {
        if let Some(new) = new {
            // A random start keeps frequent reloads from favouring the group's first server.
            let group = self.groups.entry(new.group).or_insert_with(|| GroupState {
                servers: OrdMap::new(),
                cursor: Arc::new(AtomicU32::new(random::next_random() as u32)),
            });
            group.servers.insert(new.index, new);
        }
        if let Some(old) = old
            && new.is_none_or(|new| new.group != old.group)
            && let Some(group) = self.groups.get_mut(&old.group)
        {
            group.servers.remove(&old.index);
            if group.servers.is_empty() {
                self.groups.remove(&old.group);
            }
        }
    }

    /// Returns the server at `index` if it is a backup that has a seat, but is not yet recorded as in the rotation.
    fn entering_backup(&self, index: u32) -> Option<&Arc<Server>> {
        self.assignments.get(index as usize)?.seat?;
        self.roster.servers.get(index).filter(|server| server.config.backup && !server.rotating.load(Relaxed))
    }

    /// Records in the server at `index` whether it is in the rotation, and its role. Returns whether it is promoted.
    fn record_in_server(&self, index: u32, previous: Option<Seat>, status: Status) -> bool {
        let Some(server) = self.roster.servers.get(index) else { return false };
        let seat = self.assignments[index as usize].seat;
        if status != Status::Inactive && server.rotating.load(Relaxed) != seat.is_some() {
            server.rotating.store(seat.is_some(), Relaxed);
        }
        if status != Status::Active {
            return false;
        }

        let role = self.mode.role(&self.roster.standings[index as usize]);
        let has_new_role = server.set_role(role);
        let Some(seat) = seat else { return false };
        // A request that is being queued may search only the server's previous table, and so miss its free slots.
        let has_moved = previous.is_some_and(|previous| previous.table != seat.table);
        role != Role::Standby && (has_new_role || has_moved)
    }

    fn edit_tables(&mut self, edits: Edits, balancer: &Balancer) {
        for (id, edits) in edits {
            let table = self.tables.entry(id).or_default();
            table.apply(&edits, &balancer.algorithm);
            if table.members.is_empty() {
                self.tables.remove(&id);
            } else if !matches!(id, TableId::FullHealth(_)) {
                table.index_loads(&edits, &self.roster.servers, balancer.load_purpose());
            }
        }
    }

    /// Assembles a snapshot, in which the caller still has to set `changes`.
    fn snapshot(&mut self, balancer: &Balancer, list: &[Arc<Server>], division: &Division) -> Snapshot {
        let is_sticky = matches!(balancer.algorithm, Algorithm::Sticky);
        let servers = &self.roster.servers;
        let first_cursor = &balancer.rotation.cursor;
        if is_sticky && self.tables.is_empty() {
            first_cursor.store(0, Relaxed);
        }
        if is_sticky && let Some(table) = self.tables.get_mut(&TableId::Backend) {
            sticky::elect(table, servers, first_cursor);
        }

        let mut groups: Vec<GroupTable> = Vec::new();
        for (rank, group) in division.groups.iter().enumerate() {
            let Some(state) = self.groups.get(&group.key) else { continue };
            let Some(table) = self.tables.get_mut(&TableId::Group(group.key)) else { continue };
            let cursor = if groups.is_empty() { None } else { Some(Arc::clone(&state.cursor)) };
            if is_sticky {
                sticky::elect(table, servers, cursor.as_deref().unwrap_or(first_cursor));
            }

            let table = table.clone();
            let full_health_table = if group.health < WHOLE {
                self.tables.get(&TableId::FullHealth(group.key)).cloned()
            } else {
                None
            };
            groups.push(GroupTable {
                group: *group,
                servers: state.servers.clone(),
                table,
                full_health_table,
                cursor,
                rehashes: rank > 0 && balancer.hashes_with_map(),
            });
        }

        Snapshot {
            changes: AtomicU64::new(0),
            expires_at: self.expires_at,
            pool: list.first().map(|server| Arc::clone(&server.pool)),
            servers: servers.clone(),
            server_count: self.roster.server_count,
            table: self.tables.get(&TableId::Backend).cloned(),
            groups,
            usable: self.roster.census.usable(),
            has_layout: self.mode.has_layout,
            is_panicking: self.mode.eligibility.is_panicking,
        }
    }
}

/// Adds the edits that move the server at `index` from the seat `old` to the seat `new`.
fn move_seat(edits: &mut Edits, index: u32, old: Option<Seat>, new: Option<Seat>) {
    if old == new {
        return;
    }
    let mut replaced = None;
    if let Some(Seat { table, member, seed }) = old {
        if new.is_some_and(|new| new.table == table) {
            replaced = Some(member);
        } else {
            edits.entry(table).or_default().push(Edit { index, old: Some(member), new: None, seed });
        }
    }
    if let Some(Seat { table, member, seed }) = new {
        edits.entry(table).or_default().push(Edit { index, old: replaced, new: Some(member), seed });
    }
}

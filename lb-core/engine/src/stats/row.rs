//! Statistics rows, and how they are filtered and iterated.

use lb_proxy::model::plan::Plan;
use lb_proxy::model::proxy::{Backend, Frontend, Listener, Roster};
use lb_proxy::model::server::Server;
use std::sync::{Arc, Weak};

/// The number of a server's row in the `type` column.
const SERVER_KIND: u32 = 2;

/// An object that has a row in `show stat`.
#[derive(Clone, Debug)]
pub enum Row<'a> {
    /// The `FRONTEND` row of a proxy.
    Frontend(&'a Frontend),
    /// A listener that has its own counters (`option socket-stats`), with its frontend.
    Listener(&'a Frontend, Arc<Listener>),
    /// A server, with its backend.
    Server(Arc<Backend>, Arc<Server>),
    /// The `BACKEND` row of a proxy.
    Backend(Arc<Backend>),
}

impl Row<'_> {
    /// Returns the name of the row's proxy.
    pub fn proxy(&self) -> &str {
        match self {
            Self::Frontend(frontend) | Self::Listener(frontend, _) => &frontend.name,
            Self::Server(backend, _) | Self::Backend(backend) => &backend.name,
        }
    }

    /// Returns the ID of the row's proxy (`iid`).
    pub(super) fn proxy_id(&self) -> u32 {
        match self {
            Self::Frontend(frontend) | Self::Listener(frontend, _) => frontend.id,
            Self::Server(backend, _) | Self::Backend(backend) => backend.id,
        }
    }

    /// Returns the server or listener ID (`sid`), or 0 for a proxy.
    pub(super) fn id(&self) -> u32 {
        match self {
            Self::Server(_, server) => server.id,
            Self::Listener(_, listener) => listener.id,
            _ => 0,
        }
    }

    /// Returns the numeric row type used by `show stat` (the `type` column).
    fn kind(&self) -> u32 {
        match self {
            Self::Frontend(_) => 0,
            Self::Backend(_) => 1,
            Self::Server(..) => SERVER_KIND,
            Self::Listener(..) => 3,
        }
    }

    /// Returns the letter that identifies the row type in typed output.
    pub(super) fn letter(&self) -> char {
        match self {
            Self::Frontend(_) => 'F',
            Self::Backend(_) => 'B',
            Self::Server(..) => 'S',
            Self::Listener(..) => 'L',
        }
    }

    /// Returns the name of the row type in JSON output.
    pub(super) fn type_name(&self) -> &'static str {
        match self {
            Self::Frontend(_) => "Frontend",
            Self::Backend(_) => "Backend",
            Self::Server(..) => "Server",
            Self::Listener(..) => "Listener",
        }
    }
}

/// A row filter, from the `show stat` arguments `{<proxy>|<iid>} <type> <sid>`, `up` and
/// `no-maint`.
#[derive(Clone, Copy, Debug)]
pub struct RowFilter {
    /// The proxy ID to select, or `None` for all proxies.
    pub(crate) proxy: Option<u32>,
    /// Bitmask of the row types to select.
    pub(crate) kinds: u32,
    /// The server or listener ID to select, or `None` for all.
    pub(crate) server: Option<u32>,
    /// Whether to hide servers that are down.
    pub(crate) up: bool,
    /// Whether to hide servers in maintenance.
    pub(crate) no_maint: bool,
}

impl Default for RowFilter {
    fn default() -> Self {
        Self { proxy: None, kinds: u32::MAX, server: None, up: false, no_maint: false }
    }
}

impl RowFilter {
    /// Returns true if `row` passes the filter.
    pub(crate) fn wants(&self, row: &Row<'_>) -> bool {
        if self.kinds & 1 << row.kind() == 0 || self.proxy.is_some_and(|id| id != row.proxy_id()) {
            return false;
        }
        match row {
            Row::Server(_, server) => {
                let named = self.server.is_none_or(|id| id == server.id);
                let down = self.up && !server.up();
                let maint = self.no_maint && server.in_maintenance();
                named && !down && !maint
            }
            Row::Listener(_, listener) => self.server.is_none_or(|id| id == listener.id),
            _ => true,
        }
    }
}

/// A cursor over all statistics rows, in configuration order. Each proxy yields its frontend row, its
/// listeners, its servers and then its backend row.
///
/// The cursor does not borrow the configuration, so a long list can be printed in chunks.
#[derive(Debug)]
pub(crate) struct Walk {
    /// Snapshot of the backends, taken when the cursor was created.
    backends: Arc<Roster>,
    sides: Vec<ProxySide>,
    side_index: usize,
    /// Index of the next server or listener within the current proxy.
    next: usize,
    servers: ServerRows,
}

/// The servers of each backend that a [`Walk`] visits.
#[derive(Clone, Copy, Debug)]
enum ServerRows {
    All,
    WithId(u32),
    Skipped,
}

/// The index of a frontend or a backend. A `listen` section has one of each.
#[derive(Clone, Copy, Debug)]
enum ProxySide {
    Frontend(usize),
    Backend(usize),
}

impl Walk {
    /// Creates a cursor positioned before the first row.
    pub(crate) fn new(plan: &Plan) -> Self {
        let backends = plan.backends.snapshot();
        let mut front = 0;
        let mut back = 0;
        let mut sides = Vec::with_capacity(plan.frontends.len() + backends.len());
        for section in &plan.config.proxies {
            if section.kind.is_frontend()
                && plan.frontends.get(front).is_some_and(|proxy| proxy.name == section.name)
            {
                sides.push(ProxySide::Frontend(front));
                front += 1;
            }
            if section.kind.is_backend() && backends.get(back).is_some_and(|proxy| proxy.name == section.name)
            {
                sides.push(ProxySide::Backend(back));
                back += 1;
            }
        }

        // Append the proxies that are not in the configuration, such as backends added at runtime.
        sides.extend((front..plan.frontends.len()).map(ProxySide::Frontend));
        sides.extend((back..backends.len()).map(ProxySide::Backend));
        Self { sides, backends, side_index: 0, next: 0, servers: ServerRows::All }
    }

    /// Creates a cursor over only the frontend and the backend called `name`.
    pub(crate) fn of_proxy(plan: &Plan, name: &str) -> Self {
        let backends = plan.backends.snapshot();
        let frontend = plan.frontend_position(name).map(ProxySide::Frontend);
        let backend = backends.position_of(name).map(ProxySide::Backend);
        let sides = frontend.into_iter().chain(backend).collect();
        Self { sides, backends, side_index: 0, next: 0, servers: ServerRows::All }
    }

    /// Skips the servers that `filter` rejects by their row type or their ID.
    pub(crate) fn narrowed_to(self, filter: RowFilter) -> Self {
        let servers = match filter.server {
            _ if filter.kinds & 1 << SERVER_KIND == 0 => ServerRows::Skipped,
            Some(id) => ServerRows::WithId(id),
            None => ServerRows::All,
        };
        Self { servers, ..self }
    }

    /// Returns the next row. `plan` must be the configuration that was passed to [`Self::new`].
    pub(super) fn next<'a>(&mut self, plan: &'a Plan) -> Option<Row<'a>> {
        match *self.sides.get(self.side_index)? {
            ProxySide::Frontend(index) => {
                let frontend = plan.frontends.get(index)?;
                let mut listeners = frontend.listeners.iter().filter_map(Weak::upgrade);
                let mut counted = listeners.by_ref().filter(|listener| listener.stats.is_some());
                // The frontend's own row precedes its listeners.
                let row = match self.next.checked_sub(1) {
                    None => Some(Row::Frontend(frontend)),
                    Some(index) => counted.nth(index).map(|listener| Row::Listener(frontend, listener)),
                };
                self.next += 1;
                if row.is_none() {
                    self.advance_side();
                    return self.next(plan);
                }
                row
            }
            ProxySide::Backend(index) => {
                let backend = Arc::clone(self.backends.get(index)?);
                let server = match self.servers {
                    ServerRows::All => backend.servers.load().get(self.next).cloned(),
                    ServerRows::WithId(id) if self.next == 0 => backend.servers.find_by_id(id),
                    ServerRows::WithId(_) | ServerRows::Skipped => None,
                };
                if let Some(server) = server {
                    self.next += 1;
                    return Some(Row::Server(backend, server));
                }
                self.advance_side();
                Some(Row::Backend(backend))
            }
        }
    }

    fn advance_side(&mut self) {
        self.side_index += 1;
        self.next = 0;
    }
}

/// Returns the rows of `plan` that pass the filter, in order.
pub fn rows(plan: &Plan, filter: RowFilter) -> Vec<Row<'_>> {
    let mut walk = Walk::new(plan);
    std::iter::from_fn(|| walk.next(plan)).filter(|row| filter.wants(row)).collect()
}

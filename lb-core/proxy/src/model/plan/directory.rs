//! Lookup of proxies by name, for expressions that reference another section.

use super::guid::Owners;
use super::lookup::Indexes;
use crate::model::acl::unused::UnusedAcl;
use crate::model::log::OpenTargets;
use crate::model::proxy::{Backend, Backends, Frontend};
use std::collections::HashMap;
use std::sync::{Arc, OnceLock, Weak};

/// Looks up the proxies of a compiled configuration by name. Sample expressions get a reference to the
/// directory while it is still empty; it is filled once all proxies are compiled.
///
/// It stores weak references to avoid a cycle, because the proxies own the directory.
#[derive(Debug, Default)]
pub struct Directory {
    frontends: OnceLock<HashMap<String, Weak<Frontend>>>,
    backends: OnceLock<Weak<Backends>>,
    pub(super) indexes: Indexes,
    pub(super) guids: Owners,
    pub(crate) log_targets: OpenTargets,
    /// The `acl` lines that no rule owns.
    pub(crate) unused_acls: OnceLock<Vec<UnusedAcl>>,
    /// The positions in the plan's `binds` by the listener's address. The next reload fills it.
    pub(crate) binds_by_address: OnceLock<HashMap<String, Vec<usize>>>,
}

impl Directory {
    /// Stores the compiled frontends and backends for lookup by name. Only the first call has an effect.
    pub(crate) fn fill(&self, frontends: &[Arc<Frontend>], backends: &Arc<Backends>) {
        let frontends = frontends.iter().map(|frontend| (frontend.name.clone(), Arc::downgrade(frontend)));
        self.frontends.get_or_init(|| frontends.collect());
        self.backends.get_or_init(|| Arc::downgrade(backends));
    }

    /// Returns the frontend called `name`.
    pub fn frontend(&self, name: &str) -> Option<Arc<Frontend>> {
        self.frontends.get()?.get(name)?.upgrade()
    }

    /// Returns the backend called `name`.
    pub fn backend(&self, name: &str) -> Option<Arc<Backend>> {
        self.backends.get()?.upgrade()?.find(name)
    }

    /// Calls `read` on the backend called `name`, if it exists.
    pub fn read_backend<T>(&self, name: &str, read: impl FnOnce(&Backend) -> T) -> Option<T> {
        self.backends.get()?.upgrade()?.load().named(name).map(|backend| read(backend))
    }
}

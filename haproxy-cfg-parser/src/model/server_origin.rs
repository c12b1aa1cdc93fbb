//! Resolves the argument of the `from` server option.

use super::{Config, Place, ServerLine};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The `default-server` settings of a backend, by name. The unnamed ones have the name `""`.
pub(crate) type DefaultServers = BTreeMap<String, ServerLine>;

/// The lines of one backend from which a server can inherit.
#[derive(Clone, Copy)]
pub(crate) struct Origins<'a> {
    pub(crate) unnamed: Option<&'a ServerLine>,
    pub(crate) named: Option<&'a DefaultServers>,
    pub(crate) servers: &'a [Arc<ServerLine>],
}

impl Config {
    /// Returns the settings that `from ORIGIN` gives to a server added to `backend` at runtime.
    ///
    /// # Errors
    /// Fails if `origin` is malformed, or names something that the configuration files do not declare.
    #[doc(hidden)]
    pub fn server_origin(&self, backend: &str, origin: &str) -> Result<ServerLine, String> {
        self.resolve_origin(origin, (backend, None), &Place::default())
    }

    /// Returns the sorted names of a backend's `default-server` settings. The unnamed ones have the name `""`.
    #[doc(hidden)]
    pub fn default_server_names(&self, backend: &str) -> impl Iterator<Item = &str> {
        self.default_servers.get(backend).into_iter().flat_map(BTreeMap::keys).map(String::as_str)
    }

    /// Resolves `origin` for a line of the backend `own`, whose lines are given if it is still being parsed.
    pub(crate) fn resolve_origin(
        &self,
        origin: &str,
        (own, own_lines): (&str, Option<Origins<'_>>),
        place: &Place,
    ) -> Result<ServerLine, String> {
        let blank = || ServerLine::blank(place.clone());
        let (backend, name) = match origin.split_once(':') {
            None if origin == "none" => return Ok(blank()),
            Some(("be", backend)) => (if backend.is_empty() { own } else { backend }, None),
            Some(("srv", path)) => {
                path.split_once('/').map_or((own, Some(path)), |(backend, name)| (backend, Some(name)))
            }
            _ => return Err("'from' expects 'none', 'be:[<backend>]' or 'srv:[<backend>/]<server>'".into()),
        };
        let lines = own_lines.filter(|_| backend == own).or_else(|| self.origins(backend));
        let lines =
            lines.ok_or_else(|| format!("'from' : no backend '{backend}' is declared before this server"))?;
        let Some(name) = name else { return Ok(lines.unnamed.cloned().unwrap_or_else(blank)) };
        let named = lines.named.and_then(|named| named.get(name)).filter(|_| !name.is_empty());
        let found = lines.servers.iter().map(|line| &**line).find(|line| declares(line, name)).or(named);
        let found = found
            .ok_or_else(|| format!("'from' : no server '{backend}/{name}' is declared before this one"))?;
        let mut line = ServerLine { template: None, id: None, ..found.clone() };
        line.others.retain(|(option, _)| *option != "guid");
        Ok(line)
    }

    fn origins(&self, backend: &str) -> Option<Origins<'_>> {
        let proxy = self.proxies.iter().find(|proxy| proxy.kind.is_backend() && proxy.name == backend)?;
        let named = self.default_servers.get(backend);
        Some(Origins { unnamed: named.and_then(|all| all.get("")), named, servers: &proxy.servers })
    }
}

/// Returns whether the `server` or `server-template` line creates a server called `name`.
fn declares(line: &ServerLine, name: &str) -> bool {
    match (name.strip_prefix(&line.name), line.template) {
        (Some(number), Some((low, high))) => number
            .parse()
            .is_ok_and(|parsed: u32| (low..=high).contains(&parsed) && parsed.to_string() == number),
        (rest, _) => rest == Some(""),
    }
}

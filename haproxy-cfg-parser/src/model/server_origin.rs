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

impl<'a> Origins<'a> {
    /// Looks up a server by name, or else a named `default-server` line.
    fn find(self, name: &str) -> Option<&'a ServerLine> {
        if let Some(line) = self.servers.iter().find(|line| declares(line, name)) {
            return Some(line);
        }
        if name.is_empty() {
            return None;
        }
        self.named?.get(name)
    }
}

impl Config {
    /// Returns the settings that `from ORIGIN` gives to a server added to `backend` at runtime.
    ///
    /// # Errors
    /// Fails if `origin` is malformed, or names something that the configuration files do not declare.
    pub fn server_origin(&self, backend: &str, origin: &str) -> Result<ServerLine, String> {
        self.resolve_origin(origin, backend, None, &Place::default())
    }

    /// Returns the sorted names of a backend's `default-server` settings. The unnamed ones have the name `""`.
    pub fn default_server_names(&self, backend: &str) -> impl Iterator<Item = &str> {
        self.default_servers.get(backend).into_iter().flat_map(BTreeMap::keys).map(String::as_str)
    }

    /// Resolves `origin` for a line of `own_backend`. `own_lines` is set while that backend is being parsed.
    pub(crate) fn resolve_origin(
        &self,
        origin: &str,
        own_backend: &str,
        own_lines: Option<Origins<'_>>,
        place: &Place,
    ) -> Result<ServerLine, String> {
        let blank = || ServerLine::blank(place.clone());
        let (backend, name) = match origin.split_once(':') {
            None if origin == "none" => return Ok(blank()),
            Some(("be", "")) => (own_backend, None),
            Some(("be", backend)) => (backend, None),
            Some(("srv", path)) => match path.split_once('/') {
                Some((backend, name)) => (backend, Some(name)),
                None => (own_backend, Some(path)),
            },
            _ => return Err("'from' expects 'none', 'be:[<backend>]' or 'srv:[<backend>/]<server>'".into()),
        };

        let lines = match own_lines {
            Some(lines) if backend == own_backend => lines,
            _ => self
                .origins(backend)
                .ok_or_else(|| format!("'from' : no backend '{backend}' is declared before this server"))?,
        };
        let Some(name) = name else { return Ok(lines.unnamed.cloned().unwrap_or_else(blank)) };
        let Some(found) = lines.find(name) else {
            return Err(format!("'from' : no server '{backend}/{name}' is declared before this one"));
        };

        // The settings that identify a server are not inherited.
        let mut line = ServerLine { template: None, id: None, ..found.clone() };
        line.others.retain(|(option, _)| *option != "guid");
        Ok(line)
    }

    /// Returns the lines of the backend, or else the `defaults` section, that is called `backend`.
    fn origins(&self, backend: &str) -> Option<Origins<'_>> {
        let Some(proxy) = self.proxies.iter().find(|proxy| proxy.kind.is_backend() && proxy.name == backend)
        else {
            let named = self.inheritable_servers.get(backend)?;
            return Some(Origins { unnamed: named.get(""), named: Some(named), servers: &[] });
        };
        let named = self.default_servers.get(backend);
        Some(Origins { unnamed: named.and_then(|all| all.get("")), named, servers: &proxy.servers })
    }
}

/// Returns whether the `server` or `server-template` line creates a server called `name`.
fn declares(line: &ServerLine, name: &str) -> bool {
    let Some((low, high)) = line.template else { return line.name == name };
    let Some(suffix) = name.strip_prefix(&line.name) else { return false };
    suffix.parse().is_ok_and(|number: u32| (low..=high).contains(&number) && number.to_string() == suffix)
}

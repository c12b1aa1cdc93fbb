//! Determines which sections of a configuration can send traffic to which others.

use haproxy_cfg_parser::model::{Address, Config, FormatPart, Host, Proxy, UseBackend};
use std::collections::{BTreeMap, BTreeSet};

/// The enabled backends by name, to find those of a frontend without comparing every pair.
pub struct Routes<'a>(BTreeMap<&'a str, &'a Proxy>);

impl<'a> Routes<'a> {
    pub fn of(config: &'a Config) -> Self {
        let backends = config.proxies.iter().filter(|proxy| proxy.kind.is_backend() && !proxy.disabled);
        Self(backends.map(|proxy| (proxy.name.as_str(), proxy)).collect())
    }

    /// Returns the other sections for which [`can_select`] holds, sorted by name.
    pub fn backends(&self, frontend: &Proxy) -> Vec<&'a Proxy> {
        let mut names: BTreeSet<&str> = BTreeSet::new();
        if let Some((name, _)) = &frontend.default_backend {
            names.insert(name);
        }

        // A computed name can select any backend that starts with its constant prefix.
        let mut prefixes: BTreeSet<&str> = BTreeSet::new();
        for rule in &frontend.use_backend {
            match &rule.target.parts[..] {
                [FormatPart::Text(name)] => names.insert(name.display()),
                [FormatPart::Text(prefix), ..] => prefixes.insert(prefix.display()),
                _ => prefixes.insert(""),
            };
        }
        for prefix in prefixes {
            names.extend(self.0.keys().copied().filter(|name| name.starts_with(prefix)));
        }

        let backends = names.into_iter().filter_map(|name| self.0.get(name).copied());
        backends.filter(|backend| backend.place != frontend.place).collect()
    }
}

/// Returns whether `frontend` is another section that can send requests to `backend`.
pub fn can_select(frontend: &Proxy, backend: &Proxy) -> bool {
    let can_name = |rule: &UseBackend| match &rule.target.parts[..] {
        [FormatPart::Text(name)] => *name == backend.name,
        [FormatPart::Text(prefix), ..] => backend.name.starts_with(prefix.display()),
        _ => true,
    };
    frontend.kind.is_frontend()
        && !frontend.disabled
        && frontend.place != backend.place
        && (frontend.default_backend.as_ref().is_some_and(|(name, _)| *name == backend.name)
            || frontend.use_backend.iter().any(can_name))
}

/// Returns whether `backend` may connect to an address on which `frontend` listens.
pub fn connects(backend: &Proxy, frontend: &Proxy) -> bool {
    frontend.binds.iter().flat_map(|bind| &bind.addresses).any(|(bind, _)| {
        backend.servers.iter().any(|server| reaches(&server.address, bind))
            || backend.dispatch.as_ref().is_some_and(|address| reaches(address, bind))
    })
}

/// Returns whether a connection to `server` may arrive at `bind`.
fn reaches(server: &Address, bind: &Address) -> bool {
    match (server, bind) {
        (
            Address::Inet { host, ports: (port, _), offset },
            Address::Inet { host: bound, ports: (low, high), .. },
        ) => {
            let is_same_host = match (host, bound) {
                (Host::Ip(ip), Host::Ip(bound_ip)) if !bound_ip.is_unspecified() => ip == bound_ip,
                _ => host == bound || (is_local(host) && is_local(bound)),
            };
            let uses_client_port = *port == 0 || offset.is_some();
            is_same_host && (uses_client_port || (low..=high).contains(&port))
        }
        // Compare only the file names, because `chroot` and `unix-bind prefix` change the directories.
        (Address::Unix(path), Address::Unix(bound_path)) => {
            path.as_path().file_name() == bound_path.as_path().file_name()
        }
        (Address::Sockpair(_), Address::Sockpair(_)) => true,
        _ => server == bind,
    }
}

fn is_local(host: &Host) -> bool {
    match host {
        Host::Any | Host::AnyV4 | Host::AnyV6 => true,
        Host::Ip(address) => address.is_loopback() || address.is_unspecified(),
        Host::Name(name) => name == "localhost",
    }
}

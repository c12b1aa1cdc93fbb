//! Name resolution for outbound requests. All files are read when the configuration is loaded,
//! because a process under `chroot` cannot open them later.

use super::families::Families;
use super::{Lookup, Resolvers};
use lb_wire::task::run_blocking;
use std::collections::HashMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, ToSocketAddrs};
use std::sync::Arc;

/// Settings for resolving host names. A lookup tries the hosts file, then the `resolvers` section, then the C
/// library.
#[derive(Debug)]
pub(crate) struct NameSources {
    hosts: HashMap<String, Vec<IpAddr>>,
    /// The section named by `httpclient.resolvers.id`.
    pub(crate) resolvers: Option<Arc<Resolvers>>,
    search_domains: Vec<String>,
    /// Whether to fall back to the C library's resolver for names that neither the hosts file nor the
    /// `resolvers` section can resolve.
    pub(crate) falls_back_to_libc: bool,
    /// Preferred address family of DNS lookups (`httpclient.resolvers.prefer`).
    pub(crate) prefer: Lookup,
    /// Address families accepted in DNS responses (`dns-accept-family`).
    pub(crate) families: Families,
}

impl Default for NameSources {
    fn default() -> Self {
        Self::new("", "")
    }
}

impl NameSources {
    /// Builds the name resolution settings from the contents of `/etc/hosts` and `/etc/resolv.conf`.
    pub(crate) fn new(hosts_file: &str, resolv_conf: &str) -> Self {
        Self {
            hosts: parse_hosts(hosts_file),
            resolvers: None,
            search_domains: parse_search_domains(resolv_conf),
            falls_back_to_libc: true,
            prefer: Lookup::Ipv4First,
            families: Families::Both,
        }
    }

    /// Returns the addresses of `host`, with the preferred family first.
    pub(crate) async fn resolve(&self, host: &str, prefer: Lookup) -> Vec<IpAddr> {
        if let Ok(ip) = host.parse() {
            return vec![ip];
        }
        let mut addresses = self.query(host, prefer).await;
        addresses.retain(|ip| self.families.accepts(*ip));
        match prefer {
            Lookup::Ipv4First => addresses.sort_by_key(IpAddr::is_ipv6),
            Lookup::Ipv6First => addresses.sort_by_key(IpAddr::is_ipv4),
        }
        addresses
    }

    async fn query(&self, host: &str, prefer: Lookup) -> Vec<IpAddr> {
        let name = host.trim_end_matches('.').to_ascii_lowercase();
        if let Some(addresses) = self.hosts.get(&name) {
            return addresses.clone();
        }

        // Special-use names never go to a name server (RFC 6761, 6.3 and 6.4).
        match name.rsplit('.').next() {
            Some("localhost") => return vec![Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()],
            Some("invalid") => return Vec::new(),
            _ => {}
        }

        if let Some(resolvers) = &self.resolvers {
            for candidate in self.candidates(name, host.ends_with('.')) {
                let addresses = resolvers.addresses(candidate, prefer).await;
                if !addresses.is_empty() {
                    return addresses;
                }
            }
        }

        if !self.falls_back_to_libc {
            return Vec::new();
        }
        let target = (host.to_owned(), 0_u16);
        match run_blocking(move || target.to_socket_addrs()).await {
            Ok(Ok(addresses)) => addresses.map(|address| address.ip()).collect(),
            Ok(Err(_)) | Err(_) => Vec::new(),
        }
    }

    /// Lists the names to query: a name with a dot is tried as written before the search domains.
    fn candidates(&self, name: String, is_absolute: bool) -> Vec<String> {
        if is_absolute {
            return vec![name];
        }

        let mut candidates: Vec<String> =
            self.search_domains.iter().map(|domain| format!("{name}.{domain}")).collect();
        if name.contains('.') {
            candidates.insert(0, name);
        } else {
            candidates.push(name);
        }
        candidates
    }
}

/// Parses hosts(5) into the addresses of each lower-case name.
fn parse_hosts(text: &str) -> HashMap<String, Vec<IpAddr>> {
    let mut hosts: HashMap<String, Vec<IpAddr>> = HashMap::new();
    for line in text.lines() {
        let mut words = line.split('#').next().unwrap_or_default().split_whitespace();
        let Some(Ok(ip)) = words.next().map(str::parse) else { continue };
        for name in words {
            hosts.entry(name.to_ascii_lowercase()).or_default().push(ip);
        }
    }
    hosts
}

/// Returns the domains on the last `search` or `domain` line of resolv.conf(5).
fn parse_search_domains(text: &str) -> Vec<String> {
    for line in text.lines().rev() {
        let mut words = line.split_whitespace();
        if let Some("search" | "domain") = words.next() {
            let domains = words.map(|domain| domain.trim_matches('.')).filter(|domain| !domain.is_empty());
            return domains.map(str::to_owned).collect();
        }
    }
    Vec::new()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn reads_the_hosts_file() {
        let mut names = NameSources::new("# x\n::2 a.test\n192.0.2.1 b A.test # c\n", "");
        names.falls_back_to_libc = false;
        let found = async |host, prefer| format!("{:?}", names.resolve(host, prefer).await);
        assert_eq!(found("a.TEST.", Lookup::Ipv4First).await, "[192.0.2.1, ::2]");
        assert_eq!(found("a.test", Lookup::Ipv6First).await, "[::2, 192.0.2.1]");
        assert_eq!(found("localhost", Lookup::Ipv4First).await, "[127.0.0.1, ::1]");
        assert_eq!(found("c", Lookup::Ipv4First).await, "[]");
    }

    #[test]
    fn applies_search_domains() {
        let names = NameSources::new("", "domain old\nsearch a.local b.local.\n");
        assert_eq!(names.candidates("x".into(), false), ["x.a.local", "x.b.local", "x"]);
        assert_eq!(names.candidates("x.y".into(), false), ["x.y", "x.y.a.local", "x.y.b.local"]);
        assert_eq!(names.candidates("x".into(), true), ["x"]);
        assert_eq!(parse_search_domains("search a b c d e f g h").len(), 8);
    }
}

//! Per-section hashes with which cluster nodes compare their configurations.

use crate::model::plan::Plan;
use haproxy_cfg_parser::model::{Config, Holding, Proxy, ProxyKind};
use haproxy_cfg_parser::pinned::{self, Piece};
use std::collections::HashMap;
use xxhash_rust::xxh3::{Xxh3, xxh3_64};

/// Returns the name and hash of each proxy section, pattern file and VIP, so that cluster nodes can compare
/// their configurations. The hashes ignore listening addresses and node names (for example from `$NODE`),
/// because these differ between nodes.
pub fn sections(plan: &Plan) -> Vec<(String, u64)> {
    let proxies = plan.config.proxies.iter().zip(plan.section_hashes()).map(|(proxy, hash)| {
        let kind = match proxy.kind {
            ProxyKind::Frontend => "frontend",
            ProxyKind::Backend => "backend",
            ProxyKind::Listen => "listen",
        };
        (format!("{kind} {}", proxy.name), *hash)
    });
    // Earlier releases do not load the files of unused ACLs.
    let used_lists = plan.references.iter().filter(|list| !list.is_unused());
    let lists = used_lists.filter_map(|list| Some((list.file.clone()?, list.origin().2)));
    proxies.chain(lists).chain(vips(&plan.config)).collect()
}

impl Plan {
    /// Returns the hash of each proxy section in [`sections`], in the order of the configuration.
    pub(crate) fn section_hashes(&self) -> &[u64] {
        self.cached_section_hashes(|| {
            let nodes = self.config.cluster.iter().flat_map(|cluster| &cluster.nodes);
            let nodes: Vec<&str> = nodes.map(|node| &*node.name).collect();
            let mut shared_texts = HashMap::new();
            let hash = |proxy: &Proxy| {
                let mut portable = proxy.clone();
                for bind in &mut portable.binds {
                    bind.addresses.clear();
                }
                hash_without_names(&portable, &nodes, &mut shared_texts)
            };
            self.config.proxies.iter().map(hash).collect()
        })
    }
}

/// Returns the name and hash of each certificate, CA, CRL and ticket key file, except those named after a node.
pub fn tls_files(plan: &Plan) -> Vec<(String, u64)> {
    let nodes = plan.config.cluster.iter().flat_map(|cluster| &cluster.nodes);
    let nodes = Vec::from_iter(nodes.chain(plan.config.local_node()).map(|node| &*node.name));
    let mut files = plan.store.file_hashes();
    files.retain(|(name, _)| without_names(name, &nodes) == *name);
    files
}

/// Returns an entry per VIP, whose hash covers the settings on which the nodes must agree. Interface names
/// may differ. A witness has no proxies, and is not compared.
fn vips(config: &Config) -> Vec<(String, u64)> {
    let Some(cluster) = &config.cluster else { return Vec::new() };
    if config.proxies.is_empty() {
        return Vec::new();
    }

    let mut entries: Vec<_> = cluster.anycast.iter().map(|ip| (*ip, "anycast".to_owned())).collect();
    for (index, group) in cluster.groups().iter().enumerate() {
        let ips: Vec<_> = group.addresses.iter().map(|address| address.ip).collect();
        let mac = cluster.macs.iter().find_map(|mac| mac.of(&ips));
        // Every group but the first is identified by its lowest VIP.
        let identity = if index > 0 { ips.iter().min() } else { None };
        for address in &group.addresses {
            let kind = match address.holding {
                Holding::Interface(_) => "interface",
                Holding::BindOnly if cluster.routed.contains(&address.ip) => "routed",
                Holding::BindOnly => "bind-only",
            };
            let settings =
                format!("{kind} {} {} {}", address.prefix, pinned::text(&identity), pinned::text(&mac));
            entries.push((address.ip, settings));
        }
    }
    entries.into_iter().map(|(ip, text)| (format!("virtual-ip {ip}"), xxh3_64(text.as_bytes()))).collect()
}

/// Hashes the encoding of `proxy` after [`without_names`]. `shared_texts` caches the results for the contents of files
/// by their address, so the configuration must outlive it.
fn hash_without_names(proxy: &Proxy, nodes: &[&str], shared_texts: &mut HashMap<usize, String>) -> u64 {
    let mut hasher = Xxh3::new();
    for piece in pinned::pieces(proxy) {
        match piece {
            Piece::Text(text) => hasher.update(without_names(&text, nodes).as_bytes()),
            Piece::Shared { address, value } => {
                let encode = || without_names(&pinned::text(&*value), nodes);
                hasher.update(shared_texts.entry(address).or_insert_with(encode).as_bytes());
            }
        }
    }
    hasher.digest()
}

/// Replaces every node name in `text` with the same placeholder.
fn without_names(text: &str, nodes: &[&str]) -> String {
    let is_name_character = |c: char| c.is_alphanumeric() || matches!(c, '_' | '-');
    let mut masked = String::with_capacity(text.len());
    for piece in text.split_inclusive(|c| !is_name_character(c)) {
        let word = piece.trim_end_matches(|c| !is_name_character(c));
        masked.push_str(if nodes.contains(&word) { "%" } else { word });
        masked.push_str(piece.get(word.len()..).unwrap_or_default());
    }
    masked
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use haproxy_cfg_parser::{Source, SystemWorld, parse};

    #[test]
    fn a_shared_file_is_encoded_once_and_keeps_the_hash() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "lb1\nother\n".repeat(1000)).unwrap();
        let text = "backend a
                acl listed path -f FILE
                errorfile 503 FILE
            backend b
                acl listed path -f FILE lb1
                errorfile 503 FILE\n";
        let source = Source::new("test.cfg", text.replace("FILE", file.path().to_str().unwrap()));
        let (config, _) = parse(&[source], &SystemWorld::default());

        let mut shared_texts = HashMap::new();
        for proxy in &config.proxies {
            let whole = xxh3_64(without_names(&pinned::text(proxy), &["lb1"]).as_bytes());
            assert_eq!(hash_without_names(proxy, &["lb1"], &mut shared_texts), whole);
        }
        assert_eq!(shared_texts.len(), 2, "the patterns and the page");
    }

    #[test]
    fn names_of_nodes_do_not_count() {
        let masked = |text| without_names(text, &["lb1", "lb2"]);
        assert_eq!(masked("\"lb1\", \"lb1-a\" (lb2.example) lb1"), "\"%\", \"lb1-a\" (%.example) %");
        assert_ne!(masked("weight 1"), masked("weight 2"));
    }
}

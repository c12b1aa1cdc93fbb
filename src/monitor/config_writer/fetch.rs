//! Reads the configuration and its data files for the worker (`Order::Fetch`), and decides which of them may leave
//! this node.

use super::ConfigWriter;
use crate::cli::Options;
use crate::load::{HostWorld, restricted};
use lb_consensus::transport::join::MAX_FILES_SIZE;
use lb_proxy::change::deploy::{DataFile, Files, STORAGE, Selection, Stored, is_file_name, outside_path};
use lb_push::MAX_TEXT;
use std::collections::BTreeSet;

impl ConfigWriter {
    /// Returns the digests of the certificates, maps and ACL lists in use.
    fn digests(&self) -> Files {
        let lists = restricted::pattern_files(&self.tree);
        let mut digests = Files::new();
        for name in self.used_files() {
            let Ok(content) = haproxy_cfg_parser::file::read(self.tree.path_of(&name)) else { continue };
            let file = DataFile::of(&content);
            if file.is_pem || lists.kind(&name).is_some() {
                digests.insert(name, Some(file.encode()));
            }
        }
        digests
    }

    /// Returns the names of the files in `selection`, without those that must not leave this node.
    fn select(&self, selection: &Selection) -> Result<Vec<String>, String> {
        let tree = &self.tree;
        let mut names = match selection {
            Selection::None | Selection::Witness | Selection::Digests => Vec::new(),
            Selection::Named(names) => {
                self.require_shared_config()?;
                let is_in_storage_directory =
                    |name: &str| name.split_once('/').is_some_and(|(first, _)| STORAGE.contains(&first));
                let is_known = |name: &&String| {
                    is_in_storage_directory(name) || restricted::is_used(&tree.path_of(name))
                };
                let is_permitted = |name: &&String| {
                    is_file_name(name) && !(self.is_restricted && outside_path(name).is_some())
                };
                names.iter().filter(is_permitted).filter(is_known).cloned().collect()
            }
            Selection::Needed => [tree.manifest(), restricted::used_files(tree)].concat(),
            Selection::Directory(name) if STORAGE.contains(&name.as_str()) && self.file.is_some() => {
                let entries = std::fs::read_dir(tree.directory().join(name)).into_iter().flatten().flatten();
                entries
                    .filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_file()))
                    .filter_map(|entry| tree.name_of(&entry.path()))
                    .collect()
            }
            Selection::Directory(name) => return Err(format!("'{name}' is not a storage directory")),
        };
        names.retain(|name| !self.protected.contains(&tree.path_of(name)));
        Ok(names)
    }

    /// Reads the configuration and the selected files.
    pub(super) fn fetch(&self, selection: &Selection) -> Result<Stored, String> {
        let tree = &self.tree;
        let working_directory = std::env::current_dir().unwrap_or_default();
        // The response has both paths as text.
        if let Some(path) = [&tree.path, &working_directory].into_iter().find(|path| path.to_str().is_none())
        {
            return Err(format!(
                "{}: the path is not UTF-8, which sharing files needs; rename it.",
                path.display()
            ));
        }

        let names = self.select(selection)?;
        // `Needed` selects all files for a joining node. Its limit is higher than that of a push, which can leave out
        // the files that the nodes already have.
        let limit = if matches!(selection, Selection::Needed) { MAX_FILES_SIZE } else { MAX_TEXT };
        let mut bundle = tree.read_up_to(BTreeSet::from_iter(names), limit)?;
        if let Selection::Digests = selection {
            bundle.files = self.digests();
        }
        if matches!(selection, Selection::Needed | Selection::Witness) {
            bundle.config = self.with_cluster_section(bundle.config);
        }
        if let Selection::Witness = selection {
            bundle.config = witness_config(bundle.config).into_bytes();
        }

        let mut version = 0;
        if let Some(file) = &self.file {
            version = file.status()?.installed;
            // On a standalone node, an edit counts as a new version.
            if !self.is_in_cluster && file.is_edited()? {
                version += 1;
            }
        }
        Ok(Stored {
            version,
            path: tree.path.clone(),
            working_directory,
            is_restricted: self.is_restricted,
            self_updating: restricted::written_files(tree),
            bundle,
        })
    }
}

/// Extracts the `cluster` section, the sockets that manage it, and the lines that drop privileges.
/// A witness gets none of the proxies' secrets.
fn witness_config(config: Vec<u8>) -> String {
    let lines = haproxy_cfg_parser::statements(
        &[haproxy_cfg_parser::Source::new("haproxy.cfg", config)],
        &HostWorld::new(&Options::default()),
    );

    let mut global = String::new();
    let mut cluster = String::new();
    let mut section = "";
    for line in lines.iter().filter(|line| line.is_active && !line.words.is_empty()) {
        if line.is_header {
            section = &line.words[0];
        }
        let indent = if line.is_header { "" } else { "    " };
        let text = format!("{indent}{}\n", line.text());
        match section {
            "cluster" => cluster += &text,
            "global" if line.words.iter().any(|word| word == "cluster-write") => global += &text,
            "global" if ["chroot", "gid", "group", "uid", "user"].contains(&line.words[0].as_str()) => {
                global += &text
            }
            _ => {}
        }
    }
    format!("global\n{global}\n{cluster}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn witness_gives_up_its_privileges_too() {
        let part =
            witness_config(b"global\n user nobody\n maxconn 9\ncluster c\n membership invited\n".into());
        assert_eq!(part, "global\n    user nobody\n\ncluster c\n    membership invited\n");
    }
}

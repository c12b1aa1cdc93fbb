//! Finds the files that a push must send with a configuration, by compiling it and recording what it reads.
//!
//! The result is a [`Bundle`] with the configuration's text and its files by name. `source` is the operator's directory with the new configuration, such as a git checkout. `node`
//! describes what is installed on the node that receives the push.

use crate::cli::Options;
use crate::load::HostWorld;
use crate::load::restricted::{Protected, is_further_source};
use crate::sys::reason;
use haproxy_cfg_parser::{Source, World, WorldWrapper, parse, raw, statements};
use lb_engine::compile;
use lb_proxy::base::privileged;
use lb_proxy::change::deploy::{
    Bundle, DataFile, Files, MAX_FILES, Stored, data_files, is_file_name, outside_path,
};
use lb_push::commands::NodeDescription;
use lb_push::disk::config_file::directory_id;
use lb_push::disk::tree::Tree;
use lb_push::{CONFIG, MAX_TEXT, Scope};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The node's view of the file system, with `source` laid over its configuration's directory.
struct Collector<'a> {
    real: HostWorld,
    node: &'a Stored,
    source: &'a Path,
    /// The Lua scripts that are read as empty, because they must not run before the nodes have permitted them.
    suppressed_scripts: Vec<PathBuf>,
    /// The files that were read from the configuration's directory, by their names in a bundle.
    files: RefCell<Files>,
    /// The names of the files that could not be read.
    unreadable: RefCell<BTreeSet<String>>,
    /// The names of the directories in `source` that were listed.
    directories: RefCell<BTreeSet<String>>,
    /// The files that a push cannot carry.
    unsendable: RefCell<BTreeSet<PathBuf>>,
}

/// What a configuration uses.
#[derive(Default)]
pub(super) struct Collected {
    pub(super) bundle: Bundle,
    unreadable: BTreeSet<String>,
    directories: BTreeSet<String>,
    pub(super) unsendable: Vec<PathBuf>,
}

impl Collector<'_> {
    /// Returns the name that `path` has in a bundle, or `None` if it is not below the configuration's directory.
    fn name_of(&self, path: &Path) -> Option<String> {
        Tree::new(&self.node.path).name_of(&self.node.working_directory.join(path))
    }

    /// Returns the copy of `path` in `source` if there is one, and otherwise the node's own file.
    fn locate(&self, path: &Path) -> PathBuf {
        let copy = self.name_of(path).map(|name| self.source.join(name)).filter(|copy| copy.exists());
        copy.unwrap_or_else(|| self.node.working_directory.join(path))
    }
}

impl WorldWrapper for Collector<'_> {
    fn inner(&self) -> &dyn World {
        &self.real
    }

    /// A push does not carry modification times.
    fn modified(&self, _: &Path) -> Option<std::time::SystemTime> {
        None
    }

    /// Skips the DNS lookup, because addresses do not affect which files are read.
    fn addresses(&self, _: &str) -> io::Result<Vec<IpAddr>> {
        Ok(vec![Ipv4Addr::LOCALHOST.into()])
    }

    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        // The node may lack the file, and its error would not explain why the push did not bring it.
        if path.to_str().is_none() {
            self.unsendable.borrow_mut().insert(path.into());
        }
        let content = self
            .real
            .read(&self.locate(path))
            .inspect_err(|_| self.unreadable.borrow_mut().extend(self.name_of(path)))?;
        match self.name_of(path) {
            Some(name) => {
                self.files.borrow_mut().insert(name, Some(content.clone()));
            }
            None => {
                self.unsendable.borrow_mut().insert(path.into());
            }
        }
        let is_script = self.suppressed_scripts.iter().any(|script| script.file_name() == path.file_name());
        Ok(if is_script { Vec::new() } else { content })
    }

    /// Opens a file that is not read whole, such as a GeoIP database. A push never sends such files.
    fn open(&self, path: &Path) -> io::Result<Option<std::fs::File>> {
        self.unsendable.borrow_mut().insert(path.into());
        self.real.open(&self.locate(path))
    }

    fn list_dir(&self, path: &Path) -> io::Result<Vec<String>> {
        let names = self.real.list_dir(&self.locate(path))?;
        self.directories
            .borrow_mut()
            .extend(self.name_of(path).filter(|name| self.source.join(name).is_dir()));
        Ok(names)
    }

    fn is_dir(&self, path: &Path) -> bool {
        self.locate(path).is_dir()
    }
}

/// Bundles `config` with its files from the directory `source`. `sources` are the node's `-f` arguments. Errors are left to
/// the nodes, which may have files that this machine lacks.
pub(super) fn collect(
    config: Vec<u8>,
    source: &Path,
    node: &Stored,
    sources: &[PathBuf],
    real: HostWorld,
) -> Collected {
    let mut world = Collector {
        real,
        node,
        source,
        suppressed_scripts: Vec::new(),
        files: RefCell::default(),
        unreadable: RefCell::default(),
        directories: RefCell::default(),
        unsendable: RefCell::default(),
    };
    let mut texts = vec![Source::new(raw::os_text(&node.path), config.clone())];
    for path in sources.iter().skip(1) {
        texts.extend(haproxy_cfg_parser::load(&[raw::os_text(path)], &world).unwrap_or_default());
    }
    if node.is_restricted {
        let lines = statements(&texts, &world);
        let loads =
            lines.iter().filter(|line| line.words.first().is_some_and(|word| word.starts_with("lua-load")));
        world.suppressed_scripts =
            loads.filter_map(|line| line.words.get(1).map(|word| raw::path(word))).collect();
    }

    // Parsing and compiling make `world` record each file that they read.
    let (parsed, _) = parse(&texts, &world);
    let parsed = Arc::new(parsed);
    let held = match &parsed.cluster {
        Some(cluster) => crate::load::cluster::all_vips(cluster),
        None => Vec::new(),
    };
    let options = lb_proxy::compile::Options { held: &held, ..lb_proxy::compile::Options::new(&world) };
    if let Ok((plan, _)) = compile::compile(&parsed, &options) {
        // Leave out the files that lb accesses at run time, such as those of ACME and service discovery, because each
        // node keeps them current itself.
        let grants = lb_proxy::compile::grants(&plan).0;
        let files = grants.iter().filter(|(operation, _)| *operation != privileged::Operation::LookUp);
        for name in files.filter_map(|(_, path)| world.name_of(&raw::path(path))) {
            world.files.borrow_mut().remove(&name);
        }
    }

    for path in lb_proxy::compile::state_files(&parsed) {
        world.unsendable.borrow_mut().remove(&path);
        if let Some(name) = world.name_of(&path) {
            world.files.borrow_mut().remove(&name);
        }
    }

    let mut files = world.files.take();
    let protected =
        Protected::relative_to(&node.working_directory, std::slice::from_ref(&node.path), &parsed);
    files.retain(|name, _| {
        let path = node.path.with_file_name(name);
        (!protected.contains(&path) || is_further_source(sources, &path))
            && !node.self_updating.contains(name)
    });
    let mut unsendable = world.unsendable.take();
    unsendable.retain(|path| !crate::load::restricted::is_system_file(path));
    Collected {
        bundle: Bundle { config, files },
        unreadable: world.unreadable.take(),
        directories: world.directories.take(),
        unsendable: unsendable.into_iter().collect(),
    }
}

/// Returns whether `bundle` exceeds the limits of a push.
pub(super) fn is_too_large(bundle: &Bundle) -> bool {
    bundle.files.len() > MAX_FILES || bundle.encode().len() > MAX_TEXT
}

/// Returns whether `directory` is the node's own, and not a copy of it.
pub(super) fn is_installed(directory: &Path, description: &NodeDescription) -> bool {
    let id = &description.inventory.directory_id;
    id.is_some() && directory_id(directory) == *id
}

impl Collected {
    /// Describes where the files come from, and drops the contents that the node is to read or to keep. `file` is the pushed
    /// configuration. A preview shows only the entries of sent files, so `is_preview` keeps the contents if they fit.
    pub(super) fn scope(&mut self, file: &Tree, description: &NodeDescription, is_preview: bool) -> Scope {
        let sends_all = is_preview && !is_too_large(&self.bundle);
        let NodeDescription { node, inventory } = description;
        let is_in_place = is_installed(file.directory(), description);
        let is_on_node = is_installed(Tree::new(&node.path).directory(), description);
        let mut scope = Scope {
            lacking: self.unreadable.clone(),
            directories: self.directories.clone(),
            ..Scope::default()
        };
        scope.lacking.extend(node.self_updating.iter().cloned());
        if is_in_place && file.path.file_name() == node.path.file_name() {
            scope.installed.insert(CONFIG.to_owned());
        }

        self.bundle.files.retain(|name, _| {
            let is_loaded = inventory.loaded.contains(name);
            if !is_in_place && file.directory().join(name).exists() {
                return true;
            }
            // A file that only this node has is read from its directory, so that the other nodes get it too.
            if is_in_place || (is_on_node && !is_loaded && !inventory.versioned.contains(name)) {
                scope.installed.insert(name.clone());
                return !is_loaded || sends_all;
            }
            scope.lacking.insert(name.clone());
            false
        });
        scope
    }
}

/// Removes the files that the node already has with the same content, and returns their names. `digests` has the hashes of
/// the node's files.
pub(super) fn omit_installed(bundle: &mut Bundle, digests: &Files) -> BTreeSet<String> {
    let is_installed = |name: &String, content: &mut Option<Vec<u8>>| {
        content
            .as_ref()
            .is_some_and(|content| digests.get(name) == Some(&Some(DataFile::of(content).encode())))
    };
    let mut omitted = BTreeSet::new();
    bundle.files.retain(|name, content| !(is_installed(name, content) && omitted.insert(name.clone())));
    omitted
}

/// Adds each list or map that the node has loaded, according to its `digests`, if `source` has a copy of it.
///
/// Under `shared-config restricted`, [`collect`] runs no Lua scripts, so it misses the maps that only `Map.new` loads.
pub(super) fn add_loaded_lists(bundle: &mut Bundle, source: &Path, digests: &Files) -> Result<(), String> {
    for name in data_files(digests, false) {
        // The node must not choose a file outside `source`.
        let is_inside = is_file_name(name) && outside_path(name).is_none();
        if !is_inside || bundle.files.contains_key(name) {
            continue;
        }

        let path = source.join(name);
        let content = match haproxy_cfg_parser::file::read(&path) {
            Ok(content) => content,
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            Err(error) => return Err(format!("{}: {}.", path.display(), reason(&error))),
        };
        bundle.files.insert(name.clone(), Some(content));
    }
    Ok(())
}

/// Bundles `config` with the files that are installed in `tree`, which must be the working directory. If the bundle is
/// too large to push, the largest files are left out.
pub(crate) fn bundle_installed(tree: &Tree, config: Vec<u8>) -> Bundle {
    let node =
        Stored { path: tree.path.clone(), working_directory: tree.directory().into(), ..Stored::default() };
    let mut bundle =
        collect(config, tree.directory(), &node, &[], HostWorld::new(&Options::default())).bundle;
    if is_too_large(&bundle) {
        let mut names: Vec<_> = bundle.files.keys().cloned().collect();
        names.sort_by_key(|name| bundle.files[name].as_ref().map(Vec::len));
        // Half of the room stays free for later pushes.
        let mut room = (MAX_TEXT / 2).saturating_sub(bundle.config.len());
        for (index, name) in names.into_iter().enumerate() {
            // The content is sent in base64.
            let size = name.len() + bundle.files[&name].as_ref().map_or(0, Vec::len) / 3 * 4;
            if size <= room && index < MAX_FILES / 2 {
                room -= size;
            } else {
                bundle.files.remove(&name);
            }
        }
    }
    bundle
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn only_the_loaded_lists_in_the_checkout_are_added() {
        let home = tempfile::tempdir().unwrap();
        let checkout = home.path().join("checkout");
        std::fs::create_dir(&checkout).unwrap();
        for name in ["loaded", "unused", "../outside"] {
            std::fs::write(checkout.join(name), "new").unwrap();
        }
        let mut digests = Files::new();
        for name in ["absent", "loaded", "../outside"] {
            digests.insert(name.to_owned(), Some(DataFile::of(b"old").encode()));
        }

        let mut bundle = Bundle::default();
        add_loaded_lists(&mut bundle, &checkout, &digests).unwrap();
        assert_eq!(bundle.files, Files::from([("loaded".to_owned(), Some(b"new".to_vec()))]));
    }
}

//! Finds the files that a push must send with a configuration, by compiling it and recording what it reads.
//!
//! The result is a [`Bundle`]: the configuration's text and its files by name, where a content of `None` deletes the
//! file on the nodes. `source` is the operator's directory with the new configuration, such as a git checkout. `node`
//! describes what is installed on the node that receives the push.

use crate::cli::Options;
use crate::load::HostWorld;
use crate::load::restricted::Protected;
use crate::sys::reason;
use haproxy_cfg_parser::{Source, World, WorldWrapper, parse, raw, statements};
use lb_engine::compile;
use lb_proxy::change::deploy::{
    Bundle, DataFile, Files, MAX_FILES, ORIGINS, Stored, data_files, is_file_name, outside_path,
};
use lb_push::MAX_TEXT;
use lb_push::disk::tree::Tree;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Keywords whose files hold one node's state.
const STATE_KEYWORDS: [&[u8]; 3] = [b"load-server-state-from-file", b"server-state-file", b"stats-file"];

/// The node's view of the file system, with `source` laid over its configuration's directory.
struct Collector<'a> {
    real: HostWorld,
    node: &'a Stored,
    source: &'a Path,
    /// The Lua scripts that are read as empty, because they must not run before the nodes have permitted them.
    suppressed_scripts: Vec<PathBuf>,
    /// The files that were read from the configuration's directory, by their names in a bundle.
    files: RefCell<Files>,
    /// The files that a push cannot carry.
    unsendable: RefCell<BTreeSet<PathBuf>>,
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
        let content = self.real.read(&self.locate(path))?;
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

    /// Also marks for deletion the files of earlier pushes, such as certificates, that the directory no longer has.
    fn list_dir(&self, path: &Path) -> io::Result<Vec<String>> {
        let names = self.real.list_dir(&self.locate(path))?;
        let prefix = format!("{}/", self.name_of(path).unwrap_or_default());
        for pushed in self.node.bundle.files.keys() {
            let Some(entry) = pushed.strip_prefix(&prefix) else { continue };
            if !entry.contains('/') && names.iter().all(|name| name != entry) {
                self.files.borrow_mut().insert(pushed.clone(), None);
            }
        }
        Ok(names)
    }

    fn is_dir(&self, path: &Path) -> bool {
        self.locate(path).is_dir()
    }
}

/// Bundles `config` with its files from the directory `source`. Also returns the paths that a push cannot carry.
/// Errors are left to the nodes, which may have files that this machine lacks.
pub(super) fn collect(
    config: Vec<u8>,
    source: &Path,
    node: &Stored,
    real: HostWorld,
) -> (Bundle, Vec<PathBuf>) {
    let mut world = Collector {
        real,
        node,
        source,
        suppressed_scripts: Vec::new(),
        files: RefCell::default(),
        unsendable: RefCell::default(),
    };
    if node.is_restricted {
        let lines = statements(&[Source::new(raw::os_text(&node.path), config.clone())], &world);
        let loads =
            lines.iter().filter(|line| line.words.first().is_some_and(|word| word.starts_with("lua-load")));
        world.suppressed_scripts =
            loads.filter_map(|line| line.words.get(1).map(|word| raw::path(word))).collect();
    }

    // Parsing and compiling make `world` record each file that they read.
    let lines = config
        .split_inclusive(|byte| *byte == b'\n')
        .filter(|line| !STATE_KEYWORDS.iter().any(|word| line.trim_ascii().starts_with(word)));
    let text: Vec<u8> = lines.flatten().copied().collect();
    let (parsed, _) = parse(&[Source::new(raw::os_text(&node.path), text)], &world);
    let parsed = Arc::new(parsed);
    let held = match &parsed.cluster {
        Some(cluster) => crate::load::cluster::all_vips(cluster),
        None => Vec::new(),
    };
    let options = lb_proxy::compile::Options { held: &held, ..lb_proxy::compile::Options::new(&world) };
    if let Ok((plan, _)) = compile::compile(&parsed, &options) {
        // Leave out the files that lb accesses at run time, such as those of ACME and service discovery, because each
        // node keeps them current itself.
        for name in
            lb_proxy::compile::grants(&plan).0.iter().filter_map(|(_, path)| world.name_of(&raw::path(path)))
        {
            world.files.borrow_mut().remove(&name);
        }
    }

    let mut files = world.files.take();
    let protected =
        Protected::relative_to(&node.working_directory, std::slice::from_ref(&node.path), &parsed);
    files.retain(|name, _| {
        !protected.contains(&node.path.with_file_name(name)) && !node.self_updating.contains(name)
    });
    let mut unsendable = world.unsendable.take();
    unsendable.retain(|path| !crate::load::restricted::is_system_file(path));
    (Bundle { config, files }, unsendable.into_iter().collect())
}

/// Returns whether `bundle` exceeds the limits of a push.
pub(super) fn is_too_large(bundle: &Bundle) -> bool {
    bundle.files.len() > MAX_FILES || bundle.encode().len() > MAX_TEXT
}

/// Marks the files that were read from the node's own directory, and not from a checkout in `source`, as edited in
/// place. The marks travel in the bundle's pseudo-file `ORIGINS`, which is dropped if it makes the bundle too large.
pub(super) fn mark_edited_in_place(bundle: &mut Bundle, source: &Path, node: &Stored) {
    let is_in_place = source.canonicalize().ok() == Tree::new(&node.path).directory().canonicalize().ok();
    let is_own = |name: &&String| is_in_place || !source.join(name).exists();
    let names: BTreeSet<String> = bundle.files.keys().filter(is_own).cloned().collect();
    if !names.is_empty() {
        lb_push::mark_in_place(&mut bundle.files, &names);
    }
    if is_too_large(bundle) {
        bundle.files.remove(ORIGINS);
    }
}

/// Removes the files that the node already has with the same content. `digests` has the hashes of the node's files.
pub(super) fn omit_installed(bundle: &mut Bundle, digests: &Files) {
    bundle.files.retain(|name, content| {
        let Some(content) = content else { return true };
        digests.get(name) != Some(&Some(DataFile::of(content).encode()))
    });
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

/// Keeps `bundle` from deleting the `uploads`: files that were stored on the nodes directly, as by `lb cluster store`,
/// and so are expected to be missing from the operator's directory.
pub(super) fn keep_uploads(bundle: &mut Bundle, node: &mut Stored, uploads: &[String]) {
    for name in uploads {
        let is_deletion = bundle.files.get(name) == Some(&None);
        if is_deletion {
            bundle.files.remove(name);
            node.bundle.files.remove(name);
        }
    }
}

/// Adds a deletion to `bundle` for each file of an earlier push that it does not need.
pub(super) fn prune(bundle: &mut Bundle, node: &Stored) {
    for (name, content) in &node.bundle.files {
        if content.is_some() && !node.self_updating.contains(name) && outside_path(name).is_none() {
            bundle.files.entry(name.clone()).or_default();
        }
    }
}

/// Bundles `config` with the files that are installed in `tree`, which must be the working directory. If the bundle is
/// too large to push, the largest files are left out.
pub(crate) fn bundle_installed(tree: &Tree, config: Vec<u8>) -> Bundle {
    let node =
        Stored { path: tree.path.clone(), working_directory: tree.directory().into(), ..Stored::default() };
    let (mut bundle, _) = collect(config, tree.directory(), &node, HostWorld::new(&Options::default()));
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

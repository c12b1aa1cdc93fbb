//! Loads a copy of a configuration, such as a git checkout, for a *rehearsal*: `lb explain`, `test`, `diff` or `lint`.
//!
//! The configuration names its files by their installed paths, such as `/etc/haproxy/ban.lst`. [`Checkout`] redirects
//! those reads to the files beside the copy.

use super::installed::source_of;
use super::revision::Revision;
use crate::cli::Options;
use crate::load;
use crate::load::cluster::node_name;
use crate::load::{Fact, HostWorld, Machine};
use crate::sys::reason;
use haproxy_cfg_parser::{World, WorldWrapper, raw};
use lb_rehearsal::Subject;
use std::cell::{OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

/// Where the files are that a configuration names by absolute paths.
#[derive(Clone, Copy)]
pub(super) enum Installation<'a> {
    /// The files are at those paths.
    AsNamed,
    /// The configuration is installed in this directory. Paths below it are redirected to the checkout.
    In(&'a Path),
    /// The installation directory is unknown. Each path is redirected to a file of the same name, beside the
    /// configuration or in the repository of this revision.
    Inferred(Option<&'a Revision>),
}

/// A view of the file system that redirects reads to the checkout in `directory`, or to a git revision of it.
struct Checkout<'a> {
    real: HostWorld,
    directory: &'a Path,
    installation: Installation<'a>,
    revision: Option<&'a Revision>,
    /// The files that were read from the disk.
    locations: RefCell<BTreeSet<PathBuf>>,
    /// The file that was read in place of each installed path.
    inferred: RefCell<BTreeMap<PathBuf, PathBuf>>,
}

impl Checkout<'_> {
    /// Returns the file to read in place of `path`, which is `path` itself if the checkout has no copy.
    fn locate(&self, path: &Path) -> PathBuf {
        if let Installation::Inferred(repository) = self.installation
            && let Some(source) = source_of(path, self.directory, repository)
        {
            self.inferred.borrow_mut().insert(path.into(), source.clone());
            return source;
        }

        let relative = match self.installation {
            Installation::In(root) => path.strip_prefix(root).unwrap_or(path),
            Installation::AsNamed | Installation::Inferred(_) => path,
        };
        let candidate = self.directory.join(relative);
        let exists =
            candidate.exists() || self.revision.is_some_and(|revision| revision.is_dir(&candidate).is_some());
        if exists { candidate } else { path.into() }
    }
}

impl Machine for Checkout<'_> {
    fn fact(&self, fact: &Fact) -> io::Result<Vec<u8>> {
        self.real.fact(fact)
    }
}

impl WorldWrapper for Checkout<'_> {
    fn inner(&self) -> &dyn World {
        &self.real
    }

    /// A rehearsal performs no DNS lookups.
    fn addresses(&self, _: &str) -> io::Result<Vec<std::net::IpAddr>> {
        Err(io::ErrorKind::NotFound.into())
    }

    /// Makes the caller fall back to `read`, which also finds the files of a revision.
    fn open(&self, _: &Path) -> io::Result<Option<std::fs::File>> {
        Ok(None)
    }

    fn modified(&self, _: &Path) -> Option<std::time::SystemTime> {
        None
    }

    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        let path = self.locate(path);
        if let Some(revision) = self.revision
            && let Some(result) = revision.read(&path)
        {
            return result;
        }

        let content = self.real.read(&path)?;
        if let Ok(location) = path.canonicalize() {
            self.locations.borrow_mut().insert(location);
        }
        Ok(content)
    }

    fn list_dir(&self, path: &Path) -> io::Result<Vec<String>> {
        let path = self.locate(path);
        match self.revision.and_then(|revision| revision.list_dir(&path)) {
            Some(names) => Ok(names),
            None => self.real.list_dir(&path),
        }
    }

    fn is_dir(&self, path: &Path) -> bool {
        let path = self.locate(path);
        self.revision.and_then(|revision| revision.is_dir(&path)).unwrap_or_else(|| path.is_dir())
    }
}

/// Loads and compiles `files` for a rehearsal. `node` is the name of the cluster node to simulate. The first load sets
/// it, so that both sides of a diff simulate the same node.
pub(super) fn load(
    files: &[PathBuf],
    installation: Installation<'_>,
    revision: Option<&Revision>,
    node: &OnceCell<Option<String>>,
) -> Result<Subject, String> {
    let options = Options { files: files.to_vec(), ..Options::default() };
    load::prepare(&options).map_err(|failure| failure.to_string())?;
    let unredirected = Checkout {
        real: HostWorld::new(&options),
        directory: Path::new(""),
        installation: Installation::AsNamed,
        inferred: RefCell::default(),
        revision,
        locations: RefCell::default(),
    };

    let names: Vec<_> = files.iter().map(raw::os_text).collect();
    // Each file is read once, because it may be a pipe.
    let sources = haproxy_cfg_parser::load(&names, &unredirected)
        .map_err(|error| format!("{}: {}.", error.path, reason(&error.reason)))?;
    let first = sources.first().map(|first| raw::path(&first.name));
    let directory = first.as_deref().and_then(Path::parent).ok_or("The directory has no .cfg file.")?;

    let world = Checkout { directory, installation, locations: RefCell::default(), ..unredirected };
    let mut subject =
        Subject::load(&sources, &world, |config| node.get_or_init(|| node_name(config, &world)).clone())?;
    subject.locations = world.locations.take();
    for (installed, source) in world.inferred.take() {
        subject.note_source(&installed, &source);
    }
    Ok(subject)
}

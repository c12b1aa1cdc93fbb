//! The file system as it would be after a push.

use super::restricted::{self, Policy};
use super::{Fact, HostWorld, Machine};
use haproxy_cfg_parser::{World, WorldWrapper};
use lb_proxy::change::deploy::Files;
use lb_push::disk::tree::Tree;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::io;
use std::path::Path;

/// Shows the pushed `files` in place of those on the disk, so that a push is validated before it is written.
pub(crate) struct Overlay<'a> {
    pub(crate) real: &'a HostWorld,
    pub(crate) tree: &'a Tree,
    /// The pushed files by name. A content of `None` deletes the file.
    pub(crate) files: &'a Files,
    /// The limits of `shared-config restricted`. `None` permits every read.
    pub(crate) policy: Option<&'a Policy<'a>>,
    /// The reads that the policy has refused. Some files are optional, so a refusal alone may cause no error.
    pub(crate) refused: RefCell<BTreeSet<String>>,
}

impl Overlay<'_> {
    fn permit(&self, path: &Path) -> io::Result<()> {
        if self.policy.is_none_or(|policy| policy.may_read(path)) {
            return Ok(());
        }
        self.refused.borrow_mut().insert(format!("read '{}'", path.to_string_lossy().escape_debug()));
        Err(io::ErrorKind::PermissionDenied.into())
    }

    /// Iterates over the pushed entries of `directory`, each with whether it will exist.
    fn entries(&self, directory: &Path) -> impl Iterator<Item = (&str, bool)> {
        let prefix = format!("{}/", self.tree.any_name_of(directory).unwrap_or_default());
        self.files
            .iter()
            .filter_map(move |(name, content)| Some((name.strip_prefix(&prefix)?, content.is_some())))
    }
}

impl Machine for Overlay<'_> {
    fn fact(&self, fact: &Fact) -> io::Result<Vec<u8>> {
        if self.policy.is_none() || restricted::may_obtain(fact) {
            return self.real.fact(fact);
        }
        let action = match fact {
            Fact::Passphrase { program, args } => {
                format!("run '{program} {}'", args.join(" ").escape_debug())
            }
            _ => "read this node's own state".to_owned(),
        };
        self.refused.borrow_mut().insert(action);
        Err(io::ErrorKind::PermissionDenied.into())
    }
}

impl WorldWrapper for Overlay<'_> {
    fn inner(&self) -> &dyn World {
        self.real
    }

    /// The pushed files have not been written yet.
    fn modified(&self, _: &Path) -> Option<std::time::SystemTime> {
        None
    }

    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        self.permit(path)?;
        match self.tree.any_name_of(path).and_then(|name| self.files.get(&name)) {
            Some(content) => content.clone().ok_or(io::Error::from_raw_os_error(libc::ENOENT)),
            None => self.real.read(path),
        }
    }

    fn open(&self, path: &Path) -> io::Result<Option<std::fs::File>> {
        self.permit(path)?;
        let is_pushed = self.tree.any_name_of(path).is_some_and(|name| self.files.contains_key(&name));
        if is_pushed { Ok(None) } else { self.real.open(path) }
    }

    fn list_dir(&self, path: &Path) -> io::Result<Vec<String>> {
        self.permit(path)?;
        let mut names: BTreeSet<String> = match self.real.list_dir(path) {
            Ok(names) => names.into_iter().collect(),
            // The push creates the directory.
            Err(_) if self.entries(path).next().is_some() => BTreeSet::new(),
            Err(error) => return Err(error),
        };

        for (name, exists) in self.entries(path).filter(|(name, _)| !name.contains('/')) {
            if exists {
                names.insert(name.into());
            } else {
                names.remove(name);
            }
        }
        Ok(names.into_iter().collect())
    }

    fn is_dir(&self, path: &Path) -> bool {
        self.real.is_dir(path) || self.entries(path).any(|(_, exists)| exists)
    }
}

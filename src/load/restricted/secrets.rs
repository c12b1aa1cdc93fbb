//! Keeps a restricted push from publishing the keys that TLS uses.
//!
//! A push may name such a file in `crt` or `tls-ticket-keys`, which only the compiler reads. The parser reads the files
//! whose content can reach a client or a message: responses, error pages, ACL lists, maps and the files of filters.

use super::{MAX_KNOWN_PATHS, USAGE, aliases};
use haproxy_cfg_parser::{World, WorldWrapper, raw, setting};
use lb_proxy::compile::Plan;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

/// A [`World`] for the parser that records the files with secret keys that are read through it.
pub(crate) struct SecretFinder<'a> {
    world: &'a dyn World,
    found: RefCell<BTreeSet<PathBuf>>,
}

impl<'a> SecretFinder<'a> {
    pub(crate) fn new(world: &'a dyn World) -> Self {
        Self { world, found: RefCell::default() }
    }

    /// Describes each file that was found here, and that the `installed` configuration does not use as data already.
    pub(crate) fn violations(&self, installed: &SecretFinder<'_>) -> Vec<String> {
        let found = self.found.borrow();
        let allowed = installed.found.borrow();
        let mut violations = Vec::new();
        for path in found.difference(&allowed) {
            violations.push(format!(
                "use '{}' as a response or a list, because it has a secret key",
                path.display()
            ));
        }
        violations
    }
}

impl WorldWrapper for SecretFinder<'_> {
    fn inner(&self) -> &dyn World {
        self.world
    }

    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        let content = self.world.read(path)?;
        if String::from_utf8_lossy(&content).contains("PRIVATE KEY-----") || has_ticket_keys(path) {
            self.found.borrow_mut().insert(path.to_owned());
        }
        Ok(content)
    }
}

fn has_ticket_keys(path: &Path) -> bool {
    aliases(path).iter().any(|alias| USAGE.lock().ticket_key_files.contains(alias))
}

pub(super) fn record_ticket_key_files(plan: &Plan) {
    for bind in plan.config.proxies.iter().flat_map(|proxy| &proxy.binds) {
        for (key, words) in bind.options.settings() {
            if key == setting::TLS_TICKET_KEYS
                && let Some(name) = words.first()
                && let Some(path) = plan.inputs.path(&raw::text(name))
            {
                let paths = aliases(path);
                let known = &mut USAGE.lock().ticket_key_files;
                if known.len() < MAX_KNOWN_PATHS {
                    known.extend(paths);
                }
            }
        }
    }
}

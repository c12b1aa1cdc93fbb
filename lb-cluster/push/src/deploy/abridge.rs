//! Keeps a push within its size limit by leaving out the files that all nodes have.
//!
//! A version normally contains every file that was ever pushed, which can exceed the limit on a site with thousands of
//! certificates. The receiving node then compares its files' digests with those of its peers, and *abridges* the
//! version to the files that differ.

use super::push::{Download, download_from_voters};
use crate::messages::config::ConfigRequest;
use crate::{Files, MAX_TEXT};
use lb_proxy::change::deploy::{self, Bundle, DataFile, DeployError, MAX_FILES, Selection};

/// Upper bounds on the bytes that the encoding adds to each file, and to the bundle.
const FILE_OVERHEAD: usize = 4;
const BUNDLE_OVERHEAD: usize = 32;

/// Returns whether `bundle` is certain to fit into a push, without encoding it.
pub(super) fn fits(bundle: &Bundle) -> bool {
    let mut size = bundle.config.len() + BUNDLE_OVERHEAD;
    for (name, content) in &bundle.files {
        let base64_length = content.as_ref().map_or(0, |bytes| bytes.len().div_ceil(3) * 4);
        size += name.len() + base64_length + FILE_OVERHEAD;
    }
    bundle.files.len() <= MAX_FILES && size <= MAX_TEXT
}

impl Files {
    /// Drops the files that every reachable node has from `bundle`, if it is too large. With `adds_missing`, first adds
    /// this node's files that another node lacks. A node that is down detects that it is outdated when it returns.
    pub(super) async fn abridge(&self, bundle: &mut Bundle, adds_missing: bool) -> Result<(), DeployError> {
        let own_digests = self.fetch(Selection::Digests).await?.bundle.files;
        let common = self.common_digests(own_digests.clone()).await;

        let mut missing = Vec::new();
        if adds_missing {
            let is_missing = |name: &String| !common.contains_key(name) && !bundle.files.contains_key(name);
            missing.extend(own_digests.into_keys().filter(is_missing));
        }
        let count = missing.len();
        let Ok(stored) = self.fetch(Selection::Named(missing)).await else {
            return Err(DeployError::Rejected(format!(
                "Nothing was changed: the nodes differ in {count} files, which exceed the {MAX_TEXT} bytes of a push. Copy \
                 them by other means, and push again."
            )));
        };
        bundle.files.extend(stored.bundle.files);

        if !fits(bundle) {
            bundle.files.retain(|name, content| {
                // Keep the records of deletions.
                let Some(bytes) = content else { return true };
                let digest = Some(DataFile::of(bytes).encode());
                common.get(name) != Some(&digest)
            });
        }
        Ok(())
    }

    /// Returns those of the file `digests` that are the same on every reachable peer.
    async fn common_digests(&self, mut digests: deploy::Files) -> deploy::Files {
        for (_, download) in download_from_voters(self, ConfigRequest::Digests).await {
            if download == Download::Unreachable {
                continue;
            }
            let peer_digests: deploy::Files = download.decode().unwrap_or_default();
            digests.retain(|name, digest| peer_digests.get(name) == Some(digest));
        }
        digests
    }
}

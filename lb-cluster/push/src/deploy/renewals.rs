//! Collects the certificates and CRLs that were renewed on the nodes, so that a push spreads them instead of older ones.

use crate::Files;
use crate::deploy::push::download_from_voters;
use crate::deploy::tls_edits::pem_in_force;
use crate::disk::config_file::LocalEdits;
use crate::merge::version::VersionFiles;
use crate::merge::{TlsFiles, renewal};
use crate::messages::config::ConfigRequest;
use lb_proxy::change::deploy::{Selection, is_pem};

impl Files {
    /// Replaces certificates and CRLs in `version` with the renewed ones that any node has on its disk.
    pub(super) async fn add_renewals(
        &self,
        version: &mut VersionFiles,
        running: &VersionFiles,
        mut own_edits: LocalEdits,
        tls_files: &TlsFiles,
    ) {
        own_edits.renewals.extend(self.unpushed_renewals(version, running, tls_files).await);
        own_edits.renewals.extend(self.replaced_crls(version, running, tls_files).await);

        for (name, renewed) in self.renewals_on_peers().await.into_iter().chain(own_edits.renewals) {
            let Some(old) = version.text(&name) else { continue };
            let merged = renewal::with_newer(old, &renewed, tls_files.role(&name));
            if merged != old {
                version.apply_foreign_change(&name, Some(merged), false);
            }
        }
    }

    /// Returns the renewed certificates and CRLs that the reachable peers have on their disks, by file name.
    pub(super) async fn renewals_on_peers(&self) -> Vec<(String, Vec<u8>)> {
        let downloads = download_from_voters(self, ConfigRequest::LocalEdits).await;
        let reports = downloads.iter().filter_map(|(_, download)| download.decode::<LocalEdits>());
        reports.flat_map(|report| report.renewals).collect()
    }

    /// Returns the CRLs of the running version, and those in force, for the files that `version` changes. That change ends
    /// a runtime commit, whose revocations must not end with it.
    async fn replaced_crls(
        &self,
        version: &VersionFiles,
        running: &VersionFiles,
        tls_files: &TlsFiles,
    ) -> Vec<(String, Vec<u8>)> {
        let Some(plan) = self.running_plan() else { return Vec::new() };
        let mut replaced = Vec::new();
        for (name, content) in &version.files {
            let Some(file) = tls_files.get(name).filter(|file| file.role.verifies_peers()) else {
                continue;
            };
            let base = self.base(running, name).await;
            if base != *content {
                let contents = base.into_iter().chain(pem_in_force(&plan, file));
                replaced.extend(contents.map(|crls| (name.clone(), crls)));
            }
        }
        replaced
    }

    /// Returns this node's copies of the PEM files that are pushed for the first time, if they renew those in
    /// `version`. [`LocalEdits`] does not report these copies, because it covers only the files of `running`.
    async fn unpushed_renewals(
        &self,
        version: &VersionFiles,
        running: &VersionFiles,
        tls_files: &TlsFiles,
    ) -> Vec<(String, Vec<u8>)> {
        let is_new = |name: &&String| running.text(name).is_none() && version.text(name).is_some_and(is_pem);
        let names: Vec<String> = version.files.keys().filter(is_new).cloned().collect();
        if names.is_empty() {
            return Vec::new();
        }

        // The read fails if the files are too large. The installation then still keeps newer certificates on this node.
        let stored = self.fetch(Selection::Named(names)).await.unwrap_or_default();
        let mut certificates = Vec::new();
        for (name, content) in stored.bundle.files {
            let Some(pem) = content else { continue };
            let pushed = version.text(&name).unwrap_or_default();
            if renewal::is_portable_renewal(&pem, pushed, tls_files.role(&name)) {
                certificates.push((name, pem));
            }
        }
        certificates
    }
}

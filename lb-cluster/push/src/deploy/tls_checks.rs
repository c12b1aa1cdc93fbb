//! Checks the certificates and CRLs that a change is about to install. The trial of a store is too short to show that
//! clients are rejected, and no trial shows that a revoked one is admitted.

use crate::Files;
use crate::deploy::compose::Intent;
use crate::deploy::push::download_from_voters;
use crate::deploy::tls_edits::pem_in_force;
use crate::disk::config_file::TlsWrite;
use crate::disk::writer::Order;
use crate::merge::crl::Flaw;
use crate::merge::{TlsFiles, TlsRole, crl};
use crate::messages::config::ConfigRequest;
use lb_proxy::change::deploy::DeployError;

impl Files {
    /// Fails if one of `writes` has an older CRL than the one in force. In a push, also fails for a certificate that
    /// loses a name that clients have requested. In a store, also fails for a certificate that loses any name or that
    /// clients would reject, and for a CRL with any other [`Flaw`].
    pub(super) async fn require_valid_tls_files(
        &self,
        writes: &[TlsWrite],
        intent: &Intent,
    ) -> Result<(), DeployError> {
        if writes.is_empty() {
            return Ok(());
        }
        let tls_files = self.inventory().await?.tls_files;
        for TlsWrite { name, content, loaded } in writes {
            let new = self.request_text(Order::Content(content.clone())).await?;
            let by_command = self
                .running_plan()
                .zip(tls_files.get(name))
                .and_then(|(plan, file)| pem_in_force(&plan, file));
            let mut contents = Vec::new();
            for digest in loaded {
                contents.push(self.request_text(Order::Content(digest.clone())).await?);
            }
            let Some((own, others)) = contents.split_first() else { continue };
            let in_force = others
                .iter()
                .fold(by_command.unwrap_or_else(|| own.clone()), |file, other| crl::with_newer(&file, other));

            let older_crl =
                || Some(describe(name, (Flaw::Superseded, crl::superseded_issuer(&new, &in_force)?)));
            let objection = match intent {
                Intent::Store(_) => object_to_certificate(name, &new, own)
                    .or_else(|| object_to_names(name, &lost_names(name, &new, &in_force, &tls_files)))
                    .or_else(|| {
                        Some(describe(name, crl::find_flaw(&new, &in_force, lb_wire::clock::unix_seconds())?))
                    }),
                Intent::Push(_) | Intent::Replace(_) => {
                    let mut lost = lost_names(name, &new, &in_force, &tls_files);
                    if !lost.is_empty()
                        && let Some(file) = tls_files.get(name)
                    {
                        let requested = self.names_requested_anywhere(&file.runtime_name).await;
                        lost.retain(|host| requested.contains(host));
                    }
                    object_to_names(name, &lost).or_else(older_crl)
                }
                Intent::RollBack(_) | Intent::Undo(_) => older_crl(),
            };
            if let Some(objection) = objection {
                let error = DeployError::Rejected(format!("Nothing was changed, because {objection}"));
                return Err(error.with_advice("Use --force to install it anyway."));
            }
        }
        Ok(())
    }

    /// Returns the host names that this node's clients have requested from `certificate`, which is a runtime name.
    pub(crate) fn names_requested_here(&self, certificate: &str) -> Vec<String> {
        self.running_plan().map(|plan| plan.store.requested_names(certificate)).unwrap_or_default()
    }

    /// Like [`Self::names_requested_here`], for all reachable nodes.
    async fn names_requested_anywhere(&self, certificate: &str) -> Vec<String> {
        let mut names = self.names_requested_here(certificate);
        let request = move |offset: usize| ConfigRequest::RequestedNames(certificate.to_owned(), offset);
        for (_, download) in download_from_voters(self, request).await {
            names.extend(download.decode::<Vec<String>>().unwrap_or_default());
        }
        names
    }
}

fn object_to_certificate(name: &str, new: &[u8], old: &[u8]) -> Option<String> {
    let now = lb_wire::clock::unix_seconds();
    let defect = lb_tls::audit::regression(new, old, now)?;
    Some(format!("clients would reject the certificate. {}", defect.describe(name)))
}

fn lost_names(name: &str, new: &[u8], in_force: &[u8], tls_files: &TlsFiles) -> Vec<String> {
    if tls_files.role(name) != Some(TlsRole::Certificate) {
        return Vec::new();
    }
    lb_tls::audit::lost_names(new, in_force)
}

fn object_to_names(name: &str, lost: &[String]) -> Option<String> {
    let host = lost.first()?;
    Some(format!("clients of {host} would reject the certificate. The new {name} lacks that name."))
}

fn describe(name: &str, (flaw, issuer): (Flaw, String)) -> String {
    const REJECTS: &str = "valid certificates would be rejected.";
    match flaw {
        Flaw::Expired => format!("{REJECTS} The CRL of '{issuer}' in {name} has expired."),
        Flaw::NotYetValid => format!("{REJECTS} The CRL of '{issuer}' in {name} is not valid yet."),
        Flaw::Missing => format!("{REJECTS} The new {name} lacks the CRL of '{issuer}'."),
        Flaw::Superseded => format!(
            "revoked certificates could be accepted. The CRL of '{issuer}' in {name} is older than the one in force."
        ),
    }
}

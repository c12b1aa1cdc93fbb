//! Checks the certificates and CRLs that `lb cluster store` is about to install. The trial of a store is too short to
//! show that clients are rejected, and no trial shows that a revoked one is admitted.

use crate::Files;
use crate::deploy::tls_edits::pem_in_force;
use crate::merge::crl::Flaw;
use crate::merge::version::VersionFiles;
use crate::merge::{TlsFiles, TlsRole, crl};
use lb_proxy::change::deploy::{self, DeployError};

impl Files {
    /// Fails if one of `files` is a certificate that clients would reject, or has CRLs with a [`Flaw`].
    pub(super) async fn require_valid_tls_files(
        &self,
        running: &VersionFiles,
        files: &deploy::Files,
        tls_files: &TlsFiles,
    ) -> Result<(), DeployError> {
        for (name, content) in files {
            let Some(new) = content.as_deref().filter(|new| deploy::is_pem(new)) else { continue };
            let base = self.base(running, name).await.unwrap_or_default();
            let in_force = self
                .running_plan()
                .zip(tls_files.get(name))
                .and_then(|(plan, file)| pem_in_force(&plan, file));

            let mut in_force = in_force.unwrap_or_else(|| base.clone());
            if crl::has_any(&in_force) {
                for (_, renewed) in self.renewals_on_peers().await.iter().filter(|(file, _)| file == name) {
                    in_force = crl::with_newer(&in_force, renewed);
                }
            }

            let objection = object_to_certificate(name, new, &base)
                .or_else(|| object_to_names(name, new, &in_force, tls_files))
                .or_else(|| object_to_crls(name, new, &in_force));
            if let Some(objection) = objection {
                return Err(DeployError::Rejected(format!(
                    "Nothing was changed, because {objection} Use 'force' to store it anyway."
                )));
            }
        }
        Ok(())
    }
}

fn object_to_certificate(name: &str, new: &[u8], old: &[u8]) -> Option<String> {
    let now = lb_wire::clock::unix_seconds();
    let defect = lb_tls::audit::regression(new, old, now)?;
    Some(format!("clients would reject the certificate. {}", defect.describe(name)))
}

fn object_to_names(name: &str, new: &[u8], in_force: &[u8], tls_files: &TlsFiles) -> Option<String> {
    if tls_files.role(name) != Some(TlsRole::Certificate) {
        return None;
    }
    let host = lb_tls::audit::lost_name(new, in_force)?;
    Some(format!("clients of {host} would reject the certificate. The new {name} lacks that name."))
}

fn object_to_crls(name: &str, new: &[u8], in_force: &[u8]) -> Option<String> {
    const REJECTS: &str = "valid certificates would be rejected.";
    let (flaw, issuer) = crl::find_flaw(new, in_force, lb_wire::clock::unix_seconds())?;
    Some(match flaw {
        Flaw::Expired => format!("{REJECTS} The CRL of '{issuer}' in {name} has expired."),
        Flaw::NotYetValid => format!("{REJECTS} The CRL of '{issuer}' in {name} is not valid yet."),
        Flaw::Missing => format!("{REJECTS} The new {name} lacks the CRL of '{issuer}'."),
        Flaw::Superseded => format!(
            "revoked certificates could be accepted. The CRL of '{issuer}' in {name} is older than the one in force."
        ),
    })
}

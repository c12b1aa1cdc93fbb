//! Loads the certificate, key or shared secret with which this node authenticates to the other nodes of its cluster.
//!
//! An error or warning text completes a sentence that starts with `cluster 'NAME'`.

use super::{diagnostic, local_node_name};
use crate::load::cluster::enrollment;
use crate::sys::reason;
use haproxy_cfg_parser::model::{Cluster, Config, Trust};
use haproxy_cfg_parser::{Diagnostic, Severity, World, raw};
use lb_consensus::transport::{Credentials, Identity};

/// Number of days before its expiry at which the node certificate triggers a warning.
const EXPIRY_WARNING_DAYS: i32 = 30;

/// Reads this node's credentials from their files. Diagnostics are appended to `diagnostics`.
pub(crate) fn credentials(
    cluster: &Cluster,
    config: &Config,
    world: &dyn World,
    diagnostics: &mut Vec<Diagnostic>,
) -> Option<Identity> {
    match load_identity(cluster, &local_node_name(config), world) {
        Ok((identity, warning)) => {
            if let Some(text) = warning {
                diagnostics.push(diagnostic(Severity::Warning, cluster, &cluster.place, &text));
            }
            Some(identity)
        }
        Err(text) => {
            diagnostics.push(diagnostic(Severity::Alert, cluster, &cluster.place, &text));
            None
        }
    }
}

/// Loads and validates this node's credentials. Also returns a warning if the certificate has
/// expired or expires soon.
fn load_identity(
    cluster: &Cluster,
    name: &str,
    world: &dyn World,
) -> Result<(Identity, Option<String>), String> {
    // A section without `node` lines uses the key that is stored in the data-dir.
    if cluster.nodes.is_empty() {
        let enrollment = enrollment::read(&cluster.data_dir, world)?;
        let identity =
            Identity::pinned(&enrollment).map_err(|error| format!("cannot use this node's key: {error}."))?;
        return Ok((identity, None));
    }

    let read = |file: &str| {
        world.read(&raw::path(file)).map_err(|error| {
            let text = format!("cannot read '{file}': {}.", reason(&error));
            match &cluster.trust {
                Some(_) => text,
                None => {
                    text + " Without 'crt' and 'ca-file', or 'secret-file', lb reads NAME.pem and ca.pem \
                             from the data-dir; generate them with `lb cluster keygen`."
                }
            }
        })
    };

    let read_pem =
        |file: &str| lb_tls::pem_text(&read(file)?).map_err(|error| format!("cannot use '{file}': {error}."));

    let in_data_dir = |file: &str| raw::os_text(raw::path(&cluster.data_dir).join(file));
    let (crt, credentials) = match &cluster.trust {
        // A secret may be binary, so it is not decoded.
        Some(Trust::Secret(file)) => (file.clone(), Credentials::Secret(read(file)?)),
        Some(Trust::Certificate { crt, ca_file }) => {
            (crt.clone(), Credentials::Certificates { crt: read_pem(crt)?, ca: read_pem(ca_file)? })
        }
        None => {
            let crt = in_data_dir(&format!("{name}.pem"));
            let ca_file = in_data_dir("ca.pem");
            let credentials = Credentials::Certificates { crt: read_pem(&crt)?, ca: read_pem(&ca_file)? };
            (crt, credentials)
        }
    };

    let identity = Identity::new(&credentials).map_err(|error| format!("cannot use '{crt}': {error}."))?;
    if !credentials.are_signed() {
        return Err(format!(
            "cannot use '{crt}': the certificate is not signed by a CA in the ca-file, so other nodes would \
             reject it."
        ));
    }
    if !identity.authenticates(name) {
        return Err(format!(
            "cannot use '{crt}': the certificate has no DNS subjectAltName '{name}', so other nodes would \
             reject it."
        ));
    }

    let days = identity.days_left().filter(|days| *days <= EXPIRY_WARNING_DAYS);
    let warning = days.map(|days| match days {
        ..0 => format!("has an expired certificate, '{crt}' or its CA, which other nodes will reject; renew it."),
        _ => format!(
            "has a certificate, '{crt}' or its CA, that expires in {days} days; renew it before its validity ends."
        ),
    });
    Ok((identity, warning))
}

//! The files that a running configuration reads or writes after privileges are dropped.

use super::Plan;
use crate::privileged::{Grants, Operation};
use haproxy_cfg_parser::model::Directory;

/// Lists the file operations that the privileged monitor process must perform on behalf of the unprivileged
/// worker that runs the configuration `plan`.
#[doc(hidden)]
pub fn grants(plan: &Plan) -> Grants {
    let mut grants = Grants::default();
    for section in &plan.acmes {
        grants.0.insert((Operation::Create, section.account_path.clone()));
        for certificate in &section.certificates {
            let paths = std::iter::once(&certificate.path).chain(&certificate.key_path);
            grants.0.extend(paths.map(|path| (Operation::Replace, path.clone())));
        }
    }
    for discovery in plan.backends.load().iter().flat_map(|backend| &backend.discoveries) {
        let path = match &discovery.line.directory {
            Directory::File(path) => Some(path),
            Directory::Kubernetes(service) => service.token_file.as_ref(),
            Directory::Consul { .. } | Directory::Docker(_) => None,
        };
        grants.0.extend(path.map(|path| (Operation::Read, path.clone())));
    }
    grants
}

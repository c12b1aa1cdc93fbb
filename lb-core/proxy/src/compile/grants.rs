//! The files and host names that a running configuration needs after privileges are dropped.

use crate::base::privileged::{Grants, Operation};
use crate::model::module;
use crate::model::plan::Plan;
use haproxy_cfg_parser::model::{Address, Config, Host};

/// Lists the file operations that the configuration `plan` needs after the worker process drops its
/// privileges. A privileged parent process (the monitor) performs them for the worker.
pub fn grants(plan: &Plan) -> Grants {
    let mut grants = Grants::default();
    for add in module::all().iter().filter_map(|module| module.grants) {
        add(plan, &mut grants);
    }
    if plan.config.global.chroot.is_some() {
        add_server_names(&plan.config, &mut grants);
    }
    grants
}

/// Adds the names that the worker may have to look up again while their servers are down.
fn add_server_names(config: &Config, grants: &mut Grants) {
    for line in config.proxies.iter().flat_map(|proxy| &proxy.servers) {
        if let Address::Inet { host: Host::Name(name), .. } = &line.address
            && line.resolve.resolvers.is_none()
        {
            grants.0.insert((Operation::LookUp, name.clone()));
        }
    }
}

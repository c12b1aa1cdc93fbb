//! Adds and removes VIPs on a reload, without restarting the cluster node.

use super::inspector::InspectedVips;
use crate::load::cluster::first_group_vips;
use haproxy_cfg_parser::model::Config;
use lb_vip::agent::VipUpdates;
use lb_vip::kernel::InterfaceAddress;
use lb_vip::kernel::sessions::AllowedVips;
use parking_lot::Mutex;
use std::sync::Arc;

/// Handle with which the privileged process passes a reloaded list of VIPs to its helpers.
#[derive(Clone, Default)]
pub(crate) struct VipReload {
    pub(super) agent: Option<VipUpdates>,
    pub(super) sessions: Option<AllowedVips>,
    pub(super) inspector: Option<InspectedVips>,
    pub(super) prober: Option<Arc<Mutex<Option<Vec<InterfaceAddress>>>>>,
}

impl VipReload {
    /// Makes the helpers manage the VIPs of `config`.
    pub(crate) fn apply(&self, config: &Config) {
        let (vips, options) = first_group_vips(config);
        if let Some(scope) = &self.sessions {
            scope.set_interface_vips(&vips);
        }
        if let Some(prober) = &self.prober {
            *prober.lock() = Some(vips.clone());
        }
        if let Some(groups) = &self.inspector
            && let Some(first) = groups.lock().first_mut()
        {
            first.clone_from(&vips);
        }
        if let Some(agent) = &self.agent {
            agent.send(vips, options);
        }
    }
}

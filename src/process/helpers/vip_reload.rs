//! Adds and removes VIPs on a reload, without restarting the cluster node.

use crate::cluster::{changed, changed_options, first_group_vips};
use haproxy_cfg_parser::model::{Cluster, ClusterOptions, Config, Holding};
use lb_cluster::vip::agent::VipUpdates;
use lb_cluster::vip::kernel::InterfaceAddress;
use std::sync::{Arc, Mutex, PoisonError};

type Section<'a> = (&'a Cluster, &'a ClusterOptions);

/// Handle with which the privileged process passes a reloaded list of VIPs to its helpers.
#[derive(Clone, Default)]
pub(crate) struct VipReload {
    pub(super) agent: Option<VipUpdates>,
    pub(super) prober: Option<Arc<Mutex<Option<Vec<InterfaceAddress>>>>>,
}

impl VipReload {
    /// Returns whether the sections differ, and only in settings that [`Self::apply`] can change.
    pub(crate) fn suffices(before: Section<'_>, now: Section<'_>) -> bool {
        // A group's Raft instance is identified by its VIPs, and `notify` has moved exactly the former list.
        let is_simple = |(cluster, options): Section<'_>| {
            !cluster.spread
                && cluster.notify.is_none()
                && options.anycast.is_empty()
                && !cluster.addresses.is_empty()
                && cluster.addresses.iter().all(|vip| vip.holding != Holding::BindOnly)
        };
        let mut keywords = changed(Some(before.0), Some(now.0));
        keywords.extend(changed_options(before.1, now.1));
        is_simple(before)
            && is_simple(now)
            && !keywords.is_empty()
            && keywords.iter().all(|keyword| ["virtual-ip", "virtual-mac", "virtual-route"].contains(keyword))
    }

    /// Makes the helpers manage the VIPs of `config`.
    pub(crate) fn apply(&self, config: &Config) {
        let (vips, options) = first_group_vips(config);
        if let Some(prober) = &self.prober {
            *prober.lock().unwrap_or_else(PoisonError::into_inner) = Some(vips.clone());
        }
        if let Some(agent) = &self.agent {
            agent.send(vips, options);
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use haproxy_cfg_parser::{Source, SystemWorld, parse};

    #[test]
    fn only_interface_vips_of_a_single_group_change_in_place() {
        let config = |lines: &str| {
            let text = format!(
                "cluster a\n node x 127.0.0.1:1\n data-dir /d\n virtual-ip 10.0.0.1 interface e\n{lines}\n"
            );
            parse(&[Source::new("a.cfg", text)], &SystemWorld::default()).0
        };
        for (common, added, expected) in [
            ("", "", false),
            ("", "virtual-ip 10.0.0.2 interface e", true),
            ("", "virtual-route 10.1.0.0/16 dev e", true),
            ("", "virtual-ip 10.0.0.2 bind-only", false),
            ("", "virtual-ip 10.0.0.2 interface e\n heartbeat 20ms", false),
            ("spread on", "virtual-ip 10.0.0.2 interface e", false),
            ("notify /bin/true", "virtual-ip 10.0.0.2 interface e", false),
        ] {
            let configs = [config(common), config(&format!("{common}\n{added}"))];
            let [a, b] =
                configs.each_ref().map(|config| (config.cluster.as_ref().unwrap(), &config.cluster_options));
            assert_eq!([VipReload::suffices(a, b), VipReload::suffices(b, a)], [expected; 2], "{added}");
        }
    }
}

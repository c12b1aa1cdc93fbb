//! Opens the sockets, devices and files that a cluster node needs, while the process still has its privileges.
//!
//! A `group` is the index of a set of VIPs that fail over together. The node that serves a group is its *holder*.

use super::{Membership, vip_options};
use crate::load::cluster::enrollment;
use crate::sys::reason;
use lb_cluster::raft::{Error, Prepared};
use lb_consensus::store::{self, Directory};
use lb_push::Files;
use lb_push::disk::writer::ConfigWriter;
use lb_vip::kernel::sessions::{AllowedVips, SessionAgent};
use lb_vip::kernel::{GuardKind, Linux};
use lb_vip::route::{self, RouteAgent, RouteClient};
use lb_vip::tie_breaker::{ProbeService, ProbeSettings, RemoteProber};
use std::net::IpAddr;
use std::os::fd::OwnedFd;

impl Membership {
    /// Opens the handle through which lb manages a group's VIPs in the kernel. Returns `None` if lb adds
    /// none of the group's VIPs to a network interface. Requires privileges but changes nothing yet.
    ///
    /// # Errors
    /// Returns a message that names the missing resource or permission and the remedy.
    pub(crate) fn open_kernel(&self, group: usize) -> Result<Option<Linux>, String> {
        let Some(interface_vips) =
            self.interface_vips.get(group).filter(|interface_vips| !interface_vips.is_empty())
        else {
            return Ok(None);
        };

        let tracked_by_group =
            self.section.group_interfaces.iter().filter_map(|name| name.of(self.vips(group)));
        let tracked: Vec<String> = self.section.interfaces.iter().chain(tracked_by_group).cloned().collect();
        let opened = Linux::open(&self.nft_table_name(group), interface_vips.clone(), self.guard);
        let opened = opened.and_then(|linux| {
            let linux = linux.watching(&tracked).with_pause_grace(self.pause_grace());
            linux.with_options(vip_options(self.vips(group), &self.section))
        });

        opened.map(Some).map_err(|error| {
            let advice = match self.guard {
                GuardKind::Kernel => {
                    " (`guard weak` works without nftables, but delays each failover by 2 s)"
                }
                GuardKind::Weak => "",
            };
            let cluster = &self.settings.cluster;
            format!(
                "cluster '{cluster}' at [{}]: {error}. A 'virtual-ip' on an interface requires root, or \
                 CAP_NET_ADMIN and CAP_NET_RAW{advice}; `bind-only` requires no privileges.",
                self.section.place
            )
        })
    }

    /// Opens the agent that resets or resumes the connections of a failed holder, with the worker's end of its channel.
    /// If the group has no VIPs on interfaces, lb may run unprivileged, so a failure to open the agent is not an error.
    pub(crate) fn open_session_agent(&self, group: usize) -> Result<Option<(OwnedFd, SessionAgent)>, String> {
        let interface_vips = self.interface_vips.get(group).map_or(&[][..], Vec::as_slice);
        if self.settings.me.witness || self.vips(group).iter().all(IpAddr::is_loopback) {
            return Ok(None);
        }
        match SessionAgent::open(
            &self.nft_table_name(group),
            AllowedVips::new(self.vips(group), interface_vips),
        ) {
            Ok(agent) => Ok(Some(agent)),
            Err(_) if interface_vips.is_empty() => Ok(None),
            Err(error) => Err(format!("cannot open a raw socket for the VIPs: {error}")),
        }
    }

    /// Returns the name of the nftables table that blocks a group's VIPs when this node does not hold them.
    /// The first group uses the cluster name. Other groups append their lowest VIP, as in `web_192.0.2.10`.
    fn nft_table_name(&self, group: usize) -> String {
        let cluster = &self.settings.cluster;
        let lowest = self.groups.get(group).and_then(|group| group.addresses.iter().min());
        match lowest {
            Some(ip) if group > 0 => format!("{cluster}_{}", ip.to_string().replace(':', "-")),
            _ => cluster.clone(),
        }
    }

    /// Opens the raw sockets with which a node without a quorum checks by ARP or NDP whether the group's VIPs
    /// are in use. With `pair on`, they also ping the tie-breaker. Requires privileges. Returns `None` if the
    /// group has no VIP on an interface and the cluster is no pair.
    pub(crate) fn open_prober(&self, group: usize) -> Result<Option<(RemoteProber, ProbeService)>, String> {
        let vips = self.interface_vips.get(group).cloned().unwrap_or_default();
        if vips.is_empty() && !self.section.pair {
            return Ok(None);
        }

        // The two nodes of a pair identify the group in their packets by its VIPs or, if it has none, by the nodes'
        // addresses.
        let mut identifiers = self.vips(group).to_vec();
        if identifiers.is_empty() && !self.section.is_invited {
            identifiers.extend(self.settings.listed.iter().map(|member| member.address.ip()));
        }

        let node = Some(self.settings.me.address.ip());
        let tie_breaker = self.section.tie_breaker;
        let opened =
            ProbeSettings { vips, identifiers, is_pair: self.section.pair, tie_breaker, node }.open();
        opened.map(Some).map_err(|error| {
            let cluster = &self.settings.cluster;
            let place = &self.section.place;
            format!(
                "cluster '{cluster}' at [{place}]: cannot open the raw sockets that probe the VIPs and the \
                 tie-breaker: {}. They require root or CAP_NET_RAW.",
                reason(&error)
            )
        })
    }

    /// Creates the devices for the `routed` and `anycast` addresses, if there are any. Requires privileges.
    pub(crate) fn open_routes(&self) -> Result<Option<(RouteClient, RouteAgent)>, String> {
        let Some(settings) = self.routes.clone() else { return Ok(None) };
        route::open(settings).map(Some).map_err(|error| {
            format!(
                "cluster '{}' at [{}]: cannot create the devices for 'routed' and 'anycast' addresses: {}. They \
                 require /dev/net/tun, and root or CAP_NET_ADMIN.",
                self.settings.cluster,
                self.section.place,
                reason(&error)
            )
        })
    }

    /// Fails if another process listens on the cluster address or has locked the data directory. That is usually this
    /// node, started earlier, whose VIP guard and socket files a second start must not replace.
    pub(crate) fn check_not_running(&self) -> Result<(), String> {
        let address = self.settings.listen;
        if let Err(source) = std::net::TcpListener::bind(address)
            && source.kind() == std::io::ErrorKind::AddrInUse
        {
            return Err(self.with_location(&with_remedy(&Error::Listen { address, source })));
        }
        match Directory::open(&self.settings.data_dir) {
            Ok(_) => Ok(()),
            Err(error) => Err(self.with_location(&with_remedy(&Error::Store(error)))),
        }
    }

    /// Creates the data directory if it is missing, so that the private socket can be bound in it.
    pub(crate) fn create_data_dir(&self) -> Result<(), String> {
        enrollment::create_directory(&self.section.data_dir).map_err(|error| self.with_location(&error))
    }

    /// Prepares the cluster node to start, for example by opening its `data-dir`. These steps may need
    /// privileges, and may fail for reasons that an operator can fix. Pushes may use `writer` if `is_writable`.
    ///
    /// # Errors
    /// Returns a message with the cause, the configuration line and the remedy.
    pub(crate) fn prepare(self, writer: Option<ConfigWriter>, is_writable: bool) -> Result<Prepared, String> {
        let Self { mut settings, groups, section, .. } = self;
        settings.files = Some(Files::new(settings.events.clone(), Some(&settings.me), writer, is_writable));
        let place = &section.place;
        let cluster = settings.cluster.clone();
        let describe = |error: Error| format!("cluster '{cluster}' at [{place}]: {}", with_remedy(&error));

        let node = Prepared::new(settings).map_err(describe)?;
        let node = node.with_automatic_bootstrap(section.bootstraps_automatically);
        // Only several VIP groups can be spread over the nodes. If there is just one, the Raft leader holds it.
        if groups.len() > 1 { node.spread(&groups).map_err(describe) } else { Ok(node) }
    }
}

fn with_remedy(error: &Error) -> String {
    match error {
        Error::Store(store::Error::Locked { .. }) => format!("{error} Each node needs its own 'data-dir'."),
        _ => error.to_string(),
    }
}

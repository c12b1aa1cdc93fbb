//! Converts the `keepalived.conf` of one machine, and adds a note for each directive that has no equivalent.
//!
//! An *instance* is a `vrrp_instance` block.

use super::entry::Entry;
use super::group::{self, Group};
use super::input::View;
use super::notes::Notes;
use super::{script, virtual_server};
use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

/// Maximum number of instances, which bounds the time to group them.
const MAX_INSTANCES: usize = 2048;

/// Directives of an instance or sync group that are converted, or that need no comment.
const CONVERTED: &[&str] = &[
    "accept",
    "dont_track_primary",
    "global_tracking",
    "group",
    "interface",
    "mcast_src_ip",
    "nopreempt",
    "notify",
    "notify_backup",
    "notify_fault",
    "notify_master",
    "notify_stop",
    "preempt",
    "preempt_delay",
    "priority",
    "state",
    "sync_group_tracking_weight",
    "track_interface",
    "track_process",
    "track_script",
    "unicast_peer",
    "unicast_src_ip",
    "use_vmac",
    "virtual_ipaddress",
    "virtual_ipaddress_excluded",
    "virtual_routes",
    "vmac_xmit_base",
];

/// One machine's configuration in lb's terms.
pub(super) struct Machine {
    /// The machine's name in `@` conditions.
    pub(super) host: Option<String>,
    pub(super) unicast: Unicast,
    /// Empty if the file has only virtual servers.
    pub(super) groups: Vec<Group>,
    pub(super) script_user: Option<String>,
    /// The shortest `advert_int`, in seconds.
    pub(super) advert_interval: Option<f64>,
    /// The sections that replace the virtual servers.
    pub(super) proxies: String,
    /// The servers that use the same port as their virtual server.
    pub(super) servers_on_service_ports: BTreeSet<SocketAddr>,
}

/// The addresses between which an instance sends VRRP packets.
#[derive(Default)]
pub(super) struct Unicast {
    pub(super) own: Option<IpAddr>,
    pub(super) peers: BTreeSet<IpAddr>,
    pub(super) interface: Option<String>,
}

impl Machine {
    pub(super) fn convert(View { host, file }: View, notes: &mut Notes) -> Result<Self, String> {
        let mut names = BTreeSet::new();
        let mut instances = Vec::new();
        for instance in file.all("vrrp_instance") {
            let is_new = names.insert(instance.value());
            if is_new {
                instances.push(instance);
            } else {
                notes.add_todo(format!(
                    "'{}': keepalived ignores a second instance of this name",
                    instance.text()
                ));
            }
        }
        if instances.len() > MAX_INSTANCES {
            return Err(format!("more than {MAX_INSTANCES} instances"));
        }

        for owner in instances.iter().copied().chain(file.all("vrrp_sync_group")) {
            for entry in &owner.block {
                note_instance_directive(entry, notes);
            }
        }
        for entry in &file.block {
            note_top_level_directive(entry, notes);
        }

        let unicast = Unicast::choose(&instances, notes);
        let node_addresses = unicast.addresses();
        let user = file.items("global_defs").filter(|entry| entry.name() == "script_user").last();
        let intervals =
            instances.iter().filter_map(|instance| instance.setting("advert_int")?.parse::<f64>().ok());
        Ok(Self {
            host,
            unicast,
            groups: group::convert(&file, &instances, node_addresses, notes),
            script_user: user.filter(|user| user.words.len() > 1).map(|user| script::account(user, 1)),
            advert_interval: intervals.reduce(f64::min),
            proxies: virtual_server::convert(&file.block),
            servers_on_service_ports: virtual_server::servers_on_service_ports(&file.block),
        })
    }
}

impl Unicast {
    /// Returns the addresses of the instance that names the most machines. Among equals, the lowest addresses win,
    /// so that all machines choose the same network.
    fn choose(instances: &[&Entry], notes: &mut Notes) -> Self {
        let mut candidates: Vec<Self> =
            instances.iter().map(|instance| Self::from_instance(instance, notes)).collect();
        candidates.retain(|unicast| !unicast.addresses().is_empty());
        candidates.sort_by_cached_key(|unicast| {
            (std::cmp::Reverse(unicast.addresses().len()), unicast.addresses())
        });
        let mut candidates = candidates.into_iter();
        let chosen = candidates.next().unwrap_or_default();
        if candidates.any(|other| !other.addresses().is_subset(&chosen.addresses())) {
            notes.add_todo("the instances have different unicast addresses; check that the list of nodes has all machines");
        }
        chosen
    }

    fn from_instance(instance: &Entry, notes: &mut Notes) -> Self {
        let source = instance.setting("unicast_src_ip").or(instance.setting("mcast_src_ip"));
        let own = source.and_then(|word| node_address(word, notes));
        let mut peers = BTreeSet::new();
        for line in instance.items("unicast_peer") {
            if let Some(peer) = node_address(line.name(), notes) {
                peers.insert(peer);
            }
            if line.value().parse::<IpAddr>().is_ok() {
                notes.add_todo(format!(
                    "'{}': keepalived reads only the first 'unicast_peer' of a line",
                    line.text()
                ));
            }
        }
        Self { own, peers, interface: instance.setting("interface").map(str::to_owned) }
    }

    pub(super) fn addresses(&self) -> BTreeSet<IpAddr> {
        let mut addresses = self.peers.clone();
        if let Some(own) = self.own {
            addresses.insert(own);
        }
        addresses
    }
}

fn node_address(word: &str, notes: &mut Notes) -> Option<IpAddr> {
    match word.split('/').next().and_then(|ip| ip.parse::<IpAddr>().ok()) {
        Some(IpAddr::V6(ip)) if ip.is_unicast_link_local() => {
            notes.remark("link-local unicast addresses cannot be a node's address");
            None
        }
        Some(ip) if !ip.is_unspecified() && !ip.is_multicast() => Some(ip),
        _ => {
            notes.add_todo(format!("'{word}': not a machine's IP address; check the list of nodes"));
            None
        }
    }
}

fn note_instance_directive(entry: &Entry, notes: &mut Notes) {
    let text = entry.text();
    match entry.name() {
        name if CONVERTED.contains(&name) => {}
        "authentication" => notes.remark("'authentication': nodes authenticate with certificates"),
        "virtual_router_id" => notes.remark("'virtual_router_id': a cluster is identified by its nodes"),
        "advert_int" => {
            notes.remark("'advert_int': 'election-timeout' sets the failover time, by default under 0.5 s")
        }
        "track_file" | "track_bfd" => notes.add_todo(format!("'{text}': replace it with a 'track-script'")),
        "virtual_rules" => {
            notes.add_todo("'virtual_rules': set them in 'notify-master' and 'notify-backup' scripts")
        }
        name if name.starts_with("garp_") => {
            notes.remark(format!("'{text}': VIPs are announced continuously"))
        }
        _ => notes.remark(format!("'{text}': no equivalent in lb")),
    }
}

fn note_top_level_directive(entry: &Entry, notes: &mut Notes) {
    let text = entry.text();
    match entry.name() {
        "vrrp_instance"
        | "vrrp_script"
        | "vrrp_sync_group"
        | "vrrp_track_process"
        | "virtual_server"
        | "virtual_server_group" => {}
        "global_defs" => {
            notes.remark("'global_defs': only 'script_user' has an equivalent in lb");
            let runs_script = |entry: &&Entry| entry.name().ends_with("_script");
            for entry in entry.block.iter().filter(runs_script) {
                notes.add_todo(format!("'{}': lb does not run this script", entry.text()));
            }
        }
        "net_namespace" => notes.add_todo(format!("'{text}': start lb in this namespace")),
        "static_ipaddress" | "static_routes" | "static_rules" => {
            notes.add_todo(format!("'{text}': move these to the system's network configuration"));
        }
        _ => notes.remark(format!("'{text}': no equivalent in lb")),
    }
}

//! The `cluster` section: the nodes that elect a leader, and the VIPs that they manage.

use super::{Config, Place};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

/// A `cluster` section. This is an lb extension.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cluster {
    /// Name of the cluster.
    pub name: String,
    /// Location of the section header.
    pub place: Place,
    /// `node` lines, in order. Every node is a Raft voter.
    pub nodes: Vec<Node>,
    /// `virtual-ip` lines, in order. [`Self::groups`] groups the VIPs that share a holder.
    pub addresses: Vec<VirtualAddress>,
    /// `spread`: allow different nodes to hold different VIPs.
    pub spread: bool,
    /// `data-dir`: directory of the Raft log. Empty only if the section has errors.
    pub data_dir: String,
    /// `bind`: listen address for cluster traffic; defaults to this node's `node` address.
    pub bind: Option<SocketAddr>,
    /// Method by which nodes authenticate each other. If `None`, credentials are taken from
    /// `data-dir`.
    pub trust: Option<Trust>,
    /// `election-timeout`: minimum and maximum time without a leader before a node starts an
    /// election.
    pub election: (Duration, Duration),
    /// `heartbeat`: interval between the leader's heartbeats.
    pub heartbeat: Duration,
    /// `guard`: mechanism that stops this node from serving a VIP it has lost.
    pub guard: Guard,
    /// `prefer`: nodes that take the VIPs back when they are healthy, highest priority first.
    pub preferred: Vec<String>,
    /// `notify`: command run when a VIP moves.
    pub notify: Option<Notify>,
    /// `track-script`: commands that must succeed for this node to hold the VIPs.
    pub scripts: Vec<Scoped<TrackedScript>>,
    /// `track-interface`: interfaces that must be up for this node to hold the VIPs.
    pub interfaces: Vec<String>,
    /// `shared-health`: share health check results between the nodes.
    pub shared_health: bool,
    /// Whether the section has `shared-config on` or `restricted`. [`Config::shared_config`] returns what applies.
    pub shared_config: bool,
    /// Whether the section has `shared-config off`.
    pub refuses_pushes: bool,
    /// `membership invited`: nodes join by token, and the section has no `node` lines.
    pub is_invited: bool,
    /// This node, with `membership invited`. The program reads it from the data directory.
    pub local_node: Option<Node>,
    /// `bootstrap auto`: listed nodes form and repair the cluster without commands.
    pub bootstraps_automatically: bool,
    /// Whether `shared-config restricted` is set, which limits what a pushed configuration may do.
    pub is_restricted: bool,
    /// The argument of `rollback-on`, if the section has that line.
    pub rollback_on: Option<String>,
    /// `pair`: two-node mode. If one node is unreachable, the other may hold the VIPs without a quorum.
    pub pair: bool,
    /// `tie-breaker`: host to ping when the two nodes of a `pair` cluster lose contact. A node may hold the
    /// VIPs alone only if this host responds. Defaults to the gateway.
    pub tie_breaker: Option<IpAddr>,
    /// `notify-verify`: a command and the interval between its runs. The command checks that the `notify`
    /// script has really routed the VIPs to this node.
    pub verify: Option<(String, Duration)>,
    /// The `routed` VIPs. [`Self::addresses`] lists them too, as `bind-only`.
    pub routed: Vec<IpAddr>,
    /// The `anycast` addresses. They have no holder, so [`Self::addresses`] does not list them.
    pub anycast: Vec<IpAddr>,
    /// `script-user`: the account of every script that does not name its own.
    pub script_user: Option<ScriptUser>,
    /// `notify-master`, `notify-backup`, `notify-fault` and `notify-stop` lines, in order.
    pub state_scripts: Vec<Scoped<StateScript>>,
    /// `track-interface ... for VIP`. [`Self::interfaces`] lists the interfaces that all groups track.
    pub group_interfaces: Vec<Scoped<String>>,
    /// `track-bgp on` or `off`; `None` for `auto`.
    pub track_bgp: Option<bool>,
    /// `pause-grace`, if the section has that line.
    pub pause_grace: Option<Duration>,
    /// `preempt-delay` lines, in order.
    pub preempt_delays: Vec<Scoped<Duration>>,
    /// `virtual-mac` lines. Each applies to exactly one group.
    pub macs: Vec<Scoped<[u8; 6]>>,
    /// `virtual-route` lines, in order. Each applies to exactly one group.
    pub routes: Vec<Scoped<VirtualRoute>>,
    /// The IPv4 VIPs that have a `label`.
    pub labels: Vec<(IpAddr, String)>,
}

impl Config {
    /// Returns the node that the program has selected for this machine, if it has selected one.
    pub fn local_node(&self) -> Option<&Node> {
        self.cluster.as_ref()?.local_node.as_ref()
    }

    /// Returns the cluster's `anycast` addresses.
    pub fn anycast(&self) -> &[IpAddr] {
        self.cluster.as_ref().map(|cluster| cluster.anycast.as_slice()).unwrap_or_default()
    }
}

/// A setting that applies to one VIP group, or to all.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scoped<T> {
    /// The argument of `for`, which selects the group that contains this VIP. `None` selects all groups.
    pub vip: Option<IpAddr>,
    /// The setting.
    pub value: T,
}

impl<T> Scoped<T> {
    /// Returns the value if it applies to the group that consists of `vips`.
    pub fn of(&self, vips: &[IpAddr]) -> Option<&T> {
        self.vip.is_none_or(|vip| vips.contains(&vip)).then_some(&self.value)
    }
}

/// The account under which a script runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScriptUser {
    /// The user's name.
    pub user: String,
    /// Defaults to the user's primary group.
    pub group: Option<String>,
}

/// The state of a VIP group on one node, in keepalived's terms.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)] // the variants are keepalived's states of the same names
pub enum GroupState {
    Master,
    Backup,
    Fault,
    Stop,
}

/// A command that runs when a VIP group enters a state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StateScript {
    /// The state that triggers the command.
    pub state: GroupState,
    /// Executable and its arguments.
    pub words: Vec<String>,
    /// Time after which the command is killed.
    pub timeout: Duration,
    /// The account, if the line names one.
    pub user: Option<ScriptUser>,
}

/// A kernel route that exists only on the holder of a VIP group. Without a gateway and an interface, it is
/// a blackhole route.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs)] // the fields are the arguments of `ip route add`
pub struct VirtualRoute {
    pub destination: IpAddr,
    pub prefix: u8,
    pub gateway: Option<IpAddr>,
    pub interface: Option<String>,
    pub source: Option<IpAddr>,
    pub metric: Option<u32>,
    pub table: Option<u32>,
}

/// A member of a [`Cluster`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    /// Node name, which must match the process's `-L` argument or its host name.
    pub name: String,
    /// Address at which the other nodes connect to this one.
    pub address: SocketAddr,
    /// The host name, if the line has one. `address` is the wildcard address until the program has resolved it.
    pub host: Option<String>,
    /// Whether the node only votes: it runs no proxies or health checks and never holds a VIP.
    pub witness: bool,
    /// Location of the `node` line.
    pub place: Place,
}

/// A virtual IP address (VIP), held by one node at a time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VirtualAddress {
    /// The virtual IP address.
    pub ip: IpAddr,
    /// Network prefix length; defaults to the full address length (32 or 128).
    pub prefix: u8,
    /// How a node takes over the VIP: by adding it to an interface, or only by listening on it.
    pub holding: Holding,
    /// `with`: another VIP that always has the same holder as this one.
    pub with: Option<IpAddr>,
    /// `prefer`: preferred holders of this VIP, highest priority first.
    pub preferred: Vec<String>,
    /// Location of the `virtual-ip` line.
    pub place: Place,
}

/// VIPs that are always held by the same node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AddressGroup<'a> {
    /// VIPs of the group, in configuration order.
    pub addresses: Vec<&'a VirtualAddress>,
    /// Preferred holders of the group, highest priority first.
    pub preferred: Vec<String>,
}

impl Cluster {
    /// Returns whether a command runs when this node becomes the holder. Such a command can move an address that has no
    /// `virtual-ip` line, for example through a cloud provider's API.
    pub fn has_move_script(&self) -> bool {
        self.notify.is_some()
            || self.state_scripts.iter().any(|script| script.value.state == GroupState::Master)
    }

    /// Groups the VIPs that are always held by the same node. The groups are in configuration order.
    ///
    /// Without `spread`, all VIPs form one group. With `spread`, the groups are distributed over the nodes:
    /// by default the first group prefers the first node, the second group the second node, and so on.
    /// `prefer` overrides this default.
    pub fn groups(&self) -> Vec<AddressGroup<'_>> {
        if self.addresses.is_empty() {
            return Vec::new();
        }
        if !self.spread {
            let addresses = self.addresses.iter().collect();
            return vec![AddressGroup { addresses, preferred: self.preferred.clone() }];
        }

        // Each VIP without `with` starts a group.
        let mut groups = Vec::new();
        for first in self.addresses.iter().filter(|address| address.with.is_none()) {
            let addresses = self
                .addresses
                .iter()
                .filter(|address| address.ip == first.ip || address.with == Some(first.ip))
                .collect();
            let preferred = self.preferred_holders(first, groups.len());
            groups.push(AddressGroup { addresses, preferred });
        }
        groups
    }

    /// Returns the preferred holders of the group that starts with the VIP `first`, if `spread` is on.
    fn preferred_holders(&self, first: &VirtualAddress, group_index: usize) -> Vec<String> {
        if !first.preferred.is_empty() {
            return first.preferred.clone();
        }
        if !self.preferred.is_empty() {
            return self.preferred.clone();
        }

        let mut names: Vec<String> =
            self.nodes.iter().filter(|node| !node.witness).map(|node| node.name.clone()).collect();
        let offset = group_index % names.len().max(1);
        names.rotate_left(offset);
        names
    }
}

/// Method by which a node takes over a [`VirtualAddress`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Holding {
    /// `interface NAME`: add the VIP to this network interface and announce it there. When the node's lease
    /// on the VIP expires, the node is fenced so that it cannot serve the VIP. The name is empty if the line
    /// has none, until the program has selected this machine's interface.
    Interface(String),
    /// `bind-only`: only listen on the VIP, without configuring any interface.
    BindOnly,
}

/// Method by which cluster nodes authenticate each other.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Trust {
    /// `crt FILE ca-file FILE`: mutual TLS with certificates that contain the node name.
    Certificate {
        /// Path of this node's certificate and private key.
        crt: String,
        /// Path of the CA certificates used to verify other nodes.
        ca_file: String,
    },
    /// `secret-file FILE`: a secret that all nodes share.
    Secret(String),
}

/// Mechanism that stops a node from serving a VIP it has lost.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Guard {
    /// An nftables rule drops all packets to and from a VIP whose lease has expired. If the rule
    /// cannot be installed, the node holds no VIP.
    #[default]
    Kernel,
    /// For kernels that lack the required nftables features. No rule blocks the VIP when its lease expires.
    /// Instead, the kernel removes the address up to 1.6 s later, when the address lifetime ends.
    Weak,
}

/// A `track-script` command, whose result determines whether a node may hold the VIPs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TrackedScript {
    /// Executable and its arguments.
    pub words: Vec<String>,
    /// Interval between executions of the command.
    pub interval: Duration,
    /// Time after which one execution of the command counts as failed.
    pub timeout: Duration,
    /// Consecutive successes needed to become healthy.
    pub rise: u32,
    /// Consecutive failures needed to become unhealthy.
    pub fall: u32,
    /// `user`: the account, if it is not that of `script-user`.
    pub user: Option<ScriptUser>,
}

/// A `notify` command, which is run when a VIP moves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notify {
    /// Path of the executable.
    pub command: String,
    /// Time after which the command is killed.
    pub timeout: Duration,
}

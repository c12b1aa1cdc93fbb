//! Converts the `cluster` section into the settings that a node starts with.
//!
//! [`Membership::read`] validates the section and changes nothing, so `lb -c` uses it too. The methods in `open` acquire the
//! privileged resources of each *group*: a set of VIPs that fail over together. The node that serves a group is its
//! *holder*, and a *witness* is a node that only votes.

mod identity;
mod open;

pub(crate) use identity::credentials;

use super::external;
use super::scripts::{Program, Scripts};
use haproxy_cfg_parser::model::{AddressGroup, Cluster, Config, Guard, Holding, Node, Place, VirtualAddress};
use haproxy_cfg_parser::{Diagnostic, Severity, World, raw};
use lb_cluster::Events;
use lb_cluster::health::Health;
use lb_cluster::raft::{Group, Settings};
use lb_cluster::replication::tables::TableReplicator;
use lb_consensus::counts::Counts;
use lb_consensus::state::Member;
use lb_consensus::transport::Identity;
use lb_proxy::compile::Vip;
use lb_vip::kernel::{GuardKind, InterfaceAddress, VipOptions, VirtualRoute};
use lb_vip::notify::{Command, Verification};
use lb_vip::route::RouteSettings;
use lb_vip::track::policy::PolicySettings;
use lb_vip::track::{Account, Script};
use lb_vip::{Lease, VipKind};
use lb_wire::process::hostname;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

/// This node's cluster settings, resolved from the configuration.
pub(crate) struct Membership {
    /// The settings of the Raft node.
    settings: Settings,
    /// Groups of VIPs that fail over together. Different nodes may hold different groups.
    groups: Vec<Group>,
    /// For each group, the VIPs that are added to a network interface.
    interface_vips: Vec<Vec<InterfaceAddress>>,
    /// The mechanism that stops traffic to the interface VIPs when this node's lease expires.
    guard: GuardKind,
    notify: Option<Command>,
    /// The section as it was configured.
    section: Cluster,
    scripts: Scripts,
    /// The addresses that this node announces by a route, if it has any.
    routes: Option<RouteSettings>,
}

/// Returns all VIPs of the cluster. This node accepts connections on a VIP only while it holds that VIP.
pub(crate) fn all_vips(cluster: &Cluster) -> Vec<Vip> {
    // A VIP is `guarded` if its traffic cannot reach a standby. That includes a VIP that a script moves, because the
    // script directs the clients to the holder.
    let is_scripted = cluster.has_move_script();
    let to_vip = |address: &VirtualAddress| Vip {
        ip: address.ip,
        guarded: is_scripted || address.holding != Holding::BindOnly || cluster.routed.contains(&address.ip),
    };
    let anycast = cluster.anycast.iter().map(|ip| Vip { ip: *ip, guarded: true });
    cluster.addresses.iter().map(to_vip).chain(anycast).chain(external::placeholders(cluster)).collect()
}

pub(crate) fn vip_kinds(cluster: &Cluster) -> Vec<(IpAddr, VipKind)> {
    let kind = |address: &VirtualAddress| match address.holding {
        Holding::BindOnly if cluster.routed.contains(&address.ip) => VipKind::Routed,
        Holding::BindOnly => VipKind::BindOnly,
        Holding::Interface(_) => VipKind::Interface(guard_kind(cluster)),
    };
    cluster.addresses.iter().map(|address| (address.ip, kind(address))).collect()
}

/// Returns whether the group with this index has `bind-only` or `routed` VIPs.
pub(crate) fn has_unguarded_vips(config: &Config, group: usize) -> bool {
    let groups = config.cluster.as_ref().map(Cluster::groups).unwrap_or_default();
    groups.get(group).is_some_and(|group| group.addresses.iter().any(|vip| vip.holding == Holding::BindOnly))
}

/// Returns the VIPs of `group` that lb adds to a network interface, which are all except the `bind-only`
/// ones.
fn interface_vips(group: &AddressGroup<'_>) -> Vec<InterfaceAddress> {
    let to_interface_address = |address: &VirtualAddress| match &address.holding {
        Holding::BindOnly => None,
        Holding::Interface(interface) => {
            Some(InterfaceAddress { ip: address.ip, prefix: address.prefix, interface: interface.clone() })
        }
    };
    group.addresses.iter().copied().filter_map(to_interface_address).collect()
}

/// Returns the interface VIPs of the first group and their options, which a reload can change in place.
pub(crate) fn first_group_vips(config: &Config) -> (Vec<InterfaceAddress>, VipOptions) {
    let Some(cluster) = &config.cluster else { return Default::default() };
    let groups = cluster.groups();
    let Some(group) = groups.first() else { return Default::default() };
    let vips: Vec<IpAddr> = group.addresses.iter().map(|address| address.ip).collect();
    (interface_vips(group), vip_options(&vips, cluster))
}

/// Returns a group's labels, virtual MAC address and routes.
fn vip_options(vips: &[IpAddr], cluster: &Cluster) -> VipOptions {
    let macs = cluster.macs.iter().filter_map(|mac| mac.of(vips));
    let routes = cluster.routes.iter().filter_map(|route| route.of(vips)).map(|route| VirtualRoute {
        destination: route.destination,
        prefix: route.prefix,
        gateway: route.gateway,
        interface: route.interface.clone(),
        source: route.source,
        metric: route.metric,
        table: route.table,
    });
    VipOptions {
        labels: cluster.labels.iter().cloned().collect(),
        macs: macs.flat_map(|mac| vips.iter().map(|vip| (*vip, *mac))).collect(),
        routes: routes.collect(),
    }
}

fn guard_kind(cluster: &Cluster) -> GuardKind {
    match cluster.guard {
        Guard::Kernel => GuardKind::Kernel,
        Guard::Weak => GuardKind::Weak,
    }
}

/// Returns whether this process is a witness, which votes but carries no traffic.
pub(crate) fn is_witness(cluster: &Cluster, config: &Config) -> bool {
    find_node(cluster, config).is_some_and(|node| node.witness)
}

/// Returns the name of the node that was selected for this machine, else the `localpeer` name, else the host name.
fn local_node_name(config: &Config) -> String {
    let selected = config.local_node().map(|node| node.name.clone());
    selected.or_else(|| config.global.localpeer.clone()).unwrap_or_else(hostname)
}

/// Returns this machine's node.
pub(super) fn find_node<'a>(cluster: &'a Cluster, config: &'a Config) -> Option<&'a Node> {
    config.local_node().or_else(|| cluster.nodes.iter().find(|node| node.name == local_node_name(config)))
}

/// Returns whether the `cluster` section lists this process as a node.
pub(crate) fn lists_local_node(config: &Config) -> bool {
    config.cluster.as_ref().is_some_and(|cluster| find_node(cluster, config).is_some())
}

pub(super) fn diagnostic(severity: Severity, cluster: &Cluster, place: &Place, text: &str) -> Diagnostic {
    let message = format!("config : parsing [{place}] : cluster '{}' {text}", cluster.name);
    Diagnostic::new(severity, Some(place.clone()), message)
}

impl Membership {
    /// Finds this process in the node list and reads its credentials. Diagnostics are appended to
    /// `diagnostics`.
    pub(crate) fn read(
        config: &Config,
        world: &dyn World,
        diagnostics: &mut Vec<Diagnostic>,
    ) -> Option<Self> {
        let cluster = config.cluster.as_ref()?;
        let place = &cluster.place;
        let Some(me) = find_node(cluster, config) else {
            if cluster.is_invited {
                // An invited node's name is stored with its key, so that file must be unusable. The call only adds the
                // diagnostic.
                credentials(cluster, config, world, diagnostics);
            } else {
                diagnostics.push(unlisted_node_error(cluster, config));
            }
            return None;
        };
        let identity = credentials(cluster, config, world, diagnostics)?;

        let address_groups = cluster.groups();
        let interface_vips: Vec<_> = address_groups.iter().map(interface_vips).collect();
        let guard = guard_kind(cluster);
        let has_interface_vips = interface_vips.iter().any(|group| !group.is_empty());
        let takeover_delay = if has_interface_vips { guard.lateness() } else { Duration::ZERO };
        let settings = node_settings(cluster, me, identity, takeover_delay);

        // A witness never holds VIPs, so it needs no interface addresses, `notify` command or track scripts.
        let interface_vips = if me.witness { vec![Vec::new(); address_groups.len()] } else { interface_vips };
        let notify = if me.witness { None } else { notify_command(cluster, me) };
        let resolved = if me.witness { Ok(Scripts::default()) } else { Scripts::resolve(cluster, &me.name) };
        let scripts = match resolved {
            Ok(scripts) => scripts,
            Err(problem) => {
                let text = format!("cannot run a script as {problem}; create it or correct the name.");
                diagnostics.push(diagnostic(Severity::Alert, cluster, place, &text));
                return None;
            }
        };

        let mut groups = Vec::new();
        for group in address_groups {
            let addresses = group.addresses.iter().map(|address| address.ip).collect();
            groups.push(Group { addresses, preferred: group.preferred });
        }

        let per_group = cluster.group_interfaces.iter();
        let routes = RouteSettings {
            routed: cluster.routed.clone(),
            anycast: cluster.anycast.clone(),
            interfaces: cluster.interfaces.clone(),
            group_interfaces: per_group.filter_map(|name| Some((name.vip?, name.value.clone()))).collect(),
            track_bgp: cluster.track_bgp,
            has_holder: !cluster.addresses.is_empty(),
            last_resort: Arc::default(),
        };
        let has_routes = !me.witness && routes.addresses().next().is_some();
        Some(Self {
            settings,
            groups,
            interface_vips,
            guard,
            notify,
            section: cluster.clone(),
            scripts,
            routes: has_routes.then_some(routes),
        })
    }

    /// Prefixes a message with the name and location of the section.
    fn with_location(&self, text: &str) -> String {
        format!("cluster '{}' at [{}]: {text}", self.settings.cluster, self.section.place)
    }

    /// Returns an error message for each VIP interface or tracked interface that does not exist.
    pub(crate) fn missing_interfaces(&self) -> Vec<String> {
        let exists = |name: &str| nix::net::if_::if_nametoindex(name).is_ok();
        let mut errors = Vec::new();
        for vip in self.interface_vips.iter().flatten() {
            if !vip.interface.is_empty() && !exists(&vip.interface) {
                errors.push(
                    self.with_location(&format!("there is no interface '{}' for {}.", vip.interface, vip.ip)),
                );
            }
        }

        let is_tracking = self.interface_vips.iter().any(|group| !group.is_empty()) || self.routes.is_some();
        let per_group = self.section.group_interfaces.iter().map(|name| &name.value);
        for name in self.section.interfaces.iter().chain(per_group) {
            if is_tracking && !exists(name) {
                errors.push(self.with_location(&format!("there is no interface '{name}' to track.")));
            }
        }
        errors
    }

    /// Returns the executables of this node's scripts.
    pub(crate) fn programs(&self) -> Vec<Program> {
        let mut programs = Vec::new();
        if let Some(notify) = &self.notify {
            programs.push(Program { keyword: "notify", name: notify.program.clone() });
            if let Some((name, _)) = &self.section.verify {
                programs.push(Program { keyword: "notify-verify", name: name.clone() });
            }
        }
        for (keyword, name) in self.scripts.programs() {
            programs.push(Program { keyword, name: name.clone() });
        }
        programs
    }

    /// Returns a warning for each of this node's scripts that is missing or not executable.
    pub(crate) fn missing_programs(&self) -> Vec<String> {
        self.programs()
            .iter()
            .filter_map(Program::problem)
            .map(|problem| self.with_location(&problem))
            .collect()
    }

    pub(crate) fn data_dir(&self) -> String {
        raw::os_text(&self.settings.data_dir)
    }

    /// Returns the number of VIP groups. A cluster without VIPs counts as having one group.
    pub(crate) fn group_count(&self) -> usize {
        self.groups.len().max(1)
    }

    /// Returns the VIPs that this node adds to interfaces, by group.
    pub(crate) fn interface_vips(&self) -> Vec<Vec<InterfaceAddress>> {
        self.interface_vips.clone()
    }

    /// Returns the group's VIPs whose connections can be relayed after a planned move to another node.
    pub(crate) fn drainable_vips(&self, group: usize) -> Vec<InterfaceAddress> {
        if self.guard != GuardKind::Kernel {
            return Vec::new();
        }
        self.interface_vips.get(group).cloned().unwrap_or_default()
    }

    /// Returns the credentials with which this node authenticates to its peers.
    pub(crate) fn identity(&self) -> Identity {
        self.settings.identity.clone()
    }

    /// Returns the `notify` command to run when a group's VIPs are acquired or released.
    pub(crate) fn notify(&self, group: usize) -> Option<Command> {
        let addresses = self.vips(group).to_vec();
        self.notify.clone().map(|notify| Command { addresses, ..notify })
    }

    /// Returns the `notify-verify` command. It checks that the `notify` command succeeded in routing the
    /// VIPs to this node.
    pub(crate) fn verification(&self) -> Option<Verification> {
        self.section.verify.clone().map(|(program, interval)| Verification { program, interval })
    }

    /// Returns the `track-script` checks that apply to all VIP groups.
    pub(crate) fn shared_scripts(&self) -> Vec<(Script, Option<Account>)> {
        self.scripts.tracked_by_all()
    }

    /// Returns the account under which `notify` and `notify-verify` run.
    pub(crate) fn script_account(&self) -> Option<Account> {
        self.scripts.account.clone()
    }

    /// Returns the time for which a new holder does not reset the connections of its predecessor, which may only be
    /// paused.
    fn pause_grace(&self) -> Duration {
        const DEFAULT: Duration = Duration::from_secs(2);
        self.section.pause_grace.unwrap_or(DEFAULT)
    }

    /// Returns a group's own scripts and its pause grace.
    pub(crate) fn policy(&self, group: usize) -> PolicySettings {
        let vips = self.vips(group);
        PolicySettings {
            is_external: external::is_external(
                vips,
                self.interface_vips.get(group).map_or(0, Vec::len),
                &self.section,
            ),
            tracked: self.scripts.tracked_by(vips),
            state_scripts: self.scripts.states_of(vips),
            pause_grace: self.pause_grace(),
            // The first group sets this flag while the node is unhealthy but is the best that remains. The node then
            // still announces the anycast addresses.
            last_resort: match &self.routes {
                Some(routes) if group == 0 => Some(Arc::clone(&routes.last_resort)),
                _ => None,
            },
        }
    }

    fn vips(&self, group: usize) -> &[IpAddr] {
        self.groups.get(group).map(|group| group.addresses.as_slice()).unwrap_or_default()
    }

    /// Returns the lease length: how long this node may hold the VIPs after a majority has
    /// acknowledged it.
    pub(crate) fn lease_duration(&self) -> Duration {
        Lease::new(self.settings.election.1).length()
    }
}

fn unlisted_node_error(cluster: &Cluster, config: &Config) -> Diagnostic {
    let name = local_node_name(config);
    let nodes: Vec<_> = cluster.nodes.iter().map(|node| node.name.as_str()).collect();
    let by_address = match config.global.localpeer {
        Some(_) => "",
        None => ", and not exactly one node has an address of this machine",
    };
    let text = format!(
        "has no node '{name}' (the local peer name){by_address}; start lb with `-L NAME`, where NAME is one of \
         {}, or add a 'node' line.",
        nodes.join(", ")
    );
    diagnostic(Severity::Alert, cluster, &cluster.place, &text)
}

/// Builds the settings of the Raft node `me`. `takeover_delay` is the time that a previous holder's VIPs need to
/// expire.
fn node_settings(cluster: &Cluster, me: &Node, identity: Identity, takeover_delay: Duration) -> Settings {
    let events = Events::default();
    let counts = Arc::<Counts>::default();

    // A witness carries no traffic, so it runs no health checks and replicates no stick tables.
    let health = if cluster.shared_health || me.witness {
        Health::new(!me.witness, events.clone(), Arc::clone(&counts))
    } else {
        Health::unshared(events.clone(), Arc::clone(&counts))
    };
    let table_replicator =
        if me.witness { TableReplicator::default() } else { TableReplicator::new(events.clone()) };

    let listed = if cluster.nodes.is_empty() { std::slice::from_ref(me) } else { &cluster.nodes };
    Settings {
        health,
        table_replicator,
        // `Membership::prepare` sets this, once the writer of the files exists.
        files: None,
        cluster: cluster.name.clone(),
        me: member(me),
        listen: cluster.bind.unwrap_or(me.address),
        listed: listed.iter().map(member).collect(),
        identity,
        data_dir: raw::path(&cluster.data_dir),
        heartbeat: cluster.heartbeat,
        election: cluster.election,
        succession: takeover_delay,
        preferred: cluster.preferred.clone(),
        events,
        counts,
    }
}

/// Returns the `notify` command without its addresses, which depend on the VIP group.
fn notify_command(cluster: &Cluster, me: &Node) -> Option<Command> {
    let notify = cluster.notify.as_ref()?;
    Some(Command {
        program: notify.command.clone(),
        limit: notify.timeout,
        cluster: cluster.name.clone(),
        node: me.name.clone(),
        addresses: Vec::new(),
    })
}

/// Returns the nodes of the `node` lines, of which an invited cluster has none.
pub(crate) fn listed_members(config: &Config) -> Vec<Member> {
    config.cluster.iter().flat_map(|cluster| &cluster.nodes).map(member).collect()
}

fn member(node: &Node) -> Member {
    Member { name: node.name.clone(), address: node.address, witness: node.witness }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use haproxy_cfg_parser::{Source, SystemWorld, parse};
    use lb_consensus::transport::keygen::Authority;
    use std::path::Path;

    /// Reads a cluster section with the extra `lines` as node `lb1`. Returns whether that
    /// succeeded, and the diagnostics.
    fn read_membership(dir: &Path, lines: &str) -> (bool, String) {
        let text = format!(
            "global
                localpeer lb1
            cluster edge
                node lb1 127.0.0.1:7000
                node lb2 127.0.0.2:7000
                node lb3 127.0.0.3:7000 witness
                data-dir {}
                {lines}\n",
            dir.display()
        );
        let world = SystemWorld::default();
        let (config, _) = parse(&[Source::new("a.cfg", text)], &world);
        let mut found = Vec::new();
        let read = Membership::read(&config, &world, &mut found);
        (read.is_some(), found.iter().map(|finding| finding.message.clone() + "\n").collect())
    }

    #[test]
    fn credentials_come_from_crt_or_the_data_dir() {
        let home = tempfile::tempdir().unwrap();
        let (read, messages) = read_membership(home.path(), "");
        assert!(
            !read && messages.contains("lb1.pem': No such file") && messages.contains("keygen"),
            "{messages}"
        );
        let authority = Authority::new().unwrap();
        std::fs::write(home.path().join("ca.pem"), authority.certificate().unwrap()).unwrap();
        std::fs::write(home.path().join("lb1.pem"), authority.node("lb1").unwrap()).unwrap();
        assert_eq!(read_membership(home.path(), ""), (true, String::new()));
        let foreign = home.path().join("foreign.pem");
        std::fs::write(&foreign, Authority::new().unwrap().node("lb1").unwrap()).unwrap();
        let lines = format!(" crt {} ca-file {}/ca.pem", foreign.display(), home.path().display());
        let (read, messages) = read_membership(home.path(), &lines);
        assert!(!read && messages.contains("not signed by a CA in the ca-file"), "{messages}");
        let other = home.path().join("lb2.pem");
        std::fs::write(&other, authority.node("lb2").unwrap()).unwrap();
        let lines = format!(" crt {} ca-file {}/ca.pem", other.display(), home.path().display());
        let (read, messages) = read_membership(home.path(), &lines);
        assert!(!read && messages.contains("has no DNS subjectAltName 'lb1'"), "{messages}");
        std::fs::write(home.path().join("key"), "short").unwrap();
        let (read, messages) =
            read_membership(home.path(), &format!(" secret-file {}/key", home.path().display()));
        assert!(!read && messages.contains("shorter than"), "{messages}");
    }

    #[test]
    fn unlisted_node_is_reported() {
        let home = tempfile::tempdir().unwrap();
        let (read, messages) = read_membership(home.path(), "global\n localpeer lb9");
        assert!(
            !read && messages.contains("has no node 'lb9'") && messages.contains("lb1, lb2, lb3"),
            "{messages}"
        );
    }

    #[test]
    fn missing_interface_is_reported() {
        let home = tempfile::tempdir().unwrap();
        std::fs::write(home.path().join("key"), "0123456789abcdef").unwrap();
        let lines = |interface| {
            format!(" secret-file {}/key\n virtual-ip 10.0.0.9 interface {interface}", home.path().display())
        };
        let read = |text: &str| {
            let text = format!(
                "global
                    localpeer lb1
                cluster edge
                    node lb1 127.0.0.1:7000
                    node lb2 127.0.0.2:7000
                    node lb3 127.0.0.3:7000
                    data-dir /d
                    {text}\n"
            );
            let world = SystemWorld::default();
            let (config, _) = parse(&[Source::new("a.cfg", text)], &world);
            Membership::read(&config, &world, &mut Vec::new()).unwrap()
        };
        assert!(read(&lines("lo")).missing_interfaces().is_empty());
        let missing = read(&lines("nowhere0")).missing_interfaces();
        assert_eq!(missing, ["cluster 'edge' at [a.cfg:3]: there is no interface 'nowhere0' for 10.0.0.9."]);
        assert!(
            read(&lines("nowhere0").replace("interface nowhere0", "bind-only"))
                .open_kernel(0)
                .unwrap()
                .is_none()
        );
    }
}

//! `lb cluster init`: adds a `cluster` section to an ordinary configuration, and starts the first node.
//!
//! The command first *enrolls* the node, which stores its name, address and key in the data directory. It also records
//! the section that the options describe. A later run compares its own options with these, to decide whether it
//! repeats a finished run, continues an interrupted one, or conflicts with the existing cluster. If the file or its
//! kept copy has a section but the data directory is empty, as after an import or after restoring a backup, the command
//! only enrolls the node.

use super::address::{self, DEFAULT_PORT, NEEDS_ADDRESS, Requested};
use super::push;
use super::start::{self, Parsed};
use crate::cli::Fallible;
use crate::cli::message::show;
use crate::commands::client::default_file;
use crate::commands::errors::wrong_usage;
use crate::commands::path_value;
use crate::load::cluster::{Network, changed, enrollment, kept};
use crate::sys::reason;
use haproxy_cfg_parser::model::{Cluster, Config, Holding, Statement, VirtualAddress};
use haproxy_cfg_parser::raw;
use lb_consensus::state::Member;
use lb_consensus::transport::join::{Enrollment, is_node_name};
use lb_push::disk::tree::Tree;
use lb_vip::kernel::InterfaceAddress;
use lexopt::prelude::*;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

pub(super) const USAGE: &str = "\
Usage: lb cluster init [OPTIONS] --vip IP[/LEN]...
       lb cluster init [-f FILE] [--name NAME] [--address IP[:PORT]]

Appends a 'cluster' section to the configuration, and starts or reloads lb as the cluster's first node. The VIP may
be an address of this machine. With --address and --set 'notify PROGRAM', --vip is optional.
A second run with the same options changes nothing. Without --vip, it starts the cluster of an imported or restored
section, which is in the configuration or in .haproxy.cfg.cluster beside it.
    -f FILE              the configuration (default: $LB_CONFIG, or /etc/haproxy/haproxy.cfg)
    --name NAME          this node's name (default: the host name)
    --address IP[:PORT]  its address for other nodes (default: the one that reaches the VIP; 7000, or the next free port)
    --interface NAME     the VIPs' interface on all nodes (default: each node selects its own)
    --bind-only          only listen on the VIPs; implied for loopback addresses
    --pair               fail over with only two nodes; --tie-breaker IP replaces the default gateway
    --cluster NAME       the cluster's name (default: lb)
    --data-dir DIR       for the Raft log and the node's key (default: /var/lib/lb)
    --set LINE           a further line for the section, such as 'election-timeout 500ms 1s'
    --force              continue although another machine answers for a VIP
    --no-start           only write the files
";

const DEFAULT_DATA_DIR: &str = "/var/lib/lb";
const NEEDS_VIP: &str = "Expected a virtual IP address with '--vip'.";

/// The options that end up in the configuration.
#[derive(Clone, PartialEq)]
struct Section {
    name: String,
    data_dir: String,
    /// Each address, and the argument that may add a prefix length.
    vips: Vec<(IpAddr, String)>,
    interface: Option<String>,
    is_bind_only: bool,
    lines: Vec<String>,
}

impl Default for Section {
    fn default() -> Self {
        Self {
            name: "lb".into(),
            data_dir: DEFAULT_DATA_DIR.into(),
            vips: Vec::new(),
            interface: None,
            is_bind_only: false,
            lines: Vec::new(),
        }
    }
}

/// The command line of `lb cluster init`.
struct Arguments {
    /// `None` if no option describes the section, so that the file must have one.
    section: Option<Section>,
    file: PathBuf,
    name: String,
    requested_address: Requested,
    /// Whether to check that no other machine uses a VIP.
    should_probe: bool,
    should_start: bool,
}

fn parse_arguments(words: &[String]) -> Fallible<Arguments> {
    let mut parser = lexopt::Parser::from_args(words);
    let mut section = Section::default();
    let mut file = default_file();
    let mut name = lb_wire::process::hostname();
    let mut requested_address = Requested::default();
    let mut should_probe = true;
    let mut should_start = true;

    while let Some(argument) = parser.next()? {
        match argument {
            Short('f') => file = path_value(&mut parser)?,
            Long("name") => name = parser.value()?.string()?,
            Long("address") => requested_address = Requested::parse(&parser.value()?.string()?)?,
            Long("vip") => section.vips.push(parser.value()?.parse_with(parse_vip)?),
            Long("interface") => section.interface = Some(parser.value()?.string()?),
            Long("bind-only") => section.is_bind_only = true,
            Long("pair") => section.lines.push("pair on".into()),
            Long("tie-breaker") => {
                section.lines.push(format!("tie-breaker {}", parser.value()?.parse::<IpAddr>()?))
            }
            Long("cluster") => section.name = parser.value()?.string()?,
            Long("data-dir") => section.data_dir = parser.value()?.string()?,
            Long("set") => section.lines.push(parser.value()?.string()?),
            Long("force") => should_probe = false,
            Long("no-start") => should_start = false,
            other => return Err(other.unexpected().into()),
        }
    }
    if !is_node_name(&name) {
        return Err(format!("'{name}' cannot name a node; choose another name with --name.").into());
    }

    // A cluster may have no VIP if a `notify` program moves the address, as in a cloud. The node's address is normally
    // the one that reaches the first VIP, so `--address` is then required.
    let notifies = section.lines.iter().any(|line| line.starts_with("notify"));
    let is_complete = !section.vips.is_empty() || notifies && requested_address.ip.is_some();
    if !is_complete && section != Section::default() {
        return Err(wrong_usage(NEEDS_VIP));
    }
    let section = is_complete.then_some(section);
    Ok(Arguments { section, file, name, requested_address, should_probe, should_start })
}

/// Parses `IP[/LEN]`, and also returns the text.
fn parse_vip(text: &str) -> Result<(IpAddr, String), std::net::AddrParseError> {
    let ip = text.split('/').next().unwrap_or(text).parse()?;
    Ok((ip, text.to_owned()))
}

pub(super) fn run(words: &[String]) -> Fallible<u8> {
    let arguments = parse_arguments(words)?;
    let tree = start::enter_config_directory(&arguments.file)?;
    let Parsed { config: installed, .. } =
        if arguments.section.is_some() { Parsed::installed(&tree) } else { Parsed::restored(&tree) };

    let data_dir = match (&installed.cluster, &arguments.section) {
        (Some(cluster), _) if cluster.is_invited && enrollment::require_vacant(&cluster.data_dir).is_ok() => {
            arguments.restore(&tree, cluster, &installed)?;
            &cluster.data_dir
        }
        (Some(cluster), _) => {
            arguments.check_repeated(cluster)?;
            start::finish_repeated_run(&tree, &cluster.data_dir, &arguments.name, arguments.should_start)?;
            return Ok(0);
        }
        (None, Some(section)) => {
            arguments.create(&tree, section, &installed)?;
            &section.data_dir
        }
        (None, None) => return Err(wrong_usage(NEEDS_VIP)),
    };
    if arguments.should_start {
        start::start(&tree, data_dir)?;
    }
    show("To add a node, run 'lb cluster invite NAME'.\n");
    Ok(0)
}

impl Arguments {
    /// Enrolls the node, and appends `section` to the file, whose parsed form is `config`.
    fn create(&self, tree: &Tree, section: &Section, config: &Config) -> Fallible<()> {
        let data_dir = section.data_dir.as_str();
        let original = tree.read(tree.manifest())?;
        let text = section.with_prefixes_of(&Network::read()).text();
        // An interrupted run may have enrolled the node without writing the section.
        if !self.is_enrolled_in(data_dir) || !section.is_recorded() {
            let cluster = Parsed::new(&raw::bytes(&text)).config.cluster.unwrap_or_default();
            let vips: Vec<IpAddr> = section.vips.iter().map(|(ip, _)| *ip).collect();
            self.enroll(data_dir, &cluster, &vips, config)?;
        }

        if let Err(error) = install(tree, [&original.config[..], &raw::bytes(&text)[..]].concat()) {
            if !enrollment::has_run(data_dir) {
                start::delete_enrollment(data_dir)?;
            }
            tree.replace(&original, &Default::default())?;
            return Err(format!("{}\nNothing was changed.", error.trim_end()).into());
        }
        show(&format!("Wrote {}.\n", tree.path.display()));
        Ok(())
    }

    /// Enrolls the first node of the `cluster` that `config` describes.
    fn restore(&self, tree: &Tree, cluster: &Cluster, config: &Config) -> Fallible<()> {
        if self.section.as_ref().is_some_and(|section| !section.describes(cluster)) {
            return Err(self.conflict("To restore that cluster, give only -f, --name and --address.").into());
        }
        start::check_kept_section(tree)?;

        let data_dir = cluster.data_dir.as_str();
        let vips: Vec<IpAddr> = cluster.addresses.iter().map(|vip| vip.ip).collect();
        self.enroll(data_dir, cluster, &vips, config)?;
        if let Err(error) = start::check(tree) {
            start::delete_enrollment(data_dir)?;
            return Err(format!("{}\nNothing was changed.", error.trim_end()).into());
        }
        show(&format!("Set up {} as the first node of the cluster '{}'.\n", self.name, cluster.name));
        Ok(())
    }

    /// Fails unless an earlier run with these arguments has made this machine a node of `cluster`.
    fn check_repeated(&self, cluster: &Cluster) -> Result<(), String> {
        // Pushes may have changed the section since the first run, so the text that it recorded counts as a match too.
        let is_same_section = self.section.as_ref().is_none_or(|section| {
            section.describes(cluster) || section.data_dir == cluster.data_dir && section.is_recorded()
        });
        if is_same_section && self.is_enrolled_in(&cluster.data_dir) {
            return Ok(());
        }
        Err(self.conflict("Edit that section to change it."))
    }

    fn conflict(&self, remedy: &str) -> String {
        format!(
            "{} already has a 'cluster' section, which these options did not create. {remedy} Nothing was changed.",
            self.file.display()
        )
    }

    fn is_enrolled_in(&self, data_dir: &str) -> bool {
        start::current_enrollment(data_dir).is_some_and(|node| {
            node.inviter.is_none()
                && node.me.name == self.name
                && self.requested_address.allows(node.me.address)
        })
    }

    /// Checks the addresses, and stores the node's identity and the section's options in `data_dir`.
    fn enroll(&self, data_dir: &str, cluster: &Cluster, vips: &[IpAddr], config: &Config) -> Fallible<()> {
        enrollment::require_vacant(data_dir)?;
        let address = self.node_address(cluster, vips, config)?;
        let interface_vips = place_vips(cluster, address.ip())?;
        if self.should_probe && !interface_vips.is_empty() {
            require_unclaimed(interface_vips)?;
        }

        start::record_input(data_dir, &self.section.as_ref().map(Section::text).unwrap_or_default())?;
        let member = Member { name: self.name.clone(), address, witness: false };
        Ok(enrollment::write(data_dir, &Enrollment::new(member)?)?)
    }

    /// Selects this node's address for peer traffic, and checks that it is free.
    fn node_address(
        &self,
        cluster: &Cluster,
        vips: &[IpAddr],
        config: &Config,
    ) -> Result<SocketAddr, String> {
        let requested = self.requested_address;
        let route_target = vips.first().copied().or(requested.ip).ok_or(NEEDS_ADDRESS)?;
        let ip = requested.ip_towards(route_target, vips)?;
        let port = match requested.port {
            Some(port) => port,
            None if cluster.bind.is_some() => DEFAULT_PORT,
            None => address::free_port(ip, config, vips).unwrap_or(DEFAULT_PORT),
        };
        if requested.port.is_none() && port != DEFAULT_PORT {
            show(&format!("Port {DEFAULT_PORT} is in use, so the nodes use TCP and UDP port {port}.\n"));
        }
        address::require_free(SocketAddr::new(ip, port))
    }
}

/// Selects the interface of each VIP that needs one. This machine may already have a VIP in the form in which lb would
/// add it, and lb then manages that address. Any other form would stay behind when the VIP moves.
fn place_vips(cluster: &Cluster, node: IpAddr) -> Result<Vec<InterfaceAddress>, String> {
    let network = Network::read();
    let without_vips = Network::read().without(&cluster.addresses.iter().map(|vip| vip.ip).collect());
    let mut placed = Vec::new();
    for &VirtualAddress { ip, prefix, ref holding, .. } in &cluster.addresses {
        let Holding::Interface(named) = holding else { continue };
        if ip == node {
            return Err(format!("{ip} cannot be both a VIP and the node's address. {NEEDS_ADDRESS}"));
        }
        let interface = match without_vips.place(ip, None) {
            _ if !named.is_empty() => named.clone(),
            Some(placement) => placement.interface,
            None => return Err(format!("No interface reaches {ip}; name one with --interface.")),
        };

        if network.subnet_of(ip).is_some_and(|own| own.interface == interface && own.prefix == prefix) {
            show(&format!(
                "{ip} is an address of {interface}, which lb takes over. Afterwards stop keepalived, or remove the \
                 address from the network configuration.\n"
            ));
        } else {
            address::require_absent(ip)?;
        }
        placed.push(InterfaceAddress { ip, prefix: host_prefix(ip), interface });
    }
    Ok(placed)
}

fn host_prefix(ip: IpAddr) -> u8 {
    if ip.is_ipv4() { 32 } else { 128 }
}

/// Fails if another machine answers for one of `vips`.
fn require_unclaimed(vips: Vec<InterfaceAddress>) -> Result<(), String> {
    let names = vips.iter().map(|vip| vip.ip.to_string()).collect::<Vec<_>>().join(" or ");
    match address::is_claimed(vips) {
        Ok(false) => {}
        Ok(true) => {
            return Err(format!(
                "Another machine answers for {names}. If it is a node, run 'lb cluster invite' there and 'lb \
                 cluster join' here. Otherwise release the address, or use --force. Nothing was changed."
            ));
        }
        Err(error) => show(&format!("Cannot check whether {names} is in use: {}.\n", reason(&error))),
    }
    Ok(())
}

/// Writes and checks the configuration, and keeps a copy of its section.
fn install(tree: &Tree, config: Vec<u8>) -> Result<(), String> {
    let section = Parsed::new(&config).section;
    tree.replace(&push::files::bundle_installed(tree, config), &Default::default())?;
    start::check(tree)?;
    if let Some((_, copy)) = section {
        kept::save(&tree.path, &copy)?;
    }
    Ok(())
}

impl Section {
    /// Gives each VIP that this machine already has its current prefix length, unless the option has one.
    fn with_prefixes_of(&self, network: &Network) -> Self {
        let mut section = self.clone();
        for (ip, text) in &mut section.vips {
            if let Some(own) = network.subnet_of(*ip)
                && own.prefix != host_prefix(*ip)
                && !self.is_bind_only
                && !text.contains('/')
            {
                *text = format!("{ip}/{}", own.prefix);
            }
        }
        section
    }

    /// Returns whether an earlier run had these options. Version 0.7 recorded a `stats socket` before the section, and a
    /// `rollback-on` in it.
    fn is_recorded(&self) -> bool {
        let normalise = |text: String| text.replace("    rollback-on lockout\n", "");
        let recorded = start::recorded_input(&self.data_dir).map(normalise);
        recorded.is_some_and(|recorded| recorded.ends_with(&normalise(self.text())))
    }

    /// Returns whether `installed` is this section. It may have any interface or prefix length that the options omit.
    fn describes(&self, installed: &Cluster) -> bool {
        let expected = Parsed::new(&raw::bytes(&self.text())).config;
        let mut installed = installed.clone();
        for vip in installed.addresses.iter_mut().filter(|vip| vip.holding != Holding::BindOnly) {
            if self.interface.is_none() {
                vip.holding = Holding::Interface(String::new());
            }
            if self.vips.iter().any(|(ip, text)| *ip == vip.ip && !text.contains('/')) {
                vip.prefix = host_prefix(vip.ip);
            }
        }
        changed(expected.cluster.as_ref(), Some(&installed)).is_empty()
    }

    fn text(&self) -> String {
        let quote = |word: &str| {
            Statement {
                place: Default::default(),
                words: vec![word.into()],
                is_active: true,
                is_header: false,
            }
            .text()
        };

        let mut lines = vec![
            "membership invited".into(),
            "shared-config restricted".into(),
            format!("data-dir {}", quote(&self.data_dir)),
        ];
        for (ip, text) in &self.vips {
            let holding = match &self.interface {
                _ if self.is_bind_only || ip.is_loopback() => " bind-only".to_owned(),
                Some(name) => format!(" interface {}", quote(name)),
                None => String::new(),
            };
            lines.push(format!("virtual-ip {}{holding}", quote(text)));
        }

        let name = quote(&self.name);
        let lines: String = lines.iter().chain(&self.lines).map(|line| format!("    {line}\n")).collect();
        format!("\ncluster {name}\n{lines}")
    }
}

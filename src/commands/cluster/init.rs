//! `lb cluster init`: adds a `cluster` section to an ordinary configuration, and starts the first node.
//!
//! The command first *enrolls* the node, which stores its name, address and key in the data directory. It also records
//! the section that the options describe. A later run compares its own options with these, to decide whether it
//! repeats a finished run, continues an interrupted one, or conflicts with the existing cluster.

use super::address::{self, DEFAULT_PORT, Requested};
use super::push;
use super::start::{self, Parsed};
use crate::cli::Fallible;
use crate::cli::message::show;
use crate::commands::client::default_file;
use crate::commands::errors::wrong_usage;
use crate::commands::path_value;
use crate::load::cluster::{Network, changed, enrollment, kept};
use crate::sys::reason;
use haproxy_cfg_parser::model::{Config, Holding, Statement};
use lb_consensus::state::Member;
use lb_consensus::transport::join::{Enrollment, is_node_name};
use lb_push::disk::tree::Tree;
use lb_vip::kernel::InterfaceAddress;
use lexopt::prelude::*;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

pub(super) const USAGE: &str = "\
Usage: lb cluster init [OPTIONS] --vip IP[/LEN]...

Appends a 'cluster' section to the configuration, and starts or reloads lb as the cluster's first node.
A second run with the same options changes nothing. With --address and --set 'notify PROGRAM', --vip is optional.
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

/// The options that end up in the configuration.
#[derive(Default)]
struct Section {
    name: String,
    data_dir: String,
    /// Each address, and the argument that may add a prefix length.
    vips: Vec<(IpAddr, String)>,
    interface: Option<String>,
    is_bind_only: bool,
    lines: Vec<String>,
}

/// The command line of `lb cluster init`.
struct Arguments {
    section: Section,
    file: PathBuf,
    name: String,
    requested_address: Requested,
    /// Whether to check that no other machine uses a VIP.
    should_probe: bool,
    should_start: bool,
}

fn parse_arguments(words: &[String]) -> Fallible<Arguments> {
    let mut parser = lexopt::Parser::from_args(words);
    let mut section = Section { name: "lb".into(), data_dir: DEFAULT_DATA_DIR.into(), ..Section::default() };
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
    Ok(Arguments { section, file, name, requested_address, should_probe, should_start })
}

/// Parses `IP[/LEN]`, and also returns the text.
fn parse_vip(text: &str) -> Result<(IpAddr, String), std::net::AddrParseError> {
    let ip = text.split('/').next().unwrap_or(text).parse()?;
    Ok((ip, text.to_owned()))
}

pub(super) fn run(words: &[String]) -> Fallible<u8> {
    let Arguments { section, file, name, requested_address, should_probe, should_start } =
        parse_arguments(words)?;
    // The node's default address is the one that reaches the first VIP. A cluster may have no VIP if a `notify` program
    // moves the address, as in a cloud, and `--address` is then required.
    let notifies = section.lines.iter().any(|line| line.starts_with("notify"));
    let route_target = match (section.vips.first(), requested_address.ip) {
        (Some((ip, _)), _) => *ip,
        (None, Some(ip)) if notifies => ip,
        (None, _) => return Err(wrong_usage("Expected a virtual IP address with '--vip'.")),
    };

    let tree = start::enter_config_directory(&file)?;
    let text = section.text();
    let data_dir = section.data_dir.as_str();
    let installed = Parsed::installed(&tree);
    let recorded = start::recorded_input(data_dir);
    let is_same_node = start::current_enrollment(data_dir).is_some_and(|node| {
        node.inviter.is_none() && node.me.name == name && requested_address.allows(node.me.address)
    });
    if let Some((installed_dir, _)) = &installed.section {
        // Pushes may have changed the section since the first run, so the text that it recorded counts as a match too.
        let is_same_section = recorded.as_ref().is_some_and(|recorded| recorded.ends_with(&text)) || section.is_installed_in(&installed.config);
        if !is_same_node || !is_same_section || installed_dir != data_dir {
            return Err(format!(
                "{} already has a 'cluster' section, which these options did not create. Edit that section to \
                 change it. Nothing was changed.",
                file.display()
            )
            .into());
        }
        start::finish_repeated_run(&tree, data_dir, &name, should_start)?;
        return Ok(0);
    }

    let original = tree.read(tree.manifest())?;
    // An interrupted run may have enrolled the node without writing the section.
    if !is_same_node || recorded.as_ref() != Some(&text) {
        enrollment::require_vacant(data_dir)?;
        let address = section.node_address(requested_address, route_target, &installed.config)?;
        section.check_vips(should_probe)?;
        start::record_input(data_dir, &text)?;
        enrollment::write(data_dir, &Enrollment::new(Member { name, address, witness: false })?)?;
    }

    if let Err(error) = install(&tree, [&original.config[..], text.as_bytes()].concat()) {
        if !enrollment::has_run(data_dir) {
            start::delete_enrollment(data_dir)?;
        }
        tree.replace(&original, &Default::default())?;
        return Err(format!("{}\nNothing was changed.", error.trim_end()).into());
    }

    start::finish(&tree, data_dir, should_start)?;
    show("To add a node, run 'lb cluster invite NAME'.\n");
    Ok(0)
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
    /// Selects this node's address for peer traffic, and checks that it is free.
    fn node_address(
        &self,
        requested_address: Requested,
        vip: IpAddr,
        config: &Config,
    ) -> Result<SocketAddr, String> {
        let ip = requested_address.ip_towards(vip)?;
        let vips: Vec<IpAddr> = self.vips.iter().map(|(ip, _)| *ip).collect();
        let has_bind = self.lines.iter().any(|line| line.split_whitespace().next() == Some("bind"));
        let port = match requested_address.port {
            Some(port) => port,
            None if has_bind => DEFAULT_PORT,
            None => address::free_port(ip, config, &vips).unwrap_or(DEFAULT_PORT),
        };
        if requested_address.port.is_none() && port != DEFAULT_PORT {
            show(&format!("Port {DEFAULT_PORT} is in use, so the nodes use TCP and UDP port {port}.\n"));
        }
        address::require_free(SocketAddr::new(ip, port))
    }

    /// Checks that an interface reaches each VIP, and that this machine does not have the VIP already. With
    /// `should_probe`, also checks that no other machine answers for the VIP.
    fn check_vips(&self, should_probe: bool) -> Result<(), String> {
        let network = Network::read();
        let mut interface_vips = Vec::new();
        for (ip, _) in self.vips.iter().filter(|(ip, _)| !self.is_bind_only && !ip.is_loopback()) {
            address::require_absent(*ip)?;
            let interface = self.interface.clone().or_else(|| Some(network.place(*ip, None)?.interface));
            let interface =
                interface.ok_or(format!("No interface reaches {ip}; name one with --interface."))?;
            interface_vips.push(InterfaceAddress {
                ip: *ip,
                prefix: if ip.is_ipv4() { 32 } else { 128 },
                interface,
            });
        }

        if !should_probe || interface_vips.is_empty() {
            return Ok(());
        }
        let names = interface_vips.iter().map(|vip| vip.ip.to_string()).collect::<Vec<_>>().join(" or ");
        match address::is_claimed(interface_vips) {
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

    /// Returns whether `installed` has this section. Without `--interface`, it may name any interface.
    fn is_installed_in(&self, installed: &Config) -> bool {
        let expected = Parsed::new(self.text().as_bytes()).config;
        let mut cluster = installed.cluster.clone();
        if self.interface.is_none()
            && let Some(cluster) = &mut cluster
        {
            for vip in cluster.addresses.iter_mut().filter(|vip| vip.holding != Holding::BindOnly) {
                vip.holding = Holding::Interface(String::new());
            }
        }
        changed(expected.cluster.as_ref(), cluster.as_ref()).is_empty()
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
            "rollback-on lockout".into(),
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

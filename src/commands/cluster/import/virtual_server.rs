//! Converts keepalived's `virtual_server` blocks to `listen` and `udp-lb` sections.

use super::checker::{self, Check};
use super::entry::Entry;
use super::notes::comment;
use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::net::{IpAddr, SocketAddr};

/// keepalived's `persistence_timeout` without a value, in seconds.
const DEFAULT_PERSISTENCE: &str = "360";

/// Largest `expire` of a stick table, in seconds.
const MAX_PERSISTENCE: u32 = 2_147_483;

/// Largest `weight` of a server.
const MAX_WEIGHT: u64 = 256;

/// A section that is being written.
struct Section<'a> {
    /// The `virtual_server` entry that is being converted.
    block: &'a Entry,
    is_udp: bool,
    lines: Vec<String>,
    notes: Vec<String>,
}

/// Returns one section per `virtual_server` of `file`, each after a blank line.
pub(super) fn convert(file: &[Entry]) -> String {
    let mut out = String::new();
    for (block, number) in file.iter().filter(|entry| entry.name() == "virtual_server").zip(1..) {
        let protocol = block.setting("protocol").unwrap_or("TCP").to_ascii_lowercase();
        let addresses = match protocol.as_str() {
            "tcp" | "udp" => addresses(file, block),
            _ => None,
        };
        let Some(addresses) = addresses else {
            let reason = "only TCP and UDP services with addresses and ports are converted";
            // Writing to a string cannot fail.
            let _ = writeln!(out, "\n{}", comment(&format!("To do: '{}': {reason}", block.text())));
            continue;
        };

        let mut section = Section { block, is_udp: protocol == "udp", lines: Vec::new(), notes: Vec::new() };
        section.add_listeners(&addresses);
        section.add_balancing();
        section.add_servers(addresses.first().map_or(0, SocketAddr::port));
        section.note_unconverted();

        let _ = writeln!(
            out,
            "\n{} {protocol}_service{number}",
            if section.is_udp { "udp-lb" } else { "listen" }
        );
        section.notes.dedup();
        for line in section.lines.into_iter().chain(section.notes.iter().map(|note| comment(note))) {
            let _ = writeln!(out, "    {line}");
        }
    }
    out
}

/// Returns the servers of `file` that listen on a port of their own virtual server. IPVS needs no socket on that port,
/// but a proxy does, so the two may collide if the server runs on a node.
pub(super) fn servers_on_service_ports(file: &[Entry]) -> BTreeSet<SocketAddr> {
    let mut found = BTreeSet::new();
    for block in file.iter().filter(|entry| entry.name() == "virtual_server") {
        let services = addresses(file, block).unwrap_or_default();
        let servers = block.all("real_server").chain(block.all("sorry_server"));
        for server in servers.filter_map(|server| socket_address(server.words.get(1..)?)) {
            let shared = services.iter().filter(|service| [0, service.port()].contains(&server.port()));
            found.extend(shared.map(|service| SocketAddr::new(server.ip(), service.port())));
        }
    }
    found
}

/// Parses `IP PORT`.
fn socket_address(words: &[String]) -> Option<SocketAddr> {
    let port = words.get(1).map_or(Some(0), |port| port.parse().ok())?;
    Some(SocketAddr::new(words.first()?.parse::<IpAddr>().ok()?, port))
}

/// Returns the addresses of a virtual server, or `None` if it uses firewall marks, address ranges or all ports.
fn addresses(file: &[Entry], block: &Entry) -> Option<Vec<SocketAddr>> {
    let parse = |words: &[String]| socket_address(words).filter(|address| address.port() != 0);
    if block.value() != "group" {
        return Some(vec![parse(block.words.get(1..)?)?]);
    }
    let name = block.words.get(2)?;
    let group = file.iter().find(|entry| entry.name() == "virtual_server_group" && entry.value() == name)?;
    group
        .block
        .iter()
        .map(|entry| parse(&entry.words))
        .collect::<Option<Vec<_>>>()
        .filter(|all| !all.is_empty())
}

impl Section<'_> {
    fn add_listeners(&mut self, addresses: &[SocketAddr]) {
        let keyword = if self.is_udp { "dgram-bind" } else { "bind" };
        self.lines.extend(addresses.iter().map(|address| format!("{keyword} {address}")));
        // The timeouts are those of the kernel's IPVS.
        let settings: &[&str] = if !self.is_udp {
            &["mode tcp", "timeout connect 5s", "timeout client 15m", "timeout server 15m"]
        } else if self.block.has("ops") {
            &["proxy-requests 1"]
        } else {
            &["timeout client 5m"]
        };
        self.lines.extend(settings.iter().map(|line| (*line).to_owned()));

        self.notes.push(
            "servers see lb's address instead of the client's, and need no VIP or route to lb".to_owned(),
        );
    }

    fn add_balancing(&mut self) {
        let scheduler = self.block.setting("lvs_sched").or(self.block.setting("lb_algo")).unwrap_or("wlc");
        let algorithm = match scheduler {
            "rr" | "wrr" => "roundrobin",
            "lc" | "wlc" | "sed" | "nq" => "leastconn",
            "sh" | "mh" => "source",
            "fo" | "ovf" => "first",
            "twos" => "random",
            _ => {
                self.notes.push(format!("scheduler '{scheduler}': no equivalent in lb"));
                "leastconn"
            }
        };
        self.lines.push(format!("balance {algorithm}"));
        if scheduler == "mh" {
            self.lines.push("hash-type consistent".to_owned());
        }
        if algorithm == "first" {
            self.notes
                .push("'balance first' uses the servers in order; list the highest weight first".to_owned());
        }

        let Some(timeout) = self.block.setting("persistence_timeout") else { return };
        let timeout = if timeout.is_empty() { DEFAULT_PERSISTENCE } else { timeout };
        if let Ok(seconds) = timeout.parse::<u32>()
            && seconds > 0
        {
            let seconds = seconds.min(MAX_PERSISTENCE);
            // As in IPVS, a client's entry lasts while it has a connection, and for the timeout after its last one.
            self.lines.push(format!("stick-table type ipv6 size 100k expire {seconds}s store conn_cur"));
            self.lines.push("tcp-request connection track-sc0 src".to_owned());
            self.lines.push("stick on src".to_owned());
        }
    }

    /// Adds the servers. Those without a port are checked on `service_port`.
    fn add_servers(&mut self, service_port: u16) {
        let block = self.block;
        let weight = |server: &Entry| {
            server
                .setting("weight")
                .or(block.setting("weight"))
                .and_then(|text| text.parse().ok())
                .unwrap_or(1u64)
        };
        // If a weight exceeds lb's maximum, all weights are scaled down in proportion.
        let heaviest = block.all("real_server").map(weight).max().unwrap_or(0).max(MAX_WEIGHT);
        let is_weighted =
            !matches!(block.setting("lvs_sched").or(block.setting("lb_algo")), Some("rr" | "lc"));

        let mut servers = Vec::new();
        // A section has one set of check rules for all its servers.
        let mut section_rules = None;
        for (server, number) in block.all("real_server").zip(1..) {
            let Some(address) = self.server_address(server) else { continue };
            let weight = if is_weighted {
                weight(server).saturating_mul(MAX_WEIGHT).div_ceil(heaviest)
            } else {
                weight(server).min(1)
            };
            let mut line = format!("server server{number} {address} weight {weight}");
            if let Some(limit @ 1..) = server.setting("uthreshold").and_then(|text| text.parse::<u32>().ok())
            {
                let _ = write!(line, " maxconn {limit}");
            }

            let port = address.ends_with(":+0").then_some(service_port);
            if let Some(Check { rules, options }) =
                checker::convert(server, block, port, self.is_udp, &mut self.notes)
            {
                line.push_str(&options);
                if section_rules.is_none() {
                    section_rules = Some(rules);
                } else if section_rules != Some(rules) {
                    self.notes
                        .push(format!("server{number}: its check differs, but the first server's is used"));
                }
            }
            servers.push(line);
        }

        if let Some(server) = block.all("sorry_server").next()
            && let Some(address) = self.server_address(server)
        {
            servers.push(format!("server sorry {address} backup"));
        }
        self.lines.extend(section_rules.unwrap_or_default());
        self.lines.extend(servers);
    }

    /// Returns the address of a `real_server` or `sorry_server`. A missing port becomes `:+0`, which means the port to
    /// which the client has connected.
    fn server_address(&mut self, server: &Entry) -> Option<String> {
        let Some(address) = server.words.get(1..).and_then(socket_address) else {
            self.notes.push(format!("'{}': not an IP address", server.text()));
            return None;
        };
        let text = address.to_string();
        match text.strip_suffix(":0") {
            Some(host) => Some(format!("{host}:+0")),
            None => Some(text),
        }
    }

    fn note_unconverted(&mut self) {
        const CONVERTED: [&str; 18] = [
            "connect_timeout",
            "delay_before_retry",
            "delay_loop",
            "inhibit_on_failure",
            "lb_algo",
            "lb_kind",
            "lvs_method",
            "lvs_sched",
            "nat_mask",
            "ops",
            "persistence_timeout",
            "protocol",
            "real_server",
            "retry",
            "sorry_server",
            "uthreshold",
            "virtualhost",
            "weight",
        ];
        let own = self.block.block.iter();
        let all = own.chain(self.block.all("real_server").flat_map(|server| &server.block));
        for entry in all.filter(|entry| !CONVERTED.contains(&entry.name()) && !checker::is_checker(entry)) {
            self.notes.push(format!("'{}': no equivalent in lb", entry.text()));
        }
    }
}

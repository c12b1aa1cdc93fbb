//! Keywords of the `cluster` section, an lb extension.

use super::CoreSupport::{self, Full};
use super::{BOTH, Keyword};
use crate::context::{Args, Cx};
use crate::section::cluster::{self, Draft};

/// Creates a table entry. It is privileged by default, so a restricted push cannot change the keyword.
const fn row(
    name: &'static str,
    support: CoreSupport,
    parse: fn(&mut Cx<'_>, &mut Draft, &Args<'_>),
    doc: &'static str,
    example: &'static str,
) -> Keyword<Draft> {
    Keyword::new(name, support, BOTH, parse, doc, example).privileged(true)
}

#[rustfmt::skip]
pub(crate) const KEYWORDS: &[Keyword<Draft>] = &[
    row("bind", Full, cluster::bind, "Listen address for cluster traffic; defaults to this node's `node` address.", "bind 0.0.0.0:7000"),
    row("bootstrap", Full, cluster::bootstrap, "Whether listed nodes serve before all have started and readmit a reinstalled node (auto), or wait for each other and for `cluster add-node` (manual, the default).", "bootstrap auto"),
    row("ca-file", Full, cluster::certificate, "CA certificates used to verify the other nodes; must be on the same line as `crt`.", "ca-file ca.pem crt node.pem"),
    row("crt", Full, cluster::certificate, "This node's certificate and private key; the certificate must be issued for the node name.", "crt node.pem ca-file ca.pem"),
    row("data-dir", Full, cluster::data_dir, "Directory for this node's Raft log; must not be shared with other nodes.", "data-dir /var/lib/lb"),
    row("election-timeout", Full, cluster::election, "Minimum and maximum time without a leader before an election (default 75ms 300ms).", "election-timeout 75ms 300ms").privileged(false),
    row("guard", Full, cluster::guard, "Mechanism that stops a node from serving a VIP it has lost: an nftables rule (kernel, the default) or only the address lifetime (weak).", "guard weak"),
    row("heartbeat", Full, cluster::heartbeat, "Interval between the leader's heartbeats; defaults to a sixth of the maximum election timeout, capped at two thirds of the minimum.", "heartbeat 50ms").privileged(false),
    row("membership", Full, cluster::membership, "Whether the nodes are listed in `node` lines (the default), or invited with `lb cluster invite`.", "membership listed"),
    row("node", Full, cluster::node, "Declares a node and its cluster address; a witness votes but never holds a VIP.", "node lb9 10.0.0.9:7000 witness").privileged(false),
    row("notify", Full, cluster::notify, "Command to run when a VIP moves; the default timeout is 5s.", "notify /etc/lb/moved timeout 10s"),
    row("notify-backup", Full, cluster::state_script, "Command to run when this node becomes a healthy standby for a VIP group.", "notify-backup \"/etc/lb/state backup\""),
    row("notify-fault", Full, cluster::state_script, "Command to run when this node is unhealthy and does not hold a VIP group.", "notify-fault /etc/lb/alert user nobody"),
    row("notify-master", Full, cluster::state_script, "Command to run when this node acquires a VIP group; the default timeout is 60s.", "notify-master /etc/lb/promote timeout 10s"),
    row("notify-stop", Full, cluster::state_script, "Command to run when this node stops.", "notify-stop /etc/lb/stopped"),
    row("notify-verify", Full, cluster::notify_verify, "Command that checks whether 'notify' has moved the VIPs here; it runs after each move and then every 30s by default.", "notify-verify /etc/lb/verify interval 1m"),
    row("pair", Full, cluster::pair, "Whether a cluster of two nodes lets either one hold the VIPs while the other is silent and the tie-breaker responds.", "pair off").privileged(false),
    row("pause-grace", Full, cluster::pause_grace, "Time for which a new VIP holder waits for a silent predecessor before it resets that node's connections (default 2s).", "pause-grace 0").privileged(false),
    row("preempt-delay", Full, cluster::preempt_delay, "Time for which a preferred node must be healthy before it takes the VIPs back (default 10s).", "preempt-delay 5m").privileged(false),
    row("prefer", Full, cluster::prefer, "Nodes that take the VIPs back when healthy, highest priority first.", "prefer lb2 lb1").privileged(false),
    row("rollback-on", Full, cluster::rollback_on, "What rolls back a push that follows this configuration: failures, lockout (the default), denials or none.", "rollback-on lockout").privileged(false),
    row("script-user", Full, cluster::script_user, "User, and optionally group, of the notify and track scripts; defaults to the user that started lb.", "script-user nobody"),
    row("secret-file", Full, cluster::secret, "File with a secret shared by all nodes, as an alternative to certificates.", "secret-file /etc/lb/cluster.key"),
    row("shared-config", Full, cluster::shared_config, "Whether `lb cluster push` may replace this node's configuration file: restricted (the default), off, or on, which amounts to root access on this node.", "shared-config on"),
    row("shared-health", Full, cluster::shared_health, "Whether nodes share health check results (on, the default) or each checks every server itself (off).", "shared-health off").privileged(false),
    row("spread", Full, cluster::spread, "Whether different nodes may hold different VIPs (on) or one node holds them all (off, the default).", "spread on").privileged(false),
    row("tie-breaker", Full, cluster::tie_breaker, "Host that must be reachable for a node of a pair to hold the VIPs alone; the default is the gateway.", "tie-breaker 10.0.0.254").privileged(false),
    row("track-bgp", Full, cluster::track_bgp, "Whether a node needs a BGP session to be healthy for routed and anycast addresses: always (on), never (off), or once a daemon has listened on the BGP port (auto, the default).", "track-bgp off").privileged(false),
    row("track-interface", Full, cluster::track_interface, "Additional interfaces that must have a carrier, or this node hands the VIPs to a healthy one.", "track-interface eth1").privileged(false),
    row("track-script", Full, cluster::track_script, "Command that must succeed, or this node hands the VIPs to a healthy one.", "track-script \"/usr/bin/ping -c1 -W1 10.0.0.1\" interval 2s fall 3"),
    row("virtual-ip", Full, cluster::virtual_ip, "Declares a VIP, which its holder adds to an interface, announces by a route (routed) or only listens on (bind-only), or an address that all healthy nodes announce (anycast); with `spread on`, `with` keeps it together with another VIP and `prefer` lists its preferred nodes.", "virtual-ip 10.0.0.100/24 interface eth0").privileged(false),
    row("virtual-mac", Full, cluster::virtual_mac, "MAC address that moves with a VIP group.", "virtual-mac 00:00:5e:00:01:33").privileged(false),
    row("virtual-route", Full, cluster::virtual_route, "Route that exists only on the holder of a VIP group.", "virtual-route 192.0.2.0/24 via 10.0.0.254"),
];

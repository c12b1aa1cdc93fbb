//! Tests for parsing and validating the `cluster` section.
#![allow(clippy::unwrap_used, clippy::expect_used)]
use crate::model::{AddressGroup, Cluster, Guard, Holding, Notify, Scoped, TrackedScript, Trust};
use crate::setting::RollbackLevel;
use crate::{Severity, Source, SystemWorld, parse};
use std::time::Duration;

const NODES: &str = "\
cluster edge
    node lb1 10.0.0.1:7000
    node lb2 10.0.0.2:7000
    node lb3 [2001:db8::3]:7000 witness
    data-dir /var/lib/lb
    virtual-ip 10.0.0.100/24 interface eth0
";

fn read(text: &str) -> (Option<Cluster>, Vec<String>) {
    let (config, diagnostics) = parse(&[Source::new("c.cfg", text)], &SystemWorld::default());
    let messages = diagnostics.into_iter().filter(|diagnostic| diagnostic.severity >= Severity::Warning);
    (config.cluster, messages.map(|diagnostic| diagnostic.message).collect())
}

/// Returns the warnings and errors for [`NODES`] with `line` appended.
fn messages_for(line: &str) -> String {
    let (_, messages) = read(&format!("{NODES}    {line}\n"));
    messages.join("\n")
}

#[test]
fn rollback_on_in_the_section_overrides_global() {
    let level = |text: &str| parse(&[Source::new("c.cfg", text)], &SystemWorld::default()).0.rollback_on();
    let global = format!("global\n    rollback-on denials\n{NODES}");
    assert_eq!(level(NODES), None);
    assert_eq!(level(&global), Some(RollbackLevel::Denials));
    assert_eq!(level(&format!("{global}    rollback-on lockout\n")), Some(RollbackLevel::Lockout));
}

#[test]
fn a_cluster_accepts_restricted_pushes_unless_a_line_says_otherwise() {
    use crate::setting::SharedConfig::{Off, On, Restricted};
    for (global, section, expected) in [
        ("", "", Restricted),
        ("", "shared-config off", Off),
        ("shared-config off", "", Off),
        ("shared-config on", "", On),
        ("shared-config on", "shared-config restricted", Restricted),
    ] {
        let text = format!("global\n{global}\n{NODES}{section}\n");
        let (config, _) = parse(&[Source::new("c.cfg", text.as_str())], &SystemWorld::default());
        assert_eq!(config.shared_config(), expected, "{text}");
    }
}

#[test]
fn minimal_section_uses_defaults() {
    let (cluster, messages) = read(NODES);
    let cluster = cluster.unwrap();
    assert_eq!(messages, Vec::<String>::new());
    assert_eq!(cluster.name, "edge");
    assert_eq!(cluster.nodes.iter().map(|node| node.witness).collect::<Vec<_>>(), [false, false, true]);
    assert_eq!(cluster.addresses[0].prefix, 24);
    assert_eq!(cluster.addresses[0].holding, Holding::Interface("eth0".into()));
    assert_eq!(cluster.election, (Duration::from_millis(75), Duration::from_millis(300)));
    assert_eq!(cluster.heartbeat, Duration::from_millis(50));
    assert_eq!((cluster.guard, cluster.trust, cluster.bind), (Guard::Kernel, None, None));
    assert!(cluster.shared_health && !cluster.shared_config);
}

#[test]
fn every_keyword_is_parsed() {
    let more = "\
    bind 0.0.0.0:7001
    ca-file ca.pem crt node.pem
    election-timeout 300ms 1s
    heartbeat 40ms
    guard weak
    prefer lb2 lb1
    notify /etc/lb/moved timeout 2s
    shared-config on
    shared-health off
    track-interface eth1 eth2
    track-script /bin/true
    track-script 'ping -c1 10.0.0.9' interval 2s timeout 1s rise 2 fall 3
    virtual-ip 127.0.0.9 bind-only
";
    let (cluster, messages) = read(&format!("{NODES}{more}"));
    let cluster = cluster.unwrap();
    assert_eq!(messages, Vec::<String>::new());
    assert_eq!(cluster.bind, Some("0.0.0.0:7001".parse().unwrap()));
    assert_eq!(cluster.trust, Some(Trust::Certificate { crt: "node.pem".into(), ca_file: "ca.pem".into() }));
    assert_eq!(cluster.election, (Duration::from_millis(300), Duration::from_secs(1)));
    assert_eq!((cluster.heartbeat, cluster.guard), (Duration::from_millis(40), Guard::Weak));
    assert!(!cluster.shared_health && cluster.shared_config);
    assert_eq!(cluster.interfaces, ["eth1", "eth2"]);
    let script = |line: &str, times: [u64; 2], rise, fall| {
        let [interval, timeout] = times.map(Duration::from_secs);
        let words = line.split(' ').map(str::to_owned).collect();
        Scoped { vip: None, value: TrackedScript { words, interval, timeout, rise, fall, user: None } }
    };
    assert_eq!(
        cluster.scripts,
        [script("/bin/true", [1, 1], 1, 1), script("ping -c1 10.0.0.9", [2, 1], 2, 3)]
    );
    assert_eq!(cluster.preferred, ["lb2", "lb1"]);
    assert_eq!(
        cluster.notify,
        Some(Notify { command: "/etc/lb/moved".into(), timeout: Duration::from_secs(2) })
    );
    assert_eq!((cluster.addresses[1].prefix, &cluster.addresses[1].holding), (32, &Holding::BindOnly));
}

#[test]
fn interfaces_and_host_names_are_left_to_the_program() {
    let more = "
        node lb4 a.test:7000
        node lb5 b.test:7000
        virtual-ip ::9
        virtual-ip 10.0.0.9/24 label vip
";
    let (config, found) = parse(&[Source::new("c.cfg", format!("{NODES}{more}"))], &SystemWorld::default());
    assert!(found.iter().all(|found| found.severity < Severity::Warning), "{found:?}");
    let cluster = config.cluster.unwrap();
    let hosts = Vec::from_iter(cluster.nodes.iter().map(|node| node.host.as_deref()));
    assert_eq!(hosts, [None, None, None, Some("a.test"), Some("b.test")]);
    assert_eq!(cluster.nodes[4].address.port(), 7000);
    assert!(cluster.addresses[1..].iter().all(|vip| vip.holding == Holding::Interface(String::new())));
    assert_eq!(cluster.labels, [("10.0.0.9".parse().unwrap(), "vip".into())]);
}

#[test]
fn pair_needs_a_vip_or_a_command_that_moves_one() {
    let pair = |line: &str| {
        let text = format!(
            "cluster a
                node x 10.0.0.1:1
                node y 10.0.0.2:1
                data-dir d
                pair on
                {line}\n"
        );
        let (_, messages) = read(&text);
        messages
    };
    for line in ["virtual-ip 10.0.0.9 bind-only", "notify /bin/true", "notify-master /bin/true"] {
        assert_eq!(pair(line), Vec::<String>::new());
    }
    assert!(pair("").concat().contains("neither a 'virtual-ip' nor"));
    assert!(pair("virtual-ip 10.0.0.9 routed").concat().contains("excludes 'routed'"));
}

#[test]
fn spread_assigns_vips_to_separate_groups() {
    let groups = |lines: &str| -> Vec<(Vec<String>, Vec<String>)> {
        let (cluster, messages) = read(&format!("{NODES}{lines}"));
        assert_eq!(messages, Vec::<String>::new());
        let cluster = cluster.unwrap();
        let groups = cluster.groups();
        let ips = |group: &AddressGroup<'_>| group.addresses.iter().map(|one| one.ip.to_string()).collect();
        groups.iter().map(|group| (ips(group), group.preferred.clone())).collect()
    };
    let list = |words: &str| words.split_whitespace().map(str::to_owned).collect::<Vec<_>>();
    let more = " virtual-ip 10.0.0.101 bind-only\n virtual-ip 10.0.0.102 bind-only\n";
    assert_eq!(groups(more), [(list("10.0.0.100 10.0.0.101 10.0.0.102"), list(""))]);
    let spread = [
        (list("10.0.0.100"), list("lb1 lb2")),
        (list("10.0.0.101"), list("lb2 lb1")),
        (list("10.0.0.102"), list("lb1 lb2")),
    ];
    assert_eq!(groups(&format!("{more} spread on\n")), spread);
    let lines = " spread on\n virtual-ip 10.0.0.101 bind-only prefer lb1\n virtual-ip ::9 bind-only with 10.0.0.101\n";
    let together = [(list("10.0.0.100"), list("lb1 lb2")), (list("10.0.0.101 ::9"), list("lb1"))];
    assert_eq!(groups(lines), together);
    let many: String = (1..=16).map(|last| format!(" virtual-ip 10.0.1.{last} bind-only\n")).collect();
    let (_, messages) = read(&format!("{NODES}{many} spread on\n"));
    assert!(messages.concat().contains("has 17 independent VIP groups; the maximum is 16"), "{messages:?}");
}

#[test]
fn invalid_lines_are_reported() {
    for (line, part) in [
        ("node lb4", "'node' expects <name> and <ip>:<port>"),
        ("node lb4 10.0.0.444:7000", "is not an IP address or host name with a port"),
        ("node lb4 10.0.0.4", "is not an IP address or host name with a port"),
        ("node lb4 a.test:1\n node lb5 A.test:1", "has the same address as the node at c.cfg:7"),
        ("bootstrap on", "'bootstrap' expects 'auto' or 'manual'"),
        ("node lb4 10.0.0.4:0", "needs a port other than 0"),
        ("node lb4 0.0.0.0:7000", "is a wildcard or multicast address"),
        ("node lb4 10.0.0.4:7000 observer", "only 'witness' is allowed here"),
        ("node lb1 10.0.0.4:7000", "has the same name as the node at c.cfg:2"),
        ("node lb4 10.0.0.1:7000", "has the same address as the node at c.cfg:2"),
        ("node lb4 10.0.0.4:7000 witness", "has 4 nodes: an even number"),
        ("node l/b 10.0.0.4:7000", "character '/' is not permitted in node name"),
        ("virtual-ip 10.0.0.100 bind-only", "is already declared at c.cfg:6"),
        ("virtual-ip 10.0.0.101 eth0", "expects 'interface <name>', 'routed', 'anycast' or 'bind-only'"),
        ("virtual-ip 10.0.0.101 interface", "'' is not a valid interface name"),
        ("virtual-ip 10.0.0.101 interface a-name-that-is-too-long", "is not a valid interface name"),
        ("virtual-ip 10.0.0.101/33 interface eth0", "prefix length must be between 1 and 32"),
        ("virtual-ip web.local interface eth0", "expects an IP address"),
        ("virtual-ip 224.0.0.1 bind-only", "a VIP cannot be a wildcard or multicast address"),
        ("virtual-ip 127.0.0.9 interface lo", "on an interface: it is a loopback address"),
        ("virtual-ip 10.0.0.2 interface eth0", "as the address of node 'lb2'"),
        ("virtual-ip 10.0.0.101 bind-only prefer", "'prefer' expects node names"),
        ("virtual-ip 10.0.0.101 bind-only near lb1", "unexpected 'near'; expected 'with' or 'prefer'"),
        ("virtual-ip 10.0.0.101 bind-only with lb1", "'with' expects the IP address of another VIP"),
        ("virtual-ip 10.0.0.101 bind-only prefer lb1", "which requires 'spread on'"),
        (
            "spread on\n    virtual-ip 10.0.0.101 bind-only prefer lb9",
            "prefers 'lb9', which is not a declared node",
        ),
        (
            "spread on\n    virtual-ip 10.0.0.101 bind-only with 10.0.0.9",
            "with 10.0.0.9, which is not a declared VIP",
        ),
        ("spread maybe", "'spread' expects 'on' or 'off', not 'maybe'"),
        ("bind *:7000", "expects one IP address with a port"),
        ("crt node.pem", "'crt' expects a file, then 'ca-file'"),
        ("secret-file", "'secret-file' expects a file as argument"),
        ("election-timeout 150ms", "expects a minimum and a maximum time"),
        ("election-timeout 20ms 59ms", "must be between 60 ms and 60 s"),
        ("election-timeout 300ms 300ms", "split votes"),
        ("heartbeat 51ms", "(300 ms) and at most two thirds of the minimum (75 ms)"),
        ("election-timeout 299ms 300ms\n    heartbeat 101ms", "a third of the maximum"),
        ("heartbeat 1x", "unexpected character 'x' in 'heartbeat'"),
        ("shared-health maybe", "'shared-health' expects 'on' or 'off', not 'maybe'"),
        ("shared-config", "'shared-config' expects 'on', 'off' or 'restricted'"),
        ("rollback-on errors", "'rollback-on' expects 'failures', 'lockout', 'denials' or 'none'"),
        ("guard strong", "'guard' expects 'kernel' or 'weak'"),
        ("prefer lb9", "which is not a declared node"),
        ("prefer lb3", "is a witness and cannot hold a VIP"),
        ("prefer lb1 lb1", "prefers 'lb1', which is listed more than once"),
        ("notify /etc/lb/moved after 2s", "'notify' expects a command"),
        ("track-interface", "'track-interface' expects one or more interface names"),
        ("track-script", "'track-script' expects a command"),
        ("track-script a often", "unexpected 'often'"),
        ("track-script a interval 0", "'interval' must be greater than 0"),
        ("track-script a fall 0", "'fall' expects a number from 1 to 1000"),
        ("track-script a user", "'user' expects <user> or <user>:<group>"),
        ("track-script a for 10.0.0.100 rise 2", "'for' expects one VIP, and must end the line"),
        ("track-interface eth1 for 10.0.0.7", "'for 10.0.0.7', which is not a VIP"),
        ("track-bgp on", "no 'routed' or 'anycast' address"),
        ("notify-master a rise 2", "unexpected 'rise'; expected 'timeout', 'user' or 'for'"),
        ("script-user a:", "'script-user' expects <user>"),
        ("pause-grace 11s", "'pause-grace' must be at most 10s"),
        ("preempt-delay 1s 2s", "'preempt-delay' expects a time"),
        ("virtual-ip ::9 interface eth0 label eth0:1", "'label' needs an IPv4 address"),
        ("virtual-mac 01:00:5e:00:01:33", "expects a unicast MAC address"),
        ("virtual-mac 00:00:5e:00:01", "expects a unicast MAC address"),
        ("virtual-mac 02:00:00:00:00:01\n virtual-mac 02:00:00:00:00:02", "more than one 'virtual-mac'"),
        ("virtual-route 10.1.0.1/16 dev eth0", "without host bits"),
        ("virtual-route 10.1.0.0/16", "needs 'via' or 'dev'"),
        ("virtual-route 10.1.0.0/16 via ::1", "mixes IPv4 and IPv6"),
        ("virtual-route default dev a\n virtual-route 0.0.0.0/0 dev b", "the same destination"),
        ("spread on\n virtual-ip ::9 bind-only\n virtual-route default dev a", "exactly one VIP group"),
        (
            "spread on\n virtual-ip ::9 bind-only\n virtual-route default dev a for ::9",
            "no VIP on an interface",
        ),
        ("data-dir", "'data-dir' expects a directory"),
        ("data-dir a b", "cannot handle unexpected argument 'b'"),
        (
            "virtual_ip 10.0.0.1",
            "unknown keyword 'virtual_ip' in 'cluster' section; did you mean 'virtual-ip' maybe ?",
        ),
        ("cluster other", "only one 'cluster' section is allowed; the first is at c.cfg:1"),
    ] {
        let messages = messages_for(line);
        assert!(messages.contains(part), "{line}: {messages}");
    }
    assert!(
        messages_for("secret-file a\n    secret-file b").contains("authentication is already configured")
    );
}

#[test]
fn invalid_sections_are_reported() {
    for (text, part) in [
        ("cluster\n", "missing name for cluster section"),
        ("cluster a/b\n", "character '/' is not permitted in 'cluster' name"),
        ("cluster a\n node x 10.0.0.1:1\n data-dir d\n", "has 1 of the 3 nodes"),
        ("cluster a\n node x 10.0.0.1:1\n", "has no 'data-dir'"),
        ("cluster a\n", "has no 'virtual-ip'"),
        ("cluster a\n node x 10.0.0.1:1 witness\n", "has only witness nodes"),
    ] {
        let (_, messages) = read(text);
        assert!(messages.iter().any(|messages| messages.contains(part)), "{text}: {messages:?}");
    }
}

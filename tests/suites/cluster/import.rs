//! `lb cluster import`: keepalived's syntax, and one valid section for all machines. The expected readings are those
//! of keepalived 2.2.7's configuration dump.

use crate::support::cluster::config::election_timeout;
use crate::support::machine::Machine;
use crate::support::site::Site;
use lb_harness::loopback::Network;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

/// Imports files of `site`. Returns the output, or the error message.
fn import_files(site: &Site, arguments: &[&str]) -> Result<String, String> {
    let mut command = Command::new(crate::lb());
    command.args(["cluster", "import"]).args(arguments).current_dir(site.directory());
    let output = command.output().unwrap();
    let [stdout, stderr] = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
    match output.status.code() {
        Some(0) => Ok(stdout),
        Some(1) if stdout.is_empty() => Err(stderr),
        code => panic!("exit code {code:?}\n{stdout}{stderr}"),
    }
}

/// Imports the files of several machines together.
fn import(texts: &[&str]) -> Result<String, String> {
    let site = Site::new();
    let names: Vec<String> = (0..texts.len()).map(|index| format!("{index}.conf")).collect();
    for (name, text) in names.iter().zip(texts) {
        site.write(name, text);
    }
    import_files(&site, &names.iter().map(String::as_str).collect::<Vec<_>>())
}

/// Returns the lines that start with one of `keywords`.
fn lines<'a>(output: &'a str, keywords: &[&str]) -> Vec<&'a str> {
    output.lines().map(str::trim).filter(|line| keywords.iter().any(|word| line.starts_with(word))).collect()
}

fn vips(text: &str) -> String {
    lines(&import(&[text]).unwrap(), &["virtual-ip"]).join("; ").replace("virtual-ip ", "")
}

#[track_caller]
fn assert_contains(output: &str, parts: &[&str]) {
    for part in parts {
        assert!(output.contains(part), "no '{part}' in\n{output}");
    }
}

fn instance(name: &str, vip: &str, more: &str) -> String {
    format!("vrrp_instance {name} {{\n interface net0\n virtual_ipaddress {{\n {vip}\n }}\n {more}\n}}\n")
}

/// Returns the unicast lines of the machine 192.0.2.`own`, one of `count`.
fn unicast(own: u8, count: u8) -> String {
    let peers: String = (1..=count).rev().filter(|n| *n != own).map(|n| format!("192.0.2.{n}\n")).collect();
    format!("unicast_src_ip 192.0.2.{own}\n unicast_peer {{\n{peers}}}\n")
}

#[test]
fn parameters_and_repetitions_are_expanded() {
    let list = |definitions: &str, list: &str| {
        vips(&format!("{definitions}\n{}", instance("a", list, ""))).replace(" interface net0", "")
    };
    for (definitions, text, expected) in [
        ("$NET=10.0.0\n$IP=${NET}.${HOST}\n$HOST=7", "$IP", "10.0.0.7"),
        ("$N1=10.0.0.1\n$I=1", "${N${I}}", "10.0.0.1"),
        ("$ALL= \\\n 10.0.0.1 # first \\\n ! no address \\\n 10.0.0.$N\n$N=2", "$ALL", "10.0.0.1; 10.0.0.2"),
        ("$ALL= \\\n 10.0.0.1 \\\n # ends the definition\n 10.0.0.2", "$ALL", "10.0.0.1"),
        ("$OFF=${_HASH}", "$OFF 10.0.0.1\n10.0.0.2 ! comment", "10.0.0.2"),
        ("$LAST=3", "~SEQ(i, 2, $LAST) 10.0.0.$i", "10.0.0.2; 10.0.0.3"),
        ("", "~SEQ(i, 9, -4, 2) 10.0.0.$i", "10.0.0.9; 10.0.0.5"),
        ("", "~SEQ(i, 2) ~LST(j, 8, 9) 10.0.${i}.$j", "10.0.1.8; 10.0.1.9; 10.0.2.8; 10.0.2.9"),
        ("", "~SEQx(i, 0xf, 16) 2001:db8::$i", "2001:db8::f; 2001:db8::10"),
        ("", "~LST({a, b}, {1, /24}, {2}) 10.0.0.${a}$b", "10.0.0.1/24; 10.0.0.2"),
    ] {
        assert_eq!(list(definitions, text), expected, "{definitions}\n{text}");
    }

    let template =
        "$ONE= \\\nvrrp_instance v$N { \\\n interface net$N \\\n virtual_ipaddress { 10.0.${N}.1 } \\\n}\n";
    assert_eq!(
        vips(&format!("{template}~SEQ(N, 2) $ONE")),
        "10.0.1.1 interface net1; 10.0.2.1 interface net2"
    );
}

#[test]
fn layout_and_encoding_do_not_matter() {
    for text in [
        "vrrp_instance a{interface net0\nvirtual_ipaddress{10.0.0.1}}",
        "\u{feff}vrrp_instance a\r\n{\r\n\tinterface \"net0\"#c\r\nvirtual_ipaddress\r\n{ 10.0.0.1\r\n}\r\n}\r\n",
    ] {
        assert_eq!(vips(text), "10.0.0.1 interface net0");
    }
    let both = instance("a", "10.0.0.1", "") + &instance("b", "10.0.0.2", "");
    assert!(import(&[&both]).unwrap().contains("spread on"));
    assert!(!import(&[&(both + "vrrp_sync_group g { group { a b } }")]).unwrap().contains("spread on"));
}

#[test]
fn includes_follow_patterns_from_the_including_file() {
    let site = Site::new();
    site.write("etc/main.conf", "includea {first,conf.d/[a-c]?*}.conf\ninclude absent/*\n");
    site.write("etc/first.conf", "$NIC=net5");
    site.write(
        "etc/conf.d/b1.conf",
        "vrrp_instance a {\n interface $NIC\n virtual_ipaddress {\n include vips/*\n}\n}",
    );
    site.write("etc/conf.d/d1.conf", "}");
    for (name, last) in [("b", 1), ("a", 2), (".hidden", 3), ("executable", 4)] {
        site.write(&format!("etc/conf.d/vips/{name}"), format!("10.0.0.{last}"));
    }
    fs::set_permissions(site.path("etc/conf.d/vips/executable"), Permissions::from_mode(0o755)).unwrap();

    let output = import_files(&site, &["etc/main.conf"]).unwrap();
    assert_eq!(
        lines(&output, &["virtual-ip"]),
        ["virtual-ip 10.0.0.2 interface net5", "virtual-ip 10.0.0.1 interface net5"]
    );
    assert_contains(&output, &["To do: 'include absent/*'", "vips/executable', which is executable"]);
}

#[test]
fn broken_and_endless_input_is_refused() {
    let deep = "a {\n".repeat(100);
    let wide = format!("include {}", "{a,b}".repeat(40));
    for (text, message) in [
        ("", "no 'vrrp_instance'"),
        ("{", "0.conf:1: '{' without"),
        ("a {\n}\n}", "0.conf:3: '}' without"),
        ("vrrp_instance a {", "0.conf:1: '{' without '}'"),
        ("vrrp_instance a {\n interface {{ nic }}\n}", "0.conf:2"),
        ("vrrp_instance a {\n interface ${NIC}\n}", "'${NIC}' has no value"),
        ("vrrp_instance a {\n}", "nothing to fail over"),
        ("include 0.conf", "includes itself"),
        ("includem absent", "no file matches"),
        ("includew absent*", "no file matches"),
        ("includeb {0.conf,absent}", "no file matches"),
        ("$A=$A\n$A", "contains itself"),
        ("$A=$A $A\n$A", "longer than"),
        ("$A=x \\\n$A\n$A", "nested more than"),
        ("~SEQ(i, 9999999999) x", "lines and substitutions"),
        ("~SEQ(i, 1, 0, 5) x", "not a valid repetition"),
        (deep.as_str(), "nested more than"),
        (wide.as_str(), "alternatives"),
    ] {
        assert_contains(&import(&[text]).unwrap_err(), &[message]);
    }
    assert_contains(&import_files(&Site::new(), &["/dev/zero"]).unwrap_err(), &["limit of 16 MiB"]);
}

#[test]
fn conditions_describe_all_machines() {
    let text = "@east $N=1\n@west $N=2\nvrrp_instance a {\n @east interface net0\n @^east interface net1\n \
        priority 1${N}0\n unicast_src_ip 192.0.2.$N\n unicast_peer {\n @^east 192.0.2.1\n @^west 192.0.2.2\n }\n \
        virtual_ipaddress {\n 192.0.2.100\n 10.0.0.1 dev net9\n }\n}\n";
    assert_eq!(
        lines(&import(&[text]).unwrap(), &["# Nodes", "prefer", "virtual-ip", "track", "# To do"]),
        [
            "prefer west",
            "virtual-ip 192.0.2.100",
            "virtual-ip 10.0.0.1 interface net9",
            "# Nodes: east (192.0.2.1), west (192.0.2.2)",
        ]
    );
}

#[test]
fn unknown_addresses_and_interfaces_are_not_invented() {
    let output = import(&["vrrp_instance a {\n virtual_ipaddress {\n 2001:db8::9/64\n}\n}\n"]).unwrap();
    assert_eq!(
        lines(&output, &["# Nodes", "virtual-ip"]),
        ["virtual-ip 2001:db8::9/64", "# Nodes: lb1, lb2"]
    );
    let [up, down] =
        ["up", "down"].map(|script| instance("a", "10.0.0.1", &format!("notify_master {script}")));
    assert_contains(&import(&[&up, &down]).unwrap(), &["LB_NODE in lb1) (", ";; lb2) ("]);

    let file = |peer: &str| instance("a", "10.0.0.1", &format!("unicast_peer {{ {peer} }}"));
    let [first, second] = ["192.0.2.2", "192.0.2.1"].map(file);
    assert_contains(&import(&[&first]).unwrap(), &["Nodes: lb1, lb2 (192.0.2.2)"]);
    assert_contains(&import(&[&first, &second]).unwrap(), &["Nodes: lb1 (192.0.2.1), lb2 (192.0.2.2)"]);
}

#[test]
fn each_machines_file_gives_the_same_output() {
    for is_unicast in [true, false] {
        let file = |own: u8| {
            let peers = if is_unicast { unicast(own, 2) } else { String::new() };
            let master =
                instance(&format!("v{own}"), &format!("10.0.0.{own}"), &format!("state MASTER\n{peers}"));
            let other = 3 - own;
            let more = format!("state BACKUP\npriority 5{own}\n{peers}");
            master + &instance(&format!("v{other}"), &format!("10.0.0.{other}"), &more)
        };
        let output = import(&[&file(1)]).unwrap();
        assert_eq!(output, import(&[&file(2)]).unwrap());
        assert_contains(
            &output,
            &["10.0.0.1 interface net0 prefer lb1", "10.0.0.2 interface net0 prefer lb2"],
        );
    }
}

#[test]
fn priorities_of_all_files_give_the_preference() {
    let file = |own: u8, more: &str| instance("a", "10.0.0.1", &format!("{}{more}", unicast(own, 3)));
    let [low, high, middle] =
        [(1, 50), (2, 150), (3, 100)].map(|(own, n)| file(own, &format!("priority {n}")));
    let output = import(&[&low, &high, &middle]).unwrap();
    assert_eq!(lines(&output, &["prefer", "pair", "# To do"]), ["prefer lb2 lb3"]);
    assert_eq!(output, import(&[&middle, &low, &high]).unwrap());
    let sticky = file(2, "priority 150\nnopreempt");
    assert!(lines(&import(&[&low, &sticky, &middle]).unwrap(), &["prefer"]).is_empty());
    let alone = import(&[&low]).unwrap();
    assert!(lines(&alone, &["prefer"]).is_empty() && alone.contains("To do: 'priority'"), "{alone}");
}

#[test]
fn differing_scripts_are_chosen_by_name() {
    let site = Site::new();
    let file = |own: u8| {
        let peer = 3 - own;
        format!(
            "vrrp_instance a {{\n unicast_src_ip 127.0.0.{own}\n unicast_peer {{ 127.0.0.{peer} }}\n \
             notify_master \"/bin/echo take 127.0.0.{own}\"\n}}\n"
        )
    };
    site.write("1.conf", file(1));
    site.write("2.conf", file(2));

    assert_contains(&import_files(&site, &["1.conf"]).unwrap(), &["names one node, but runs on all"]);
    let output = import_files(&site, &["2.conf", "1.conf"]).unwrap();
    assert_contains(
        &output,
        &[
            "\n    pair on\n",
            r"case \$LB_NODE in lb1) ( /bin/echo take 127.0.0.1 );; lb2) ( /bin/echo take 127.0.0.2 );; esac",
            "edit it if you renumber that node",
        ],
    );
    // lb 0.8 documented this option.
    assert_eq!(import_files(&site, &["-f", "haproxy.cfg", "2.conf", "1.conf"]).unwrap(), output);
}

#[test]
fn init_and_join_form_the_imported_cluster_without_editing_the_configuration() {
    let network = Network::reserve().unwrap();
    let [first, second] =
        [1, 2].map(|number| Machine::new(&format!("lb{number}"), network.host(number), None));
    let vip = network.host(100);
    // Without privileges, a node can neither add an address nor probe a tie-breaker.
    let section = import(&[&instance("a", "10.0.0.1", &format!("state MASTER\n{}", unicast(1, 3)))])
        .unwrap()
        .replace("10.0.0.1 interface net0", &format!("{vip} bind-only"))
        .replace("/var/lib/lb", "data")
        + &format!("    election-timeout 500ms {}ms\n", election_timeout().as_millis());
    first.configure(&format!("listen web\n bind {vip}:8080\n"));
    let original = first.run("cat haproxy.cfg");
    let init = format!(
        "install -m 600 cluster.cfg .haproxy.cfg.cluster; lb cluster init --name lb1 --address {}",
        first.address
    );

    fs::write(first.path("cluster.cfg"), format!("{section}backend imported\n")).unwrap();
    first.expect(&init, 1, "Move the section 'backend imported'");
    fs::write(first.path("cluster.cfg"), section).unwrap();
    first.expect(&init, 0, "lb1 is a member of the cluster 'edge'");
    second.join(&first);
    for machine in [&first, &second] {
        assert_eq!(machine.run("cat haproxy.cfg"), original);
        machine.expect("cat .haproxy.cfg.cluster", 0, "prefer lb1");
    }
}

#[test]
fn check_rejects_a_listener_on_the_cluster_port() {
    let site = Site::new();
    site.write("secret", "a secret of sufficient length");
    let check = |lines: &str| {
        site.check(&format!(
            "listen l
                 bind <0>
             {lines}
             global
                 localpeer lb1
             cluster edge
                 node lb1 127.0.0.1:7000
                 node lb2 127.0.0.2:7000
                 node lb3 127.0.0.3:7000
                 data-dir data
                 secret-file secret"
        ))
    };
    for lines in [" bind *:7000", " bind 127.0.0.1:6999-7001", "global\n stats socket 127.0.0.1:7000"] {
        assert_contains(&check(lines).unwrap_err(), &["needs 127.0.0.1:7000 for traffic between the nodes"]);
    }
    let udp = "udp-lb u\n dgram-bind :7000\n server s 127.0.0.1:9";
    for lines in [" bind *:7001", " bind 127.0.0.9:7000", " bind [::]:7000 v6only", udp] {
        check(lines).unwrap();
    }
}

#[test]
fn check_advises_a_bind_only_beside_other_frontends() {
    let machine = Machine::new("lb1", [127, 0, 0, 1].into(), None);
    machine.run("echo 'a secret of sufficient length' > secret");
    let section = "global
            localpeer lb1
        cluster edge
            node lb1 127.0.0.1:7000
            node lb2 127.0.0.2:7000
            node lb3 127.0.0.3:7000
            virtual-ip 127.0.0.100 bind-only
            data-dir data
            secret-file secret\n";
    for (proxy, is_advised) in [("", false), ("listen l\n bind 127.0.0.1:80\n", true)] {
        machine.configure(&format!("{proxy}{section}"));
        let output = machine.run("lb -c -f haproxy.cfg");
        assert_eq!(output.contains("no frontend listens on VIP"), is_advised, "{output}");
    }
}

/// Imports an instance that tracks the script `s` with the line `reference`.
fn import_script(definition: &str, reference: &str, more: &str) -> String {
    let tracking = instance("a", "10.0.0.1", &format!("track_script {{\n{reference}\n}}"));
    import(&[&format!("vrrp_script s {{\n{definition}\n}}\n{tracking}{more}")]).unwrap()
}

#[test]
fn commands_keep_their_arguments() {
    for (script, expected) in [
        ("/etc/haproxy/check.sh", r#""/etc/haproxy/check.sh""#),
        ("'/bin/check arg'", r#""/bin/check arg""#),
        (r#""curl http://a/?b=1&c=$D#e""#, r#""curl 'http://a/?b=1&c=\$D#e'""#),
        (r#""sh -c \"a | b\"""#, r#""sh -c 'a | b'""#),
        (r#""a \\x41\\t""#, r#""a 'A\x09'""#),
        (r#""a | grep 'b c' $X""#, r#""/bin/sh -c 'a | grep '\\''b c'\\'' \$X'""#),
        (
            "\"</dev/tcp/127.0.0.1/80\"\n interval 0.5",
            r#""/bin/bash -c '</dev/tcp/127.0.0.1/80'" interval 500ms"#,
        ),
        ("a\n user nobody nogroup", r#""a" user nobody:nogroup"#),
    ] {
        let output = import_script(&format!("script {script}"), "s", "");
        assert_eq!(lines(&output, &["track-script"]), [format!("track-script {expected}")]);
    }
    let output = import_script("script \"killall -0 haproxy\"", "s\ngone", "");
    assert!(lines(&output, &["track-script"]).is_empty(), "{output}");
    assert_contains(&output, &["'vrrp_script s': not needed", "To do: 'vrrp_script gone'"]);
}

#[test]
fn weights_keep_their_direction() {
    let plain = r#"track-script "a" rise 2 fall 3"#;
    let weighted = r#"track-script "a" rise 2 fall 6"#;
    let negated = r#"track-script "/bin/sh -c '! ( a )'" rise 3 fall 2"#;
    let negated_weighted = r#"track-script "/bin/sh -c '! ( a )'" rise 3 fall 5"#;
    let sync = "vrrp_sync_group g {\n group { a }\n}";
    for (weight, reference, more, expected) in [
        ("20", "s", "", Some(weighted)),
        ("-20", "s", "", Some(weighted)),
        ("0 reverse", "s", "", Some(negated)),
        ("5 reverse", "s weight -9", "", Some(negated_weighted)),
        ("5 reverse", "s weight 9 noreverse", "", Some(weighted)),
        ("0", "s", sync, Some(plain)),
        ("20", "s", sync, None),
        ("20", "s", "vrrp_sync_group g {\n group { a }\n sync_group_tracking_weight\n}", Some(weighted)),
    ] {
        let output = import_script(&format!("script a\n rise 2\n fall 3\n weight {weight}"), reference, more);
        assert_eq!(lines(&output, &["track-script"]).pop(), expected, "{weight}, {reference}, {more}");
    }

    let file = |own: u8| {
        let more = format!("{}priority 1{own}0\ntrack_script {{ s }}", unicast(own, 2));
        instance("a", "10.0.0.1", &more) + "vrrp_script s {\n script a\n weight 2\n}"
    };
    assert_contains(
        &import(&[&file(1), &file(2)]).unwrap(),
        &["To do: 'weight 2'", "the master leads by 10 and stays"],
    );
}

#[test]
fn weighted_check_may_fail_for_three_advertisements() {
    for (weight, advert_int, fall) in [(2, "1", " fall 2"), (2, "3", " fall 5"), (2, "0.5", ""), (0, "3", "")]
    {
        let script = format!("vrrp_script s {{\n script a\n interval 2\n weight {weight}\n}}\n");
        let tracking = instance("a", "10.0.0.1", &format!("advert_int {advert_int}\n track_script {{ s }}"));
        let output = import(&[&format!("{script}{tracking}")]).unwrap();
        assert_eq!(lines(&output, &["track-script"]), [format!("track-script \"a\" interval 2s{fall}")]);
    }
}

#[test]
fn settings_stay_with_their_group() {
    let one = "use_vmac\n virtual_router_id 51\n advert_int 0.03\n preempt_delay 2.5\n track_process { p }\n \
        track_interface { net2 }\n notify_master \"up now\" c d\n notify_backup \"systemctl stop haproxy\"\n \
        notify any\n authentication {\n auth_pass hunter2\n }\n virtual_routes {\n \
        src 10.0.0.8 to 10.1.0.0/16 via 10.0.0.254 dev vrrp.51\n blackhole 10.2.0.0/16\n \
        10.3.0.0/16 dev net0 mtu 900\n 10.4.0.1/16 dev net0\n }\n";
    let file = [
        "global_defs {\n script_user a b\n}\nvrrp_track_process p {\n process bird\n}\n".to_owned(),
        instance("one", "10.0.0.8 label net0:1", &format!("{one}{}", unicast(1, 3))),
        instance("two", "10.0.0.9\n10.0.0.10\n10.0.0.8\n192.0.2.2", "track_interface { net2 }"),
    ];

    let output = import(&[&file.concat()]).unwrap();
    assert_eq!(
        lines(
            &output,
            &["virtual", "track", "script", "preempt", "notify-master", "notify-backup", "election"]
        ),
        [
            "virtual-ip 10.0.0.8 interface net0 label net0:1",
            "virtual-ip 10.0.0.9 interface net0",
            "virtual-ip 10.0.0.10 interface net0 with 10.0.0.9",
            "script-user a:b",
            "track-interface net2",
            "track-script \"pgrep -x bird\" for 10.0.0.8",
            "virtual-mac 00:00:5e:00:01:33 for 10.0.0.8",
            "virtual-route 10.1.0.0/16 src 10.0.0.8 via 10.0.0.254 dev net0 for 10.0.0.8",
            "virtual-route 10.2.0.0/16 blackhole for 10.0.0.8",
            "preempt-delay 2500ms for 10.0.0.8",
            "notify-master \"up now\" user c:d for 10.0.0.8",
            "notify-master \"any INSTANCE one MASTER 100\" for 10.0.0.8",
            "notify-backup \"any INSTANCE one BACKUP 100\" for 10.0.0.8",
            "election-timeout 45ms 90ms",
        ]
    );
    assert_contains(
        &output,
        &["mtu 900': add this route", "lb rejects 'virtual-route 10.4.0.1/16", "'192.0.2.2': omit"],
    );
    assert!(!output.contains("hunter2"), "{output}");
}

#[test]
fn many_equal_instances_share_a_group() {
    let text: String = (1..=20).map(|n| instance(&format!("v{n}"), &format!("10.0.0.{n}"), "")).collect();
    let output = import(&[&text]).unwrap();
    assert_eq!(lines(&output, &["virtual-ip", "spread"]).len(), 20, "{output}");
}

#[test]
fn virtual_servers_become_proxies() {
    let file = "virtual_server 10.0.0.100 443 {\n lb_algo wrr\n delay_loop 2.5\n retry 2\n virtualhost a.test\n\
        real_server 10.0.0.1 {\n weight 3\n SSL_GET {\n url {\n path /up\n }\n enable_sni\n bindto 10.0.0.9\n }\n }\n}\n\
        virtual_server 10.0.0.100 123 {\n protocol UDP\n persistence_timeout 4000000\n\
        real_server 10.0.0.2 1123 {\n UDP_CHECK {\n payload Ab1 3\n require_reply 1cxx\n }\n }\n}\n";
    let output = import(&[file]).unwrap();
    for line in [
        "listen tcp_service1",
        "http-check send meth GET uri /up ver HTTP/1.1 hdr host a.test",
        "server server1 10.0.0.1:+0 weight 3 check inter 2500ms fastinter 3000ms rise 1 fall 3 port 443 \
         check-ssl verify none check-sni a.test",
        "# 'bindto 10.0.0.9': no equivalent in lb",
        "udp-lb udp_service2",
        "stick-table type ipv6 size 100k expire 2147483s store conn_cur",
        "tcp-request connection track-sc0 src",
        "tcp-check send-binary AB0103",
        "tcp-check expect rbinary ^1C..",
        "server server1 10.0.0.2:1123 weight 1 check inter 60000ms fastinter 1000ms rise 1 fall 2",
    ] {
        assert!(output.lines().any(|found| found.trim() == line), "{line}\n{output}");
    }
}

#[test]
fn a_server_that_may_occupy_the_port_of_its_service_is_reported() {
    let tasks = |nodes: &str, server: &str| {
        let service = format!("virtual_server 192.0.2.100 53 {{\n real_server {server} {{\n }}\n}}\n");
        let output = import(&[&(instance("a", "192.0.2.100", nodes) + &service)]).unwrap();
        lines(&output, &["# To do: the server", "# To do: if a server"]).join("\n")
    };
    let pair = unicast(1, 2);
    assert_contains(&tasks(&pair, "192.0.2.2 53"), &["192.0.2.2:53"]);
    assert_contains(&tasks(&pair, "192.0.2.2"), &["192.0.2.2:53"]);
    assert_contains(&tasks("", "192.0.2.9 53"), &["port 53"]);
    assert_eq!(tasks(&pair, "192.0.2.2 5353") + &tasks(&pair, "192.0.2.9 53"), "");
}

#[test]
fn example_of_the_manual_is_current() {
    let page = include_str!("../../../docs/from-keepalived.md");
    let blocks: Vec<&str> =
        page.split("```text\n").skip(1).filter_map(|rest| rest.split("```").next()).collect();
    let output = import(&[blocks[0]]).unwrap();
    let settings: Vec<&str> = output.lines().filter(|line| !line.trim().starts_with('#')).collect();
    assert_eq!(settings, blocks[1].lines().collect::<Vec<_>>());
}

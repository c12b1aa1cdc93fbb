//! `show changes`, its replay, and `--for`, on a single machine and when that becomes a cluster.

use crate::support::machine::Machine;
use lb_harness::loopback;
use std::fs;
use std::io::Write;
use std::net::IpAddr;
use std::os::unix::net::UnixStream;

const START: &str = "lb -W -D -f haproxy.cfg -p lb.pid";
const RELOAD: &str = "lb --reload $(cat lb.pid)";

fn start() -> Machine {
    start_node("lb1", loopback::Network::reserve().unwrap().host(1))
}

fn start_node(name: &str, address: IpAddr) -> Machine {
    let machine = Machine::new(name, address, None);
    machine.configure(
        "global
             stats socket unix@admin.sock level admin
             set-var proc.same int(1)
             set-var proc.number int(1)
         defaults base
             mode http
             timeout connect 5s
             timeout client 5s
             timeout server 5s
         frontend front
             bind unix@front.sock
             http-request deny if { path -f banned.lst } || { path /inline }
             http-request set-header a %[path,map_reg(paths.map)]
             http-request set-header b %[path,map(twice.map),map(virt@seen)]
             http-request set-map(virt@seen) %[query,url_dec] yes
             default_backend web
         backend web
             balance roundrobin
             server a 127.0.0.1:1 weight 2
             server b 127.0.0.1:2 disabled
             server c 127.0.0.1:3 check inter 1h ssl verify none
             server gone 127.0.0.1:4
         backend spare
             server s 127.0.0.1:5\n",
    );
    fs::write(machine.path("banned.lst"), "/old\n/kept\n").unwrap();
    fs::write(machine.path("paths.map"), "a 1\nb 2\nc 3\n").unwrap();
    fs::write(machine.path("twice.map"), "k 1\nk 2\n").unwrap();
    machine.run(START);
    machine
}

fn restart(machine: &Machine) {
    machine.crash();
    machine.wait_for(START, 0, "");
}

/// Returns the output of `show changes`, with `T` in place of each remaining time.
fn changes(machine: &Machine) -> String {
    machine.run("lb ctl show changes > shown; LC_ALL=C sed 's/^--for [0-9]*s /--for T /' shown")
}

/// Returns the state according to the commands that HAProxy has too, without IDs and times.
fn state(machine: &Machine) -> String {
    machine.run(
        r"export LC_ALL=C
          lb ctl 'show acl banned.lst; show acl #1; show map paths.map; show map twice.map' | cut -d' ' -f2- | od -c
          lb ctl show servers state | cut -d' ' -f2,4,5,7,8,19,21-25
          lb ctl show stat | cut -d, -f1,2,7
          lb ctl 'get var proc.number; get var proc.text; get var proc.empty; get var proc.address' || true",
    )
}

#[test]
fn replaying_the_changes_reproduces_the_state() {
    const COMMANDS: &[u8] = b"\
        del acl banned.lst /old
        add acl banned.lst /a\\ b\\;c\\\\d\\ \\<\\<
        add acl banned.lst /caf\xe9
        add acl #1 /more
        del map paths.map a
        set map paths.map b two\\ words
        add map paths.map a last
        add map paths.map empty \\
        del map twice.map #0x1
        --for 1h add acl banned.lst /soon
        --for 1h set map paths.map c 4
        experimental-mode on; set var proc.number int(-7); set var proc.address ipv6(::1)
        experimental-mode on; set var proc.text fmt a,b\\ (c)\\;\xe9; set var proc.empty str()
        set maxconn global 150; set rate-limit sessions global 900; set rate-limit ssl-sessions global 800
        set maxconn frontend front 9; disable frontend front
        set server web/a addr 127.0.0.2 port 9; set maxconn server web/a 7; set server web/a health down
        set weight web/a 5; --for 1h set weight web/a 6
        set server web/b state drain
        set server web/c ssl off; set server web/c check-port 8; disable health web/c
        disable server web/gone; del server web/gone
        add server web/new 127.0.0.1:6 weight 3; enable server web/new
        set dynamic-cookie-key backend web top\\ secret
        disable server spare/s; del server spare/s; unpublish backend spare; del backend spare
        add backend extra from base; add server extra/e 127.0.0.1:7; publish backend extra\n";
    let machine = start();
    assert_eq!(changes(&machine), "");
    machine.expect("lb ctl 'operator; show changes'", 1, "Permission denied");
    fs::write(machine.path("commands"), COMMANDS).unwrap();
    machine.run("lb ctl - < commands");

    let expected_changes = changes(&machine);
    let expected_state = state(&machine);
    for line in ["set server web/a weight 5\n", "--for T set server web/a weight 6\n", "top\\ secret\n"] {
        assert!(expected_changes.contains(line), "{expected_changes}");
    }
    assert!(expected_changes.contains("proc.text bin(612c62202863293be9)"), "{expected_changes}");
    assert!(!expected_changes.contains("proc.same"), "{expected_changes}");
    machine.run("lb ctl show changes > backup");

    restart(&machine);
    assert_ne!(state(&machine), expected_state);
    machine.run("lb ctl - < backup");
    assert_eq!(changes(&machine), expected_changes);
    assert_eq!(state(&machine), expected_state);

    let script = "printf '# comment\\nset weight web/x 1\\nset weight web/b 9\\n' | lb ctl -";
    machine.expect(script, 1, "Line 2: No such server.");
    machine.expect("lb ctl get weight web/b", 0, "9 (initial 1)");
}

#[test]
fn a_key_from_a_client_cannot_become_a_command() {
    let machine = start();
    for query in ["a;b", "x%0Adisable%20frontend%20front"] {
        let request = format!("GET /?{query} HTTP/1.0\r\n\r");
        lb_harness::command(&machine.path("front.sock"), &request, crate::support::TIMEOUT).unwrap();
    }
    let expected = r"add map virt@seen a\;b yes
# cannot be replayed: add map virt@seen x\x0Adisable\ frontend\ front yes
";
    assert_eq!(changes(&machine), expected);
}

#[test]
fn a_timer_restores_the_earlier_value_unless_it_is_cancelled() {
    let machine = start();
    for (line, part) in [
        ("--for 1h del acl banned.lst /old", "can undo only"),
        ("--for 1h set server web/a addr 127.0.0.2", "can undo only"),
        ("add acl '#1' /x --for 1h", "can undo only"),
        ("--for 1h set map paths.map missing 1", "entry not found"),
        ("--for 60 set weight web/a 1", "with a unit"),
    ] {
        machine.expect(&format!("lb ctl {line}"), 1, part);
    }
    assert_eq!(changes(&machine), "");

    machine.run(
        "lb ctl set weight web/a 5
         lb ctl --for 30d 'set weight web/a 6; set map twice.map k 3; set server web/b state drain'
         lb ctl --for 1h 'add acl banned.lst /long; set weight web/gone 7; add acl banned.lst /filed'
         lb ctl --for 1s 'add acl banned.lst /again; add acl banned.lst /kept'
         lb ctl add acl banned.lst /again",
    );
    // The first reload is in place, and the second starts a new worker.
    machine.run(&format!(
        "sed -i 's/127.0.0.1:4/& weight 7/' haproxy.cfg; lb ctl del acl banned.lst /filed; {RELOAD}"
    ));
    machine.run(&format!("printf 'global\\n node other\\n' >> haproxy.cfg; {RELOAD}"));
    machine.run("lb ctl --for 1s 'set weight web/a 8; set map twice.map k 4; disable server web/c; add map paths.map b 9'");
    machine.run("lb ctl --for 1s set server web/b state ready");

    machine.wait_for("lb ctl show changes | grep -c '^--for' | grep -x 1", 0, "");
    let shown = changes(&machine);
    let mut lines: Vec<&str> = shown.lines().collect();
    // The permanent ban has two entries if the temporary one still existed.
    lines.dedup();
    let expected =
        ["--for T add acl banned.lst /long", "add acl banned.lst /again", "set server web/a weight 5"];
    assert_eq!(lines, expected);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_running_lb_gives_its_changes_to_its_new_cluster() {
    let machine = start();
    machine.run(
        "for first in 1 2 3 4 5 6 7 8; do seq ${first}0000000 ${first}0001200 | lb ctl --payload - add acl banned.lst; done
         lb ctl 'set weight web/a 5; del acl banned.lst /old; disable server web/gone; del server web/gone'
         lb ctl 'add server web/new 127.0.0.1:6; enable server web/new'
         lb ctl --for 1h set server web/a state drain",
    );
    let expected = changes(&machine);

    machine.init("--vip 127.0.0.9");
    // A command is committed after the changes that the node has brought along.
    machine.wait_for("lb ctl set weight web/a 5", 0, "");
    assert_eq!(changes(&machine), expected);

    restart(&machine);
    machine.wait_for("lb ctl set weight web/a 5", 0, "");
    assert_eq!(changes(&machine), expected);

    // The file overrides the deletion, as it does any stored command.
    machine.run("sed -i 's/127.0.0.1:4/127.0.0.1:44/' haproxy.cfg");
    restart(&machine);
    machine.wait_for("lb ctl set weight web/gone 2", 0, "");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_running_lb_that_joins_takes_the_changes_of_the_cluster() {
    let network = loopback::Network::reserve().unwrap();
    let first = start_node("lb1", network.host(1));
    first.run("lb ctl add acl banned.lst /cluster");
    let mut client = UnixStream::connect(first.path("front.sock")).unwrap();
    client.write_all(b"GET /?visitor HTTP/1.0\r\n\r\n").unwrap();
    first.wait_for("lb ctl show map virt@seen", 0, "visitor");
    first.init("--vip 127.0.0.9");
    let second = start_node("lb2", network.host(2));
    second.run("lb ctl 'disable server web/a; del acl banned.lst /old; add acl banned.lst /leftover'");

    second.expect(&second.join_command(&first.invite("lb2")), 0, "replace those of the lb that runs here");
    // A command is committed after any changes that the node has brought along.
    second.wait_for("lb ctl set weight web/a 5", 0, "");
    second.wait_for("lb ctl show map virt@seen", 0, "visitor");
    for node in [&first, &second] {
        let expected =
            ["add acl banned.lst /cluster", "add map virt@seen visitor yes", "set server web/a weight 5"];
        assert_eq!(Vec::from_iter(changes(node).trim_end().lines()), expected);
        // The command is on the disk, but not what the rule has written.
        node.run("grep -rq /cluster data");
        node.expect("grep -rq visitor data", 1, "");
    }
}

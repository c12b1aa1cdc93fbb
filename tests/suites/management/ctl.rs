//! `lb ctl` without a cluster, and the help, errors and confirmations of all subcommands.

use crate::support::machine::Machine;
use lb_harness::debian::Tool;
use lb_harness::loopback;

#[test]
fn the_exit_code_reports_the_outcome() {
    let front = loopback::free_port().unwrap();
    let machine = Machine::new("single", front.ip(), None);
    machine.expect("lb ctl show info", 2, "Name the configuration with -f");
    machine.configure(&format!(
        "listen web
             bind {front}
             http-request set-header a %[path,map(virt@a)]
             server a 127.0.0.1:9
         global
             stats socket unix@user.sock level user
             stats socket unix@admin.sock level admin\n"
    ));
    machine.expect("lb ctl show info", 2, "Is lb running");

    machine.start();
    for (line, code, part) in [
        ("cd /; lb ctl set weight web/a 5", 0, ""),
        ("lb ctl --socket user.sock set weight web/a 6", 1, "Permission denied"),
        ("lb ctl 'set weight web/b 7; set weight web/a 7'", 1, "No such server"),
        ("lb ctl @all get weight web/a", 0, "5 (initial 1)"),
        ("lb ctl @sum show stat", 0, "\nweb,a,"),
        ("lb ctl shwo info", 1, "Unknown command"),
        ("lb ctl get weight web/a --socket absent.sock", 2, "absent.sock"),
        ("lb ctl set weight web/a 9 --help", 0, "Usage: lb ctl"),
        ("lb ctl set weight web/a 9 --dry-run", 2, "--dry-run"),
        ("lb stauts", 1, "not a command"),
        ("lb ctl get weight web/a -f haproxy.cfg", 0, "5 (initial 1)"),
        ("lb --help", 0, "cluster maintenance"),
        ("lb status", 0, "OK: no problem"),
        ("lb status --socket absent.sock", 3, "UNKNOWN"),
        ("lb cluster step-down", 1, "not in a cluster"),
        ("lb ctl help", 0, "show stat"),
        ("lb ctl set server web/a addr 127.0.0.2", 0, "IP changed"),
        ("lb ctl set server web/a addr nonsense", 1, "Invalid addr"),
        ("lb ctl 'show version; quit'", 0, ""),
        ("lb ctl 'prompt; show version'", 0, ""),
        ("lb ctl add map virt@a /one 'x; y'", 0, ""),
        ("echo /two z | lb ctl --payload - add map virt@a", 0, ""),
        ("lb ctl show map virt@a", 0, "/one x; y\n"),
        ("lb ctl show map virt@a", 0, "/two z\n"),
        ("seq 25000 | lb ctl --payload - add map virt@a", 1, "too big"),
        ("lb cluster status", 3, "not in a cluster"),
        ("lb cluster invite lb2", 1, "not in a cluster"),
    ] {
        machine.expect(line, code, part);
    }
}

#[test]
fn help_and_version_are_commands() {
    let machine = Machine::new("single", loopback::free_port().unwrap().ip(), None);
    for (line, equivalent) in [
        ("lb help", "lb --help"),
        ("lb help status", "lb status --help"),
        ("lb help ctl -- show info", "lb ctl --help"),
        ("lb help cluster", "lb cluster --help"),
        ("lb help cluster push", "lb cluster push --help"),
        ("lb cluster help push", "lb cluster push --help"),
        ("lb version", "lb -v"),
        ("lb --version", "lb -v"),
    ] {
        assert_eq!(machine.run(line), machine.run(equivalent), "{line}");
    }
}

#[test]
fn a_wrong_command_line_gets_a_short_reply() {
    let machine = Machine::new("single", loopback::free_port().unwrap().ip(), None);
    for (line, code, part) in [
        ("lb stauts", 1, "'stauts' is not a command. Did you mean 'lb status'?"),
        ("lb help stauts", 0, "Did you mean 'lb status'?"),
        ("lb push", 1, "Did you mean 'lb cluster push'?"),
        ("lb reload", 1, "Did you mean 'lb --reload'?"),
        ("lb tap", 1, "Did you mean 'lb ctl tap'?"),
        ("lb check", 1, "Did you mean 'lb -c'?"),
        ("lb haproxy.cfg", 1, "Did you mean 'lb -f haproxy.cfg'?"),
        ("lb --modernize a.cfg", 1, "Did you mean '--modernise'?"),
        ("lb cluster psuh", 1, "Did you mean 'lb cluster push'?"),
        ("lb status --jsno", 3, "Unknown option '--jsno'. Did you mean '--json'?\nUsage: lb status"),
        ("lb cluster push --dryrun a.cfg", 1, "Did you mean '--dry-run'?"),
        ("lb cluster init --vip", 1, "'--vip' expects a value."),
        ("lb cluster keygen", 1, "See 'lb cluster keygen --help'."),
        ("lb cluster import", 1, "See 'lb cluster import --help'."),
        ("lb explain --frontned web a.test", 2, "Did you mean '--frontend'?"),
        ("lb diff a.cfg", 2, "Expected two configurations"),
        ("lb ctl", 2, "Expected a command"),
    ] {
        let output = machine.expect(line, code, part);
        assert!(output.lines().count() <= 4, "{line}:\n{output}");
    }
}

#[test]
fn a_push_without_shared_config_gets_only_the_remedy() {
    let front = loopback::free_port().unwrap();
    let machine = Machine::new("single", front.ip(), None);
    machine.configure(&format!(
        "listen web
             bind {front}
         global
             stats socket unix@admin.sock level admin\n"
    ));
    machine.start();

    let output = machine.expect("lb cluster push haproxy.cfg", 1, "Add 'shared-config restricted'");
    assert!(!output.contains("waiting"), "{output}");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn only_a_terminal_gets_confirmations_and_progress() {
    const IN_TERMINAL: &str = "python3 -c 'import pty, sys; pty.spawn(sys.argv[1:])'";
    let Some(_python) = (Tool { program: "python3", package: "python3" }).require() else { return };
    let front = loopback::free_port().unwrap();
    let machine = Machine::new("single", front.ip(), None);
    machine.configure(&format!(
        "listen web
             bind {front}
             server a 127.0.0.1:9
         global
             shared-config restricted
             stats socket unix@admin.sock level admin cluster-write\n"
    ));
    machine.start();

    assert_eq!(machine.run("lb ctl set weight web/a 5"), "");
    assert_eq!(machine.run(&format!("{IN_TERMINAL} lb ctl set weight web/a 6")).trim(), "Done.");

    machine.run("cp haproxy.cfg new.cfg; echo '# first' >> new.cfg");
    let push = format!("{IN_TERMINAL} lb cluster push --watch 4 new.cfg");
    assert!(machine.expect(&push, 0, "Version 1 is on trial").contains("\rVersion 1 runs"));
    machine.run("echo '# second' >> new.cfg");
    assert!(!machine.expect("lb cluster push --watch 2 new.cfg", 0, "Version 2 runs").contains('\r'));
}

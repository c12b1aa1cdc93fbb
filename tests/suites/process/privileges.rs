//! Privilege dropping in the worker process: `user`, `group` and `chroot`.

use crate::process::program::{Exit, Sandbox, is_lb, status};
use lb_harness::host::Need;
use lb_harness::skip;
use nix::sys::signal::Signal;

/// Returns the `nobody` user and its group, or skips the test if it is not running as root.
fn nobody() -> Option<(nix::unistd::User, nix::unistd::Group)> {
    if !skip::unless(&[Need::Root]) {
        return None;
    }
    let user = nix::unistd::User::from_name("nobody").unwrap().unwrap();
    let group = nix::unistd::Group::from_gid(user.gid).unwrap().unwrap();
    Some((user, group))
}

#[test]
fn worker_drops_all_privileges() {
    let Some((user, group)) = nobody() else { return };
    let sandbox = Sandbox::new();
    let jail = sandbox.path("jail");
    std::fs::create_dir(&jail).unwrap();
    let config =
        sandbox.config(&format!(" user {}\n group {}\n chroot {}", user.name, group.name, jail.display()));
    let running = sandbox.start(["-f", config.to_str().unwrap()]);
    let worker = running.worker().unwrap_or(running.pid());
    assert_eq!(worker != running.pid(), is_lb());

    let fields = status(worker);
    let uid = user.uid.to_string();
    let gid = group.gid.to_string();
    assert!(fields["Uid"].split_whitespace().all(|id| id == uid), "{fields:?}");
    assert!(fields["Gid"].split_whitespace().all(|id| id == gid), "{fields:?}");
    assert_eq!(fields["Groups"], "");
    assert_eq!(fields["NoNewPrivs"], "1");
    for set in ["CapInh", "CapPrm", "CapEff", "CapAmb"] {
        assert_eq!(u64::from_str_radix(&fields[set], 16), Ok(0), "{set}");
    }
    if skip::unless(&[Need::Ptrace]) {
        assert_eq!(std::fs::read_link(format!("/proc/{worker}/root")).unwrap(), jail);
    }
    assert_eq!(running.stop_with(Signal::SIGINT).exit, Exit::Signal(Signal::SIGINT as i32));
}

#[test]
fn implicit_monitor_is_silent_and_exits_like_a_single_process() {
    let Some((user, _)) = nobody() else { return };
    for (signal, end) in [
        (Signal::SIGINT, Exit::Signal(2)),
        (Signal::SIGTERM, Exit::Signal(15)),
        (Signal::SIGUSR1, Exit::Code(0)),
    ] {
        let sandbox = Sandbox::new();
        let config = sandbox.config(&format!(" user {}", user.name));
        let ended = sandbox.start(["-f", config.to_str().unwrap()]).stop_with(signal);
        assert_eq!(ended.exit, end);
        assert!(
            ended.stderr.lines().all(|line| line.contains(" stopped (cumulated conns: ")),
            "{}",
            ended.stderr
        );
    }
}

#[test]
fn unknown_user_or_group_is_rejected() {
    let sandbox = Sandbox::new();
    for keyword in ["user", "group"] {
        let config = sandbox.config(&format!(" {keyword} no-such-name"));
        let ended = sandbox.run(["-c", "-f", config.to_str().unwrap()]);
        assert_eq!(ended.exit, Exit::Code(1));
        let message = format!("lb.cfg:2] : cannot find {keyword} id for 'no-such-name' (0:Success) (hint: ");
        assert!(ended.stderr.contains(&message), "{}", ended.stderr);
    }
}

#[test]
fn chroot_needs_no_prepared_directory() {
    if !is_lb() {
        return;
    }
    for (root, is_jail) in [("/", false), ("auto", true), ("opportunistic", true)] {
        let sandbox = Sandbox::new();
        let config = sandbox.config(&format!(" chroot {root}"));
        let running = sandbox.start(["-f", config.to_str().unwrap()]);
        let worker = running.worker().unwrap();
        if Need::Root.is_met() && Need::Ptrace.is_met() {
            let entries = std::fs::read_dir(format!("/proc/{worker}/root/"));
            assert_eq!(entries.map_or(0, |entries| entries.flatten().count()) == 0, is_jail, "{root}");
        }
        assert_eq!(running.stop_with(Signal::SIGINT).exit, Exit::Signal(Signal::SIGINT as i32));
    }
}

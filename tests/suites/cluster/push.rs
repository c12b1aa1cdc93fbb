//! `lb cluster push` on three nodes: a configuration that is accepted, rejected by one node, rolled
//! back, or applied late by a node that was down.

mod alone;
mod new_node;
mod section;

use crate::cluster::backend::BackendServer;
use crate::cluster::watch::{Watch, probe_once};
use crate::support::cluster::Cluster;
use crate::support::cluster::config::{DEFAULTS, timer_lines};
use crate::support::cluster::layout::{self, members};
use lb_harness::{Launch, command, wait};
use std::fs;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;

type Fleet = Cluster<SharedFile>;

/// The setup in which all nodes have the same configuration file, and differ in environment variables.
struct SharedFile {
    own: Vec<SocketAddr>,
    /// A spare address per node, available to the configuration as `$MORE`.
    spare: Vec<SocketAddr>,
    web: BackendServer,
    args: &'static [&'static str],
}

impl Fleet {
    fn start(args: &'static [&'static str]) -> Self {
        let mut fleet = Self::new(args);
        fleet.start_all();
        fleet
    }

    /// Writes the nodes' files, without starting them.
    fn new(args: &'static [&'static str]) -> Self {
        let mut fleet = Self::on_loopback(SharedFile {
            own: layout::free_ports(),
            spare: layout::free_ports(),
            web: BackendServer::start(),
            args,
        });
        // A rollback can take several of lb's fixed timeouts of 10 to 30 seconds.
        fleet.timeout = wait::TIMEOUT;

        for index in members() {
            let file = fleet.file(index);
            fs::create_dir(file.parent().unwrap()).unwrap();
            fs::write(&file, fleet.config("one", "")).unwrap();
            fs::set_permissions(&file, fs::Permissions::from_mode(0o640)).unwrap();
        }
        fleet
    }

    fn start_all(&mut self) {
        for index in members() {
            self.start_node(index);
        }
        // A push omits the nodes that it cannot reach yet.
        for index in members() {
            self.wait_for_status(index, "quorum: yes");
        }
    }

    /// Returns a configuration whose frontend responds with `word`.
    fn config(&self, word: &str, lines: &str) -> String {
        format!(
            "global\n localpeer \"$NODE\"\n nbthread 1\n stats socket \"$PLACE/$NODE.sock\" level admin cluster-write\n\
             {DEFAULTS}frontend own\n bind \"$OWN\"\n http-request return status 200 content-type text/plain string {word}\n{lines}\n\
             backend b\n server s1 {} check inter 100ms\n\
             cluster edge\n{} data-dir \"$PLACE/$NODE\"\n secret-file \"$PLACE/secret\"\n shared-config on\n\
             {}{}",
            self.web.at,
            self.node_lines(),
            timer_lines(),
            layout::section_lines()
        )
    }

    fn file(&self, index: usize) -> PathBuf {
        self.path(&format!("at{index}/haproxy.cfg"))
    }

    fn start_node(&mut self, index: usize) {
        // Run each node in its own directory, so that messages show the same relative path.
        let folder = self.path(&format!("at{index}"));
        let launch =
            Launch::server(crate::lb()).arg("-db").arg("-C").arg(folder).arg("-f").arg("haproxy.cfg");
        let launch = self.args.iter().fold(launch, |launch, word| launch.arg(word));
        let launch = launch
            .env("NODE", Self::name(index))
            .env("OWN", self.own[index].to_string())
            .env("MORE", self.spare[index].to_string())
            .env("PLACE", self.directory())
            .listening_on(self.own[index]);
        self.spawn(index, launch);
        // Wait for the cluster port too, because lb opens it after the frontends.
        self.wait_until("the cluster port", || std::net::TcpStream::connect(self.link(index)).is_ok());
    }

    /// Pushes the configuration `text` through node `index`. Returns the exit code and output.
    fn push(&self, index: usize, text: &str, options: &str) -> (i32, String) {
        let file = self.path(&format!("new{index}"));
        fs::write(&file, text).unwrap();
        let pushed = Command::new(crate::lb())
            .args(["cluster", "push", "--socket"])
            .arg(self.socket(index))
            .args(options.split_whitespace())
            .arg(file)
            .output()
            .unwrap();
        let text = [pushed.stdout, pushed.stderr].concat();
        (pushed.status.code().unwrap(), String::from_utf8(text).unwrap())
    }

    /// Pushes a configuration, retrying until there is a quorum to commit it, and asserts success.
    fn push_ok(&self, index: usize, text: &str, options: &str) -> String {
        let output = wait::for_some("a quorum for the push", || {
            let (code, output) = self.push(index, text, options);
            (code == 0 || !output.contains("Not committed")).then_some(output)
        });
        assert!(output.contains("\nVersion ") || output.starts_with("Version "), "{output}");
        output
    }

    /// Asserts that every running node uses a given configuration: its frontend returns `word`, which
    /// identifies that configuration, and its configuration file equals `text`.
    #[track_caller]
    fn assert_runs(&self, word: &str, text: &str) {
        for index in self.running() {
            wait::for_value(Some(word.to_owned()), || probe_once(self.own[index]));
            wait::for_value(text, || fs::read_to_string(self.file(index)).unwrap());
        }
    }
}

/// Pushes `text` with the runtime command's `options`, and returns the verdict. Repeats a push that an election has kept
/// from being committed. Needs no [`Fleet`], so that the test can kill nodes meanwhile.
fn push_to_socket(socket: &Path, text: &str, options: &str) -> io::Result<String> {
    let line = format!("cluster config push {options} <<E\n{text}E");
    wait::for_some("a quorum for the push", || match command(socket, &line, 2 * wait::TIMEOUT) {
        Ok(response) if response.contains("Not committed") => None,
        result => Some(result),
    })
}

#[test]
fn lines_of_a_push_have_its_version() {
    let fleet = Fleet::start(&["-W"]);
    // The second push logs the same text as the first, which must not count as a repetition.
    for (version, word) in [(1, "two"), (2, "three")] {
        fleet.push_ok(0, &fleet.config(word, ""), "--watch 1");
        let label = format!("[push version={version}]");
        for index in members() {
            fleet.wait_for_log(index, &format!(" : Reloading in place. {label} [reload number={version}]\n"));
            fleet.wait_for_log(
                index,
                &format!(" : cluster: loaded the configuration pushed via lb1. {label}\n"),
            );
        }
    }
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn lines_of_a_push_that_replaces_the_worker_have_its_version() {
    let fleet = Fleet::start(&["-W"]);
    // The second push reaches the master through the monitor that the first has started.
    for (version, threads) in [(1, "nbthread 2"), (2, "nbthread 1")] {
        fleet.push_ok(0, &fleet.config("two", "").replace("nbthread 1", threads), "--watch 1");
        for index in members() {
            for line in ["because 'nbthread' has changed.", "loaded the configuration pushed via lb1."] {
                fleet.wait_for_log(index, &format!("{line} [push version={version}]"));
            }
        }
    }
}

#[test]
fn push_applies_to_all_nodes_or_none() {
    let fleet = Fleet::start(&[]);
    let all = if layout::is_pair() { "lb1 and lb2" } else { "lb1, lb2 and lb3" };
    let last = layout::last();
    let watch: Vec<_> = fleet.own.iter().map(|own| Watch::adaptive(*own)).collect();
    let two = fleet.config("two", "");
    let output = fleet.push_ok(0, &two, "--watch 1");
    assert!(output.contains(&format!("Version 1 runs on {all}.")), "{output}");
    fleet.assert_runs("two", &two);
    assert_eq!(fs::metadata(fleet.file(1)).unwrap().permissions().mode() & 0o777, 0o640);
    let (code, output) = fleet.push(1, &two, "");
    assert!(code == 0 && output.contains(&format!("Version 1 runs on {all} already.")), "{output}");

    // A push is rejected if it has an unknown keyword, or if its `cluster` section omits one of the nodes.
    let (code, output) = fleet.push(1, &fleet.config("three", " blind *:80"), "");
    assert!(code == 1 && output.contains(&format!("{all} rejected the file:\n[ALERT]")), "{output}");
    assert!(output.contains("unknown keyword 'blind'") && output.contains("Nothing was changed"), "{output}");
    let (code, output) = fleet.push(0, &fleet.config("three", "").replace(" node lb2 ", " node lb9 "), "");
    assert!(code == 1 && output.contains("lb2 rejected the file"), "{output}");

    // Occupy an address that one node must bind. Validation cannot detect this, so the push fails only when
    // that node loads the configuration.
    let taken = layout::on_node(1, || TcpListener::bind(fleet.spare[1])).unwrap();
    let (code, output) = fleet.push(0, &fleet.config("three", " bind \"$MORE\""), "--watch 1");
    assert!(code == 1 && output.contains("lb2 cannot load it:\n"), "{output}");
    assert!(output.contains("cannot bind socket (Address already in use)"), "{output}");
    assert!(output.ends_with("All nodes run their previous configuration.\n"), "{output}");
    fleet.assert_runs("two", &two);
    drop(taken);

    // A configuration whose servers are unreachable is rolled back.
    let dead = fleet.config("three", "").replace(&fleet.web.at.to_string(), &fleet.spare[0].to_string());
    let (code, output) = fleet.push(last, &dead, "--watch 6");
    assert!(
        code == 1 && output.contains("of backend b, 0 of 1 servers are up; before, 1 of 1 were"),
        "{output}"
    );
    fleet.assert_runs("two", &two);
    let shown = fleet.command(0, "show cluster config");
    assert!(shown.contains("pushed: version 1, ") && shown.contains("taken back: version 3: "), "{shown}");

    let output = fleet.push_ok(last, &dead, "--watch 1 --min-up 0");
    assert!(output.contains("Version 4 runs on"), "{output}");
    fleet.assert_runs("three", &dead);
    for watch in watch {
        let seen = watch.stop();
        // No request failed during the pushes.
        assert!(seen.all_answered(), "{seen:?}");
    }
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn offline_node_catches_up_and_local_edits_are_kept() {
    let mut fleet = Fleet::start(&["-W"]);
    fleet.push_ok(0, &fleet.config("two", ""), "--watch 1");
    fleet.kill(2);
    let three = fleet.config("three", "");
    let output = fleet.push_ok(0, &three, "--watch 1");
    assert!(output.contains("runs on lb1 and lb2.\n") && output.contains("\nlb3 is unreachable"), "{output}");
    fleet.start_node(2);
    fleet.assert_runs("three", &three);

    let edited = fleet.config("mine", "");
    fs::write(fleet.file(1), &edited).unwrap();
    let four = fleet.config("four", "");
    let (code, output) = fleet.push(0, &four, "--watch 1");
    assert!(code == 1 && output.contains("  haproxy.cfg: edited on lb2"), "{output}");
    assert_eq!(fs::read_to_string(fleet.file(1)).unwrap(), edited);
    fleet.push_ok(0, &four, "--watch 1 --force");
    fleet.assert_runs("four", &four);

    // After a push, the leader observes the new configuration for the `watch` period before accepting it. If
    // the leader dies during that period, the next leader must roll the configuration back.
    let leader = fleet.leader();
    let other = (leader + 1) % 3;
    let socket = fleet.socket(other);
    let five = fleet.config("five", "");
    let pushed = thread::scope(|scope| {
        // A socket has no record of the earlier pushes, so it names its base.
        let push = scope.spawn(|| push_to_socket(&socket, &five, "base 3 watch 60"));
        wait::until("the trial", || probe_once(fleet.own[leader]).as_deref() == Some("five"));
        fleet.kill(leader);
        push.join().unwrap().unwrap()
    });
    assert!(pushed.contains(&format!("lb{} does not answer any more", leader + 1)), "{pushed}");
    fleet.assert_runs("four", &four);
    fleet.start_node(leader);
    fleet.assert_runs("four", &four);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn node_that_cannot_load_the_accepted_version_reports_it_and_retries() {
    let mut fleet = Fleet::start(&["-W"]);
    fleet.push_ok(0, &fleet.config("two", ""), "--watch 1");
    fleet.kill_all(2);
    let taken = TcpListener::bind(fleet.spare[2]).unwrap();
    let three = fleet.config("three", " bind \"$MORE\"");
    fleet.push_ok(0, &three, "--watch 1");
    fleet.start_node(2);
    fleet.wait_for_output(0, "show cluster status", "does not run the accepted configuration version 2");
    assert!(fleet.command(0, "show cluster status").contains("Address already in use"));
    drop(taken);
    fleet.assert_runs("three", &three);
    fleet.wait_for_output(0, "show cluster status", "Cluster edge: OK");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn new_node_keeps_the_edit_that_the_others_run() {
    assert_new_node_keeps("edited");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn new_node_keeps_an_edit_that_has_reverted_a_push() {
    assert_new_node_keeps("one");
}

/// Gives all nodes the file that responds with `word` after a push, and reinstalls one of them.
fn assert_new_node_keeps(word: &str) {
    let mut fleet = Fleet::start(&[]);
    fleet.push_ok(0, &fleet.config("two", ""), "--watch 1");
    let edited = fleet.config(word, "");
    for index in members() {
        fleet.kill(index);
        fs::write(fleet.file(index), &edited).unwrap();
    }
    fs::remove_dir_all(fleet.data_dir(2)).unwrap();
    for index in members() {
        fleet.start_node(index);
    }
    fleet.wait_for_status(0, "quorum: yes");

    let added = format!("cluster add-node lb3 {}", fleet.link(2));
    wait::until("lb3 to be added", || fleet.command(0, &added) == "\n");
    wait::until("lb3 to install the version", || {
        fs::read_to_string(fleet.data_dir(2).join("config.mark"))
            .is_ok_and(|record| record.contains(r#""done":true"#))
    });
    fleet.assert_runs(word, &edited);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn wiped_node_does_not_block_a_push_and_syncs_when_added() {
    let mut fleet = Fleet::start(&[]);
    fleet.push_ok(0, &fleet.config("two", ""), "--watch 1");
    fleet.kill(2);
    fs::remove_dir_all(fleet.data_dir(2)).unwrap();
    fleet.start_node(2);
    let three = fleet.config("three", "");
    let output = fleet.push_ok(0, &three, "--watch 1");
    assert!(
        output.contains("runs on lb1 and lb2.\n")
            && output.contains("\nlb3 is unreachable (its node ID has changed: "),
        "{output}"
    );

    let added = format!("cluster add-node lb3 {}", fleet.link(2));
    // A follower forwards the command to the leader.
    let follower = if fleet.leader() == 0 { 1 } else { 0 };
    assert_eq!(fleet.command(follower, &added), "\n");
    fleet.assert_runs("three", &three);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn pushed_file_must_allow_a_restart() {
    let fleet = Fleet::start(&[]);
    let two = fleet.config("two", "");
    fleet.push_ok(0, &two, "--watch 1");
    for (text, error) in [
        (two.clone() + " virtual-ip 192.0.2.9 interface missing0\n", "missing0"),
        (two.replace("$PLACE/secret", "$PLACE/no-secret"), "no-secret"),
        (two.replace("global\n", "global\n user no-such-user\n"), "no-such-user"),
    ] {
        let (code, output) = fleet.push(0, &text, "--watch 1");
        assert!(code == 1 && output.contains(error) && output.contains("Nothing was changed"), "{output}");
    }

    // A pushed configuration may add a VIP and bind it. The push must succeed, although the new VIP only
    // takes effect after a restart.
    let added = fleet.config("three", " bind 192.0.2.9:8080") + " virtual-ip 192.0.2.9 bind-only\n";
    fleet.push_ok(0, &added, "--watch 1");
    fleet.assert_runs("three", &added);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn restarted_node_does_not_blame_a_version_for_servers_that_were_already_down() {
    let mut fleet = Fleet::start(&[]);
    let dead = |name: &str, option: &str| {
        format!("backend {name}\n server s 127.0.0.1:1 check inter 100ms init-state fully-down {option}\n")
    };
    let config = |word, option| fleet.config(word, &(dead("unchanged", "") + &dead("changed", option)));
    let two = config("two", "");
    let three = config("three", "maxconn 5");
    fleet.push_ok(0, &two, "--min-up 0");

    let socket = fleet.socket(0);
    let verdict = thread::scope(|scope| {
        let push = scope.spawn(|| push_to_socket(&socket, &three, "watch 15"));
        fleet.assert_runs("three", &three);
        fleet.kill(1);
        fleet.start_node(1);
        push.join().unwrap().unwrap()
    });
    assert!(verdict.contains("Version 2 runs"), "{verdict}");
    fleet.assert_runs("three", &three);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn bad_version_is_rolled_back_after_all_nodes_crash_during_its_trial() {
    let mut fleet = Fleet::start(&[]);
    let two = fleet.config("two", "");
    fleet.push_ok(0, &two, "--watch 1");

    // The test must crash all nodes before they notice that the pushed configuration is bad. Its server
    // therefore accepts connections but never responds, which keeps the first health check pending.
    let silent = layout::on_node(0, || TcpListener::bind(fleet.spare[0])).unwrap();
    let bad = fleet.config("bad", "").replace(
        &format!(" server s1 {} check inter 100ms", fleet.web.at),
        &format!(" option httpchk\n timeout check 60s\n server s1 {} check inter 1s", fleet.spare[0]),
    );
    let socket = fleet.socket(0);
    thread::scope(|scope| {
        scope.spawn(|| push_to_socket(&socket, &bad, "watch 60"));
        fleet.assert_runs("bad", &bad);
        for index in members() {
            fleet.kill(index);
        }
    });

    drop(silent);
    for index in members() {
        fleet.start_node(index);
    }
    fleet.assert_runs("two", &two);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn last_node_rolls_back_a_bad_version_and_the_others_follow() {
    let mut fleet = Fleet::start(&[]);
    let two = fleet.config("two", "");
    fleet.push_ok(0, &two, "--watch 1");

    let doomed = BackendServer::start();
    let bad = fleet.config("bad", "").replace(&fleet.web.at.to_string(), &doomed.at.to_string());
    let socket = fleet.socket(0);
    let output = thread::scope(|scope| {
        let push = scope.spawn(|| push_to_socket(&socket, &bad, "watch 15"));
        fleet.assert_runs("bad", &bad);
        for index in members().skip(1) {
            fleet.kill(index);
        }
        doomed.kill();
        fleet.assert_runs("two", &two);
        fleet.start_node(1);
        push.join().unwrap().unwrap()
    });
    assert!(output.starts_with("Rolled back version 2: as lb1 sees it"), "{output}");
    fleet.assert_runs("two", &two);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn node_without_a_quorum_does_not_confirm_its_own_version() {
    let mut fleet = Fleet::start(&[]);
    let two = fleet.config("two", "");
    fleet.push_ok(0, &two, "--watch 1");
    fleet.assert_runs("two", &two);
    for index in members().skip(1) {
        fleet.kill(index);
    }
    // This node cannot tell whether the other two have moved on to a newer version.
    let (code, output) = fleet.push(0, &two, "");
    assert!(code == 1 && output.contains("Not committed: "), "{output}");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_push_waits_for_a_leader() {
    let mut fleet = Fleet::start(&[]);
    let two = fleet.config("two", "");
    for index in members().skip(1) {
        fleet.kill(index);
    }
    wait::until("the loss of the quorum", || !fleet.command(0, "show cluster").contains("quorum: yes"));

    let mut stream = std::os::unix::net::UnixStream::connect(fleet.socket(0)).unwrap();
    let command = format!("cluster config push watch 1 <<END\n{two}\nEND\n");
    std::io::Write::write_all(&mut stream, command.as_bytes()).unwrap();
    fleet.start_node(1);
    let output = std::io::read_to_string(stream).unwrap();
    assert!(output.contains("Version 1 runs"), "{output}");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn concurrent_pushes_never_get_the_same_version() {
    let fleet = Fleet::start(&[]);
    let mut newest = ("two", 1);
    fleet.push_ok(0, &fleet.config(newest.0, ""), "--watch 1");
    let words = ["red", "green", "blue"];
    let results = thread::scope(|scope| {
        let fleet = &fleet;
        let push = |index: usize| {
            scope.spawn(move || fleet.push(index, &fleet.config(words[index], ""), "--watch 1"))
        };
        let threads: Vec<_> = members().map(push).collect();
        threads.into_iter().map(|thread| thread.join().unwrap()).collect::<Vec<_>>()
    });

    let mut accepted = 0;
    for number in 2..=4 {
        let confirmation = format!("Version {number} runs on");
        if let Some(index) = results.iter().position(|(_, output)| output.contains(&confirmation)) {
            newest = (words[index], number);
            accepted += 1;
        }
    }
    assert_eq!(results.iter().filter(|(code, _)| *code == 0).count(), accepted, "{results:?}");
    assert_eq!(newest.1, 1 + accepted, "{results:?}");
    fleet.assert_runs(newest.0, &fleet.config(newest.0, ""));
    // The rejected pushes must have released their reservations.
    fleet.push_ok(1, &fleet.config("last", ""), "--watch 1");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn push_that_needs_new_workers_is_followed_to_its_verdict() {
    let fleet = Fleet::start(&["-W"]);
    let dead = "backend dead\n server s 127.0.0.1:1 check inter 100ms";
    fleet.push_ok(0, &fleet.config("two", dead), "--watch 1 --min-up 0");
    let watch: Vec<_> = fleet.own.iter().map(|own| Watch::start(*own)).collect();
    // The new workers must know that the server was already down.
    let three = fleet.config("three", dead).replace("nbthread 1", "nbthread 2");
    fleet.push_ok(0, &three, "--watch 1");
    fleet.assert_runs("three", &three);
    assert_eq!(fleet.all_logs().matches("because 'nbthread' has changed").count(), members().len());

    let (code, output) =
        fleet.push(0, &fleet.config("four", &dead.replace(":1", ":2").replace("dead", "new")), "--watch 3");
    assert!(code == 1 && output.contains("Rolled back version 3: "), "{output}");
    fleet.assert_runs("three", &three);
    for seen in watch.into_iter().map(Watch::stop) {
        assert!(seen.all_answered(), "{seen:?}");
    }
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn node_returns_to_the_previous_version_if_its_new_worker_fails() {
    let fleet = Fleet::start(&["-W"]);
    let two = fleet.config("two", "");
    fleet.push_ok(0, &two, "--watch 1");
    let (code, output) = fleet.push(0, &(fleet.config("three", "") + " bind \"$OWN\"\n"), "--watch 5");
    assert!(code == 1 && output.contains("occupies that port"), "{output}");

    // The cluster port is bound only after the old node has stopped.
    let occupy = |index: usize| layout::on_node(index, || TcpListener::bind(fleet.spare[index])).unwrap();
    let _taken: Vec<TcpListener> = members().map(occupy).collect();
    let (code, output) = fleet.push(0, &(fleet.config("three", "") + " bind \"$MORE\"\n"), "--watch 5");
    assert!(code == 1 && output.contains("The new worker failed to start"), "{output}\n{}", fleet.all_logs());
    fleet.assert_runs("two", &two);
    let has_quorum = || members().all(|index| fleet.command(index, "show cluster").contains("quorum: yes"));
    wait::until("a quorum on all nodes", has_quorum);
    let (code, output) = fleet.push(0, &two.replace("cluster edge", "cluster other"), "");
    assert!(code == 1 && output.contains("different cluster names"), "{output}");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn failing_traffic_and_operators_roll_back_all_nodes() {
    let fleet = Fleet::start(&[]);
    let leader = fleet.leader();
    let follower = if leader == 0 { 1 } else { 0 };
    let one = fleet.config("one", "");
    let two = fleet.config("two", " http-request deny if { path -f paths.lst }");
    fs::write(fleet.path("paths.lst"), "/private\n").unwrap();
    fleet.push_ok(leader, &two, "--watch 1");
    let list = fleet.file(follower).with_file_name("paths.lst");
    assert!(list.exists());

    let visitors = crate::support::visitors::Visitors::start(fleet.own[follower]);
    let (code, output) = fleet.push(leader, &fleet.config("three if FALSE", ""), "");
    let reason = format!("on lb{}, ", follower + 1);
    let has_cause = output.contains("frontend own") && output.contains("there is no default_backend");
    assert!(code == 1 && output.contains(&reason) && has_cause, "{output}");
    drop(visitors);
    fleet.assert_runs("two", &two);

    let four = fleet.config("four", "");
    thread::scope(|scope| {
        let push = scope.spawn(|| fleet.push(leader, &four, ""));
        fleet.assert_runs("four", &four);
        assert_eq!(
            fleet.command(follower, "cluster config rollback by ann").trim(),
            "Version 3 was rolled back."
        );
        assert!(push.join().unwrap().1.contains("ann requested the rollback"));
    });

    // The follower must fetch the content from another node.
    fs::remove_dir_all(fleet.data_dir(follower).join("config.history/contents")).unwrap();
    let output = fleet.command(follower, "cluster config rollback watch 1");
    assert!(output.starts_with("Version 4 runs on"), "{output}");
    fleet.assert_runs("one", &one);
    assert!(!list.exists());
    let history = fleet.command(leader, "show cluster history");
    assert!(history.contains(&reason) && history.contains("current (a copy of version 0)"), "{history}");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn refused_handshakes_on_one_port_roll_back_all_nodes() {
    let fleet = Fleet::start(&[]);
    let leader = fleet.leader();
    let follower = if leader == 0 { 1 } else { 0 };
    let two = fleet.config("two", " bind \"$MORE\"");
    fleet.push_ok(leader, &two, "--watch 1");
    fs::write(fleet.path("site.pem"), crate::support::pki::self_signed("site.test", 1)).unwrap();

    // All requests come from one address, which the frontend's other port still serves.
    let _served = crate::support::visitors::Visitors::start(fleet.own[follower]);
    let _refused = crate::support::visitors::Visitors::start(fleet.spare[follower]);
    let encrypted = two.replace("bind \"$MORE\"", "bind \"$MORE\" ssl crt \"$PLACE/site.pem\"");
    // With `denials`, the frontend's share of refusals may be the first evidence.
    let port = fleet.spare[follower].to_string();
    for (options, object) in
        [("--watch 10", port.as_str()), ("--watch 10 --rollback-on denials", "frontend own")]
    {
        let (code, output) = fleet.push(leader, &encrypted, options);
        let place = format!("on lb{}, ", follower + 1);
        assert!(
            code == 1 && [&place, object, "SSL handshake failure"].iter().all(|part| output.contains(*part)),
            "{output}"
        );
        fleet.assert_runs("two", &two);
    }
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn restarted_node_detects_a_lockout_with_the_baseline_of_the_others() {
    let mut fleet = Fleet::start(&[]);
    let two = fleet.config("two", "");
    fleet.push_ok(0, &two, "--watch 1");

    let _visitors = crate::support::visitors::Visitors::start(fleet.own[1]);
    let denying = two.replace("return status 200", "return status 403");
    let socket = fleet.socket(0);
    let verdict = thread::scope(|scope| {
        let push = scope.spawn(|| push_to_socket(&socket, &denying, "watch 40"));
        for index in members() {
            wait::for_value(denying.as_str(), || fs::read_to_string(fleet.file(index)).unwrap());
        }
        fleet.kill(1);
        fleet.start_node(1);
        push.join().unwrap().unwrap()
    });
    assert!(verdict.contains("Rolled back") && verdict.contains("are locked out"), "{verdict}");
    fleet.assert_runs("two", &two);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn server_that_passes_its_checks_but_is_still_rising_causes_no_rollback() {
    let fleet = Fleet::start(&[]);
    let rising =
        format!("backend r\n server s {} check inter 100ms rise 9999 init-state fully-down", fleet.web.at);
    fleet.push_ok(0, &fleet.config("two", &rising), "--watch 18");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn node_that_missed_a_push_serves_no_request_with_its_old_rules() {
    let mut fleet = Fleet::start(&["-W"]);
    fleet.kill(2);
    fleet.push_ok(0, &fleet.config("two", ""), "--watch 1");

    let own = fleet.own[2];
    let first_response = thread::spawn(move || {
        let request = || lb_harness::http_request(own, "GET /", &[], "").ok();
        wait::for_some("a response", request).text()
    });
    fleet.start_node(2);
    assert_eq!(first_response.join().unwrap(), "two");
}

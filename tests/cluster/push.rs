//! `lb cluster push` on three nodes: a configuration that is accepted, rejected by one node, rolled
//! back, or applied late by a node that was down.

use crate::cluster::site::LIMIT;
use crate::cluster::watch::{Watch, ask};
use crate::cluster::web::Web;
use lb_harness::{Launch, Proxy, command, eventually, loopback};
use nix::sys::signal::Signal;
use std::fs;
use std::net::{SocketAddr, TcpListener};
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::Command;
use std::thread;
use tempfile::TempDir;

struct Fleet {
    dir: TempDir,
    own: Vec<SocketAddr>,
    links: Vec<SocketAddr>,
    /// A spare address per node, available to the configuration as `$MORE`.
    more: Vec<SocketAddr>,
    /// The `cluster` section, which is the same in every configuration version.
    section: String,
    web: Web,
    nodes: Vec<Option<Proxy>>,
    args: &'static [&'static str],
}

impl Fleet {
    fn start(args: &'static [&'static str]) -> Self {
        let dir = tempfile::Builder::new().prefix("lbp").tempdir().unwrap();
        fs::write(dir.path().join("secret"), "shared by these three alone").unwrap();
        let ports = || (0..3).map(|_| loopback::free_port().unwrap()).collect::<Vec<_>>();
        let links = ports();
        let nodes: String =
            (1..).zip(&links).map(|(number, link)| format!(" node lb{number} {link}\n")).collect();
        let section = format!(
            "cluster edge\n{nodes} data-dir \"$PLACE/$NODE\"\n secret-file \"$PLACE/secret\"\n shared-config on\n \
             election-timeout 500ms 1s\n heartbeat 100ms\n"
        );
        let (own, more, web) = (ports(), ports(), Web::start());
        let mut fleet = Self { dir, own, links, more, section, web, nodes: vec![None, None, None], args };
        for index in 0..3 {
            let file = fleet.file(index);
            fs::create_dir(file.parent().unwrap()).unwrap();
            fs::write(&file, fleet.text("one", "")).unwrap();
            fs::set_permissions(&file, fs::Permissions::from_mode(0o640)).unwrap();
            fleet.start_node(index);
        }
        fleet
    }

    /// Returns a configuration whose frontend responds with `word`.
    fn text(&self, word: &str, lines: &str) -> String {
        format!(
            "global\n localpeer \"$NODE\"\n nbthread 1\n stats socket \"$PLACE/$NODE.sock\" level admin cluster-write\n\
             defaults\n mode http\n timeout client 5s\n timeout connect 5s\n timeout server 5s\n\
             frontend own\n bind \"$OWN\"\n http-request return status 200 content-type text/plain string {word}\n{lines}\n\
             backend b\n server s1 {} check inter 100ms\n{}",
            self.web.at, self.section
        )
    }

    fn file(&self, index: usize) -> PathBuf {
        self.dir.path().join(format!("at{index}/haproxy.cfg"))
    }

    fn start_node(&mut self, index: usize) {
        // Run each node in its own directory, so that messages show the same relative path.
        let folder = self.dir.path().join(format!("at{index}"));
        let launch =
            Launch::server(crate::lb()).arg("-db").arg("-C").arg(folder).arg("-f").arg("haproxy.cfg");
        let launch = self.args.iter().fold(launch, |launch, word| launch.arg(word));
        let launch = launch
            .env("NODE", format!("lb{}", index + 1))
            .env("OWN", self.own[index].to_string())
            .env("MORE", self.more[index].to_string())
            .env("PLACE", self.dir.path());
        self.nodes[index] = Some(launch.listening_on(self.own[index]).start().unwrap());
    }

    fn kill(&mut self, index: usize) {
        let mut node = self.nodes[index].take().unwrap();
        node.signal(Signal::SIGKILL).unwrap();
        node.wait(LIMIT).expect("it does not end");
    }

    fn socket(&self, index: usize) -> PathBuf {
        self.dir.path().join(format!("lb{}.sock", index + 1))
    }

    fn shown(&self, index: usize, line: &str) -> String {
        command(&self.socket(index), line, LIMIT).unwrap_or_default()
    }

    /// Pushes the configuration `text` through node `index`. Returns the exit code and output.
    fn push(&self, index: usize, text: &str, options: &str) -> (i32, String) {
        let file = self.dir.path().join(format!("new{index}"));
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
    fn push_well(&self, index: usize, text: &str, options: &str) -> String {
        let mut said = String::new();
        let done = eventually(LIMIT, || {
            let (code, text) = self.push(index, text, options);
            said = text;
            code == 0 || !said.contains("Not committed")
        });
        assert!(
            done && said.contains("\nVersion ") || said.starts_with("Version "),
            "{said}\n{}",
            self.told()
        );
        said
    }

    fn told(&self) -> String {
        self.nodes.iter().flatten().map(Proxy::stderr).collect()
    }

    /// Asserts that every running node responds with `word` and that its configuration file
    /// contains `text`.
    fn assert_runs(&self, word: &str, text: &str) {
        for index in (0..3).filter(|index| self.nodes[*index].is_some()) {
            let runs = eventually(LIMIT, || ask(self.own[index]).as_deref() == Some(word));
            assert!(runs, "lb{} does not answer with {word}\n{}", index + 1, self.told());
            let same = eventually(LIMIT, || fs::read_to_string(self.file(index)).unwrap() == text);
            assert!(same, "lb{}: {}", index + 1, fs::read_to_string(self.file(index)).unwrap());
        }
    }

    fn leader(&self) -> usize {
        let mut leader = None;
        let found = eventually(LIMIT, || {
            leader = (0..3).find(|index| self.shown(*index, "show cluster").contains(", leader, term"));
            leader.is_some()
        });
        assert!(found, "nobody leads\n{}", self.told());
        leader.unwrap()
    }
}

#[test]
fn all_nodes_take_a_file_or_none_does() {
    let fleet = Fleet::start(&[]);
    let watch: Vec<_> = fleet.own.iter().map(|own| Watch::waiting(*own, LIMIT)).collect();
    let two = fleet.text("two", "");
    let said = fleet.push_well(0, &two, "--watch 1");
    assert!(said.contains("Version 1 runs on lb1, lb2 and lb3."), "{said}");
    fleet.assert_runs("two", &two);
    assert_eq!(fs::metadata(fleet.file(1)).unwrap().permissions().mode() & 0o777, 0o640);
    let (code, said) = fleet.push(1, &two, "");
    assert!(code == 0 && said.contains("Version 1 runs on lb1, lb2 and lb3 already."), "{said}");

    // Reject an unknown keyword, then a configuration that omits one of the nodes.
    let (code, said) = fleet.push(1, &fleet.text("three", " blind *:80"), "");
    assert!(code == 1 && said.contains("lb1, lb2 and lb3 refuse the file:\n[ALERT]"), "{said}");
    assert!(said.contains("unknown keyword 'blind'") && said.ends_with("Nothing was changed.\n"), "{said}");
    let (code, said) = fleet.push(1, &fleet.text("three", "").replace(" node lb3 ", " node lb9 "), "");
    assert!(code == 1 && said.contains("lb3 refuses the file"), "{said}");

    // A bind failure on one node only appears when that node loads the configuration.
    let taken = TcpListener::bind(fleet.more[1]).unwrap();
    let (code, said) = fleet.push(0, &fleet.text("three", " bind \"$MORE\""), "--watch 1");
    assert!(code == 1 && said.contains("lb2 cannot load it:\n"), "{said}");
    assert!(said.contains("cannot bind socket (Address already in use)"), "{said}");
    assert!(said.ends_with("All nodes run what they ran before.\n"), "{said}");
    fleet.assert_runs("two", &two);
    drop(taken);

    // A configuration whose servers are unreachable is rolled back.
    let dead = fleet.text("three", "").replace(&fleet.web.at.to_string(), &fleet.more[0].to_string());
    let (code, said) = fleet.push(2, &dead, "--watch 6");
    assert!(code == 1 && said.contains("of backend b, 0 of 1 servers are up; before, 1 of 1 were"), "{said}");
    fleet.assert_runs("two", &two);
    let shown = fleet.shown(0, "show cluster config");
    assert!(shown.contains("pushed: version 1, ") && shown.contains("taken back: version 3: "), "{shown}");
    let said = fleet.push_well(2, &dead, "--watch 1 --min-up 0");
    assert!(said.contains("Version 4 runs on"), "{said}");
    fleet.assert_runs("three", &dead);
    for watch in watch {
        let seen = watch.stop();
        // No request failed during the pushes.
        assert!(seen.all_answered(), "{seen:?}");
    }
}

#[test]
fn a_node_that_was_away_makes_up_for_it_and_edits_are_kept() {
    let mut fleet = Fleet::start(&["-W"]);
    fleet.push_well(0, &fleet.text("two", ""), "--watch 1");
    fleet.kill(2);
    let three = fleet.text("three", "");
    let said = fleet.push_well(0, &three, "--watch 1");
    assert!(said.contains("runs on lb1 and lb2.\nlb3 does not answer"), "{said}");
    fleet.start_node(2);
    fleet.assert_runs("three", &three);

    let edited = fleet.text("mine", "");
    fs::write(fleet.file(1), &edited).unwrap();
    let four = fleet.text("four", "");
    let (code, said) = fleet.push(0, &four, "--watch 1");
    assert!(code == 1 && said.contains("at1/haproxy.cfg was edited by hand since version 2"), "{said}");
    assert_eq!(fs::read_to_string(fleet.file(1)).unwrap(), edited);
    fleet.push_well(0, &four, "--watch 1 --force");
    fleet.assert_runs("four", &four);

    // If the leader dies while a version is on trial, the next leader detects this and rolls the
    // version back.
    let leader = fleet.leader();
    let other = (leader + 1) % 3;
    let (socket, five) = (fleet.socket(other), fleet.text("five", ""));
    let pushed = thread::scope(|scope| {
        let push = scope
            .spawn(|| command(&socket, &format!("cluster config push watch 60 <<E\n{five}E"), LIMIT * 4));
        let tried = eventually(LIMIT, || ask(fleet.own[leader]).as_deref() == Some("five"));
        assert!(tried, "{}", fleet.told());
        let mut node = fleet.nodes[leader].take().unwrap();
        node.signal(Signal::SIGKILL).unwrap();
        node.wait(LIMIT).expect("it does not end");
        push.join().unwrap().unwrap()
    });
    assert!(pushed.contains(&format!("lb{} does not answer any more", leader + 1)), "{pushed}");
    fleet.assert_runs("four", &four);
    fleet.start_node(leader);
    fleet.assert_runs("four", &four);
}

#[test]
fn a_node_that_lost_its_data_holds_up_no_push_and_takes_the_file_once_it_is_added() {
    let mut fleet = Fleet::start(&[]);
    fleet.push_well(0, &fleet.text("two", ""), "--watch 1");
    fleet.kill(2);
    fs::remove_dir_all(fleet.dir.path().join("lb3")).unwrap();
    fleet.start_node(2);
    let three = fleet.text("three", "");
    let said = fleet.push_well(0, &three, "--watch 1");
    assert!(said.contains("runs on lb1 and lb2.\nlb3 does not answer (not the node that it was: "), "{said}");
    let added = format!("cluster add-node lb3 {}", fleet.links[2]);
    // A follower forwards the command to the leader.
    let follower = usize::from(fleet.leader() == 0);
    assert_eq!(fleet.shown(follower, &added), "\n");
    fleet.assert_runs("three", &three);
}

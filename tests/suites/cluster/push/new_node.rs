//! A node that is added later starts with other files than the cluster did, and must use the cluster's version 0.

use super::Fleet;
use crate::support::cluster::layout::members;
use lb_harness::wait;
use std::fs;

const NEW: usize = 2;

impl Fleet {
    /// Gives every node the configuration that responds with `word`, without a push.
    fn edit_all(&self, word: &str) {
        let text = self.config(word, "");
        for index in members() {
            fs::write(self.file(index), &text).unwrap();
            self.reload(index);
        }
        self.assert_runs(word, &text);
    }

    /// Sets up lb3 again, with its current files and an empty data directory.
    fn replace_node(&mut self) {
        self.kill_all(NEW);
        fs::remove_dir_all(self.data_dir(NEW)).unwrap();
        self.start_node(NEW);
        let added = format!("cluster add-node lb3 {}", self.link(NEW));
        wait::until("lb3 to be added", || self.command(0, &added) == "\n");
        for index in members() {
            self.wait_for_output(index, "show cluster status", "Cluster edge: OK");
        }
    }

    fn roll_back(&self, index: usize) {
        let output = self.command(index, "cluster config rollback watch 1");
        assert!(output.contains("runs on lb1, lb2 and lb3."), "{output}");
    }
}

/// Changes a line that is far from the response.
fn with_slower_checks(text: &str) -> String {
    text.replace("check inter 100ms", "check inter 200ms")
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn reverted_edit_neither_blocks_a_push_nor_returns_with_a_rollback() {
    for sender in [0, NEW] {
        let mut fleet = Fleet::start(&["-W"]);
        fleet.edit_all("edited");
        fleet.replace_node();
        fleet.edit_all("one");

        let two = fleet.config("two", "");
        fleet.push_ok(sender, &two, "--watch 1");
        fleet.assert_runs("two", &two);
        fleet.roll_back(sender);
        fleet.assert_runs("one", &fleet.config("one", ""));
    }
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn rollback_keeps_the_edit_with_which_a_node_was_set_up() {
    let mut fleet = Fleet::start(&["-W"]);
    fleet.edit_all("edited");
    fleet.replace_node();

    let edited = fleet.config("edited", "");
    fleet.push_ok(0, &with_slower_checks(&edited), "--watch 1");
    fleet.roll_back(0);
    fleet.assert_runs("edited", &edited);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn copy_of_version_0_cannot_undo_a_push_through_a_new_node() {
    let mut fleet = Fleet::start(&[]);
    let two = fleet.config("two", "");
    fleet.push_ok(0, &two, "--watch 1");
    fleet.replace_node();
    wait::until("lb3 to install the version", || fleet.data_dir(NEW).join("config.mark").exists());

    fs::remove_dir_all(fleet.path(".lb")).unwrap();
    fs::create_dir(fleet.path(".lb")).unwrap();
    fs::copy(fleet.file(0).with_file_name(".lb/0"), fleet.path(".lb/0")).unwrap();
    let (code, output) = fleet.push(NEW, &with_slower_checks(&fleet.config("one", "")), "--watch 1");
    assert!(code == 1 && output.contains("your copy lacks another push"), "{output}");
    fleet.assert_runs("two", &two);
}

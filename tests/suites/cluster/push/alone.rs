//! `lb cluster store` and uploads to the HTTP API on a node that serves without a quorum.

use super::Fleet;
use crate::support::cluster::layout::members;
use crate::tls::ca::TestCa;
use crate::tls::client::Client;
use lb_harness::{http_request, wait};
use std::fs;
use std::path::Path;
use std::process::Command;

const LONE: usize = 0;
const BANS: &str = "192.0.2.1\n";

impl Fleet {
    /// Starts the nodes with `certificate` and a list, and leaves one of them to serve alone.
    fn start_lone_node(certificate: &Path) -> Self {
        let lines = "frontend secure
            bind \"$MORE\" ssl crt site.pem
            http-request deny if { src -f banned.lst }";
        Self::start_lone_node_with(lines, &[("site.pem", &fs::read_to_string(certificate).unwrap())])
    }

    /// Like [`Self::start_lone_node`], with the sections `lines`, the list and further `files`.
    fn start_lone_node_with(lines: &str, files: &[(&str, &str)]) -> Self {
        let mut fleet = Self::new(&["-W"]);
        let text = fleet.config("one", lines) + " virtual-ip 192.0.2.8 bind-only\n";
        for index in members() {
            let file = fleet.file(index);
            fs::write(&file, &text).unwrap();
            fs::write(file.with_file_name("banned.lst"), BANS).unwrap();
            for (name, content) in files {
                fs::write(file.with_file_name(name), content).unwrap();
            }
        }
        fleet.start_all();

        for index in members().skip(1) {
            fleet.kill_all(index);
        }
        fleet.wait_for_output(LONE, "cluster serve-alone on force", "serves the VIPs alone");
        fleet
    }

    /// Runs `lb cluster store` on the lone node. Returns the exit code and output.
    fn store(&self, name: &str, content: &Path) -> (i32, String) {
        let stored = Command::new(crate::lb())
            .args(["cluster", "store", "--socket"])
            .arg(self.socket(LONE))
            .arg(name)
            .arg(content)
            .output()
            .unwrap();
        (stored.status.code().unwrap(), String::from_utf8([stored.stdout, stored.stderr].concat()).unwrap())
    }

    fn served_name(&self, index: usize) -> String {
        Client::default().served_name(self.spare[index]).unwrap_or_default()
    }
}

#[test]
fn a_lone_node_accepts_stores_and_passes_them_on_when_the_quorum_is_back() {
    let folder = tempfile::tempdir().unwrap();
    let ca = TestCa::new(folder.path(), "ca").unwrap();
    let mut fleet = Fleet::start_lone_node(&ca.issue("old", &["old.test"], 9).unwrap());

    let (code, output) = fleet.store("site.pem", &ca.issue("expired", &["old.test"], 0).unwrap());
    assert!(code == 1 && output.contains("clients would reject the certificate"), "{output}");
    let malformed = folder.path().join("malformed.lst");
    fs::write(&malformed, "no address\n").unwrap();
    let (code, output) = fleet.store("banned.lst", &malformed);
    assert!(code == 1 && !output.contains("Not committed"), "{output}");
    let list = fleet.file(LONE).with_file_name("banned.lst");
    assert_eq!(fs::read_to_string(&list).unwrap(), BANS);

    let renewed = ca.issue("renewed", &["new.test", "old.test"], 9).unwrap();
    fs::write(&list, format!("{BANS}192.0.2.2\n")).unwrap();
    for (name, content) in [("site.pem", &renewed), ("banned.lst", &list)] {
        let (code, output) = fleet.store(name, content);
        assert!(code == 0 && output.contains("Stored on lb1 only"), "{output}");
    }
    assert_eq!(fleet.served_name(LONE), "new.test");
    assert!(fleet.command(LONE, "show acl banned.lst").contains("192.0.2.2"));

    for index in members().skip(1) {
        fleet.start_node(index);
    }
    for index in members() {
        wait::until("the renewed certificate", || fleet.served_name(index) == "new.test");
        fleet.wait_for_output(index, "show acl banned.lst", "192.0.2.2");
        let installed = fleet.file(index).with_file_name("site.pem");
        assert_eq!(fs::read(installed).unwrap(), fs::read(&renewed).unwrap());
    }
    fleet.wait_for_output(LONE, "show cluster history", "Stored without a quorum");
}

#[test]
fn a_lone_node_accepts_an_upload_and_passes_it_on_when_the_quorum_is_back() {
    let lines = "userlist api
            group admin
            user admin insecure-password secret groups admin
        frontend api
            bind \"$MORE\"
            http-request set-header x-value %[path,map(paths.map)]
            http-request use-service api";
    let mut fleet = Fleet::start_lone_node_with(lines, &[("paths.map", "/ old\n")]);

    let request = "PUT /v3/services/haproxy/storage/maps/paths.map?skip_reload=true";
    let headers = ["Authorization: Basic YWRtaW46c2VjcmV0", "Content-Type: text/plain"];
    let response = http_request(fleet.spare[LONE], request, &headers, "/ new\n").unwrap();
    assert_eq!(response.status, 204, "{}", String::from_utf8_lossy(&response.body));
    assert!(fleet.command(LONE, "show map paths.map").contains("/ new"));

    for index in members().skip(1) {
        fleet.start_node(index);
    }
    for index in members() {
        fleet.wait_for_output(index, "show map paths.map", "/ new");
    }
}

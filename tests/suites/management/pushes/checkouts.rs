//! What a push takes from a checkout, and what the checkout must contain.

use super::{CONFIG, push, run, start};
use crate::support::TIMEOUT;
use crate::support::client::get;
use crate::support::pki::{Ca, self_signed};
use crate::support::site::Site;
use lb_harness::debian::Tool;
use openssl::ssl::{SslConnector, SslFiletype, SslMethod, SslVerifyMode};
use openssl::x509::X509;
use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::Command;

const QUICK: &str = "--watch 1 --rollback-on none";
const DENY: &str = "http-request deny if { path /admin }";

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_stale_checkout_is_refused_until_it_has_the_other_push() {
    let (site, text) = start();
    push(&site, &text, QUICK, 0, "Version 1 runs.");
    let guarded = text.replace("#RULE", DENY);
    site.write("colleague/haproxy.cfg", &guarded);
    run(&site, &format!("push {QUICK} ../colleague/haproxy.cfg"), 0, "Version 2 runs.");

    let refusal =
        "Nothing was changed, because your copy lacks another push:\n  haproxy.cfg: changed in version 2";
    push(&site, &text.replace("#GLOBAL", "maxconn 50"), QUICK, 1, refusal);
    assert_eq!(get(site.at[0], "/admin", &[]).status, 403);
    push(&site, &guarded.replace("#GLOBAL", "maxconn 50"), QUICK, 0, "Version 3 runs.");
    assert!(site.path("new/.lb/.gitignore").exists());
}

#[test]
fn a_first_push_needs_force_to_replace_a_certificate_or_remove_entries() {
    let mut site = Site::new();
    site.write("site.pem", self_signed("site.test", 2));
    site.write("maps/words", "/word one\n/other two\n");
    site.start(&CONFIG.replace("#RULE", "bind <2> ssl crt site.pem"));
    let text = fs::read_to_string(site.path("haproxy.cfg")).unwrap();
    site.write("new/site.pem", self_signed("site.test", 1));
    site.write("new/maps/words", "/word one\n");

    push(&site, &text, QUICK, 1, "that your copy lacks:\n  maps/words\n  site.pem\n");
    assert!(site.cli("show ssl cert site.pem").contains("Serial: 02\n"));
    push(
        &site,
        &text,
        &format!("{QUICK} --force"),
        0,
        "discarded changes to site.pem; the file was saved as",
    );
    assert!(site.cli("show ssl cert site.pem").contains("Serial: 01\n"));
    assert_eq!(fs::read_to_string(site.path("maps/words")).unwrap(), "/word one\n");
}

#[test]
fn a_first_push_of_the_installed_files_needs_no_force() {
    let mut site = Site::new();
    site.write("site.pem", self_signed("site.test", 1));
    site.write("maps/words", "/word one\n/other two\n");
    site.start(&CONFIG.replace("#RULE", "bind <2> ssl crt site.pem"));
    site.write("site.pem", self_signed("site.test", 2));
    site.write("maps/words", "/word one\n");
    // Delete the record of the last push, so that this push cannot rely on it.
    fs::remove_dir_all(site.path(".lb")).unwrap();

    run(&site, &format!("push {QUICK} ../haproxy.cfg"), 0, "maps/words: 0 entries added, 1 removed");
    assert!(site.cli("show ssl cert site.pem").contains("Serial: 02\n"));
    assert!(!site.cli("show map maps/words").contains("/other"));
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn an_older_commit_needs_force() {
    let Some(git) = (Tool { program: "git", package: "git" }).require() else { return };
    let (site, text) = start();
    // Like shallow clones, the repositories have no commit in common.
    let commit = |name: &str, year: u16, config: &str| {
        site.write(&format!("{name}/haproxy.cfg"), config);
        for words in
            ["init -q", "add .", "-c user.name=a -c user.email=a@a.test -c commit.gpgsign=false commit -qm a"]
        {
            let mut command = Command::new(&git);
            command.args(words.split(' ')).current_dir(site.path(name));
            command.env("GIT_COMMITTER_DATE", format!("{year}-01-01T00:00:00Z"));
            assert!(command.status().unwrap().success());
        }
    };
    let status = || get(site.at[0], "/admin", &[]).status;
    commit("older", 2020, &text);
    commit("newer", 2021, &text.replace("#RULE", DENY));
    commit("newest", 2022, &text);

    run(&site, &format!("push {QUICK} ../newer/haproxy.cfg"), 0, "Version 1 runs.");
    run(&site, &format!("push {QUICK} ../older/haproxy.cfg"), 1, "your git commit is older");
    assert_eq!(status(), 403);
    run(&site, &format!("push {QUICK} ../newest/haproxy.cfg"), 0, "Version 2 runs.");
    assert_eq!(status(), 200);

    fs::remove_dir_all(site.path("newer/.lb")).unwrap();
    run(&site, &format!("push {QUICK} ../newer/haproxy.cfg"), 1, "your git commit is older");
    run(&site, &format!("push {QUICK} --force ../newer/haproxy.cfg"), 0, "Version 3 runs.");
    assert_eq!(status(), 403);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_checkout_is_refused_until_it_has_the_loaded_hot_fix() {
    let (site, text) = start();
    site.reload(&format!("{}{}", CONFIG.replace("#RULE", DENY), super::visitors::origin(site.at[1])));
    let changed = text.replace("#GLOBAL", "maxconn 50");

    let refusal = "Nothing was changed, because others have changed the same files:\n  haproxy.cfg: ";
    push(&site, &changed, QUICK, 1, refusal);
    assert_eq!(get(site.at[0], "/admin", &[]).status, 403);
    push(&site, &changed.replace("#RULE", DENY), QUICK, 0, "Version 2 runs.");
    run(&site, "history", 0, "store of haproxy.cfg: Edited on the nodes");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn an_unrestricted_push_sends_lists_and_further_configuration_files() {
    let backend = |name: &str, status: u16| format!("backend {name}\n http-request return status {status}\n");
    let mut site = Site::new();
    site.write("banned.lst", "/old\n");
    site.write("conf.d/app.cfg", backend("app", 200));
    site.write("conf.d/old.cfg", backend("old", 200));
    let config = "global
            shared-config on
            stats socket unix@push.sock level admin cluster-write
        frontend web
            bind <0>
            http-request deny if { path -f banned.lst }
            use_backend %[path,field(2,/)]";
    site.start_with(config, |launch| launch.arg("-f").arg("conf.d"));
    let text = fs::read_to_string(site.path("haproxy.cfg")).unwrap();
    let statuses = || ["/app", "/old", "/added", "/banned"].map(|path| get(site.at[0], path, &[]).status);
    assert_eq!(statuses(), [200, 403, 503, 503]);

    site.write("new/banned.lst", "/banned\n");
    site.write("new/conf.d/app.cfg", backend("app", 201));
    site.write("new/conf.d/added.cfg", backend("added", 202));
    push(&site, &text, &format!("{QUICK} --no-files"), 0, "Version 1 runs.");
    assert_eq!(statuses(), [200, 403, 503, 503]);
    push(&site, &text, QUICK, 0, "Version 2 runs.");
    assert_eq!(statuses(), [201, 503, 202, 403]);
    assert!(!site.path("conf.d/old.cfg").exists());
    push(&site, &text, &format!("{QUICK} --files"), 0, "Version 2 runs already.");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_ca_that_is_deleted_from_a_directory_is_no_longer_trusted() {
    let mut site = Site::new();
    let remaining = X509::from_pem(&self_signed("partner.test", 1)).unwrap().to_pem().unwrap();
    site.write("partners/remaining.pem", &remaining);
    site.write("new/partners/remaining.pem", &remaining);
    let client = Ca::new(site.directory(), "partners/former.pem").issue("client.test", 2);
    site.write("site.pem", self_signed("site.test", 1));
    site.start(
        "global
             shared-config restricted
             stats socket unix@push.sock level admin cluster-write
         frontend web
             bind <0> ssl crt site.pem verify required ca-file partners
             http-request return status 200",
    );
    assert!(is_served(site.at[0], &client));

    let text = fs::read_to_string(site.path("haproxy.cfg")).unwrap();
    push(&site, &text, QUICK, 1, "that your copy lacks:\n  partners/former.pem\n");
    site.write("new/partners/former.pem", fs::read(site.path("partners/former.pem")).unwrap());
    push(&site, &text, QUICK, 0, "Version 1 runs.");
    assert!(is_served(site.at[0], &client));

    fs::remove_file(site.path("new/partners/former.pem")).unwrap();
    push(&site, &text, QUICK, 0, "Version 2 runs.");
    assert!(!site.path("partners/former.pem").exists());
    assert!(!is_served(site.at[0], &client));
}

/// Returns whether a request succeeds with the client certificate and key in the file `identity`.
fn is_served(address: SocketAddr, identity: &Path) -> bool {
    let mut connector = SslConnector::builder(SslMethod::tls()).unwrap();
    connector.set_verify(SslVerifyMode::NONE);
    connector.set_certificate_file(identity, SslFiletype::PEM).unwrap();
    connector.set_private_key_file(identity, SslFiletype::PEM).unwrap();
    let stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    let Ok(mut stream) = connector.build().connect("site.test", stream) else { return false };

    // In TLS 1.3, the client's handshake ends before the server has checked its certificate.
    let mut start = [0; 12];
    stream.write_all(b"GET / HTTP/1.1\r\nhost: site.test\r\n\r\n").is_ok()
        && stream.read_exact(&mut start).is_ok()
        && &start == b"HTTP/1.1 200"
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_copy_of_the_first_installed_directory_cannot_undo_a_push() {
    let (site, text) = start();
    site.write("copy/.lb/0", fs::read(site.path(".lb/0")).unwrap());
    site.write("copy/haproxy.cfg", text.replace("#GLOBAL", "maxconn 50"));
    push(&site, &text.replace("#RULE", DENY), QUICK, 0, "Version 1 runs.");
    run(&site, &format!("push {QUICK} ../copy/haproxy.cfg"), 1, "your copy lacks another push");
    assert_eq!(get(site.at[0], "/admin", &[]).status, 403);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_loaded_error_page_is_recorded_but_a_state_file_is_not() {
    let page = |text: &str| format!("HTTP/1.0 503 Unavailable\r\nContent-Type: text/plain\r\n\r\n{text}");
    let config = "global
            shared-config restricted
            stats socket unix@push.sock level admin cluster-write
            server-state-file servers.txt
        frontend web
            bind <0>
            errorfile 503 503.http
            default_backend app
        backend app
            load-server-state-from-file global";
    let mut site = Site::new();
    site.write("503.http", page("old"));
    site.write("servers.txt", "1\n");
    site.start(config);
    site.write("503.http", page("new"));
    site.write("servers.txt", "1\n# saved\n");
    site.reload(config);

    site.write("new/servers.txt", "1\n# of another machine\n");
    push(&site, &fs::read_to_string(site.path("haproxy.cfg")).unwrap(), QUICK, 0, "Version 2 runs.");
    run(&site, "history", 0, "store of 503.http: Edited on the nodes");
    assert_eq!(fs::read_to_string(site.path("servers.txt")).unwrap(), "1\n# saved\n");
}

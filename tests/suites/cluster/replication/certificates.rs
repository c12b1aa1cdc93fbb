//! Replication of certificates and TLS ticket keys, which bypasses the Raft log.

use crate::cluster::replication::trio::{ALL, Trio};
use crate::support::cluster::layout::{self, members};
use crate::tls::acme::server as acme;
use crate::tls::ca::TestCa;
use crate::tls::client::Client;
use lb_harness::{http_request, wait};
use nix::sys::signal::Signal;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// Adds two frontends to each node. One accepts TLS with the certificate in `file`. The other accepts plain
/// HTTP and forwards it to node 0's TLS frontend. Returns the TLS addresses and the plain addresses.
fn add_tls_frontends(trio: &mut Trio, file: &Path) -> (Vec<SocketAddr>, Vec<SocketAddr>) {
    let at = layout::free_ports();
    let through = layout::free_ports();
    for index in members() {
        let lines = format!(
            "listen through
                 bind {}
                 http-reuse never
                 server s {} ssl verify none
             frontend secure
                 bind {} ssl crt {}
                 http-request return status 200 content-type text/plain lf-string \"%[ssl_fc_is_resumed]\"\n",
            through[index],
            at[0],
            at[index],
            file.display()
        );
        trio.set_backend_lines(index, &lines);
        trio.reload(index);
    }
    trio.settle();
    (at, through)
}

fn served_name(at: SocketAddr) -> String {
    Client::default().served_name(at).unwrap_or_default()
}

#[test]
fn committed_certificate_is_served_by_all_nodes() {
    let folder = tempfile::tempdir().unwrap();
    let ca = TestCa::new(folder.path(), "ca").unwrap();
    let file = ca.issue("site", &["old.test"], 9).unwrap();
    let mut trio = Trio::start();
    let (at, _) = add_tls_frontends(&mut trio, &file);
    assert_eq!(at.iter().map(|at| served_name(*at)).collect::<Vec<_>>(), vec!["old.test"; at.len()]);

    let new = std::fs::read_to_string(ca.issue("new", &["new.test"], 9).unwrap()).unwrap();
    trio.command(1, &format!("set ssl cert {} <<\n{new}\n", file.display()));
    let answer = trio.command(1, &format!("commit ssl cert {}", file.display()));
    assert!(answer.contains("Success!"), "{answer}");
    let all_show = |name: &str| at.iter().all(|at| served_name(*at) == name);
    wait::until("the new certificate", || all_show("new.test"));

    // A restarted node receives the new certificate, and a reload does not revert to the older
    // file.
    trio.kill(layout::last());
    trio.start_node(layout::last());
    trio.reload(0);
    wait::until("the new certificate", || all_show("new.test"));

    // Restart the nodes one by one. A node reports ready only once it has received the replicated
    // certificate, so a rolling restart cannot lose that certificate.
    for index in members() {
        trio.kill(index);
        trio.start_node(index);
        trio.wait_until_ready(index);
        assert_eq!(served_name(at[index]), "new.test");
    }

    let newer = ca.issue("newer", &["newer.test"], 9).unwrap();
    std::fs::copy(newer, &file).unwrap();
    trio.reload(0);
    wait::for_value("newer.test", || served_name(at[0]));
    trio.wait_for_output(1, "show cluster config", &format!("lb1 differs certificate {}\n", file.display()));

    // The private key must not be in any node's Raft log.
    let key = new.split("PRIVATE KEY-----").nth(1).unwrap().trim().as_bytes()[40..80].to_vec();
    for index in members() {
        let kept = std::fs::read(trio.data_dir(index).join("log.redb")).unwrap();
        assert!(!kept.windows(key.len()).any(|bytes| bytes == key));
    }
}

fn commit(trio: &Trio, name: &Path, content: &Path) {
    let pem = std::fs::read_to_string(content).unwrap();
    trio.command(0, &format!("set ssl cert {} <<\n{pem}\n", name.display()));
    let answer = trio.command(0, &format!("commit ssl cert {}", name.display()));
    assert!(answer.contains("Success!"), "{answer}");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn an_edit_ends_a_committed_certificate_on_the_nodes_that_have_its_file_already() {
    let folder = tempfile::tempdir().unwrap();
    let ca = TestCa::new(folder.path(), "ca").unwrap();
    let file = ca.issue("site", &["old.test"], 9).unwrap();
    let old = std::fs::read(&file).unwrap();
    let mut trio = Trio::start();
    let (at, _) = add_tls_frontends(&mut trio, &file);
    let all_show = |name: &str| at.iter().all(|at| served_name(*at) == name);
    commit(&trio, &file, &ca.issue("new", &["new.test"], 9).unwrap());
    wait::until("the committed certificate", || all_show("new.test"));

    std::fs::copy(ca.issue("edited", &["edited.test"], 9).unwrap(), &file).unwrap();
    trio.reload(0);
    std::fs::write(&file, old).unwrap();
    trio.reload(0);
    wait::until("the file's certificate", || all_show("old.test"));
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_local_certificate_outlasts_reloads_until_a_newer_write() {
    let folder = tempfile::tempdir().unwrap();
    let ca = TestCa::new(folder.path(), "ca").unwrap();
    let file = ca.issue("site", &["old.test"], 9).unwrap();
    let mut trio = Trio::start();
    let (at, _) = add_tls_frontends(&mut trio, &file);
    let local = std::fs::read_to_string(ca.issue("local", &["local.test"], 9).unwrap()).unwrap();
    let commit_locally = || {
        trio.command(1, &format!("@local set ssl cert {} <<\n{local}\n", file.display()));
        let answer = trio.command(1, &format!("@local commit ssl cert {}", file.display()));
        assert!(answer.contains("Success!"), "{answer}");
    };
    let reload = || {
        trio.reload(1);
        served_name(at[1])
    };

    commit_locally();
    assert_eq!(reload(), "local.test");
    assert_eq!(reload(), "local.test");
    assert_eq!(served_name(at[0]), "old.test");

    commit(&trio, &file, &ca.issue("shared", &["shared.test"], 9).unwrap());
    wait::for_value("shared.test", || served_name(at[1]));
    assert_eq!(reload(), "shared.test");

    commit_locally();
    assert_eq!(reload(), "local.test");
    std::fs::copy(ca.issue("edited", &["edited.test"], 9).unwrap(), &file).unwrap();
    assert_eq!(reload(), "edited.test");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn an_added_certificate_stays_in_its_list_after_a_renewal() {
    let folder = tempfile::tempdir().unwrap();
    let ca = TestCa::new(folder.path(), "ca").unwrap();
    let directory = folder.path().join("certs");
    std::fs::create_dir(&directory).unwrap();
    std::fs::copy(ca.issue("site", &["site.test"], 9).unwrap(), directory.join("site.pem")).unwrap();
    let mut trio = Trio::start();
    add_tls_frontends(&mut trio, &directory);

    let added = directory.join("added.pem");
    trio.command(0, &format!("new ssl cert {}", added.display()));
    commit(&trio, &added, &ca.issue("first", &["added.test"], 9).unwrap());
    trio.command(0, &format!("add ssl crt-list {} {}", directory.display(), added.display()));
    commit(&trio, &added, &ca.issue("second", &["added.test"], 9).unwrap());

    trio.reload(1);
    let list = trio.command(1, &format!("show ssl crt-list {}", directory.display()));
    assert!(list.contains("added.pem"), "{list}");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn an_edit_of_a_certificate_directory_ends_only_the_commands_for_its_files() {
    let folder = tempfile::tempdir().unwrap();
    let ca = TestCa::new(folder.path(), "ca").unwrap();
    let directory = folder.path().join("certs");
    std::fs::create_dir(&directory).unwrap();
    let file = |name: &str| directory.join(format!("{name}.pem"));
    let issue = |name: &str| ca.issue(name, &[&format!("{name}.test")], 9).unwrap();
    for name in ["first", "gone"] {
        std::fs::copy(issue(name), file(name)).unwrap();
    }
    let mut trio = Trio::start();
    add_tls_frontends(&mut trio, &directory);
    let listed = |trio: &Trio, index: usize| {
        let list = trio.command(index, &format!("show ssl crt-list {}", directory.display()));
        ["added.pem", "gone.pem", "other.pem"].map(|name| list.contains(name))
    };

    trio.command(0, &format!("new ssl cert {}", file("added").display()));
    commit(&trio, &file("added"), &issue("added"));
    trio.command(0, &format!("add ssl crt-list {} {}", directory.display(), file("added").display()));
    trio.command(0, &format!("del ssl crt-list {} {}", directory.display(), file("gone").display()));
    std::fs::copy(issue("other"), file("other")).unwrap();
    for index in members() {
        trio.reload(index);
        wait::for_value([true, false, true], || listed(&trio, index));
    }

    std::fs::remove_file(file("gone")).unwrap();
    trio.reload(0);
    std::fs::copy(issue("gone"), file("gone")).unwrap();
    trio.reload(0);
    wait::for_value([true, true, true], || listed(&trio, 0));
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn tls_session_resumes_on_another_node() {
    let folder = tempfile::tempdir().unwrap();
    let file = TestCa::new(folder.path(), "ca").unwrap().issue("site", &["site.test"], 9).unwrap();
    let mut trio = Trio::start();
    let (at, through) = add_tls_frontends(&mut trio, &file);
    let resumes = |to: SocketAddr| {
        trio.command(0, &format!("set server through/s addr {} port {}", to.ip(), to.port()));
        http_request(through[0], "GET /", &["Connection: close"], "").is_ok_and(|answer| answer.text() == "1")
    };
    // Retry until sessions resume on all nodes, because the ticket secrets are replicated asynchronously.
    wait::until("resumption on all nodes", || {
        resumes(at[0]);
        at.iter().all(|at| resumes(*at))
    });
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_node_that_starts_with_edited_ticket_keys_takes_no_earlier_command() {
    let folder = tempfile::tempdir().unwrap();
    let certificate = TestCa::new(folder.path(), "ca").unwrap().issue("site", &["site.test"], 9).unwrap();
    let file = folder.path().join("tickets");
    // 64 letters are the base64 of a key with 48 bytes.
    let write_keys = |letter: &str| std::fs::write(&file, (letter.repeat(64) + "\n").repeat(3)).unwrap();
    write_keys("A");
    let at = layout::free_ports();
    let mut trio = Trio::start_with(|index| {
        format!(
            "frontend secure
                 bind {} ssl crt {} tls-ticket-keys {}\n",
            at[index],
            certificate.display(),
            file.display()
        )
    });
    let count = |trio: &Trio, index: usize, letter: &str| {
        trio.command(index, "show tls-keys *").matches(&letter.repeat(64)).count()
    };

    let last = layout::last();
    trio.command(0, &format!("set ssl tls-key {} {}", file.display(), "B".repeat(64)));
    wait::until("the new key", || count(&trio, last, "B") > 0);
    trio.kill(last);
    write_keys("C");
    // The others keep the command in force, and may send it to the starting node before the log.
    trio.start_node(last);
    trio.wait_until_ready(last);
    wait::for_value(3, || count(&trio, last, "C"));
    assert_ne!(count(&trio, 0, "B"), 0);
}

/// Starts nodes that order a certificate from a mock CA, and waits until all of them serve it.
fn start_with_acme(folder: &Path) -> (Trio, Arc<acme::Server>) {
    let at = layout::free_ports();
    let http = layout::free_ports();
    let server = acme::serve(folder, http.clone()).unwrap();
    let dir = folder.display();
    let lines = |index: usize| {
        format!(
            "acme test
                 directory http://{}/dir
                 account-key {dir}/account{index}.key
                 map virt@acme
             crt-store
                 load crt {dir}/site{index}.pem alias site acme test domains site.test
             frontend secure
                 bind {}
                 bind {} ssl crt @/site
                 http-request return status 200 content-type text/plain \
                     lf-string \"%[path,field(-1,/)].%[path,field(-1,/),map(virt@acme)]\\n\"\n",
            server.at, http[index], at[index]
        )
    };
    let trio = Trio::start_with(lines);

    let issuer = |at: SocketAddr| {
        let stream = Client::default().connect(at).ok()?;
        let certificate = stream.ssl().peer_certificate()?;
        let first = certificate.issuer_name().entries().next()?.data().to_string();
        first.ok()
    };
    let all = || at.iter().all(|at| issuer(*at).as_deref() == Some("ca"));
    trio.wait_until("the certificate on all nodes", all);
    (trio, server)
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn acme_validation_waits_for_a_node_that_lags() {
    let folder = tempfile::tempdir().unwrap();
    let (trio, server) = start_with_acme(folder.path());
    let has_challenge = |trio: &Trio, index| trio.command(index, "show map virt@acme").contains("token-1");
    trio.wait_until("the removal of the challenge", || !members().any(|index| has_challenge(&trio, index)));
    server.state.lock().unwrap().forget_order();
    let earlier = server.state.lock().unwrap().validations.len();

    let leader = trio.leader();
    let follower = members().find(|index| *index != leader).unwrap();
    trio.signal(follower, Signal::SIGSTOP);
    trio.command(leader, "acme renew @/site");
    wait::until("the challenge", || has_challenge(&trio, leader));
    // A validation that starts now fails, because the follower does not respond.
    std::thread::sleep(Duration::from_secs(1));
    let result = || server.state.lock().unwrap().validations.get(earlier).copied();
    assert_eq!(result(), None);
    trio.signal(follower, Signal::SIGCONT);
    trio.wait_until("the validation", || result().is_some());
    assert_eq!(result(), Some(true));
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn one_node_orders_the_acme_certificate_for_all() {
    let folder = tempfile::tempdir().unwrap();
    let (_trio, server) = start_with_acme(folder.path());
    let is_stored = |index: usize| folder.path().join(format!("site{index}.pem")).exists();
    wait::until("the certificate file of every node", || members().all(is_stored));
    // The nodes should share one ACME account. A leader change on a busy machine can register a second one,
    // so require only that there are fewer accounts than nodes.
    assert!(server.state.lock().unwrap().accounts.len() < ALL.len());
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_missed_acme_certificate_arrives_after_a_restart_of_all_nodes() {
    let folder = tempfile::tempdir().unwrap();
    let (mut trio, _server) = start_with_acme(folder.path());
    let file = |index: usize| folder.path().join(format!("site{index}.pem"));
    wait::until("the certificate file of every node", || members().all(|index| file(index).exists()));
    let certificate = std::fs::read(file(0)).unwrap();

    for index in members() {
        trio.kill(index);
    }
    std::fs::remove_file(file(layout::last())).unwrap();
    for index in members() {
        trio.start_node(index);
    }
    let has_arrived = || std::fs::read(file(layout::last())).is_ok_and(|stored| stored == certificate);
    trio.wait_until("the certificate", has_arrived);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_certificate_that_replaces_an_ordered_one_stays_although_it_expires_earlier() {
    let folder = tempfile::tempdir().unwrap();
    let (mut trio, _server) = start_with_acme(folder.path());
    let file = |index: usize| folder.path().join(format!("site{index}.pem"));
    wait::until("the certificate file of every node", || members().all(|index| file(index).exists()));

    let ca = TestCa::new(folder.path(), "operator").unwrap();
    let replacement = std::fs::read(ca.issue("replacement", &["site.test"], 60).unwrap()).unwrap();
    for index in members() {
        std::fs::write(file(index), &replacement).unwrap();
        trio.reload(index);
    }
    trio.kill(layout::last());
    trio.start_node(layout::last());
    trio.wait_until_ready(layout::last());

    for index in members() {
        trio.wait_for_output(index, "show ssl cert @/site", "Issuer: /CN=operator");
        assert!(std::fs::read(file(index)).unwrap() == replacement, "node {index} has replaced the file");
    }
}

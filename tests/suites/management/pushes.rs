//! Pushes to a node without a cluster: files, `shared-config restricted`, rollback on traffic, and the history.

mod checkouts;
mod files;
mod lockouts;
mod sessions;
mod trial_verdicts;

use crate::support::client::get;
use crate::support::pki::Ca;
use crate::support::site::Site;
use crate::support::visitors::{self, Visitors};
use std::fs;
use std::net::UdpSocket;
use std::process::Command;
use std::time::Duration;

const CONFIG: &str = "global\n shared-config restricted\n stats socket unix@push.sock level admin cluster-write\n #GLOBAL\n\
    frontend web\n bind <0>\n http-request set-src hdr(x-client)\n #RULE\n \
    http-request return status 200 content-type text/plain lf-string %[path,map(maps/words)] if { path /word }\n \
    default_backend app\nbackend app\n server one <1>\n";

/// Starts lb, and returns its complete configuration too.
fn start() -> (Site, String) {
    let mut site = Site::new();
    site.write("maps/words", "/word one\n");
    site.start(&format!("{CONFIG}{}", visitors::origin(site.at[1])));
    let text = fs::read_to_string(site.path("haproxy.cfg")).unwrap();
    (site, text)
}

/// Runs `lb cluster WORDS` in the subdirectory `new`, and returns its exit code and its output.
fn run_with_output(site: &Site, words: &str) -> (i32, String) {
    fs::create_dir_all(site.path("new")).unwrap();
    let mut command = Command::new(crate::lb());
    command.arg("cluster").args(words.split_whitespace()).current_dir(site.path("new"));
    let output = command.env("LB_CONFIG", site.path("haproxy.cfg")).env("SUDO_USER", "ann").output().unwrap();
    (output.status.code().unwrap(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

/// Like [`run_with_output`], and checks the exit code and a part of the output.
#[track_caller]
fn run(site: &Site, words: &str, code: i32, part: &str) {
    let (actual, text) = run_with_output(site, words);
    assert!(actual == code && text.contains(part), "{words}: {text}\n{}", site.messages());
}

#[track_caller]
fn push(site: &Site, text: &str, options: &str, code: i32, part: &str) {
    site.write("new/haproxy.cfg", text);
    run(site, &format!("push {options} haproxy.cfg"), code, part);
}

#[test]
fn a_copy_of_another_file_is_not_pushed_to_the_lb_that_it_names() {
    let (staging, _) = start();
    let (production, text) = start();
    let socket = format!("unix@{}", production.path("push.sock").display());
    staging.write("new/haproxy.cfg", text.replace("unix@push.sock", &socket));
    let (_, output) = run_with_output(&staging, "push --watch 1 --rollback-on none haproxy.cfg");
    assert_eq!(fs::read_to_string(production.path("haproxy.cfg")).unwrap(), text, "{output}");
    assert!(output.contains("restricted"), "{output}");
}

#[test]
fn files_are_pushed_pruned_and_rolled_back() {
    const QUICK: &str = "--watch 1 --rollback-on none";
    let (site, text) = start();
    let word = || get(site.at[0], "/word", &[]).text();
    run(&site, "rollback", 1, "Nothing was changed");
    site.write("maps/words", "/word two\n");
    run(&site, &format!("push {QUICK} ../haproxy.cfg"), 0, "Version 1 runs.");
    assert_eq!(word(), "two");

    site.write("new/maps/words", "/word three\n");
    site.write("new/lists/banned", "192.0.2.1\n");
    Ca::new(&site.path("new"), "ca.crt").issue("a.test", 1);
    let lines =
        format!("bind {} ssl crt a.test.pem\n http-request deny if {{ src -f lists/banned }}", site.at[2]);
    let extended = text.replace("#RULE", &lines);
    push(&site, &extended, QUICK, 1, "  maps/words: changed in version 1 by ");
    push(&site, &extended, &format!("{QUICK} --force"), 0, "Version 2 runs.");
    assert_eq!(word(), "three");
    push(&site, &text, &format!("{QUICK} --prune"), 0, "Version 3 runs.");
    assert!(!site.path("a.test.pem").exists());

    run(&site, &format!("rollback {QUICK}"), 0, "Version 4 runs.");
    assert_eq!(get(site.at[0], "/", &[("x-client", "192.0.2.1")]).status, 403);
    run(&site, &format!("rollback {QUICK} 0"), 0, "Version 5 runs.");
    assert_eq!(word(), "one");
    assert!(!site.path("lists/banned").exists());
    run(&site, "history", 0, "current (a copy of version 0)");
    let (_, history) = run_with_output(&site, "history --json");
    assert_eq!(history.contains(r#""by":"ann""#), nix::unistd::getuid().is_root(), "{history}");
    run(&site, "history 2", 0, &lines);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn the_history_has_the_changed_files_and_the_message_of_each_version() {
    const QUICK: &str = "--watch 1 --rollback-on none";
    let (site, text) = start();
    site.write("new/maps/words", "/word one\n");
    let text = text.replace("#RULE", "http-request deny if { path /admin }");
    push(&site, &text, &format!("{QUICK} -m json"), 0, "Version 1 runs.");
    site.write("new/maps/words", "/word two\n");
    push(&site, &text, QUICK, 0, "Version 2 runs.");
    run(&site, &format!("rollback {QUICK} -m by"), 0, "Version 3 runs.");
    site.write("maps/words", "/word three\n");
    run(&site, "store ../maps/words --message a;b", 0, "Version 4 runs.");

    let (_, history) = run_with_output(&site, "history");
    let last_cells: Vec<&str> = history.lines().filter_map(|line| line.rsplit("  ").next()).collect();
    let expected = [
        "CHANGE",
        "store of maps/words: a;b",
        "rollback of maps/words: by",
        "push of maps/words",
        "push of haproxy.cfg: json",
        "replaced (the local file)",
    ];
    assert_eq!(last_cells, expected, "{history}");
}

#[test]
fn push_neither_carries_nor_reads_a_tsig_key() {
    let (site, _) = start();
    let key = |secret: &str| format!("key k {{ algorithm hmac-sha256; secret \"{secret}\"; }};");
    site.write("tsig.key", key("AAAA"));
    site.write("new/tsig.key", key("BBBB"));
    site.reload(&format!(
        "{CONFIG}acme ca\n directory http://<2>/\n challenge dns-01\n dns-update-server <3>\n dns-update-key tsig.key"
    ));
    let text = fs::read_to_string(site.path("haproxy.cfg")).unwrap();
    push(&site, &text.replace("#RULE", "maxconn 9"), "--watch 1 --rollback-on none", 0, " runs.");
    assert_eq!(fs::read_to_string(site.path("tsig.key")).unwrap(), key("AAAA"));
    let rule = "http-request return content-type text/plain file tsig.key";
    push(&site, &text.replace("#RULE", rule), "", 1, "read 'tsig.key'");
}

#[test]
fn a_geoip_database_belongs_to_no_version() {
    const QUICK: &str = "--watch 1 --rollback-on none";
    let Some(database) = crate::modules::geoip::database("CH", "City", 5) else { return };
    let (site, text) = start();
    let rule =
        "http-request return content-type text/plain lf-string %[src,geoip(geo.mmdb,country.iso_code)]";
    let text = text.replace("#RULE", rule);
    site.write("new/geo.mmdb", &database);
    push(&site, &text, QUICK, 1, "cannot load 'geo.mmdb'");
    push(&site, &text.replace("geo.mmdb", "../geo.mmdb"), QUICK, 1, "- read '../geo.mmdb'");
    site.write("geo.mmdb", &database);
    push(&site, &text, QUICK, 0, "geo.mmdb is not sent, because each node");
    site.write("geo.mmdb", crate::modules::geoip::database("FR", "City", 0).unwrap());
    push(&site, &text.replace("#GLOBAL", "maxconn 50"), QUICK, 0, " runs.");
    run(&site, &format!("rollback {QUICK}"), 0, " runs.");
    assert_eq!(get(site.at[0], "/", &[]).text(), "FR");
}

#[test]
fn restricted_push_runs_no_code_and_reaches_no_other_path() {
    let (site, text) = start();
    let elsewhere = tempfile::tempdir().unwrap();
    let outside = elsewhere.path().join("list.txt");
    let marker = elsewhere.path().join("ran");
    fs::write(&outside, "/a\n").unwrap();
    std::os::unix::fs::symlink(&outside, site.path("link.txt")).unwrap();
    site.write("new/link.txt", "/b\n");
    site.write("new/maps/a.lua", format!("io.open('{}', 'w')\n", marker.display()));

    for (place, line, error) in [
        ("#GLOBAL", "lua-load maps/a.lua", "add or change 'lua-load'"),
        ("#GLOBAL", "setenv A b", "add or change 'setenv'"),
        ("#GLOBAL", "program p\n command /bin/true", "add or change 'program'"),
        ("#GLOBAL", ".if 0\n user root\n.endif", "add or change 'user'"),
        ("restricted", "on", "change 'shared-config'"),
        ("#RULE", "bind unix@other.sock", "socket of 'bind'"),
        ("#RULE", "acl a path -f link.txt", "write 'link.txt'"),
        ("#RULE", "acl a path -f maps/a.lua", "write 'maps/a.lua'"),
        ("#RULE", format!("acl a path -f {}", outside.display()).as_str(), "- read '/"),
    ] {
        push(&site, &text.replace(place, line), "", 1, error);
    }

    assert!(!marker.exists());
    assert_eq!(fs::read_to_string(outside).unwrap(), "/a\n");
    assert_eq!(fs::read_to_string(site.path("haproxy.cfg")).unwrap(), text);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn failures_roll_back_and_denials_only_on_request() {
    let (site, text) = start();
    let _visitors = Visitors::start(site.at[0]);
    // The new worker inherits the baseline and continues the trial.
    let broken = text.replace("default_backend app", "").replace("nbthread 1", "nbthread 2");
    push(&site, &broken, "", 1, "there is no default_backend");
    assert_eq!(fs::read_to_string(site.path("haproxy.cfg")).unwrap(), text);
    assert_eq!(get(site.at[0], "/", &[]).status, 200);
    let ban = text.replace("#RULE", "http-request deny if { src 198.51.100.0/29 }");
    push(&site, &ban, "--rollback-on denials", 1, "A rule refused the request.");
    let closed = text.replace("default_backend app", "default_backend closed\nbackend closed");
    push(&site, &closed, "--watch 6 --rollback-on failures", 0, "The backend has no usable server.");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_trial_does_not_wait_for_the_schedule_of_first_checks() {
    let (site, text) = start();
    let checked =
        format!("backend first\n server one {} check inter 1h\nbackend app\n server one", site.at[1]);
    let working = format!("backend app\n server one {}", site.at[1]);
    let broken = text.replace(&working, &format!("{checked} {} check inter 1h", site.at[2]));
    push(&site, &broken, "--watch 5", 1, "app");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn outlier_ejection_does_not_hide_a_broken_server() {
    let (site, text) = start();
    let _visitors = Visitors::start(site.at[0]);
    let with = |line: String| {
        let lines =
            format!("balance roundrobin\n retries 0\n outlier-ejection base-time 1h\n {line}\n server one");
        text.replace("server one", &lines)
    };
    // Retries hide the errors of this server from the clients.
    let added = with(format!("retries 1\n option redispatch 1\n server two {}", site.at[2]));
    push(&site, &added, "", 1, "server app/two was ejected");
    let changed = with(format!("server three {} ssl verify none", site.at[1]));
    push(&site, &changed, "", 1, "app/three");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_removed_listener_with_clients_is_reported() {
    let (site, text) = start();
    let _visitors = Visitors::start(site.at[0]);
    let moved = text.replace(&site.at[0].to_string(), &site.at[2].to_string());
    let note = format!("in frontend web, the listener at {} had clients and was removed.", site.at[0]);
    push(&site, &moved.replace("nbthread 1", "nbthread 2"), "--rollback-on denials", 1, &note);
    push(&site, &moved, "--watch 3 --rollback-on failures", 0, &note);
    push(&site, &text, "--watch 1 --rollback-on denials", 0, "Version 3 runs.");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_host_name_with_the_same_port_does_not_hide_a_removed_listener() {
    let (site, text) = start();
    let _visitors = Visitors::start(site.at[0]);
    let moved = text.replace(&site.at[0].to_string(), &format!("localhost:{}", site.at[0].port()));
    let note = format!("the listener at {} had clients and was removed.", site.at[0]);
    push(&site, &moved, "--watch 3 --rollback-on failures", 0, &note);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn failures_of_a_udp_frontend_roll_back() {
    let site = Site::running(
        "global
             shared-config restricted
             stats socket unix@push.sock level admin cluster-write
         udp-lb dns
             dgram-bind <0>
             proxy-requests 1
             proxy-responses 1
             server one <1>",
    );

    let [front, back, closed, from] = site.at;
    let [server, client] = [back, from].map(|at| UdpSocket::bind(at).unwrap());
    server.set_nonblocking(true).unwrap();
    let (_stop, stopped) = std::sync::mpsc::channel::<()>();
    std::thread::spawn(move || {
        while stopped.recv_timeout(Duration::from_millis(5))
            == Err(std::sync::mpsc::RecvTimeoutError::Timeout)
        {
            _ = client.send_to(b"?", front);
            while let Ok((_, sender)) = server.recv_from(&mut [0]) {
                _ = server.send_to(b"!", sender);
            }
        }
    });

    let text = fs::read_to_string(site.path("haproxy.cfg")).unwrap();
    push(&site, &text.replace(&back.to_string(), &closed.to_string()), "", 1, "failed connections");
    push(&site, &text.replace("server one", "server two"), "--watch 2", 0, "Version 2 runs.");
}

#[test]
#[ignore = "takes a quarter of an hour: `just proxy push-rollbacks`"]
fn harmless_pushes_under_noisy_load_are_kept() {
    let (site, text) = start();
    let _visitors = Visitors::noisy(site.at[0]);
    for number in 1..=200 {
        let rule = format!("http-request set-header x-version {number}");
        push(&site, &text.replace("#RULE", &rule), "--watch 3", 0, " runs.");
    }
    let began = std::time::Instant::now();
    push(&site, &text.replace("default_backend app", ""), "", 1, "there is no default_backend");
    println!("200 harmless pushes were kept; a broken one took {:?} with its rollback", began.elapsed());
}

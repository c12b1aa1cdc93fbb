//! Files with a life of their own, beside pushes and rollbacks.

use super::{push, run, start};
use crate::support::client::get;
use crate::support::pki::self_signed;
use crate::support::site::Site;
use crate::support::visitors::Visitors;
use std::fs;

const QUICK: &str = "--watch 1 --rollback-on none";

#[test]
#[ignore = "runs with ./tests/run --all"]
fn storing_a_file_changes_nothing_else() {
    let (site, _) = start();
    site.reload(&format!(
        "{}{}defaults base\n mode http\n",
        super::CONFIG,
        super::visitors::origin(site.at[1])
    ));
    let text = fs::read_to_string(site.path("haproxy.cfg")).unwrap();
    site.cli(&format!("add server app/two {}; enable server app/two; disable server app/one", site.at[1]));
    site.cli("experimental-mode on; add backend extra from base mode http; publish backend extra");
    site.cli(&format!("add server extra/one {}; enable server extra/one", site.at[1]));
    let unfinished = text.replace("#RULE", "http-request deny");
    site.write("haproxy.cfg", &unfinished);

    for number in 0..7 {
        site.write("new/upload", format!("/word {number}\n"));
        run(&site, "store words upload", 0, " runs.");
    }
    assert_eq!(get(site.at[0], "/word", &[]).text(), "6");

    site.write("maps/words", "/word edited\n");
    run(&site, &format!("store {}", site.path("maps/words").display()), 0, " runs.");
    assert_eq!(get(site.at[0], "/word", &[]).text(), "edited");
    assert_eq!(get(site.at[0], "/", &[]).status, 200);
    assert_eq!([site.stat("app", "one", "status"), site.stat("app", "two", "status")], ["MAINT", "no check"]);
    assert_eq!(
        [site.stat("extra", "one", "status"), site.stat("extra", "BACKEND", "status")],
        ["no check", "UP"]
    );
    assert_eq!(fs::read_to_string(site.path("haproxy.cfg")).unwrap(), unfinished);

    run(&site, "history 0", 0, "#RULE");
    run(&site, "store unknown upload", 1, "reads no list or map 'unknown'");
}

#[test]
fn a_push_over_an_unloaded_edit_needs_force_and_keeps_a_copy() {
    let (site, text) = start();
    let edited = format!("{text}# a colleague's work\n");
    site.write("haproxy.cfg", &edited);
    let pushed = text.replace("#RULE", "maxconn 99");
    push(&site, &pushed, QUICK, 1, "  haproxy.cfg: edited on this node");
    assert_eq!(fs::read_to_string(site.path("haproxy.cfg")).unwrap(), edited);

    push(
        &site,
        &pushed,
        &format!("{QUICK} --force"),
        0,
        "discarded changes to haproxy.cfg; the file was saved as",
    );
    let mut copies = fs::read_dir(site.path(".haproxy.cfg.state/config.history/replaced")).unwrap();
    assert!(copies.any(|copy| fs::read_to_string(copy.unwrap().path()).unwrap() == edited));
}

#[test]
fn a_rollback_undoes_a_mistake_in_a_map_and_a_push_cannot_prevent_it() {
    let (site, text) = start();
    let text = text.replace("default_backend app", "use_backend %[str(/route),map(maps/words)]");
    site.write("new/maps/words", "/route app\n");
    push(&site, &text, &format!("{QUICK} --force"), 0, " runs.");
    let _visitors = Visitors::start(site.at[0]);
    site.write("maps/words", "/route ap\n/word new\n");
    run(&site, "push ../haproxy.cfg", 1, "Rolled back");
    assert_eq!(fs::read_to_string(site.path("maps/words")).unwrap(), "/route app\n");
    assert_eq!(get(site.at[0], "/", &[]).status, 200);
    assert_eq!(get(site.at[0], "/word", &[]).text(), "");

    site.reload(&super::CONFIG.replace("restricted", "on"));
    let text = fs::read_to_string(site.path("haproxy.cfg")).unwrap();
    push(
        &site,
        &text.replace("shared-config on", ""),
        &format!("{QUICK} --force"),
        1,
        "cannot turn 'shared-config' off",
    );
}

#[test]
fn a_push_without_traffic_is_unverified() {
    let (site, text) = start();
    push(&site, &text.replace("#RULE", "maxconn 99"), "--watch 1", 0, "the version is unverified");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_push_sends_only_the_certificates_that_differ() {
    let (site, _) = start();
    let padded = |serial| [&[b'#'; 60_000][..], b"\n", &self_signed("site.test", serial)].concat();
    for number in 0..70 {
        site.write(&format!("certs/{number}.pem"), padded(1));
    }
    site.reload(&super::CONFIG.replace("#RULE", "bind <2> ssl crt certs"));
    let text = fs::read_to_string(site.path("haproxy.cfg")).unwrap();

    for number in 0..70 {
        let name = format!("certs/{number}.pem");
        site.write(&format!("new/{name}"), fs::read(site.path(&name)).unwrap());
    }
    push(&site, &text, QUICK, 0, "Version 2 runs.");
    push(&site, &text, QUICK, 0, " runs already.");
    let renewed = padded(2);
    site.write("new/certs/7.pem", &renewed);
    push(&site, &text, QUICK, 0, " runs.");
    assert_eq!(fs::read(site.path("certs/7.pem")).unwrap(), renewed);

    for number in 0..70 {
        site.write(&format!("new/certs/{number}.pem"), padded(3));
    }
    push(&site, &text, QUICK, 1, "4 MiB");
}

#[test]
fn an_edited_file_is_stored_by_its_name() {
    let (site, _) = start();
    site.write("maps/words", "/word edited\n");
    run(&site, "store words", 0, " runs.");
    assert!(site.cli("show map maps/words").contains("edited"));
}

#[test]
fn storing_a_list_keeps_a_certificate_from_the_runtime_api() {
    let (site, _) = start();
    site.write("site.pem", self_signed("site.test", 1));
    site.reload(&super::CONFIG.replace("#RULE", "bind <2> ssl crt site.pem"));
    let renewed = String::from_utf8(self_signed("site.test", 2)).unwrap();
    site.cli(&format!("set ssl cert site.pem <<\n{renewed}"));
    assert!(site.cli("commit ssl cert site.pem").contains("Success"));
    site.write("new/upload", "/word stored\n");
    run(&site, "store words upload", 0, " runs.");
    assert!(site.cli("show ssl cert site.pem").contains("Serial: 02\n"));
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_push_from_an_old_checkout_keeps_what_others_have_added() {
    let (site, _) = start();
    site.write("certs/a.pem", self_signed("site.test", 1));
    site.write("new/certs/a.pem", fs::read(site.path("certs/a.pem")).unwrap());
    site.write("maps/words", "/word one\n/added here\n");
    site.reload(&super::CONFIG.replace("#RULE", "bind <2> ssl crt certs"));
    let text = fs::read_to_string(site.path("haproxy.cfg")).unwrap();
    site.write("new/upload", self_signed("uploaded.test", 3));
    run(&site, "store certs/c.pem upload", 0, " runs.");
    site.write("new/maps/words", "/word two\n");
    site.write("new/certs/b.pem", self_signed("other.test", 2));
    push(&site, &text, QUICK, 0, "Note: maps/words differs from your copy");
    assert_eq!(fs::read_to_string(site.path("maps/words")).unwrap(), "/word two\n/added here\n");

    site.write("new/upload", "/word two\n/stored too\n");
    run(&site, "store words upload", 0, " runs.");
    fs::remove_file(site.path("new/certs/b.pem")).unwrap();
    push(&site, &text, &format!("{QUICK} --prune"), 0, "The push deletes certs/b.pem");
    assert!(!site.path("certs/b.pem").exists());
    push(&site, &text, &format!("{QUICK} --force"), 0, " runs already.");
    assert!(site.path("certs/c.pem").exists());
    assert_eq!(fs::read_to_string(site.path("maps/words")).unwrap(), "/word two\n/stored too\n");
}

#[test]
fn a_file_outside_the_directory_is_stored_only_without_restrictions() {
    // A hidden directory has no name in a bundle.
    let directory = tempfile::Builder::new().prefix("ssl").tempdir().unwrap();
    let path = directory.path().join("site.pem");
    for (access, code, part) in [("restricted", 1, "need 'shared-config on'"), ("on", 0, " runs.")] {
        fs::write(&path, self_signed("site.test", 1)).unwrap();
        let mut site = super::Site::new();
        site.write("maps/words", "");
        let bind = format!("bind <2> ssl crt {}", path.display());
        site.start(&super::CONFIG.replace("restricted", access).replace("#RULE", &bind));

        let renewed = self_signed("site.test", 2);
        site.write("new/upload", &renewed);
        run(&site, "store site.pem upload", code, part);
        let text = fs::read_to_string(site.path("haproxy.cfg")).unwrap();
        push(&site, &text.replace("#GLOBAL", "maxconn 50"), &format!("{QUICK} --prune"), 0, " runs.");
        assert_eq!(fs::read(&path).unwrap() == renewed, code == 0);
        assert_eq!(site.cli(&format!("show ssl cert {}", path.display())).contains("Serial: 02"), code == 0);
    }
}

#[test]
fn a_damaged_history_is_set_aside_and_a_store_keeps_the_installed_version() {
    let (mut site, text) = start();
    let rule = "http-request return status 418 if { path /pushed }";
    push(&site, &text.replace("#RULE", rule), QUICK, 0, "Version 1 runs.");
    let damaged = r#"[{"turn":2,"kep"#;
    site.write(".haproxy.cfg.state/config.state", damaged);
    site.start_as_written(|launch| launch);

    site.write("maps/words", "/word two\n");
    run(&site, &format!("store {QUICK} words"), 0, "Version 2 runs.");
    assert_eq!(get(site.at[0], "/word", &[]).text(), "two");
    assert_eq!(get(site.at[0], "/pushed", &[]).status, 418);
    assert_eq!(fs::read_to_string(site.path(".haproxy.cfg.state/config.state.damaged")).unwrap(), damaged);
    let messages = site.messages();
    assert_eq!(messages.matches("the history of pushes is damaged").count(), 1, "{messages}");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_ban_that_is_appended_during_any_load_is_put_into_force_by_its_store() {
    const CONFIG: &str = "\
        global
            shared-config restricted
            stats socket unix@push.sock level admin cluster-write
            tune.lua.bool-sample-conversion normal
            lua-load ban.lua
        frontend web
            bind <0>
            http-request deny if { path -f bans.lst }
            http-request return";
    // Scripts run after the lists of ACLs have been read.
    const SCRIPT: &str = "
        local pending = io.open('pending')
        if pending then
            local bans = io.open('bans.lst', 'a')
            bans:write(pending:read('a'))
            bans:close()
            os.remove('pending')
        end";
    let assert_store_bans = |site: &Site, path: &str| {
        assert_eq!(get(site.at[0], path, &[]).status, 200, "{path} was appended too early");
        run(site, &format!("store {QUICK} bans.lst"), 0, " runs.");
        assert_eq!(get(site.at[0], path, &[]).status, 403, "{path}");
    };

    let mut site = Site::new();
    site.write("ban.lua", SCRIPT);
    site.write("bans.lst", "/first\n");
    site.write("pending", "/start\n");
    site.start(CONFIG);
    assert_store_bans(&site, "/start");

    site.write("pending", "/reload\n");
    site.reload(CONFIG);
    assert_store_bans(&site, "/reload");

    site.write("pending", "/worker\n");
    // Another number of threads needs a new worker.
    site.threads = 2;
    site.reload(CONFIG);
    assert_store_bans(&site, "/worker");
}

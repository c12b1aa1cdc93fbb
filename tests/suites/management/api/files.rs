//! Pushes, storage and versions on a single node.

use super::{Client, QUICK, mapped, race, start};
use lb_harness::wait;

#[test]
fn stored_files_are_restricted_and_outlast_a_rollback() {
    let (site, _) = start();
    let admin = Client::new(&site, "admin");
    for name in ["../a.map", ".a.map", "a.lua"] {
        admin.upload(400, "POST storage/general", name, "a b\n");
    }
    admin.expect(400, "GET storage/maps/..%2Fhaproxy.cfg", "");
    admin.upload(409, "POST storage/maps", "app.map", "");
    admin.expect(409, "DELETE storage/maps/app.map", "");
    let text = admin.configuration();
    let refusal =
        admin.expect(400, "POST configuration/raw?version=1", &format!("{text}program p\n command true\n"));
    assert!(refusal.text().contains("restricted"), "{}", refusal.text());
    admin.expect(400, "POST configuration/raw", &text);

    admin.expect(202, "PUT storage/maps/app.map?version=1", "# Root\n/   new\n\n");
    let refusal = admin.expect(409, "PUT storage/maps/app.map?version=1", "/ stale\n").text();
    // The history calls the current version 1, which is the number that this API has just refused.
    assert!(refusal.contains("version mismatch") && !refusal.contains('1'), "{refusal}");
    assert_eq!(mapped(&site, "/"), "new");
    admin.expect(201, "POST runtime/maps/app/entries?force_sync=true", r#"{"key":"/a","value":"b"}"#);
    assert_eq!(std::fs::read_to_string(site.path("maps/app.map")).unwrap(), "# Root\n/   new\n\n/a b\n");
    assert_eq!(admin.get("/lb/v1/versions/1")["configuration"], text);
    admin.expect(404, "POST /lb/v1/versions/9/rollback", "");

    // A rollback undoes only pushes, and keeps the stored files.
    let rollback = format!("POST /lb/v1/versions/0/rollback?{QUICK}");
    admin.expect(409, &rollback, "");
    let refusal = admin.expect(409, "POST /lb/v1/rollback", "").text();
    assert!(refusal.contains("is a store") && !refusal.contains("lb cluster"), "{refusal}");
    admin.expect(202, &format!("POST configuration/raw?version=3&{QUICK}"), &format!("{text}backend new\n"));
    admin.expect(200, &rollback, "");
    assert_eq!(admin.configuration(), text);
    assert_eq!(mapped(&site, "/"), "new");
    let versions = admin.get("/lb/v1/versions");
    assert_eq!(versions[0]["restores"], 0);
    assert_eq!(versions[0]["change"]["kind"], "rollback");
    assert_eq!(versions[2]["change"]["files"][0], "maps/app.map");
}

#[test]
fn pushes_conflict_can_be_cancelled_and_outlive_the_worker() {
    let (site, _) = start();
    let admin = Client::new(&site, "admin");
    let winner = race(&[&admin; 3]);
    assert_eq!(winner.header("configuration-version"), Some("2"));

    let text = winner.text();
    let line = "POST configuration/raw?version=2&watch=80&rollback_on=none";
    std::thread::scope(|scope| {
        scope.spawn(|| admin.expect(400, line, &format!("{text}backend new\n")));
        wait::until("the trial", || admin.send("GET configuration/backends/new", &[], "").status == 200);
        assert_eq!(admin.get("reloads")[0]["status"], "in_progress");
        admin.expect(200, "POST /lb/v1/rollback", "");
    });
    assert_eq!(admin.get("reloads")[0]["status"], "failed");

    let line = format!("POST configuration/raw?version=2&{QUICK}");
    let response = admin.expect(202, &line, &text.replace("nbthread 1", "nbthread 2"));
    let poll = format!("GET reloads/{}", response.header("reload-id").unwrap());
    wait::until("the new worker's verdict", || admin.send(&poll, &[], "").text().contains("succeeded"));
    assert_eq!(admin.get("runtime/info")["info"]["nbthread"], 2);
}

#[test]
fn saving_a_map_loses_no_concurrent_change() {
    let (site, _) = start();
    let admin = Client::new(&site, "admin");
    let mut count = 2;
    std::thread::scope(|scope| {
        let saving = scope.spawn(|| {
            admin.expect(201, "POST runtime/maps/app/entries?force_sync=true", r#"{"key":"/a","value":"b"}"#)
        });
        while !saving.is_finished() && count < 100 {
            admin.expect(
                201,
                "POST runtime/maps/app/entries",
                &format!(r#"{{"key":"/{count}","value":"b"}}"#),
            );
            count += 1;
        }
    });
    assert_eq!(admin.get("runtime/maps/app/entries").as_array().unwrap().len(), count);
}

#[test]
fn storing_an_unused_file_keeps_added_servers() {
    let (site, _ca) = super::start();
    let admin = Client::new(&site, "admin");
    admin.expect(
        201,
        &format!("POST {}", super::SERVERS),
        r#"{"name":"two","address":"127.0.0.1","port":9}"#,
    );
    admin.upload(201, "POST storage/maps", "later.map", "a b\n");
    assert_eq!(admin.get(&format!("{}/two", super::SERVERS))["port"], 9);
}

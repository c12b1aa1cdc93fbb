//! End-to-end tests of the demo stack that `./examples/run` starts. They stop servers under load, kill a
//! database during writes, and drive a browser.

mod browser;
mod control_page;
mod fixture;
mod load;
mod notes;
mod postgresql;

use crate::support::pace::Pace;
use fixture::{Demo, proxies, proxy};
use lb_harness::{http_request, wait};
use load::Load;
use std::path::Path;

#[test]
fn demo_starts_serves_requests_and_cleans_up() {
    for proxy in proxies() {
        let mut demo = Demo::start(&proxy);
        let site = demo.address("SITE");
        let admin = demo.address("ADMIN");
        let page = http_request(site, "GET /", &[], "").unwrap();
        assert!(page.status == 200 && page.text().contains("<title>Notebook</title>"), "{page:?}");
        assert!(page.header("x-lb").is_some_and(|name| name.starts_with("lb")), "{page:?}");
        assert_eq!(page.header("x-content-type-options"), Some("nosniff"));
        assert!(page.header("set-cookie").unwrap().starts_with("SERVER=web"));

        let encrypted = demo.get_https("/");
        assert!(encrypted.contains("<title>Notebook</title>"), "{encrypted}");
        let redirect = http_request(site, "GET /https", &[], "").unwrap();
        assert_eq!(redirect.status, 302);
        assert_eq!(redirect.header("location"), Some(&*format!("https://{}/", demo.address("HTTPS"))));

        let body = r#"{"title": "first", "body": "over all tiers"}"#;
        let created =
            http_request(site, "POST /api/notes", &["Content-Type: application/json"], body).unwrap();
        assert_eq!(created.status, 201, "{}", created.text());
        for header in ["x-lb", "x-web", "x-app", "x-request-id"] {
            assert!(created.header(header).is_some(), "{header}: {created:?}");
        }
        let location = created.header("location").unwrap().to_owned();
        let listed = http_request(site, "GET /api/notes?q=OVER%20all", &[], "").unwrap();
        assert!(listed.text().contains(&location["/api/notes/".len()..]), "{}", listed.text());
        assert_eq!(http_request(site, &format!("DELETE {location}"), &[], "").unwrap().status, 204);

        assert_eq!(http_request(site, "GET /.git/config", &[], "").unwrap().status, 403);
        assert_eq!(http_request(site, "PATCH /", &[], "").unwrap().status, 405);
        assert_eq!(http_request(admin, "GET /stats", &[], "").unwrap().status, 200);
        let metrics = http_request(admin, "GET /metrics", &[], "").unwrap().text();
        assert!(metrics.contains(r#"haproxy_server_status{proxy="notebook",server="app1""#), "{metrics}");

        let children = demo.children();
        assert_eq!(children.len(), 5 + demo.balancers().len());
        assert!(demo.stop(), "{}", demo.output());
        assert!(children.iter().all(|pid| !Path::new(&format!("/proc/{pid}")).exists()));
        let left: Vec<_> = demo.files().into_iter().filter(|name| name.ends_with(".sock")).collect();
        assert!(left.is_empty(), "{left:?}");
    }
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn stopped_tier_loses_no_requests_and_killed_tier_few() {
    let demo = Demo::start(&proxy());
    let load = Load::start(demo.address("SITE"));
    for tier in ["web1", "app1"] {
        demo.restart_tier("--stop", tier);
    }
    assert_eq!(load.failures(), [""; 0]);
    for tier in ["web2", "app2"] {
        demo.restart_tier("--kill", tier);
    }
    let (served, failures) = load.end();
    assert!(failures.len() <= 2 * load::CLIENTS, "{failures:?}");
    assert!(served > 100, "{served}");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn restart_of_a_whole_tier_fails_no_request() {
    let demo = Demo::start(&proxy());
    let site = demo.address("SITE");
    let load = Load::with_pace(site, Pace::Adaptive);
    let writers = notes::Writers::start(site);
    let wait_for_progress = || {
        let served = load.served();
        let acknowledged = writers.acknowledged();
        wait::until("reads succeed", || load.served() >= served + 20);
        wait::until("writes succeed", || writers.acknowledged() >= acknowledged + 20);
    };

    wait_for_progress();
    let tiers: [(&str, &[&str]); 3] =
        [("api", &["web1", "web2"]), ("notebook", &["app1", "app2"]), ("db", &["db1"])];
    for (backend, servers) in tiers {
        for server in servers {
            demo.halt_tier(server);
        }
        wait::until(&format!("requests wait in {backend}"), || demo.has_waiting_requests(backend));
        for server in servers {
            demo.start_tier(server);
        }
        wait_for_progress();
        assert_eq!(load.failures(), [""; 0], "{backend}");
    }

    let written = writers.end();
    assert_eq!(load.end().1, [""; 0]);
    assert_eq!(written.unexpected, [""; 0]);
    assert_eq!(written.refused, 0);
    assert_eq!(notes::count(site), written.acknowledged.len(), "each write is applied once");
}

#[test]
fn vip_fails_over_when_its_holder_is_killed() {
    // A node that restarted during the election could win it.
    let demo = Demo::start_with(&proxy(), &["--restart-after", "600"]);
    let first = wait::for_some("the nodes agree on a holder", || demo.holder());
    demo.control("--kill", &first);
    wait::until("the VIP moves", || demo.holder().is_some_and(|holder| holder != first));
    demo.start_tier(&first);
    let second = wait::for_some("the nodes agree on a holder", || demo.holder());
    assert_ne!(first, second);
    wait::for_text(&format!("{second} holds "), || demo.output());
    wait::until("the VIP serves the statistics", || {
        http_request(demo.address("STATS"), "GET /stats", &[], "").is_ok_and(|page| page.status == 200)
    });

    let socket = demo.file(&format!("{second}.sock"));
    assert_eq!(
        lb_harness::command(&socket, "set server pages/web1 weight 1", wait::TIMEOUT).unwrap().trim(),
        ""
    );
    assert!(!demo.try_control("--kill", "nobody").status.success());

    // The application's database connections passed through the lb node that held the VIP before the
    // failover, so they were lost with that node. Wait until they are re-established; after that, no
    // request may fail.
    let apps_are_up = || ["app1", "app2"].iter().all(|app| demo.is_server_up("notebook", app));
    let site = demo.address("SITE");
    // Sequential requests open only one connection per pool. Further logins can time out on a busy machine.
    wait::until("the pools fill", || notes::api_works_concurrently(site, load::CLIENTS));
    wait::until("the API recovers", || notes::api_works(site) && apps_are_up());
    let load = Load::with_pace(site, Pace::Adaptive);
    wait::until("requests complete", || load.served() > 100 || !load.failures().is_empty());
    assert_eq!(load.end().1, [""; 0], "{}", demo.output());
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn nothing_acknowledged_is_lost_when_the_database_is_killed() {
    let demo = Demo::start_with(&proxy(), &["--restart-after", "600"]);
    let site = demo.address("SITE");
    let writers = notes::Writers::start(site);
    wait::until("writes succeed", || writers.acknowledged() >= 50);
    demo.control("--kill", "db1");
    wait::until("the application waits for the database", || demo.has_waiting_requests("db"));
    demo.start_tier("db1");
    let before = writers.acknowledged();
    wait::until("writes resume automatically", || writers.acknowledged() >= before + 50);
    let ended = writers.end();
    assert_eq!(ended.unexpected, [""; 0], "{}", demo.output());
    assert_eq!(ended.refused, 0);
    assert_eq!(notes::count(site), ended.acknowledged.len(), "each write is applied once");
    notes::assert_all_present(site, &ended.acknowledged);
    notes::assert_backup_restores(&demo, &ended.acknowledged);
}

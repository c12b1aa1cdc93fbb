//! Behaviour during a database outage and during graceful shutdown.

use super::database::ExampleDb;
use super::{App, json};
use lb_harness::wait;
use nix::sys::signal::Signal;
use serde_json::json as value;

#[test]
#[ignore = "runs with ./tests/run --all"]
fn returns_503_during_database_outage_and_recovers() {
    let mut database = ExampleDb::start();
    let app = App::start(&database.url(), &[]);
    wait::until("the application is ready", || app.is_ready());
    for request in ["GET /api/notes", "DELETE /api/notes/00000000000000000000000000000000"] {
        let created = app.request("POST /api/notes", r#"{"title": "kept"}"#);
        let location = created.header("location").unwrap().to_owned();
        database.program.signal(Signal::SIGKILL).unwrap();
        let response = app.request(request, "");
        assert_eq!((response.status, response.header("retry-after")), (503, Some("1")), "{request}");
        let error = &json(&response)["error"];
        assert_eq!(*error, value!({"code": "unavailable", "message": "the database is unavailable"}));
        let ready = app.request("GET /ready", "");
        assert_eq!((ready.status, json(&ready)), (503, value!({"database": "down", "draining": false})));
        assert_eq!(app.request("GET /health", "").status, 200, "the program itself is well");
        database.restart();
        wait::until("the database is up", || app.request("GET /ready", "").status == 200);
        assert_eq!(app.request(&format!("GET {location}"), "").status, 200);
    }
}

#[test]
fn starts_before_the_database_is_up() {
    let mut database = ExampleDb::start();
    database.program.stop();
    let app = App::start(&database.url(), &[]);
    assert_eq!(app.request("GET /api/notes", "").status, 503);
    database.restart();
    wait::until("the application is ready", || app.is_ready());
}

#[test]
fn sigterm_drains_before_exit() {
    let database = ExampleDb::start();
    let mut app = App::start(&database.url(), &["--drain", "3600"]);
    wait::until("the application is ready", || app.is_ready());
    app.program.signal(Signal::SIGTERM).unwrap();
    wait::until("the application drains", || app.request("GET /health", "").status == 503);
    let response = app.request("GET /api/notes", "");
    assert_eq!(
        (response.status, response.header("connection")),
        (200, Some("close")),
        "requests are still served"
    );
    assert_eq!(json(&app.request("GET /ready", ""))["draining"], true);
    app.program.signal(Signal::SIGTERM).unwrap();
    assert!(app.program.wait(wait::TIMEOUT).unwrap().success(), "a second SIGTERM ends the process");
}

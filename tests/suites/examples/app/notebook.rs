//! Runs the same API scenario against the example database and PostgreSQL.

use super::database::{ExampleDb, PostgreSql};
use super::{App, json};
use lb_harness::{http_request, wait};
use serde_json::{Value, json as value};

#[test]
fn the_notebook_works_over_the_examples_database() {
    let database = ExampleDb::start();
    notebook(&database.url());
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn the_notebook_works_over_postgresql() {
    if let Some(database) = PostgreSql::start() {
        notebook(&database.url());

        // A standby refuses writes in the same way.
        let app =
            App::start(&format!("{}?options=-c%20default_transaction_read_only%3Don", database.url()), &[]);
        assert_eq!(app.request("POST /api/notes", r#"{"title": "a"}"#).status, 503);
    }
}

fn notebook(url: &str) {
    // Two instances run the migrations concurrently.
    let apps = [App::start(url, &["--name", "one"]), App::start(url, &["--name", "two"])];
    wait::until("both applications are ready", || apps.iter().all(App::is_ready));
    let [one, two] = &apps;
    // `/ready` reports a database that takes over a second as down.
    wait::for_value(value!({"database": "up", "draining": false}), || json(&one.request("GET /ready", "")));

    let created = one.request("POST /api/notes", r#"{"title": "Zoë's 100%", "body": "a\nb"}"#);
    assert_eq!((created.status, created.header("x-app")), (201, Some("one")));
    let note = json(&created);
    assert_eq!(
        (&note["title"], &note["body"], &note["version"]),
        (&value!("Zoë's 100%"), &value!("a\nb"), &value!(1))
    );
    let location = created.header("location").unwrap().to_owned();
    let read = two.request(&format!("GET {location}"), "");
    assert_eq!((read.status, read.header("x-app"), json(&read)), (200, Some("two"), note));

    let put = |version: i64, title: &str| {
        let body = value!({"title": title, "body": "", "version": version});
        one.request(&format!("PUT {location}"), &body.to_string())
    };
    let changed = put(1, "changed");
    assert_eq!((changed.status, &json(&changed)["version"]), (200, &value!(2)));
    let late = put(1, "late");
    assert_eq!((late.status, &json(&late)["error"]["code"]), (409, &value!("conflict")));
    assert_eq!(json(&two.request(&format!("GET {location}"), ""))["title"], "changed");

    for number in 0..7 {
        let body =
            value!({"title": format!("note {number}"), "body": if number == 3 { "50%_off\\" } else { "" }});
        assert_eq!(one.request("POST /api/notes", &body.to_string()).status, 201);
    }
    let titles = |page: &Value| -> Vec<String> {
        page["notes"]
            .as_array()
            .unwrap()
            .iter()
            .map(|note| note["title"].as_str().unwrap().to_owned())
            .collect()
    };
    let mut pages = Vec::new();
    let mut next = String::new();
    loop {
        let page = json(&two.request(&format!("GET /api/notes?limit=3{next}"), ""));
        pages.push(titles(&page));
        let Some(after) = page["next"].as_str() else { break };
        next = format!("&after={after}");
    }
    let expected: [&[&str]; 3] =
        [&["note 6", "note 5", "note 4"], &["note 3", "note 2", "note 1"], &["note 0", "changed"]];
    assert_eq!(pages, expected);
    for (search, found) in [("NOTE", 7), ("%25_o", 1), ("%25", 1), ("f%5C", 1), ("nowhere", 0), ("_", 1)] {
        let page = json(&two.request(&format!("GET /api/notes?q={search}&limit=100"), ""));
        assert_eq!(titles(&page).len(), found, "{search}");
    }

    assert_eq!(two.request(&format!("DELETE {location}"), "").status, 204);
    for request in [format!("DELETE {location}"), format!("GET {location}")] {
        let response = one.request(&request, "");
        assert_eq!(
            (response.status, &json(&response)["error"]["code"]),
            (404, &value!("not_found")),
            "{request}"
        );
    }
    assert_eq!(put(2, "gone").status, 404);

    assert_repeated_note_is_stored_once_and_found(one, two);

    let long = value!({"title": "x".repeat(201)}).to_string();
    for (request, body) in [
        ("POST /api/notes", ""),
        ("POST /api/notes", "{}"),
        ("POST /api/notes", r#"{"title": " "}"#),
        ("POST /api/notes", r#"{"title": "a\u0000"}"#),
        ("POST /api/notes", r#"{"title": "a", "id": "1"}"#),
        ("POST /api/notes", &long),
        ("GET /api/notes?limit=0", ""),
        ("GET /api/notes?limit=many", ""),
        ("GET /api/notes?after=%27", ""),
    ] {
        let response = one.request(request, body);
        assert_eq!(
            (response.status, &json(&response)["error"]["code"]),
            (400, &value!("invalid")),
            "{request} {body}"
        );
    }
    for (query, parameter) in [("q=a%00", "q: "), ("after=%27", "after: ")] {
        let response = one.request(&format!("GET /api/notes?{query}"), "");
        let body = json(&response);
        assert_eq!(response.status, 400, "{query}");
        assert!(body["error"]["message"].as_str().unwrap().starts_with(parameter), "{query}: {body}");
    }
    let large = value!({"title": "a", "body": "x".repeat(70_000)}).to_string();
    assert_eq!(one.request("POST /api/notes", &large).status, 413);
    for request in ["GET /api/notes/%27%3B", "GET /api/", "GET /nowhere"] {
        assert_eq!(one.request(request, "").status, 404, "{request}");
    }

    let response = http_request(one.addr, "GET /api/notes", &["X-Request-ID: seven"], "").unwrap();
    assert_eq!(response.header("x-request-id"), Some("seven"));
    assert!(one.request("GET /api/notes", "").header("x-request-id").unwrap().len() > 20);
}

fn assert_repeated_note_is_stored_once_and_found(one: &App, two: &App) {
    let with_id = |title: &str| value!({"id": "0".repeat(32), "title": title}).to_string();
    for (app, title, status) in [(one, "École ΟΔΟΣ", 201), (two, "École ΟΔΟΣ", 201), (one, "other", 409)]
    {
        assert_eq!(app.request("POST /api/notes", &with_id(title)).status, status, "{title}");
    }
    // École, éCOLE and ΟΔΟΣ.
    for search in ["%C3%89cole", "%C3%A9COLE", "%CE%9F%CE%94%CE%9F%CE%A3"] {
        let page = json(&two.request(&format!("GET /api/notes?q={search}"), ""));
        assert_eq!(page["notes"].as_array().unwrap().len(), 1, "{search}");
    }
}

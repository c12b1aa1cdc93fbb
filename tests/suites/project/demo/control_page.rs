//! The HTTP interface of the demo's control page.

use crate::project::demo::fixture::{Demo, proxy};
use base64::Engine as _;
use lb_harness::{http_request, wait};
use serde_json::Value;
use std::fs;
use std::net::SocketAddr;

#[test]
#[ignore = "runs with ./tests/run --all"]
fn control_page_shows_a_rollback_and_survives_all_nodes() {
    let source = concat!(env!("LB_ROOT"), "/examples/haproxy.cfg");
    let modified = || fs::metadata(source).unwrap().modified().unwrap();
    let before = modified();
    let demo = Demo::start_with(&proxy(), &["--rate", "20"]);
    let page = Page::of(&demo);
    assert_refuses_strangers(&page);
    assert_console_accepts_the_printed_password(&demo);

    wait::until("the clients are served", || is_served(&page.state()));
    wait::for_value(200_u16, || page.post("push", &[]));
    wait::until("the push ends", || page.state()["push"]["is_running"] == false);
    let state = page.state();
    assert!(state["push"]["outcome"].as_str().unwrap().starts_with("Rolled back version 1"), "{state}");
    assert_ne!(state["clients"][0]["failures"], 0);
    assert_eq!(modified(), before);
    wait::until("the clients are served", || is_served(&page.state()));

    let nodes = ["lb1", "lb2", "lb3"];
    for node in nodes {
        assert_eq!(page.post(&format!("halt/{node}"), &[]), 200);
    }
    wait::for_value(3_usize, || count(&page.state(), "stopped"));
    wait::until("a request fails", || page.state()["clients"][0]["error"].is_string());

    // A crashed process restarts by itself, while those that were stopped before it stay down.
    assert_eq!(page.post("kill/web1", &[]), 200);
    wait::for_text("web1 restarted", || page.state()["events"].to_string());
    assert_eq!(count(&page.state(), "stopped"), 3);
    for command in ["push", "kill/lb1", "start/web1", "start/nobody", "nonsense"] {
        assert_eq!(page.post(command, &[]), 409, "{command}");
    }

    for node in nodes {
        assert_eq!(page.post(&format!("start/{node}"), &[]), 200);
    }
    wait::until("a node serves the clients again", || {
        let state = page.state();
        is_served(&state) && state["holder"].is_string()
    });
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn no_note_is_lost_or_doubled_when_each_tier_crashes() {
    let demo = Demo::start_with(&proxy(), &["--rate", "50"]);
    let page = Page::of(&demo);
    let writer = || page.state()["clients"][2].clone();
    let await_writes = || {
        let successes =
            |client: Value| client["requests"].as_u64().unwrap() - client["failures"].as_u64().unwrap();
        let before = successes(writer());
        wait::until("notes are saved and checked", || successes(writer()) > before + 9);
    };

    for tier in ["web1", "app1", "db1", "holder"] {
        await_writes();
        let name =
            if tier == "holder" { wait::for_some("a holder", || demo.holder()) } else { tier.to_owned() };
        assert_eq!(page.post(&format!("kill/{name}"), &[]), 200);
        wait::for_text(&format!("{name} restarted"), || page.state()["events"].to_string());
    }
    await_writes();
    assert_eq!(writer()["damage"], serde_json::json!({"lost": 0, "doubled": 0}));
}

fn assert_refuses_strangers(page: &Page) {
    assert!(page.address.ip().is_loopback());
    for request in ["GET /", "GET /wrong/state", "POST /wrong/do/halt/web2"] {
        assert_eq!(http_request(page.address, request, &[], "").unwrap().status, 404, "{request}");
    }
    for header in ["Origin: http://other.example", "Origin: null", "Sec-Fetch-Site: same-site"] {
        assert_eq!(page.post("halt/web2", &[header, "Sec-Fetch-Dest: document"]), 403, "{header}");
    }
    assert_eq!(page.post("reset", &[&format!("Origin: http://{}", page.address)]), 200);
    wait::for_value(8_usize, || count(&page.state(), "running"));
}

fn assert_console_accepts_the_printed_password(demo: &Demo) {
    let url = demo.url("console");
    let address = demo.address("CONSOLE");
    let (credentials, rest) = url.strip_prefix("http://").unwrap().split_once('@').unwrap();
    assert_eq!((rest, address.ip()), (&*format!("{address}/console/"), demo.address("SITE").ip()));
    let login =
        format!("Authorization: Basic {}", base64::engine::general_purpose::STANDARD.encode(credentials));
    for (header, status) in [(login.as_str(), 200), ("Accept: */*", 401)] {
        let whoami = || http_request(address, "GET /lb/v1/whoami", &[header], "");
        wait::until(header, || whoami().is_ok_and(|response| response.status == status));
    }
}

fn is_served(state: &Value) -> bool {
    state["clients"]
        .as_array()
        .unwrap()
        .iter()
        .all(|client| client["requests"] != 0 && client["error"].is_null())
}

fn count(state: &Value, wanted: &str) -> usize {
    state["processes"].as_array().unwrap().iter().filter(|process| process["state"] == wanted).count()
}

struct Page {
    address: SocketAddr,
    path: String,
}

impl Page {
    fn of(demo: &Demo) -> Self {
        let address = demo.address("CONTROL");
        Self { address, path: demo.url("control page").replace(&format!("http://{address}"), "") }
    }

    fn post(&self, command: &str, headers: &[&str]) -> u16 {
        http_request(self.address, &format!("POST {}do/{command}", self.path), headers, "").unwrap().status
    }

    fn state(&self) -> Value {
        let response = http_request(self.address, &format!("GET {}state", self.path), &[], "").unwrap();
        serde_json::from_slice(&response.body).unwrap()
    }
}

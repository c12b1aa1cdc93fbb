//! Three nodes that share one file.

use super::{Client, SERVERS, USERS, at_once, mapped, race};
use crate::management::rehearsal::tap::Tap;
use crate::support::TIMEOUT;
use crate::support::cluster::config::SECRET;
use crate::support::site::Site;
use lb_harness::{Launch, wait};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::time::Instant;

/// Starts `sites` as the nodes `names` of a cluster with one shared file. A node's first two addresses are `$API`
/// and `$APP` in `proxies`, and its third is for the other nodes. `settings` continue the `cluster` section.
pub(super) fn start_nodes(sites: &mut [Site; 3], names: [&str; 3], proxies: &str, settings: &str) {
    start_nodes_with(sites, names, proxies, settings, |_, launch| launch);
}

/// Like [`start_nodes`]. `adjust` receives each node's index and command line.
pub(super) fn start_nodes_with(
    sites: &mut [Site; 3],
    names: [&str; 3],
    proxies: &str,
    settings: &str,
    adjust: impl Fn(usize, Launch) -> Launch,
) {
    let nodes = [0, 1, 2].map(|index| format!(" node {} {}\n", names[index], sites[index].at[2])).concat();
    let config = format!(
        "{proxies}\ncluster edge\n{nodes} data-dir \"$PLACE/data\"\n secret-file \"$PLACE/secret\"\n \
         shared-config restricted\n {settings}"
    );
    for (index, site) in sites.iter_mut().enumerate() {
        site.write("secret", SECRET);
        let [api, app, ..] = site.at.map(|at| at.to_string());
        let place = site.directory().to_owned();
        site.start_with(&config, |launch| {
            let launch = launch.arg("-L").arg(names[index]);
            adjust(index, launch.env("API", &api).env("APP", &app).env("PLACE", &place))
        });
    }
}

fn start() -> [Site; 3] {
    let mut sites = [(); 3].map(|()| Site::new());
    let server = sites[0].at[3];
    let config = format!(
        r#"{USERS}
global
    stats socket unix@cluster.sock level admin cluster-write
frontend api
    bind "$API"
    http-request use-service api
frontend app
    bind "$APP"
    http-request return hdr x-value %[path,map(maps/app.map)]
backend app_pool
    server one {server}"#
    );
    for site in &sites {
        site.write("maps/app.map", "/ old\n");
    }
    start_nodes(&mut sites, ["a", "b", "c"], &config, "election-timeout 2s 4s");
    for site in &sites {
        wait::until("the cluster", || Client::new(site, "viewer").get("/lb/v1/cluster")["state"] == "ok");
    }
    sites
}

/// Returns the part at `pointer` of each node's description of the server.
fn per_node(client: &Client, pointer: &str) -> Value {
    let response = client.expect(207, &format!("GET {SERVERS}/one?node=all"), "");
    let all: Vec<Value> = serde_json::from_slice(&response.body).unwrap();
    all.iter().map(|one| (one["node"].as_str().unwrap(), json!(one.pointer(pointer)))).collect()
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn any_node_serves_the_whole_cluster_and_names_a_dead_one() {
    let sites = start();
    let [a, b, c] = sites.each_ref().map(|site| Client::new(site, "admin"));
    let mut stream = TcpStream::connect(c.address).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    write!(stream, "GET /lb/v1/events/stream?after=0 HTTP/1.0\r\nauthorization: {}\r\n\r\n", c.authorization)
        .unwrap();

    a.expect(200, &format!("PUT {SERVERS}/one"), r#"{"weight":5}"#);
    wait::until("the shared weight", || per_node(&c, "/body/weight") == json!({ "a": 5, "b": 5, "c": 5 }));
    wait::until("the local weight", || {
        a.send(&format!("PUT {SERVERS}/one?node=b"), &[], r#"{"weight":9}"#);
        per_node(&c, "/body/weight") == json!({ "a": 5, "b": 9, "c": 5 })
    });
    a.expect(404, "GET /v3/info?node=d", "");
    let began = Instant::now();
    let mut lines =
        BufReader::new(stream).lines().map(Result::unwrap).take_while(|_| began.elapsed() < TIMEOUT);
    assert!(lines.any(|line| line.contains(r#""node":"b""#) && line.contains("API: admin at ")));

    let winner = race(&[&a, &b, &c]);
    assert_eq!(c.get(&format!("reloads/{}", winner.header("reload-id").unwrap()))["status"], "succeeded");
    let entries = "runtime/maps/app.map/entries";
    let add = || a.expect(201, &format!("POST {entries}"), r#"{"key":"/again","value":"1"}"#);
    add();
    std::thread::scope(|scope| {
        let push = scope.spawn(|| c.expect(202, "PUT storage/maps/app.map", "/ new\n"));
        for number in (0..).take_while(|_| !push.is_finished()) {
            [&a, &b, &c][number % 3].send(
                &format!("POST {entries}"),
                &[],
                &format!(r#"{{"key":"/{number}","value":"1"}}"#),
            );
        }
    });
    // The entry outlasts a file that does not change its key.
    a.expect(409, &format!("POST {entries}"), r#"{"key":"/again","value":"1"}"#);

    // These files change the key and then remove it, so adding it again is no repetition.
    c.expect(202, "PUT storage/maps/app.map", "/ new\n/again 2\n");
    c.expect(202, "PUT storage/maps/app.map", "/ new\n");
    add();
    let keys = |client: &Client| {
        Vec::from_iter(client.get(entries).as_array().unwrap().iter().map(|entry| entry["key"].clone()))
    };
    wait::until("equal maps", || {
        keys(&a).contains(&json!("/again")) && keys(&a) == keys(&b) && keys(&b) == keys(&c)
    });
    assert_eq!(sites.each_ref().map(|site| mapped(site, "/")), ["new"; 3]);
    let totals = || a.get("stats/native?node=all&type=frontend&name=app");
    wait::until("the sum", || totals()["stats"][0]["stats"]["req_tot"] == 3);

    let [_first, _second, third] = sites;
    drop(third);
    wait::until("the dead node", || per_node(&a, "/status") == json!({ "a": 200, "b": 200, "c": 503 }));
    assert!(totals()["error"].as_str().unwrap().contains("no answer from c"));
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_tap_covers_all_nodes_and_names_a_dead_one() {
    let [a, b, c] = start();
    assert!(a.cli("@local tap for 1ms").contains("this node only"));
    let mut tap = Tap::start(&a.path("cluster.sock"), "if { path /tapped }");
    drop(c);
    tap.read_until("# c: no answer");
    for (site, name) in [(&a, "a"), (&b, "b")] {
        tap.read_until(&format!("# {name}: listening"));
        crate::support::client::get(site.at[1], "/tapped", &[]);
        tap.read_until(&format!(" on {name}\n"));
    }
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn one_addition_of_a_key_wins_and_a_dry_run_names_it() {
    const ADD: &str = "POST runtime/maps/app.map/entries";
    let sites = start();
    let [a, b, c] = sites.each_ref().map(|site| Client::new(site, "admin"));
    let entry = |key: usize, value: usize| {
        json!({ "key": format!("/{key}"), "value": value.to_string() }).to_string()
    };
    for key in 0..3 {
        let responses = at_once(&[&c, &b, &a, &a], ADD, |index| entry(key, index));
        let mut statuses = Vec::from_iter(responses.iter().map(|response| response.status));
        let winner = statuses.iter().position(|status| *status == 201).unwrap().to_string();
        statuses.sort_unstable();
        assert_eq!(statuses, [201, 409, 409, 409]);
        wait::until("the entry", || {
            c.get(&format!("runtime/maps/app.map/entries/%2F{key}"))["value"] == winner
        });
    }

    let [first, second, third] = sites;
    let config = c.configuration();
    third.write("new.cfg", config.replace("return hdr", "return status 404 hdr"));
    let mut push = std::process::Command::new(crate::lb());
    push.args(["cluster", "push", "--dry-run", "new.cfg"]).current_dir(third.directory());
    let output = push.output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    for part in ["Reload: in place.", "new: 404", "runtime changes to the entries of 'maps/app.map'"] {
        assert!(output.status.success() && text.contains(part), "{text}");
    }
    assert_eq!(a.configuration(), config);

    drop((first, second));
    c.expect(503, ADD, &entry(9, 9));
    c.expect(503, "PUT /lb/v1/cluster/nodes/c/maintenance", "");
}

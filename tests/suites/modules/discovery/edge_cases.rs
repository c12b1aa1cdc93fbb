//! Service discovery with responses that real registries only send in rare conditions.

use crate::support::compare::{GET, connect};
use crate::support::message::{Message, response};
use crate::support::{origin::Origin, pki::Ca, site::Site};
use lb_harness::{loopback, wait};
use serde_json::{Value, json};
use std::io::{BufReader, Read, Write};
use std::iter::{once, repeat};
use std::net::TcpListener;
use std::sync::atomic::{AtomicBool, Ordering};

const CHUNKED: &str = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n";

fn slice(name: &str, pod: usize) -> Value {
    json!({"metadata": {"name": name, "resourceVersion": "1"}, "addressType": "IPv4", "ports": [{"port": 1}],
           "endpoints": [{"addresses": ["127.0.0.1"], "targetRef": {"name": format!("pod{pod}")}}]})
}

#[test]
fn kubernetes_lists_are_paged_and_events_are_batched() {
    let api = Origin::start(|request| {
        if request.target.contains("watch=") {
            let event = |pod| format!("{}\n", json!({"type": "MODIFIED", "object": slice("a", pod)}));
            let events: String = (2..=1000).map(event).collect();
            return format!("{CHUNKED}{:x}\r\n{events}\r\n", events.len()).into_bytes();
        }
        let list = if request.target.contains("continue=x%2F1") {
            json!({"metadata": {"resourceVersion": "1"}, "items": [slice("b", 1)]})
        } else {
            json!({"metadata": {"continue": "x/1"}, "items": [slice("a", 0)]})
        };
        response(200, "", &list.to_string())
    });
    let site = Site::running(&format!("backend b\n discover kubernetes http://{} ns/web", api.address));
    wait::until("the last event", || site.servers("b") == ["pod1", "pod1000"]);
}

#[test]
fn watch_that_closes_immediately_is_reopened_with_backoff() {
    let api = Origin::start(|request| {
        if request.target.contains("watch=") {
            format!("{CHUNKED}0\r\n\r\n").into_bytes()
        } else {
            response(200, "", r#"{"metadata": {"resourceVersion": "1"}}"#)
        }
    });
    let site = Site::running(&format!("backend b\n discover kubernetes http://{} ns/web", api.address));
    wait::until("a second watch", || api.requests("watch=").len() >= 2);
    std::thread::sleep(std::time::Duration::from_secs(1));
    drop(site);
    assert!(api.requests("watch=").len() < 10);
}

#[test]
fn consul_results_that_acls_filter_keep_the_servers() {
    let is_hidden = AtomicBool::new(false);
    let consul = Origin::start(move |request| {
        // Consul omits the header from the response to a blocking query.
        if request.target.contains("index=") {
            is_hidden.store(true, Ordering::Relaxed);
            return response(200, "X-Consul-Index: 2\n", "[]");
        }
        if is_hidden.load(Ordering::Relaxed) {
            return response(200, "X-Consul-Index: 2\nX-Consul-Results-Filtered-By-ACLs: true\n", "[]");
        }
        response(
            200,
            "X-Consul-Index: 1\n",
            r#"[{"Node":{"Node":"n","Address":"localhost"},"Service":{"ID":"a","Port":1}},
                                                        {"Node":{"Node":"n","Address":"127.0.0.1"},"Service":{"ID":"portless"}}]"#,
        )
    });
    let site = Site::running(&format!("backend b\n discover consul http://{} web", consul.address));
    wait::until("the warning", || site.messages().contains("is not allowed to read"));
    assert_eq!(site.servers("b"), ["n.a"]);
}

#[test]
fn malformed_consul_responses_keep_the_servers() {
    const HEAD: &str = "HTTP/1.1 200 OK\r\nX-Consul-Index: 1\r\n";
    const INSTANCES: &str = r#"[{"Node":{"Node":"n","Address":"127.0.0.1"},"Service":{"ID":"a","Port":1}}]"#;
    for malformed in [
        format!("{HEAD}Content-Length: 9\r\n\r\nrpc error"),
        format!("{HEAD}Content-Length: 3\r\n\r\n[]"),
        format!("{HEAD}Transfer-Encoding: chunked\r\n\r\nzz\r\n[]\r\n0\r\n\r\n"),
        format!("{HEAD}Transfer-Encoding: chunked\r\n\r\n2\r\n[]\r\n"),
        "SSH-2.0\r\n\r\n[]".to_owned(),
    ] {
        let consul = TcpListener::bind(loopback::free_port().unwrap()).unwrap();
        let config = format!("backend b\n discover consul http://{} web", consul.local_addr().unwrap());
        // The first response is valid. Its body ends when the connection closes.
        let responses = once(format!("{HEAD}\r\n{INSTANCES}")).chain(repeat(malformed.clone()));
        std::thread::spawn(move || {
            for (mut stream, response) in consul.incoming().flatten().zip(responses) {
                Message::read(&mut BufReader::new(&stream), false);
                let _ = stream.write_all(response.as_bytes());
            }
        });

        let site = Site::running(&config);
        wait::until(&malformed, || site.messages().contains("The servers are left unchanged."));
        assert_eq!(site.servers("b"), ["n.a"], "{malformed}");
    }
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn ten_thousand_servers_are_added_reloaded_and_removed() {
    let mut site = Site::new();
    let config = "backend b\n discover file servers";
    let servers: String = (0..10_000).map(|number| format!("s{number} 127.0.0.1:1\r")).collect();
    site.write("servers", format!("\u{feff}{servers}"));
    site.start(config);
    // Adding them takes seconds of CPU time, so each thousand gets a timeout of its own.
    for count in (1000..=10_000).step_by(1000) {
        wait::until("more servers", || site.servers("b").len() >= count);
    }
    site.reload(config);
    assert_eq!(site.servers("b").len(), 10_000);
    assert!(!site.messages().contains("is stuck"), "{}", site.messages());
    site.write("servers", "s7 127.0.0.1:1\n");
    wait::until("one server", || site.servers("b") == ["s7"]);
}

#[test]
fn default_server_is_inherited() {
    let config = |defaults: &str, options: &str| {
        format!(
            "default-server {defaults} init-addr none
            listen b
                bind <0>
                discover file servers {options}"
        )
    };
    let mut site = Site::new();
    let error = site.check(&config("", "\n default-server ssl verify none")).unwrap_err();
    assert!(error.contains("'default-server' must precede 'discover'"), "{error}");

    let server = TcpListener::bind(site.at[1]).unwrap();
    site.write("servers", format!("s {}\n", site.at[1]));
    site.start(&config("maxconn 5", ""));
    wait::until("the server", || site.servers("b") == ["s"]);
    for (defaults, options, maxconn) in [
        ("maxconn 5", "", "5"),
        ("maxconn 6", "", "6"),
        ("maxconn 6", "server maxconn 9", "9"),
        ("maxconn 6", "server from none", ""),
        ("ssl verify none maxconn 7", "", "7"),
    ] {
        site.reload(&config(defaults, options));
        assert_eq!(site.stat("b", "s", "slim"), maxconn, "{defaults}, {options}");
    }

    let mut client = connect(site.at[0]);
    let mut record_type = [0];
    client.write_all(GET.as_bytes()).unwrap();
    server.accept().unwrap().0.read_exact(&mut record_type).unwrap();
    assert_eq!(record_type, [0x16], "a TLS handshake");
}

#[test]
fn tls_files_of_discovered_servers_follow_default_path() {
    let site = Site::new();
    std::fs::create_dir(site.path("files")).unwrap();
    Ca::new(site.directory(), "files/ca.crt");
    let config = "global
            default-path origin files
        backend b
            default-server ssl ca-file ca.crt
            discover file servers";
    site.check(config).unwrap();
}

#[test]
fn terminating_pods_take_new_clients_only_while_none_is_ready() {
    let api = Origin::start(|request| {
        if request.target.contains("watch=") {
            return CHUNKED.into();
        }
        let has_ready = request.target.contains("rolling");
        let pods = [(0_usize, false, true), (1, false, false), (2, has_ready, has_ready)].map(
            |(pod, ready, serving)| {
                let mut slice = slice(&pod.to_string(), pod);
                slice["endpoints"][0]["conditions"] =
                    json!({"ready": ready, "serving": serving, "terminating": !ready});
                slice
            },
        );
        response(200, "", &json!({"metadata": {"resourceVersion": "1"}, "items": pods}).to_string())
    });

    let config = |service| {
        format!("backend b\n discover kubernetes http://{} ns/{service} server weight 5", api.address)
    };
    let site = Site::running(&config("rolling"));
    let weights = || ["pod0", "pod1", "pod2"].map(|pod| site.stat("b", pod, "uweight"));
    wait::until("the drain", || weights() == ["0", "", "5"]);
    site.reload(&config("ending"));
    wait::until("the last pod", || weights() == ["5", "", ""]);
    site.reload(&config("rolling max 1"));
    wait::until("the ready pod", || weights() == ["", "", "5"]);
}

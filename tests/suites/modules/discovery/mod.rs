//! Service discovery (`discover`) from a file and from mock Consul, Docker and Kubernetes APIs.

mod diagnostics;
mod edge_cases;
pub(crate) mod http_client;
#[path = "../../../campaigns/service_discovery/mod.rs"]
mod registries;

use crate::support::cluster::config::keygen;
use crate::support::{client::get, site::Site};
use lb_harness::host::Need;
use lb_harness::{Launch, OkServer, http_request, loopback, skip, wait};
use openssl::ssl::{SslAcceptor, SslFiletype, SslMethod};
use serde_json::json;
use std::fs;
use std::io::{BufRead as _, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex};
use std::thread;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Returns a configuration whose backend `be` has the `discover` directive in `line`.
fn config(line: &str) -> String {
    format!("listen be\n bind <0>\n balance roundrobin\n {line}")
}

/// Returns the sorted names of the backend's servers in `show stat`.
fn names(site: &Site) -> Vec<String> {
    let csv = site.cli("show stat");
    let mut names: Vec<String> = csv
        .lines()
        .filter_map(|row| row.strip_prefix("be,")?.split(',').next())
        .filter(|name| !matches!(*name, "FRONTEND" | "BACKEND"))
        .map(str::to_owned)
        .collect();
    names.sort_unstable();
    names
}

#[test]
fn file_discovery_tracks_changes_and_survives_reloads() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("servers");
    // Replace the file atomically, as a deployment tool would.
    let write = |text: &str| {
        fs::write(file.with_extension("new"), text).unwrap();
        fs::rename(file.with_extension("new"), &file).unwrap();
    };
    let one = OkServer::start().unwrap().address();
    let two = OkServer::start().unwrap().address();
    write(&format!("one {one}\n"));
    let line = format!("discover file {} max 3 server check inter 100ms", file.display());
    let site = Site::threaded(&config(&line));
    wait::for_value(["one"], || names(&site));
    wait::for_value(200, || get(site.at[0], "/", &[]).status);

    write(&format!("# more\none {one}\ntwo {two} weight 7\n"));
    wait::for_value(["one", "two"], || names(&site));
    assert_eq!(site.stat("be", "two", "weight"), "7");

    // An invalid server list file leaves the servers unchanged, and the error is logged once.
    write("one\n");
    wait::for_text("line 1: expected NAME IP:PORT", || site.messages());
    wait::for_value(["one", "two"], || names(&site));

    // Reloading must never leave the backend without servers, whether or not the `discover` line changes. A
    // client sends requests throughout to check this.
    let front = site.at[0];
    let end = CancellationToken::new();
    let until = end.clone();
    let client = thread::spawn(move || {
        let mut good = 0;
        let mut bad = Vec::new();
        while !until.is_cancelled() {
            match http_request(front, "GET /", &[], "") {
                Ok(answer) if answer.status == 200 => good += 1,
                other => bad.push(format!("{other:?}")),
            }
        }
        (good, bad)
    });
    let end = end.drop_guard();

    let sessions = |server: &str| site.stat("be", server, "stot").parse::<u64>().unwrap();
    let served = || sessions("one") + sessions("two");
    wait::until("requests before the reloads", || served() > 20);
    for line in [line.clone(), line.replace("check", "maxconn 50 check")] {
        let before = served();
        site.reload(&config(&line));
        wait::for_value(["one", "two"], || names(&site));
        wait::until("requests after the reload", || served() > before + 20);
    }

    let message_count = || site.messages().matches("line 1: expected NAME").count();
    wait::until("one message for each of the two lines", || message_count() == 2);
    write(&format!("two {one}\nthree {two}\nfour {two}\nfive {two}\n"));
    wait::for_value(["five", "four", "three"], || names(&site));

    drop(end);
    let (good, bad) = client.join().unwrap();
    assert_eq!(bad, [""; 0], "of {good}");
    assert!(!site.messages().contains("has no server available"));

    write("");
    wait::until("an empty backend", || names(&site).is_empty());
    assert_eq!(get(site.at[0], "/", &[]).status, 503);
}

/// Mock of Consul's `/v1/health/service` endpoint, with blocking queries.
#[derive(Default)]
struct Consul {
    /// The mock's current Consul index, used by blocking queries, and its response body.
    state: Mutex<(u64, String)>,
    changed: Condvar,
    /// When set, responds with 500 like a Consul cluster without a leader.
    leaderless: AtomicBool,
    /// Request line and token of each request received.
    requests: Mutex<Vec<(String, String)>>,
}

impl Consul {
    fn start() -> (SocketAddr, Arc<Self>) {
        let listener = TcpListener::bind((loopback::own_address(), 0)).unwrap();
        let at = listener.local_addr().unwrap();
        let consul = Arc::new(Self::default());
        let own = Arc::clone(&consul);
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let own = Arc::clone(&own);
                lb_harness::spawn_detached(move || own.answer(stream));
            }
        });
        (at, consul)
    }

    fn set(&self, instances: &[(&str, &str, SocketAddr)]) {
        let all: Vec<_> = instances
            .iter()
            .map(|(node, id, at)| {
                let service = json!({"ID": id, "Service": "web", "Tags": [], "Address": "", "Port": at.port(),
                    "Weights": {"Passing": 1, "Warning": 1}});
                json!({"Node": {"Node": node, "Address": at.ip().to_string()}, "Service": service, "Checks": []})
            })
            .collect();
        let mut state = self.state.lock().unwrap();
        *state = (state.0 + 5, serde_json::Value::from(all).to_string());
        self.changed.notify_all();
    }

    fn answer(&self, mut stream: TcpStream) -> Option<()> {
        let lines = BufReader::new(stream.try_clone().ok()?).lines();
        let head: Vec<_> = lines.map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
        let token = head.iter().find_map(|line| line.strip_prefix("X-Consul-Token: ")).unwrap_or_default();
        // Read the flag first, because the test sets it as soon as it sees this request.
        let is_leaderless = self.leaderless.load(Ordering::Relaxed);
        self.requests.lock().unwrap().push((head.first()?.clone(), token.to_owned()));
        if is_leaderless {
            stream
                .write_all(
                    b"HTTP/1.1 500 Internal Server Error\r\nContent-Length: 17\r\n\r\nNo cluster leader",
                )
                .ok()?;
            return Some(());
        }

        let index =
            head[0].split_once("&index=").and_then(|(_, rest)| rest.split(['&', ' ']).next()?.parse().ok());
        let state = self.state.lock().unwrap();
        let wait = Duration::from_secs(20);
        let (state, _) = self
            .changed
            .wait_timeout_while(state, wait, |state| index.is_some_and(|index: u64| state.0 <= index))
            .unwrap();
        let (index, body) = state.clone();
        drop(state);

        let head =
            format!("HTTP/1.1 200 OK\r\nX-Consul-Index: {index}\r\nContent-Length: {}\r\n\r\n", body.len());
        stream.write_all((head + &body).as_bytes()).ok()
    }
}

#[test]
fn consul_discovery_tracks_health_and_survives_an_outage() {
    let (at, consul) = Consul::start();
    let one = OkServer::start().unwrap().address();
    let two = OkServer::start().unwrap().address();
    consul.set(&[("n1", "web", one), ("n2", "web", two)]);
    let site = Site::threaded(&config(&format!("discover consul http://{at} web token secret")));
    wait::for_value(["n1.web", "n2.web"], || names(&site));
    wait::for_value(200, || get(site.at[0], "/", &[]).status);
    consul.set(&[("n2", "web", two)]);
    wait::for_value(["n2.web"], || names(&site));
    let asked = consul.requests.lock().unwrap().clone();
    assert_eq!(asked[0], ("GET /v1/health/service/web?passing HTTP/1.1".into(), "secret".into()));
    assert!(asked[1].0.contains("/web?passing&index=5&wait=20s "), "{asked:?}");

    // Wait until lb has sent its next blocking query to the mock Consul server.
    wait::until("the next query", || consul.requests.lock().unwrap().len() >= 4);
    consul.leaderless.store(true, Ordering::Relaxed);
    consul.set(&[("n1", "web", one)]);
    let told = || site.messages().matches("status 500. The servers are left unchanged.").count();
    let tries = consul.requests.lock().unwrap().len();
    wait::until("two more queries", || consul.requests.lock().unwrap().len() >= tries + 2);
    assert_eq!((told(), get(site.at[0], "/", &[]).status), (1, 200));
    assert_eq!(names(&site), ["n2.web"]);
    consul.set(&[("n1", "web", one), ("n3", "web", two)]);
    consul.leaderless.store(false, Ordering::Relaxed);
    wait::for_value(["n1.web", "n3.web"], || names(&site));
    wait::for_text("the discovery source is available again", || site.messages());
    assert_eq!(told(), 1);
}

/// Reads one request head without consuming any bytes after it.
fn read_head(stream: &mut impl Read) -> Option<String> {
    let mut head = Vec::new();
    let mut byte = [0];
    while !head.ends_with(b"\r\n\r\n") {
        stream.read_exact(&mut byte).ok()?;
        head.push(byte[0]);
    }
    String::from_utf8(head).ok()
}

#[test]
fn docker_discovery_tracks_containers() {
    let folder = tempfile::tempdir().unwrap();
    let socket = folder.path().join("docker.sock");
    let listener = UnixListener::bind(&socket).unwrap();
    let reply = Arc::new(Mutex::new((200, String::new())));
    let requests = Arc::new(Mutex::new(Vec::new()));
    let server_reply = Arc::clone(&reply);
    let server_requests = Arc::clone(&requests);
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let Some(head) = read_head(&mut stream) else { continue };
            server_requests.lock().unwrap().push(head.lines().next().unwrap().to_owned());
            let (status, body) = server_reply.lock().unwrap().clone();
            let _ = write!(stream, "HTTP/1.1 {status} X\r\nContent-Length: {}\r\n\r\n{body}", body.len());
        }
    });

    let at = OkServer::start().unwrap().address();
    let container = |name: &str| {
        json!({"Id": "f00", "Names": [format!("/{name}")], "State": "running", "Labels": {"app": "web"},
            "NetworkSettings": {"Networks": {"bridge": {"IPAddress": at.ip().to_string()}}}})
    };
    let set = |names: &[&str]| {
        let all: Vec<_> = names.iter().map(|name| container(name)).collect();
        *reply.lock().unwrap() = (200, serde_json::Value::from(all).to_string());
    };

    set(&["web-1"]);
    let site =
        Site::threaded(&config(&format!("discover docker {} app=web port {}", socket.display(), at.port())));
    wait::for_value(["web-1"], || names(&site));
    wait::for_value(200, || get(site.at[0], "/", &[]).status);
    let expected = "GET /containers/json?filters=%7B%22label%22%3A%5B%22app%3Dweb%22%5D%2C%22status%22%3A%5B%22running%22%5D%7D HTTP/1.1";
    assert_eq!(requests.lock().unwrap()[0], expected);

    set(&["web-2", "web-3"]);
    wait::for_value(["web-2", "web-3"], || names(&site));

    *reply.lock().unwrap() = (500, String::new());
    wait::for_text("status 500. The servers are left unchanged.", || site.messages());
    wait::for_value(["web-2", "web-3"], || names(&site));
    set(&["web-3"]);
    wait::for_value(["web-3"], || names(&site));
}

#[test]
fn docker_discovery_works_under_user_and_chroot() {
    if !skip::unless(&[Need::Root]) {
        return;
    }
    let mut site = Site::new();
    let socket = site.path("docker.sock");
    let listener = UnixListener::bind(&socket).unwrap();
    let body = json!([{"Id": "f00", "Names": ["/web-1"],
        "NetworkSettings": {"Networks": {"bridge": {"IPAddress": "127.0.0.1"}}}}]);
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            if read_head(&mut stream).is_some_and(|head| head.starts_with("GET /containers/json?filters=")) {
                let _ = write!(stream, "HTTP/1.0 200 OK\r\n\r\n{body}");
            }
        }
    });

    fs::create_dir(site.path("jail")).unwrap();
    let proxy = config(&format!("discover docker {} app=web port 80", socket.display()));
    site.start(&format!("{proxy}\nglobal\n user nobody\n chroot jail"));
    wait::for_value(["web-1"], || names(&site));
}

/// Mock of the Kubernetes EndpointSlice API, supporting list and watch requests.
#[derive(Default)]
struct Kubernetes {
    /// Watch events: resource version, event type and object.
    events: Mutex<Vec<(u64, &'static str, serde_json::Value)>>,
    changed: Condvar,
    /// Body that the mock returns for an EndpointSlice list request.
    list: Mutex<serde_json::Value>,
    requests: Mutex<Vec<String>>,
}

impl Kubernetes {
    /// Starts a TLS server with the certificate and key in `pem`.
    fn start(pem: &Path) -> (SocketAddr, Arc<Self>) {
        let mut acceptor = SslAcceptor::mozilla_intermediate_v5(SslMethod::tls_server()).unwrap();
        acceptor.set_certificate_chain_file(pem).unwrap();
        acceptor.set_private_key_file(pem, SslFiletype::PEM).unwrap();
        let acceptor = Arc::new(acceptor.build());

        let listener = TcpListener::bind((loopback::own_address(), 0)).unwrap();
        let at = listener.local_addr().unwrap();
        let api = Arc::new(Self::default());
        let server = Arc::clone(&api);
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let server = Arc::clone(&server);
                let acceptor = Arc::clone(&acceptor);
                lb_harness::spawn_detached(move || server.answer(acceptor.accept(stream).ok()?));
            }
        });
        (at, api)
    }

    fn slice(version: u64, pods: &[(&str, SocketAddr)]) -> serde_json::Value {
        let endpoint = |(name, at): &(&str, SocketAddr)| json!({"addresses": [at.ip().to_string()], "conditions": {"ready": true}, "targetRef": {"kind": "Pod", "name": name}});
        let endpoints: Vec<_> = pods.iter().map(endpoint).collect();
        json!({"metadata": {"name": "web-x", "resourceVersion": version.to_string()}, "addressType": "IPv4",
            "endpoints": endpoints, "ports": [{"name": "http", "port": pods[0].1.port(), "protocol": "TCP"}]})
    }

    fn list(&self, version: u64, pods: &[(&str, SocketAddr)]) {
        *self.list.lock().unwrap() = json!({"kind": "EndpointSliceList", "metadata": {"resourceVersion": version.to_string()},
            "items": [Self::slice(version, pods)]});
    }

    fn push_event(&self, version: u64, kind: &'static str, object: serde_json::Value) {
        self.events.lock().unwrap().push((version, kind, object));
        self.changed.notify_all();
    }

    fn answer(&self, mut stream: impl Read + Write) -> Option<()> {
        let head = read_head(&mut stream)?;
        self.requests.lock().unwrap().push(head.clone());
        let Some((_, rest)) = head.split_once("&resourceVersion=") else {
            let body = self.list.lock().unwrap().to_string();
            return write!(stream, "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}", body.len()).ok();
        };

        let mut version: u64 = rest.split(['&', ' ']).next()?.parse().ok()?;
        write!(stream, "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n").ok()?;
        loop {
            let next = |events: &[(u64, &'static str, serde_json::Value)]| {
                events.iter().find(|event| event.0 > version).cloned()
            };
            let events = self.events.lock().unwrap();
            let events = self.changed.wait_while(events, |events| next(events).is_none()).unwrap();
            let (at, kind, object) = next(&events)?;
            drop(events);
            version = at;

            let line = format!("{}\n", json!({"type": kind, "object": object}));
            write!(stream, "{:x}\r\n{line}\r\n", line.len()).ok()?;
            stream.flush().ok()?;
            if kind == "ERROR" {
                return write!(stream, "0\r\n\r\n").ok();
            }
        }
    }
}

#[test]
fn kubernetes_discovery_tracks_ready_endpoints() {
    let folder = tempfile::tempdir().unwrap();
    let host = loopback::own_address().to_string();
    keygen(folder.path(), std::slice::from_ref(&host));
    let token = folder.path().join("token");
    fs::write(&token, "abc\n").unwrap();
    let (at, api) = Kubernetes::start(&folder.path().join(format!("{host}.pem")));
    let one = OkServer::start().unwrap().address();
    api.list(10, &[("web-a", one)]);

    let site = Site::threaded(&config(&format!(
        "discover kubernetes https://{at} default/web port http token-file {} ca-file {}",
        token.display(),
        folder.path().join("ca.pem").display()
    )));
    wait::for_value(["web-a"], || names(&site));
    // A new server is listed just before it leaves maintenance.
    wait::for_value(200, || get(site.at[0], "/", &[]).status);

    api.push_event(11, "MODIFIED", Kubernetes::slice(11, &[("web-a", one), ("web-b", one)]));
    wait::for_value(["web-a", "web-b"], || names(&site));
    api.push_event(12, "BOOKMARK", json!({"kind": "EndpointSlice", "metadata": {"resourceVersion": "12"}}));
    api.push_event(13, "MODIFIED", Kubernetes::slice(13, &[("web-b", one)]));
    wait::for_value(["web-b"], || names(&site));

    // Check that lb sent the Kubernetes API only one list request and one watch request.
    let heads = api.requests.lock().unwrap().clone();
    let path = "GET /apis/discovery.k8s.io/v1/namespaces/default/endpointslices?labelSelector=kubernetes.io%2Fservice-name%3Dweb";
    assert!(
        heads.len() == 2
            && heads
                .iter()
                .all(|head| head.starts_with(path) && head.contains("Authorization: Bearer abc\r\n")),
        "{heads:#?}"
    );
    assert!(heads[1].contains("&watch=1&allowWatchBookmarks=true&resourceVersion=10&"), "{heads:#?}");

    // When a Kubernetes watch reports an expired resource version (410), lb must request the full list
    // again and must not log an error.
    api.list(30, &[("web-c", one)]);
    api.push_event(14, "ERROR", json!({"kind": "Status", "code": 410, "reason": "Expired"}));
    wait::for_value(["web-c"], || names(&site));
    assert!(!site.messages().contains("The servers are left"));
    api.push_event(31, "DELETED", Kubernetes::slice(31, &[("web-c", one)]));
    wait::until("an empty backend", || names(&site).is_empty());
}

#[test]
fn invalid_discover_directives_are_rejected_at_load() {
    for (line, why) in [
        ("discover file f server nonsense", "unknown keyword 'nonsense'"),
        ("discover file f server track be/x", "'track' cannot be used with discovered servers"),
        ("balance source\n discover file f", "Backend must use a dynamic load balancing"),
    ] {
        let site = Site::new();
        site.configure(&config(line));
        let launch = Launch::server(crate::lb()).arg("-db").arg("-f").arg(site.path("haproxy.cfg"));
        let (status, said) = launch.run_to_exit().unwrap();
        assert!(!status.success() && said.contains(why), "{line}: {said}");
    }
}

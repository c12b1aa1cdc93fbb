//! Service discovery against real Consul and Kubernetes servers (`just proxy service-discovery`).

use crate::support::{client::Tls, message::Message, pki::Ca, site::Site};
use lb_harness::debian::Tool;
use lb_harness::{Launch, http_request, loopback, wait};
use serde_json::{Value, json};
use std::io::{BufReader, Write};
use std::net::SocketAddr;

const CONSUL: Tool = Tool { program: "consul", package: "consul" };
const ETCD: Tool = Tool { program: "etcd", package: "etcd-server" };
const KUBE_APISERVER: Tool = Tool { program: "kube-apiserver", package: "kubernetes-server" };

#[test]
#[ignore = "needs consul: just proxy service-discovery"]
fn consul() {
    let Some(program) = CONSUL.require() else { return };
    let mut site = Site::new();
    let [http, https, server, serf] = [(); 4].map(|()| loopback::free_port().unwrap());
    let pem = Ca::new(site.directory(), "ca.crt").issue(&http.ip().to_string(), 2);
    let settings = json!({
        "node_name": "n", "bind_addr": http.ip(), "client_addr": http.ip(), "disable_update_check": true,
        "ports": {"http": http.port(), "https": https.port(), "server": server.port(), "serf_lan": serf.port(),
                  "serf_wan": -1, "dns": -1, "grpc": -1},
        "cert_file": pem, "key_file": pem,
        "acl": {"enabled": true, "default_policy": "deny", "tokens": {"master": "root"}},
    });
    site.write("consul.json", settings.to_string());
    let launch =
        Launch::server(program).arg("agent").arg("-dev").arg("-config-file").arg(site.path("consul.json"));
    let _consul = launch.listening_on(https).start().unwrap();

    let put = |path: &str, body: Value| {
        let response =
            http_request(http, &format!("PUT /v1/{path}"), &["X-Consul-Token: root"], &body.to_string())
                .unwrap();
        (response.status == 200).then(|| response.text())
    };
    let register = |service: Value| {
        put("catalog/register", json!({"Node": "x", "Address": "127.0.0.1", "Service": service})).unwrap()
    };

    let rules = "service \"web\" { policy = \"read\" } node \"x\" { policy = \"read\" }";
    wait::until("the ACL system", || put("acl/policy", json!({"Name": "lb", "Rules": rules})).is_some());
    let token = "11111111-2222-3333-4444-555555555555";
    put("acl/token", json!({"SecretID": token, "Policies": [{"Name": "lb"}]})).unwrap();
    register(json!({"ID": "big", "Service": "web", "Port": 1, "Weights": {"Passing": 9000, "Warning": 1}}));
    register(
        json!({"ID": "named", "Service": "web", "Address": "localhost", "Port": 1, "Weights": {"Passing": 1000, "Warning": 1}}),
    );
    register(json!({"ID": "portless", "Service": "web"}));

    site.start(&format!("global\n httpclient.ssl.ca-file ca.crt\nbackend b\n discover consul https://{https} web token {token}"));
    wait::until("the first servers", || site.servers("b") == ["x.big", "x.named"]);
    assert_eq!(["x.big", "x.named"].map(|server| site.stat("b", server, "weight")), ["256", "28"]);
    for n in 0..1200 {
        register(
            json!({"ID": format!("i{n}"), "Service": "web", "Port": 1, "Meta": {"padding": "x".repeat(500)}}),
        );
    }
    wait::until("a response above 1 MiB", || site.servers("b").len() == 1202);
    put("catalog/deregister", json!({"Node": "x", "ServiceID": "big"})).unwrap();
    wait::until("the deregistration", || site.servers("b").len() == 1201);
}

/// Sends a request to the API server and returns its status.
fn kubernetes_request(api: SocketAddr, request: &str, body: &Value) -> Option<u16> {
    let mut stream = Tls::new(None).handshake(api, |_| ())?;
    let body = body.to_string();
    let headers = format!(
        "Host: api\r\nAuthorization: Bearer secret\r\nContent-Type: application/json\r\nContent-Length: {}",
        body.len()
    );
    stream.write_all(format!("{request} HTTP/1.1\r\n{headers}\r\n\r\n{body}").as_bytes()).ok()?;
    Some(Message::read(&mut BufReader::new(stream), false)?.status)
}

#[test]
#[ignore = "needs etcd and kube-apiserver: just proxy service-discovery"]
fn kubernetes() {
    let Some((etcd, apiserver)) = ETCD.require().zip(KUBE_APISERVER.require()) else { return };
    let mut site = Site::new();
    let [store, peer, api] = [(); 3].map(|()| loopback::free_port().unwrap());
    let pem = Ca::new(site.directory(), "ca.crt").issue(&api.ip().to_string(), 2);
    site.write("tokens.csv", "secret,admin,1,system:masters\n");
    site.write("token", "secret\n");

    let start = |program: &std::path::Path, flags: &str| {
        flags.split(' ').fold(Launch::server(program), Launch::arg).start().unwrap()
    };
    let _etcd = start(
        &etcd,
        &format!(
            "--unsafe-no-fsync --listen-client-urls=http://{store} --advertise-client-urls=http://{store} --listen-peer-urls=http://{peer}"
        ),
    );
    let flags = format!(
        "--etcd-servers=http://{store} --bind-address={} --secure-port={} --advertise-address=192.0.2.1 --endpoint-reconciler-type=none \
         --tls-cert-file={pem} --tls-private-key-file={pem} --service-account-key-file={pem} --service-account-signing-key-file={pem} \
         --service-account-issuer=test --service-cluster-ip-range=10.0.0.0/24 --token-auth-file={}",
        api.ip(),
        api.port(),
        site.path("tokens.csv").display(),
        pem = pem.display(),
    );

    let slices = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices";
    // Use a documentation address, because Kubernetes rejects loopback endpoints. The test never connects
    // to it.
    let slice = |number: usize, pod: usize| {
        json!({"metadata": {"name": format!("s{number}"), "labels": {"kubernetes.io/service-name": "web"}}, "addressType": "IPv4",
               "ports": [{"name": "http", "port": 80}, {"name": "admin", "port": 81}],
               "endpoints": [{"addresses": ["192.0.2.2"], "targetRef": {"name": format!("pod{pod}")}}]})
    };
    let create = |number: usize| {
        kubernetes_request(api, &format!("POST {slices}"), &slice(number, number)) == Some(201)
    };

    let mut server = start(&apiserver, &flags);
    wait::until("the API server", || create(0));
    assert!((1..120).all(create));

    let line = format!("discover kubernetes https://{api} default/web ca-file ca.crt token-file token");
    site.start(&format!("backend b\n {line} port http\nbackend ambiguous\n {line}"));
    wait::until("both pages", || site.servers("b").len() == 120);
    wait::until("the warning", || site.messages().contains("several ports (admin, http)"));
    for pod in 1000..1200 {
        assert_eq!(kubernetes_request(api, &format!("PUT {slices}/s0"), &slice(0, pod)), Some(200));
    }
    wait::until("the last change", || site.servers("b").contains(&"pod1199".to_owned()));

    server.stop();
    let _server = start(&apiserver, &flags);
    wait::until("the restarted API server", || create(120));
    wait::until("the change after the restart", || site.servers("b").len() == 121);
}

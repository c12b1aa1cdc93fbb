//! lb's own HTTP client, observed through `discover consul` and the OTLP exporter.

use crate::support::{client::get, message::response, origin::Origin, pki::Ca, site::Site};
use lb_harness::{DnsReply, NameServer, loopback, wait};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// Returns a mock Consul response that lists `count` service instances. Each entry is padded to a realistic
/// size.
pub(crate) fn instances(count: usize) -> Vec<u8> {
    let padding = "x".repeat(1500);
    let instance = |n| {
        format!(
            r#"{{"Node":{{"Node":"n","Address":"127.0.0.1"}},"Service":{{"ID":"{n}","Port":1}},"Notes":"{padding}"}}"#
        )
    };
    response(200, "", &format!("[{}]", (0..count).map(instance).collect::<Vec<_>>().join(",")))
}

#[test]
fn interim_responses_redirects_and_large_bodies_are_handled() {
    let target = Origin::start(|_| [&b"HTTP/1.1 103 Early Hints\r\n\r\n"[..], &instances(800)].concat());
    let location = format!("Location: http://{}/moved\n", target.address);
    let first = Origin::start(move |_| response(307, &location, ""));
    let site =
        Site::running(&format!("backend b\n discover consul http://{} web token secret", first.address));
    wait::until("all servers", || site.servers("b").len() == 800);
    assert_eq!(first.requests("/web")[0].header("x-consul-token"), Some("secret"));
    assert_eq!(
        target.requests("/moved")[0].header("x-consul-token"),
        None,
        "another origin gets no credentials"
    );
}

#[test]
fn every_address_of_a_name_is_tried() {
    let consul = Origin::start(|_| instances(1));
    let dns = NameServer::start().unwrap();
    dns.a(
        "consul.test",
        DnsReply::Addresses(vec![[127, 0, 0, 2].into(), consul.address.ip(), [127, 255, 0, 1].into()]),
    );
    let site = Site::running(&format!(
        "global\n httpclient.resolvers.id own\nresolvers own\n nameserver n {}\nbackend b\n discover consul http://consul.test:{} web",
        dns.address(),
        consul.address.port()
    ));
    wait::until("the server", || site.servers("b") == ["n.0"]);
}

#[test]
fn an_ip_address_is_verified_but_not_sent_as_sni() {
    let mut gateway = Site::new();
    let consul = Origin::start(|_| instances(1));
    let ca = Ca::new(gateway.directory(), "ca.crt");
    let right = ca.issue(&loopback::own_address().to_string(), 2);
    let wrong = ca.issue("127.0.0.2", 3);
    gateway.start(&format!(
        "listen l
             bind <0> ssl crt {}
             bind <1> ssl crt {}
             http-request deny if {{ ssl_fc_has_sni }}
             server s {}",
        right.display(),
        wrong.display(),
        consul.address
    ));

    let backends = format!(
        "backend right\n discover consul https://{} web\nbackend wrong\n discover consul https://{} web",
        gateway.at[0], gateway.at[1]
    );
    let mut site = Site::running(&format!(
        "global\n httpclient.ssl.ca-file {}\n{backends}",
        gateway.path("ca.crt").display()
    ));
    wait::until("both results", || {
        site.servers("right") == ["n.0"] && site.messages().contains("'wrong': discover: cannot connect")
    });
    assert!(site.servers("wrong").is_empty());

    site.start(&format!("global\n httpclient.ssl.verify none\n{backends}"));
    wait::until("the unverified server", || site.servers("wrong") == ["n.0"]);
}

/// Writes the configuration files of an OpenTelemetry filter that exports to `url`, and returns its
/// `filter` line.
pub(crate) fn tracing(site: &Site, url: &str) -> String {
    site.write(
        "otel.cfg",
        "[t]\n otel-instrumentation i\n  config otel.yml\n  scopes s\n otel-scope s\n  span \"request\" root\n  \
         attribute \"path\" path\n  otel-event on-frontend-http-request\n",
    );
    site.write(
        "otel.yml",
        format!(
            "exporters:\n  e:\n    type: otlp_http\n    endpoint: \"{url}\"\nprocessors:\n  p:\n    type: batch\n    \
             schedule_delay: 20\nsamplers:\n  s:\n    type: always_on\nproviders:\n  r:\n    resources:\n      - service.name: \"lb\"\n\
             signals:\n  traces:\n    scope_name: \"lb\"\n    exporters: e\n    processors: p\n    samplers: s\n    providers: r\n"
        ),
    );
    " filter opentelemetry id t config otel.cfg\n".to_owned()
}

#[test]
fn otlp_responses_decide_between_retry_and_drop() {
    let count = AtomicUsize::new(0);
    let collector = Origin::start(move |_| match count.fetch_add(1, Relaxed) {
        0 => response(500, "", ""),
        1 => response(200, "Content-Type: application/x-protobuf\n", "\x0a\x02\x08\x01"),
        2 => response(429, "Retry-After: 1\n", ""),
        _ => response(200, "", ""),
    });
    let mut site = Site::new();
    let filter = tracing(&site, &format!("http://{}/v1/traces", collector.address));
    site.start(&format!("frontend f\n bind <0>\n{filter} http-request return"));
    for status in ["0 sent, 1 dropped", "0 sent, 2 dropped", "1 sent, 2 dropped"] {
        get(site.at[0], "/", &[]);
        wait::until(status, || site.cli("flt-otel status").contains(status));
    }
    assert_eq!(collector.requests("/").len(), 4);
}

#[test]
fn ocsp_updates_can_use_an_http_proxy() {
    crate::support::compare::on_both(|mut site| {
        let ca = Ca::new(site.directory(), "ca.crt");
        ca.issue_with_responder("a.test", 2, Some("http://responder.test/ocsp"));
        let proxy = Origin::start(|_| response(500, "", ""));
        site.start(&format!(
            "global\n ocsp-update.mode on\n ocsp-update.httpproxy {}\nfrontend f\n bind <0> ssl crt a.test.pem",
            proxy.address
        ));
        wait::until("the request", || !proxy.requests("http://responder.test/ocsp").is_empty());
    });
}

#[test]
fn ocsp_updates_obey_their_timeout() {
    let mut site = Site::new();
    let _silent_responder = std::net::TcpListener::bind(site.at[1]).unwrap();
    let url = format!("http://{}/ocsp", site.at[1]);
    Ca::new(site.directory(), "ca.crt").issue_with_responder("a.test", 2, Some(&url));
    site.start(
        "global
             ocsp-update.mode on
             ocsp-update.timeout 100ms
         frontend f
             bind <0> ssl crt a.test.pem",
    );
    wait::for_text("no response within 0.1 s", || site.messages());
}

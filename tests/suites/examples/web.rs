//! Black-box tests of the web tier: static files and API forwarding.

use lb_harness::{HttpResponse, Launch, Proxy, Script, Server, http_request, loopback};
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

fn start(api: SocketAddr) -> (Proxy, SocketAddr) {
    let addr = loopback::free_port().unwrap();
    let launch = Launch::server(crate::built("lb-example-web")).listening_on(addr);
    let launch =
        launch.arg("--listen").arg(addr.to_string()).arg("--api").arg(api.to_string()).arg("--name").arg("w");
    (launch.arg("--drain").arg("0").start().unwrap(), addr)
}

fn get(addr: SocketAddr, path: &str, headers: &[&str]) -> HttpResponse {
    http_request(addr, &format!("GET {path}"), headers, "").unwrap()
}

#[test]
fn static_files_support_types_ranges_gzip_and_revalidation() {
    let (_web, addr) = start(loopback::free_port().unwrap());
    let page = get(addr, "/", &[]);
    assert_eq!(
        (page.status, page.header("content-type"), page.header("x-web")),
        (200, Some("text/html"), Some("w"))
    );
    assert_eq!(page.header("cache-control"), Some("no-cache"));
    let since = format!("If-Modified-Since: {}", page.header("last-modified").unwrap());
    assert_eq!(get(addr, "/", &[&since]).status, 304);

    let script = get(addr, "/notebook.js", &[]);
    assert_eq!(
        (script.header("content-type"), script.header("content-encoding")),
        (Some("text/javascript"), None)
    );
    let part = get(addr, "/notebook.js", &["Range: bytes=10-19"]);
    assert_eq!((part.status, part.body.as_slice()), (206, &script.body[10..20]));
    let packed = get(addr, "/notebook.js", &["Accept-Encoding: gzip"]);
    assert_eq!(packed.header("content-encoding"), Some("gzip"));
    assert!(packed.body.len() < script.body.len());

    for path in ["/absent", "/../Cargo.toml", "/%2e%2e/Cargo.toml"] {
        assert_eq!(get(addr, path, &[]).status, 404, "{path}");
    }
    assert_eq!(get(addr, "/whoami", &[]).text(), "w\n");
    assert_eq!(get(addr, "/health", &[]).text(), "up\n");
}

#[test]
fn precompressed_files_match_their_sources() {
    let site = Path::new(env!("LB_ROOT")).join("examples/web/site");
    for name in ["notebook.js", "style.css"] {
        let Ok(unpacked) = Command::new("gzip").arg("-dc").arg(site.join(format!("{name}.gz"))).output()
        else {
            lb_harness::skip::missing_tool("not installed: gzip (apt-get install gzip)");
            return;
        };
        assert!(
            unpacked.stdout == std::fs::read(site.join(name)).unwrap(),
            "gzip -9nk examples/web/site/{name}"
        );
    }
}

#[test]
fn api_requests_are_forwarded() {
    let answer =
        b"HTTP/1.1 409 Conflict\r\nX-App: a\r\nConnection: X-Hop\r\nX-Hop: 1\r\nContent-Length: 2\r\n\r\n{}";
    let api = Server::start(Script::answer(answer)).unwrap();
    let (_web, addr) = start(api.addr());
    let headers = ["X-Request-ID: 7", "Connection: X-Mine", "X-Mine: 1"];
    let answer = http_request(addr, "PUT /api/notes/1?a=b%20c", &headers, "body").unwrap();
    assert_eq!((answer.status, answer.text()), (409, "{}".into()));
    assert_eq!(
        (answer.header("x-app"), answer.header("x-web"), answer.header("x-hop")),
        (Some("a"), Some("w"), None)
    );
    let request = String::from_utf8_lossy(&api.received()[0].bytes).into_owned();
    assert!(
        request.starts_with("PUT /api/notes/1?a=b%20c HTTP/1.1\r\n") && request.ends_with("\r\n\r\nbody"),
        "{request}"
    );
    assert!(request.contains("x-request-id: 7\r\n") && !request.contains("x-mine"), "{request}");
}

#[test]
fn unreachable_application_returns_503() {
    let (_web, addr) = start(loopback::free_port().unwrap());
    let answer = get(addr, "/api/notes", &[]);
    assert_eq!((answer.status, answer.header("retry-after")), (503, Some("1")));
    assert!(answer.text().starts_with(r#"{"error":{"code":"unavailable""#), "{}", answer.text());
    assert_eq!(get(addr, "/", &[]).status, 200);
}

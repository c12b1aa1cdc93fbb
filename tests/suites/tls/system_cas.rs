//! With the system's CAs, a server's certificate must match a name.

use crate::support::client::get;
use crate::support::{pki::Ca, site::Site};
use lb_harness::wait;
use std::io::{Read, Write};
use std::net::TcpStream;

/// Returns a site whose system has two CAs, of which the first has issued the certificates.
fn site() -> Site {
    let site = Site::new();
    std::fs::create_dir(site.path("system")).unwrap();
    let public = Ca::new(site.directory(), "system/one.crt");
    Ca::new(site.directory(), "system/two.crt");
    public.issue("site.test", 2);
    public.issue("other.test", 3);
    std::fs::rename(public.issue(&site.at[1].ip().to_string(), 4), site.path("address.pem")).unwrap();

    let read = |file: &str| std::fs::read(site.path(file)).unwrap();
    site.write("copy.crt", [read("system/one.crt"), read("system/two.crt")].concat());
    site.write("own.crt", read("system/one.crt"));
    site
}

/// Starts `sections`, and a server at `<1>` with the certificate `pem`.
fn start(site: &mut Site, sections: &str, pem: &str) {
    let directories = format!("/nonexistent:{}", site.path("system").display());
    let config = format!(
        "{sections}
        frontend behind
            bind <1> ssl crt {pem}
            http-request return status 200"
    );
    site.start_with(&config, |launch| launch.env("SSL_CERT_DIR", directories).env("SSL_CERT_FILE", ""));
}

fn is_served(site: &Site, headers: &str) -> bool {
    let mut stream = TcpStream::connect(site.at[0]).unwrap();
    stream.write_all(format!("GET / HTTP/1.0\r\n{headers}\r\n").as_bytes()).unwrap();
    let mut start = [0; 12];
    stream.read_exact(&mut start).is_ok() && start.ends_with(b" 200")
}

#[test]
fn the_certificate_must_match_a_name() {
    const HOST: &str = "Host: site.test\r\n";
    let mut site = site();
    for (mode, options, pem, headers, expected) in [
        ("http", "ca-file @system-ca", "site.test.pem", HOST, true),
        ("http", "ca-file @system-ca", "other.test.pem", HOST, false),
        ("http", "ca-file system", "other.test.pem", HOST, false),
        ("http", "ca-file copy.crt", "other.test.pem", HOST, false),
        ("http", "ca-file own.crt", "other.test.pem", HOST, true),
        ("http", "ca-file @system-ca verifyhost other.test", "other.test.pem", HOST, true),
        ("http", "ca-file @system-ca no-sni-auto", "other.test.pem", HOST, false),
        ("http", "ca-file @system-ca sni req.hdr(x-none)", "other.test.pem", HOST, false),
        ("http", "ca-file @system-ca", "other.test.pem", "", false),
        ("http", "ca-file @system-ca", "address.pem", "", true),
        ("http", "ca-file @system-ca", "address.pem", HOST, true),
        ("http", "ca-file @system-ca sni-auto", "address.pem", HOST, false),
        ("tcp", "ca-file @system-ca", "other.test.pem", HOST, false),
        ("tcp", "ca-file @system-ca", "address.pem", HOST, true),
        ("tcp", "ca-file @system-ca sni str(other.test)", "other.test.pem", HOST, true),
    ] {
        let sections = format!(
            "listen l
                mode {mode}
                bind <0>
                retries 0
                server s <1> ssl {options}"
        );
        start(&mut site, &sections, pem);
        assert_eq!(is_served(&site, headers), expected, "{mode} {options} {pem} {headers}");
    }
}

#[test]
fn a_certificate_for_the_name_of_the_server_serves_every_host() {
    let mut site = site();
    let address = site.at[1];
    for (name, options, expected) in
        [("other.test", "", true), ("third.test", "", false), ("other.test", "sni req.hdr(host)", false)]
    {
        let sections = format!(
            "listen l
                bind <0>
                retries 0
                server s {name}:{} init-addr {} ssl ca-file @system-ca {options}",
            address.port(),
            address.ip()
        );
        start(&mut site, &sections, "other.test.pem");
        assert_eq!(is_served(&site, "Host: site.test\r\n"), expected, "{name} {options}");
    }
}

#[test]
fn checks_verify_the_name_that_the_configuration_gives() {
    let mut site = site();
    let server = "server s <1> ssl ca-file @system-ca check inter 20s";
    let sections = format!(
        "global
            max-spread-checks 10ms
        defaults
            mode http
            timeout connect 20s
            timeout check 20s
            timeout client 20s
            timeout server 20s
            retries 0
        backend right
            {server} sni str(other.test)
        backend wrong-sni
            {server} sni str(site.test)
        backend wrong-host
            option httpchk GET / HTTP/1.1 site.test
            {server}
        listen nameless
            bind <0>
            {server}"
    );
    start(&mut site, &sections, "other.test.pem");
    for (backend, status) in
        [("right", "L6OK"), ("wrong-sni", "L6RSP"), ("wrong-host", "L6RSP"), ("nameless", "L6OK")]
    {
        wait::until(backend, || site.stat(backend, "s", "check_status").ends_with(status));
    }
    // A request without a host must not resume the session of a check that had no name.
    assert!(!is_served(&site, ""));
    assert!(is_served(&site, "Host: other.test\r\n"));
}

#[test]
fn a_check_does_not_blame_a_client_for_an_untrusted_server() {
    let mut site = site();
    start(&mut site, "backend b\n server s <1> ssl ca-file system/two.crt check inter 20s", "site.test.pem");
    wait::until("the check", || site.stat("b", "s", "check_status").ends_with("L6RSP"));
    assert_eq!(site.stat("b", "s", "last_chk"), "SSL handshake failure");
}

#[test]
fn added_and_discovered_servers_verify_the_host() {
    let mut site = site();
    site.write("servers", format!("s {}\n", site.at[1]));
    for line in ["discover file servers server ssl ca-file @system-ca", ""] {
        let sections = format!(
            "listen l
                bind <0>
                retries 0
                {line}"
        );
        start(&mut site, &sections, "other.test.pem");
        if line.is_empty() {
            site.cli(&format!("add server l/s {} ssl ca-file @system-ca", site.at[1]));
            site.cli("enable server l/s");
        }
        wait::until("the server", || is_served(&site, "Host: other.test\r\n"));
        assert!(!is_served(&site, "Host: site.test\r\n"), "{line}");
    }
}

#[test]
fn a_command_cannot_give_the_system_cas_to_a_server_without_a_name() {
    let mut site = site();
    let sections = "listen l
        bind <0>
        server s <1> ssl ca-file own.crt";
    start(&mut site, sections, "other.test.pem");
    let bundle = std::fs::read_to_string(site.path("copy.crt")).unwrap();
    site.cli(&format!("set ssl ca-file own.crt <<\n{bundle}"));
    let response = site.cli("commit ssl ca-file own.crt");
    assert!(response.contains("verifies no host name"), "{response}");
    assert_eq!(get(site.at[0], "/", &[]).status, 200);
}

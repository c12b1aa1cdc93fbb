//! Black-box tests of TLS towards both clients and servers.

pub(crate) mod acme;
mod admission;
mod alpn;
pub(crate) mod ca;
mod certificates;
pub(crate) mod client;
mod common_name;
mod constraints;
mod der;
mod early_data;
mod forwarded;
mod generated_certificates;
mod interleaving;
mod legacy;
mod library;
mod pem;
mod private_cas;
mod renegotiation;
mod resumption;
mod revocation;
mod rings;
mod s_client;
mod selection;
mod sni_auto;
mod system_cas;
mod versions;
#[cfg(feature = "aws-lc")]
mod with_aws_lc;
#[cfg(not(feature = "aws-lc"))]
mod with_openssl;

use ca::TestCa;
use client::Client;
use lb_harness::{Launch, Proxy, Syslog, http_request, loopback, wait};
use std::error::Error;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::net::UnixStream;
use std::time::Duration;

type TestResult = Result<(), Box<dyn Error>>;

const TIMEOUT: Duration = Duration::from_secs(20);
const DEFAULTS: &str =
    "defaults\n mode http\n timeout connect 5s\n timeout client 5s\n timeout server 5s\n retries 0\n";
const CLOSE_REQUEST: &str = "GET / HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n";

/// Starts lb with the common defaults followed by `sections`.
fn start(sections: &str, ready: SocketAddr) -> Result<Proxy, Box<dyn Error>> {
    let launch = Launch::server(crate::lb()).config(&format!("{DEFAULTS}{sections}"));
    Ok(launch.listening_on(ready).start()?)
}

fn with_sni(name: &str) -> Client<'_> {
    Client { name: Some(name), ..Client::default() }
}

#[test]
fn sni_selects_the_certificate() -> TestResult {
    let folder = tempfile::tempdir()?;
    let issuer = TestCa::new(folder.path(), "ca")?;
    let certificates = folder.path().join("certificates");
    std::fs::create_dir(&certificates)?;
    let default = issuer.issue("default", &["default.test"], 9)?;
    for (file, hosts) in [("shop", &["shop.site.test", "shop.test"][..]), ("wild", &["*.site.test"])] {
        let path = issuer.issue(file, hosts, 9)?;
        std::fs::rename(path, certificates.join(file))?;
    }

    let at = loopback::free_port()?;
    let strict = loopback::free_port()?;
    let _proxy = start(
        &format!(
            "frontend f\n bind {at} ssl crt {} crt {folder}\n bind {strict} ssl crt {folder} strict-sni\n \
             http-request return status 200 content-type text/plain lf-string \"%[ssl_fc_sni] %[ssl_fc_protocol]\"\n",
            default.display(),
            folder = certificates.display()
        ),
        at,
    )?;

    for (name, certificate) in [
        ("shop.site.test", "shop.site.test"),
        ("SHOP.test", "shop.site.test"),
        ("www.site.test", "*.site.test"),
        ("a.b.site.test", "default.test"),
        ("other.test", "default.test"),
    ] {
        assert_eq!(with_sni(name).served_name(at)?, certificate, "{name}");
    }
    assert_eq!(Client::default().served_name(at)?, "default.test");
    assert_eq!(with_sni("www.site.test").served_name(strict)?, "*.site.test");
    assert!(
        with_sni("other.test").served_name(strict).is_err() && Client::default().served_name(strict).is_err()
    );
    let answer = with_sni("www.site.test").request(at, CLOSE_REQUEST)?;
    assert!(answer.ends_with("\r\n\r\nwww.site.test TLSv1.3"), "{answer}");
    Ok(())
}

#[test]
fn session_with_a_server_survives_the_reset_of_its_connection() -> TestResult {
    let folder = tempfile::tempdir()?;
    let own = TestCa::new(folder.path(), "ca")?.issue("server", &["site.test"], 9)?;
    let at = loopback::free_port()?;
    let server = loopback::free_port()?;
    let sections = format!(
        "frontend server
             bind {server} ssl crt {}
             http-request return hdr resumed %[ssl_fc_is_resumed]
         listen l
             bind {at}
             server s {server} ssl verify none pool-max-conn 0\n",
        own.display()
    );
    let _proxy = start(&sections, at)?;

    for expected in ["0", "1", "1", "1"] {
        assert_eq!(http_request(at, "GET /", &[], "")?.header("resumed"), Some(expected));
    }
    Ok(())
}

#[test]
fn client_certificates_are_verified() -> TestResult {
    let folder = tempfile::tempdir()?;
    let issuer = TestCa::new(folder.path(), "ca")?;
    let other = TestCa::new(folder.path(), "other")?;
    let own = issuer.issue("server", &["site.test"], 9)?;
    let good = issuer.issue("anna", &["anna"], 9)?;
    let old = issuer.issue("olga", &["olga"], 0)?;
    let stranger = other.issue("eve", &["eve"], 9)?;

    let at = loopback::free_port()?;
    let strict = loopback::free_port()?;
    let log = Syslog::start()?;
    let _proxy = start(
        &format!(
            "frontend f
                 log {} local0
                 bind {at} ssl crt {own} ca-file {ca} verify optional crt-ignore-err all ca-ignore-err all
                 bind {strict} ssl crt {own} ca-file {ca} verify required
                 http-request return status 200 content-type text/plain \
                     lf-string \"%[ssl_c_used] %[ssl_c_verify] %[ssl_c_s_dn(cn)]\"\n",
            log.addr(),
            own = own.display(),
            ca = folder.path().join("ca.crt").display()
        ),
        at,
    )?;

    let with = |certificate| Client { name: None, certificate: Some(certificate) };
    for (client, expected) in
        [(Client::default(), "0 0 "), (with(&good), "1 0 anna"), (with(&old), "1 10 olga")]
    {
        let answer = client.request(at, CLOSE_REQUEST)?;
        assert!(answer.ends_with(&format!("\r\n\r\n{expected}")), "{expected}: {answer}");
    }
    let answer = with(&stranger).request(at, CLOSE_REQUEST)?;
    assert!(answer.ends_with(" eve") && !answer.ends_with(" 0 eve"), "{answer}");

    assert!(with(&good).request(strict, CLOSE_REQUEST)?.ends_with("1 0 anna"));
    for (client, reason) in [
        (Client::default(), "peer did not return a certificate"),
        (with(&old), "SSL client certificate not trusted"),
        (with(&stranger), "SSL client c"),
    ] {
        assert!(
            client.request(strict, CLOSE_REQUEST).is_err()
                || client.request(strict, CLOSE_REQUEST)?.is_empty()
        );
        wait::for_text(reason, || log.lines().join("\n"));
    }
    Ok(())
}

#[test]
fn server_certificates_are_verified() -> TestResult {
    let folder = tempfile::tempdir()?;
    let issuer = TestCa::new(folder.path(), "ca")?;
    TestCa::new(folder.path(), "other")?;
    let own = issuer.issue("server", &["site.test"], 9)?;
    let at = loopback::free_port()?;
    let behind = loopback::free_port()?;
    let ca = folder.path().join("ca.crt");

    let cases = [
        ("good", format!("ca-file {} verify required sni str(site.test)", ca.display()), "200"),
        ("static", format!("ca-file {} verify required verifyhost site.test", ca.display()), "200"),
        ("unnamed", format!("ca-file {} verify required", ca.display()), "200"),
        ("renamed", format!("ca-file {} verify required sni str(else.test)", ca.display()), "503"),
        ("misnamed", format!("ca-file {} verify required verifyhost else.test", ca.display()), "503"),
        (
            "foreign",
            format!(
                "ca-file {} verify required sni str(site.test)",
                folder.path().join("other.crt").display()
            ),
            "503",
        ),
        // With an empty SNI, the CA and `verifyhost` are still checked.
        ("nameless", format!("ca-file {} verify required sni req.hdr(x-none)", ca.display()), "200"),
        (
            "stranger",
            format!(
                "ca-file {} verify required sni req.hdr(x-none)",
                folder.path().join("other.crt").display()
            ),
            "503",
        ),
        (
            "mistaken",
            format!("ca-file {} verify required sni req.hdr(x-none) verifyhost else.test", ca.display()),
            "503",
        ),
        ("trusting", "verify none".into(), "200"),
        ("dynamic", format!("ca-file {} verify required sni req.hdr(x-name)", ca.display()), "503"),
    ];

    let mut rules = String::new();
    let mut backends = String::new();
    for (name, options, _) in &cases {
        rules += &format!(" use_backend {name} if {{ path /{name} }}\n");
        backends += &format!("backend {name}\n server s {behind} ssl {options}\n");
    }
    let _proxy = start(
        &format!(
            "frontend f
                 bind {at}
                 {rules}
             {backends}
             frontend behind
                 bind {behind} ssl crt {}
                 http-request return status 200 content-type text/plain lf-string \"%[ssl_fc_sni]\"\n",
            own.display()
        ),
        at,
    )?;

    for (name, _, status) in cases {
        for _ in 0..3 {
            let answer = http_request(at, &format!("GET /{name}"), &["X-Name: a"], "")?;
            assert_eq!(answer.status.to_string(), status, "{name}: {}", answer.text());
        }
    }
    let answer = http_request(at, "GET /dynamic", &["X-Name: site.test"], "")?;
    assert_eq!((answer.status, answer.text().as_str()), (200, "site.test"));
    Ok(())
}

#[test]
fn large_transfer_passes_through_tls_on_both_sides() -> TestResult {
    let folder = tempfile::tempdir()?;
    let own = TestCa::new(folder.path(), "ca")?.issue("server", &["site.test"], 9)?;
    let at = loopback::free_port()?;
    let behind = loopback::free_port()?;
    let echo = loopback::free_port()?;
    let listener = std::net::TcpListener::bind(echo)?;
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            lb_harness::spawn_detached(move || {
                let mut writer = stream.try_clone()?;
                std::io::copy(&mut &stream, &mut writer)?;
                writer.shutdown(std::net::Shutdown::Write)
            });
        }
    });

    let own = own.display();
    let _proxy = start(
        &format!(
            "listen outside
                 mode tcp
                 bind {at} ssl crt {own}
                 server s {behind} ssl verify none
             listen inside
                 mode tcp
                 bind {behind} ssl crt {own}
                 server s {echo}\n"
        ),
        at,
    )?;

    let body: Vec<u8> = (0..3_000_000_u32).map(|n| (n * 7 / 3) as u8).collect();
    let mut stream = Client::default().connect(at)?;
    stream.get_ref().set_nonblocking(false)?;
    let mut received = Vec::new();
    for piece in body.chunks(50_000) {
        stream.write_all(piece)?;
        let mut back = vec![0; piece.len()];
        stream.read_exact(&mut back)?;
        received.extend_from_slice(&back);
    }
    assert!(received == body);
    stream.shutdown()?;
    assert_eq!(stream.read(&mut [0; 9])?, 0);
    Ok(())
}

#[test]
fn cleartext_on_a_tls_port_is_rejected_and_logged() -> TestResult {
    let folder = tempfile::tempdir()?;
    let own = TestCa::new(folder.path(), "ca")?.issue("server", &["site.test"], 9)?;
    let at = loopback::free_port()?;
    let log = Syslog::start()?;
    let _proxy = start(
        &format!(
            "frontend f\n log {} local0\n bind {at} ssl crt {}\n http-request return status 200\n",
            log.addr(),
            own.display()
        ),
        at,
    )?;

    let mut stream = TcpStream::connect(at)?;
    stream.write_all(CLOSE_REQUEST.as_bytes())?;
    let mut received = Vec::new();
    let _ = stream.read_to_end(&mut received);
    assert!(!received.starts_with(b"HTTP"), "{received:?}");
    let code = if cfg!(feature = "aws-lc") { "1000009C" } else { "0A00009C" };
    let message = format!("f/1: SSL handshake failure (error:{code}:SSL routines::http request)");
    wait::for_text(&message, || log.lines().join("\n"));
    Ok(())
}

/// Handshakes beyond the `maxsslrate` limit are delayed, not rejected.
#[test]
fn maxsslrate_limits_simultaneous_handshakes() -> TestResult {
    let folder = tempfile::tempdir()?;
    let own = TestCa::new(folder.path(), "ca")?.issue("server", &["site.test"], 9)?;
    let at = loopback::free_port()?;
    let socket = folder.path().join("lb.sock");
    let config = format!(
        "global
             nbthread 1
             maxsslrate 4
             stats socket {}
         {DEFAULTS}
         frontend f
             bind {at} ssl crt {}
             http-request return status 200\n",
        socket.display(),
        own.display()
    );
    let _proxy = Launch::server(crate::lb()).config(&config).listening_on(at).start()?;

    let clients: Vec<_> =
        (0..8).map(|_| std::thread::spawn(move || Client::default().connect(at).is_ok())).collect();
    assert!(clients.into_iter().all(|client| client.join().is_ok_and(|served| served)));

    let mut info = String::new();
    let mut cli = UnixStream::connect(&socket)?;
    cli.write_all(b"show info\n")?;
    cli.read_to_string(&mut info)?;
    let highest = info.lines().find_map(|line| line.strip_prefix("MaxSslRate: ")).ok_or("no MaxSslRate")?;
    assert!((1..=5).contains(&highest.parse::<u32>()?), "{highest}");
    Ok(())
}

#[test]
fn reload_loads_a_changed_certificate() -> TestResult {
    let folder = tempfile::tempdir()?;
    let issuer = TestCa::new(folder.path(), "ca")?;
    let own = issuer.issue("server", &["old.test"], 9)?;
    let at = loopback::free_port()?;
    let mut proxy = start(
        &format!("frontend f\n bind {at} ssl crt {}\n http-request return status 200\n", own.display()),
        at,
    )?;
    assert_eq!(Client::default().served_name(at)?, "old.test");
    issuer.issue("server", &["new.test"], 9)?;
    proxy.signal(nix::sys::signal::Signal::SIGUSR2)?;
    wait::until("the new certificate", || {
        Client::default().served_name(at).is_ok_and(|name| name == "new.test")
    });
    Ok(())
}

#[test]
fn disabled_http2_is_not_negotiated() -> TestResult {
    let folder = tempfile::tempdir()?;
    let own = TestCa::new(folder.path(), "ca")?.issue("server", &["site.test"], 9)?;
    let list = folder.path().join("list");
    std::fs::write(&list, format!("{} [alpn h2,http/1.1]\n", own.display()))?;
    for source in [format!("crt {}", own.display()), format!("crt-list {}", list.display())] {
        let at = loopback::free_port()?;
        let config = format!(
            "frontend f
                 bind {at} ssl {source}
                 http-request return status 200
             global
                 tune.h2.fe.enabled off\n"
        );
        let _proxy = start(&config, at)?;
        let stream = with_sni("site.test").connect_with_alpn(b"\x02h2\x08http/1.1", at)?;
        assert_eq!(stream.ssl().selected_alpn_protocol(), Some(&b"http/1.1"[..]));
    }
    Ok(())
}

#[test]
fn crt_list_alpn_overrides_the_default() -> TestResult {
    let folder = tempfile::tempdir()?;
    let own = TestCa::new(folder.path(), "ca")?.issue("server", &["site.test"], 9)?;
    let list = folder.path().join("list");
    std::fs::write(&list, format!("{} [alpn http/1.1]\n", own.display()))?;
    let at = loopback::free_port()?;
    let _proxy = start(
        &format!("frontend f\n bind {at} ssl crt-list {}\n http-request return status 200\n", list.display()),
        at,
    )?;
    let both = b"\x02h2\x08http/1.1";
    let listed = with_sni("site.test").connect_with_alpn(both, at)?;
    assert_eq!(listed.ssl().selected_alpn_protocol(), Some(&b"http/1.1"[..]));

    std::fs::write(&list, format!("{}\n", own.display()))?;
    let at = loopback::free_port()?;
    let _other = start(
        &format!("frontend f\n bind {at} ssl crt-list {}\n http-request return status 200\n", list.display()),
        at,
    )?;
    let default = with_sni("site.test").connect_with_alpn(both, at)?;
    assert_eq!(default.ssl().selected_alpn_protocol(), Some(&b"h2"[..]));
    Ok(())
}

#[test]
fn only_aws_lc_has_an_aws_lc_api_version() {
    let program = crate::support::site::Site::new().program.clone();
    let holds =
        |condition| std::process::Command::new(&program).args(["-cc", condition]).status().unwrap().success();
    let is_aws_lc = holds("ssllib_name_startswith(AWS-LC)");
    assert_eq!(["awslc_api_atleast(30)", "awslc_api_before(9999)"].map(holds), [is_aws_lc; 2]);
    assert!(!holds("awslc_api_atleast(9999) || awslc_api_before(30)"));
}

//! Black-box tests of TLS towards both clients and servers.

pub(crate) mod acme;
pub(crate) mod authority;
mod certificates;
pub(crate) mod client;
mod early;
mod hosts;
mod made;
mod rings;

use authority::Authority;
use client::Client;
use lb_harness::{Launch, Proxy, Syslog, ask, eventually, loopback};
use std::error::Error;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::net::UnixStream;
use std::time::Duration;

type Done = Result<(), Box<dyn Error>>;

const PATIENCE: Duration = Duration::from_secs(20);
const DEFAULTS: &str =
    "defaults\n mode http\n timeout connect 5s\n timeout client 5s\n timeout server 5s\n retries 0\n";
const CLOSING: &str = "GET / HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n";

/// Starts lb with the common defaults followed by `sections`.
fn start(sections: &str, ready: SocketAddr) -> Result<Proxy, Box<dyn Error>> {
    let launch = Launch::server(crate::lb()).config(&format!("{DEFAULTS}{sections}"));
    Ok(launch.listening_on(ready).start()?)
}

fn named(name: &str) -> Client<'_> {
    Client { name: Some(name), ..Client::default() }
}

#[test]
fn a_name_finds_its_certificate() -> Done {
    let folder = tempfile::tempdir()?;
    let authority = Authority::new(folder.path(), "ca")?;
    let certificates = folder.path().join("certificates");
    std::fs::create_dir(&certificates)?;
    let default = authority.certify("default", &["default.test"], 9)?;
    for (file, hosts) in [("shop", &["shop.site.test", "shop.test"][..]), ("wild", &["*.site.test"])] {
        let path = authority.certify(file, hosts, 9)?;
        std::fs::rename(path, certificates.join(file))?;
    }
    let (at, strict) = (loopback::free_port()?, loopback::free_port()?);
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
        assert_eq!(named(name).shown(at)?, certificate, "{name}");
    }
    assert_eq!(Client::default().shown(at)?, "default.test");
    assert_eq!(named("www.site.test").shown(strict)?, "*.site.test");
    assert!(named("other.test").shown(strict).is_err() && Client::default().shown(strict).is_err());
    let answer = named("www.site.test").ask(at, CLOSING)?;
    assert!(answer.ends_with("\r\n\r\nwww.site.test TLSv1.3"), "{answer}");
    Ok(())
}

#[test]
fn clients_show_certificates() -> Done {
    let folder = tempfile::tempdir()?;
    let (authority, other) = (Authority::new(folder.path(), "ca")?, Authority::new(folder.path(), "other")?);
    let own = authority.certify("server", &["site.test"], 9)?;
    let (good, old) = (authority.certify("anna", &["anna"], 9)?, authority.certify("olga", &["olga"], 0)?);
    let stranger = other.certify("eve", &["eve"], 9)?;
    let (at, strict, log) = (loopback::free_port()?, loopback::free_port()?, Syslog::start()?);
    let _proxy = start(
        &format!(
            "frontend f\n log {} local0\n bind {at} ssl crt {own} ca-file {ca} verify optional crt-ignore-err all \
             ca-ignore-err all\n bind {strict} ssl crt {own} ca-file {ca} verify required\n http-request return status 200 \
             content-type text/plain lf-string \"%[ssl_c_used] %[ssl_c_verify] %[ssl_c_s_dn(cn)]\"\n",
            log.addr(),
            own = own.display(),
            ca = folder.path().join("ca.crt").display()
        ),
        at,
    )?;
    let with = |certificate| Client { name: None, certificate: Some(certificate) };
    for (client, said) in [(Client::default(), "0 0 "), (with(&good), "1 0 anna"), (with(&old), "1 10 olga")]
    {
        let answer = client.ask(at, CLOSING)?;
        assert!(answer.ends_with(&format!("\r\n\r\n{said}")), "{said}: {answer}");
    }
    let answer = with(&stranger).ask(at, CLOSING)?;
    assert!(answer.ends_with(" eve") && !answer.ends_with(" 0 eve"), "{answer}");
    assert!(with(&good).ask(strict, CLOSING)?.ends_with("1 0 anna"));
    for (client, reason) in [
        (Client::default(), "peer did not return a certificate"),
        (with(&old), "SSL client certificate not trusted"),
        (with(&stranger), "SSL client c"),
    ] {
        assert!(client.ask(strict, CLOSING).is_err() || client.ask(strict, CLOSING)?.is_empty());
        let told = |lines: &[String]| lines.iter().any(|line| line.contains(reason));
        assert!(log.wait_for(told, PATIENCE), "{reason}: {:?}", log.lines());
    }
    Ok(())
}

#[test]
fn servers_are_who_they_say() -> Done {
    let folder = tempfile::tempdir()?;
    let (authority, _) = (Authority::new(folder.path(), "ca")?, Authority::new(folder.path(), "other")?);
    let own = authority.certify("server", &["site.test"], 9)?;
    let (at, behind) = (loopback::free_port()?, loopback::free_port()?);
    let ca = folder.path().join("ca.crt");
    let server = |name: &str, options: &str| {
        format!(
            " use_backend {name} if {{ path /{name} }}\nbackend {name}\n server s {behind} ssl {options}\n"
        )
    };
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
    let (rules, backends): (String, String) = cases
        .iter()
        .map(|(name, options, _)| {
            let text = server(name, options);
            let at = text.find("backend ").map_or(0, |_| text.find('\n').map_or(0, |end| end + 1));
            (text[..at].to_owned(), text[at..].to_owned())
        })
        .unzip();
    let _proxy = start(
        &format!(
            "frontend f\n bind {at}\n{rules}{backends}frontend behind\n bind {behind} ssl crt {}\n http-request return status \
             200 content-type text/plain lf-string \"%[ssl_fc_sni]\"\n",
            own.display()
        ),
        at,
    )?;
    for (name, _, status) in cases {
        for _ in 0..3 {
            let answer = ask(at, &format!("GET /{name}"), &["X-Name: a"], "")?;
            assert_eq!(answer.status.to_string(), status, "{name}: {}", answer.text());
        }
    }
    let answer = ask(at, "GET /dynamic", &["X-Name: site.test"], "")?;
    assert_eq!((answer.status, answer.text().as_str()), (200, "site.test"));
    Ok(())
}

#[test]
fn long_bodies_pass_on_both_sides() -> Done {
    let folder = tempfile::tempdir()?;
    let own = Authority::new(folder.path(), "ca")?.certify("server", &["site.test"], 9)?;
    let (at, behind, echo) = (loopback::free_port()?, loopback::free_port()?, loopback::free_port()?);
    let listener = std::net::TcpListener::bind(echo)?;
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            std::thread::spawn(move || {
                let mut writer = stream.try_clone()?;
                std::io::copy(&mut &stream, &mut writer)?;
                writer.shutdown(std::net::Shutdown::Write)
            });
        }
    });
    let own = own.display();
    let _proxy = start(
        &format!(
            "listen outside\n mode tcp\n bind {at} ssl crt {own}\n server s {behind} ssl verify none\n\
             listen inside\n mode tcp\n bind {behind} ssl crt {own}\n server s {echo}\n"
        ),
        at,
    )?;
    let body: Vec<u8> = (0..3_000_000_u32).map(|n| (n * 7 / 3) as u8).collect();
    let mut stream = Client::default().connect(at)?;
    stream.get_ref().set_nonblocking(false)?;
    let mut heard = Vec::new();
    for piece in body.chunks(50_000) {
        stream.write_all(piece)?;
        let mut back = vec![0; piece.len()];
        stream.read_exact(&mut back)?;
        heard.extend_from_slice(&back);
    }
    assert!(heard == body);
    stream.shutdown()?;
    assert_eq!(stream.read(&mut [0; 9])?, 0);
    Ok(())
}

#[test]
fn clear_text_on_a_port_of_tls_is_refused_and_told() -> Done {
    let folder = tempfile::tempdir()?;
    let own = Authority::new(folder.path(), "ca")?.certify("server", &["site.test"], 9)?;
    let (at, log) = (loopback::free_port()?, Syslog::start()?);
    let _proxy = start(
        &format!(
            "frontend f\n log {} local0\n bind {at} ssl crt {}\n http-request return status 200\n",
            log.addr(),
            own.display()
        ),
        at,
    )?;
    let mut stream = TcpStream::connect(at)?;
    stream.write_all(CLOSING.as_bytes())?;
    let mut heard = Vec::new();
    let _ = stream.read_to_end(&mut heard);
    assert!(!heard.starts_with(b"HTTP"), "{heard:?}");
    let told = |lines: &[String]| {
        lines.iter().any(|line| {
            line.contains("f/1: SSL handshake failure (error:0A00009C:SSL routines::http request)")
        })
    };
    assert!(log.wait_for(told, PATIENCE), "{:?}", log.lines());
    Ok(())
}

/// Clients that connect simultaneously are delayed, not rejected.
#[test]
fn maxsslrate_holds_for_clients_that_come_together() -> Done {
    let folder = tempfile::tempdir()?;
    let own = Authority::new(folder.path(), "ca")?.certify("server", &["site.test"], 9)?;
    let (at, socket) = (loopback::free_port()?, folder.path().join("lb.sock"));
    let config = format!(
        "global\n nbthread 1\n maxsslrate 4\n stats socket {}\n{DEFAULTS}frontend f\n bind {at} ssl crt {}\n \
         http-request return status 200\n",
        socket.display(),
        own.display()
    );
    let _proxy = Launch::server(crate::lb()).config(&config).listening_on(at).start()?;
    let clients: Vec<_> =
        (0..8).map(|_| std::thread::spawn(move || Client::default().connect(at).is_ok())).collect();
    assert!(clients.into_iter().all(|client| client.join().is_ok_and(|served| served)));
    let mut info = String::new();
    let mut asked = UnixStream::connect(&socket)?;
    asked.write_all(b"show info\n")?;
    asked.read_to_string(&mut info)?;
    let highest = info.lines().find_map(|line| line.strip_prefix("MaxSslRate: ")).ok_or("no MaxSslRate")?;
    assert!((1..=5).contains(&highest.parse::<u32>()?), "{highest}");
    Ok(())
}

#[test]
fn a_reload_takes_a_new_certificate_up() -> Done {
    let folder = tempfile::tempdir()?;
    let authority = Authority::new(folder.path(), "ca")?;
    let own = authority.certify("server", &["old.test"], 9)?;
    let at = loopback::free_port()?;
    let mut proxy = start(
        &format!("frontend f\n bind {at} ssl crt {}\n http-request return status 200\n", own.display()),
        at,
    )?;
    assert_eq!(Client::default().shown(at)?, "old.test");
    authority.certify("server", &["new.test"], 9)?;
    proxy.signal(nix::sys::signal::Signal::SIGUSR2)?;
    assert!(eventually(PATIENCE, || Client::default().shown(at).is_ok_and(|name| name == "new.test")));
    Ok(())
}

#[test]
fn a_list_says_which_protocols_are_spoken() -> Done {
    let folder = tempfile::tempdir()?;
    let own = Authority::new(folder.path(), "ca")?.certify("server", &["site.test"], 9)?;
    let list = folder.path().join("list");
    std::fs::write(&list, format!("{} [alpn http/1.1]\n", own.display()))?;
    let at = loopback::free_port()?;
    let _proxy = start(
        &format!("frontend f\n bind {at} ssl crt-list {}\n http-request return status 200\n", list.display()),
        at,
    )?;
    let both = b"\x02h2\x08http/1.1";
    let listed = named("site.test").offer(both, at)?;
    assert_eq!(listed.ssl().selected_alpn_protocol(), Some(&b"http/1.1"[..]));
    std::fs::write(&list, format!("{}\n", own.display()))?;
    let at = loopback::free_port()?;
    let _other = start(
        &format!("frontend f\n bind {at} ssl crt-list {}\n http-request return status 200\n", list.display()),
        at,
    )?;
    let default = named("site.test").offer(both, at)?;
    assert_eq!(default.ssl().selected_alpn_protocol(), Some(&b"h2"[..]));
    Ok(())
}

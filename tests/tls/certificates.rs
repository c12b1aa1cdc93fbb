//! Runtime certificate updates, OCSP stapling, SCTs and session tickets.

use super::{CLOSING, DEFAULTS, Done, PATIENCE, authority::Authority, client::Client, named, start};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use lb_harness::{Launch, Proxy, ask, command, loopback};
use openssl::ssl::{ExtensionContext, SslConnector, SslMethod, SslVerifyMode, StatusType};
use std::error::Error;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

/// Starts lb with a runtime API socket in the given directory, and returns the socket's path too.
pub(crate) fn commanded(
    folder: &Path,
    global: &str,
    sections: &str,
    at: SocketAddr,
) -> Result<(Proxy, PathBuf), Box<dyn Error>> {
    let socket = folder.join("lb.sock");
    let config =
        format!("global\n stats socket {} level admin\n{global}{DEFAULTS}{sections}", socket.display());
    let proxy = Launch::server(crate::lb()).config(&config).listening_on(at).start()?;
    Ok((proxy, socket))
}

#[test]
fn a_command_brings_a_new_certificate() -> Done {
    let folder = tempfile::tempdir()?;
    let authority = Authority::new(folder.path(), "ca")?;
    let own = authority.certify("server", &["old.test"], 9)?;
    let at = loopback::free_port()?;
    let sections =
        format!("frontend f\n bind {at} ssl crt {}\n http-request return status 200\n", own.display());
    let (_proxy, socket) = commanded(folder.path(), "", &sections, at)?;
    let say = |line: &str| command(&socket, line, PATIENCE);
    let mut before = Client::default().connect(at)?;
    let new = std::fs::read_to_string(authority.certify("new", &["new.test"], 9)?)?;
    let other = std::fs::read_to_string(authority.certify("other", &["other.test"], 9)?)?;
    let key = other.find("-----BEGIN PRIVATE").ok_or("no key")?;
    let mixed = format!("{}{}", &new[..new.find("-----BEGIN PRIVATE").ok_or("no key")?], &other[key..]);
    let name = own.display();
    // A certificate with a mismatched key is rejected and changes nothing.
    say(&format!("set ssl cert {name} <<\n{mixed}\n"))?;
    let answer = say(&format!("commit ssl cert {name}"))?;
    assert!(answer.contains("inconsistencies between private key and certificate"), "{answer}");
    assert_eq!(Client::default().shown(at)?, "old.test");
    say(&format!("set ssl cert {name} <<\n{new}\n"))?;
    assert_eq!(Client::default().shown(at)?, "old.test", "it was not committed");
    let answer = say(&format!("commit ssl cert {name}"))?;
    assert!(answer.contains(&format!("Committing {name}.\nSuccess!")), "{answer}");
    assert_eq!(Client::default().shown(at)?, "new.test");
    // A connection opened before the update still works.
    before.write_all(CLOSING.as_bytes())?;
    let mut heard = String::new();
    before.read_to_string(&mut heard)?;
    assert!(heard.starts_with("HTTP/1.1 200"), "{heard}");
    Ok(())
}

#[test]
fn a_list_gets_certificates_for_names_and_loses_them() -> Done {
    let folder = tempfile::tempdir()?;
    let authority = Authority::new(folder.path(), "ca")?;
    let own = authority.certify("server", &["first.test"], 9)?;
    let list = folder.path().join("list");
    std::fs::write(&list, format!("{}\n", own.display()))?;
    let at = loopback::free_port()?;
    let sections =
        format!("frontend f\n bind {at} ssl crt-list {}\n http-request return status 200\n", list.display());
    let (_proxy, socket) = commanded(folder.path(), "", &sections, at)?;
    let say = |line: &str| command(&socket, line, PATIENCE);
    let text = std::fs::read_to_string(authority.certify("new", &["second.test"], 9)?)?;
    say("new ssl cert new.pem")?;
    say(&format!("set ssl cert new.pem <<\n{text}\n"))?;
    say("commit ssl cert new.pem")?;
    assert_eq!(named("second.test").shown(at)?, "first.test");
    let answer =
        say(&format!("add ssl crt-list {} <<\nnew.pem [alpn http/1.1] second.test\n", list.display()))?;
    assert!(answer.contains("Success!"), "{answer}");
    assert_eq!(named("second.test").shown(at)?, "second.test");
    assert_eq!(named("first.test").shown(at)?, "first.test");
    say(&format!("del ssl crt-list {} new.pem", list.display()))?;
    assert_eq!(named("second.test").shown(at)?, "first.test");
    Ok(())
}

#[test]
fn a_server_is_shown_the_new_certificate_and_trusted_by_the_new_authority() -> Done {
    let folder = tempfile::tempdir()?;
    let (authority, other) = (Authority::new(folder.path(), "ca")?, Authority::new(folder.path(), "other")?);
    let own = authority.certify("server", &["site.test"], 9)?;
    let client = authority.certify("anna", &["anna"], 9)?;
    let (at, behind) = (loopback::free_port()?, loopback::free_port()?);
    let ca = folder.path().join("ca.crt");
    // Use a copy of the CA file, so that updating it only affects the `server` line.
    let trusted = folder.path().join("trusted.crt");
    std::fs::copy(&ca, &trusted)?;
    let sections = format!(
        "listen l\n bind {at}\n server s {behind} ssl verify required ca-file {} crt {}\nfrontend behind\n bind {behind} ssl \
         crt {} ca-file {} verify required\n http-request return status 200 content-type text/plain lf-string \
         \"%[ssl_c_s_dn(cn)]\"\n",
        trusted.display(),
        client.display(),
        own.display(),
        ca.display()
    );
    let (_proxy, socket) = commanded(folder.path(), "", &sections, at)?;
    let say = |line: &str| command(&socket, line, PATIENCE);
    assert_eq!(ask(at, "GET /", &["Connection: close"], "")?.text(), "anna");
    let bea = std::fs::read_to_string(authority.certify("bea", &["bea"], 9)?)?;
    say(&format!("set ssl cert {} <<\n{bea}\n", client.display()))?;
    say(&format!("commit ssl cert {}", client.display()))?;
    let renewed = || ask(at, "GET /", &["Connection: close"], "").is_ok_and(|answer| answer.text() == "bea");
    assert!(lb_harness::eventually(PATIENCE, renewed));
    drop(other);
    let stranger = std::fs::read_to_string(folder.path().join("other.crt"))?;
    say(&format!("set ssl ca-file {} <<\n{stranger}\n", trusted.display()))?;
    let answer = say(&format!("commit ssl ca-file {}", trusted.display()))?;
    assert!(answer.contains("Success!"), "{answer}");
    let refused = || ask(at, "GET /", &["Connection: close"], "").is_ok_and(|answer| answer.status == 503);
    assert!(lb_harness::eventually(PATIENCE, refused));
    Ok(())
}

/// TLS extension type of `signed_certificate_timestamp`.
const TIMESTAMPS: u16 = 18;

#[test]
fn responses_and_timestamps_come_with_their_certificate() -> Done {
    let folder = tempfile::tempdir()?;
    let recorded = Path::new(env!("CARGO_MANIFEST_DIR")).join("lb-core/src/tls/testdata");
    for end in ["", ".ocsp", ".issuer"] {
        let file = format!("vouched.pem{end}");
        std::fs::copy(recorded.join(&file), folder.path().join(&file))?;
    }
    let stamps = b"\x00\x04\x00\x02ab".to_vec();
    std::fs::write(folder.path().join("vouched.pem.sctl"), &stamps)?;
    let at = loopback::free_port()?;
    let _proxy = start(
        &format!(
            "frontend f\n bind {at} ssl crt {}\n http-request return status 200\n",
            folder.path().join("vouched.pem").display()
        ),
        at,
    )?;
    let heard = Arc::new(Mutex::new(Vec::new()));
    let mut builder = SslConnector::builder(SslMethod::tls_client())?;
    builder.set_verify(SslVerifyMode::NONE);
    let kept = Arc::clone(&heard);
    builder.add_custom_ext(
        TIMESTAMPS,
        ExtensionContext::CLIENT_HELLO | ExtensionContext::TLS1_3_CERTIFICATE,
        |_, _, _| Ok(Some(Vec::<u8>::new())),
        move |_, _, content, _| {
            if let Ok(mut kept) = kept.lock() {
                kept.extend_from_slice(content);
            }
            Ok(())
        },
    )?;
    let mut session = builder.build().configure()?.verify_hostname(false).into_ssl("vouched.test")?;
    session.set_status_type(StatusType::OCSP)?;
    let mut stream = openssl::ssl::SslStream::new(session, TcpStream::connect(at)?)?;
    stream.connect()?;
    let response = std::fs::read(recorded.join("vouched.pem.ocsp"))?;
    assert_eq!(stream.ssl().ocsp_status(), Some(response.as_slice()));
    assert_eq!(heard.lock().map(|heard| heard.clone()).unwrap_or_default(), stamps);
    Ok(())
}

#[test]
fn certificates_have_names_versions_and_fetches_of_their_own() -> Done {
    let folder = tempfile::tempdir()?;
    let authority = Authority::new(folder.path(), "ca")?;
    let (one, two) =
        (authority.certify("one", &["one.test"], 9)?, authority.certify("two", &["two.test"], 9)?);
    let list = folder.path().join("list");
    std::fs::write(&list, format!("{} [ssl-max-ver TLSv1.2]\n", two.display()))?;
    let at = loopback::free_port()?;
    let sections = format!(
        "crt-store site\n crt-base {}\n load crt one.pem alias first\nfrontend f\n bind {at} ssl crt @site/first crt-list {}\n \
         http-request return status 200 content-type text/plain lf-string \"%[ssl_fc_crtname] %[ssl_fc_protocol] \
         %[ssl_fc_protocol_hello_id] %[ssl_fc_client_random,hex,length] %[ssl_fc_server_traffic_secret_0,length] \
         %[ssl_fc_cipherlist_bin(1),hex,length]\"\n",
        folder.path().display(),
        list.display()
    );
    let global = " tune.ssl.keylog on\n tune.ssl.capture-buffer-size 96\n";
    let (_proxy, _) = commanded(folder.path(), global, &sections, at)?;
    drop(one);
    let said = |name: &str| -> Result<String, Box<dyn Error>> {
        let answer = named(name).ask(at, CLOSING)?;
        Ok(answer.rsplit("\r\n\r\n").next().unwrap_or_default().to_owned())
    };
    let answer = said("one.test")?;
    assert!(answer.starts_with("@site/first TLSv1.3 771 64 96 "), "{answer}");
    assert!(
        answer.rsplit(' ').next().is_some_and(|length| length.parse().is_ok_and(|length: u32| length > 3))
    );
    let answer = said("two.test")?;
    assert!(answer.starts_with(&format!("{} TLSv1.2 771 64 ", two.display())), "{answer}");
    Ok(())
}

#[test]
fn no_more_sessions_than_maxsslconn() -> Done {
    let folder = tempfile::tempdir()?;
    let own = Authority::new(folder.path(), "ca")?.certify("server", &["site.test"], 9)?;
    let at = loopback::free_port()?;
    let sections =
        format!("frontend f\n bind {at} ssl crt {}\n http-request return status 200\n", own.display());
    let (_proxy, _) = commanded(folder.path(), " maxsslconn 1\n", &sections, at)?;
    let free = || Client::default().connect(at).is_ok();
    assert!(lb_harness::eventually(PATIENCE, free));
    let mut first = None;
    assert!(lb_harness::eventually(PATIENCE, || {
        first = Client::default().connect(at).ok();
        first.is_some()
    }));
    assert!(Client::default().connect(at).is_err());
    drop(first);
    assert!(lb_harness::eventually(PATIENCE, free));
    Ok(())
}

#[test]
fn sessions_go_on_at_another_address_with_the_same_ticket_keys() -> Done {
    let folder = tempfile::tempdir()?;
    let own = Authority::new(folder.path(), "ca")?.certify("server", &["site.test"], 9)?;
    let file = folder.path().join("tickets");
    let lines: String = (1..=3_u8).map(|n| STANDARD.encode([n; 80]) + "\n").collect();
    std::fs::write(&file, lines)?;
    let at = loopback::free_port()?;
    let (one, two, alone) = (loopback::free_port()?, loopback::free_port()?, loopback::free_port()?);
    let (own, keys) = (own.display(), file.display());
    let sections = format!(
        "listen l\n bind {at}\n http-reuse never\n server s {one} ssl verify none ssl-max-ver TLSv1.2\nfrontend f\n bind {one} ssl crt {own} \
         tls-ticket-keys {keys}\n bind {two} ssl crt {own} tls-ticket-keys {keys}\n bind {alone} ssl crt {own}\n http-request \
         return status 200 content-type text/plain lf-string \"%[ssl_fc_is_resumed]\"\n"
    );
    let (_proxy, socket) = commanded(folder.path(), "", &sections, at)?;
    let resumes = || ask(at, "GET /", &["Connection: close"], "").map(|answer| answer.text() == "1");
    assert!(!resumes()?);
    // The server issues no new ticket, and the first one remains valid.
    assert!(resumes()? && resumes()? && resumes()?);
    let move_to = |to: SocketAddr| {
        command(&socket, &format!("set server l/s addr {} port {}", to.ip(), to.port()), PATIENCE)
    };
    move_to(two)?;
    assert!(resumes()?, "the keys are the same");
    move_to(alone)?;
    assert!(!resumes()?, "the keys are others");
    Ok(())
}

/// The OCSP responder's address is fixed because it is embedded in the recorded certificate.
#[test]
fn responses_are_asked_for() -> Done {
    let folder = tempfile::tempdir()?;
    let recorded = Path::new(env!("CARGO_MANIFEST_DIR")).join("lb-core/src/tls/testdata");
    std::fs::copy(recorded.join("asked.pem"), folder.path().join("asked.pem"))?;
    let response = std::fs::read(recorded.join("asked.ocsp"))?;
    let listener = std::net::TcpListener::bind("127.111.99.115:18112")?;
    let answer = response.clone();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let mut heard = vec![0; 4096];
            let _ = stream.read(&mut heard);
            let head = format!(
                "HTTP/1.1 200 OK\r\nContent-Type: application/ocsp-response\r\nContent-Length: {}\r\n\r\n",
                answer.len()
            );
            let _ = stream.write_all(&[head.as_bytes(), &answer].concat());
        }
    });
    let (at, list) = (loopback::free_port()?, folder.path().join("list"));
    std::fs::write(&list, format!("{}/asked.pem [ocsp-update on]\n", folder.path().display()))?;
    let sections =
        format!("frontend f\n bind {at} ssl crt-list {}\n http-request return status 200\n", list.display());
    let (_proxy, socket) = commanded(folder.path(), "", &sections, at)?;
    let mut builder = SslConnector::builder(SslMethod::tls_client())?;
    builder.set_verify(SslVerifyMode::NONE);
    let connector = builder.build();
    let stapled = || -> Result<Option<Vec<u8>>, Box<dyn Error>> {
        let mut session = connector.configure()?.verify_hostname(false).into_ssl("asked.test")?;
        session.set_status_type(StatusType::OCSP)?;
        let mut stream = openssl::ssl::SslStream::new(session, TcpStream::connect(at)?)?;
        stream.connect()?;
        Ok(stream.ssl().ocsp_status().map(<[u8]>::to_vec))
    };
    assert!(
        lb_harness::eventually(PATIENCE, || stapled().is_ok_and(|found| found.as_ref() == Some(&response)))
    );
    let updates = command(&socket, "show ssl ocsp-updates", PATIENCE)?;
    assert!(updates.contains(" | 1 | 0 | 1 | Update successful\n"), "{updates}");
    Ok(())
}

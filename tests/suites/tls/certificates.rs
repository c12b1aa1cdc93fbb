//! Runtime certificate updates, OCSP stapling, SCTs and session tickets.

use super::{
    CLOSE_REQUEST, DEFAULTS, TIMEOUT, TestResult, ca::TestCa, client::Client, s_client, start, with_sni,
};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use lb_harness::{Launch, Proxy, command, http_request, loopback, wait};
use std::error::Error;
use std::io::{Read, Write};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

/// Starts lb with a runtime API socket in the given directory, and returns the socket's path too.
pub(crate) fn start_with_socket(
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
fn commit_ssl_cert_replaces_the_certificate() -> TestResult {
    let folder = tempfile::tempdir()?;
    let authority = TestCa::new(folder.path(), "ca")?;
    let own = authority.issue("server", &["old.test"], 9)?;
    let at = loopback::free_port()?;
    let sections =
        format!("frontend f\n bind {at} ssl crt {}\n http-request return status 200\n", own.display());
    let (_proxy, socket) = start_with_socket(folder.path(), "", &sections, at)?;
    let cli = |line: &str| command(&socket, line, TIMEOUT);
    let mut before = Client::default().connect(at)?;

    let new = std::fs::read_to_string(authority.issue("new", &["new.test"], 9)?)?;
    let other = std::fs::read_to_string(authority.issue("other", &["other.test"], 9)?)?;
    let key = other.find("-----BEGIN PRIVATE").ok_or("no key")?;
    let mixed = format!("{}{}", &new[..new.find("-----BEGIN PRIVATE").ok_or("no key")?], &other[key..]);
    let name = own.display();

    // A certificate with a mismatched key is rejected and changes nothing.
    cli(&format!("set ssl cert {name} <<\n{mixed}\n"))?;
    let answer = cli(&format!("commit ssl cert {name}"))?;
    assert!(answer.contains("inconsistencies between private key and certificate"), "{answer}");
    assert_eq!(Client::default().served_name(at)?, "old.test");

    cli(&format!("set ssl cert {name} <<\n{new}\n"))?;
    assert_eq!(Client::default().served_name(at)?, "old.test", "the update is not committed yet");
    let answer = cli(&format!("commit ssl cert {name}"))?;
    assert!(answer.contains(&format!("Committing {name}.\nSuccess!")), "{answer}");
    assert_eq!(Client::default().served_name(at)?, "new.test");

    // A connection opened before the update still works.
    before.write_all(CLOSE_REQUEST.as_bytes())?;
    let mut received = String::new();
    before.read_to_string(&mut received)?;
    assert!(received.starts_with("HTTP/1.1 200"), "{received}");
    Ok(())
}

#[test]
fn crt_list_entries_can_be_added_and_removed() -> TestResult {
    let folder = tempfile::tempdir()?;
    let authority = TestCa::new(folder.path(), "ca")?;
    let own = authority.issue("server", &["first.test"], 9)?;
    let list = folder.path().join("list");
    std::fs::write(&list, format!("{}\n", own.display()))?;
    let at = loopback::free_port()?;
    let sections =
        format!("frontend f\n bind {at} ssl crt-list {}\n http-request return status 200\n", list.display());
    let (_proxy, socket) = start_with_socket(folder.path(), "", &sections, at)?;
    let cli = |line: &str| command(&socket, line, TIMEOUT);

    let text = std::fs::read_to_string(authority.issue("new", &["second.test"], 9)?)?;
    cli("new ssl cert new.pem")?;
    cli(&format!("set ssl cert new.pem <<\n{text}\n"))?;
    cli("commit ssl cert new.pem")?;
    assert_eq!(with_sni("second.test").served_name(at)?, "first.test");

    let answer =
        cli(&format!("add ssl crt-list {} <<\nnew.pem [alpn http/1.1] second.test\n", list.display()))?;
    assert!(answer.contains("Success!"), "{answer}");
    assert_eq!(with_sni("second.test").served_name(at)?, "second.test");
    assert_eq!(with_sni("first.test").served_name(at)?, "first.test");

    cli(&format!("del ssl crt-list {} new.pem", list.display()))?;
    assert_eq!(with_sni("second.test").served_name(at)?, "first.test");
    Ok(())
}

#[test]
fn server_crt_and_ca_file_can_be_updated_at_runtime() -> TestResult {
    let folder = tempfile::tempdir()?;
    let authority = TestCa::new(folder.path(), "ca")?;
    let other = TestCa::new(folder.path(), "other")?;
    let own = authority.issue("server", &["site.test"], 9)?;
    let client = authority.issue("anna", &["anna"], 9)?;
    let at = loopback::free_port()?;
    let behind = loopback::free_port()?;
    let ca = folder.path().join("ca.crt");
    // Give the `server` line its own copy of the CA file. The test can then update that copy without
    // affecting the `bind` line.
    let trusted = folder.path().join("trusted.crt");
    std::fs::copy(&ca, &trusted)?;
    let sections = format!(
        "listen l
             bind {at}
             server s {behind} ssl verify required ca-file {} crt {}
         frontend behind
             bind {behind} ssl crt {} ca-file {} verify required
             http-request return status 200 content-type text/plain lf-string \"%[ssl_c_s_dn(cn)]\"\n",
        trusted.display(),
        client.display(),
        own.display(),
        ca.display()
    );
    let (_proxy, socket) = start_with_socket(folder.path(), "", &sections, at)?;
    let cli = |line: &str| command(&socket, line, TIMEOUT);
    assert_eq!(http_request(at, "GET /", &["Connection: close"], "")?.text(), "anna");

    let bea = std::fs::read_to_string(authority.issue("bea", &["bea"], 9)?)?;
    cli(&format!("set ssl cert {} <<\n{bea}\n", client.display()))?;
    cli(&format!("commit ssl cert {}", client.display()))?;
    let renewed =
        || http_request(at, "GET /", &["Connection: close"], "").is_ok_and(|answer| answer.text() == "bea");
    wait::until("the new client certificate", renewed);

    drop(other);
    let stranger = std::fs::read_to_string(folder.path().join("other.crt"))?;
    cli(&format!("set ssl ca-file {} <<\n{stranger}\n", trusted.display()))?;
    let answer = cli(&format!("commit ssl ca-file {}", trusted.display()))?;
    assert!(answer.contains("Success!"), "{answer}");
    let refused =
        || http_request(at, "GET /", &["Connection: close"], "").is_ok_and(|answer| answer.status == 503);
    wait::until("the refusal of the server", refused);
    Ok(())
}

/// TLS extension type of `signed_certificate_timestamp`.
const SCT_EXTENSION: &str = "18";

#[test]
fn ocsp_and_sctl_files_are_sent_with_their_certificate() -> TestResult {
    let folder = tempfile::tempdir()?;
    let recorded = Path::new(env!("LB_ROOT")).join("lb-core/tls/src/testdata");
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

    let response = std::fs::read(recorded.join("vouched.pem.ocsp"))?;
    for version in ["-tls1_2", "-tls1_3"] {
        assert!(s_client::handshake_has(at, &[version, "-status"], &response), "{version}");
        assert!(s_client::handshake_has(at, &[version, "-serverinfo", SCT_EXTENSION], &stamps), "{version}");
    }
    Ok(())
}

#[test]
fn aliases_per_certificate_versions_and_ssl_fetches_work() -> TestResult {
    let folder = tempfile::tempdir()?;
    let authority = TestCa::new(folder.path(), "ca")?;
    let one = authority.issue("one", &["one.test"], 9)?;
    let two = authority.issue("two", &["two.test"], 9)?;
    let list = folder.path().join("list");
    std::fs::write(&list, format!("{} [ssl-max-ver TLSv1.2]\n", two.display()))?;
    let at = loopback::free_port()?;
    let sections = format!(
        "crt-store site
             crt-base {}
             load crt one.pem alias first
         frontend f
             bind {at} ssl crt @site/first crt-list {}
             http-request return status 200 content-type text/plain lf-string \"%[ssl_fc_crtname] \
                 %[ssl_fc_protocol] %[ssl_fc_protocol_hello_id] %[ssl_fc_client_random,hex,length] \
                 %[ssl_fc_server_traffic_secret_0,length] %[ssl_fc_cipherlist_bin(1),hex,length]\"\n",
        folder.path().display(),
        list.display()
    );
    let global = " tune.ssl.keylog on
        tune.ssl.capture-buffer-size 96
        ssl-default-bind-ciphersuites TLS_AES_256_GCM_SHA384\n";
    let (_proxy, _) = start_with_socket(folder.path(), global, &sections, at)?;
    drop(one);

    let body_for = |name: &str| -> Result<String, Box<dyn Error>> {
        let answer = with_sni(name).request(at, CLOSE_REQUEST)?;
        Ok(answer.rsplit("\r\n\r\n").next().unwrap_or_default().to_owned())
    };
    let answer = body_for("one.test")?;
    assert!(answer.starts_with("@site/first TLSv1.3 771 64 96 "), "{answer}");
    assert!(
        answer.rsplit(' ').next().is_some_and(|length| length.parse().is_ok_and(|length: u32| length > 3))
    );
    let answer = body_for("two.test")?;
    assert!(answer.starts_with(&format!("{} TLSv1.2 771 64 ", two.display())), "{answer}");
    Ok(())
}

#[test]
fn maxsslconn_limits_tls_connections() -> TestResult {
    let folder = tempfile::tempdir()?;
    let own = TestCa::new(folder.path(), "ca")?.issue("server", &["site.test"], 9)?;
    let at = loopback::free_port()?;
    let sections =
        format!("frontend f\n bind {at} ssl crt {}\n http-request return status 200\n", own.display());
    let (_proxy, _) = start_with_socket(folder.path(), " maxsslconn 1\n", &sections, at)?;
    let free = || Client::default().connect(at).is_ok();
    wait::until("a free slot", free);
    let first = wait::for_some("a free slot", || Client::default().connect(at).ok());
    assert!(Client::default().connect(at).is_err());
    drop(first);
    wait::until("a free slot", free);
    Ok(())
}

#[test]
fn session_resumes_on_a_listener_with_the_same_ticket_keys() -> TestResult {
    let folder = tempfile::tempdir()?;
    let own = TestCa::new(folder.path(), "ca")?.issue("server", &["site.test"], 9)?;
    let file = folder.path().join("tickets");
    let lines: String = (1..=3_u8).map(|n| STANDARD.encode([n; 80]) + "\n").collect();
    std::fs::write(&file, lines)?;
    let at = loopback::free_port()?;
    let one = loopback::free_port()?;
    let two = loopback::free_port()?;
    let alone = loopback::free_port()?;
    let own = own.display();
    let keys = file.display();
    let sections = format!(
        "listen l
             bind {at}
             http-reuse never
             server s {one} ssl verify none ssl-max-ver TLSv1.2
         frontend f
             bind {one} ssl crt {own} tls-ticket-keys {keys}
             bind {two} ssl crt {own} tls-ticket-keys {keys}
             bind {alone} ssl crt {own}
             http-request return status 200 content-type text/plain lf-string \"%[ssl_fc_is_resumed]\"\n"
    );
    let (_proxy, socket) = start_with_socket(folder.path(), "", &sections, at)?;

    let resumes = || http_request(at, "GET /", &["Connection: close"], "").map(|answer| answer.text() == "1");
    assert!(!resumes()?);
    // A resumed handshake issues no new session ticket, so the first ticket must stay valid for repeated
    // resumptions.
    assert!(resumes()? && resumes()? && resumes()?);

    let move_to = |to: SocketAddr| {
        command(&socket, &format!("set server l/s addr {} port {}", to.ip(), to.port()), TIMEOUT)
    };
    move_to(two)?;
    assert!(resumes()?, "the keys are the same");
    move_to(alone)?;
    assert!(!resumes()?, "the keys differ");
    Ok(())
}

/// The mock OCSP responder must listen on a fixed address, because the checked-in test certificate contains
/// its URL.
#[test]
fn ocsp_update_fetches_and_staples_a_response() -> TestResult {
    let folder = tempfile::tempdir()?;
    let recorded = Path::new(env!("LB_ROOT")).join("lb-core/tls/src/testdata");
    let directory = folder.path().join("certs");
    std::fs::create_dir(&directory)?;
    std::fs::copy(recorded.join("asked.pem"), directory.join("asked.pem"))?;
    let response = std::fs::read(recorded.join("asked.ocsp"))?;

    let listener = std::net::TcpListener::bind("127.111.99.115:18112")?;
    let answer = response.clone();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let mut received = vec![0; 4096];
            let _ = stream.read(&mut received);
            let head = format!(
                "HTTP/1.1 200 OK\r\nContent-Type: application/ocsp-response\r\nContent-Length: {}\r\n\r\n",
                answer.len()
            );
            let _ = stream.write_all(&[head.as_bytes(), &answer].concat());
        }
    });

    let directory = directory.display();
    let list = folder.path().join("list");
    std::fs::write(&list, format!("{directory}/asked.pem [ocsp-update on]\n"))?;
    for (mode, certificate) in [
        ("off", format!("crt-list {}", list.display())),
        ("off", format!("crt {directory} crt-list {}", list.display())),
        ("off", format!("\n ssl-f-use crt {directory}/asked.pem ocsp-update on")),
        (
            "off",
            format!(
                "\n ssl-f-use crt {directory}/asked.pem ocsp-update off\nfrontend g\n bind {} ssl crt-list {}",
                loopback::free_port()?,
                list.display()
            ),
        ),
        ("on", format!("\n ssl-f-use crt {directory}/asked.pem")),
        ("on", format!("crt {directory}/asked.pem")),
        ("on", format!("crt {directory}")),
    ] {
        assert_staples(mode, &certificate, &response)?;
    }
    Ok(())
}

/// Starts lb with `ocsp-update.mode MODE` and the rest of a `bind` line, and waits until it staples `response`.
fn assert_staples(mode: &str, certificate: &str, response: &[u8]) -> TestResult {
    let folder = tempfile::tempdir()?;
    let at = loopback::free_port()?;
    let sections = format!("frontend f\n bind {at} ssl {certificate}\n http-request return status 200\n");
    let (_proxy, socket) =
        start_with_socket(folder.path(), &format!(" ocsp-update.mode {mode}\n"), &sections, at)?;

    wait::until(&format!("the stapled response with {mode}: {certificate}"), || {
        s_client::handshake_has(at, &["-status"], response)
    });
    let updates = command(&socket, "show ssl ocsp-updates", TIMEOUT)?;
    assert!(updates.contains(" | 1 | 0 | 1 | Update successful\n"), "{updates}");
    Ok(())
}

#[test]
fn adding_an_entry_that_overrides_ssl_f_use_warns() -> TestResult {
    let folder = tempfile::tempdir()?;
    let at = loopback::free_port()?;
    let authority = TestCa::new(folder.path(), "ca")?;
    let listed = authority.issue("listed", &["a.test"], 2)?;
    let used = authority.issue("used", &["b.test"], 3)?;
    let used = used.display();
    let list = folder.path().join("list");
    std::fs::write(&list, format!("{}\n", listed.display()))?;
    let list = list.display();
    let sections =
        format!("frontend f\n bind {at} ssl crt-list {list}\n ssl-f-use crt {used} ocsp-update on\n");
    let (_proxy, socket) = start_with_socket(folder.path(), "", &sections, at)?;

    let add = format!("add ssl crt-list {list} <<\n{used} [ocsp-update off] c.test\n");
    let response = command(&socket, &add, TIMEOUT)?;
    assert!(response.contains("The setting 'off' applies.\nSuccess!"), "{response}");
    Ok(())
}

#[test]
fn jwt_option_is_applied_or_reported() -> TestResult {
    let folder = tempfile::tempdir()?;
    let at = loopback::free_port()?;
    let authority = TestCa::new(folder.path(), "ca")?;
    let listed = authority.issue("listed", &["a.test"], 2)?;
    let used = authority.issue("used", &["b.test"], 3)?;
    let listed = listed.display();
    let used = used.display();
    let list = folder.path().join("list");
    std::fs::write(&list, format!("{listed}\n"))?;
    let list = list.display();
    let sections = format!("frontend f\n bind {at} ssl crt-list {list}\n ssl-f-use crt {used} jwt on\n");
    let (_proxy, socket) = start_with_socket(folder.path(), "", &sections, at)?;
    let cli = |line: &str| command(&socket, line, TIMEOUT);
    assert_eq!(cli("show ssl jwt")?.trim(), format!("# filename\n{used}"));

    let add = format!("add ssl crt-list {list} <<\n{listed} [jwt on] c.test\n");
    let output = cli(&add)?;
    assert!(output.contains("run 'add ssl jwt") && output.contains("Success!"), "{output}");
    Ok(())
}

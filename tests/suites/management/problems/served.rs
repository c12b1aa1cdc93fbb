//! The status counts the clients that are served, in protocols and situations without an error status.

use super::*;
use std::io::Read;
use std::sync::atomic::AtomicBool;

/// Repeats `visit` from several addresses until `owner` is dropped.
fn visit_steadily(
    to: SocketAddr,
    owner: &Arc<AtomicBool>,
    visit: fn(&mut Option<TcpStream>, &dyn Fn() -> TcpStream),
) {
    for host in 10..16 {
        let owner = Arc::downgrade(owner);
        let connect = move || {
            let socket = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).unwrap();
            socket.bind(&SocketAddr::from(([127, 0, 0, host], 0)).into()).unwrap();
            // This fails only once the site has stopped.
            _ = socket.connect(&to.into());
            TcpStream::from(socket)
        };
        std::thread::spawn(move || {
            let mut kept = None;
            while owner.strong_count() > 0 {
                visit(&mut kept, &connect);
                sleep(Duration::from_millis(300));
            }
        });
    }
}

/// Starts a server that echoes what it receives, until the returned flag is set.
fn echo_until_frozen() -> (SocketAddr, Arc<AtomicBool>) {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let is_frozen = Arc::new(AtomicBool::new(false));
    let flag = Arc::downgrade(&is_frozen);
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let flag = flag.clone();
            std::thread::spawn(move || {
                let mut buffer = [0; 1000];
                while let Ok(length @ 1..) = stream.read(&mut buffer) {
                    if flag.upgrade().is_some_and(|is_frozen| !is_frozen.load(Relaxed)) {
                        _ = stream.write_all(&buffer[..length]);
                    }
                }
            });
        }
    });
    (address, is_frozen)
}

/// Waits until the status is OK, and has at least 100 served requests as its evidence.
fn wait_for_evidence(site: &Site) {
    wait::until("served requests", || {
        let text = site.cli("show problems");
        let served =
            text.rsplit(", ").next().and_then(|phrase| phrase.split(' ').next()?.parse::<u32>().ok());
        text.starts_with("OK") && text.contains(" in the last minute") && served >= Some(100)
    });
}

fn ask(stream: &mut TcpStream, message: &[u8]) {
    // The status is what the tests observe, so failures need no handling.
    _ = stream.write_all(message);
    _ = stream.read(&mut [0; 1000]);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_frozen_server_behind_a_patient_pool_is_an_outage() {
    let (server, is_frozen) = echo_until_frozen();
    let site = Site::running(&format!(
        "listen pool
            mode tcp
            bind <0>
            timeout client 1h
            timeout server 1h
            server one {server}"
    ));
    visit_steadily(site.at[0], &is_frozen, |kept, connect| ask(kept.get_or_insert_with(connect), b"PING"));
    wait_for_evidence(&site);

    is_frozen.store(true, Relaxed);
    wait::until("the outage", || site.cli("show problems").contains("CRITICAL server-errors pool/one"));
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn passthrough_is_served_only_after_the_handshake() {
    const HELLO: &[u8] = b"\x16\x03\x01\x00\x01\x01";
    const ALERT: &[u8] = b"\x15\x03\x03\x00\x02\x02\x2d";
    let (server, running) = echo_until_frozen();
    let site = Site::running(&format!(
        "defaults
            mode tcp
            timeout connect 20s
            timeout client 20s
            timeout server 20s
        listen trusted
            bind <0>
            server one {server}
        listen expired
            bind <1>
            server one {server}"
    ));
    visit_steadily(site.at[0], &running, |_, connect| {
        let mut stream = connect();
        ask(&mut stream, HELLO);
        ask(&mut stream, &[23; 64]);
    });
    visit_steadily(site.at[1], &running, |_, connect| {
        let mut stream = connect();
        ask(&mut stream, HELLO);
        ask(&mut stream, ALERT);
    });

    Status(&|| site.cli("show problems json"))
        .finds_only("server-errors expired/one", "failed TLS handshakes");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn refusing_everybody_is_an_outage_except_for_a_honeypot() {
    let site = Site::running(
        "frontend pot
            bind <0>
            http-request deny
        listen shop
            bind <1>
            server one 127.0.0.1:1",
    );
    let running = Arc::new(AtomicBool::new(true));
    visit_steadily(site.at[0], &running, |_, connect| ask(&mut connect(), b"GET / HTTP/1.0\r\n\r\n"));
    visit_steadily(site.at[1], &running, |_, connect| {
        ask(&mut connect(), b"GET / HTTP/1.0\r\nno colon\r\n\r\n")
    });
    Status(&|| site.cli("show problems json")).finds_only("frontend-errors shop", "refuses 100 %");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn the_evidence_includes_the_requests_of_a_banned_client() {
    let site = Site::running(
        "frontend shop
            bind <0>
            http-request deny if { src 127.0.0.10 }
            http-request return status 200",
    );
    let running = Arc::new(AtomicBool::new(true));
    visit_steadily(site.at[0], &running, |_, connect| ask(&mut connect(), b"GET / HTTP/1.0\r\n\r\n"));
    wait_for_evidence(&site);

    let text = site.cli("show problems");
    let phrase = text.rsplit(", ").next().unwrap();
    let counts: Vec<u32> = phrase.split(' ').filter_map(|word| word.parse().ok()).collect();
    // One of the six clients is banned.
    assert!(counts[0] * 10 < counts[1] * 9, "{text}");
}

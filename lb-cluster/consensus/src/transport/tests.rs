//! These tests run on tokio's paused clock, so that a stall of the machine cannot cause a timeout.
#![allow(clippy::unwrap_used)]

use super::frame::{self, FrameType};
use super::keygen::Authority;
use super::*;
use crate::state::Member;
use lb_harness::wait;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, mpsc};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::task::spawn_blocking;
use tokio::time::advance;

const TEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout of a call that is meant to be late. It is far shorter than the transport's own timeouts.
const SHORT_TIMEOUT: Duration = Duration::from_millis(50);

/// Guard under which the paused clock moves only through [`advance`].
///
/// tokio skips to the next timer whenever all tasks wait, even for a socket, unless a blocking task is running.
/// This guard's task ends after [`wait::TIMEOUT`] at the latest, so that a call that hangs still times out.
struct ManualClock {
    _release: mpsc::Sender<()>,
}

impl ManualClock {
    fn new() -> Self {
        let (release, released) = mpsc::channel::<()>();
        spawn_blocking(move || released.recv_timeout(wait::TIMEOUT));
        Self { _release: release }
    }
}

/// Handler that echoes the peer's name and request.
struct Echo;

impl Handler for Echo {
    async fn handle(&self, peer: &Member, request: &[u8]) -> Result<Vec<u8>, String> {
        match request {
            b"refuse" => Err("not today".to_owned()),
            _ => Ok([peer.name.as_bytes(), b": ", request].concat()),
        }
    }
}

/// Test server on a loopback address. Its clients connect from other loopback addresses.
struct TestServer {
    server: Member,
    roster: Roster,
    counters: Arc<Counters>,
    listening: tokio::task::JoinHandle<()>,
    _clock: ManualClock,
}

impl Drop for TestServer {
    fn drop(&mut self) {
        self.listening.abort();
    }
}

fn source(host: u8) -> Ipv4Addr {
    Ipv4Addr::new(127, 0, 0, host)
}

fn member(name: &str, host: u8) -> Member {
    Member { name: name.into(), address: (source(host), 0).into(), witness: false }
}

fn identity(authority: &Authority, crt: &[u8]) -> Identity {
    let ca = authority.certificate().unwrap();
    Identity::new(&Credentials::Certificates { crt: crt.to_vec(), ca }).unwrap()
}

fn named(authority: &Authority, name: &str) -> Identity {
    identity(authority, &authority.node(name).unwrap())
}

async fn start_server(identity: Identity) -> TestServer {
    // Use a reserved port, so that a test can close the listener and bind the same address again.
    let port = lb_harness::loopback::free_port().unwrap().port();
    let listener = TcpListener::bind((source(1), port)).await.unwrap();
    let server = Member { address: listener.local_addr().unwrap(), ..member("lb1", 1) };
    let roster = Roster::new(vec![server.clone(), member("lb2", 2)]);
    let counters = Arc::new(Counters::default());
    let me = Caller::new(identity, server.clone(), b"terms".to_vec());
    let listening = tokio::spawn(serve(
        listener,
        ServiceRegistry::default(),
        me,
        roster.clone(),
        Arc::clone(&counters),
        Echo,
    ));
    TestServer { server, roster, counters, listening, _clock: ManualClock::new() }
}

impl TestServer {
    fn link(&self, name: &str, host: u8, identity: Identity, terms: &[u8]) -> Link {
        Link::new(Caller::new(identity, member(name, host), terms.to_vec()), self.server.clone())
    }

    async fn raw(&self, host: u8) -> TcpStream {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(SocketAddr::from((source(host), 0))).unwrap();
        socket.connect(self.server.address).await.unwrap()
    }

    /// Waits until the server's counters satisfy `condition`. Polls on another thread, because the server needs this one.
    async fn until(&self, condition: impl Fn(Counted) -> bool + Send + 'static) {
        let counters = Arc::clone(&self.counters);
        let poll = move || wait::until("the server's counters match", || condition(counters.read()));
        assert!(spawn_blocking(poll).await.is_ok(), "{:?}", self.counters.read());
    }
}

#[tokio::test(start_paused = true)]
async fn authenticated_requests_reuse_one_connection() {
    let authority = Authority::new().unwrap();
    let test_server = start_server(named(&authority, "lb1")).await;
    let mut link = test_server.link("lb2", 2, named(&authority, "lb2"), b"terms");
    assert_eq!(link.call(b"hello", TEST_TIMEOUT).await.unwrap(), b"lb2: hello");
    let long = vec![7; MAX_BODY - 100];
    assert_eq!(link.call(&long, TEST_TIMEOUT).await.unwrap().len(), MAX_BODY - 95);
    assert!(
        matches!(link.call(b"refuse", TEST_TIMEOUT).await, Err(Error::Refused(reason)) if reason == "not today")
    );
    assert_eq!(link.call(b"again", TEST_TIMEOUT).await.unwrap(), b"lb2: again");
    assert!(matches!(link.call(&vec![7; MAX_BODY + 1], TEST_TIMEOUT).await, Err(Error::Malformed(_))));
    test_server.until(|counted| counted.requests == 4).await;
    assert_eq!(Counted { requests: 4, ..Counted::default() }, test_server.counters.read());
}

#[tokio::test(start_paused = true)]
async fn only_the_matching_shared_secret_authenticates() {
    let secret = |secret: &[u8]| Identity::new(&Credentials::Secret(secret.to_vec()));
    assert!(secret(b"short\n").is_err());
    let test_server = start_server(secret(b"0123456789abcdef\n").unwrap()).await;
    let mut link = test_server.link("lb2", 2, secret(b"0123456789abcdef").unwrap(), b"terms");
    assert_eq!(link.call(b"hello", TEST_TIMEOUT).await.unwrap(), b"lb2: hello");
    let mut wrong = test_server.link("lb2", 2, secret(b"0123456789abcdeg").unwrap(), b"terms");
    wrong.call(b"hello", TEST_TIMEOUT).await.unwrap_err();
    let mut certified = test_server.link("lb2", 2, named(&Authority::new().unwrap(), "lb2"), b"terms");
    certified.call(b"hello", TEST_TIMEOUT).await.unwrap_err();
    test_server.until(|counted| counted.handshakes == 2).await;
}

#[tokio::test(start_paused = true)]
async fn renewed_identity_applies_to_new_connections() {
    let old = Authority::new().unwrap();
    let new = Authority::new().unwrap();
    let own = named(&old, "lb1");
    let test_server = start_server(own.clone()).await;
    let mut kept = test_server.link("lb2", 2, named(&old, "lb2"), b"terms");
    assert_eq!(kept.call(b"hello", TEST_TIMEOUT).await.unwrap(), b"lb2: hello");
    own.renew(&named(&new, "lb1"));
    assert_eq!(kept.call(b"again", TEST_TIMEOUT).await.unwrap(), b"lb2: again");
    assert!(
        test_server.link("lb2", 2, named(&old, "lb2"), b"terms").call(b"hello", TEST_TIMEOUT).await.is_err()
    );
    let mut renewed = test_server.link("lb2", 2, named(&new, "lb2"), b"terms");
    assert_eq!(renewed.call(b"hello", TEST_TIMEOUT).await.unwrap(), b"lb2: hello");
    // Renewing a node's credentials cannot switch it from certificates to a shared secret.
    let secret = Identity::new(&Credentials::Secret(b"0123456789abcdef".to_vec())).unwrap();
    own.renew(&secret);
    assert!(own.days_left().is_some());
}

#[tokio::test(start_paused = true)]
async fn peer_with_invalid_credentials_is_rejected() {
    let authority = Authority::new().unwrap();
    let other = Authority::new().unwrap();
    let test_server = start_server(named(&authority, "lb1")).await;
    // The client trusts the cluster's CA, but its own certificate comes from another CA, so it is the
    // server that rejects the handshake.
    let foreign = other.node("lb2").unwrap();
    let wrong_ca = identity(&authority, &foreign);
    let expired = identity(&authority, &authority.node_for("lb2", -1).unwrap());
    let wrong_name = named(&authority, "lb3");
    let secret = Identity::new(&Credentials::Secret(b"0123456789abcdef".to_vec())).unwrap();
    for (count, identity) in (1..).zip([wrong_ca, expired, wrong_name, secret]) {
        let mut link = test_server.link("lb2", 2, identity, b"terms");
        link.call(b"hello", TEST_TIMEOUT).await.unwrap_err();
        test_server.until(move |counted| counted.handshakes == count).await;
    }
    // A valid certificate is rejected if it is presented from another member's address, or if it names a
    // node that is not a member.
    test_server
        .link("lb2", 1, named(&authority, "lb2"), b"terms")
        .call(b"hello", TEST_TIMEOUT)
        .await
        .unwrap_err();
    test_server
        .link("lb9", 2, named(&authority, "lb9"), b"terms")
        .call(b"hello", TEST_TIMEOUT)
        .await
        .unwrap_err();
    test_server.until(|counted| counted.handshakes == 6).await;
    assert_eq!(test_server.counters.read().requests, 0);
}

#[tokio::test(start_paused = true)]
async fn client_without_certificate_is_rejected() {
    let authority = Authority::new().unwrap();
    let test_server = start_server(named(&authority, "lb1")).await;
    let context = openssl::ssl::SslContext::builder(openssl::ssl::SslMethod::tls()).unwrap().build();
    let session = openssl::ssl::Ssl::new(&context).unwrap();
    let mut stream = tokio_openssl::SslStream::new(session, test_server.raw(2).await).unwrap();
    // In TLS 1.3, the client's handshake can succeed before the server rejects it.
    let _ = std::pin::Pin::new(&mut stream).connect().await;
    assert!(matches!(stream.read(&mut [0]).await, Ok(0) | Err(_)));
    test_server.until(|counted| counted.handshakes == 1).await;
}

#[tokio::test(start_paused = true)]
async fn client_verifies_the_server_name() {
    let authority = Authority::new().unwrap();
    let test_server = start_server(named(&authority, "lb3")).await;
    let mut link = test_server.link("lb2", 2, named(&authority, "lb2"), b"terms");
    assert!(matches!(link.call(b"hello", TEST_TIMEOUT).await, Err(Error::WrongPeer { .. })));
}

#[tokio::test(start_paused = true)]
async fn settings_mismatch_is_rejected() {
    let authority = Authority::new().unwrap();
    let test_server = start_server(named(&authority, "lb1")).await;
    let mut link = test_server.link("lb2", 2, named(&authority, "lb2"), b"others");
    assert!(matches!(link.call(b"hello", TEST_TIMEOUT).await, Err(Error::OtherTerms)));
    test_server.until(|counted| counted.terms == 1).await;
}

#[tokio::test(start_paused = true)]
async fn fingerprint_selects_the_service() {
    let _clock = ManualClock::new();
    let authority = Authority::new().unwrap();
    let listener = TcpListener::bind((source(1), 0)).await.unwrap();
    let server = Member { address: listener.local_addr().unwrap(), ..member("lb1", 1) };
    let caller = |terms: &[u8]| Caller::new(named(&authority, "lb1"), server.clone(), terms.to_vec());
    let services = ServiceRegistry::default();
    let front = Roster::new(vec![server.clone(), member("lb2", 2)]);
    let back = Roster::new(vec![server.clone(), member("lb3", 3)]);
    let counters = Arc::new(Counters::default());
    let listening = serve(listener, services.clone(), caller(b"front"), front, Arc::clone(&counters), Echo);
    let listening = tokio::spawn(listening);
    let answering = tokio::spawn(services.answer(caller(b"back"), back, Arc::default(), Echo));

    let link = |name: &str, host, terms: &[u8]| {
        let caller = Caller::new(named(&authority, name), member(name, host), terms.to_vec());
        Link::new(caller, server.clone())
    };
    assert_eq!(link("lb2", 2, b"front").call(b"hello", TEST_TIMEOUT).await.unwrap(), b"lb2: hello");
    let mut kept = link("lb3", 3, b"back");
    assert_eq!(kept.call(b"hello", TEST_TIMEOUT).await.unwrap(), b"lb3: hello");
    link("lb3", 3, b"front").call(b"hello", TEST_TIMEOUT).await.unwrap_err();
    link("lb2", 2, b"back").call(b"hello", TEST_TIMEOUT).await.unwrap_err();

    answering.abort();
    answering.await.unwrap_err();
    assert!(link("lb3", 3, b"back").call(b"hello", TEST_TIMEOUT).await.is_err(), "the listener is closed");
    listening.abort();
}

#[tokio::test(start_paused = true)]
async fn unknown_source_is_closed_before_reading() {
    let authority = Authority::new().unwrap();
    let test_server = start_server(named(&authority, "lb1")).await;
    let mut stream = test_server.raw(9).await;
    let mut byte = [0];
    assert!(matches!(stream.read(&mut byte).await, Ok(0) | Err(_)));
    test_server.until(|counted| counted.strangers == 1).await;
}

#[tokio::test(start_paused = true)]
async fn removed_member_is_rejected() {
    let authority = Authority::new().unwrap();
    let test_server = start_server(named(&authority, "lb1")).await;
    let mut link = test_server.link("lb2", 2, named(&authority, "lb2"), b"terms");
    link.call(b"hello", TEST_TIMEOUT).await.unwrap();
    test_server.roster.replace(vec![test_server.server.clone()]);
    link.call(b"hello", TEST_TIMEOUT).await.unwrap_err();
    test_server.until(|counted| counted.strangers == 1).await;
}

#[tokio::test(start_paused = true)]
async fn garbage_and_stalled_handshakes_fail() {
    let authority = Authority::new().unwrap();
    let test_server = start_server(named(&authority, "lb1")).await;
    let mut noise = test_server.raw(2).await;
    noise.write_all(&[0x5a; 4096]).await.unwrap();
    test_server.until(|counted| counted.handshakes == 1).await;
    // The server times out a TLS handshake that stalls after its first bytes, and counts it as the second
    // failed handshake.
    let mut slow = test_server.raw(2).await;
    slow.write_all(&[0x16, 0x03, 0x01]).await.unwrap();
    // Connections are accepted in order, so the stalled one has its timer once a later one is served.
    let mut later = test_server.link("lb2", 2, named(&authority, "lb2"), b"terms");
    later.call(b"hello", TEST_TIMEOUT).await.unwrap();
    assert_eq!(test_server.counters.read().handshakes, 1);
    advance(HANDSHAKE_TIMEOUT + SHORT_TIMEOUT).await;
    test_server.until(|counted| counted.handshakes == 2).await;
}

#[tokio::test(start_paused = true)]
async fn connections_per_source_are_limited() {
    let authority = Authority::new().unwrap();
    let test_server = start_server(named(&authority, "lb1")).await;
    let mut open = Vec::new();
    for _ in 0..40 {
        open.push(test_server.raw(2).await);
    }
    test_server.until(|counted| counted.crowded == 8).await;
    drop(open);
    test_server.until(|counted| counted.handshakes == 32).await;
    let mut link = test_server.link("lb2", 2, named(&authority, "lb2"), b"terms");
    assert_eq!(link.call(b"hello", TEST_TIMEOUT).await.unwrap(), b"lb2: hello");
}

#[tokio::test(start_paused = true)]
async fn call_reconnects_after_a_dead_connection() {
    let authority = Authority::new().unwrap();
    let mut first = start_server(named(&authority, "lb1")).await;
    let address = first.server.address;
    let mut link = first.link("lb2", 2, named(&authority, "lb2"), b"terms");
    link.call(b"hello", TEST_TIMEOUT).await.unwrap();

    first.listening.abort();
    (&mut first.listening).await.unwrap_err();
    // A child process of a concurrent test shares the listener until it executes its program.
    wait::until("the listener is closed", || std::net::TcpStream::connect(address).is_err());
    assert!(matches!(link.call(b"hello", TEST_TIMEOUT).await, Err(Error::Io(_))));

    let listener = TcpSocket::new_v4().unwrap();
    listener.set_reuseaddr(true).unwrap();
    listener.bind(address).unwrap();
    let me = Caller::new(named(&authority, "lb1"), first.server.clone(), b"terms".to_vec());
    let again = serve(
        listener.listen(8).unwrap(),
        ServiceRegistry::default(),
        me,
        first.roster.clone(),
        Arc::clone(&first.counters),
        Echo,
    );
    let again = tokio::spawn(again);
    assert_eq!(link.call(b"hello", TEST_TIMEOUT).await.unwrap(), b"lb2: hello");
    again.abort();
}

#[tokio::test(start_paused = true)]
async fn handshake_may_outlast_the_call_timeout() {
    let authority = Authority::new().unwrap();
    let test_server = start_server(named(&authority, "lb1")).await;
    let far = TcpListener::bind((source(1), 0)).await.unwrap();
    let server = Member { address: far.local_addr().unwrap(), ..test_server.server.clone() };
    let me = Caller::new(named(&authority, "lb2"), member("lb2", 2), b"terms".to_vec());
    let mut link = Link::new(me, server);
    let delay_handshake = async {
        let (near, _) = far.accept().await.unwrap();
        // The first byte shows that the handshake has started.
        assert_eq!(near.peek(&mut [0]).await.unwrap(), 1);
        advance(2 * SHORT_TIMEOUT).await;
        near
    };
    let (late, mut near) = tokio::join!(link.call(b"hello", SHORT_TIMEOUT), delay_handshake);
    assert!(matches!(late, Err(Error::Late(_))));

    // Only the first connection reaches the server, so the next call must resume its handshake.
    drop(far);
    let mut beyond = test_server.raw(2).await;
    tokio::spawn(async move { tokio::io::copy_bidirectional(&mut near, &mut beyond).await });
    assert_eq!(link.call(b"hello", SHORT_TIMEOUT).await.unwrap(), b"lb2: hello");
}

#[tokio::test(start_paused = true)]
async fn invalid_frames_are_rejected() {
    let frame = |bytes: Vec<u8>| async move {
        let (mut near, mut far) = tokio::io::duplex(1 << 21);
        near.write_all(&bytes).await.unwrap();
        drop(near);
        frame::read(&mut far, TEST_TIMEOUT).await
    };
    assert!(matches!(frame(vec![]).await, Ok(None)));
    assert!(
        matches!(frame(vec![1, 2, 1, 0, 0, 0, 9]).await, Ok(Some((FrameType::Request, body))) if body == [9])
    );
    assert!(matches!(frame(vec![2, 2, 0, 0, 0, 0]).await, Err(Error::Malformed(_))));
    assert!(matches!(frame(vec![1, 9, 0, 0, 0, 0]).await, Err(Error::Malformed(_))));
    assert!(matches!(frame(vec![1, 2, 1, 0, 16, 0]).await, Err(Error::Malformed(_))));
    assert!(matches!(frame(vec![1, 2, 0xff, 0xff, 0xff, 0xff]).await, Err(Error::Malformed(_))));
    assert!(matches!(frame(vec![1, 2, 5, 0, 0, 0, 1]).await, Err(Error::Io(_))));
}

#[tokio::test(start_paused = true)]
async fn incomplete_frame_times_out() {
    let (mut near, mut far) = tokio::io::duplex(64);
    near.write_all(&[1, 2, 5, 0, 0, 0, 1]).await.unwrap();
    assert!(matches!(
        frame::read(&mut far, TEST_TIMEOUT).await,
        Err(Error::Malformed("not received in time"))
    ));
    assert!(matches!(frame::read(&mut far, SHORT_TIMEOUT).await, Err(Error::Late(_))));
}

#[tokio::test(start_paused = true)]
async fn oversized_frame_closes_the_connection() {
    let authority = Authority::new().unwrap();
    let test_server = start_server(named(&authority, "lb1")).await;
    let mut stream = test_server.link("lb2", 2, named(&authority, "lb2"), b"terms").connect().await.unwrap();
    stream.write_all(&[1, FrameType::Request as u8, 0, 0, 0, 1]).await.unwrap();
    assert!(matches!(stream.read(&mut [0]).await, Ok(0) | Err(_)));
    test_server.until(|counted| counted.malformed == 1).await;
}

#[test]
fn days_left_reflects_certificate_expiry() {
    let authority = Authority::new().unwrap();
    let left = |days| identity(&authority, &authority.node_for("lb1", days).unwrap()).days_left();
    assert!(matches!(left(7), Some(6 | 7)));
    assert!(left(-2).unwrap() < 0);
    let secret = Credentials::Secret(b"0123456789abcdef".to_vec());
    assert_eq!(Identity::new(&secret).unwrap().days_left(), None);
}

#[test]
fn ca_round_trips_through_pem() {
    let authority = Authority::new().unwrap();
    let again = Authority::from_pem(&authority.certificate().unwrap(), &authority.key().unwrap()).unwrap();
    identity(&authority, &again.node("lb1").unwrap());
    assert!(Identity::new(&Credentials::Certificates { crt: b"none".to_vec(), ca: vec![] }).is_err());
}

#[test]
fn expiry_is_that_of_the_nodes_own_chain() {
    let short = Authority::valid_for(5).unwrap();
    let long = Authority::new().unwrap();
    let both = [short.certificate().unwrap(), long.certificate().unwrap()].concat();
    let days = |ca: &keygen::Authority| {
        let credentials = Credentials::Certificates { crt: ca.node("lb1").unwrap(), ca: both.clone() };
        assert!(credentials.are_signed(), "two generated CAs can share a ca-file");
        Identity::new(&credentials).unwrap().days_left().unwrap()
    };
    assert!((4..=5).contains(&days(&short)), "{}", days(&short));
    assert!(days(&long) > 3600);
}

/// Handler that echoes a request once it gets a permit.
struct Gated(Arc<tokio::sync::Semaphore>);

impl Handler for Gated {
    async fn handle(&self, _: &Member, request: &[u8]) -> Result<Vec<u8>, String> {
        self.0.acquire().await.unwrap().forget();
        Ok(request.to_vec())
    }
}

#[tokio::test(start_paused = true)]
async fn late_response_keeps_the_connection_and_is_skipped() {
    let secret = |secret: &[u8]| Identity::new(&Credentials::Secret(secret.to_vec())).unwrap();
    let identity = secret(b"0123456789abcdef");
    let listener = TcpListener::bind((source(1), 0)).await.unwrap();
    let server = Member { address: listener.local_addr().unwrap(), ..member("lb1", 1) };
    let gate = Arc::new(tokio::sync::Semaphore::new(1));
    let counters = Arc::<Counters>::default();
    let me = Caller::new(secret(b"0123456789abcdef"), server.clone(), Vec::new());
    let roster = Roster::new(vec![member("lb2", 2)]);
    let listening = tokio::spawn(serve(
        listener,
        ServiceRegistry::default(),
        me,
        roster.clone(),
        Arc::clone(&counters),
        Gated(Arc::clone(&gate)),
    ));
    let test_server = TestServer { server, roster, counters, listening, _clock: ManualClock::new() };
    let mut link = test_server.link("lb2", 2, identity.clone(), b"");
    link.call_pipelined(b"first", TEST_TIMEOUT).await.unwrap();
    // From here on, a new connection would be rejected.
    identity.renew(&secret(b"fedcba9876543210"));
    let (late, ()) = tokio::join!(link.call_pipelined(b"late", SHORT_TIMEOUT), advance(2 * SHORT_TIMEOUT));
    assert!(matches!(late, Err(Error::Late(_))));
    gate.add_permits(2);
    assert_eq!(link.call_pipelined(b"next", TEST_TIMEOUT).await.unwrap(), b"next");
}

#[test]
fn only_the_timeouts_may_differ() {
    let terms = |raft_identity, election, succession| {
        let election = (Duration::ZERO, Duration::from_secs(election));
        let succession = Duration::from_secs(succession);
        postcard::to_allocvec(&Terms { raft_identity, election, succession }).unwrap()
    };
    let hello = Hello { name: "lb1".into(), terms: terms("edge", 1, 0), version: None };
    assert!(hello.agrees_with(&terms("edge", 1, 0)) && hello.agrees_with(&terms("edge", 2, 0)));
    assert!(!hello.agrees_with(&terms("core", 1, 0)) && !hello.agrees_with(&terms("edge", 1, 2)));
}

#[test]
fn hello_extends_that_of_0_7() {
    let unversioned = [1, b'a', 1, 9, 1];
    let hello = |version| Hello { name: "a".into(), terms: vec![9], version };
    assert_eq!(Hello::decode(&unversioned), Some(hello(None)));

    let versioned = hello(Some(Version { major: 2, minor: 3 }));
    let bytes = versioned.encode().unwrap();
    assert_eq!(bytes, [&unversioned[..], &[1, 2, 3]].concat());
    assert_eq!(Hello::decode(&[&bytes[..], b"later fields"].concat()), Some(versioned));
}

#[tokio::test(start_paused = true)]
async fn only_a_peer_without_a_version_is_too_old() {
    let _clock = ManualClock::new();
    let identity = Identity::new(&Credentials::Secret(b"0123456789abcdef".to_vec())).unwrap();
    let client = Caller::new(identity.clone(), member("lb2", 2), Vec::new());
    let cases = [
        (None, true),
        // The version that 0.8 announces.
        (Some(Version { major: 0, minor: 7 }), false),
        (Some(Version::current()), false),
        (Some(Version { major: 9, minor: 0 }), false),
    ];
    for (version, is_too_old) in cases {
        let listener = TcpListener::bind((source(1), 0)).await.unwrap();
        let server = Member { address: listener.local_addr().unwrap(), ..member("lb1", 1) };
        let me = Caller { version, ..Caller::new(identity.clone(), server.clone(), Vec::new()) };
        let handler = Gated(Arc::new(tokio::sync::Semaphore::new(0)));
        let roster = Roster::new(vec![member("lb2", 2)]);
        let listening =
            tokio::spawn(serve(listener, ServiceRegistry::default(), me, roster, Arc::default(), handler));

        let mut link = Link::new(client.clone(), server);
        match link.connect().await {
            Ok(_) => assert!(!is_too_old, "{version:?}"),
            Err(error) => assert!(is_too_old && matches!(error, Error::TooOld), "{version:?}: {error}"),
        }
        assert_eq!(link.is_peer_too_old(), is_too_old);
        listening.abort();
    }
}

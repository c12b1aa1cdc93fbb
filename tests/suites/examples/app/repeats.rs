//! Writes whose connection fails between the commit and its acknowledgement.

use super::database::ExampleDb;
use super::{App, json};
use lb_harness::{loopback, spawn_detached, wait};
use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// The `ReadyForQuery` message of an idle session, which follows a commit.
const READY_FOR_QUERY: &[u8] = b"Z\0\0\0\x05I";

#[test]
fn write_is_applied_once_if_its_acknowledgement_is_lost() {
    let database = ExampleDb::start();
    let must_cut = Arc::new(AtomicBool::new(false));
    let relay = start_relay(database.addr, Arc::clone(&must_cut));
    // With one connection, no request overtakes the migration.
    let app = App::start(&format!("postgresql://app@{relay}/notes"), &["--pool", "1"]);
    wait::until("the application is ready", || app.is_ready());
    let interrupted = |request: &str, body: &str| {
        must_cut.store(true, Ordering::SeqCst);
        let response = app.request(request, body);
        assert!(!must_cut.load(Ordering::SeqCst), "{request} was not interrupted");
        response
    };
    let count = || json(&app.request("GET /api/notes", ""))["notes"].as_array().unwrap().len();

    let created = interrupted("POST /api/notes", r#"{"title": "first"}"#);
    assert_eq!(created.status, 201);
    assert_eq!(count(), 1);

    let location = created.header("location").unwrap();
    let put = format!("PUT {location}");
    let updated = interrupted(&put, r#"{"title": "second", "version": 1}"#);
    assert_eq!(updated.status, 200);
    assert_eq!(json(&updated)["version"], 2);
    assert_eq!(interrupted(&put, r#"{"title": "stale", "version": 1}"#).status, 409);

    assert_eq!(interrupted(&format!("DELETE {location}"), "").status, 204);
    assert_eq!(count(), 0);
}

/// Forwards connections to `database`, and returns its own address.
fn start_relay(database: SocketAddr, must_cut: Arc<AtomicBool>) -> SocketAddr {
    let address = loopback::free_port().unwrap();
    let listener = TcpListener::bind(address).unwrap();
    spawn_detached(move || {
        for client in listener.incoming() {
            // An error means that a peer has closed its connection.
            let _ = relay(&client.unwrap(), database, &must_cut);
        }
    });
    address
}

/// Forwards one connection. If `must_cut` is set, discards the next result, closes the connection and clears the flag.
fn relay(mut client: &TcpStream, database: SocketAddr, must_cut: &AtomicBool) -> io::Result<()> {
    let mut server = TcpStream::connect(database)?;
    let mut from_client = client.try_clone()?;
    let mut to_server = server.try_clone()?;
    spawn_detached(move || {
        // An error means that a peer has closed its connection.
        let _ = io::copy(&mut from_client, &mut to_server);
    });

    let mut discarded = Vec::new();
    let mut buffer = [0; 4096];
    loop {
        let size = server.read(&mut buffer)?;
        if size == 0 {
            return client.shutdown(Shutdown::Both);
        }
        if !must_cut.load(Ordering::SeqCst) {
            client.write_all(&buffer[..size])?;
            continue;
        }

        discarded.extend_from_slice(&buffer[..size]);
        if discarded.ends_with(READY_FOR_QUERY) {
            must_cut.store(false, Ordering::SeqCst);
            return client.shutdown(Shutdown::Both);
        }
    }
}

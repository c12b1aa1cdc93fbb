#![allow(clippy::unwrap_used)]

use super::super::kept::SocketKeeper;
use super::super::record::PeerAck;
use super::super::{repair, segment};
use super::*;
use lb_harness::host::Need;
use lb_harness::{debian, skip, wait};
use nix::sched::{CloneFlags, unshare};
use socket2::{Domain, Protocol, Socket, Type};
use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener};
use std::process::Command;

/// Runs `test` with the loopback address of each family, in a new network namespace.
fn on_loopback(test: fn(&str)) {
    in_a_namespace(move || {
        test("127.0.0.1");
        wait::until("the IPv6 address", || TcpListener::bind("[::1]:0").is_ok());
        test("::1");
    });
}

fn in_a_namespace(test: impl FnOnce() + Send + 'static) {
    let needs = [Need::Namespaces, Need::NetAdmin, Need::NetRaw, Need::Ipv6];
    if !skip::unless(&needs) || debian::require_all([debian::IP]).is_none() {
        return;
    }
    let work = move || {
        unshare(CloneFlags::CLONE_NEWNET).unwrap();
        assert!(Command::new("ip").args(["link", "set", "lo", "up"]).status().unwrap().success());
        test();
    };
    std::thread::spawn(work).join().unwrap();
}

/// A connection whose worker has read three bytes and written two since its description.
struct Session {
    peer: TcpStream,
    socket: TcpStream,
    leg: Leg,
    origin: CounterOrigin,
}

impl Session {
    fn open(ip: &str) -> Self {
        let listener = TcpListener::bind((ip, 0)).unwrap();
        let address = listener.local_addr().unwrap();
        let mut peer = TcpStream::connect(address).unwrap();
        let (mut socket, client) = listener.accept().unwrap();
        SockRef::from(&socket).set_out_of_band_inline(true).unwrap();
        peer.write_all(b"abcd").unwrap();
        socket.read_exact(&mut [0]).unwrap();

        let leg = repair::describe(&socket, Connection { client, address }).unwrap();
        let origin = CounterOrigin::new(&socket, &leg).unwrap();
        socket.read_exact(&mut [0; 3]).unwrap();
        socket.write_all(b"ok").unwrap();
        peer.read_exact(&mut [0; 2]).unwrap();
        Self { peer, socket, leg, origin }
    }

    /// Sends `bytes` and a FIN, and waits for their acknowledgement.
    fn finish_with(&mut self, bytes: &[u8]) {
        self.peer.write_all(bytes).unwrap();
        self.peer.shutdown(Shutdown::Write).unwrap();
        wait::until("the acknowledgement", || repair::queued_bytes(&self.peer).unacknowledged == 0);
    }

    fn copy(&self) -> Option<Unread> {
        Unread::copy(&self.socket, self.origin)
    }

    /// Replaces the socket with one that lacks the unread bytes.
    fn fail_over(&mut self) {
        repair::freeze(&self.peer).unwrap();
        repair::freeze(&self.socket).unwrap();
        crate::sys::reset(&self.socket).unwrap();

        let answer = PeerAck { ack: self.leg.send_base.wrapping_add(2), window: 100, ..PeerAck::default() };
        let expected = self.leg.receive_base.wrapping_add(3);
        self.socket = repair::reserve(&self.leg).unwrap();
        repair::rebuild(&self.socket, &self.leg, answer, expected, &[]).unwrap();
        repair::activate(&self.socket, &[]).unwrap();
        self.origin = CounterOrigin { received: expected, sent: answer.ack };
    }
}

#[test]
fn a_half_close_does_not_shift_the_description() {
    on_loopback(|ip| {
        let session = Session::open(ip);
        let describe = |socket| repair::describe(socket, session.leg.connection).unwrap();
        let closer = describe(&session.socket);
        let peer = describe(&session.peer);

        session.socket.shutdown(Shutdown::Write).unwrap();
        assert_eq!((&session.peer).read(&mut [0]).unwrap(), 0);
        assert_eq!(describe(&session.socket), closer);
        assert_eq!(describe(&session.peer), peer);
        assert_eq!(CounterOrigin::new(&session.socket, &closer).unwrap().sent, session.origin.sent);
    });
}

#[test]
fn unread_bytes_survive_two_failovers() {
    on_loopback(|ip| {
        let sender = RawSender::open().unwrap();
        let sent: Vec<u8> = (0..251).cycle().take(MAX_UNREAD - 1).collect();
        let mut session = Session::open(ip);
        session.finish_with(&sent);

        for _ in 0..2 {
            let unread = session.copy().unwrap();
            session.fail_over();
            wait::until("the replay", || {
                unread.replay(&sender);
                queued(&session.socket).unwrap() == MAX_UNREAD
            });
        }

        let mut received = Vec::new();
        session.socket.read_to_end(&mut received).unwrap();
        assert_eq!(received, sent);
    });
}

#[test]
fn the_monitor_replays_both_directions_of_a_dead_worker() {
    in_a_namespace(|| {
        let mut client = Session::open("127.0.0.1");
        let mut server = Session::open("127.0.0.1");
        client.finish_with(b"request");
        server.finish_with(b"notification");
        let mut kept = SocketKeeper::new();
        kept.insert(0, [client.socket, server.socket], [client.origin, server.origin]);

        let mut capture = Socket::new(Domain::IPV4, Type::RAW, Some(Protocol::TCP)).unwrap();
        capture.set_read_timeout(Some(wait::TIMEOUT)).unwrap();
        kept.finish(&RawSender::open().unwrap());

        let mut missing = vec!["request", "notification"];
        while !missing.is_empty() {
            let mut packet = [0_u8; 128];
            let length = capture.read(&mut packet).unwrap();
            missing.retain(|text| !packet[..length].ends_with(text.as_bytes()));
        }
    });
}

#[test]
fn empty_long_and_frozen_queues_are_not_copied() {
    on_loopback(|ip| {
        let mut session = Session::open(ip);
        assert!(session.copy().is_none());
        session.finish_with(&[0; MAX_UNREAD]);
        assert!(session.copy().is_none());

        session.socket.read_exact(&mut [0; MAX_UNREAD]).unwrap();
        assert!(session.copy().unwrap().has_peer_fin);
        repair::freeze(&session.socket).unwrap();
        assert!(session.copy().is_none());
    });
}

#[test]
fn a_resumed_socket_ignores_replays_but_not_its_peer() {
    on_loopback(|ip| {
        let mut session = Session::open(ip);
        segment::ignore_replays(&session.socket).unwrap();
        let leg = session.leg;
        let numbers = (leg.receive_base.wrapping_add(3), leg.send_base.wrapping_add(2));
        RawSender::open().unwrap().replay(leg.connection, numbers, b"old");
        session.finish_with(b"new");
        assert_eq!(session.copy().unwrap().bytes, b"new");
    });
}

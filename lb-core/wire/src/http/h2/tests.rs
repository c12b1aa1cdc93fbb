//! Tests of the HTTP/2 server role against a simulated client (RFC 9113).
#![allow(clippy::unwrap_used)]

use super::frame::{
    ACK, CONTINUATION, DATA, END_HEADERS, END_STREAM, FrameHeader, GOAWAY, HEADER_LEN, HEADERS, PADDED, PING,
    PREFACE, PRIORITY, PUSH_PROMISE, RST_STREAM, SETTINGS, WINDOW_UPDATE,
};
use super::send::MAX_WINDOW_GROWTH;
use super::{Limits, Shared, Stream, encode};
use crate::http::h1;
use crate::http::message::{Request, Response};
use proptest::prelude::*;
use std::io::IoSlice;
use std::task::{Context, Poll, Waker};

const LIMITS: Limits =
    Limits { streams: 3, total: 0, window: 65_536, table: 4096, head: 16_384, headers: 100, glitches: 20 };

struct Client {
    shared: Shared,
    streams: Vec<Stream>,
}

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    [&FrameHeader { length: payload.len(), kind, flags, stream }.bytes()[..], payload].concat()
}

fn fields(fields: &[(&str, &str)]) -> Vec<u8> {
    let mut out = Vec::new();
    for (name, value) in fields {
        encode::field(name.as_bytes(), value.as_bytes(), &mut out);
    }
    out
}

fn request(stream: u32, flags: u8, more: &[(&str, &str)]) -> Vec<u8> {
    let head = [(":method", "POST"), (":scheme", "http"), (":path", "/")];
    frame(HEADERS, flags | END_HEADERS, stream, &fields(&[&head[..], more].concat()))
}

impl Client {
    /// Creates a client that has completed the preface and SETTINGS exchange.
    fn new() -> Self {
        let mut client = Self { shared: Shared::new(LIMITS), streams: Vec::new() };
        let settings = client.take_output();
        assert_eq!((settings.len(), settings[0].0), (1, SETTINGS));
        client.send(&[PREFACE, &frame(SETTINGS, 0, 0, &[])].concat());
        assert_eq!(client.take_output(), [(SETTINGS, ACK, 0, vec![])]);
        client
    }

    /// Sends frames and returns the number of streams that they opened.
    fn send(&mut self, mut bytes: &[u8]) -> usize {
        let before = self.streams.len();
        let mut request = Request::default();
        loop {
            let received = self.shared.lock().receive(bytes, &mut request);
            bytes = &bytes[received.taken..];
            match received.opened {
                Some((slot, _)) => self.streams.push(self.shared.stream(slot)),
                None => break self.streams.len() - before,
            }
        }
    }

    /// Drains the frames sent to the client, as type, flags, stream ID and payload.
    fn take_output(&mut self) -> Vec<(u8, u8, u32, Vec<u8>)> {
        let mut connection = self.shared.lock();
        let mut bytes = connection.pending().to_vec();
        let mut output = Vec::new();
        connection.sent(bytes.len());
        while let Some(frame) = FrameHeader::read(&bytes) {
            let rest = bytes.split_off(HEADER_LEN + frame.length);
            output.push((frame.kind, frame.flags, frame.stream, bytes.split_off(HEADER_LEN)));
            bytes = rest;
        }
        output
    }

    /// Returns the type, stream ID and error code of the last frame sent to the client.
    fn last_error(&mut self) -> ErrorFrame {
        let (kind, _, stream, payload) = self.take_output().pop()?;
        payload.last().map(|code| (kind, stream, *code))
    }

    fn read(&self, at: usize) -> Poll<Option<Vec<u8>>> {
        let mut space = [0; 100_000];
        let read = self.streams[at].poll_read(&mut Context::from_waker(Waker::noop()), &mut space);
        read.map(|read| read.ok().map(|length| space[..length].to_vec()))
    }

    fn write(&self, at: usize, data: &[u8]) -> Poll<Option<usize>> {
        let mut cx = Context::from_waker(Waker::noop());
        self.streams[at].poll_write(&mut cx, &[IoSlice::new(data)]).map(Result::ok)
    }
}

fn ok() -> Response {
    let mut response = Response::default();
    response.set_status(200, b"");
    response
}

#[test]
fn the_reset_of_a_truncated_response_starts_a_new_write() {
    let mut client = Client::new();
    for id in [1, 3] {
        client.send(&request(id, END_STREAM, &[]));
        client.streams[0].send_head(&ok(), h1::FramingHeader::Chunked, false);
        assert_eq!(client.write(0, b"part"), Poll::Ready(Some(4)));
        client.streams.clear();
    }

    let mut connection = client.shared.lock();
    for id in [1, 3] {
        // A partial write must not move the boundary.
        connection.sent(1);
        assert!(connection.next_write().ends_with(&frame(DATA, 0, id, b"part")));
        let length = connection.next_write().len();
        connection.sent(length);
        assert!(connection.next_write().starts_with(&frame(RST_STREAM, 0, id, &[0, 0, 0, 2])));
    }
    assert_eq!(connection.next_write(), connection.pending());
}

#[test]
fn request_and_response_round_trip() {
    let mut client = Client::new();
    assert_eq!(client.send(&request(1, 0, &[])), 1);
    assert_eq!(client.read(0), Poll::Pending);
    client.send(&frame(DATA, PADDED, 1, &[2, b'a', b'b', 0, 0]));
    assert_eq!(client.read(0), Poll::Ready(Some(b"ab".to_vec())));
    client.send(&frame(HEADERS, END_STREAM | END_HEADERS, 1, &fields(&[("x-sum", "1")])));
    assert_eq!(client.read(0), Poll::Ready(Some(vec![])));
    assert_eq!(client.streams[0].take_trailers(), b"x-sum: 1\r\n");

    client.streams[0].send_head(&ok(), h1::FramingHeader::Chunked, false);
    assert_eq!(client.write(0, b"hello"), Poll::Ready(Some(5)));
    client.streams[0].finish(b"");
    client.streams.clear();

    // END_STREAM is set on the last DATA frame.
    let output = client.take_output();
    let window = (WINDOW_UPDATE, 0, 1, (LIMITS.window / 4).to_be_bytes().to_vec());
    let head = (HEADERS, END_HEADERS, 1, vec![0x88]);
    assert_eq!(output, [window, head, (DATA, END_STREAM, 1, b"hello".to_vec())]);
    assert!(client.shared.lock().is_idle());
}

#[test]
fn credit_in_advance_replaces_the_first_window_updates() {
    let update = |credit: u32| (WINDOW_UPDATE, 0, 1, credit.to_be_bytes().to_vec());
    let mut client = Client::new();
    client.send(&request(1, 0, &[]));
    for _ in 0..2 {
        assert_eq!(client.read(0), Poll::Pending);
    }
    assert_eq!(client.take_output(), [update(16_384)]);

    for _ in 0..17 {
        assert_eq!(client.take_output(), []);
        client.send(&frame(DATA, 0, 1, &[0; 1000]));
        assert!(client.read(0).is_ready());
        assert_eq!(client.read(0), Poll::Pending);
    }
    assert_eq!(client.take_output(), [update(17_000 - 16_384)]);

    client.send(&request(3, 0, &[("content-length", "1")]));
    client.take_output();
    assert_eq!(client.read(1), Poll::Pending);
    assert_eq!(client.take_output(), []);
}

#[test]
fn the_credit_of_a_tunnel_is_sent_with_its_response() {
    let mut client = Client::new();
    client.send(&frame(HEADERS, END_HEADERS, 1, &fields(&[(":method", "CONNECT"), (":authority", "a:1")])));
    client.streams[0].send_head(&ok(), h1::FramingHeader::Silent, false);
    let kinds: Vec<_> = client.take_output().iter().map(|(kind, ..)| *kind).collect();
    assert_eq!(kinds, [WINDOW_UPDATE, HEADERS]);
    assert_eq!(client.read(0), Poll::Pending);
    assert_eq!(client.take_output(), []);
}

/// END_STREAM is normally set on the last queued DATA frame. After a blocked write, TLS may already have
/// encrypted that frame, so END_STREAM must go in a new one.
#[test]
fn offered_output_is_not_modified() {
    let mut client = Client::new();
    client.send(&request(1, END_STREAM, &[]));
    client.streams[0].send_head(&ok(), h1::FramingHeader::Chunked, false);
    assert!(client.write(0, b"a").is_ready());
    client.shared.lock().freeze_output();
    client.streams[0].finish(b"");
    let output: Vec<_> = client.take_output().iter().map(|(kind, flags, ..)| (*kind, *flags)).collect();
    assert_eq!(output, [(HEADERS, END_HEADERS), (DATA, 0), (DATA, END_STREAM)]);
}

#[test]
fn trailers_and_long_heads() {
    let mut client = Client::new();
    client.send(&[request(1, END_STREAM, &[]), request(3, END_STREAM, &[])].concat());
    let mut long = ok();
    long.headers.append(b"x", &[b'y'; 40_000]);
    client.streams[0].send_head(&long, h1::FramingHeader::Chunked, false);
    assert!(client.write(0, b"a").is_ready());
    client.take_output();
    client.streams[0].finish(b"grpc-status: 0\r\n");
    client.streams[1].send_head(&long, h1::FramingHeader::Silent, true);
    let output: Vec<_> =
        client.take_output().iter().map(|(kind, flags, id, _)| (*kind, *flags, *id)).collect();
    let last = (CONTINUATION, END_HEADERS, 3);
    let middle = (CONTINUATION, 0, 3);
    assert_eq!(output, [(HEADERS, END_STREAM | END_HEADERS, 1), (HEADERS, END_STREAM, 3), middle, last]);
}

#[test]
fn a_response_of_100_kb_needs_only_one_write() {
    let mut client = Client::new();
    client.send(&request(1, END_STREAM, &[]));
    for stream in [0, 1] {
        client.send(&frame(WINDOW_UPDATE, 0, stream, &1_000_000_u32.to_be_bytes()));
    }
    client.streams[0].send_head(&ok(), h1::FramingHeader::Chunked, false);
    let mut queued = 0;
    while let Poll::Ready(Some(length)) = client.write(0, &[0; 20_000]) {
        queued += length;
    }
    assert!((102_400..200_000).contains(&queued), "{queued}");
    assert!(client.shared.lock().next_write().len() > queued);
}

#[test]
fn flow_control_limits_both_directions() {
    let mut client = Client::new();
    client.send(&[request(1, 0, &[]), request(3, 0, &[])].concat());
    for stream in [0, 1] {
        client.streams[stream].send_head(&ok(), h1::FramingHeader::Chunked, false);
    }
    let mut sent = 0;
    while let Poll::Ready(Some(length)) = client.write(0, &[0; 20_000]) {
        sent += length;
        client.take_output();
    }
    assert_eq!((sent, client.write(1, b"a")), (65_535, Poll::Pending));
    client.send(&frame(WINDOW_UPDATE, 0, 0, &[0, 0, 0, 9]));
    assert_eq!((client.write(0, b"a"), client.write(1, &[0; 99])), (Poll::Pending, Poll::Ready(Some(9))));
    client.take_output();

    // The client sends data that the application does not read yet, so the stream's window must not be
    // replenished.
    let piece = frame(DATA, 0, 1, &[0; 16_000]);
    for _ in 0..4 {
        client.send(&piece);
    }

    // The connection window is enlarged to cover all streams, so that one unread stream cannot block the
    // others.
    let room = LIMITS.streams * LIMITS.window + MAX_WINDOW_GROWTH;
    assert_eq!(client.take_output(), [(WINDOW_UPDATE, 0, 0, room.to_be_bytes().to_vec())]);
    assert_eq!(client.read(0), Poll::Ready(Some(vec![0; 64_000])));

    // The application has caught up with the client, so lb enlarges the stream's flow control window.
    let [wider, more] = [64_000 + MAX_WINDOW_GROWTH, 64_000_u32].map(|number| number.to_be_bytes().to_vec());
    assert_eq!(client.take_output(), [(WINDOW_UPDATE, 0, 1, wider), (WINDOW_UPDATE, 0, 0, more)]);
    for _ in 0..=(LIMITS.window + MAX_WINDOW_GROWTH) / 16_000 {
        client.send(&piece);
    }
    assert_eq!(client.last_error(), Some((RST_STREAM, 1, 3)));
}

#[test]
fn uploads_that_arrive_frame_by_frame_share_a_large_window() {
    let mut client = Client::new();
    client.send(&[request(1, 0, &[]), request(3, 0, &[])].concat());
    let mut windows = [LIMITS.window; 2];
    let mut upload = |at: usize, frames: usize| {
        let id = at as u32 * 2 + 1;
        for _ in 0..frames {
            client.send(&frame(DATA, 0, id, &[0; 16_000]));
            windows[at] -= 16_000;
            assert!(client.read(at).is_ready());
            for (kind, _, stream, payload) in client.take_output() {
                assert_eq!(kind, WINDOW_UPDATE);
                let credit = u32::from_be_bytes(payload.try_into().unwrap());
                assert_ne!(credit, 0);
                if stream == id {
                    windows[at] += credit;
                }
            }
        }
        windows[at] - LIMITS.window
    };
    assert_eq!(upload(0, 3), MAX_WINDOW_GROWTH);
    assert_eq!(upload(1, 3), 0);
    assert_eq!(upload(0, 60), MAX_WINDOW_GROWTH / 2);
    assert_eq!(upload(1, 1), MAX_WINDOW_GROWTH / 2);
}

/// Frame type, stream ID and error code of a GOAWAY or RST_STREAM.
type ErrorFrame = Option<(u8, u32, u8)>;

/// Checks the error frame sent for each protocol violation by a client.
#[test]
fn violations_end_the_stream_or_the_connection() {
    let open = || request(1, 0, &[]);
    let cases: Vec<(&str, Vec<u8>, ErrorFrame)> = vec![
        ("data on stream 0", frame(DATA, 0, 0, b"a"), Some((GOAWAY, 0, 1))),
        ("data on an idle stream", frame(DATA, 0, 1, b"a"), Some((GOAWAY, 0, 1))),
        ("an even stream", request(2, 0, &[]), Some((GOAWAY, 0, 1))),
        (
            "more padding than payload",
            [open(), frame(DATA, PADDED, 1, &[9, 1])].concat(),
            Some((GOAWAY, 0, 1)),
        ),
        ("a push", frame(PUSH_PROMISE, END_HEADERS, 1, &[0; 4]), Some((GOAWAY, 0, 1))),
        ("a long frame", frame(DATA, 0, 1, &[0; 16_385]), Some((GOAWAY, 0, 6))),
        ("a short ping", frame(PING, 0, 0, &[0; 7]), Some((GOAWAY, 0, 6))),
        ("a ping on a stream", frame(PING, 0, 1, &[0; 8]), Some((GOAWAY, 0, 1))),
        ("half a setting", frame(SETTINGS, 0, 0, &[0; 5]), Some((GOAWAY, 0, 6))),
        ("a setting beyond its range", frame(SETTINGS, 0, 0, &[0, 4, 0x80, 0, 0, 0]), Some((GOAWAY, 0, 3))),
        ("small frames alone", frame(SETTINGS, 0, 0, &[0, 5, 0, 0, 0, 1]), Some((GOAWAY, 0, 1))),
        ("an acknowledgement with a payload", frame(SETTINGS, ACK, 0, &[0; 6]), Some((GOAWAY, 0, 6))),
        ("no window", frame(WINDOW_UPDATE, 0, 0, &[0; 4]), Some((GOAWAY, 0, 1))),
        ("a window too large", frame(WINDOW_UPDATE, 0, 0, &[0x7f, 0xff, 0xff, 0xff]), Some((GOAWAY, 0, 3))),
        ("a reset of nothing", frame(RST_STREAM, 0, 1, &[0; 4]), Some((GOAWAY, 0, 1))),
        ("a continuation of nothing", frame(CONTINUATION, 0, 1, b""), Some((GOAWAY, 0, 1))),
        (
            "another frame within a header block",
            [frame(HEADERS, 0, 1, &[0x82]), frame(PING, 0, 0, &[0; 8])].concat(),
            Some((GOAWAY, 0, 1)),
        ),
        ("a field that nobody knows", frame(HEADERS, END_HEADERS, 1, &[0xff, 0]), Some((GOAWAY, 0, 9))),
        ("an old stream again", [request(3, 0, &[]), request(1, 0, &[])].concat(), Some((GOAWAY, 0, 5))),
        (
            "no window on a stream",
            [open(), frame(WINDOW_UPDATE, 0, 1, &[0; 4])].concat(),
            Some((RST_STREAM, 1, 1)),
        ),
        ("a priority of four bytes", [open(), frame(PRIORITY, 0, 1, &[0; 4])].concat(), Some((GOAWAY, 0, 6))),
        (
            "data after the end",
            [request(1, END_STREAM, &[]), frame(DATA, 0, 1, b"a")].concat(),
            Some((RST_STREAM, 1, 5)),
        ),
        ("headers in the middle", [open(), request(1, 0, &[])].concat(), Some((GOAWAY, 0, 1))),
        (
            "more than announced",
            [request(1, 0, &[("content-length", "1")]), frame(DATA, 0, 1, b"ab")].concat(),
            Some((RST_STREAM, 1, 1)),
        ),
        (
            "less than announced",
            [request(1, 0, &[("content-length", "3")]), frame(DATA, END_STREAM, 1, b"ab")].concat(),
            Some((RST_STREAM, 1, 1)),
        ),
        ("a connection header", request(1, 0, &[("connection", "close")]), Some((RST_STREAM, 1, 1))),
        ("a head without room", frame(HEADERS, END_HEADERS, 1, &[0x90; 600]), Some((RST_STREAM, 1, 1))),
        (
            "too many at once",
            [1, 3, 5, 7].map(|stream| request(stream, 0, &[])).concat(),
            Some((RST_STREAM, 7, 7)),
        ),
        ("an unknown frame", frame(99, 0xff, 5, b"x"), None),
    ];
    for (case, bytes, end) in cases {
        let mut client = Client::new();
        client.send(&bytes);
        assert_eq!(client.last_error(), end, "{case}");
    }
    for start in [&b"GET / HTTP/1.1\r\nHost: a\r\n\r\n"[..], &[PREFACE, &frame(PING, 0, 0, &[0; 8])].concat()]
    {
        let mut client = Client { shared: Shared::new(LIMITS), streams: Vec::new() };
        client.send(start);
        assert_eq!(client.last_error(), Some((GOAWAY, 0, 1)));
        assert!(client.shared.lock().is_over());
    }
}

#[test]
fn floods_close_the_connection() {
    let mut client = Client::new();
    for at in 0..30 {
        client.send(&request(at * 2 + 1, 0, &[("connection", "close")]));
    }
    assert_eq!(
        (client.last_error(), client.shared.lock().glitches()),
        (Some((GOAWAY, 0, 11)), LIMITS.glitches)
    );

    // CONTINUATION flood.
    let mut client = Client::new();
    client.send(&frame(HEADERS, 0, 1, &[]));
    let opened: usize = (0..2000).map(|_| client.send(&frame(CONTINUATION, 0, 1, &[]))).sum();
    assert_eq!(opened, 0);
    assert_eq!(client.last_error(), Some((GOAWAY, 0, 11)));

    // Rapid reset attack: the client opens streams and cancels each at once. A cancelled stream still
    // counts against the stream limit until the application drops it. lb also counts the client's protocol
    // violations, and closes the connection with ENHANCE_YOUR_CALM when there are too many.
    let mut client = Client::new();
    let opened: usize = (0..50)
        .map(|at| {
            client.send(&[request(at * 2 + 1, 0, &[]), frame(RST_STREAM, 0, at * 2 + 1, &[0; 4])].concat())
        })
        .sum();
    assert_eq!((opened, client.last_error()), (3, Some((GOAWAY, 0, 11))));
}

#[test]
fn open_streams_finish_after_goaway() {
    let mut client = Client::new();
    client.send(&request(1, END_STREAM, &[]));
    client.shared.lock().go_away();
    assert_eq!(client.take_output(), [(GOAWAY, 0, 0, vec![0, 0, 0, 1, 0, 0, 0, 0])]);
    assert_eq!(client.send(&request(3, END_STREAM, &[])), 0);
    assert!(!client.shared.lock().is_over());
    client.streams[0].send_head(&ok(), h1::FramingHeader::Silent, true);
    client.streams.clear();
    assert!(client.shared.lock().is_over());
    assert_eq!(client.take_output(), [(HEADERS, END_STREAM | END_HEADERS, 1, vec![0x88])]);
}

#[test]
fn streams_that_are_dropped_are_reset() {
    let mut client = Client::new();
    client.send(&[request(1, 0, &[]), request(3, 0, &[])].concat());
    client.streams[1].send_head(&ok(), h1::FramingHeader::Silent, true);
    client.take_output();
    client.streams.clear();
    client.shared.lock().send_delayed_reset();
    // Stream 1 was dropped without a response and gets REFUSED_STREAM, so that the client can retry. Stream
    // 3 had a complete response and gets NO_ERROR.
    assert_eq!(client.take_output(), [(RST_STREAM, 0, 1, vec![0, 0, 0, 7]), (RST_STREAM, 0, 3, vec![0; 4])]);
    client.send(&frame(DATA, 0, 1, &[0; 16_000]));
    assert_eq!(client.take_output(), []);
}

proptest! {
    /// Arbitrary frames cause no panic, and give the same result however the input is split.
    #[test]
    fn input_fragmentation_does_not_change_the_result(
        frames in proptest::collection::vec((0_u8..11, any::<u8>(), 0_u32..6, proptest::collection::vec(any::<u8>(), 0..20)), 0..30),
        cuts in proptest::collection::vec(1_usize..40, 1..20),
    ) {
        let bytes: Vec<u8> = frames.iter().flat_map(|(kind, flags, stream, payload)| frame(*kind, *flags, *stream, payload)).collect();
        let mut whole = Client::new();
        let mut parts = Client::new();
        whole.send(&bytes);

        let mut buffered = Vec::new();
        let mut rest = &bytes[..];
        let mut cuts = cuts.iter().cycle();
        while !rest.is_empty() {
            let (piece, more) = rest.split_at(rest.len().min(*cuts.next().unwrap()));
            buffered.extend_from_slice(piece);
            rest = more;
            let mut request = Request::default();
            loop {
                let received = parts.shared.lock().receive(&buffered, &mut request);
                buffered.drain(..received.taken);
                match received.opened {
                    Some((slot, _)) => parts.streams.push(parts.shared.stream(slot)),
                    None => break,
                }
            }
        }
        prop_assert_eq!(whole.take_output(), parts.take_output());
        prop_assert_eq!(whole.streams.len(), parts.streams.len());
    }
}

#[test]
fn early_response_resets_only_an_upload_that_cannot_finish() {
    let answer = |headers: &[(&str, &str)]| {
        let mut client = Client::new();
        client.send(&request(1, 0, headers));
        client.streams.remove(0).send_head(&ok(), h1::FramingHeader::Chunked, true);
        assert!(client.take_output().iter().all(|(kind, ..)| *kind != RST_STREAM));
        client.shared.lock().send_delayed_reset();
        let is_reset = client.take_output().iter().any(|(kind, ..)| *kind == RST_STREAM);
        client.send(&frame(DATA, END_STREAM, 1, b"abc"));
        assert!(client.take_output().iter().all(|(kind, ..)| *kind == WINDOW_UPDATE));
        assert_eq!(client.shared.lock().glitches(), 0);
        assert!(client.shared.lock().is_idle());
        is_reset
    };
    assert!(!answer(&[("content-length", "3")]));
    assert!(!answer(&[("content-length", "65536")]));
    assert!(answer(&[("content-length", "65537")]));
    assert!(answer(&[("content-length", "3"), ("expect", "100-continue")]));
    assert!(answer(&[]));
}

#[test]
fn unfinished_uploads_are_reset_before_they_are_forgotten() {
    let mut client = Client::new();
    let mut answer = |id: u32, rest: &[u8]| {
        client.send(&request(id, 0, &[("content-length", "3")]));
        client.streams.remove(0).send_head(&ok(), h1::FramingHeader::Chunked, true);
        client.send(rest);
        let resets = client.take_output().into_iter().filter(|(kind, ..)| *kind == RST_STREAM);
        assert_eq!(client.shared.lock().glitches(), 0);
        resets.map(|(_, _, stream, code)| (stream, code[3])).collect::<Vec<_>>()
    };
    let mut ids = (1..).step_by(2);
    for id in ids.by_ref().take(super::draining::MAX_DRAINING - 1) {
        assert_eq!(answer(id, &frame(DATA, 0, id, b"a")), []);
    }
    for id in ids.by_ref().take(300) {
        let endings = [
            frame(DATA, END_STREAM, id, b"abc"),
            frame(RST_STREAM, 0, id, &[0; 4]),
            frame(HEADERS, END_STREAM | END_HEADERS, id, &fields(&[("x", "1")])),
        ];
        assert_eq!(answer(id, &endings[id as usize % 3]), []);
    }
    assert_eq!(answer(1001, &frame(DATA, PADDED, 1001, &[1, b'a', 0])), [(1001, 0)]);
    assert_eq!(answer(1003, &[]), []);
    assert_eq!(answer(1005, &frame(DATA, 0, 1, b"b")), [(1, 0)]);
}

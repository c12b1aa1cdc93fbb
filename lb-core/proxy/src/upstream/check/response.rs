//! Parses a possibly incomplete HTTP check response.

use haproxy_cfg_parser::model::Hardening;
use lb_wire::http::h1::{Body, Connection, Lenience, Parsed, Progress, parse_response, parse_response_with};
use lb_wire::http::hardening::{Screen, harden_response};
use lb_wire::http::{Method, Response};

/// Borrowed view of a response, for evaluating `expect` steps.
pub struct Answer<'a> {
    pub head: &'a Response,
    /// Body data received so far.
    pub body: &'a [u8],
    /// Whether the body is complete.
    pub done: bool,
}

/// A parsed response.
#[derive(Debug, Default)]
pub struct Received {
    pub response: Response,
    /// Body data received so far.
    pub body: Vec<u8>,
    /// Whether the body is complete.
    pub done: bool,
}

/// Result of parsing the received bytes.
#[derive(Debug)]
pub enum ParseOutcome {
    /// A complete head and the body received so far.
    Answer(Box<Received>),
    /// More bytes are needed.
    More,
    /// Not a valid HTTP response.
    Invalid,
    /// A valid head, with a body that violates its framing, or a response that the server's profile rejects.
    BadBody,
}

/// Parses the response to a `method` request. `at_eof` means that the input is complete.
pub fn read(
    input: &[u8],
    at_eof: bool,
    method: Method,
    max_headers: usize,
    accepts_violations: bool,
    hardening: Hardening,
) -> ParseOutcome {
    let mut received = Box::new(Received::default());
    let mut connection = Connection::default();
    let lenience = &mut Lenience::new(accepts_violations);
    let parsed =
        parse_response_with(input, max_headers, method, &mut received.response, &mut connection, lenience);
    let head_len = match parsed {
        Parsed::Complete(length) => length,
        Parsed::Partial if !at_eof => return ParseOutcome::More,
        Parsed::Partial | Parsed::Invalid(..) => return ParseOutcome::Invalid,
    };

    // As in HAProxy, the status and headers are those of the first head, even an interim (1xx) one. The body is that
    // of the final response.
    let mut rest = input.get(head_len..).unwrap_or_default();
    let screen = Screen::new(hardening);
    if harden_response(&screen, &mut received.response, rest).is_err() {
        return ParseOutcome::BadBody;
    }
    let mut next_head: Option<Response> = None;
    while is_interim(next_head.as_ref().unwrap_or(&received.response)) {
        let next = next_head.insert(Response::default());
        match parse_response_with(rest, max_headers, method, next, &mut Connection::default(), lenience) {
            Parsed::Complete(length) => rest = rest.get(length..).unwrap_or_default(),
            parsed => {
                received.done = at_eof || matches!(parsed, Parsed::Invalid(..));
                return ParseOutcome::Answer(received);
            }
        }
        if harden_response(&screen, next, rest).is_err() {
            return ParseOutcome::BadBody;
        }
    }

    match decode_body(rest, next_head.as_ref().unwrap_or(&received.response), &mut received.body) {
        Some(is_complete) => received.done = is_complete || at_eof,
        None => return ParseOutcome::BadBody,
    }
    ParseOutcome::Answer(received)
}

fn is_interim(response: &Response) -> bool {
    matches!(response.status, 100 | 102..=199)
}

/// Returns whether `input` is exactly one valid, final response, after which the connection can serve any client.
pub fn leaves_connection_reusable(input: &[u8], method: Method, max_headers: usize) -> bool {
    let mut response = Response::default();
    let mut connection = Connection::default();
    let Parsed::Complete(mut consumed) =
        parse_response(input, max_headers, method, &mut response, &mut connection)
    else {
        return false;
    };

    let mut body = Body::new(response.framing);
    while !body.is_done() {
        match body.step(input.get(consumed..).unwrap_or_default()) {
            Ok(Progress::Skip(length) | Progress::Data(length)) => consumed += length,
            Ok(Progress::End(trailers, blank)) => {
                consumed += trailers + blank;
                break;
            }
            Ok(Progress::More) | Err(_) => return false,
        }
    }

    // A 401 or 407 may start authentication that is tied to the connection.
    let status_allows_reuse = response.status >= 200 && !matches!(response.status, 401 | 407);
    status_allows_reuse
        && consumed == input.len()
        && !connection.close
        && !connection.doubtful
        && method != Method::Connect
}

/// Decodes body data into `out`. Returns whether the body is complete, or `None` if it is
/// malformed.
fn decode_body(mut rest: &[u8], response: &Response, out: &mut Vec<u8>) -> Option<bool> {
    let mut body = Body::new(response.framing);
    while !body.is_done() {
        let (skip, data) = match body.step(rest) {
            Ok(Progress::Skip(length)) => (length, 0),
            Ok(Progress::Data(length)) => (0, length),
            Ok(Progress::More) => return Some(false),
            Ok(Progress::End(..)) => return Some(true),
            Err(_) => return None,
        };
        rest = rest.get(skip..).unwrap_or_default();
        out.extend_from_slice(rest.get(..data).unwrap_or_default());
        rest = rest.get(data..).unwrap_or_default();
    }
    Some(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(input: &[u8], last: bool) -> (u16, Vec<u8>, bool) {
        match read(input, last, Method::Get, 101, false, Hardening::default()) {
            ParseOutcome::Answer(answer) => (answer.response.status, answer.body, answer.done),
            ParseOutcome::More => (0, b"more".to_vec(), false),
            ParseOutcome::Invalid => (0, b"invalid".to_vec(), true),
            ParseOutcome::BadBody => (0, b"bad body".to_vec(), true),
        }
    }

    #[test]
    fn only_exact_persistent_responses_allow_reuse() {
        let reusable =
            |rest: &str| leaves_connection_reusable(format!("HTTP/1.{rest}").as_bytes(), Method::Get, 101);
        assert!(reusable("1 200 OK\r\ncontent-length: 2\r\n\r\nab"));
        assert!(reusable("1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n1\r\na\r\n0\r\n\r\n"));
        for rest in [
            "1 200 OK\r\ncontent-length: 2\r\n\r\na",
            "1 200 OK\r\ncontent-length: 2\r\n\r\nabc",
            "1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n0\r\n",
            "1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n0\r\n\r\nx",
            "1 200 OK\r\n\r\n",
            "1 100 Continue\r\n\r\n",
            "1 401 No\r\ncontent-length: 0\r\n\r\n",
            "1 204 OK\r\nconnection: close\r\n\r\n",
            "0 204 OK\r\n\r\n",
        ] {
            assert!(!reusable(rest), "{rest}");
        }
    }

    #[test]
    fn partial_responses_are_parsed() {
        assert_eq!(answer(b"HTTP/1.0 200 OK\r\n\r\nhel", false), (200, b"hel".to_vec(), false));
        assert_eq!(answer(b"HTTP/1.0 200 OK\r\n\r\nhel", true), (200, b"hel".to_vec(), true));
        let chunked =
            b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n2\r\nde\r\n0\r\n\r\n";
        assert_eq!(answer(chunked, false), (200, b"abcde".to_vec(), true));
        assert_eq!(answer(b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 503 No\r\n\r\n", false).0, 100);
        let broken = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\nzz\r\n";
        assert_eq!(answer(broken, false).1, b"bad body");
        assert_eq!(answer(b"HTTP/1.1 20", false).1, b"more");
        assert_eq!(answer(b"HTTP/1.1 20", true).1, b"invalid");
        assert_eq!(answer(b"garbage\r\n\r\n", false).1, b"invalid");
    }
}

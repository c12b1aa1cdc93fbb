//! Parsers for the health check responses that a string or regex cannot validate: MySQL, LDAP and SPOP. The
//! parsers have no side effects and terminate on any input.

use crate::base::check::{Report, Status};
use crate::model::check::script::{ExpectInput, Verdict};

fn done(status: Status, code: i32, info: &[u8]) -> Verdict {
    Verdict::Done(Report::new(status, info).with_code(code))
}

/// Handles a response that is too short to parse: waits for more data, or fails the check if no more can
/// arrive.
fn truncated(received: &ExpectInput<'_>) -> Verdict {
    if received.is_complete { done(Status::L7Response, 0, b"") } else { Verdict::Wait }
}

/// Returns the payload of the MySQL packet at the start of `bytes`, which follows a four-byte
/// header.
fn mysql_payload(bytes: &[u8]) -> Option<&[u8]> {
    // The header is a 24-bit little-endian length and a sequence number.
    let [a, b, c, _, rest @ ..] = bytes else { return None };
    let length = usize::from(*a) | usize::from(*b) << 8 | usize::from(*c) << 16;
    rest.get(..length)
}

/// Evaluates the MySQL packet at offset `offset`.
fn mysql_at(received: &ExpectInput<'_>, offset: usize, is_last_step: bool) -> Verdict {
    let Some(content) = received.input.get(offset..).and_then(mysql_payload) else {
        return truncated(received);
    };
    // An error packet starts with 0xff and a two-byte code. The message follows them.
    if let [0xff, rest @ ..] = content {
        let code = match rest {
            [low, high, ..] => i32::from(*low) | i32::from(*high) << 8,
            _ => 0,
        };
        let info = received.input.get(offset + 7..).unwrap_or_default();
        return done(Status::L7Status, code, info);
    }
    if !is_last_step {
        return Verdict::Pass;
    }
    // Report the server version, which follows the header and the protocol version of the handshake packet.
    let version = received.input.get(5..).unwrap_or_default();
    done(Status::L7Ok, 0, version.split(|byte| *byte == 0).next().unwrap_or_default())
}

/// Evaluates MySQL's initial handshake packet.
pub(super) fn mysql_handshake(received: &ExpectInput<'_>, is_last_step: bool) -> Verdict {
    mysql_at(received, 0, is_last_step)
}

/// Evaluates MySQL's response to the login packet, which follows the handshake.
pub(super) fn mysql_login_response(received: &ExpectInput<'_>, is_last_step: bool) -> Verdict {
    match mysql_payload(received.input) {
        Some(handshake) => mysql_at(received, 4 + handshake.len(), is_last_step),
        None => truncated(received),
    }
}

/// The packet `COM_QUIT`.
pub(super) const MYSQL_QUIT: &[u8] = b"\x01\0\0\0\x01";

/// Adds the header of a MySQL packet to `payload`.
pub(super) fn mysql_packet(sequence: u8, payload: &[u8]) -> Vec<u8> {
    let [a, b, c, ..] = payload.len().to_le_bytes();
    [&[a, b, c, sequence][..], payload].concat()
}

/// Returns the sequence numbers and payloads of the complete packets after the handshake. Omits the notice of a
/// successful fast authentication, because the result follows it.
fn mysql_responses(mut bytes: &[u8]) -> impl Iterator<Item = (u8, &[u8])> {
    let packets = std::iter::from_fn(move || {
        let payload = mysql_payload(bytes)?;
        let sequence = *bytes.get(3)?;
        bytes = bytes.get(4 + payload.len()..)?;
        Some((sequence, payload))
    });
    packets.skip(1).filter(|packet| !matches!(packet.1, [1, 3]))
}

/// Returns the empty password in the form of the plugin that an `AuthSwitchRequest` names, if that plugin is known.
fn mysql_empty_password(request: &[u8]) -> Option<&'static [u8]> {
    match request.split(|byte| *byte == 0).next()? {
        b"mysql_native_password" => Some(&[]),
        b"caching_sha2_password" | b"sha256_password" => Some(&[0]),
        _ => None,
    }
}

/// Evaluates the responses to a login that names its plugin. Only the last step waits for the result after a change of
/// the plugin, which needs [`mysql8_reply`] first.
pub(super) fn mysql8_login_response(received: &ExpectInput<'_>, is_last_step: bool) -> Verdict {
    let invalid = |text: &str| done(Status::L7Response, 0, text.as_bytes());
    let mut responses = mysql_responses(received.input).map(|(_, payload)| payload);
    let mut response = responses.next();
    // The plugin's name in a switch request ends with a NUL byte.
    let is_malformed = match response {
        Some([]) => true,
        Some([0xfe, request @ ..]) => !request.contains(&0),
        _ => false,
    };
    if is_malformed {
        return invalid("Invalid MySQL authentication method switch request");
    }
    if let Some([0xfe, request @ ..]) = response {
        if mysql_empty_password(request).is_none() {
            return invalid("Unsupported authentication plugin requested by the server");
        }
        if !is_last_step {
            return Verdict::Pass;
        }
        response = responses.next();
    }

    match response {
        None => truncated(received),
        Some([0, ..]) => mysql_handshake(received, is_last_step),
        Some([0xff, low, high, message @ ..]) => {
            done(Status::L7Status, i32::from(u16::from_le_bytes([*low, *high])), message)
        }
        Some([0xff, ..]) => invalid("Invalid MySQL error packet"),
        Some([0xfe, ..]) => invalid("Unexpected MySQL authentication method switch request"),
        Some([1, 2 | 4, ..]) => {
            invalid("Full authentication requested by the server, a password is required")
        }
        Some(_) => invalid("Unexpected MySQL packet in response to the authentication request"),
    }
}

/// Builds the end of a login: the empty password if the server has requested another plugin, and `COM_QUIT`.
pub(super) fn mysql8_reply(received: &[u8]) -> Vec<u8> {
    let mut reply = Vec::new();
    if let Some((sequence, [0xfe, request @ ..])) = mysql_responses(received).next()
        && let Some(password) = mysql_empty_password(request)
    {
        reply = mysql_packet(sequence.wrapping_add(1), password);
    }
    reply.extend_from_slice(MYSQL_QUIT);
    reply
}

/// A decoded BER length and the size of its encoding, or the reason why decoding failed.
enum BerLength {
    Length { length: usize, length_size: usize },
    Truncated,
    Invalid,
}

fn decode_ber_length(bytes: &[u8]) -> BerLength {
    match bytes {
        [] => BerLength::Truncated,
        [length, ..] if length & 0x80 == 0 => {
            BerLength::Length { length: usize::from(*length), length_size: 1 }
        }
        [0x82, a, b, ..] => {
            BerLength::Length { length: usize::from(u16::from_be_bytes([*a, *b])), length_size: 3 }
        }
        [0x84, a, b, c, d, ..] => {
            BerLength::Length { length: u32::from_be_bytes([*a, *b, *c, *d]) as usize, length_size: 5 }
        }
        [0x82 | 0x84, ..] => BerLength::Truncated,
        _ => BerLength::Invalid,
    }
}

/// Evaluates an LDAP bind response (RFC 4511 4.2.2).
pub(super) fn ldap(received: &ExpectInput<'_>, _: bool) -> Verdict {
    let invalid = || done(Status::L7Response, 0, b"Not LDAPv3 protocol");
    let rest = received.input.get(1..).unwrap_or_default();
    let (length, length_size) = match decode_ber_length(rest) {
        BerLength::Length { length, length_size } => (length, length_size),
        BerLength::Truncated => return truncated(received),
        BerLength::Invalid => return invalid(),
    };
    let Some(message) = rest.get(length_size..).filter(|message| message.len() >= length) else {
        return truncated(received);
    };

    // Expect messageID 1 and the bindResponse tag, then the length and the result code.
    let Some(response) = message.strip_prefix(b"\x02\x01\x01\x61") else { return invalid() };
    let BerLength::Length { length_size, .. } = decode_ber_length(response) else { return invalid() };
    match response.get(length_size..).and_then(|response| response.strip_prefix(b"\x0a\x01")) {
        Some([0, ..]) => done(Status::L7Ok, 0, b"Success"),
        Some([code, ..]) => done(
            Status::L7Status,
            i32::from(*code),
            b"See RFC: http://tools.ietf.org/html/rfc4511#section-4.1.9",
        ),
        _ => invalid(),
    }
}

/// The types of SPOP values (SPOE specification, 3.1).
mod data_type {
    pub(super) const MASK: u8 = 0x0f;
    pub(super) const NULL: u8 = 0;
    pub(super) const BOOLEAN: u8 = 1;
    pub(super) const INT32: u8 = 2;
    pub(super) const UINT64: u8 = 5;
    pub(super) const IPV4: u8 = 6;
    pub(super) const IPV6: u8 = 7;
    pub(super) const STRING: u8 = 8;
    pub(super) const BINARY: u8 = 9;
}

/// Cursor over the bytes of a SPOP frame.
struct Frame<'a>(&'a [u8]);

impl<'a> Frame<'a> {
    fn byte(&mut self) -> Option<u8> {
        let (first, rest) = self.0.split_first()?;
        self.0 = rest;
        Some(*first)
    }

    fn take(&mut self, count: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.0.split_at_checked(count)?;
        self.0 = rest;
        Some(taken)
    }

    /// Reads a SPOP variable-length integer; values below 240 take one byte.
    fn number(&mut self) -> Option<u64> {
        let first = self.byte()?;
        let mut number = u64::from(first);
        if first < 240 {
            return Some(number);
        }
        let mut shift = 4;
        loop {
            let byte = self.byte()?;
            number = number.checked_add(u64::from(byte).checked_shl(shift)?)?;
            if byte < 128 {
                return Some(number);
            }
            shift += 7;
            if shift > 56 {
                return None;
            }
        }
    }

    /// Reads a string or binary value that is prefixed with its length.
    fn text(&mut self) -> Option<&'a [u8]> {
        let length = usize::try_from(self.number()?).ok()?;
        self.take(length)
    }

    /// Skips a typed value: null, boolean, integer, address, string or binary.
    fn skip(&mut self, kind: u8) -> Option<()> {
        match kind {
            data_type::NULL | data_type::BOOLEAN => {}
            data_type::INT32..=data_type::UINT64 => {
                self.number()?;
            }
            data_type::IPV4 => {
                self.take(4)?;
            }
            data_type::IPV6 => {
                self.take(16)?;
            }
            data_type::STRING | data_type::BINARY => {
                self.text()?;
            }
            _ => return None,
        }
        Some(())
    }
}

/// Largest acceptable `max-frame-size`: the buffer size minus the length prefix.
const MAX_FRAME_SIZE: u64 = 16380;
/// Smallest acceptable `max-frame-size`.
const MIN_FRAME_SIZE: u64 = 256;

/// Evaluates a SPOP AGENT-HELLO frame.
pub(super) fn spop(received: &ExpectInput<'_>, _: bool) -> Verdict {
    let Some((length, frame)) = received.input.split_first_chunk::<4>() else { return truncated(received) };
    let length = u32::from_be_bytes(*length) as usize;
    if !received.is_complete && frame.len() < length {
        return Verdict::Wait;
    }
    match validate_hello(frame.get(..length).unwrap_or(frame)) {
        Ok(()) => done(Status::L7Ok, 0, b"SPOA server is ok"),
        Err(reason) => done(Status::L7Response, 0, reason.as_bytes()),
    }
}

fn validate_hello(bytes: &[u8]) -> Result<(), &'static str> {
    const INVALID: &str = "invalid frame received";
    const AGENT_HELLO: u8 = 101;
    const FLAG_FIN: u8 = 1;

    let mut frame = Frame(bytes);
    let [AGENT_HELLO, _, _, _, flags] = *frame.take(5).ok_or(INVALID)? else { return Err(INVALID) };
    let stream_id = frame.number().ok_or(INVALID)?;
    let frame_id = frame.number().ok_or(INVALID)?;
    if flags & FLAG_FIN == 0 || stream_id != 0 || frame_id != 0 {
        return Err(INVALID);
    }

    let mut has_version = false;
    let mut has_size = false;
    let mut has_capabilities = false;
    while !frame.0.is_empty() {
        let key = frame.text().ok_or(INVALID)?;
        let kind = frame.byte().ok_or(INVALID)? & data_type::MASK;
        match key {
            b"version" if kind == data_type::STRING => {
                let text = frame.text().ok_or(INVALID)?;
                if text.trim_ascii() != b"2.0" {
                    return Err("unsupported version");
                }
                has_version = true;
            }
            b"max-frame-size" if (data_type::INT32..=data_type::UINT64).contains(&kind) => {
                let number = frame.number().ok_or(INVALID)?;
                if !(MIN_FRAME_SIZE..=MAX_FRAME_SIZE).contains(&number) {
                    return Err("max-frame-size too big or too small");
                }
                has_size = true;
            }
            b"capabilities" if kind == data_type::STRING => {
                frame.text().ok_or(INVALID)?;
                has_capabilities = true;
            }
            b"version" | b"max-frame-size" | b"capabilities" => return Err(INVALID),
            _ => frame.skip(kind).ok_or(INVALID)?,
        }
    }

    match (has_version, has_size, has_capabilities) {
        (false, ..) => Err("version value not found"),
        (_, false, _) => Err("max-frame-size value not found"),
        (.., false) => Err("capabilities value not found"),
        _ => Ok(()),
    }
}

/// Waits for a complete line from the agent and returns it unparsed. The check task parses it later, because
/// applying the reply requires access to the server.
pub(super) fn agent(received: &ExpectInput<'_>, _: bool) -> Verdict {
    match received.input.iter().position(|byte| matches!(byte, b'\r' | b'\n' | 0)) {
        Some(end) if received.input.get(end) != Some(&0) => {
            done(Status::Checked, 0, received.input.get(..end).unwrap_or_default())
        }
        _ if !received.is_complete => Verdict::Wait,
        // The agent's reply has no line end. Report a timeout, because HAProxy would wait for the rest of
        // the line until the check timed out.
        _ => done(Status::L7Timeout, 0, b""),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::check::script::ResponseParser;
    use proptest::prelude::*;

    fn evaluate(read: ResponseParser, input: &[u8], is_complete: bool) -> (Option<Status>, i32, String) {
        match read(&ExpectInput { input, is_complete, code: 0, exchange: None }, true) {
            Verdict::Done(report) => {
                (Some(report.status), report.code, String::from_utf8_lossy(&report.info).into_owned())
            }
            Verdict::Wait => (None, 0, "wait".into()),
            Verdict::Pass => (None, 0, "pass".into()),
        }
    }

    #[test]
    fn mysql() {
        let handshake = b"\x0b\0\0\0\x0a5.0.51b\0\x01\0";
        assert_eq!(evaluate(mysql_handshake, handshake, false), (Some(Status::L7Ok), 0, "5.0.51b".into()));
        assert_eq!(evaluate(mysql_handshake, &handshake[..9], false).2, "wait");
        assert_eq!(
            evaluate(mysql_handshake, &handshake[..9], true),
            (Some(Status::L7Response), 0, String::new())
        );
        let refused = [&handshake[..], b"\x08\0\0\x02\xff\x15\x04Acces"].concat();
        assert_eq!(
            evaluate(mysql_login_response, &refused, false),
            (Some(Status::L7Status), 1045, "Acces".into())
        );
    }

    #[test]
    fn ldap_bind() {
        let ok = b"\x30\x0c\x02\x01\x01\x61\x07\x0a\x01\0\x04\0\x04\0";
        assert_eq!(evaluate(ldap, ok, false), (Some(Status::L7Ok), 0, "Success".into()));
        assert_eq!(evaluate(ldap, &ok[..8], false).2, "wait");
        assert_eq!(
            evaluate(ldap, b"\x30\x0c\x02\x01\x01\x60\x07\x0a\x01\0\x04\0\x04\0", false).2,
            "Not LDAPv3 protocol"
        );
        assert_eq!(evaluate(ldap, b"\x30\x0c\x02\x01\x01\x61\x07\x0a\x01\x02\x04\0\x04\0", false).1, 2);
    }

    #[test]
    fn spop_hello() {
        let hello = b"\0\0\0\x36\x65\0\0\0\x01\0\0\x07version\x08\x032.0\x0emax-frame-size\x03\xfc\xf0\x06\x0ccapabilities\x08\0";
        assert_eq!(evaluate(spop, hello, false), (Some(Status::L7Ok), 0, "SPOA server is ok".into()));
        assert_eq!(evaluate(spop, b"\0\0\0\0", true).2, "invalid frame received");
        assert_eq!(evaluate(spop, b"\0\0\0\x07\x65\0\0\0\0\0\0", false).2, "invalid frame received");
        assert_eq!(
            evaluate(spop, b"\0\0\0\x14\x65\0\0\0\x01\0\0\x07version\x08\x031.0", false).2,
            "unsupported version"
        );
    }

    proptest! {
        /// No input causes a panic, and complete input always yields a result.
        #[test]
        fn arbitrary_input_yields_a_result(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            for read in [mysql_handshake as ResponseParser, mysql_login_response, mysql8_login_response, ldap, spop, agent] {
                prop_assert!(evaluate(read, &bytes, true).2 != "wait");
                evaluate(read, &bytes, false);
            }
        }

        #[test]
        fn valid_prefix_with_arbitrary_tail_yields_a_result(tail in prop::collection::vec(any::<u8>(), 0..60)) {
            for (read, head) in [(mysql_handshake as ResponseParser, &b"\x20\0\0\0"[..]), (ldap, b"\x30\x20\x02\x01\x01\x61"), (spop, b"\0\0\0\x40\x65\0\0\0\x01\0\0")] {
                prop_assert!(evaluate(read, &[head, &tail].concat(), true).2 != "wait");
            }
        }
    }
}

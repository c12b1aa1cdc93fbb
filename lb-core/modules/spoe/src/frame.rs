//! Frames of the stream processing offload protocol, SPOP 2.0 (SPOE specification, section 3). Performs no I/O.

use lb_proxy::base::sample::Sample;
use lb_proxy::base::table::wire::{put_varint, take_varint};
use std::net::IpAddr;

const HELLO: u8 = 1;
const DISCONNECT: u8 = 2;
pub(crate) const NOTIFY: u8 = 3;
pub(crate) const AGENT_HELLO: u8 = 101;
pub(crate) const AGENT_DISCONNECT: u8 = 102;
pub(crate) const ACK: u8 = 103;

const FLAG_FIN: u32 = 1;
const FLAG_ABORT: u32 = 2;

// The types of values (section 3.1). A value's first byte has its type in the low half.
const TYPE_NULL: u8 = 0;
const TYPE_BOOL: u8 = 1;
const TYPE_INT32: u8 = 2;
const TYPE_UINT32: u8 = 3;
const TYPE_INT64: u8 = 4;
const TYPE_UINT64: u8 = 5;
const TYPE_IPV4: u8 = 6;
const TYPE_IPV6: u8 = 7;
const TYPE_STRING: u8 = 8;
const TYPE_BINARY: u8 = 9;
/// The bit of a boolean's first byte that holds its value.
const BOOL_TRUE: u8 = 0x10;

const ACTION_SET_VAR: u8 = 1;
const ACTION_UNSET_VAR: u8 = 2;

/// Smallest `max-frame-size` that a peer may announce.
const MIN_FRAME_SIZE: usize = 256;

/// A status code of a `DISCONNECT` frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Status(pub u32);

impl Status {
    pub(crate) const NORMAL: Self = Self(0);
    pub(crate) const IO: Self = Self(1);
    pub(crate) const TIMEOUT: Self = Self(2);
    const TOO_BIG: Self = Self(3);
    pub(crate) const INVALID: Self = Self(4);
    const NO_VERSION: Self = Self(5);
    const NO_FRAME_SIZE: Self = Self(6);
    const BAD_VERSION: Self = Self(8);
    const BAD_FRAME_SIZE: Self = Self(9);
    const FRAGMENTED: Self = Self(10);
    const UNKNOWN: Self = Self(99);

    fn text(self) -> &'static str {
        match self {
            Self::NORMAL => "normal",
            Self::IO => "I/O error",
            Self::TIMEOUT => "a timeout occurred",
            Self::TOO_BIG => "frame is too big",
            Self::INVALID => "invalid frame received",
            Self::NO_VERSION => "version value not found",
            Self::NO_FRAME_SIZE => "max-frame-size value not found",
            Self::BAD_VERSION => "unsupported version",
            Self::BAD_FRAME_SIZE => "max-frame-size too big or too small",
            Self::FRAGMENTED => "fragmentation not supported",
            _ => "an unknown error occurred",
        }
    }
}

/// The stream ID and frame ID that link an `ACK` to its `NOTIFY`.
pub(crate) type FrameId = (u64, u64);

/// A received frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Frame<'a> {
    pub(crate) kind: u8,
    pub(crate) id: FrameId,
    /// Whether the agent cancelled the processing.
    pub(crate) is_aborted: bool,
    pub(crate) payload: &'a [u8],
}

/// Appends a frame with its length prefix.
pub(crate) fn write(kind: u8, (stream, frame): FrameId, payload: &[u8], out: &mut Vec<u8>) {
    let start = out.len();
    out.extend_from_slice(&[0, 0, 0, 0, kind]);
    out.extend_from_slice(&FLAG_FIN.to_be_bytes());
    put_varint(out, stream);
    put_varint(out, frame);
    out.extend_from_slice(payload);
    let length = (out.len() - start - 4) as u32;
    out[start..start + 4].copy_from_slice(&length.to_be_bytes());
}

/// Parses the frame at the start of `bytes`. Returns it with its length, or `None` if it is incomplete.
///
/// # Errors
/// Fails if the frame is invalid, fragmented or larger than `max_size`.
pub fn parse(bytes: &[u8], max_size: usize) -> Result<Option<(Frame<'_>, usize)>, Status> {
    let Some((length, rest)) = bytes.split_first_chunk() else { return Ok(None) };
    let length = u32::from_be_bytes(*length) as usize;
    if length > max_size {
        return Err(Status::TOO_BIG);
    }

    let Some(frame) = rest.get(..length) else { return Ok(None) };
    let (&[kind, flags @ ..], mut payload) = frame.split_first_chunk::<5>().ok_or(Status::INVALID)?;
    let flags = u32::from_be_bytes(flags);
    let id = take_varint(&mut payload).zip(take_varint(&mut payload)).ok_or(Status::INVALID)?;
    if flags & FLAG_FIN == 0 {
        return Err(Status::FRAGMENTED);
    }
    Ok(Some((Frame { kind, id, is_aborted: flags & FLAG_ABORT != 0, payload }, 4 + length)))
}

/// Appends a string with its length.
pub(crate) fn put_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    put_varint(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

fn take_bytes<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = usize::try_from(take_varint(bytes)?).ok()?;
    bytes.split_off(..length)
}

/// Appends a typed value.
pub(crate) fn put_value(value: Option<&Sample<'_>>, out: &mut Vec<u8>) {
    match value {
        None => out.push(TYPE_NULL),
        Some(Sample::Bool(value)) => out.push(if *value { TYPE_BOOL | BOOL_TRUE } else { TYPE_BOOL }),
        Some(Sample::Int(value)) => {
            out.push(TYPE_INT64);
            put_varint(out, value.cast_unsigned());
        }
        Some(Sample::Ip(IpAddr::V4(address))) => {
            out.push(TYPE_IPV4);
            out.extend(address.octets());
        }
        Some(Sample::Ip(IpAddr::V6(address))) => {
            out.push(TYPE_IPV6);
            out.extend(address.octets());
        }
        Some(sample @ (Sample::Str(bytes) | Sample::Method(_, bytes) | Sample::Bin(bytes))) => {
            out.push(if matches!(sample, Sample::Bin(_)) { TYPE_BINARY } else { TYPE_STRING });
            put_bytes(bytes, out);
        }
    }
}

/// Reads a typed value. The inner `None` is the null value.
fn take_value<'a>(bytes: &mut &'a [u8]) -> Option<Option<Sample<'a>>> {
    let tag = *bytes.split_off_first()?;
    let sample = match tag & 0x0f {
        TYPE_NULL => return Some(None),
        TYPE_BOOL => Sample::Bool(tag & BOOL_TRUE != 0),
        TYPE_INT32..=TYPE_UINT64 => Sample::Int(take_varint(bytes)?.cast_signed()),
        TYPE_IPV4 => Sample::Ip(<[u8; 4]>::try_from(bytes.split_off(..4)?).ok()?.into()),
        TYPE_IPV6 => Sample::Ip(<[u8; 16]>::try_from(bytes.split_off(..16)?).ok()?.into()),
        TYPE_STRING => Sample::str(take_bytes(bytes)?),
        TYPE_BINARY => Sample::Bin(take_bytes(bytes)?.into()),
        _ => return None,
    };
    Some(Some(sample))
}

/// Finds the value of `name` in a key-value list.
fn find<'a>(mut list: &'a [u8], name: &[u8]) -> Result<Option<Sample<'a>>, Status> {
    while !list.is_empty() {
        let key = take_bytes(&mut list).ok_or(Status::INVALID)?;
        let value = take_value(&mut list).ok_or(Status::INVALID)?;
        if key == name {
            return Ok(value);
        }
    }
    Ok(None)
}

/// Parses a string of the form `MAJOR.MINOR`.
fn parse_version(value: &Sample<'_>) -> Option<(u32, u32)> {
    let Sample::Str(text) = value else { return None };
    let (major, minor) = str::from_utf8(text).ok()?.trim().split_once('.')?;
    Some((major.parse().ok()?, minor.parse().ok()?))
}

fn put_text(key: &str, value: &str, out: &mut Vec<u8>) {
    put_bytes(key.as_bytes(), out);
    put_value(Some(&Sample::str(value.as_bytes())), out);
}

fn put_u32(key: &str, value: u32, out: &mut Vec<u8>) {
    put_bytes(key.as_bytes(), out);
    out.push(TYPE_UINT32);
    put_varint(out, value.into());
}

/// The parameters of a connection, as lb offers them or as the handshake has settled them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Terms {
    pub max_frame_size: usize,
    pub is_pipelined: bool,
}

impl Terms {
    /// Returns the `HELLO` frame that offers these terms.
    pub(crate) fn hello(self, engine_id: &str) -> Vec<u8> {
        let mut payload = Vec::new();
        put_text("supported-versions", "2.0", &mut payload);
        put_u32("max-frame-size", self.max_frame_size as u32, &mut payload);
        put_text("capabilities", if self.is_pipelined { "pipelining" } else { "" }, &mut payload);
        put_text("engine-id", engine_id, &mut payload);

        let mut frame = Vec::new();
        write(HELLO, (0, 0), &payload, &mut frame);
        frame
    }

    /// Combines the offer with the payload of the agent's `HELLO`.
    ///
    /// # Errors
    /// Fails if a mandatory item is missing or unacceptable.
    pub fn settle(self, payload: &[u8]) -> Result<Self, Status> {
        let version = find(payload, b"version")?.ok_or(Status::NO_VERSION)?;
        if parse_version(&version).ok_or(Status::INVALID)? != (2, 0) {
            return Err(Status::BAD_VERSION);
        }

        let size = match find(payload, b"max-frame-size")? {
            Some(Sample::Int(size)) => usize::try_from(size)
                .ok()
                .filter(|size| (MIN_FRAME_SIZE..=self.max_frame_size).contains(size)),
            Some(_) => return Err(Status::INVALID),
            // The specification requires the item, but HAProxy does not.
            None => Some(self.max_frame_size),
        };

        let capabilities = find(payload, b"capabilities")?.map(Sample::into_bytes).unwrap_or_default();
        let is_pipelined =
            capabilities.split(|byte| *byte == b',').any(|name| name.trim_ascii() == b"pipelining");
        Ok(Self {
            max_frame_size: size.ok_or(Status::BAD_FRAME_SIZE)?,
            is_pipelined: self.is_pipelined && is_pipelined,
        })
    }
}

/// Appends a `DISCONNECT` frame.
pub(crate) fn write_disconnect(status: Status, out: &mut Vec<u8>) {
    let mut payload = Vec::new();
    put_u32("status-code", status.0, &mut payload);
    put_text("message", status.text(), &mut payload);
    write(DISCONNECT, (0, 0), &payload, out);
}

/// Returns the status in the payload of an agent's `DISCONNECT` frame.
pub fn disconnect_status(payload: &[u8]) -> Status {
    match find(payload, b"status-code") {
        Ok(Some(Sample::Int(code))) => u32::try_from(code).map_or(Status::UNKNOWN, Status),
        _ => Status::INVALID,
    }
}

/// A `set-var` action, or an `unset-var` action if it has no value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Action<'a> {
    /// Name of the variable's scope.
    pub(crate) scope: &'static str,
    pub(crate) name: &'a [u8],
    pub(crate) value: Option<Sample<'a>>,
}

/// Parses the payload of an `ACK` frame. Returns `None` if any part of it is invalid.
pub fn actions(payload: &[u8]) -> Option<Vec<Action<'_>>> {
    let mut actions = Vec::new();
    each_action(payload, |action| actions.push(action))?;
    Some(actions)
}

/// Passes the actions in the payload of an `ACK` frame to `apply`. Stops with `None` at the first invalid one.
pub(crate) fn each_action<'a>(mut payload: &'a [u8], mut apply: impl FnMut(Action<'a>)) -> Option<()> {
    while !payload.is_empty() {
        let &[kind, argument_count, scope] = payload.split_off(..3)? else { return None };
        let scope = ["proc", "sess", "txn", "req", "res"].get(usize::from(scope))?;
        let name = take_bytes(&mut payload)?;
        let value = match (kind, argument_count) {
            (ACTION_SET_VAR, 3) => take_value(&mut payload)?,
            (ACTION_UNSET_VAR, 2) => None,
            _ => return None,
        };
        apply(Action { scope, name, value });
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;

    const OFFER: Terms = Terms { max_frame_size: 1000, is_pipelined: true };

    fn sample() -> impl Strategy<Value = Sample<'static>> {
        prop_oneof![
            any::<bool>().prop_map(Sample::Bool),
            any::<i64>().prop_map(Sample::Int),
            any::<IpAddr>().prop_map(Sample::Ip),
            vec(any::<u8>(), 0..300).prop_map(Sample::owned),
            vec(any::<u8>(), 0..300).prop_map(|bytes| Sample::Bin(bytes.into())),
        ]
    }

    #[test]
    fn handshake_checks_the_agents_terms() {
        let settle = |version, size, capabilities| {
            let mut payload = Vec::new();
            put_text("version", version, &mut payload);
            put_u32("max-frame-size", size, &mut payload);
            put_text("capabilities", capabilities, &mut payload);
            OFFER.settle(&payload)
        };
        assert_eq!(
            settle("2.0", 256, "async, pipelining"),
            Ok(Terms { max_frame_size: 256, is_pipelined: true })
        );
        assert_eq!(settle("2.0", 1000, ""), Ok(Terms { max_frame_size: 1000, is_pipelined: false }));
        assert_eq!(settle("1.0", 1000, ""), Err(Status::BAD_VERSION));
        assert_eq!(settle("2.0", 1001, ""), Err(Status::BAD_FRAME_SIZE));
        assert_eq!(OFFER.settle(b""), Err(Status::NO_VERSION));
    }

    proptest! {
        #[test]
        fn frames_and_values_round_trip(id in any::<FrameId>(), values in vec(sample(), 0..4)) {
            let mut payload = Vec::new();
            let mut bytes = Vec::new();
            for value in &values {
                payload.extend([1, 3, 2]);
                put_bytes(b"name", &mut payload);
                put_value(Some(value), &mut payload);
            }
            write(ACK, id, &payload, &mut bytes);
            let frame = Frame { kind: ACK, id, is_aborted: false, payload: &payload };
            prop_assert_eq!(parse(&bytes, 2000), Ok(Some((frame, bytes.len()))));
            prop_assert!((0..bytes.len()).all(|end| parse(&bytes[..end], 2000) == Ok(None)));
            let expected = values.into_iter().map(|value| Action { scope: "txn", name: b"name", value: Some(value) });
            prop_assert_eq!(actions(&payload), Some(expected.collect()));
        }

        #[test]
        fn arbitrary_bytes_stay_within_bounds(
            // Four random bytes would almost never be a length near the limit.
            announced in prop_oneof![0..60_u32, 39..43_u32, any::<u32>()],
            bytes in vec(prop_oneof![0..10_u8, any::<u8>()], 0..100),
        ) {
            let framed = [&announced.to_be_bytes()[..], &bytes[..]].concat();
            if let Ok(Some((frame, length))) = parse(&framed, 40) {
                prop_assert!(length <= framed.len().min(44) && frame.payload.len() < length);
            }
            prop_assert!(actions(&bytes).is_none_or(|actions| actions.len() * 4 <= bytes.len()));
            prop_assert!(OFFER.settle(&bytes).is_err());
            disconnect_status(&bytes);
        }
    }
}

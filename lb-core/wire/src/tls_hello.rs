//! Zero-copy parser for cleartext TLS hello messages that ignores unknown extensions.
//!
//! The functions read a hello from a single record; [`join_records`] produces one. They distinguish data that is not
//! a hello (`Ok(None)`) from data that is incomplete ([`Short`]).

/// Error indicating that more data is needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Short;

/// Record type of the handshake protocol (RFC 8446 5.1).
const HANDSHAKE: u8 = 0x16;
/// Handshake message type of a ClientHello.
const CLIENT_HELLO: u8 = 1;
/// Extension type of server name indication (RFC 6066 3).
const SERVER_NAME: u16 = 0;
/// Extension type of application-layer protocol negotiation (RFC 7301).
const ALPN: u16 = 16;
/// Extension type of `key_share` (RFC 8446 4.2.8).
const KEY_SHARE: u16 = 51;
/// Length of the version and random fields that precede the session ID in a ClientHello.
const SESSION_ID_OFFSET: usize = 34;
/// Maximum record length (RFC 5246 6.2.3).
const MAX_RECORD_LEN: usize = (1 << 14) + 2048;
const RECORD_HEADER_LEN: usize = 5;
/// Length of the type, the version and the three lengths that start an SSL 2 hello.
const SSL2_FIELDS_LEN: usize = 9;

/// A parsed TLS ClientHello.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClientHello<'a> {
    extensions: &'a [u8],
}

impl<'a> ClientHello<'a> {
    /// Returns the data of the first extension of type `kind`.
    pub fn extension(&self, kind: u16) -> Option<&'a [u8]> {
        let mut rest = self.extensions;
        while let Some((found, data, after)) = split_extension(rest) {
            if found == kind {
                return Some(data);
            }
            rest = after;
        }
        None
    }

    /// Returns the SNI host name.
    pub fn server_name(&self) -> Option<&'a [u8]> {
        host_name(self.extension(SERVER_NAME)?)
    }

    /// Returns the groups of the client's key shares, two bytes each (RFC 8446 4.2.8). `None` if
    /// the extension is missing or truncated.
    pub fn key_shares(&self) -> Option<Vec<u8>> {
        key_share_groups(self.extension(KEY_SHARE)?)
    }

    /// Returns the client's most preferred ALPN protocol.
    pub fn alpn(&self) -> Option<&'a [u8]> {
        self.protocols().next()
    }

    /// Iterates over the client's ALPN protocols, in order of preference.
    pub fn protocols(&self) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        let first = self.extension(ALPN).and_then(|list| split_vector(list.get(2..)?, 1));
        std::iter::successors(first, |(_, rest)| split_vector(rest, 1)).map(|(name, _)| name)
    }
}

/// Returns the extension types of a ClientHello without a record header, two bytes each. Returns `None` for other
/// messages.
pub fn extension_types(message: &[u8]) -> Option<Vec<u8>> {
    let [CLIENT_HELLO, _, _, _, body @ ..] = message else { return None };
    let mut rest = parse(body)?.extensions;
    let mut types = Vec::new();
    while let Some((kind, _, after)) = split_extension(rest) {
        types.extend(kind.to_be_bytes());
        rest = after;
    }
    Some(types)
}

/// Extracts the groups, two bytes each, from the data of a `key_share` extension. Returns `None` if it is truncated.
pub fn key_share_groups(content: &[u8]) -> Option<Vec<u8>> {
    let (mut rest, _) = split_vector(content, 2)?;
    let mut groups = Vec::new();
    while let [high, low, keys @ ..] = rest {
        groups.extend([*high, *low]);
        (_, rest) = split_vector(keys, 2)?;
    }
    rest.is_empty().then_some(groups)
}

/// Extracts the host name from the data of a `server_name` extension.
pub fn host_name(content: &[u8]) -> Option<&[u8]> {
    // Layout: list length, type of the first name (0 for a host name), name length, name.
    match content {
        [_, _, 0, high, low, name @ ..] => name.get(..usize::from(u16::from_be_bytes([*high, *low]))),
        _ => None,
    }
}

/// Parses one extension and returns its type, its data and the remaining input.
fn split_extension(bytes: &[u8]) -> Option<(u16, &[u8], &[u8])> {
    let [high, low, length_high, length_low, rest @ ..] = bytes else { return None };
    let (data, after) =
        rest.split_at_checked(usize::from(u16::from_be_bytes([*length_high, *length_low])))?;
    Some((u16::from_be_bytes([*high, *low]), data, after))
}

/// Returns the type of the first handshake message.
///
/// # Errors
/// Returns [`Short`] if the message is incomplete.
pub fn handshake_type(bytes: &[u8]) -> Result<Option<u8>, Short> {
    Ok(first_message(bytes)?.map(|(kind, _)| kind))
}

/// Parses a complete ClientHello.
///
/// # Errors
/// Returns [`Short`] if the message is incomplete.
pub fn client_hello(bytes: &[u8]) -> Result<Option<ClientHello<'_>>, Short> {
    match first_message(bytes)? {
        Some((CLIENT_HELLO, body)) => Ok(parse(body)),
        _ => Ok(None),
    }
}

/// Returns the cipher suites of a ClientHello, two bytes each. The fields after them may be malformed.
///
/// # Errors
/// Returns [`Short`] if the message is incomplete.
pub fn cipher_suites(bytes: &[u8]) -> Result<Option<&[u8]>, Short> {
    match first_message(bytes)? {
        Some((CLIENT_HELLO, body)) => Ok(split_cipher_suites(body).map(|(suites, _)| suites)),
        _ => Ok(None),
    }
}

/// Returns the type and body of the first handshake message.
fn first_message(bytes: &[u8]) -> Result<Option<(u8, &[u8])>, Short> {
    match bytes {
        [] => return Err(Short),
        [kind, ..] if *kind != HANDSHAKE => return Ok(None),
        // Versions before SSL 3.0 use a different record format.
        [_, major, _, ..] if *major < 3 => return Ok(None),
        _ => {}
    }

    let Some([kind, high, middle, low, body @ ..]) = bytes.get(RECORD_HEADER_LEN..) else {
        return Err(Short);
    };
    let length = u32::from_be_bytes([0, *high, *middle, *low]) as usize;
    let body = body.get(..length).ok_or(Short)?;
    Ok(Some((*kind, body)))
}

/// Returns the first handshake message as one record, if it is split over several (RFC 8446 5.1). Returns `None`, without
/// allocating, for a message in one record and for other data.
///
/// # Errors
/// Returns [`Short`] if the message is split and incomplete.
pub fn join_records(bytes: &[u8]) -> Result<Option<Vec<u8>>, Short> {
    let [HANDSHAKE, 3..=0xFF, _, after_version @ ..] = bytes else { return Ok(None) };
    let Some((_, mut rest)) = split_vector(after_version, 2) else { return Ok(None) };
    let first_record = &bytes[..bytes.len() - rest.len()];
    if first_message(first_record).is_ok() {
        return Ok(None);
    }

    let mut joined = first_record.to_vec();
    while first_message(&joined).is_err() {
        let (fragment, after) = match rest {
            [HANDSHAKE, _, _, after_version @ ..] => split_vector(after_version, 2).ok_or(Short)?,
            [] | [HANDSHAKE, ..] => return Err(Short),
            _ => return Ok(None),
        };
        joined.extend_from_slice(fragment);
        rest = after;
    }
    let length = (joined.len() - RECORD_HEADER_LEN).min(MAX_RECORD_LEN) as u16;
    joined[3..RECORD_HEADER_LEN].copy_from_slice(&length.to_be_bytes());
    Ok(Some(joined))
}

/// Parses the body of a ClientHello.
fn parse(body: &[u8]) -> Option<ClientHello<'_>> {
    let (_suites, rest) = split_cipher_suites(body)?;
    let (_compression_methods, rest) = split_vector(rest, 1)?;
    // The extensions block is optional.
    let extensions = split_vector(rest, 2).map_or(&[][..], |(extensions, _)| extensions);
    Some(ClientHello { extensions })
}

/// Parses the start of a ClientHello's body. Returns the cipher suites and the remaining input.
fn split_cipher_suites(body: &[u8]) -> Option<(&[u8], &[u8])> {
    if !matches!(body, [major, minor, ..] if *major >= 3 && *minor >= 1) {
        return None;
    }
    let (_session_id, rest) = split_vector(body.get(SESSION_ID_OFFSET..)?, 1)?;
    split_vector(rest, 2)
}

/// Parses a vector with a length prefix of `size` bytes. Returns its contents and the remaining
/// input.
fn split_vector(bytes: &[u8], size: usize) -> Option<(&[u8], &[u8])> {
    let (length, rest) = bytes.split_at_checked(size)?;
    rest.split_at_checked(length.iter().fold(0, |sum, byte| sum << 8 | usize::from(*byte)))
}

/// Returns the ClientHello's protocol version as `major << 16 | minor`. `bytes` must contain the whole TLS
/// record, or at least `capacity` bytes of it.
///
/// # Errors
/// Returns [`Short`] if more data is needed.
pub fn version(bytes: &[u8], capacity: usize) -> Result<Option<u32>, Short> {
    let Some(record) = versioned_record(bytes)? else { return Ok(None) };
    if bytes.len() < record.size.min(capacity) {
        return Err(Short);
    }
    Ok(Some(u32::from(record.major) << 16 | u32::from(record.minor)))
}

/// The first record of a connection, with the protocol version of its hello.
struct Record {
    major: u8,
    minor: u8,
    /// Number of bytes, including the header and any padding.
    size: usize,
}

/// Parses the start of a record in the format of TLS or of SSL 2.
fn versioned_record(bytes: &[u8]) -> Result<Option<Record>, Short> {
    if !matches!(bytes, [0x14..=0x17 | 0xFF, ..]) {
        return ssl2_record(bytes);
    }

    // Layout: the record's header, a handshake header of four bytes, and the version of the hello.
    let [_, record_major, _, high, low, _, _, _, _, major, minor, ..] = *bytes else { return Err(Short) };
    let length = length_of(high, low);
    if record_major < 3 || !(6..=MAX_RECORD_LEN).contains(&length) {
        return Ok(None);
    }
    Ok(Some(Record { major, minor, size: RECORD_HEADER_LEN + length }))
}

/// Parses the start of an SSL 2 CLIENT-HELLO (RFC 5246 E.2). Only its lengths distinguish it from other protocols.
fn ssl2_record(bytes: &[u8]) -> Result<Option<Record>, Short> {
    // The first bit selects a header of two bytes, or one whose third byte is the length of the padding.
    let (length, overhead, message) = match bytes {
        [high @ 0x80..=0xFF, low, message @ ..] => (length_of(high & 0x7F, *low), 2, message),
        [high, low, padding, message @ ..] => {
            (length_of(high & 0x3F, *low), 3 + usize::from(*padding), message)
        }
        _ => return Err(Short),
    };
    if *message.first().ok_or(Short)? != CLIENT_HELLO {
        return Ok(None);
    }

    let fields: &[u8; SSL2_FIELDS_LEN] = message.first_chunk().ok_or(Short)?;
    let ciphers_len = length_of(fields[3], fields[4]);
    let session_id_len = length_of(fields[5], fields[6]);
    let challenge_len = length_of(fields[7], fields[8]);
    let is_valid = ciphers_len.is_multiple_of(3)
        && matches!(session_id_len, 0 | 16)
        && (16..=32).contains(&challenge_len)
        && length == SSL2_FIELDS_LEN + ciphers_len + session_id_len + challenge_len;
    Ok(is_valid.then_some(Record { major: fields[1], minor: fields[2], size: overhead + length }))
}

fn length_of(high: u8, low: u8) -> usize {
    usize::from(u16::from_be_bytes([high, low]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn hello(extensions: &[(u16, &[u8])]) -> Vec<u8> {
        let mut list = Vec::new();
        for (kind, data) in extensions {
            list.extend_from_slice(&kind.to_be_bytes());
            list.extend_from_slice(&(data.len() as u16).to_be_bytes());
            list.extend_from_slice(data);
        }
        let mut body = vec![3, 3];
        body.extend_from_slice(&[7; 32]);
        body.extend_from_slice(&[0, 0, 4, 0x13, 1, 0x13, 2, 1, 0]);
        body.extend_from_slice(&(list.len() as u16).to_be_bytes());
        body.extend_from_slice(&list);
        let mut record = vec![0x16, 3, 1];
        record.extend_from_slice(&(body.len() as u16 + 4).to_be_bytes());
        record.extend_from_slice(&[1, 0]);
        record.extend_from_slice(&(body.len() as u16).to_be_bytes());
        record.extend_from_slice(&body);
        record
    }

    #[test]
    fn parses_only_a_complete_hello() {
        let bytes = hello(&[(10, b"\0\x02\0\x1d"), (0, b"\0\x06\0\0\x03a.b"), (16, b"\0\x03\x02h2")]);
        let found = client_hello(&bytes).map(|hello| hello.map(|hello| (hello.server_name(), hello.alpn())));
        assert_eq!(found, Ok(Some((Some(&b"a.b"[..]), Some(&b"h2"[..])))));
        assert_eq!(handshake_type(&bytes), Ok(Some(1)));
        assert_eq!(version(&bytes, 16384), Ok(Some(0x0003_0003)));
        for end in 0..bytes.len() {
            assert_eq!(client_hello(&bytes[..end]), Err(Short), "{end}");
            assert_eq!(version(&bytes[..end], 16384), Err(Short), "{end}");
        }
    }

    #[test]
    fn cipher_suites_need_no_later_field() {
        let mut bytes = hello(&[]);
        // The last byte of the message's length. The cipher suites end 41 bytes into its body.
        bytes[8] = 41;
        assert_eq!(cipher_suites(&bytes), Ok(Some(&[0x13, 1, 0x13, 2][..])));
        assert_eq!(client_hello(&bytes), Ok(None));
        bytes[8] = 40;
        assert_eq!(cipher_suites(&bytes), Ok(None));
    }

    #[test]
    fn joins_the_records_of_a_split_hello() {
        let whole = hello(&[(0, b"\0\x06\0\0\x03a.b")]);
        assert_eq!(join_records(&whole), Ok(None));
        for size in 1..whole.len() - RECORD_HEADER_LEN {
            let mut split = Vec::new();
            for fragment in whole[RECORD_HEADER_LEN..].chunks(size) {
                split.extend([HANDSHAKE, 3, 1, 0, fragment.len() as u8]);
                split.extend(fragment);
            }
            assert_eq!(join_records(&split), Ok(Some(whole.clone())), "{size}");
            for end in RECORD_HEADER_LEN + size..split.len() {
                assert_eq!(join_records(&split[..end]), Err(Short), "{size} {end}");
            }
        }
    }

    #[test]
    fn parses_key_share_groups() {
        let groups = |data: &[u8]| match client_hello(&hello(&[(KEY_SHARE, data)])) {
            Ok(Some(hello)) => hello.key_shares(),
            _ => None,
        };
        assert_eq!(groups(b"\0\x0b\0\x1d\0\x02ab\0\x17\0\x01c"), Some(b"\0\x1d\0\x17".to_vec()));
        assert_eq!(groups(b"\0\0"), Some(Vec::new()));
        for cut in [&b""[..], b"\0\x03\0\x1d\0", b"\0\x06\0\x1d\0\x09ab", b"\0\x09\0\x1d\0\x02ab"] {
            assert_eq!(groups(cut), None, "{cut:?}");
        }
    }

    #[test]
    fn other_protocols_are_not_a_hello() {
        for bytes in [&b"GET / HTTP/1.1\r\n"[..], b"\x16\x02\x00", b"SSH-2.0"] {
            assert_eq!(handshake_type(bytes), Ok(None));
        }
        assert_eq!(version(b"GET / HTTP/1.1", 16384), Ok(None));
        assert_eq!(version(b"GET ", 16384), Ok(None));
        assert_eq!(version(b"GET", 16384), Err(Short));
    }

    /// Returns `header` and an SSL 2 hello for TLS 1.0, with these lengths of its ciphers, session ID and challenge.
    fn ssl2_hello(header: &[u8], lengths: [u8; 3]) -> Vec<u8> {
        let mut record = header.to_vec();
        record.extend([CLIENT_HELLO, 3, 1]);
        for length in lengths {
            record.extend([0, length]);
        }
        for length in lengths {
            record.resize(record.len() + usize::from(length), b'a');
        }
        record
    }

    /// The verdicts are those of `req.ssl_ver` in HAProxy 3.2.
    #[test]
    fn an_ssl2_hello_needs_consistent_lengths() {
        let valid = [
            ssl2_hello(&[0x80, 28], [3, 0, 16]),
            ssl2_hello(&[0x80, 63], [6, 16, 32]),
            ssl2_hello(&[0, 28, 0], [3, 0, 16]),
            ssl2_hello(&[0x40, 28, 0], [3, 0, 16]),
            [ssl2_hello(&[0, 28, 2], [3, 0, 16]), b"pp".to_vec()].concat(),
        ];
        for bytes in valid {
            assert_eq!(version(&bytes, 16384), Ok(Some(0x0003_0001)), "{bytes:?}");
            for end in 0..bytes.len() {
                assert_eq!(version(&bytes[..end], 16384), Err(Short), "{bytes:?} {end}");
            }
        }

        let invalid = [
            ssl2_hello(&[0x80, 29], [4, 0, 16]),
            ssl2_hello(&[0x80, 36], [3, 8, 16]),
            ssl2_hello(&[0x80, 27], [3, 0, 15]),
            ssl2_hello(&[0x80, 45], [3, 0, 33]),
            ssl2_hello(&[0x80, 27], [3, 0, 16]),
        ];
        for bytes in invalid {
            assert_eq!(version(&bytes, 16384), Ok(None), "{bytes:?}");
        }
        assert_eq!(version(&[0x80, 3, CLIENT_HELLO, 3, 1], 16384), Err(Short));
    }

    proptest! {
        #[test]
        fn never_panics(bytes in proptest::collection::vec(any::<u8>(), 0..200), at in 0_usize..80, byte: u8) {
            let mut damaged = hello(&[(0, b"\0\x06\0\0\x03a.b"), (16, b"\0\x03\x02h2")]);
            let at = at % damaged.len();
            damaged[at] = byte;
            for bytes in [&bytes[..], &damaged[..]] {
                let _ = version(bytes, 100);
                let _ = join_records(bytes);
                if let Ok(Some(hello)) = client_hello(bytes) {
                    let _ = (hello.server_name(), hello.alpn(), hello.extension(35));
                }
            }
        }
    }
}

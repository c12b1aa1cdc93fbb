//! A minimal HTTP/2 client that sends sequential requests, for the idle connection scenarios.

use std::io::{self, ErrorKind, Read, Write};

/// Frame types (RFC 9113 section 6).
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const SETTINGS: u8 = 4;
/// Frame flags (RFC 9113 section 6).
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;
const ACK: u8 = 1;

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = (payload.len() as u32).to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// Requests `path` and reads the response. `number` is the zero-based index of the request on this
/// connection.
///
/// # Errors
/// Fails unless the status is 200 and the body has `length` bytes.
pub(crate) fn get(
    stream: &mut (impl Read + Write),
    number: u32,
    path: &str,
    length: usize,
) -> io::Result<()> {
    let id = 2 * number + 1;
    // `GET` and `https` from the HPACK static table (RFC 7541 appendix A), then the path and
    // authority as literals.
    let mut block = vec![0x82, 0x87];
    for (name, text) in [(4, path), (1, "127.0.0.1")] {
        block.extend([name, text.len() as u8]);
        block.extend(text.as_bytes());
    }
    let mut request = Vec::new();
    if number == 0 {
        request.extend(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n");
        request.extend(frame(SETTINGS, 0, 0, &[]));
    }
    request.extend(frame(HEADERS, END_HEADERS | END_STREAM, id, &block));
    stream.write_all(&request)?;
    let (mut is_good, mut came) = (false, 0);
    loop {
        let mut head = [0; 9];
        stream.read_exact(&mut head)?;
        let [a, b, c, kind, flags, d, e, f, g] = head;
        let mut payload = vec![0; u32::from_be_bytes([0, a, b, c]) as usize];
        stream.read_exact(&mut payload)?;
        match (kind, u32::from_be_bytes([d, e, f, g])) {
            (SETTINGS, _) if flags & ACK == 0 => stream.write_all(&frame(SETTINGS, ACK, 0, &[]))?,
            // 0x88 is `:status 200` in the HPACK static table.
            (HEADERS, from) if from == id => is_good = payload.contains(&0x88),
            (DATA, from) if from == id => came += payload.len(),
            _ => continue,
        }
        if matches!(kind, DATA | HEADERS) && flags & END_STREAM != 0 {
            break;
        }
    }
    if is_good && came == length {
        return Ok(());
    }
    Err(io::Error::new(
        ErrorKind::InvalidData,
        format!("expected an HTTP/2 200 response with {length} bytes; received {came} bytes"),
    ))
}

//! Trailers of a chunked body (RFC 9112 7.1.2).

use super::body::BodyError;
use super::target::is_authority;
use crate::http::header::HeaderId;

/// Writes normalised trailer lines to `out`, without the final blank line. Names are lower-cased, values are
/// trimmed, and folded lines are joined with spaces. Returns the total length of the names and values.
///
/// Drops the fields that belong only in a head, because some servers merge trailers with the headers.
///
/// # Errors
/// Fails if a line is not a valid header field.
pub fn write_trailers(block: &[u8], out: &mut Vec<u8>) -> Result<u64, BodyError> {
    let mut size = 0;
    let mut rest = block;
    while !rest.is_empty() {
        let mut end = 0;
        // A line that starts with whitespace continues the previous one.
        loop {
            end += memchr::memchr(b'\n', &rest[end..]).map_or(rest.len() - end, |at| at + 1);
            if !matches!(rest.get(end), Some(b' ' | b'\t')) {
                break;
            }
        }
        size += write_line(&rest[..end], out)?;
        rest = &rest[end..];
    }
    Ok(size)
}

fn write_line(line: &[u8], out: &mut Vec<u8>) -> Result<u64, BodyError> {
    let colon = memchr::memchr(b':', line).ok_or(BodyError)?;
    let name: Vec<u8> = line[..colon].iter().map(u8::to_ascii_lowercase).collect();
    let is_token = |byte: &u8| byte.is_ascii_graphic() && !b"\"(),/:;<=>?@[\\]{}".contains(byte);
    if name.is_empty() || !name.iter().all(is_token) {
        return Err(BodyError);
    }

    let value = line[colon + 1..].trim_ascii();
    // Framing and `Host` fields are only allowed with values that would be valid in a head.
    let is_valid = match &name[..] {
        b"content-length" => !value.is_empty() && value.iter().all(u8::is_ascii_digit),
        b"transfer-encoding" => value.eq_ignore_ascii_case(b"chunked"),
        b"host" => is_authority(value),
        _ => true,
    };
    if !is_valid {
        return Err(BodyError);
    }
    if HeaderId::of(&name).is_head_only() {
        return Ok(0);
    }
    for (at, byte) in value.iter().enumerate() {
        match byte {
            0 => return Err(BodyError),
            b'\r' if value.get(at + 1) != Some(&b'\n') => return Err(BodyError),
            _ => {}
        }
    }

    out.extend_from_slice(&name);
    out.extend_from_slice(b": ");
    out.extend(value.iter().map(|byte| if matches!(byte, b'\r' | b'\n') { b' ' } else { *byte }));
    out.extend_from_slice(b"\r\n");
    Ok((name.len() + value.len()) as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trailers_are_normalised() {
        let mut out = Vec::new();
        assert_eq!(write_trailers(b"X-T: y\r\n  z\r\nB:c\n", &mut out), Ok(3 + 6 + 1 + 1));
        assert_eq!(out, b"x-t: y    z\r\nb: c\r\n");
        assert_eq!(write_trailers(b"Upgrade:\r\nUpgrade: ,\r\n", &mut Vec::new()), Ok(0));
        for name in ["Host", "content-length", "connection"] {
            let line = format!("{name}: 1\r\n").into_bytes();
            let mut out = Vec::new();
            assert_eq!(write_trailers(&line, &mut out), Ok(0));
            assert_eq!(out, b"");
        }
        for bad in [
            &b"x y: z\r\n"[..],
            b"Host: a b\r\n",
            b"Transfer-Encoding: x\r\n",
            b": z\r\n",
            b"nothing\r\n",
            b"a: b\rc\r\n",
        ] {
            assert_eq!(write_trailers(bad, &mut Vec::new()), Err(BodyError), "{bad:?}");
        }
    }
}

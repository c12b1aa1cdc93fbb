//! The *normal form* of a path, a query and a host: the spelling to which servers reduce them.
//!
//! The functions keep a path's letter case and final slash, because servers differ in both. Each `is_plain_*` function
//! is a quick test that the text equals all its other forms.

use wide::u8x16;

/// Returns `path` without the `;` parameters of its segments.
pub(crate) fn without_parameters(path: &[u8]) -> Vec<u8> {
    let mut bare = path.to_vec();
    if !path.contains(&b';') {
        return bare;
    }
    let mut is_parameter = false;
    bare.retain(|&byte| {
        is_parameter = byte == b';' || (is_parameter && byte != b'/');
        !is_parameter
    });
    bare
}

/// Decodes a path's escapes once, reads `\` as `/`, and drops empty and `.` segments.
///
/// The result is still percent-encoded where a pattern must be, so that `url_dec` does not decode anything twice.
pub(crate) fn path(path: &[u8]) -> Vec<u8> {
    let decoded = decode(path, |byte| byte.is_ascii_graphic() && !b"%?#".contains(&byte));
    let mut normal = Vec::with_capacity(decoded.len() + 1);
    let mut ends_with_slash = false;
    for segment in decoded.split(|byte| is_separator(*byte)) {
        ends_with_slash = matches!(segment, b"" | b".");
        if !ends_with_slash {
            normal.push(b'/');
            normal.extend_from_slice(segment);
        }
    }
    if ends_with_slash {
        normal.push(b'/');
    }
    normal
}

pub(crate) fn without_final_slash(path: &[u8]) -> &[u8] {
    path.strip_suffix(b"/").filter(|rest| !rest.is_empty()).unwrap_or(path)
}

/// Returns the path that a URL parser finds in `//host/path`, which it takes for a reference to another host.
pub(crate) fn after_authority(path: &[u8]) -> Option<&[u8]> {
    let slashes = path.iter().position(|byte| !is_separator(*byte)).filter(|count| *count > 1)?;
    let authority = path.get(slashes..)?;
    authority.get(authority.iter().position(|byte| is_separator(*byte))?..)
}

/// Returns whether `path` has a `..` segment in any spelling, or a NUL. Servers resolve such a path in too many ways
/// for a rule to test them all.
pub(crate) fn is_ambiguous(path: &[u8]) -> bool {
    if !path.contains(&b'%') && !path.windows(2).any(|pair| pair == b"..") {
        return path.contains(&0);
    }
    let decoded: std::borrow::Cow<'_, [u8]> = percent_encoding::percent_decode(path).into();
    decoded.contains(&0)
        || decoded
            .split(|byte| is_separator(*byte))
            .any(|segment| matches!(segment, b".." | [b'.', b'.', b';', ..]))
}

/// Decodes the escapes of a query's unreserved characters (RFC 3986 6.2.2.2). The others separate data from syntax.
pub(crate) fn query(query: &[u8]) -> Vec<u8> {
    decode(query, |byte| byte.is_ascii_alphanumeric() || b"-._~".contains(&byte))
}

/// Returns `host` in lower case and without a final dot, and the length of the part before its port.
pub(crate) fn host(host: &[u8]) -> (Vec<u8>, usize) {
    let digits = host.iter().rev().take_while(|byte| byte.is_ascii_digit()).count();
    let (mut name, port) = match host.split_at(host.len() - digits).0.strip_suffix(b":") {
        Some(name) => host.split_at(name.len()),
        None => (host, &b""[..]),
    };
    while let Some(shorter) = name.strip_suffix(b".") {
        name = shorter;
    }
    let mut normal = [name, port].concat();
    normal.make_ascii_lowercase();
    (normal, name.len())
}

#[inline]
pub(crate) fn is_plain_path(path: &[u8]) -> bool {
    // Whether the previous block ends with a slash.
    let mut carry = 0;
    let is_plain = all_blocks(path, |bytes| {
        let slashes = positions(bytes, b'/');
        let after_slash = slashes << 1 | carry;
        carry = slashes >> 15;
        let special = bytes.cmp_eq(u8x16::splat(b'%'))
            | bytes.cmp_eq(u8x16::splat(b';'))
            | bytes.cmp_eq(u8x16::splat(b'\\'));
        // The mask has the highest bit of each byte, so `bytes` itself marks those beyond ASCII.
        (special | capitals(bytes) | bytes).move_mask() | after_slash & (slashes | positions(bytes, b'.'))
            == 0
    });
    is_plain && !matches!(path, [] | [_, .., b'/'])
}

#[inline]
pub(crate) fn is_plain_query(query: &[u8]) -> bool {
    all_blocks(query, |bytes| (bytes.cmp_eq(u8x16::splat(b'%')) | bytes).move_mask() == 0)
}

#[inline]
pub(crate) fn is_plain_host(host: &[u8]) -> bool {
    all_blocks(host, |bytes| (bytes.cmp_eq(u8x16::splat(b':')) | capitals(bytes)).move_mask() == 0)
        && !host.ends_with(b".")
}

/// Returns whether `test` holds for each block of 16 bytes. The last block is filled up with zeros.
#[inline]
fn all_blocks(text: &[u8], mut test: impl FnMut(u8x16) -> bool) -> bool {
    let (blocks, rest) = text.as_chunks();
    let mut last = [0; 16];
    last[..rest.len()].copy_from_slice(rest);
    blocks.iter().all(|block| test(u8x16::new(*block))) && test(u8x16::new(last))
}

/// Returns a bit for each position of `byte`.
#[inline]
fn positions(bytes: u8x16, byte: u8) -> i32 {
    bytes.cmp_eq(u8x16::splat(byte)).move_mask()
}

#[inline]
fn capitals(bytes: u8x16) -> u8x16 {
    bytes.max(u8x16::splat(b'A')).min(u8x16::splat(b'Z')).cmp_eq(bytes)
}

fn is_separator(byte: u8) -> bool {
    matches!(byte, b'/' | b'\\')
}

/// Decodes the escapes of the bytes that are `wanted`, and encodes the bytes beyond ASCII. A stray `%` and that of `%00`
/// become `%25`, because `url_dec` would otherwise yield no value.
fn decode(mut text: &[u8], wanted: impl Fn(u8) -> bool) -> Vec<u8> {
    if text.is_ascii() && !text.contains(&b'%') {
        return text.to_vec();
    }
    let mut decoded = Vec::with_capacity(text.len());
    while let Some(&byte) = text.split_off_first() {
        if byte != b'%' && byte.is_ascii() {
            decoded.push(byte);
            continue;
        }
        let mut escaped = [0];
        let is_escape = byte == b'%'
            && text.get(..2).is_some_and(|digits| hex::decode_to_slice(digits, &mut escaped).is_ok());
        if !is_escape || escaped == [0] {
            decoded.extend_from_slice(percent_encoding::percent_encode_byte(byte).as_bytes());
        } else if wanted(escaped[0]) {
            decoded.push(escaped[0]);
            text = &text[2..];
        } else {
            decoded.push(b'%');
        }
    }
    decoded
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn paths_are_decoded_once_and_simplified() {
        for (sent, expected) in [
            ("", "/"),
            ("//admin/./users/", "/admin/users/"),
            ("/%41dmin%2F%2e%5Cx/.", "/Admin/x/"),
            ("/;x/a;b=c/d;e", "/a/d"),
            ("/%2561dmin%3B", "/%2561dmin;"),
            ("/a%20b%3F%23%C3%a9", "/a%20b%3F%23%C3%a9"),
            ("/café/100%/%zz%6", "/caf%C3%A9/100%25/%25zz%256"),
        ] {
            assert_eq!(path(&without_parameters(sent.as_bytes())), expected.as_bytes(), "{sent}");
        }
    }

    #[test]
    fn only_whole_dot_segments_and_nul_are_ambiguous() {
        for path in
            ["/a/../b", "/..", "/a/%2e%2E", "/a%2F..%5Cb", "/a\\..\\b", "/..;x/b", "/a;%2F..%2Fb", "/a%00"]
        {
            assert!(is_ambiguous(path.as_bytes()), "{path}");
        }
        for path in ["/v1..v2", "/.../x", "/a../b", "/..a", "/%252e%252e/a", "/./a"] {
            assert!(!is_ambiguous(path.as_bytes()), "{path}");
        }
    }

    #[test]
    fn queries_keep_their_reserved_escapes() {
        assert_eq!(query(b"%61=%2F%26%2e&b=%&c=%00"), b"a=%2F%26.&b=%25&c=%2500");
    }

    #[test]
    fn hosts_lose_their_case_and_final_dot() {
        for (sent, normal, name) in [
            ("Site.Test.:8080", "site.test:8080", "site.test"),
            ("a:", "a:", "a"),
            ("[::1]", "[::1]", "[::1]"),
            ("[::A]:80", "[::a]:80", "[::a]"),
            ("web1", "web1", "web1"),
        ] {
            assert_eq!(host(sent.as_bytes()), (normal.as_bytes().to_vec(), name.len()), "{sent}");
        }
    }

    #[test]
    fn a_plain_text_has_no_other_form() {
        let mut random = fastrand::Rng::with_seed(1);
        let mut plain = 0;
        for _ in 0..20_000 {
            let mut text = vec![b'/'];
            for _ in 0..random.usize(0..40) {
                let bytes: &[u8] = if random.u8(0..30) == 0 { b"%;\\AZ:\xe9" } else { b"abcxyz019@[`{/." };
                text.push(*random.choice(bytes).unwrap());
            }
            if is_plain_path(&text) {
                plain += 1;
                let normal = path(&without_parameters(&text)).to_ascii_lowercase();
                assert_eq!(without_final_slash(&normal), text);
                assert!(!is_ambiguous(&text) && after_authority(&text).is_none());
            }
            assert!(!is_plain_query(&text) || query(&text) == text);
            assert!(!is_plain_host(&text) || host(&text) == (text.clone(), text.len()));
        }
        assert!(plain > 5000, "{plain}");
    }
}

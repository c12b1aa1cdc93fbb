//! Parsing of comma-separated header values (RFC 9110 section 5.6.1).

use memchr::memchr;

/// Splits a header value at commas outside quotes, trimming elements and skipping empty ones (RFC
/// 9110 5.6.1).
pub fn list_elements(value: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut rest = Some(value);
    std::iter::from_fn(move || {
        loop {
            let text = rest?;
            let end = list_element_end(text);
            rest = text.get(end + 1..);
            let element = text[..end].trim_ascii();
            if !element.is_empty() {
                return Some(element);
            }
        }
    })
}

/// Returns the offset of the first comma outside quotes, or the length of `text`.
pub fn list_element_end(text: &[u8]) -> usize {
    if memchr(b'"', text).is_none() {
        return memchr(b',', text).unwrap_or(text.len());
    }

    let mut quoted = false;
    let mut escaped = false;
    for (index, byte) in text.iter().enumerate() {
        match byte {
            _ if escaped => escaped = false,
            b'\\' if quoted => escaped = true,
            b'"' => quoted = !quoted,
            b',' if !quoted => return index,
            _ => {}
        }
    }
    text.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_respect_quotes() {
        let elements: Vec<_> = list_elements(b"a, \"b,c\" ,, d").collect();
        assert_eq!(elements, [&b"a"[..], b"\"b,c\"", b"d"]);
    }
}

//! Case adjustment of header names for legacy HTTP/1 peers (manual 3.1 "h1-case-adjust").

use std::collections::HashMap;

/// Map from lower-case header names to their configured spelling.
#[derive(Debug, Default)]
pub struct Cases(HashMap<Box<[u8]>, Box<[u8]>>);

impl Cases {
    /// Builds the map from header names written in the desired case, such as `Content-Length`.
    pub(crate) fn new<'n>(names: impl Iterator<Item = &'n [u8]>) -> Self {
        Self(names.map(|name| (name.to_ascii_lowercase().into(), name.into())).collect())
    }

    /// Returns whether no adjustments are configured.
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adjusts the header names in a serialised head, skipping the start line.
    pub fn apply(&self, head: &mut [u8]) {
        let mut offset = next_line(head, 0);
        while let Some(line) = head.get_mut(offset..)
            && !line.is_empty()
            && !line.starts_with(b"\r\n")
        {
            let Some(length) = memchr::memchr(b':', line) else { break };
            if let Some(name) = line.get_mut(..length)
                && let Some(spelling) = self.0.get(&*name)
            {
                name.copy_from_slice(spelling);
            }
            offset = next_line(head, offset);
        }
    }
}

fn next_line(head: &[u8], offset: usize) -> usize {
    let rest = head.get(offset..).unwrap_or_default();
    memchr::memchr(b'\n', rest).map_or(head.len(), |end| offset + end + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_header_names_are_adjusted() {
        let cases = Cases::new([&b"Content-Length"[..], b"X-Powered-By"].into_iter());
        let mut head =
            b"HTTP/1.1 200 content-length:\r\ncontent-length: 1\r\na: content-length: 2\r\nx-powered-by: x\r\n\r\nx-powered-by: y".to_vec();
        cases.apply(&mut head);
        let expected = b"HTTP/1.1 200 content-length:\r\nContent-Length: 1\r\na: content-length: 2\r\nX-Powered-By: x\r\n\r\nx-powered-by: y";
        assert_eq!(head, expected);
    }
}

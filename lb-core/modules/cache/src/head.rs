//! Compact copies of header lists.

use crate::store::allocated;
use lb_proxy::http::Headers;

/// Headers in one allocation: each name and value is preceded by its length in four bytes.
#[derive(Debug, Default)]
pub(crate) struct StoredHeaders(Box<[u8]>);

impl StoredHeaders {
    pub(crate) fn new<'a>(headers: impl Iterator<Item = (&'a [u8], &'a [u8])>) -> Self {
        let mut bytes = Vec::new();
        for text in headers.flat_map(|(name, value)| [name, value]) {
            // A head is at most `Headers::MAX_ARENA` bytes long.
            bytes.extend((text.len() as u32).to_ne_bytes());
            bytes.extend_from_slice(text);
        }
        Self(bytes.as_slice().into())
    }

    /// Copies the response headers to store in the cache. Omits `Age`, `Content-Length`, `Transfer-Encoding`,
    /// `Connection` and the header named `also_omit`.
    pub(crate) fn of_response(headers: &Headers, also_omit: &[u8]) -> Self {
        let is_omitted = |name: &[u8]| {
            matches!(name, b"age" | b"content-length" | b"transfer-encoding" | b"connection")
                || name == also_omit
        };
        Self::new(headers.iter().filter(|(name, _)| !is_omitted(name)))
    }

    #[inline]
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        let mut rest = &*self.0;
        let mut next = move || {
            let (length, tail) = rest.split_first_chunk()?;
            let text;
            (text, rest) = tail.split_at_checked(u32::from_ne_bytes(*length) as usize)?;
            Some(text)
        };
        std::iter::from_fn(move || Some((next()?, next()?)))
    }

    /// Returns the value of the first header called `name`, which must be lowercase.
    pub(crate) fn get(&self, name: &[u8]) -> Option<&[u8]> {
        self.iter().find(|(other, _)| *other == name).map(|(_, value)| value)
    }

    #[inline]
    pub(crate) fn append_to(&self, headers: &mut Headers) {
        self.iter().for_each(|(name, value)| headers.append(name, value));
    }

    /// Returns the heap memory in use, in bytes.
    pub(crate) fn size(&self) -> usize {
        allocated(self.0.len())
    }
}

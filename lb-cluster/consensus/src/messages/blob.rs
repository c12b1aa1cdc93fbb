//! A payload that only its receiver decodes, such as a holder's connections or stick table entries.

use serde::de::{Error, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;

/// Bytes that are serialised with one copy. A `Vec<u8>` is serialised element by element.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Blob(pub Vec<u8>);

impl Serialize for Blob {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

impl<'de> Deserialize<'de> for Blob {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_bytes(BlobVisitor)
    }
}

struct BlobVisitor;

impl Visitor<'_> for BlobVisitor {
    type Value = Blob;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("bytes")
    }

    fn visit_bytes<E: Error>(self, bytes: &[u8]) -> Result<Blob, E> {
        Ok(Blob(bytes.to_vec()))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    /// lb 0.8 sends and expects the messages of stick tables as vectors.
    #[test]
    fn encoding_is_that_of_a_vector() {
        let bytes: Vec<u8> = (0..=u8::MAX).collect();
        let encoded = postcard::to_allocvec(&bytes).unwrap();
        let blob = Blob(bytes);
        assert_eq!(postcard::to_allocvec(&blob).unwrap(), encoded);
        assert_eq!(postcard::from_bytes::<Blob>(&encoded).unwrap(), blob);
    }
}

//! The content of a file, which is cheap to clone.

use crate::messages::config::Digest;
use std::sync::{Arc, OnceLock};

#[derive(Clone)]
pub struct Blob(Arc<Content>);

struct Content {
    bytes: Vec<u8>,
    /// Computed on demand, because most loaded files never become a part of a change.
    digest: OnceLock<Digest>,
}

impl Blob {
    pub(crate) fn digest(&self) -> &Digest {
        self.0.digest.get_or_init(|| Digest::of(&self.0.bytes))
    }
}

impl From<Vec<u8>> for Blob {
    fn from(bytes: Vec<u8>) -> Self {
        Self(Arc::new(Content { bytes, digest: OnceLock::new() }))
    }
}

impl std::ops::Deref for Blob {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.0.bytes
    }
}

impl PartialEq for Blob {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0) || self.0.bytes == other.0.bytes
    }
}

impl Eq for Blob {}

/// Omits the content, which may be a private key.
impl std::fmt::Debug for Blob {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.digest().fmt(f)
    }
}

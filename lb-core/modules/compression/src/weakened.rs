//! Restores the strong entity tags that compression has made weak, when a client sends one in `If-Match`.
//!
//! `If-Match` compares strongly (RFC 9110 13.1.1), so a client could otherwise never save a document that it has
//! downloaded compressed. Some servers, such as those for OData, issue weak tags and expect them back unchanged. Only
//! a tag that this process has recently weakened for the same path is therefore restored.

use crate::head::ETAG;
use lb_wire::http::header::list_elements;
use lb_wire::http::{HeaderKey, Method, Request, Response};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

const MAX_TAGS: usize = 16_384;

static IF_MATCH: LazyLock<HeaderKey> = LazyLock::new(|| HeaderKey::new(b"if-match"));

/// The hashes of paths with their weakened tags. A new hash replaces the one in its slot.
static HASHES: [AtomicU64; MAX_TAGS] = [const { AtomicU64::new(0) }; MAX_TAGS];

fn hash_of(path: &[u8], strong_tag: &[u8]) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one((path, strong_tag))
}

fn slot_of(hash: u64) -> &'static AtomicU64 {
    &HASHES[hash as usize % MAX_TAGS]
}

fn is_recorded(hash: u64) -> bool {
    slot_of(hash).load(Relaxed) == hash
}

/// Records the strong tag of a response that is about to be compressed.
pub(crate) fn record(request: &Request, response: &Response) {
    for tag in response.headers.values(&ETAG).filter(|tag| tag.starts_with(b"\"")) {
        let hash = hash_of(request.path(), tag);
        // Only the first response writes, so that the threads do not contend for the cache line.
        if !is_recorded(hash) {
            slot_of(hash).store(hash, Relaxed);
        }
    }
}

/// Makes the recorded tags in the request's `If-Match` strong again.
pub(crate) fn restore(request: &mut Request) {
    // A download must not resume a compressed body with uncompressed bytes.
    if matches!(request.method(), Method::Get | Method::Head) || !request.headers.contains(&IF_MATCH) {
        return;
    }

    let path = request.path().to_vec();
    request.headers.edit_values(&IF_MATCH, |list| {
        let mut is_changed = false;
        let mut tags: Vec<&[u8]> = Vec::new();
        for tag in list_elements(list) {
            let strong = tag.strip_prefix(b"W/").filter(|strong| is_recorded(hash_of(&path, strong)));
            is_changed |= strong.is_some();
            tags.push(strong.unwrap_or(tag));
        }
        is_changed.then(|| tags.join(&b", "[..]))
    });
}

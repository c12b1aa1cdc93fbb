//! Cache of verified passwords. Checking a `crypt(3)` hash takes milliseconds, and every request
//! carries the password.

use hmac::{Hmac, Mac};
use sha2::Sha256;
use std::cell::RefCell;
use std::collections::HashSet;
use std::hash::{BuildHasher, RandomState};

/// Maximum number of cached passwords per thread. A full cache is cleared entirely.
const MAX_ENTRIES: usize = 1024;

/// A thread's cache of verified passwords. It stores an HMAC of each password, never the password itself. The
/// HMAC key is private to the thread.
struct PasswordCache {
    key: Hmac<Sha256>,
    verified: HashSet<[u8; 32]>,
}

thread_local! {
    static CACHE: RefCell<Option<PasswordCache>> = const { RefCell::new(None) };
}

/// Returns whether the password `given` matches `hash`. `check` performs the slow comparison. It is skipped
/// if this thread has already verified the same password against the same hash.
pub(super) fn verify_cached(hash: &str, given: &[u8], check: impl FnOnce() -> bool) -> bool {
    CACHE.with_borrow_mut(|known| {
        if known.is_none() {
            *known = PasswordCache::new();
        }
        let Some(known) = known else { return check() };
        let digest = known.digest(hash, given);
        if known.verified.contains(&digest) {
            return true;
        }
        let right = check();
        if right {
            if known.verified.len() >= MAX_ENTRIES {
                known.verified.clear();
            }
            known.verified.insert(digest);
        }
        right
    })
}

impl PasswordCache {
    fn new() -> Option<Self> {
        let random = RandomState::new(); // seeded with 128 bits from the OS
        let secret: Vec<u8> = (0..4).flat_map(|part: u64| random.hash_one(part).to_be_bytes()).collect();
        Some(Self { key: Hmac::new_from_slice(&secret).ok()?, verified: HashSet::new() })
    }

    fn digest(&self, hash: &str, given: &[u8]) -> [u8; 32] {
        let mut mac = self.key.clone();
        mac.update(&hash.len().to_be_bytes());
        mac.update(hash.as_bytes());
        mac.update(given);
        mac.finalize().into_bytes().into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_correct_passwords_are_cached() {
        assert!(!verify_cached("h", b"wrong", || false));
        assert!(!verify_cached("h", b"wrong", || false));
        assert!(verify_cached("h", b"right", || true));
        assert!(verify_cached("h", b"right", || false), "the cached result is used");
        assert!(!verify_cached("other", b"right", || false), "the cache is keyed by hash");
        for number in 0..2 * MAX_ENTRIES {
            verify_cached("h", &number.to_be_bytes(), || true);
        }
        CACHE.with_borrow(|known| {
            assert!(known.as_ref().is_some_and(|known| known.verified.len() <= MAX_ENTRIES))
        });
    }
}

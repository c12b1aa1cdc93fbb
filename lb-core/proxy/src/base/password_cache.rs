//! Cache of verified passwords. Checking a `crypt(3)` hash takes milliseconds, and every request
//! carries the password.

use hmac::{Hmac, Mac};
use sha2::Sha256;
use std::cell::RefCell;
use std::collections::HashSet;
use std::hash::{BuildHasher, RandomState};

/// Maximum number of correct passwords, and of wrong ones, per thread. A full set is cleared entirely.
const MAX_ENTRIES: usize = 1024;

/// A thread's cache of verified passwords. It stores an HMAC of each password, never the password itself. The
/// HMAC key is private to the thread.
struct PasswordCache {
    key: Hmac<Sha256>,
    correct: HashSet<[u8; 32]>,
    /// Kept apart, so that guesses cannot evict the correct passwords.
    wrong: HashSet<[u8; 32]>,
}

thread_local! {
    /// Per thread, so that a lookup takes no lock. An entry includes its hash, so it is valid for any plan.
    static CACHE: RefCell<Option<PasswordCache>> = RefCell::new(PasswordCache::new());
}

/// Returns whether the password `candidate` matches `hash`, or `None` if this thread has no result.
pub(crate) fn get(hash: &str, candidate: &[u8]) -> Option<bool> {
    CACHE.with_borrow(|cache| {
        let cache = cache.as_ref()?;
        let digest = cache.digest(hash, candidate);
        if cache.correct.contains(&digest) {
            Some(true)
        } else if cache.wrong.contains(&digest) {
            Some(false)
        } else {
            None
        }
    })
}

/// Stores whether the password `candidate` matches `hash`.
pub(crate) fn insert(hash: &str, candidate: &[u8], is_correct: bool) {
    CACHE.with_borrow_mut(|cache| {
        let Some(cache) = cache else { return };
        let digest = cache.digest(hash, candidate);
        let set = if is_correct { &mut cache.correct } else { &mut cache.wrong };
        if set.len() >= MAX_ENTRIES {
            set.clear();
        }
        set.insert(digest);
    });
}

impl PasswordCache {
    fn new() -> Option<Self> {
        let random = RandomState::new(); // seeded with 128 bits from the OS
        let secret: Vec<u8> = (0..4).flat_map(|part: u64| random.hash_one(part).to_be_bytes()).collect();
        Some(Self {
            key: Hmac::new_from_slice(&secret).ok()?,
            correct: HashSet::new(),
            wrong: HashSet::new(),
        })
    }

    fn digest(&self, hash: &str, candidate: &[u8]) -> [u8; 32] {
        let mut mac = self.key.clone();
        mac.update(&hash.len().to_be_bytes());
        mac.update(hash.as_bytes());
        mac.update(candidate);
        mac.finalize().into_bytes().into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn guesses_are_bounded_and_do_not_evict_correct_passwords() {
        insert("h", b"right", true);
        insert("h", b"wrong", false);
        assert_eq!(
            [get("h", b"right"), get("h", b"wrong"), get("other", b"right")],
            [Some(true), Some(false), None]
        );
        for number in 0..MAX_ENTRIES {
            insert("h", &number.to_be_bytes(), false);
        }
        assert_eq!([get("h", b"right"), get("h", b"wrong")], [Some(true), None]);
    }
}

//! The hash of a pattern list's entries.

use xxhash_rust::xxh3::Xxh3;

/// A cluster stores this hash with every edit of the list, so the hashed bytes must never change. `std::hash::Hash`
/// does not guarantee that across compilers and platforms.
#[derive(Default)]
pub(crate) struct ContentHash(Xxh3);

impl ContentHash {
    pub(crate) fn add(&mut self, key: &str, value: Option<&str>) {
        self.add_text(key);
        self.0.update(&u64::from(value.is_some()).to_le_bytes());
        if let Some(value) = value {
            self.add_text(value);
        }
    }

    fn add_text(&mut self, text: &str) {
        self.0.update(text.as_bytes());
        self.0.update(&[0xff]);
    }

    pub(crate) fn finish(&self) -> u64 {
        self.0.digest()
    }
}

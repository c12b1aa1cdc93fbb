//! Accounts for the memory that Lua objects hold outside the interpreter, which its collector does not see.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// Estimated size of a compiled regular expression with its buffers, and of the code for each byte of its text.
const REGEX_SIZE: usize = 8 << 10;
const REGEX_SIZE_PER_BYTE: usize = 64;

/// The external memory of one interpreter.
#[derive(Default)]
pub(crate) struct Account(Arc<AtomicUsize>);

/// A number of bytes that count until this is dropped.
pub(crate) struct Charge {
    total: Arc<AtomicUsize>,
    size: usize,
}

impl Account {
    pub(super) fn used(&self) -> usize {
        self.0.load(Relaxed)
    }

    pub(super) fn charge(&self, size: usize) -> Charge {
        self.0.fetch_add(size, Relaxed);
        Charge { total: Arc::clone(&self.0), size }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.total.fetch_sub(self.size, Relaxed);
    }
}

/// Estimates the size of a compiled regular expression.
pub(super) fn regex_size(text: &str) -> usize {
    REGEX_SIZE + REGEX_SIZE_PER_BYTE * text.len()
}

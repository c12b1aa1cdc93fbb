//! A sample that one thread fills and another empties.

use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// The first `MAX` items since the last [`Self::take`]. Offering a further one costs a single load.
#[derive(Debug)]
pub struct FirstItems<T, const MAX: usize> {
    is_full: AtomicBool,
    items: Mutex<Vec<T>>,
}

impl<T, const MAX: usize> Default for FirstItems<T, MAX> {
    fn default() -> Self {
        Self { is_full: AtomicBool::new(false), items: Mutex::default() }
    }
}

impl<T, const MAX: usize> FirstItems<T, MAX> {
    /// Adds the result of `create` if there is room.
    #[inline]
    pub(crate) fn offer(&self, create: impl FnOnce() -> T) {
        if !self.is_full.load(Relaxed) {
            self.push(create);
        }
    }

    #[cold]
    #[inline(never)]
    fn push(&self, create: impl FnOnce() -> T) {
        let item = create();
        let mut items = self.items.lock();
        items.push(item);
        self.is_full.store(items.len() >= MAX, Relaxed);
    }

    pub fn take(&self) -> Vec<T> {
        let mut items = self.items.lock();
        self.is_full.store(false, Relaxed);
        std::mem::take(&mut items)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn taking_the_items_makes_room_again() {
        let sample = FirstItems::<u8, 2>::default();
        for start in [0, 5] {
            for item in start..start + 5 {
                sample.offer(|| item);
            }
            assert_eq!(sample.take(), [start, start + 1]);
        }
    }
}
